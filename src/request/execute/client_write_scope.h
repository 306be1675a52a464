// Tells internal writes which client they are made for.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>

#include "base/function_ref.h"
#include "commands/views/session_view.h"
#include "commands/views/shared_view.h"

namespace kiwi::request {

// Marks the calling thread as running a client's command, such as ACL SETUSER or MIGRATE.
// ExecuteInternalWrite then guards each write by the client's user (raft::Guard).
class ClientWriteScope {
 public:
  // `recheck` is called if the user has changed. It returns an error if the command must not go
  // on, or an empty string. `shared` may be null. All arguments must outlive the object.
  ClientWriteScope(const commands::SessionView& session, FunctionRef<std::string()> recheck,
                   commands::SharedView* shared)
      : session_(session),
        recheck_(recheck),
        shared_(shared),
        outer_(std::exchange(current_, this)) {}
  ~ClientWriteScope() { current_ = outer_; }
  ClientWriteScope(const ClientWriteScope&) = delete;
  ClientWriteScope& operator=(const ClientWriteScope&) = delete;

  // Returns the calling thread's innermost scope, or null.
  static ClientWriteScope* Current() { return current_; }

  bool IsFor(const commands::SessionView& session) const { return &session == &session_; }
  const acl::AclUser& user() const { return session_.user(); }
  std::string Recheck() const { return recheck_(); }
  void NoteWrite(uint64_t log_index) { log_index_ = log_index; }
  // Returns the log index of the last write, or 0.
  uint64_t log_index() const { return log_index_; }
  void NoteUnknownOutcome() { outcome_unknown_ = true; }
  bool outcome_unknown() const { return outcome_unknown_; }

  // Returns the view that takes changes of users, functions and settings, or null without shards.
  commands::SharedView* shared() const {
    return shared_ != nullptr && shared_->active() ? shared_ : nullptr;
  }
  void NoteSharedChange(std::string incomplete) { incomplete_ = std::move(incomplete); }
  bool made_shared_change() const { return incomplete_.has_value(); }
  // Returns SharedOutcome::incomplete of the last shared change. The handler sees that change
  // succeed, so that it undoes nothing, and its reply is replaced afterwards.
  std::string incomplete() const { return incomplete_.value_or(""); }

 private:
  static inline thread_local ClientWriteScope* current_ = nullptr;

  const commands::SessionView& session_;
  const FunctionRef<std::string()> recheck_;
  commands::SharedView* const shared_;
  ClientWriteScope* const outer_;
  uint64_t log_index_ = 0;
  bool outcome_unknown_ = false;
  std::optional<std::string> incomplete_;
};

}  // namespace kiwi::request

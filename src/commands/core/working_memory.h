// Reserves the temporary memory of a read, such as the copies that SORT orders, from the node's
// account (base/memory_account.h). The reply itself is not included.
#pragma once

#include <cstdint>

#include "base/memory_account.h"
#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Lives on the stack of a handler or of a deferred part. Sizes are in bytes. Not thread-safe.
class WorkingMemory {
 public:
  // A call that is applied from the log, also by a script, reserves nothing and is never refused.
  explicit WorkingMemory(const Context& ctx) : WorkingMemory(ctx.session == nullptr) {}
  // The default suits the deferred part of a read, which runs only on the client's node.
  explicit WorkingMemory(bool logged = false) : logged_(logged) {}

  // Call Add before allocating. It returns false if this or an earlier call was refused.
  bool Add(uint64_t bytes) {
    bytes_ += bytes;
    if (bytes_ > kUnreservedBytes && !logged_ && !refused_)
      refused_ = !reservation_.TryResize(bytes_);
    return !refused_;
  }
  bool refused() const { return refused_; }
  // Returns false after replying with OOM if a call of Add was refused.
  [[nodiscard]] bool Check(resp::ReplyWriter& reply) const {
    if (refused_) reply.Error(memory::kNoRoomError);
    return !refused_;
  }
  [[nodiscard]] bool AddOrReply(uint64_t bytes, resp::ReplyWriter& reply) {
    return Add(bytes) || Check(reply);
  }

 private:
  // Each thread runs one read at a time, so small reads need not contend for the account.
  static constexpr uint64_t kUnreservedBytes = 64 << 10;

  const bool logged_;
  bool refused_ = false;
  uint64_t bytes_ = 0;
  memory::Reservation reservation_{memory::Use::kReads};
};

}  // namespace kiwi::commands

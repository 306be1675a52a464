// SessionState holds the protocol state that a connection's commands read and change. It belongs to
// the thread that runs the connection's batch, or to the connection's loop while no batch is in
// flight.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "acl/audit_log.h"
#include "acl/users.h"
#include "base/trace.h"
#include "commands/views/session_view.h"
#include "connection/client_registry.h"
#include "connection/client_settings.h"
#include "connection/push_queue.h"
#include "keyspace/keyspace.h"
#include "net/loop.h"
#include "pubsub/client_tracking.h"
#include "pubsub/subscriptions.h"
#include "request/session/replica_client.h"
#include "request/session/session_services.h"
#include "request/session/transaction.h"
#include "runtime/priority.h"

namespace kiwi::request {

class SessionState final : public commands::SessionView {
 public:
  // `services`, `loop` and `pushes` must outlive this object. `is_local` is true for a Unix socket
  // or the loopback interface. `pushes` is notified of messages for the client.
  SessionState(const SessionServices& services, std::shared_ptr<connection::ClientRecord> record,
               bool is_local, net::Loop* loop, connection::PushQueue::Receiver* pushes);

  // --- connection state, which the session writes on its loop and the batch's owner reads ---
  net::Loop& loop() const { return *loop_; }  // A batch in flight returns to this loop.
  void SetLoop(net::Loop* loop) { loop_ = loop; }
  void NoteClosed() { closed_ = true; }
  bool closed() const { return closed_.load(std::memory_order_relaxed); }
  bool closing() const { return close_after_reply_ || closed(); }
  // Records that the client has disconnected or shut down its sending side.
  void NoteEndOfInput() { input_ended_ = true; }
  bool input_ended() const { return input_ended_.load(); }
  const std::string& address() const { return record_->endpoint.address; }

  // --- replies ---
  enum class ReplyGate : uint8_t { kSend, kDrop };
  // Returns kDrop if CLIENT REPLY suppresses the reply of the current request. Call this once for
  // each request, because it counts those that SKIP suppresses.
  ReplyGate TakeReplyGate();
  // Returns the size limit for replies that cannot wait for the client: those of one EXEC or one commit. If they
  // exceed it, the session closes without answering.
  size_t reply_bytes_max() const;
  bool reports_unknown() const { return services_.settings->reports_unknown(); }
  void OverflowReplies() { replies_overflow_ = true; }
  bool replies_overflow() const { return replies_overflow_; }

  // --- permissions ---
  bool MayUseProtected() const;
  // Returns true if the user has all permissions and no user has changed since that was checked.
  // The caller can then skip all other ACL checks.
  bool unrestricted() const { return unrestricted_as_of_ == services_.users->version(); }
  // Looks the user up again if users have changed. Returns false if the user was deleted, or no longer
  // accepts a provisional login.
  bool FollowUser();
  // Returns who is responsible for the present command. The views last until the user changes.
  acl::AuditClient Audited() const;
  // Returns true if no user has changed since FollowUser.
  bool user_is_current() const { return user_as_of_ == services_.users->version(); }
  // Returns true while the login rests on users that may be stale (admission/authorizer.h).
  bool provisional() const { return provisional_; }
  // Call this when the session's user is known to be at least as new as the login.
  void ConfirmLogin();
  const std::vector<std::string>& certificate_users() const {
    return record_->endpoint.certificate_users;
  }
  // `user` is on, and is one of certificate_users().
  void LogInByCertificate(acl::AclUserRef user);
  // Returns true if the pass must end, because the reply to a login has to wait (LoginThrottle).
  bool login_delayed() const { return login_delay_ms_ != 0; }
  int64_t TakeLoginDelayMs() { return std::exchange(login_delay_ms_, 0); }
  // Lets a change of the user close the connection until the login is confirmed.
  void NoteUnconfirmedAccess() {
    record_->SetFlag(connection::ClientRecord::kUnconfirmedAccess, true);
  }

  // --- requests ---
  // Returns the priority of a request. `command` is null for an unknown command.
  runtime::Priority PriorityOf(const commands::Command* command) const {
    return priority_chosen_ || command == nullptr
               ? ChosenPriority()
               : services_.settings->DefaultPriority(*command, priority_table_);
  }
  const TraceId& trace_id() const { return trace_; }  // Returns null if tracing is off.
  void NoteCommand(const commands::Command& command) {
    record_->last_command.store(command.id, std::memory_order_relaxed);
  }
  void CountCommands(uint64_t count) {
    connection::ClientRecord::Count(record_->commands_run, count);
  }
  // Records that a request was refused, so that an open transaction will abort at EXEC.
  void NoteRefused() { transaction_refused_ = transaction_refused_ || in_multi_; }
  void NoteWrite(uint64_t log_index) { last_write_ = log_index; }
  bool read_only() const { return record_->Has(connection::ClientRecord::kReadOnly); }
  // Returns false if CLIENT NO-TOUCH keeps the command from updating the access times of keys.
  bool Touches(const commands::Command& command) const {
    return !record_->Has(connection::ClientRecord::kNoTouch) || command.Is(commands::kWrite) ||
           command.Is(commands::Special::kTouch);
  }

  // --- messages ---
  bool listens() const { return subscriptions_.any() || replica_.follows(); }
  // Returns true if the client receives the stream of MONITOR or SYNC.
  bool follows() const { return subscriptions_.monitors() || replica_.follows(); }

  // --- transactions ---
  QueuedCommands& queue() { return transaction_.queue; }
  const QueuedCommands& queue() const { return transaction_.queue; }
  const Transaction& transaction() const { return transaction_; }
  // Returns true inside a MULTI in which no command was rejected.
  bool can_exec() const { return in_multi_ && !transaction_refused_; }
  // Returns true if the command is queued for EXEC instead of running now.
  bool Queues(const commands::Command& command) const;
  // Returns the size of all queued commands and watched keys. EXEC writes them as one record.
  size_t transaction_bytes() const { return transaction_.bytes(); }
  void BeginTransaction() { in_multi_ = true; }
  void EndTransaction();  // This also unwatches all keys.
  Transaction TakeTransaction();
  // Watches a key in the selected database.
  void AddWatch(Watch watch) {
    watch.db = db_;
    transaction_.AddWatch(std::move(watch));
  }
  void ElideWatch(size_t request) {
    if (!transaction_.elided_watch) transaction_.elided_watch = request;
  }
  // Forgets the elided WATCH, which must exist, and the MULTI after it. Returns its request.
  size_t TakeBackElidedWatch();
  void Unwatch() { transaction_.Unwatch(); }
  class ExecutingTransaction;
  bool in_exec() const { return in_exec_; }

  // --- commands that wait ---
  // Marks the client as blocked while one of its commands waits.
  void SetBlocked(bool on) {
    record_->SetFlag(connection::ClientRecord::kWaits, on);
    record_->SetFlag(connection::ClientRecord::kBlocked, on);
    if (on && subscriptions_.queue() != nullptr) subscriptions_.queue()->Remind();
  }
  // Returns true if the connection is about to be closed, for example by CLIENT KILL. Any thread
  // may call this.
  bool killed() const { return record_->Has(connection::ClientRecord::kCloseSoon); }
  // Returns true if CLIENT UNBLOCK has ended the wait. Any thread may call this.
  bool unblocked() const { return record_->Has(connection::ClientRecord::kUnblocked); }
  // Clears the state that CLIENT UNBLOCK has set. Returns true if it asked for an error reply.
  bool TakeUnblocked() {
    const bool by_error = record_->Has(connection::ClientRecord::kUnblockedByError);
    record_->SetFlag(connection::ClientRecord::kUnblocked, false);
    record_->SetFlag(connection::ClientRecord::kUnblockedByError, false);
    return by_error;
  }

  // --- commands::SessionView ---
  uint64_t id() const override { return record_->id; }
  commands::ClientInfo Describe() const override;
  bool uses_tls() const override { return record_->endpoint.tls; }
  int db() const override { return db_; }
  void SetDb(int index) override { db_ = index; }
  std::string_view name() const override { return name_; }
  void SetName(std::string_view name) override;
  void SetLibraryName(std::string_view name) override { record_->SetLibraryName(name); }
  void SetLibraryVersion(std::string_view version) override { record_->SetLibraryVersion(version); }
  int resp_version() const override { return resp_version_; }
  void SetRespVersion(int version) override {
    resp_version_ = version;
    record_->resp_version.store(version, std::memory_order_relaxed);
    // Other clients may redirect their invalidation messages to a RESP3 client.
    if (version == 3) subscriptions_.MakeQueue();
  }
  bool authenticated() const override { return authenticated_ || user_->open(); }
  const acl::AclUser& user() const override { return *user_; }
  bool ThrottleLogin(bool right) override;
  void LogIn(acl::AclUserRef user, std::string_view password) override;
  void SetReplyMode(commands::ReplyMode mode) override;
  commands::ClientPriority priority() const override { return priority_; }
  void SetPriority(commands::ClientPriority priority) override {
    priority_ = priority;
    priority_chosen_ = true;
  }
  void SetNoEvict(bool on) override { record_->SetFlag(connection::ClientRecord::kNoEvict, on); }
  void SetNoTouch(bool on) override { record_->SetFlag(connection::ClientRecord::kNoTouch, on); }
  void NoteFollowsRedirects() override {
    record_->SetFlag(connection::ClientRecord::kFollowsRedirects, true);
  }
  void SetReadOnly(bool on) override { record_->SetFlag(connection::ClientRecord::kReadOnly, on); }
  commands::ReadConsistency consistency() const override;
  void SetConsistency(commands::ReadConsistency consistency) override {
    consistency_ = consistency;
  }
  uint64_t last_write() const override { return last_write_; }
  std::string_view trace() const override {
    return trace_ == nullptr ? std::string_view() : std::string_view(*trace_);
  }
  void SetTrace(std::string_view id) override {
    trace_ = id.empty() ? nullptr : std::make_shared<const std::string>(id);
  }
  void CloseAfterReply() override { close_after_reply_ = true; }
  void Reset() override;
  bool in_transaction() const override { return in_multi_ || in_exec_; }
  pubsub::Subscriptions& subscriptions() override { return subscriptions_; }
  commands::ReplicaView& replica() override { return replica_; }
  pubsub::ClientTracking& tracking() override { return tracking_; }

 private:
  runtime::Priority ChosenPriority() const;
  void LogOut();
  bool AcceptsLogin(const acl::AclUser& present) const;
  void SetUser(acl::AclUserRef user, uint64_t as_of);

  const SessionServices& services_;
  const std::shared_ptr<connection::ClientRecord> record_;
  const bool is_local_;
  net::Loop* loop_;
  std::atomic<bool> closed_{false};
  std::atomic<bool> input_ended_{false};

  int db_ = 0;
  int resp_version_ = 2;
  bool authenticated_ = false;
  bool provisional_ = true;
  acl::LoginMethod login_method_ = acl::LoginMethod::kNone;
  std::string password_hash_;  // It is empty unless a provisional login has given a password.
  int64_t login_delay_ms_ = 0;
  bool revocation_audited_ = false;
  acl::AclUserRef user_;
  acl::AclUserRef exec_user_;  // This user began the running EXEC, if an AUTH in it has succeeded.
  uint64_t user_as_of_ = 0;    // This was AclUsers::version() when user_ was looked up.
  uint64_t unrestricted_as_of_ = 0;  // This equals user_as_of_, or 0 if the user is restricted.
  size_t priority_table_ = 0;        // Selects a priority table of ClientSettings.
  bool in_multi_ = false;
  bool in_exec_ = false;
  bool transaction_refused_ = false;
  bool reply_off_ = false;
  uint8_t skip_replies_ = 0;  // Counts the replies still to be dropped, including the current one.
  bool close_after_reply_ = false;
  bool replies_overflow_ = false;
  // CLIENT CONSISTENCY sets this to override the server's default.
  std::optional<commands::ReadConsistency> consistency_;
  uint64_t last_write_ = 0;  // This is the log index of the client's last write.
  TraceId trace_;            // CLIENT TRACE sets this.
  commands::ClientPriority priority_ = commands::ClientPriority::kNormal;
  bool priority_chosen_ = false;  // CLIENT PRIORITY has overridden the commands' defaults.
  Transaction transaction_;
  std::string name_;
  pubsub::Subscriptions subscriptions_;
  pubsub::ClientTracking tracking_;
  ReplicaClient replica_;
};

// Makes in_transaction() return true while EXEC runs the queued commands.
class SessionState::ExecutingTransaction {
 public:
  explicit ExecutingTransaction(SessionState& session) : session_(session) {
    session_.in_exec_ = true;
  }
  ~ExecutingTransaction() {
    session_.in_exec_ = false;
    session_.exec_user_.reset();
  }

 private:
  SessionState& session_;
};

}  // namespace kiwi::request

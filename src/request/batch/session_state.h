// The state that a connection's commands read and change. It belongs to the thread that runs the
// connection's batch, or to the connection's loop while no batch is in flight.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/memory_account.h"
#include "base/scheduler/priority.h"
#include "base/status.h"
#include "base/trace.h"
#include "base/unauthenticated.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"
#include "clients/connection/push_queue.h"
#include "clients/pubsub/channels.h"
#include "clients/pubsub/monitors.h"
#include "clients/pubsub/tracking.h"
#include "clients/replicas/feed.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/users.h"
#include "commands/core/session_view.h"
#include "engine/transaction.h"
#include "net/loop.h"
#include "net/resp/reply_writer.h"
#include "request/batch/user_accounts.h"

namespace kiwi::net {
class LoopPool;
}
namespace kiwi::pubsub {
class Pubsub;
}

namespace kiwi::request {

class SessionState;
class StageStats;
class Stats;
struct RequestPath;

// The services that all sessions of a server share. They must outlive the sessions.
struct SessionServices {
  RequestPath* path = nullptr;
  const connection::ClientSettings* settings = nullptr;
  const acl::AclUsers* users = nullptr;
  acl::AuditLog* audit = nullptr;
  LoginThrottle* logins = nullptr;
  connection::ClientRegistry* clients = nullptr;
  std::function<bool()> users_are_current;  // Authorizer::UsersAreCurrent
  pubsub::Pubsub* pubsub = nullptr;
  pubsub::Monitors* monitors = nullptr;
  pubsub::Tracking* tracking = nullptr;
  replicas::ReplicationFeed* feed = nullptr;
  net::LoopPool* loops = nullptr;
  Stats* stats = nullptr;
  StageStats* stages = nullptr;
  UserAccounts* accounts = nullptr;
  // Called on a session's loop when its connection has closed.
  std::function<void(const SessionState&, const Status& reason)> on_closed;
};

// The ACL user of a connection, and how the client has logged in. authorizer.h explains provisional
// logins.
class Login {
 public:
  using Place = connection::ConnectionLimits::Place;
  using Purpose = connection::ConnectionLimits::Purpose;

  // Starts as the default user. The arguments must outlive this object.
  Login(const SessionServices* services, connection::ClientRecord* record);

  const acl::AclUser& user() const { return *user_; }
  bool authenticated() const { return authenticated_ || user_->open(); }
  // Returns true if the ACL user has all permissions, and no ACL user has changed since that was
  // checked, and the connection has an ordinary place. The caller can then skip all other checks.
  bool unrestricted() const { return unrestricted_as_of_ == services_.users->version(); }
  // Returns true if no ACL user has changed since the last Refresh.
  bool is_current() const { return user_as_of_ == services_.users->version(); }
  // Returns true until the login has been checked against ACL users that are known to be current.
  bool provisional() const { return provisional_; }
  // Returns the index of the user's priority table; see ClientSettings::PriorityTableOf.
  size_t priority_table() const { return priority_table_; }
  const UserAccountRef& account() const { return account_; }  // Null unless authenticated.
  void CountRefusal() const {
    if (account_ != nullptr) account_->CountRefusal();
  }
  // Returns Heavy instead of Normal if the user has stepped back.
  scheduler::Priority LevelOf(scheduler::Priority priority) const {
    const bool steps_back = priority == scheduler::Priority::kNormal && account_ != nullptr &&
                            account_->steps_back.load(std::memory_order_relaxed);
    return steps_back ? scheduler::Priority::kHeavy : priority;
  }
  // Returns the client and user to which the audit log attributes the current command. The string
  // views in the result stay valid until the user changes.
  acl::AuditClient Audited() const;

  // Looks up the ACL user again if any ACL user has changed. Returns false if this user was
  // deleted, or if the login is provisional and the changed user no longer accepts it.
  bool Refresh();
  // Ends the provisional state. Call this once the node has applied all ACL changes acknowledged
  // before the login.
  void Confirm();

  Place place() const { return place_; }
  // Counts the connection for `user`, who is its user or about to become it. Returns false if a
  // limit on connections forbids that.
  bool Admit(const acl::AclUser& user, Purpose purpose);

  // Logs in as `user`, whose password the caller has checked. If `in_exec` is set, Audited() keeps
  // returning the previous user until EndExec is called.
  void ByPassword(acl::AclUserRef user, std::string_view password, bool in_exec);
  void EndExec() { exec_user_.reset(); }
  // Logs in as `user`, who must be enabled and named by the client's certificate.
  void ByCertificate(acl::AclUserRef user);
  void Reset();  // Returns to the default user.

  // Reports a password attempt to the LoginThrottle; `right` is true if the password was correct.
  // Returns false if the login must fail.
  bool Throttle(std::string_view name, bool right);
  // Returns true if login throttling delays the reply. The pass must then end.
  bool delayed() const { return delay_ms_ != 0; }
  int64_t TakeDelayMs() { return std::exchange(delay_ms_, 0); }

 private:
  bool IsAcceptedBy(const acl::AclUser& current) const;
  void SetUser(acl::AclUserRef user, uint64_t as_of);
  void GiveUpPlace();
  void UpdateUnrestricted();

  const SessionServices& services_;
  connection::ClientRecord& record_;
  acl::AclUserRef user_;
  UserAccountRef account_;
  // The ACL user that sent the running EXEC. Set only if an AUTH inside that transaction succeeded.
  acl::AclUserRef exec_user_;
  uint64_t user_as_of_ = 0;          // AclUsers::version() when user_ was looked up.
  uint64_t unrestricted_as_of_ = 0;  // Equals user_as_of_, or 0 if the user is restricted.
  size_t priority_table_ = 0;
  Place place_ = Place::kWaiting;
  bool authenticated_ = false;
  bool provisional_ = true;
  bool revocation_audited_ = false;
  acl::LoginMethod method_ = acl::LoginMethod::kNone;
  std::string password_hash_;  // The hash of the password used for a provisional login, or empty.
  int64_t delay_ms_ = 0;
};

// Identifies which limit a client has exceeded. The server disconnects such a client.
enum class ClientLimit : uint8_t { kNone, kQueryBuffer, kOutputBuffer, kClientsMemory, kContainer };

// A connection needs no reservation for this much input, nor for this much unsent output.
inline constexpr size_t kUnreservedClientBytes = 16 << 10;

class SessionState final : public commands::SessionView {
 public:
  // `services`, `loop` and `receiver` must outlive this object. `is_local` is true for a Unix
  // socket or the loopback interface. `receiver` is notified of messages for the client.
  SessionState(const SessionServices& services, std::shared_ptr<connection::ClientRecord> client,
               bool is_local, net::Loop* loop, connection::PushQueue::Receiver* receiver);

  const std::shared_ptr<connection::ClientRecord> record;  // Any thread may use the record.
  Login login;
  engine::MultiState multi;
  connection::LazyPushQueue pushes;

  // --- connection state, which the session writes on its loop and the batch's owner reads ---
  net::Loop& loop() const { return *loop_; }  // A batch in flight returns to this loop.
  void SetLoop(net::Loop* loop) { loop_ = loop; }
  void NoteClosed() { closed_ = true; }
  bool closed() const { return closed_.load(std::memory_order_relaxed); }
  bool closing() const { return close_after_reply_ || closed(); }
  // Records that the client has disconnected or shut down its sending side.
  void NoteEndOfInput() { input_ended_ = true; }
  // Records that nobody will read any further reply.
  void NoteAbandoned() { abandoned_ = true; }
  bool abandoned() const { return abandoned_.load(std::memory_order_relaxed); }
  bool input_ended() const { return input_ended_.load(); }

  // --- replies ---
  // Returns true if CLIENT REPLY suppresses the reply to the current request. Call this once per
  // request, because it counts the requests that SKIP suppresses.
  bool DropsReply();
  bool reports_unknown() const { return services_.settings->reports_unknown(); }
  // Checks the total size of the replies to one EXEC or one applied pass, which are produced all at
  // once without waiting for the client to read. Returns false if they exceed a limit, or do not
  // fit into `memory`. The session then closes without answering.
  bool CheckReplies(resp::ReplyMemory& memory, size_t bytes);
  size_t ReplyBytesMax() const;  // The most that CheckReplies accepts.
  void NoteExceeded(ClientLimit limit) { exceeded_limit_ = limit; }
  ClientLimit exceeded_limit() const { return exceeded_limit_; }

  // --- requests ---
  // Calls Login::Admit. After a refusal, closes the connection once the reply has been sent.
  bool AdmitOrClose(const acl::AclUser& user, Login::Purpose purpose);
  // Reserves memory for keeping `args` as a queued command, as watches or as subscriptions. Returns
  // false if the account has no room.
  bool ReserveFor(const commands::Command& command, commands::Args args);
  // Releases what ReserveFor has reserved beyond the present need.
  void TrimReservation() {
    if (kept_.bytes() != 0) kept_.Resize(KeptBytes());
  }
  // Returns the priority of a request. `command` is null for an unknown command.
  scheduler::Priority PriorityOf(const commands::Command* command) const {
    if (chosen_priority_ || command == nullptr) return priority();
    return login.LevelOf(services_.settings->DefaultPriority(*command, login.priority_table()));
  }
  bool MayUseProtected() const { return services_.settings->DebugAllowed(is_local_); }
  const TraceId& trace_id() const { return trace_; }  // Null if tracing is off.
  uint64_t import_id() const { return import_id_; }   // 0 unless the client is an importer.
  void NoteWrite(uint64_t log_index) { last_write_ = log_index; }
  // Returns false if CLIENT NO-TOUCH keeps the command from updating the access times of keys.
  bool Touches(const commands::Command& command) const {
    return !record->Has(connection::ClientRecord::kNoTouch) || command.Is(commands::kWrite) ||
           command.Is(commands::Special::kTouch);
  }
  // Returns true if the client is a subscriber, a monitor or a replica.
  bool listens() const { return subscriptions_.any() || replica_.follows(); }
  // Returns true if the client receives the stream of MONITOR or SYNC.
  bool follows() const { return subscriptions_.monitors() || replica_.follows(); }
  // Undoes the elided WATCH (see batch.h) and any MULTI after it. Returns the WATCH's index in the
  // batch. Requires that a WATCH was elided.
  size_t TakeBackElidedWatch();
  // Marks the client as blocked while one of its commands waits.
  void SetBlocked(bool on);

  // --- commands::SessionView ---
  uint64_t id() const override { return record->id; }
  commands::ClientInfo Describe() const override;
  bool uses_tls() const override { return record->endpoint.tls; }
  int db() const override { return db_; }
  void SetDb(int index) override { db_ = index; }
  std::string_view name() const override { return name_; }
  void SetName(std::string_view name) override;
  void SetLibraryName(std::string_view name) override { record->SetLibraryName(name); }
  void SetLibraryVersion(std::string_view version) override { record->SetLibraryVersion(version); }
  int resp_version() const override { return resp_version_; }
  void SetRespVersion(int version) override {
    resp_version_ = version;
    record->resp_version.store(version, std::memory_order_relaxed);
    // Open the push queue, because other clients may redirect their invalidation messages to any
    // RESP3 client.
    if (version == 3) pushes.Open();
  }
  bool authenticated() const override { return login.authenticated(); }
  const acl::AclUser& user() const override { return login.user(); }
  bool ThrottleLogin(std::string_view name, bool right) override {
    return login.Throttle(name, right);
  }
  bool AdmitAs(const acl::AclUser& user) override {
    return AdmitOrClose(user, Login::Purpose::kHandshake);
  }
  void LogIn(acl::AclUserRef user, std::string_view password) override {
    login.ByPassword(std::move(user), password, multi.executing);
  }
  void SetReplyMode(commands::ReplyMode mode) override;
  // Returns the priority in effect, given the user as of the last Login::Refresh. Takes no lock.
  scheduler::Priority priority() const override {
    return login.LevelOf(
        services_.settings->ConnectionPriority(chosen_priority_, login.priority_table()));
  }
  void SetPriority(scheduler::Priority priority) override { chosen_priority_ = priority; }
  void SetNoEvict(bool on) override { record->SetFlag(connection::ClientRecord::kNoEvict, on); }
  void SetNoTouch(bool on) override { record->SetFlag(connection::ClientRecord::kNoTouch, on); }
  void NoteFollowsRedirects() override {
    record->SetFlag(connection::ClientRecord::kFollowsRedirects, true);
  }
  void SetImportId(uint64_t id) override { import_id_ = id; }
  void SetReadOnly(bool on) override { record->SetFlag(connection::ClientRecord::kReadOnly, on); }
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
  bool in_transaction() const override { return multi.open || multi.executing; }
  pubsub::Subscriptions& subscriptions() override { return subscriptions_; }
  replicas::ReplicaClient& replica() override { return replica_; }
  pubsub::ClientTracking& tracking() override { return tracking_; }
  std::vector<runtime::Future<Status>>& reply_holds() override { return reply_holds_; }

 private:
  size_t KeptBytes() const;

  const SessionServices& services_;
  const bool is_local_;
  net::Loop* loop_;
  std::atomic<bool> closed_{false};
  std::atomic<bool> input_ended_{false};
  std::atomic<bool> abandoned_{false};

  int db_ = 0;
  int resp_version_ = 2;
  bool reply_off_ = false;
  uint8_t skip_replies_ = 0;  // Replies still to be dropped, including the current one.
  bool close_after_reply_ = false;
  ClientLimit exceeded_limit_ = ClientLimit::kNone;
  std::optional<commands::ReadConsistency> consistency_;  // Set by CLIENT CONSISTENCY.
  uint64_t last_write_ = 0;                             // The log index of the client's last write.
  uint64_t import_id_ = 0;                              // Set by IMPORT ATTACH.
  TraceId trace_;                                       // Set by CLIENT TRACE.
  std::optional<scheduler::Priority> chosen_priority_;  // Set by CLIENT PRIORITY.
  std::string name_;
  pubsub::Subscriptions subscriptions_;
  pubsub::ClientTracking tracking_;
  replicas::ReplicaClient replica_;
  std::vector<runtime::Future<Status>> reply_holds_;
  memory::Reservation kept_{memory::Use::kInput};
};

}  // namespace kiwi::request

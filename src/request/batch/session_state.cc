#include "request/batch/session_state.h"

#include <algorithm>

#include "base/clock.h"
#include "base/log.h"
#include "clients/pubsub/pubsub.h"
#include "request/batch/stats.h"

namespace kiwi::request {

namespace {

size_t OwnReplyBytesMax(const SessionServices& services) {
  const size_t hard = services.settings->output_limit().hard_bytes;
  return hard != 0 ? hard : SIZE_MAX;
}

// The reserve of maxclients is for the users who can end a leak of connections.
bool MayKillClients(const acl::AclUser& user) {
  static constexpr std::string_view kCall[] = {"client", "kill", "user", "default"};
  return user.permissions.unrestricted() ||
         !user.permissions.Check(*commands::CommandTable::Get().Find(kCall), kCall, /*db=*/0);
}

// The client's error cannot name the limit, so the server's log does.
void LogRefusedLogin(const acl::AclUser& user, connection::ConnectionLimits::Refusal refusal) {
  static LogLimiter limiter(10'000);
  if (!limiter.Due()) return;
  if (refusal == connection::ConnectionLimits::Refusal::kUserLimit) {
    KIWI_LOG(kWarn, "refused a client, its user has reached its ACL rule user={} maxclients={}",
             user.name, user.rules.max_clients);
  } else {
    KIWI_LOG(kWarn, "refused a client, this node has reached maxclients user={}", user.name);
  }
}

}  // namespace

// --- Login ---

Login::Login(const SessionServices* services, connection::ClientRecord* record)
    : services_(*services), record_(*record) {
  Reset();
}

void Login::Reset() {
  GiveUpPlace();
  provisional_ = !services_.users_are_current();
  record_.SetFlag(connection::ClientRecord::kUnconfirmedAccess, false);
  method_ = acl::LoginMethod::kNone;
  password_hash_.clear();
  const uint64_t as_of = services_.users->version();
  acl::AclUserRef user = services_.users->Default();
  authenticated_ = user->open();
  SetUser(std::move(user), as_of);
}

bool Login::Admit(const acl::AclUser& user, Purpose purpose) {
  const auto verdict =
      services_.clients->limits().Admit(record_.id, {.user = user.name,
                                                     .user_max = user.rules.max_clients,
                                                     .administrator = MayKillClients(user),
                                                     .purpose = purpose});
  if (verdict.refusal != connection::ConnectionLimits::Refusal::kNone) {
    LogRefusedLogin(user, verdict.refusal);
    return false;
  }
  place_ = verdict.place;
  UpdateUnrestricted();
  return true;
}

void Login::GiveUpPlace() {
  if (std::exchange(place_, Place::kWaiting) != Place::kWaiting)
    services_.clients->limits().LogOut(record_.id);
}

void Login::Confirm() {
  if (!provisional_ || !authenticated_) return;
  provisional_ = false;
  password_hash_.clear();
  record_.SetFlag(connection::ClientRecord::kUnconfirmedAccess, false);
  SetUser(user_, user_as_of_);
}

// While a throttling delay is pending, a login fails even with the right password. This can happen
// only with several AUTHs in one transaction.
bool Login::Throttle(std::string_view name, bool right) {
  const bool accepted = right && !delayed();
  const int64_t now_ms = SystemClock().MonotonicNs() / 1'000'000;
  delay_ms_ =
      std::max(delay_ms_, services_.logins->Count(record_.endpoint.source, accepted, now_ms, name));
  return accepted;
}

void Login::ByCertificate(acl::AclUserRef user) {
  authenticated_ = provisional_ = true;
  method_ = acl::LoginMethod::kCertificate;
  SetUser(std::move(user), user_as_of_);
  (void)Admit(*user_, Purpose::kHandshake);  // A refusal is repeated as the first reply.
}

void Login::ByPassword(acl::AclUserRef user, std::string_view password, bool in_exec) {
  if (in_exec && exec_user_ == nullptr) exec_user_ = user_;
  authenticated_ = provisional_ = true;
  method_ = acl::LoginMethod::kPassword;
  password_hash_ = acl::HashPassword(password);
  SetUser(std::move(user), user_as_of_);
}

// `as_of` is AclUsers::version() from before `user` was looked up, so that a concurrent change is
// noticed later.
void Login::SetUser(acl::AclUserRef user, uint64_t as_of) {
  if (user_ == nullptr || user_->name != user->name) record_.SetUser(user->name);
  user_ = std::move(user);
  user_as_of_ = as_of;
  if (!authenticated()) GiveUpPlace();
  UpdateUnrestricted();
  priority_table_ = connection::ClientSettings::PriorityTableOf(user_->rules.priority);
  if (!authenticated()) {
    account_ = nullptr;
  } else if (account_ == nullptr || account_->name != user_->name || account_->deleted) {
    account_ = services_.accounts->Of(user_->name);
  }
}

void Login::UpdateUnrestricted() {
  const bool settled = !provisional_ && authenticated() && place_ == Place::kOrdinary;
  unrestricted_as_of_ = settled && user_->permissions.unrestricted() ? user_as_of_ : 0;
}

bool Login::Refresh() {
  const uint64_t as_of = services_.users->version();
  if (as_of == user_as_of_) return true;
  acl::AclUserRef user = services_.users->Find(user_->name);
  if (user == nullptr || !IsAcceptedBy(*user)) {
    if (!std::exchange(revocation_audited_, true)) services_.audit->AddRevocation(Audited());
    return false;
  }
  if (provisional_ && method_ == acl::LoginMethod::kNone)
    authenticated_ = authenticated_ && user->open();
  SetUser(std::move(user), as_of);
  return true;
}

// Returns true if the login is still valid. `current` is the ACL user that is now stored under this
// session's user name.
bool Login::IsAcceptedBy(const acl::AclUser& current) const {
  if (!provisional_) return current.life == user_->life;
  if (method_ == acl::LoginMethod::kCertificate) return current.rules.on;
  return method_ == acl::LoginMethod::kNone || current.Accepts(password_hash_);
}

// During EXEC, reports the user who sent the EXEC, even if an AUTH in the transaction has switched
// users. The whole transaction runs with the original user's permissions.
acl::AuditClient Login::Audited() const {
  acl::AuditClient client{
      .id = record_.id, .address = record_.endpoint.address, .user = std::nullopt};
  if (authenticated()) client.user = (exec_user_ != nullptr ? exec_user_ : user_)->name;
  return client;
}

// --- SessionState ---

SessionState::SessionState(const SessionServices& services,
                           std::shared_ptr<connection::ClientRecord> client, bool is_local,
                           net::Loop* loop, connection::PushQueue::Receiver* receiver)
    : record(std::move(client)),
      login(&services, record.get()),
      pushes(receiver, services.settings, record.get()),
      services_(services),
      is_local_(is_local),
      loop_(loop),
      subscriptions_(&services.pubsub->channels(), services.monitors, &pushes, record.get()),
      tracking_(services.tracking, &pushes, &record),
      replica_(services.feed, &pushes, record.get()) {}

bool SessionState::AdmitOrClose(const acl::AclUser& user, Login::Purpose purpose) {
  if (login.Admit(user, purpose)) return true;
  services_.stats->Local().Add(Counter::kConnectionsRejected);
  services_.accounts->CountRefusal(user.name);
  CloseAfterReply();
  return false;
}

bool SessionState::DropsReply() {
  if (reply_off_) return true;
  if (skip_replies_ == 0) return false;
  --skip_replies_;
  return true;
}

size_t SessionState::ReplyBytesMax() const {
  const size_t own = OwnReplyBytesMax(services_);
  const size_t shared = services_.settings->clients_memory_limit();
  if (shared == 0 || record->Has(connection::ClientRecord::kNoEvict)) return own;
  return std::min(own, shared);
}

bool SessionState::CheckReplies(resp::ReplyMemory& memory, size_t bytes) {
  const size_t covered = std::max(resp::ReplyWriter::kUnreservedBytes, memory.reservation.bytes());
  if (memory.refused || (bytes > covered && !memory.reservation.TryResize(bytes))) {
    exceeded_limit_ = ClientLimit::kContainer;
    return false;
  }
  if (bytes <= ReplyBytesMax()) return true;
  exceeded_limit_ = bytes > OwnReplyBytesMax(services_) ? ClientLimit::kOutputBuffer
                                                        : ClientLimit::kClientsMemory;
  return false;
}

// EXEC copies a transaction into a record.
size_t SessionState::KeptBytes() const {
  return 2 * (multi.bytes() + multi.queue.size() * sizeof(engine::QueuedCommands::Queued)) +
         subscriptions_.bytes();
}

bool SessionState::ReserveFor(const commands::Command& command, commands::Args args) {
  constexpr size_t kTableBytesPerName = 512;
  const bool registers = command.Is(commands::kBlocking) || command.Is(commands::Special::kWatch) ||
                         command.Is(commands::Special::kSubscribe);
  const size_t bytes = KeptBytes() + 2 * engine::QueuedCommands::BytesOf(args) +
                       (registers ? args.size() * kTableBytesPerName : 0);
  return bytes <= kUnreservedClientBytes || kept_.TryResize(bytes);
}

void SessionState::SetReplyMode(commands::ReplyMode mode) {
  switch (mode) {
    case commands::ReplyMode::kOn:
      reply_off_ = false;
      skip_replies_ = 0;
      return;
    case commands::ReplyMode::kOff:
      reply_off_ = true;
      return;
    case commands::ReplyMode::kSkipNext:
      if (!reply_off_) skip_replies_ = 2;
      return;
  }
}

commands::ReadConsistency SessionState::consistency() const {
  return consistency_.value_or(services_.settings->default_consistency());
}

size_t SessionState::TakeBackElidedWatch() {
  // Also undo CloseAfterReply: the refused request runs again in the next pass, and closes the
  // connection then.
  multi.open = multi.refused = close_after_reply_ = false;
  multi.queue.Clear();
  return std::exchange(multi.elided_watch, std::nullopt).value_or(0);
}

void SessionState::SetBlocked(bool on) {
  record->SetFlag(connection::ClientRecord::kWaits, on);
  record->SetFlag(connection::ClientRecord::kBlocked, on);
  if (on && pushes.get() != nullptr) pushes.get()->Remind();
}

void SessionState::Reset() {
  multi.End();
  subscriptions_.Clear();
  replica_.End();
  tracking_.Disable();
  SetName({});
  reply_off_ = false;
  skip_replies_ = 0;
  SetNoEvict(false);
  SetNoTouch(false);
  db_ = 0;
  SetReadOnly(false);
  import_id_ = 0;
  consistency_.reset();
  trace_ = nullptr;
  resp_version_ = 2;
  chosen_priority_.reset();
  login.Reset();
}

void SessionState::SetName(std::string_view name) {
  name_ = name;
  record->SetName(name);
}

commands::ClientInfo SessionState::Describe() const {
  return record->Describe(SystemClock().MonotonicNs() / 1'000'000);
}

}  // namespace kiwi::request

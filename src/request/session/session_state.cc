#include "request/session/session_state.h"

#include <algorithm>

#include "base/clock.h"
#include "pubsub/pubsub.h"

namespace kiwi::request {

using runtime::Priority;

namespace {

// Limits the replies of one commit, in bytes, if client-output-buffer-limit sets no hard limit.
constexpr size_t kReplyBytesMax = size_t{1} << 30;

}  // namespace

SessionState::SessionState(const SessionServices& services,
                           std::shared_ptr<connection::ClientRecord> record, bool is_local,
                           net::Loop* loop, connection::PushQueue::Receiver* pushes)
    : services_(services),
      record_(std::move(record)),
      is_local_(is_local),
      loop_(loop),
      subscriptions_(&services.pubsub->channels(), services.monitors, services.settings, pushes,
                     record_.get()),
      tracking_(services.tracking, &subscriptions_, &record_),
      replica_(services.feed, &subscriptions_, record_.get()) {
  LogOut();
}

Priority SessionState::ChosenPriority() const {
  switch (priority_) {
    case commands::ClientPriority::kHigh:
      return Priority::kHigh;
    case commands::ClientPriority::kNormal:
      return Priority::kNormal;
    case commands::ClientPriority::kLow:
      return Priority::kLow;
  }
  return Priority::kNormal;
}

SessionState::ReplyGate SessionState::TakeReplyGate() {
  if (reply_off_) return ReplyGate::kDrop;
  if (skip_replies_ == 0) return ReplyGate::kSend;
  --skip_replies_;
  return ReplyGate::kDrop;
}

size_t SessionState::reply_bytes_max() const {
  const size_t hard = services_.settings->output_limit().hard_bytes;
  const size_t own = hard != 0 ? hard : kReplyBytesMax;
  const size_t shared = services_.settings->clients_memory_limit();
  const bool evictable = shared != 0 && !record_->Has(connection::ClientRecord::kNoEvict);
  return evictable ? std::min(own, shared) : own;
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

bool SessionState::MayUseProtected() const { return services_.settings->DebugAllowed(is_local_); }

bool SessionState::Queues(const commands::Command& command) const {
  if (!in_multi_ || command.Is(commands::Special::kLeavesMulti)) return false;
  return !command.Is(commands::kTransaction) || command.Is(commands::Special::kUnwatch);
}

void SessionState::EndTransaction() {
  in_multi_ = false;
  transaction_refused_ = false;
  transaction_.queue.Clear();
  Unwatch();
}

size_t SessionState::TakeBackElidedWatch() {
  // A refusal that closes the connection is repeated too, and only then answered.
  in_multi_ = transaction_refused_ = close_after_reply_ = false;
  transaction_.queue.Clear();
  return std::exchange(transaction_.elided_watch, std::nullopt).value_or(0);
}

Transaction SessionState::TakeTransaction() {
  Transaction taken = std::move(transaction_);
  transaction_ = {};
  EndTransaction();
  return taken;
}

void SessionState::Reset() {
  EndTransaction();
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
  consistency_.reset();
  trace_ = nullptr;
  resp_version_ = 2;
  priority_ = commands::ClientPriority::kNormal;
  priority_chosen_ = false;
  LogOut();
}

// Switches to the default user, for a new connection or for RESET.
void SessionState::LogOut() {
  provisional_ = !services_.users_are_current();
  record_->SetFlag(connection::ClientRecord::kUnconfirmedAccess, false);
  login_method_ = acl::LoginMethod::kNone;
  password_hash_.clear();
  const uint64_t as_of = services_.users->version();
  acl::AclUserRef user = services_.users->Default();
  authenticated_ = user->open();
  SetUser(std::move(user), as_of);
}

void SessionState::ConfirmLogin() {
  if (!provisional_ || !authenticated_) return;
  provisional_ = false;
  password_hash_.clear();
  record_->SetFlag(connection::ClientRecord::kUnconfirmedAccess, false);
  SetUser(user_, user_as_of_);
}

// Only a transaction can try again before the delay is served. Its further guesses all fail.
bool SessionState::ThrottleLogin(bool right) {
  const bool accepted = right && !login_delayed();
  const int64_t now_ms = SystemClock().MonotonicNs() / 1'000'000;
  login_delay_ms_ = std::max(login_delay_ms_,
                             services_.logins->Count(record_->endpoint.source, accepted, now_ms));
  return accepted;
}

void SessionState::LogInByCertificate(acl::AclUserRef user) {
  authenticated_ = provisional_ = true;
  login_method_ = acl::LoginMethod::kCertificate;
  SetUser(std::move(user), user_as_of_);
}

void SessionState::LogIn(acl::AclUserRef user, std::string_view password) {
  if (in_exec_ && exec_user_ == nullptr) exec_user_ = user_;
  authenticated_ = provisional_ = true;
  login_method_ = acl::LoginMethod::kPassword;
  password_hash_ = acl::HashPassword(password);
  SetUser(std::move(user), user_as_of_);
}

// `as_of` is the version of the users before the lookup, so that a concurrent change is noticed.
void SessionState::SetUser(acl::AclUserRef user, uint64_t as_of) {
  if (user_ == nullptr || user_->name != user->name) record_->SetUser(user->name);
  user_ = std::move(user);
  user_as_of_ = as_of;
  unrestricted_as_of_ =
      !provisional_ && authenticated() && user_->permissions.unrestricted() ? as_of : 0;
  priority_table_ = services_.settings->PriorityTableOf(user_->name);
}

bool SessionState::FollowUser() {
  const uint64_t as_of = services_.users->version();
  if (as_of == user_as_of_) return true;
  acl::AclUserRef user = services_.users->Find(user_->name);
  if (user == nullptr || !AcceptsLogin(*user)) {
    if (!std::exchange(revocation_audited_, true)) services_.audit->AddRevocation(Audited());
    return false;
  }
  if (provisional_ && login_method_ == acl::LoginMethod::kNone)
    authenticated_ = authenticated_ && user->open();
  SetUser(std::move(user), as_of);
  return true;
}

// `present` is the user that now has the name under which the session logged in.
bool SessionState::AcceptsLogin(const acl::AclUser& present) const {
  if (!provisional_) return present.life == user_->life;
  if (login_method_ == acl::LoginMethod::kCertificate) return present.rules.on;
  return login_method_ == acl::LoginMethod::kNone || present.Accepts(password_hash_);
}

// The commands of a transaction run with the permissions of the user who sent EXEC.
acl::AuditClient SessionState::Audited() const {
  acl::AuditClient client{.id = id(), .address = address(), .user = std::nullopt};
  if (authenticated()) client.user = (exec_user_ != nullptr ? exec_user_ : user_)->name;
  return client;
}

void SessionState::SetName(std::string_view name) {
  name_ = name;
  record_->SetName(name);
}

commands::ClientInfo SessionState::Describe() const {
  return record_->Describe(SystemClock().MonotonicNs() / 1'000'000);
}

}  // namespace kiwi::request

#include "server/settings/cluster_users.h"

#include <optional>
#include <set>
#include <utility>

#include "base/log.h"
#include "keyspace/slot_states.h"
#include "request/engine.h"
#include "request/internal_write.h"
#include "request/thread_state.h"
#include "server/settings/cluster_settings.h"

namespace kiwi::server {

using acl::AclUserRef;

void ClusterUsers::Configure(acl::AclUserTable configured, std::string password, bool complete) {
  configured_ = std::move(configured);
  complete_ = complete;
  MutexLock lock(mu_);
  password_ = std::move(password);
}

bool ClusterUsers::DemandsPassword() const {
  const auto it = configured_.find(acl::kDefaultUser);
  return it != configured_.end() && !(it->second.on && it->second.nopass);
}

Status ClusterUsers::PresumeNewest() {
  if (!engine_.spared_records().Freeze().empty()) {
    users_.Presume(engine_.spared_records());
    return {};
  }
  keyspace::Records newest;
  const raft::LogReader& log = engine_.log();
  KIWI_ASSIGN_OR_RETURN(const raft::InitialState initial, log.GetInitialState());
  KIWI_RETURN_IF_ERROR(
      newest.Load(keyspace::Records::Encode(engine_.keyspace().records().Freeze())));
  // The only voter applies its whole log before it serves anybody, unless a record stops it.
  const raft::ApplyMark& last_run = engine_.node().options().last_run;
  if (initial.membership.voters != std::vector<raft::NodeId>{engine_.node().id()} ||
      last_run.void_index > engine_.loaded_index() || last_run.failures != 0) {
    const Status read = request::ApplyUserChanges(log, engine_.loaded_index() + 1, newest);
    if (!read.ok())
      KIWI_LOG(kWarn, "cannot read the newest users from the log error=\"{}\"", read.ToString());
  }
  request::ApplyUserChange(acl::MakeUsersCommand(acl::kFirstUsersCommand, configured_), newest);
  users_.Presume(newest);
  return {};
}

void ClusterUsers::ApplyFileIfAlone() {
  const bool alone = IsAlone(engine_);
  if (alone) users_.NoteCaughtUp();
  if (!alone || engine_.keyspace().slots().sharded()) {
    // Until the cluster has a default user, this node would otherwise let everybody do everything.
    if (const auto it = configured_.find(acl::kDefaultUser); it != configured_.end())
      users_.HoldDefault(it->second);
    return;
  }
  step_ = Step::kDone;
  const Status changed =
      acl::FileUsersInForce(engine_.keyspace().records(), configured_)
          ? Status()
          : request::ExecuteInternalChange(
                engine_.node(), acl::MakeUsersCommand(acl::kFileUsersCommand, configured_));
  if (!changed.ok()) {
    if (DemandsPassword() && users_.RecordsAreOpen()) {
      users_.HoldDefault(configured_.find(acl::kDefaultUser)->second);
      step_ = Step::kHold;
    }
    KIWI_LOG(
        kWarn,
        "cannot apply the ACL users of the configuration, keeping the previous users error=\"{}\"",
        changed.message());
  }
  ReportDifferences();
}

void ClusterUsers::Maintain() {
  if (step_ == Step::kAsk && engine_.node().leader() != raft::kNoNode) {
    step_ = Step::kWait;
    engine_.node().AwaitRead(this);
  } else if (step_ == Step::kCompare) {
    Compare();
  } else if (step_ == Step::kHold && !users_.RecordsAreOpen()) {
    users_.ReleaseDefault();
    step_ = Step::kDone;
  }
}

void ClusterUsers::Compare() {
  std::optional<keyspace::StripeLock> lock(std::in_place, engine_.keyspace(),
                                           keyspace::StripeSet::Of(0), keyspace::LockMode::kShared,
                                           MayBlock::kNo);
  if (!lock->held()) return;  // the next round looks again
  if (!acl::UsersAreSettled(engine_.keyspace().records())) {
    lock.reset();
    // Else the leader is about to settle them.
    engine_.node().is_leader() ? ProposeFirst() : void(step_ = Step::kAsk);
    return;
  }
  if (DemandsPassword() && users_.RecordsAreOpen()) {
    step_ = Step::kHold;
    KIWI_LOG(kWarn,
             "the configuration of this node sets a password, but its cluster has none, so only "
             "this node demands it; set it for all nodes with CONFIG SET requirepass, or remove it "
             "here");
  } else {
    step_ = Step::kDone;
    users_.ReleaseDefault();
  }
  ReportDifferences();
}

bool ClusterUsers::IgnoresPassword() const {
  return !password_.empty() && users_.Authenticate(acl::kDefaultUser, password_) == nullptr;
}

std::string_view ClusterUsers::Difference(const std::string& name) const {
  const AclUserRef present = users_.Find(name);
  const auto wanted = configured_.find(name);
  if (name == acl::kDefaultUser && step_ == Step::kHold) return "the cluster has no password";
  if (name == acl::kDefaultUser && IgnoresPassword()) return "requirepass is not its password";
  if (wanted != configured_.end()) {
    if (present == nullptr) return "the cluster has no such user";
    return present->rules == wanted->second ? "" : "the cluster has other rules or passwords";
  }
  if (name == acl::kDefaultUser) return present->open() ? "" : "only the cluster has a password";
  return present == nullptr ? "" : "the configuration lacks the user, but the cluster keeps it";
}

void ClusterUsers::ReportDifferences() {
  std::set<std::string> names = {std::string(acl::kDefaultUser)};
  for (const auto& [name, rules] : configured_) names.insert(name);
  for (const AclUserRef& user : users_.All()) {
    if (complete_ || acl::CameFromFile(engine_.keyspace().records(), user->name))
      names.insert(user->name);
  }
  MutexLock lock(mu_);
  for (const std::string& name : names) {
    const std::string_view difference = Difference(name);
    if (difference.empty()) continue;
    KIWI_LOG(
        kWarn,
        "this node's configuration of an ACL user has no effect: {}; apply it with ACL LOAD, ACL "
        "SETUSER, ACL DELUSER or CONFIG SET requirepass user={}",
        difference, name);
    unapplied_.push_back(name);
  }
}

std::vector<std::string> ClusterUsers::Unapplied() {
  MutexLock lock(mu_);
  for (const std::string& name : std::exchange(unapplied_, {})) {
    if (!Difference(name).empty()) unapplied_.push_back(name);
  }
  return unapplied_;
}

void ClusterUsers::NoteFilesInForce(std::string password) {
  MutexLock lock(mu_);
  password_ = std::move(password);
  const bool ignored = IgnoresPassword() || step_ == Step::kHold;
  std::erase_if(unapplied_, [ignored](const std::string& name) {
    return !ignored || name != acl::kDefaultUser;
  });
}

void ClusterUsers::ProposeFirst() {
  step_ = Step::kWait;
  request::InternalWrite::Propose(
      engine_.node(), runtime::Priority::kHigh, 0,
      acl::MakeUsersCommand(acl::kFirstUsersCommand, configured_),
      [this](const request::WriteResult& reply) {
        if (!reply.ok()) {
          KIWI_LOG(kWarn, "cannot store the users of the new cluster, trying again error=\"{}\"",
                   reply.status().message());
        }
        step_ = Step::kAsk;
      });
  engine_.node().Kick(request::ThreadMayBlock());
}

}  // namespace kiwi::server

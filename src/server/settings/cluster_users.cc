#include "server/settings/cluster_users.h"

#include <utility>

#include "base/log.h"
#include "request/execute/internal_write.h"
#include "request/thread_state.h"
#include "server/settings/cluster_settings.h"

namespace kiwi::server {

using acl::AclUserRef;

Status ChangeUsers(request::Engine& engine, const std::vector<std::string>& write) {
  const std::string reply = request::ExecuteInternalWrite(engine.node(), 0, write);
  if (!reply.starts_with('-')) return {};
  std::string error = reply.substr(1, reply.find('\r') - 1);
  if (error.starts_with("ERR ")) error.erase(0, 4);
  return {StatusCode::kUnavailable, std::move(error)};
}

void ClusterUsers::Configure(acl::AclUserTable configured, FatalErrorHandler fatal_error) {
  configured_ = std::move(configured);
  fatal_error_ = std::move(fatal_error);
}

bool ClusterUsers::DemandsPassword() const {
  const auto it = configured_.find(acl::kDefaultUser);
  return it != configured_.end() && !(it->second.on && it->second.nopass);
}

Status ClusterUsers::ApplyFileIfAlone() {
  if (!IsAlone(engine_.node().GetStatus())) {
    // Until it is known whether the cluster has one.
    if (DemandsPassword()) users_.HoldDefault(configured_.find(acl::kDefaultUser)->second);
    return {};
  }
  step_ = Step::kDone;
  if (acl::FileUsersInForce(engine_.keyspace().records(), configured_)) return {};
  const Status changed =
      ChangeUsers(engine_, acl::MakeUsersCommand(acl::kFileUsersCommand, configured_));
  if (changed.ok()) return {};
  if (DemandsPassword() && users_.RecordsAreOpen()) {
    return changed.WithContext("cannot store the password that the configuration sets");
  }
  KIWI_LOG(
      kWarn,
      "cannot apply the ACL users of the configuration, keeping the previous users error=\"{}\"",
      changed.message());
  return {};
}

void ClusterUsers::Maintain() {
  if (step_ == Step::kAsk && engine_.node().leader() != raft::kNoNode) {
    step_ = Step::kWait;
    engine_.node().AwaitRead(this);
  } else if (step_ == Step::kCompare) {
    Compare();
  }
}

void ClusterUsers::Compare() {
  bool settled = false;
  {
    keyspace::StripeSet one;
    one.AddSlot(0);
    const keyspace::StripeLock lock(engine_.keyspace(), one, keyspace::LockMode::kShared,
                                    MayBlock::kNo);
    if (!lock.held()) return;  // the next round looks again
    settled = acl::UsersAreSettled(engine_.keyspace().records());
  }
  if (!settled) {
    // Else the leader is about to settle them.
    engine_.node().is_leader() ? ProposeFirst() : void(step_ = Step::kAsk);
    return;
  }
  step_ = Step::kDone;
  if (DemandsPassword() && users_.RecordsAreOpen()) {
    return fatal_error_(
        {StatusCode::kConfig,
         "the configuration of this node sets a password, but its cluster has none. Set it "
         "there first (CONFIG SET requirepass on any node), or remove it here"});
  }
  users_.ReleaseDefault();
  for (const auto& [name, rules] : configured_) {
    const AclUserRef present = users_.Find(name);
    if (present != nullptr && present->rules == rules) continue;
    KIWI_LOG(kWarn,
             "an ACL user in this node's configuration has no effect, because the cluster has "
             "{}; ACL SETUSER and CONFIG SET requirepass change users on all nodes user={}",
             present == nullptr ? "no such user" : "other rules for it", name);
  }
}

void ClusterUsers::ProposeFirst() {
  step_ = Step::kWait;
  request::InternalWrite::Propose(
      engine_.node(), runtime::Priority::kHigh, 0,
      acl::MakeUsersCommand(acl::kFirstUsersCommand, configured_),
      [this](const std::string& reply) {
        if (reply.starts_with('-')) {
          KIWI_LOG(kWarn, "cannot store the users of the new cluster, trying again error=\"{}\"",
                   reply.substr(1, reply.find('\r') - 1));
        }
        step_ = Step::kAsk;
      });
  engine_.node().Kick(request::ThreadMayBlock());
}

}  // namespace kiwi::server

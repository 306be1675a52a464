#include "shard/shared/local_copy.h"

#include <algorithm>
#include <utility>

#include "acl/rules.h"
#include "acl/users.h"
#include "commands/cluster/shard_state.h"
#include "commands/cluster/shared_state.h"
#include "keyspace/slot_states.h"

namespace kiwi::shard {
namespace {

std::string DefaultUserRecord() { return std::string(acl::kUserRecords).append(acl::kDefaultUser); }

// Returns true if everybody who could log in as the user with the record `before` still can.
bool AdmitsSameClients(const std::string& before, const acl::AclUser& now) {
  acl::AclUserRules rules;
  if (!acl::DecodeUser(before, &rules).ok()) return false;
  const auto accepted = [&](const std::string& hash) { return now.Accepts(hash); };
  return now.open() || (!rules.nopass && std::ranges::all_of(rules.passwords, accepted));
}

}  // namespace

LocalCopy::LocalCopy(const LocalShard& local, std::function<void()> revoke_default)
    : local_(local), revoke_default_(std::move(revoke_default)) {
  local_.keyspace->records().AddListener(this);
  OnRecordsReplaced();
  local_.router->HandleOnLeader(
      Method::kSharedCopy,
      [this](const std::string& request, const Bus::Reply& reply) { OnCopy(request, reply); });
}

SharedStamp LocalCopy::stamp() const {
  MutexLock lock(mu_);
  return stamp_;
}

void LocalCopy::OnCopy(const std::string& request, const Bus::Reply& reply) {
  const Result<SharedCopyRequest> copy = DecodeMessage<SharedCopyRequest>(request);
  if (!copy.ok()) return reply(copy.status());
  if (copy->version <= stamp().version) return reply(Encode(stamp()));
  local_.store->Propose(
      {std::string(commands::kSharedCopyCommand), std::to_string(copy->version), copy->state},
      [this, reply](const Status& status) {
        status.ok() ? reply(Encode(stamp())) : reply(status);
      });
}

void LocalCopy::OnRecordChanged(std::string_view name, const std::string* /*text*/) {
  if (name == commands::kSharedVersionRecord || name == commands::kShardRecord ||
      (name == DefaultUserRecord() && !local_.keyspace->slots().sharded())) {
    OnRecordsReplaced();
  }
}

void LocalCopy::OnRecordsReplaced() {
  const keyspace::Records& records = local_.keyspace->records();
  const SharedStamp stamp{commands::SharedVersion(records), commands::SharedChecksum(records)};
  keyspace::Records::Text before;
  {
    MutexLock lock(mu_);
    stamp_ = stamp;
    before = std::exchange(own_default_,
                           stamp.version == 0 ? records.Find(DefaultUserRecord()) : nullptr);
  }
  const bool first_copy = before != nullptr && stamp.checksum != 0;
  if (first_copy && !AdmitsSameClients(*before, *acl::UserInRecords(records, acl::kDefaultUser)))
    revoke_default_();
}

}  // namespace kiwi::shard

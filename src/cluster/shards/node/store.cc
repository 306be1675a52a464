#include "cluster/shards/node/store.h"

#include <algorithm>

#include "cluster/shards/log/shard_state.h"
#include "commands/shared_state.h"
#include "engine/internal_write.h"
#include "raft/node/node.h"

namespace kiwi::shards {
namespace {

// Converts a write's result to the status codes that Store::Propose documents. Strips the error
// prefix, such as "ERR", from the message.
Status StatusOfReply(const engine::WriteResult& reply) {
  if (reply.ok()) return {};
  StatusCode code = reply.status().code();
  if (code == StatusCode::kUnknownOutcome) code = StatusCode::kUnavailable;
  if (code == StatusCode::kFailedPrecondition) code = StatusCode::kBusy;
  const std::string_view error = reply.status().message();
  return {code, std::string(error.substr(error.find(' ') + 1))};
}

// Returns true if another shard may be waiting for the change to be synced.
bool IsAwaited(const ShardState& before, const ShardState& after) {
  const auto same_phases = [](const std::vector<Migration>& a, const std::vector<Migration>& b) {
    return std::ranges::equal(a, b, {}, &Migration::phase, &Migration::phase);
  };
  return before.directory != after.directory || !same_phases(before.exports, after.exports) ||
         !same_phases(before.imports, after.imports);
}

}  // namespace

Store::Store(keyspace::Metadata* metadata, raft::Node* node)
    : metadata_(*metadata),
      node_(*node),
      users_version_(commands::SharedVersion(*metadata)),
      state_(std::make_shared<const ShardState>(commands::LoadShardState(*metadata))) {
  metadata->AddListener(this);
}

std::shared_ptr<const ShardState> Store::state() const {
  MutexLock lock(mu_);
  return state_;
}

void Store::Propose(const std::vector<std::string>& args, Done done, uint64_t growth) {
  auto on_reply = [done = std::move(done)](const engine::WriteResult& reply) {
    done(StatusOfReply(reply));
  };
  if (growth == 0) {
    engine::InternalWrite::Propose(node_, scheduler::Priority::kHigh, 0, args, std::move(on_reply));
  } else {
    engine::InternalWrite::ProposeBulk(node_, scheduler::Priority::kNormal, growth, args,
                                       std::move(on_reply));
  }
  node_.WakeLog();
}

void Store::ProposeFor(const Actor& actor, const std::vector<std::string>& args, Done done) {
  if (actor.user.empty()) return Propose(args, std::move(done));
  engine::InternalWrite::ProposeForUser(
      node_, args, actor.user, actor.digest,
      [done = std::move(done)](const engine::WriteResult& reply) { done(StatusOfReply(reply)); });
  node_.WakeLog();
}

Status Store::Execute(const std::vector<std::string>& args) {
  return StatusOfReply(engine::ExecuteInternalWrite(node_, 0, args));
}

void Store::OnMetadataChanged(std::string_view name, const std::string* /*text*/) {
  if (name == commands::kShardItem || name == commands::kSharedVersionItem) OnMetadataReplaced();
}

void Store::OnMetadataReplaced() {
  auto loaded = std::make_shared<const ShardState>(commands::LoadShardState(metadata_));
  const uint64_t users = commands::SharedVersion(metadata_);
  if (users_version_.exchange(users) != users || IsAwaited(*state(), *loaded))
    node_.log_writer().SyncNow();
  {
    MutexLock lock(mu_);
    state_.swap(loaded);
  }
  for (const auto& on_change : subscribers_) on_change();
}

}  // namespace kiwi::shards

#include "cluster/shards/node/local_shard.h"

#include <algorithm>
#include <memory>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/hash.h"
#include "base/random.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/acl/users.h"
#include "commands/shared_state.h"
#include "engine/once.h"
#include "keyspace/settings.h"
#include "raft/node/node.h"

namespace kiwi::shards {

// --- LocalShard ---

namespace {

constexpr int64_t kDirectorySyncTimeoutMs = 3000;

Status AsRepeatable(const Status& status) {
  if (status.code() != StatusCode::kUnavailable) return status;
  return {StatusCode::kBusy, std::string(status.message())};
}

std::vector<std::string> CommandOf(const DirectoryChange& change) {
  return {std::string(commands::kDirectoryCommand), Encode(change)};
}

}  // namespace

Status LocalShard::CheckServes() const {
  if (serves()) return {};
  return {StatusCode::kBusy, ShardName(self->group().shard) + " does not serve"};
}

SharedCopy LocalShard::ReadShared() const {
  const keyspace::StripeLock lock(*keyspace, keyspace::StripeSet::OfSlot(0),
                                  keyspace::LockMode::kShared);
  const uint64_t version = commands::SharedVersion(keyspace->metadata());
  if (version <= 1 && store->state()->id == kFirstShard &&
      !acl::UsersAreSettled(keyspace->metadata())) {
    return {};
  }
  return {version, commands::EncodeSharedState(*keyspace)};
}

runtime::Runtime* LocalShard::runtime() const { return &node->runtime(); }

runtime::Deadline LocalShard::After(int64_t timeout_ms) const {
  return runtime()->After(timeout_ms * 1ms, runtime()->stopping());
}

Status LocalShard::Log(const std::vector<std::string>& args, const Actor& actor) const {
  if (stopping()) return ShuttingDown();
  runtime::Future<Status> logged;
  store->ProposeFor(actor, args, logged.Completion());
  return Await(std::move(logged));
}

Status LocalShard::AwaitApplied() const {
  if (stopping()) return ShuttingDown();
  Status status = Await(node->ReadBarrier());
  // Other shards quote this message, so it must not speak of "this node".
  if (status.code() == StatusCode::kBusy) return {StatusCode::kBusy, "the shard has no majority"};
  return status;
}

// Waits for the commit index, not the applied index, so that the entry being applied is included.
// The pauses are short, because the clients of frozen slots wait meanwhile.
Status LocalShard::AwaitSynced(int64_t timeout_ms) const {
  const raft::LogIndex index = node->GetStatus().commit_index;
  if (After(timeout_ms).Poll([&] { return node->replicas().MajoritySynced(index); }, {500us, 1ms}))
    return {};
  if (stopping()) return ShuttingDown();
  return {StatusCode::kUnavailable, "no majority of the shard has synced its log"};
}

Status LocalShard::SyncChanges() const {
  return AsRepeatable(AwaitSynced(kDirectorySyncTimeoutMs));
}

Result<bool> LocalShard::LogIfNew(const DirectoryChange& change) const {
  const std::shared_ptr<const ShardState> before = store->state();
  ShardState after = *before;
  if (!ApplyDirectoryChange(after, change).ok() || after == *before) return false;
  KIWI_RETURN_IF_ERROR(AsRepeatable(Log(CommandOf(change))));
  return true;
}

Status LocalShard::LogDurably(const DirectoryChange& change, const Actor& actor) const {
  KIWI_RETURN_IF_ERROR(AsRepeatable(Log(CommandOf(change), actor)));
  return SyncChanges();
}

// --- Measuring the data ---

namespace {

keyspace::StripeLock LockStripeOf(keyspace::Keyspace& keyspace, int slot) {
  return {keyspace, keyspace::StripeSet::OfSlot(slot), keyspace::LockMode::kShared};
}

uint64_t CountServedKeys(keyspace::Keyspace& keyspace) {
  uint64_t keys = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, stripe * keyspace::kSlotsPerStripe);
    keys += keyspace.CountKeys(stripe, /*expiring=*/false);
  }
  return keys;
}

}  // namespace

std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace) {
  std::vector<uint64_t> bytes(kSlotCount);
  for (int first = 0; first < kSlotCount; first += keyspace::kSlotsPerStripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, first);
    const keyspace::Db db(keyspace, 0, {});
    for (int slot = first; slot < first + keyspace::kSlotsPerStripe; ++slot) {
      bytes[slot] = db.BytesInSlot(static_cast<uint16_t>(slot));
    }
  }
  return bytes;
}

double EvictableShare(keyspace::Keyspace& keyspace) {
  using keyspace::EvictionPolicy;
  using keyspace::KeyspaceOptions;
  const auto policy = static_cast<EvictionPolicy>(keyspace.Get(&KeyspaceOptions::maxmemory_policy));
  if (policy == EvictionPolicy::kNoEviction || keyspace.Get(&KeyspaceOptions::maxmemory) == 0)
    return 0;
  const bool needs_expiry = IsVolatile(policy);

  // Every key has about the same chance to be drawn. The seed is fixed, so the result changes only
  // with the data.
  constexpr uint64_t kSamples = 1024;
  constexpr int kDrawsMax = 16;
  const uint64_t stride = CountServedKeys(keyspace) / kSamples + 1;
  Random random(/*seed=*/1);
  uint64_t sampled_keys = 0;
  uint64_t sampled_bytes = 0;
  uint64_t evictable_bytes = 0;
  const auto weigh = [&](int /*db*/, const keyspace::Object& object) {
    ++sampled_keys;
    sampled_bytes += object.memory_bytes();
    if ((object.has_expiry() || !needs_expiry) && !commands::IsReceipt(object))
      evictable_bytes += object.memory_bytes();
  };
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, stripe * keyspace::kSlotsPerStripe);
    const uint64_t wanted = sampled_keys + keyspace.CountKeys(stripe, /*expiring=*/false) / stride;
    // SampleKeys stops at the end of a slot's hash table, so one call may return too few keys if
    // most keys share a hash tag. Call it repeatedly.
    for (int draw = 0; draw < kDrawsMax && sampled_keys < wanted; ++draw)
      keyspace.SampleKeys(stripe, wanted - sampled_keys, /*expiring=*/false, random, weigh);
  }
  if (sampled_bytes == 0) return needs_expiry ? 0 : 1;
  return static_cast<double>(evictable_bytes) / static_cast<double>(sampled_bytes);
}

}  // namespace kiwi::shards

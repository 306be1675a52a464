#include "cluster/shards/node/local_shard.h"

#include <algorithm>
#include <chrono>
#include <memory>
#include <thread>
#include <utility>
#include <vector>

#include "base/fields.h"
#include "base/hash.h"
#include "base/random.h"
#include "base/scheduler/worker_pool.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/acl/users.h"
#include "commands/shared_state.h"
#include "keyspace/settings.h"
#include "raft/node/node.h"
#include "request/once.h"

namespace kiwi::shards {

// --- Waiter ---

namespace {

constexpr std::chrono::milliseconds kInterruptCheckPeriod(20);
// The pause between Poll's attempts grows by this step. The first pause is short, because clients
// of frozen slots are blocked until AwaitSynced returns.
constexpr int64_t kPauseStepUs = 500;

Status Interrupted() { return {StatusCode::kUnavailable, "this node is shutting down"}; }

// Calls `done` when the read barrier succeeds or fails, and then deletes itself.
class AppliedWaiter final : public raft::ReadWaiter {
 public:
  explicit AppliedWaiter(Bus::Reply done) : done_(std::move(done)) {}

 private:
  void ReadReady(raft::ReadProof /*proof*/) override { Finish(std::string()); }
  void ReadRefused() override { Finish(Status(StatusCode::kBusy, "the shard has no majority")); }
  void Finish(Result<std::string> result) {
    const std::unique_ptr<AppliedWaiter> self(this);
    done_(std::move(result));
  }

  const Bus::Reply done_;
};

}  // namespace

Result<std::string> Waiter::CallLeader(ShardId shard, Method method, std::string request,
                                       int64_t timeout_ms) {
  Pending pending = SendToLeader(shard, method, std::move(request), timeout_ms);
  return Await(pending);
}

Status Waiter::Log(const std::vector<std::string>& args, const Actor& actor) {
  Pending pending = Begin([&](Bus::Reply done) {
    store_.ProposeFor(actor, args, [done = std::move(done)](const Status& status) {
      status.ok() ? done(std::string()) : done(status);
    });
  });
  return Await(pending).status();
}

Waiter::Pending Waiter::SendToLeader(ShardId shard, Method method, std::string request,
                                     int64_t timeout_ms) {
  return Begin([&](Bus::Reply done) {
    router_.CallLeader(shard, method, std::move(request), timeout_ms, std::move(done));
  });
}

Result<std::string> Waiter::Await(Pending& pending) {
  const auto ready = [&] {
    return pending.wait_for(kInterruptCheckPeriod) == std::future_status::ready;
  };
  if (!Repeat(ready)) return Interrupted();
  return pending.get();
}

Status Waiter::AwaitApplied() {
  Pending pending = Begin([&](Bus::Reply done) {
    node_.AwaitRead(std::make_unique<AppliedWaiter>(std::move(done)).release());
  });
  return Await(pending).status();
}

// Waits for the commit index, not the applied index, so that the entry being applied is included.
Status Waiter::AwaitSynced(int64_t timeout_ms) {
  const raft::LogIndex index = node_.GetStatus().commit_index;
  if (Poll(timeout_ms, /*pause_ms_max=*/1, [&] { return node_.replicas().MajoritySynced(index); }))
    return {};
  if (interrupted_) return Interrupted();
  return {StatusCode::kUnavailable, "no majority of the shard has synced its log"};
}

bool Waiter::Poll(int64_t timeout_ms, int64_t pause_ms_max, FunctionRef<bool()> done) {
  const int64_t deadline_ns = clock_.MonotonicNs() + timeout_ms * 1'000'000;
  int64_t pause_us = 0;
  bool succeeded = false;
  Repeat([&] {
    std::this_thread::sleep_for(std::chrono::microseconds(pause_us));
    pause_us = std::min(pause_us + kPauseStepUs, pause_ms_max * 1000);
    succeeded = done();
    return succeeded || clock_.MonotonicNs() > deadline_ns;
  });
  return succeeded;
}

Waiter::Pending Waiter::Begin(FunctionRef<void(Bus::Reply)> begin) {
  const auto promise = std::make_shared<std::promise<Result<std::string>>>();
  Pending pending = promise->get_future();
  if (interrupted_) {
    promise->set_value(Interrupted());
  } else {
    begin([promise](Result<std::string> reply) { promise->set_value(std::move(reply)); });
  }
  return pending;
}

bool Waiter::Repeat(FunctionRef<bool()> step) {
  const scheduler::WorkerPool::LongWait wait;
  while (!step()) {
    if (interrupted_) return false;
    // If the pool has no substitute for this waiting worker, apply committed entries here.
    // Otherwise all workers could be waiting for entries that no thread is free to apply.
    if (wait.lacks_substitute()) node_.ApplyCommitted(MayBlock::kYes);
  }
  return true;
}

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
  const uint64_t version = commands::SharedVersion(keyspace->records());
  if (version <= 1 && store->state()->id == kFirstShard &&
      !acl::UsersAreSettled(keyspace->records())) {
    return {};
  }
  return {version, commands::EncodeSharedState(*keyspace), store->has_indexes()};
}

Status LocalShard::SyncChanges() const {
  return AsRepeatable(waiter->AwaitSynced(kDirectorySyncTimeoutMs));
}

Result<bool> LocalShard::LogIfNew(const DirectoryChange& change) const {
  const std::shared_ptr<const ShardState> before = store->state();
  ShardState after = *before;
  if (!ApplyDirectoryChange(after, change).ok() || after == *before) return false;
  KIWI_RETURN_IF_ERROR(AsRepeatable(waiter->Log(CommandOf(change))));
  return true;
}

Status LocalShard::LogDurably(const DirectoryChange& change, const Actor& actor) const {
  KIWI_RETURN_IF_ERROR(AsRepeatable(waiter->Log(CommandOf(change), actor)));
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

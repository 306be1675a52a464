#include "request/memory/maxmemory.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <memory>
#include <ranges>
#include <span>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/thresholds.h"
#include "commands/core/budget.h"
#include "commands/core/once_call.h"
#include "engine/command_kind.h"
#include "engine/loop_role.h"
#include "engine/once.h"
#include "engine/thread_state.h"
#include "keyspace/event_rules.h"
#include "keyspace/types/string_value.h"
#include "keyspace/uploads.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"
#include "request/memory/write_estimate.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::kUnknownGrowth;
using keyspace::EvictionPolicy;
using keyspace::KeyspaceOptions;
using memory::PolicyInForce;

// --- the budget ---

bool MemoryBudget::Take(uint64_t limit, uint64_t bytes) {
  const uint64_t before = taken_.fetch_add(bytes, std::memory_order_relaxed);
  if (limit == 0) return true;
  const auto wanted = static_cast<int64_t>(bytes);
  if (spare_limit_.load(std::memory_order_acquire) == limit &&
      spare_.load(std::memory_order_relaxed) > wanted &&
      spare_.fetch_sub(wanted, std::memory_order_relaxed) > wanted) {
    return true;
  }
  // A large write uses up the estimate, or else smaller ones would pass until the next Measure.
  if (bytes > kSmallWriteBytes) spare_.store(0, std::memory_order_relaxed);
  if (MissingBeside(limit, bytes, before) == 0) return true;
  Return(bytes);
  return false;
}

uint64_t MemoryBudget::Missing(uint64_t limit, uint64_t bytes) const {
  return MissingBeside(limit, bytes, taken_.load(std::memory_order_relaxed));
}

uint64_t MemoryBudget::MissingBeside(uint64_t limit, uint64_t bytes, uint64_t taken) const {
  const uint64_t own = bytes <= kSmallWriteBytes ? 0 : bytes;
  if (own > limit) return UINT64_MAX;
  const uint64_t used = UsedBytes() + taken + own;
  const uint64_t allowed = limit + freeing_.load(std::memory_order_relaxed);
  return used > allowed ? used - allowed : 0;
}

uint64_t MemoryBudget::Spare(uint64_t limit) const {
  if (spare_limit_.load(std::memory_order_acquire) != limit) return 0;
  return static_cast<uint64_t>(std::max<int64_t>(spare_.load(std::memory_order_relaxed), 0));
}

void MemoryBudget::Measure(uint64_t limit) {
  const uint64_t used = UsedBytes() + taken_.load(std::memory_order_relaxed);
  const uint64_t free = used < limit ? limit - used : 0;
  spare_.store(static_cast<int64_t>(free / 2), std::memory_order_relaxed);
  spare_limit_.store(limit, std::memory_order_release);
}

// The check counts this write as at most half of the allowance, so that a stream of small writes
// cannot starve a large one.
bool MemoryBudget::TakeOvershoot(uint64_t bytes, uint64_t allowance) {
  if (overshoot_bytes_.fetch_add(bytes) + std::min(bytes, allowance / 2) <= allowance) return true;
  ReturnOvershoot(bytes);
  return false;
}

// A write that has evicted keys may exceed the limit only while memory use is falling, because
// evictions can fail and a write can add more than it evicted. To enforce that, memory use must
// stay below a ceiling. The ceiling starts just above the usage at the time the limit was set, and
// never rises.
uint64_t MemoryBudget::UpdateCeiling(uint64_t limit) {
  const uint64_t ceiling = std::max(UsedBytes(), limit) + limit / 32;
  if (ceiling_limit_.exchange(limit) != limit || ceiling < ceiling_bytes_) ceiling_bytes_ = ceiling;
  return ceiling_bytes_;
}

MemoryBudgets::MemoryBudgets(const keyspace::Keyspace* keyspace) : total_(keyspace) {
  for (int db = 0; db <= config::kListedDatabaseMax; ++db) databases_.emplace_back(keyspace, db);
}

// --- eviction ---

namespace {

// A sample of eviction candidates consists of many draws. Each draw takes about one leaf of keys
// from the table of one stripe. The sample must span many stripes, because a hash tag may put all
// cold keys into one. Its stripes stay locked until the victims are chosen, so a candidate is only
// a pointer, and nothing outside its object is read unless it wins.
constexpr uint64_t kVictimsPerSampleMin = 16;
constexpr uint64_t kVictimsPerSampleMax = 64;
// A sample is sized as if each victim freed at most this many bytes. Larger values pay for a better
// choice.
constexpr uint64_t kBytesPerVictimMax = 1024;
constexpr size_t kKeysPerDraw = 32;
constexpr size_t kDrawsPerSampleMax = keyspace::kStripeCount;
constexpr size_t kNameBytesMax = 256 << 10;
constexpr int kFruitlessSamplesMax = 16;
constexpr int64_t kEvictNs = 2'000'000;
constexpr uint64_t kSpareBytes = 4 << 10;

// EvictAhead frees at least this much at a time, because a round has a fixed cost. All clients of
// a loop wait for a round, and with small values this is already two hundred keys.
constexpr uint64_t kRoundBytesMin = 16 << 10;
// A burst that has outrun EvictAhead gets a larger round.
constexpr uint64_t kInlineRoundBytes = 64 << 10;
constexpr uint64_t kHeadroomMax = 4 << 20;

// Returns the memory that EvictAhead keeps free, so that a burst of writes need not wait for it.
// Returns 0 for a limit below 1 MB, because write reservations would use up most of such a small
// headroom.
uint64_t Headroom(uint64_t limit) {
  return limit < (1 << 20) ? 0 : std::min<uint64_t>(limit / 64, kHeadroomMax);
}

uint64_t ScoreOf(const keyspace::Object& object, const KeyspaceOptions& options, uint32_t now_s) {
  switch (options.eviction_policy()) {
    case EvictionPolicy::kVolatileLru:
    case EvictionPolicy::kAllkeysLru:
    case EvictionPolicy::kVolatileLrm:
    case EvictionPolicy::kAllkeysLrm:
      return object.access().IdleSeconds(now_s);
    case EvictionPolicy::kVolatileLfu:
    case EvictionPolicy::kAllkeysLfu:
      return UINT8_MAX - object.access().Frequency(now_s, options.frequency_scale());
    case EvictionPolicy::kVolatileLrfu:
    case EvictionPolicy::kAllkeysLrfu:
      return object.access().WeightedIdle(now_s);
    case EvictionPolicy::kVolatileTtl:
      return static_cast<uint64_t>(std::numeric_limits<int64_t>::max() - object.expire_at_ms());
    default:
      return 0;
  }
}

keyspace::DatabaseSet EvictableDatabases(const keyspace::Keyspace& keyspace) {
  return {keyspace.Get(&KeyspaceOptions::maxmemory_evict_databases)};
}

// Returns how many keys are sampled for each victim.
size_t SamplesPerVictim(const keyspace::Keyspace& keyspace, EvictionPolicy policy) {
  const bool ranks =
      policy != EvictionPolicy::kAllkeysRandom && policy != EvictionPolicy::kVolatileRandom;
  return static_cast<size_t>(ranks ? keyspace.Get(&KeyspaceOptions::maxmemory_samples) : 1);
}

// Loads the start of a long string, by which a receipt is recognised, and which freeing overwrites.
void PrefetchLongString(const keyspace::Object& object) {
  if (object.type() != keyspace::Type::kString || !object.has_body() || object.cold()) return;
  keyspace::StringScratch scratch;
  __builtin_prefetch(keyspace::StringBytes(object, scratch).data());
}

keyspace::StripeLock LockForSampling(keyspace::Keyspace& keyspace, keyspace::StripeSet stripes) {
  return {keyspace, stripes, keyspace::LockMode::kSharedBriefly, engine::ThreadMayBlock()};
}

}  // namespace

Evictor::Evictor(keyspace::Keyspace* keyspace, raft::Node* node, MemoryBudgets* budgets,
                 const memory::Pressure* pressure, Stats* stats)
    : keyspace_(keyspace),
      node_(node),
      budgets_(budgets),
      pressure_(pressure),
      stats_(stats),
      random_(EntropySeed()) {}

uint64_t Evictor::LimitInForce(const MemoryBudget& budget) const {
  if (budget.db()) return keyspace_->LimitOfDatabase(*budget.db());
  return pressure_->LimitInForce(
      static_cast<uint64_t>(keyspace_->Get(&KeyspaceOptions::maxmemory)));
}

uint64_t Evictor::limit(const MemoryBudget& budget) const {
  const uint64_t maxmemory = LimitInForce(budget);
  if (budget.db()) return maxmemory;
  const uint64_t cut = pressure_->cut_bytes();
  if (const uint64_t cap = pressure_->cap_bytes(); cap != 0 && cap < maxmemory)
    return std::clamp(maxmemory - std::min(maxmemory, cut), cap / 2, cap);
  if (cut <= maxmemory / 2) return maxmemory - cut;
  // The cut may come from a smaller member, or from before a change of maxmemory.
  static const uint64_t container = memory::LimitBytes();
  return std::max(maxmemory - std::min(maxmemory, cut), std::min(maxmemory, container) / 2);
}

bool Evictor::enabled(const MemoryBudget& budget) const {
  return limit(budget) != 0 && PolicyInForce(*keyspace_) != EvictionPolicy::kNoEviction &&
         (!budget.db() || EvictableDatabases(*keyspace_).Contains(*budget.db()));
}

bool Evictor::AnyEvicting(FunctionRef<bool(const MemoryBudget&)> test) const {
  const auto test_database = [&](const MemoryBudget& budget) {
    return enabled(budget) && memory::HasEvictableKeys(*keyspace_, *budget.db()) && test(budget);
  };
  return budgets_->AnyOf(keyspace_->limited_databases(), test_database) ||
         (enabled() && test(budgets_->total()));
}

bool Evictor::OverLimit() const {
  return AnyEvicting(
      [this](const MemoryBudget& budget) { return budget.Missing(limit(budget), 0) != 0; });
}

bool Evictor::NearLimit() const {
  return AnyEvicting([this](const MemoryBudget& budget) { return NearLimit(budget); });
}

bool Evictor::NearLimit(const MemoryBudget& budget) const {
  const uint64_t bytes = limit(budget);
  const uint64_t headroom = Headroom(bytes);
  return enabled(budget) && budget.Spare(bytes) <= headroom &&
         budget.Missing(bytes - headroom, 0) > std::min(headroom / 2, kRoundBytesMin);
}

bool Evictor::HalfFull() const {
  return AnyEvicting(
      [this](const MemoryBudget& budget) { return budget.UsedBytes() > LimitInForce(budget) / 2; });
}

Evictor::Outcome Evictor::EvictFor(const MemoryBudget& budget, uint64_t bytes) {
  MutexLock lock(mu_);
  const uint64_t limit_bytes = limit(budget);
  const uint64_t missing = budget.Missing(limit_bytes, bytes);
  if (limit_bytes == 0 || missing == 0 || missing == UINT64_MAX) return {};
  const Outcome outcome = Evict(budget, std::min(bytes, missing), missing + kSpareBytes, nullptr);
  node_->WakeLog();
  return {.bytes = outcome.bytes, .exhausted = outcome.exhausted && outcome.bytes < missing};
}

bool Evictor::EvictInline(const MemoryBudget& budget, uint64_t bytes) {
  if (engine::CurrentLoop() == nullptr || !enabled(budget)) return false;
  const uint64_t limit_bytes = limit(budget);
  const uint64_t round = std::min(Headroom(limit_bytes), kInlineRoundBytes);
  const uint64_t missing = budget.Missing(limit_bytes, bytes);
  if (round == 0 || missing > round || !mu_.TryLock()) return false;
  const Outcome outcome = Evict(budget, 0, missing + round, nullptr);
  mu_.Unlock();
  return outcome.bytes != 0;
}

bool Evictor::EvictAhead(uint64_t expired_bytes, const OnReply& on_reply) {
  bool more = false;
  AnyEvicting([&](const MemoryBudget& budget) {
    if (!budget.db() || NearLimit(budget)) more |= EvictAheadFor(budget, expired_bytes, on_reply);
    return false;
  });
  return more;
}

bool Evictor::EvictAheadFor(const MemoryBudget& budget, uint64_t expired_bytes,
                            const OnReply& on_reply) {
  const uint64_t limit_bytes = limit(budget);
  if (limit_bytes == 0 || !mu_.TryLock()) return false;
  const uint64_t missing = budget.Missing(limit_bytes - Headroom(limit_bytes), 0);
  const uint64_t owed = missing - std::min(missing, expired_bytes);
  const uint64_t changes = budget.Changes();
  const bool may_block = engine::ThreadMayBlock() == MayBlock::kYes;
  const Outcome outcome =
      Evict(budget, 0, may_block ? owed : std::min(owed, kHeadroomMax), on_reply);
  mu_.Unlock();
  // A net loop skips busy stripes, so it may have missed evictable keys.
  if (may_block && !budget.db() && IsHopeless(budget, outcome, 0, changes))
    node_->proposer().RefuseHeld();
  return outcome.bytes < owed;
}

// The memory may be reserved by writes or uploads in flight, whose keys become evictable once they
// are applied. Some of those writes may even have been applied since the eviction began. The pieces
// of an upload belong to no database.
bool Evictor::IsHopeless(const MemoryBudget& budget, const Outcome& outcome, uint64_t bytes,
                         uint64_t changes) const {
  return outcome.exhausted && outcome.bytes == 0 &&
         !budget.FitsAlone(LimitInForce(budget), bytes) &&
         (budget.db() || !keyspace_->uploads().AnyActive(node_->ReadTime().now_ms)) &&
         budget.Changes() == changes;
}

Evictor::Outcome Evictor::Evict(const MemoryBudget& budget, uint64_t bytes_min, uint64_t bytes_max,
                                const OnReply& on_reply) {
  const EvictionPolicy policy = PolicyInForce(*keyspace_);
  if (policy == EvictionPolicy::kNoEviction || bytes_max == 0) return {};
  const Pool pool = {policy, budget.db() ? keyspace::DatabaseSet{int64_t{1} << *budget.db()}
                                         : EvictableDatabases(*keyspace_)};
  const KeyTotals totals = CountEvictable(pool);
  if (totals.back() == 0) return {.exhausted = true};
  const uint64_t bytes_per_victim =
      std::clamp<uint64_t>(budget.UsedBytes() / totals.back(), 1, kBytesPerVictimMax);
  Outcome outcome;
  const uint64_t begin = Ticks::Now();
  for (int fruitless = 0; !outcome.exhausted && outcome.bytes < bytes_max;) {
    const uint64_t wanted = bytes_max - outcome.bytes;
    const uint64_t victims =
        std::clamp(wanted / bytes_per_victim, kVictimsPerSampleMin, kVictimsPerSampleMax);
    // The sample doubles while it finds no victim, because most keys may be exempt.
    const size_t count = (victims * SamplesPerVictim(*keyspace_, policy)) << fruitless;
    const uint64_t chosen_at = node_->applied_index();
    const uint64_t bytes = Propose(Choose(pool, totals, count, wanted), chosen_at, on_reply);
    outcome.bytes += bytes;
    if (bytes == 0 && engine::CurrentLoop() != nullptr) break;  // A worker searches further.
    fruitless = bytes == 0 ? fruitless + 1 : 0;
    outcome.exhausted = fruitless == kFruitlessSamplesMax;
    if (outcome.bytes >= bytes_min && Ticks::ToNs(begin, Ticks::Now()) > kEvictNs) break;
  }
  return outcome;
}

Evictor::KeyTotals Evictor::CountEvictable(const Pool& pool) const {
  KeyTotals totals{};
  uint64_t total = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, keyspace::StripeSet::Of(stripe));
    if (lock.held()) total += keyspace_->CountKeys(stripe, IsVolatile(pool.policy), pool.databases);
    totals[static_cast<size_t>(stripe)] = total;
  }
  return totals;
}

// Each stripe is picked with a probability proportional to its number of evictable keys, so all
// keys have about the same chance.
std::vector<int> Evictor::PlanDraws(const KeyTotals& totals, size_t count) {
  std::vector<int> draws;
  draws.reserve(kDrawsPerSampleMax);
  for (uint64_t keys = 0; keys < count && draws.size() < kDrawsPerSampleMax;) {
    const auto stripe = static_cast<size_t>(
        std::ranges::upper_bound(totals, random_.Below(totals.back())) - totals.begin());
    keys +=
        std::min<uint64_t>(kKeysPerDraw, totals[stripe] - (stripe == 0 ? 0 : totals[stripe - 1]));
    draws.push_back(static_cast<int>(stripe));
  }
  return draws;
}

std::vector<Evictor::Candidate> Evictor::Sample(const Pool& pool, const std::vector<int>& draws) {
  const KeyspaceOptions& options = keyspace_->options();
  std::vector<Candidate> sample;
  sample.reserve(draws.size() * kKeysPerDraw);
  // The objects are read only after the last draw, so that their cache misses overlap.
  for (const int stripe : draws) {
    keyspace_->SampleKeys(
        stripe, kKeysPerDraw, IsVolatile(pool.policy), random_,
        [&](int db, const keyspace::Object& object) {
          sample.push_back({.object = &object, .db = db});
        },
        pool.databases);
  }
  // Many receipts would dilute the sample. The usual ones show in the first bytes of their object.
  std::erase_if(sample, [](const Candidate& candidate) {
    const keyspace::Object& object = *candidate.object;
    return object.has_expiry() && !object.has_body() && commands::IsReceipt(object);
  });
  const auto now_s = static_cast<uint32_t>(node_->ReadTime().now_ms / 1000);
  for (Candidate& candidate : sample) candidate.score = ScoreOf(*candidate.object, options, now_s);
  return sample;
}

std::vector<Evictor::Victim> Evictor::Choose(const Pool& pool, const KeyTotals& totals,
                                             size_t count, uint64_t bytes_max) {
  const std::vector<int> draws = PlanDraws(totals, count);
  keyspace::StripeSet stripes;
  for (const int stripe : draws) stripes.Merge(keyspace::StripeSet::Of(stripe));
  const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripes);
  if (!lock.held()) return {};
  std::vector<Candidate> sample = Sample(pool, draws);
  // The heap is at the front of the sample, and the best candidates follow it in ascending order.
  // They leave the heap in groups, so that the cache misses of their values overlap.
  std::span<Candidate> heap = sample;
  std::ranges::make_heap(heap, {}, &Candidate::score);
  const auto rank_next_group = [&] {
    constexpr size_t kGroupSize = 16;
    for (size_t i = 0; i < kGroupSize && !heap.empty(); ++i) {
      std::ranges::pop_heap(heap, {}, &Candidate::score);
      heap = heap.first(heap.size() - 1);
    }
    for (const Candidate& candidate : sample | std::views::drop(heap.size()))
      PrefetchLongString(*candidate.object);
  };

  // A net loop keeps its records small enough to apply them itself.
  const uint64_t record_bytes_max = engine::ThreadMayBlock() == MayBlock::kNo
                                        ? engine::InternalWrite::kFastRemovalBytesMax
                                        : UINT64_MAX;
  const size_t one_in = SamplesPerVictim(*keyspace_, pool.policy);
  size_t evictable = sample.size();
  std::vector<Victim> victims;
  victims.reserve(evictable / one_in + 1);
  MutexLock chosen_lock(chosen_mu_);
  for (uint64_t bytes = 0; !sample.empty() && victims.size() * one_in < evictable &&
                           bytes < bytes_max && names_.size() < kNameBytesMax;
       sample.pop_back()) {
    if (heap.size() == sample.size()) rank_next_group();
    const keyspace::Object& object = *sample.back().object;
    const int db = sample.back().db;
    if (commands::IsReceipt(object) || keyspace_->event_rules().IsStream(db, object.key())) {
      --evictable;
      continue;
    }
    const Victim victim = {.hash = Hash64(object.key(), static_cast<uint64_t>(db)),
                           .bytes = object.memory_bytes(),
                           .db = db,
                           .name_begin = names_.size(),
                           .name_size = object.key().size()};
    if (!victims.empty() && bytes + victim.bytes > record_bytes_max) break;
    if (!chosen_.Insert(victim.hash)) continue;
    victims.push_back(victim);
    names_.append(object.key());
    bytes += victim.bytes;
  }
  return victims;
}

uint64_t Evictor::Propose(std::vector<Victim> victims, uint64_t chosen_at,
                          const OnReply& on_reply) {
  const std::string since = std::to_string(chosen_at);
  uint64_t total = 0;
  while (!victims.empty()) {
    const int db = victims.front().db;
    std::vector<std::string_view> args;
    args.reserve(2 + victims.size());
    args.emplace_back(commands::kEvictCommand);
    args.emplace_back(since);
    std::vector<uint64_t> hashes;
    hashes.reserve(victims.size());
    uint64_t bytes = 0;
    for (const Victim& victim : victims) {
      if (victim.db != db) continue;
      args.emplace_back(names_.data() + victim.name_begin, victim.name_size);
      hashes.push_back(victim.hash);
      bytes += victim.bytes;
    }
    std::erase_if(victims, [db](const Victim& victim) { return victim.db == db; });
    MemoryBudget* const database = budgets_->Of(db);
    auto done = [this, on_reply, database, hashes = std::move(hashes),
                 bytes](const engine::WriteResult& result) {
      {
        MutexLock lock(chosen_mu_);
        for (const uint64_t hash : hashes) chosen_.Erase(hash);
      }
      budgets_->total().Freed(bytes);
      if (database != nullptr) database->Freed(bytes);
      if (result.ok()) stats_->Local().Add(Counter::kEvictedKeys, result->count);
      if (on_reply) on_reply(result);
    };
    budgets_->total().Freeing(bytes);
    if (database != nullptr) database->Freeing(bytes);
    total += bytes;
    engine::InternalWrite::ProposeRemoval(*node_, scheduler::Priority::kHigh, db, args, bytes,
                                          std::move(done));
  }
  ClearBounded(&names_);
  return total;
}

// --- reservations of requests ---

namespace {

// A long pipeline reserves at least this many bytes at a time, and its small writes share them.
constexpr uint64_t kReservationBytesMin = 4096;
// With eviction on, a write is refused outright only if the upper bound of its growth exceeds
// maxmemory by more than this many bytes, and also by more than maxmemory itself.
constexpr uint64_t kBoundSlackBytesMin = 256 << 20;

using Refusal = MemoryVerdict::Refusal;

// A pass takes this much without asking the account, so small writes never wait for large ones.
constexpr uint64_t kUnreservedBytesMax = 256 << 10;
// A write that MayExpand brings the next sample of the pressure forward like this much input.
constexpr uint64_t kExpansionInputBytes = 2 << 10;
constexpr runtime::Duration kRoomWait = 5ms;
constexpr runtime::Duration kPressureWait = 20ms;
constexpr uint16_t kRoomWaitsMax = 1000;

// Returns true for a write that only stores a few short arguments, which needs no estimate.
inline bool IsPlainWrite(const Command& command, Args args, uint64_t text_bytes,
                         const memory::Pressure& pressure) {
  return text_bytes <= kSmallValueBytes && args.size() <= kFewArguments &&
         command.Is(commands::kFast | commands::kCheap) && command.spec->excess == nullptr &&
         !command.Is(commands::kScript | commands::kTransaction) &&
         !(MayExpand(command) && pressure.high());
}

// Returns true if a write of `bytes` should wait until the writes in flight have released their
// memory. `admitted` bytes are about to be reserved.
bool AwaitsOtherWrites(uint64_t bytes, uint64_t admitted) {
  memory::Account& account = memory::Account::OfProcess();
  const uint64_t others = account.reserved(memory::Use::kWrites) + admitted;
  if (others == 0) return false;
  // The capacity grows by at most `others`, so a larger write would wait in vain.
  const bool may_fit_later = bytes <= account.Capacity() + others;
  if (!may_fit_later) return false;
  // All writes together may take half as much as is still unreserved. That leaves most of the
  // account to requests that cannot wait, such as reads.
  constexpr uint64_t kUnreservedBytesPerWriteByte = 2;
  return kUnreservedBytesPerWriteByte * (others + bytes) + admitted > account.Available();
}

// Calls `visit` for the request, or for each queued write if it is EXEC, until that returns false.
bool ForEachWrite(const Batch& batch, const Request& request, const auto& visit) {
  if (!request.is_exec()) return visit(*request.command, batch.ArgsOf(request), request.db);
  return std::ranges::all_of(batch.session().multi.queue.commands(), [&](const auto& queued) {
    return !queued.is_write() || visit(*queued.command, queued.args, queued.db);
  });
}

// Works like ForEachWrite, but a ONCE around MOVE or COPY counts as that command, which may name
// another database.
void ForEachDatabaseWrite(const Batch& batch, const Request& request, const auto& visit) {
  ForEachWrite(batch, request, [&visit](const Command& command, Args args, int db) {
    const std::optional<commands::InnerCall> inner = commands::FindInnerCall(command, args);
    const bool unwraps = inner && inner->command.spec->find_databases != nullptr;
    unwraps ? visit(inner->command, inner->args, db) : visit(command, args, db);
    return true;
  });
}

std::vector<EstimatedWrite> ListWrites(const Batch& batch, const Request& request,
                                       const MemoryBudget& budget) {
  std::vector<EstimatedWrite> writes;
  const auto add = [&writes](const Command& command, Args call, int db) {
    writes.push_back({&command, {call.begin(), call.end()}, db});
    return true;
  };
  if (budget.db()) {
    ForEachDatabaseWrite(batch, request, add);
  } else {
    ForEachWrite(batch, request, add);
  }
  return writes;
}

// Returns true if scripts with `input_bytes` of arguments may still run in a full database. One
// that deletes first cannot be stopped when it adds, so together they get almost a tenth of the
// limit. That margin counts from the ceiling, so that they can drain a database whose limit was
// lowered.
bool HasMarginForScripts(MemoryBudget& budget, uint64_t limit, uint64_t input_bytes) {
  return budget.UsedBytes() + input_bytes <= budget.UpdateCeiling(limit) + limit / 16;
}

}  // namespace

std::string MemoryVerdict::error() const {
  if (db) return commands::DatabaseFullError(*db);
  return std::string(refusal == Refusal::kNoRoom ? memory::kNoRoomError
                                                 : commands::OutOfMemoryError(limit));
}

MemoryVerdict MemoryLimiter::Reserve(Batch& batch, const Request& request) {
  using Pressure = memory::Pressure::Verdict;
  const Command& command = *request.command;
  const Args args = batch.ArgsOf(request);
  const uint64_t text_bytes = request.is_exec() ? batch.session().multi.bytes() : TextBytes(args);
  const Pressure pressure =
      pressure_->Admit(text_bytes + (MayExpand(command) ? kExpansionInputBytes : 0));
  if (pressure == Pressure::kWait && MayRetry(batch)) [[unlikely]]
    return {.wait = batch.RetryAfter(kPressureWait)};
  const bool refused =
      pressure != Pressure::kAdmit || (databases_.OverQuota() && GrowsProtected(batch, request));
  MemoryVerdict verdict = refused ? Refuse(batch, request) : MemoryVerdict();
  if (!refused && keyspace_->limited_databases() != 0) {
    verdict = ReserveInDatabases(batch, request);
    if (verdict.wait || verdict.refusal == Refusal::kDatabase) return verdict;
  }
  const bool limited = !verdict.refused() && limit_bytes() != 0;

  if (IsPlainWrite(command, args, text_bytes, *pressure_)) {
    if (limited) verdict = ReserveGrowth(batch, request, budget(), Growth().Add(command, args));
    batch.pass.memory.unapplied_ += text_bytes;
    return verdict;
  }
  const std::optional<WriteEstimate> estimate = Estimate(batch, request);
  if (!estimate) return {.wait = Step::kMoveToWorker};
  if (limited) verdict = ReserveGrowth(batch, request, budget(), estimate->growth());
  if (verdict.wait || (verdict.refused() && command.Is(commands::kDenyOom))) return verdict;
  const MemoryVerdict peak = ReservePeak(batch, request, *estimate);
  return peak.wait || peak.refused() ? peak : verdict;
}

MemoryVerdict MemoryLimiter::ReserveExempt(Batch& batch, const Request& request) {
  const Args args = batch.ArgsOf(request);
  if ((request.is_exec() || commands::MovesToDatabase(*request.command)) &&
      keyspace_->limited_databases() != 0) {
    const MemoryVerdict verdict = ReserveInDatabases(batch, request);
    if (verdict.wait || verdict.refused()) return verdict;
  }
  if (IsPlainWrite(*request.command, args, TextBytes(args), *pressure_)) return {};
  const std::optional<WriteEstimate> estimate = Estimate(batch, request);
  return estimate ? ReservePeak(batch, request, *estimate)
                  : MemoryVerdict{.wait = Step::kMoveToWorker};
}

std::optional<Step> MemoryLimiter::ReserveLogged(Batch& batch, size_t bytes) {
  constexpr uint64_t kCopies = 3;  // In the batch, the record and the entry.
  constexpr size_t kUnreservedBytes = 1 << 10;
  if (bytes <= kUnreservedBytes) return std::nullopt;
  PassMemory& reserved = batch.pass.memory;
  if (!reserved.held_.TryResize(reserved.peak_ + kCopies * bytes))
    return batch.has_pending_writes() ? Step::kEndPass : batch.Reject(memory::kNoRoomError);
  reserved.peak_ = reserved.held_.bytes();
  return std::nullopt;
}

bool MemoryLimiter::MayRetry(const Batch& batch) const {
  return !*node_->runtime().stopping() && !batch.session().closed();
}

std::optional<WriteEstimate> MemoryLimiter::Estimate(const Batch& batch,
                                                     const Request& request) const {
  // While the pressure is low, the free memory covers the expansions of a batch.
  const bool counts_expansion =
      pressure_->high() ||
      (request.is_exec() && batch.session().multi.queue.size() > kMaxBatchRequests);
  std::optional<WriteEstimate> estimate(std::in_place, keyspace_, node_->ReadTime().now_ms,
                                        batch.pass.memory.unapplied_, counts_expansion);
  const auto add = [&estimate](const Command& command, Args args, int db) {
    return estimate->Add(command, args, db);
  };
  if (!ForEachWrite(batch, request, add)) estimate.reset();
  return estimate;
}

// Nothing reports the release of a reservation, so a waiting write advances the queue at each
// retry.
bool MemoryLimiter::AwaitsTurn(Batch& batch, uint64_t bytes) {
  static auto* const queue = new MemoryQueue(AwaitsOtherWrites);
  PassMemory& reserved = batch.pass.memory;
  if (reserved.place_ != nullptr) {
    queue->Advance();
  } else if (MemoryQueue::IsMinor(bytes)) {
    return false;
  } else {
    reserved.place_ = std::make_unique<MemoryQueue::Place>(queue, batch.priority(), bytes, nullptr);
  }
  return !reserved.place_->admitted();
}

// The part of Reserve that draws on the node's account.
MemoryVerdict MemoryLimiter::ReservePeak(Batch& batch, const Request& request,
                                         const WriteEstimate& estimate) {
  const Command& command = *request.command;
  PassMemory& reserved = batch.pass.memory;
  const uint64_t bytes = estimate.known_bytes() + estimate.possible_bytes();
  const bool small = reserved.peak_ + bytes <= kUnreservedBytesMax;
  if (!small && request.retries < kRoomWaitsMax && MayRetry(batch) && AwaitsTurn(batch, bytes))
    return {.wait = batch.RetryAfter(kRoomWait)};
  const bool fits = small || reserved.held_.TryResize(reserved.peak_ + bytes);
  reserved.LeaveQueue();
  if (!fits) {
    // The pass's earlier writes release their memory once they are applied.
    if (batch.has_pending_writes()) return {.wait = Step::kEndPass};
    // A short script still runs, as it does above maxmemory, because it may only remove data.
    const bool needed =
        estimate.known_bytes() > kUnreservedBytesMax || command.Is(commands::kDenyOom);
    return {.refusal = needed ? Refusal::kNoRoom : Refusal::kMaxmemory};
  }
  reserved.peak_ += bytes;
  reserved.unapplied_ = estimate.unapplied_bytes();
  // Growth brings the next sample forward, even if the arguments are short.
  const memory::Pressure::Verdict pressure = pressure_->Admit(estimate.known_bytes() / 4);
  // XREADGROUP drains a queue, so it goes on after other writes have stopped, until the account is
  // empty. Holding even a small share keeps the account's sample current.
  if (pressure != memory::Pressure::Verdict::kAdmit && GrowsAboveMaxmemory(command) &&
      GrowthOf(command, batch.ArgsOf(request), nullptr) != 0) {
    reserved.held_.Resize(reserved.peak_);
    if (memory::Account::OfProcess().Capacity() == 0) return {.refusal = Refusal::kNoRoom};
  }
  return {};
}

// The part of Reserve that enforces maxmemory-per-database. Scripts still run in a full database,
// within a margin, because they may only remove data.
MemoryVerdict MemoryLimiter::ReserveInDatabases(Batch& batch, const Request& request) {
  const auto for_each_growth = [&](const auto& visit) {
    ForEachDatabaseWrite(batch, request, [&](const Command& command, Args args, int db) {
      if (GrowsDatabase(command))
        visit(command, args, commands::ReceivingDatabase(command, args, *keyspace_, db));
    });
  };
  uint64_t grown = 0;
  for_each_growth([&grown](const Command&, Args, int db) { grown |= commands::BitOfDatabase(db); });

  MemoryVerdict result;
  budgets_.AnyOf(grown & keyspace_->limited_databases(), [&](MemoryBudget& budget) {
    Growth growth;
    bool only_scripts = true;
    for_each_growth([&](const Command& command, Args args, int db) {
      if (db != budget.db()) return;
      growth.AddToDatabase(command, args);
      only_scripts &= command.Is(commands::kScript);
    });
    MemoryVerdict verdict = ReserveGrowth(batch, request, budget, growth);
    if (verdict.refused()) {
      verdict.db = budget.db();
      if (!only_scripts ||
          !HasMarginForScripts(budget, evictor_.LimitInForce(budget), growth.input_bytes)) {
        verdict.refusal = Refusal::kDatabase;
      }
    }
    if (verdict.wait || verdict.refused()) result = verdict;
    return result.wait || result.refusal == Refusal::kDatabase;
  });
  return result;
}

// The part of Reserve that enforces one limit. `growth` follows from the arguments alone.
MemoryVerdict MemoryLimiter::ReserveGrowth(Batch& batch, const Request& request,
                                           MemoryBudget& budget, Growth growth) {
  const bool unknown_before = ShareOf(batch, budget).incomplete && batch.has_pending_writes();
  if (!unknown_before && TryReserve(batch, budget, growth)) return {};

  // End the pass, so that its earlier writes are applied before this one is refused. They may
  // change this request's keys, or use less memory than they reserved.
  if (batch.has_pending_writes()) return {.wait = Step::kEndPass};
  Release(batch, budget);
  // A lagging node may also still have a value that is deleted, and conclude that a large write
  // adds nothing.
  const bool judges_by_keys = growth.depends_on_keys && growth.bytes_max > kSmallWriteBytes;
  if ((!evictor_.enabled(budget) || judges_by_keys) && MustCatchUp(batch))
    return {.wait = Step::kAwaitRead};
  if (growth.depends_on_keys) {
    const Args args = batch.ArgsOf(request);
    if (engine::CurrentLoop() != nullptr &&
        (request.is_exec() || !engine::IsFast(*request.command, args)))
      return {.wait = Step::kMoveToWorker};
    const keyspace::StripeLock lock(*keyspace_,
                                    request.is_exec()
                                        ? batch.session().multi.queue.Stripes()
                                        : commands::CommandTable::Stripes(*request.command, args),
                                    keyspace::LockMode::kShared, engine::ThreadMayBlock());
    if (!lock.held()) return {.wait = Step::kMoveToWorker};
    growth.TightenByKeys(ListWrites(batch, request, budget), *keyspace_,
                         {.now_ms = node_->ReadTime().now_ms}, budget.db());
  }
  return TryReserve(batch, budget, growth) ? MemoryVerdict()
                                           : EvictOrWait(batch, request, budget, growth);
}

bool MemoryLimiter::MustCatchUp(const Batch& batch) const {
  const Freshness& freshness = batch.pass.freshness;
  return !freshness.proven() && !freshness.refused() && !node_->ReadAllowed();
}

commands::MemoryLimit MemoryLimiter::LimitReached(const Batch& batch,
                                                  const Request& request) const {
  const bool tier = databases_.OverQuota() && GrowsProtected(batch, request)
                        ? databases_.OverTierQuota()
                        : limit_bytes() != maxmemory();
  return tier ? commands::MemoryLimit::kTierMemory : commands::MemoryLimit::kMaxmemory;
}

MemoryVerdict MemoryLimiter::Refuse(const Batch& batch, const Request& request) const {
  return {.refusal = Refusal::kMaxmemory, .limit = LimitReached(batch, request)};
}

bool MemoryLimiter::GrowsProtected(const Batch& batch, const Request& request) const {
  if (!request.is_exec()) return databases_.IsProtected(request.db);
  return std::ranges::any_of(batch.session().multi.queue.commands(), [this](const auto& queued) {
    return queued.may_add_memory() && databases_.IsProtected(queued.db);
  });
}

// Returns true if the write is so large that it would be refused even on an empty server.
bool MemoryLimiter::NeverFits(const MemoryBudget& budget, const Growth& growth) const {
  const uint64_t limit = GrowthBytesMax(budget);
  return std::max(RequiredBytes(budget, growth), growth.demanded_bytes) > limit ||
         growth.bytes_max > limit + std::max(limit, kBoundSlackBytesMin);
}

// Returns how much of the growth must fit below the limit. The rest may overshoot. A database must
// also fit what is nearly certain, because its overshoot can cost other databases their keys.
uint64_t MemoryLimiter::RequiredBytes(const MemoryBudget& budget, const Growth& growth) const {
  if (!evictor_.enabled(budget)) return growth.bytes_max;
  const uint64_t certain = budget.db() ? growth.demanded_bytes : 0;
  return std::min(std::max(growth.input_bytes + kReservationBytesMin, certain), growth.bytes_max);
}

PassMemory::Budget& MemoryLimiter::ShareOf(Batch& batch, const MemoryBudget& budget) {
  if (!budget.db()) return batch.pass.memory.budget_;
  auto& shares = batch.pass.memory.database_budgets_;
  for (auto& [db, share] : shares) {
    if (db == *budget.db()) return share;
  }
  return shares.emplace_back(*budget.db(), PassMemory::Budget()).second;
}

bool MemoryLimiter::TryReserve(Batch& batch, MemoryBudget& budget, const Growth& growth,
                               bool paid) {
  if (NeverFits(budget, growth)) return false;
  PassMemory::Budget& reservation = ShareOf(batch, budget);
  const uint64_t bytes = RequiredBytes(budget, growth);
  if (const uint64_t overshoot = growth.bytes_max - bytes; overshoot != 0) {
    if (!budget.TakeOvershoot(overshoot, GrowthBytesMax(budget))) return false;
    reservation.overshoot += overshoot;
  }
  if (bytes > reservation.left) {
    // A short pipeline takes less, or thousands of clients would use up the headroom.
    const uint64_t requests_left = batch.requests.size() - batch.pass.next;
    const uint64_t taken = std::max(bytes, std::min(bytes * requests_left, kReservationBytesMin));
    const uint64_t limit = evictor_.LimitInForce(budget);
    const bool fits = budget.Take(paid ? 0 : limit, taken) ||
                      (evictor_.EvictInline(budget, taken) && budget.Take(limit, taken));
    if (evictor_.NearLimit(budget)) near_limit_();
    if (!fits) return false;
    reservation.taken += taken;
    reservation.left += taken;
  }
  reservation.left -= bytes;
  reservation.growth += bytes;
  return true;
}

bool MemoryLimiter::ReserveForwarded(uint64_t bytes) {
  if (budget().Take(limit_bytes(), bytes)) return true;
  if (!evictor_.enabled()) return false;
  // The follower has evicted keys for the write, but this node may not have applied that yet. The
  // write's own bytes do not count, or small writes would starve a large one.
  if (budget().Missing(budget().UpdateCeiling(limit_bytes()), 0) == 0)
    return budget().Take(/*limit=*/0, bytes);
  near_limit_();
  return false;
}

// The slow path of ReserveGrowth, for a request that does not fit right now.
MemoryVerdict MemoryLimiter::EvictOrWait(Batch& batch, const Request& request, MemoryBudget& budget,
                                         const Growth& growth) {
  Release(batch, budget);
  const uint64_t limit = evictor_.LimitInForce(budget);
  if (limit == 0) return {};  // It has just been lifted.
  if (!evictor_.enabled(budget) || NeverFits(budget, growth)) return Refuse(batch, request);
  if (engine::ThreadMayBlock() == MayBlock::kNo) return {.wait = Step::kMoveToWorker};

  const uint64_t changes = budget.Changes();
  const uint64_t bytes = RequiredBytes(budget, growth);
  const Evictor::Outcome evicted = evictor_.EvictFor(budget, bytes);
  const bool paid =
      budget.UsedBytes() <= budget.UpdateCeiling(limit) && evicted.bytes != 0 && !evicted.exhausted;
  if (TryReserve(batch, budget, growth, paid)) return {};
  if (evictor_.IsHopeless(budget, evicted, bytes, changes)) {
    if (!budget.db()) ++refused_without_victim_;
    return Refuse(batch, request);
  }
  Release(batch);
  batch.pass.memory.budget_.awaited = true;
  return {.wait = batch.AwaitBarrier()};
}

void MemoryLimiter::Expect(Batch& batch, int db, uint64_t bytes) {
  if (bytes == 0) return;
  Expect(batch, budget(), bytes);
  if (MemoryBudget* const database = budgets_.Of(db)) Expect(batch, *database, bytes);
}

void MemoryLimiter::Expect(Batch& batch, MemoryBudget& budget, uint64_t bytes) {
  const uint64_t limit = evictor_.LimitInForce(budget);
  if (limit == 0) return;
  PassMemory::Budget& reservation = ShareOf(batch, budget);
  if (bytes != kUnknownGrowth && budget.Take(limit, bytes)) {
    reservation.taken += bytes;
  } else {
    reservation.incomplete = true;
  }
}

uint64_t MemoryLimiter::FullDatabases(const MemoryVerdict& verdict) {
  uint64_t full = verdict.db ? commands::BitOfDatabase(*verdict.db) : 0;
  budgets_.AnyOf(keyspace_->limited_databases() & ~full, [&](const MemoryBudget& budget) {
    const uint64_t limit = evictor_.LimitInForce(budget);
    if (limit == 0 || budget.FitsAlone(limit, 0)) return false;
    if (memory::HasEvictableKeys(*keyspace_, *budget.db())) {
      near_limit_();
    } else {
      full |= commands::BitOfDatabase(*budget.db());
    }
    return false;
  });
  return full;
}

bool MemoryLimiter::LogsHeadroom() const {
  return keyspace_->Get(&keyspace::KeyspaceOptions::apply_growth_limit) != 0;
}

void MemoryLimiter::Release(Batch& batch) {
  Release(batch, budget());
  auto& shares = batch.pass.memory.database_budgets_;
  for (const auto& [db, share] : shares) Release(batch, *budgets_.Of(db));
  shares.clear();
}

void MemoryLimiter::Release(Batch& batch, MemoryBudget& budget) {
  PassMemory& reserved = batch.pass.memory;
  reserved.unapplied_ = 0;
  if (std::exchange(reserved.peak_, 0) != 0) reserved.held_.Resize(0);
  const PassMemory::Budget reservation = std::exchange(ShareOf(batch, budget), {});
  if (reservation.taken != 0) budget.Return(reservation.taken);
  if (reservation.overshoot != 0) budget.ReturnOvershoot(reservation.overshoot);
  // A script has added memory without a reservation, so the budget's estimate of free memory is
  // stale. The budget of a database keeps no estimate.
  if (reservation.incomplete && !budget.db()) budget.Measure(limit_bytes());
}

}  // namespace kiwi::request

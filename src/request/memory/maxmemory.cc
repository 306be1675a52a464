#include "request/memory/maxmemory.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/thresholds.h"
#include "engine/command_kind.h"
#include "engine/loop_role.h"
#include "engine/once.h"
#include "engine/thread_state.h"
#include "keyspace/event_rules.h"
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
  const uint64_t used = keyspace_->charged_bytes() + taken + own;
  const uint64_t allowed = limit + freeing_.load(std::memory_order_relaxed);
  return used > allowed ? used - allowed : 0;
}

uint64_t MemoryBudget::Spare(uint64_t limit) const {
  if (spare_limit_.load(std::memory_order_acquire) != limit) return 0;
  return static_cast<uint64_t>(std::max<int64_t>(spare_.load(std::memory_order_relaxed), 0));
}

void MemoryBudget::Measure(uint64_t limit) {
  const uint64_t used = keyspace_->charged_bytes() + taken_.load(std::memory_order_relaxed);
  const uint64_t free = used < limit ? limit - used : 0;
  spare_.store(static_cast<int64_t>(free / 2), std::memory_order_relaxed);
  spare_limit_.store(limit, std::memory_order_release);
}

// --- eviction ---

namespace {

// A sample of eviction candidates consists of many draws. Each draw takes about one leaf of keys
// from the table of one stripe. The sample must span many stripes, because a hash tag may put all
// cold keys into one. Its stripes stay locked until the victims are chosen, so a candidate is only
// a pointer, and nothing outside its object is read unless it wins.
constexpr uint64_t kVictimsPerSampleMin = 16;
constexpr uint64_t kVictimsPerSampleMax = 64;
// A sample is sized as if each victim freed this many bytes. Larger values pay for a better choice.
constexpr uint64_t kBytesPerVictim = 256;
constexpr size_t kKeysPerDraw = 32;
constexpr size_t kDrawsPerSampleMax = keyspace::kStripeCount;
constexpr size_t kNameBytesMax = 256 << 10;
constexpr int kFruitlessSamplesMax = 16;
constexpr int64_t kEvictNs = 2'000'000;
constexpr uint64_t kSpareBytes = 4 << 10;

// EvictAhead frees at least this much at a time, because a round has a fixed cost.
constexpr uint64_t kRoundBytesMin = 64 << 10;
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

EvictionPolicy PolicyInForce(const keyspace::Keyspace& keyspace) {
  if (keyspace.import_id() != 0) return EvictionPolicy::kNoEviction;
  return static_cast<EvictionPolicy>(keyspace.Get(&KeyspaceOptions::maxmemory_policy));
}

// Returns how many keys are sampled for each victim.
size_t SamplesPerVictim(const keyspace::Keyspace& keyspace, EvictionPolicy policy) {
  const bool ranks =
      policy != EvictionPolicy::kAllkeysRandom && policy != EvictionPolicy::kVolatileRandom;
  return static_cast<size_t>(ranks ? keyspace.Get(&KeyspaceOptions::maxmemory_samples) : 1);
}

keyspace::StripeLock LockForSampling(keyspace::Keyspace& keyspace, keyspace::StripeSet stripes) {
  return {keyspace, stripes, keyspace::LockMode::kSharedBriefly, engine::ThreadMayBlock()};
}

}  // namespace

Evictor::Evictor(keyspace::Keyspace* keyspace, raft::Node* node, MemoryBudget* budget,
                 const memory::Pressure* pressure, Stats* stats)
    : keyspace_(keyspace),
      node_(node),
      budget_(budget),
      pressure_(pressure),
      stats_(stats),
      random_(EntropySeed()) {}

uint64_t Evictor::LimitInForce() const {
  return pressure_->LimitInForce(
      static_cast<uint64_t>(keyspace_->Get(&KeyspaceOptions::maxmemory)));
}

uint64_t Evictor::limit() const {
  const uint64_t maxmemory = LimitInForce();
  const uint64_t cut = pressure_->cut_bytes();
  if (const uint64_t cap = pressure_->cap_bytes(); cap != 0 && cap < maxmemory)
    return std::clamp(maxmemory - std::min(maxmemory, cut), cap / 2, cap);
  if (cut <= maxmemory / 2) return maxmemory - cut;
  // The cut may come from a smaller member, or from before a change of maxmemory.
  static const uint64_t container = memory::LimitBytes();
  return std::max(maxmemory - std::min(maxmemory, cut), std::min(maxmemory, container) / 2);
}

bool Evictor::enabled() const {
  return limit() != 0 && PolicyInForce(*keyspace_) != EvictionPolicy::kNoEviction;
}

bool Evictor::OverLimit() const { return enabled() && budget_->Missing(limit(), 0) != 0; }

bool Evictor::NearLimit() const {
  const uint64_t bytes = limit();
  const uint64_t headroom = Headroom(bytes);
  return enabled() && budget_->Spare(bytes) <= headroom &&
         budget_->Missing(bytes - headroom, 0) > std::min(headroom / 2, kRoundBytesMin);
}

Evictor::Outcome Evictor::EvictFor(uint64_t bytes) {
  MutexLock lock(mu_);
  const uint64_t limit_bytes = limit();
  const uint64_t missing = budget_->Missing(limit_bytes, bytes);
  if (limit_bytes == 0 || missing == 0 || missing == UINT64_MAX) return {};
  const Outcome outcome = Evict(std::min(bytes, missing), missing + kSpareBytes, nullptr);
  node_->WakeLog();
  return {.bytes = outcome.bytes, .exhausted = outcome.exhausted && outcome.bytes < missing};
}

bool Evictor::EvictInline(uint64_t bytes) {
  if (engine::CurrentLoop() == nullptr || !enabled()) return false;
  const uint64_t limit_bytes = limit();
  const uint64_t round = std::min(Headroom(limit_bytes), kRoundBytesMin);
  const uint64_t missing = budget_->Missing(limit_bytes, bytes);
  if (round == 0 || missing > round || !mu_.TryLock()) return false;
  const Outcome outcome = Evict(0, missing + round, nullptr);
  mu_.Unlock();
  return outcome.bytes != 0;
}

bool Evictor::EvictAhead(uint64_t expired_bytes, const OnReply& on_reply) {
  const uint64_t limit_bytes = limit();
  if (limit_bytes == 0 || !mu_.TryLock()) return false;
  const uint64_t missing = budget_->Missing(limit_bytes - Headroom(limit_bytes), 0);
  const uint64_t owed = missing - std::min(missing, expired_bytes);
  const uint64_t changes = keyspace_->changes();
  const bool may_block = engine::ThreadMayBlock() == MayBlock::kYes;
  const Outcome outcome = Evict(0, may_block ? owed : std::min(owed, kHeadroomMax), on_reply);
  mu_.Unlock();
  // A net loop skips busy stripes, so it may have missed evictable keys.
  if (may_block && IsHopeless(outcome, 0, changes)) node_->proposer().RefuseHeld();
  return outcome.bytes < owed;
}

// The memory may be reserved by writes or uploads in flight, whose keys become evictable once they
// are applied. Some of those writes may even have been applied since the eviction began.
bool Evictor::IsHopeless(const Outcome& outcome, uint64_t bytes, uint64_t changes) const {
  return outcome.exhausted && outcome.bytes == 0 && !budget_->FitsAlone(LimitInForce(), bytes) &&
         !keyspace_->uploads().AnyActive(node_->ReadTime().now_ms) &&
         keyspace_->changes() == changes;
}

Evictor::Outcome Evictor::Evict(uint64_t bytes_min, uint64_t bytes_max, const OnReply& on_reply) {
  const EvictionPolicy policy = PolicyInForce(*keyspace_);
  if (policy == EvictionPolicy::kNoEviction || bytes_max == 0) return {};
  const KeyTotals totals = CountEvictable(policy);
  Outcome outcome = {.exhausted = totals.back() == 0};
  const uint64_t begin = Ticks::Now();
  for (int fruitless = 0; !outcome.exhausted && outcome.bytes < bytes_max;) {
    const uint64_t wanted = bytes_max - outcome.bytes;
    const uint64_t victims =
        std::clamp(wanted / kBytesPerVictim, kVictimsPerSampleMin, kVictimsPerSampleMax);
    // The sample doubles while it finds no victim, because most keys may be exempt.
    const size_t count = (victims * SamplesPerVictim(*keyspace_, policy)) << fruitless;
    const uint64_t chosen_at = node_->applied_index();
    const uint64_t bytes = Propose(Choose(policy, totals, count, wanted), chosen_at, on_reply);
    outcome.bytes += bytes;
    if (bytes == 0 && engine::CurrentLoop() != nullptr) break;  // A worker searches further.
    fruitless = bytes == 0 ? fruitless + 1 : 0;
    outcome.exhausted = fruitless == kFruitlessSamplesMax;
    if (outcome.bytes >= bytes_min && Ticks::ToNs(begin, Ticks::Now()) > kEvictNs) break;
  }
  return outcome;
}

Evictor::KeyTotals Evictor::CountEvictable(EvictionPolicy policy) const {
  KeyTotals totals{};
  uint64_t total = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, keyspace::StripeSet::Of(stripe));
    if (lock.held()) {
      total += keyspace_->CountKeys(stripe, IsVolatile(policy),
                                    keyspace_->options().evictable_databases());
    }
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

std::vector<Evictor::Candidate> Evictor::Sample(EvictionPolicy policy,
                                                const std::vector<int>& draws) {
  const KeyspaceOptions& options = keyspace_->options();
  std::vector<Candidate> sample;
  sample.reserve(draws.size() * kKeysPerDraw);
  // The objects are read only after the last draw, so that their cache misses overlap.
  for (const int stripe : draws) {
    keyspace_->SampleKeys(
        stripe, kKeysPerDraw, IsVolatile(policy), random_,
        [&](int db, const keyspace::Object& object) {
          sample.push_back({.object = &object, .db = db});
        },
        options.evictable_databases());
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

std::vector<Evictor::Victim> Evictor::Choose(EvictionPolicy policy, const KeyTotals& totals,
                                             size_t count, uint64_t bytes_max) {
  const std::vector<int> draws = PlanDraws(totals, count);
  keyspace::StripeSet stripes;
  for (const int stripe : draws) stripes.Merge(keyspace::StripeSet::Of(stripe));
  const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripes);
  if (!lock.held()) return {};
  std::vector<Candidate> sample = Sample(policy, draws);
  std::ranges::make_heap(sample, {}, &Candidate::score);

  // A net loop keeps its records small enough to apply them itself.
  const uint64_t record_bytes_max = engine::ThreadMayBlock() == MayBlock::kNo
                                        ? engine::InternalWrite::kFastRemovalBytesMax
                                        : UINT64_MAX;
  const size_t one_in = SamplesPerVictim(*keyspace_, policy);
  size_t evictable = sample.size();
  std::vector<Victim> victims;
  victims.reserve(evictable / one_in + 1);
  MutexLock chosen_lock(chosen_mu_);
  for (uint64_t bytes = 0; !sample.empty() && victims.size() * one_in < evictable &&
                           bytes < bytes_max && names_.size() < kNameBytesMax;
       sample.pop_back()) {
    std::ranges::pop_heap(sample, {}, &Candidate::score);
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
    auto done = [this, on_reply, hashes = std::move(hashes),
                 bytes](const engine::WriteResult& result) {
      {
        MutexLock lock(chosen_mu_);
        for (const uint64_t hash : hashes) chosen_.Erase(hash);
      }
      budget_->Freed(bytes);
      if (result.ok()) stats_->Local().Add(Counter::kEvictedKeys, result->count);
      if (on_reply) on_reply(result);
    };
    budget_->Freeing(bytes);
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
// memory.
bool AwaitsOtherWrites(uint64_t bytes) {
  memory::Account& account = memory::Account::OfProcess();
  const uint64_t others = account.reserved(memory::Use::kWrites);
  if (others == 0) return false;
  // The capacity grows by at most `others`, so a larger write would wait in vain.
  const bool may_fit_later = bytes <= account.Capacity() + others;
  if (!may_fit_later) return false;
  // All writes together may take half as much as is still unreserved. That leaves most of the
  // account to requests that cannot wait, such as reads.
  constexpr uint64_t kUnreservedBytesPerWriteByte = 2;
  return kUnreservedBytesPerWriteByte * (others + bytes) > account.Available();
}

// Calls `visit` for the request, or for each queued write if it is EXEC, until that returns false.
bool ForEachWrite(const Batch& batch, const Request& request, const auto& visit) {
  if (!request.is_exec()) return visit(*request.command, batch.ArgsOf(request), request.db);
  return std::ranges::all_of(batch.session().multi.queue.commands(), [&](const auto& queued) {
    return !queued.is_write() || visit(*queued.command, queued.args, queued.db);
  });
}

}  // namespace

std::string_view MemoryVerdict::error() const {
  return refusal == Refusal::kNoRoom ? memory::kNoRoomError : commands::OutOfMemoryError(limit);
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
  const bool limited = !refused && limit_bytes() != 0;

  if (IsPlainWrite(command, args, text_bytes, *pressure_)) {
    if (limited) verdict = ReserveGrowth(batch, request, Growth().Add(command, args));
    batch.pass.memory.unapplied_ += text_bytes;
    return verdict;
  }
  const std::optional<WriteEstimate> estimate = Estimate(batch, request);
  if (!estimate) return {.wait = Step::kMoveToWorker};
  if (limited) verdict = ReserveGrowth(batch, request, estimate->growth());
  if (verdict.wait || (verdict.refused() && command.Is(commands::kDenyOom))) return verdict;
  const MemoryVerdict peak = ReservePeak(batch, request, *estimate);
  return peak.wait || peak.refused() ? peak : verdict;
}

MemoryVerdict MemoryLimiter::ReserveExempt(Batch& batch, const Request& request) {
  const Args args = batch.ArgsOf(request);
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

// The part of Reserve that draws on the node's account.
MemoryVerdict MemoryLimiter::ReservePeak(Batch& batch, const Request& request,
                                         const WriteEstimate& estimate) {
  const Command& command = *request.command;
  PassMemory& reserved = batch.pass.memory;
  const uint64_t bytes = estimate.known_bytes() + estimate.possible_bytes();
  const bool small = reserved.peak_ + bytes <= kUnreservedBytesMax;
  if (!small && request.retries < kRoomWaitsMax && AwaitsOtherWrites(bytes) && MayRetry(batch))
    return {.wait = batch.RetryAfter(kRoomWait)};
  if (!small && !reserved.held_.TryResize(reserved.peak_ + bytes)) {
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

// The part of Reserve that enforces maxmemory. `growth` follows from the arguments alone.
MemoryVerdict MemoryLimiter::ReserveGrowth(Batch& batch, const Request& request, Growth growth) {
  const bool unknown_before = batch.pass.memory.budget_.incomplete && batch.has_pending_writes();
  if (!unknown_before && TryReserve(batch, growth)) return {};

  // End the pass, so that its earlier writes are applied before this one is refused. They may
  // change this request's keys, or use less memory than they reserved.
  if (batch.has_pending_writes()) return {.wait = Step::kEndPass};
  Release(batch);
  // A lagging node may also still have a value that is deleted, and conclude that a large write
  // adds nothing.
  const bool judges_by_keys = growth.depends_on_keys && growth.bytes_max > kSmallWriteBytes;
  if ((!evictor_.enabled() || judges_by_keys) && MustCatchUp(batch))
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
    std::vector<EstimatedWrite> writes;
    ForEachWrite(batch, request, [&writes](const Command& command, Args call, int db) {
      writes.push_back({&command, {call.begin(), call.end()}, db});
      return true;
    });
    growth.TightenByKeys(writes, *keyspace_, {.now_ms = node_->ReadTime().now_ms});
  }
  return TryReserve(batch, growth) ? MemoryVerdict() : EvictOrWait(batch, request, growth);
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
bool MemoryLimiter::NeverFits(const Growth& growth) const {
  const uint64_t limit = GrowthBytesMax();
  return std::max(RequiredBytes(growth), growth.demanded_bytes) > limit ||
         growth.bytes_max > limit + std::max(limit, kBoundSlackBytesMin);
}

// Returns how much of the growth must fit below the limit. The rest may overshoot.
uint64_t MemoryLimiter::RequiredBytes(const Growth& growth) const {
  if (!evictor_.enabled()) return growth.bytes_max;
  return std::min(growth.input_bytes + kReservationBytesMin, growth.bytes_max);
}

bool MemoryLimiter::TryReserve(Batch& batch, const Growth& growth, bool paid) {
  if (NeverFits(growth)) return false;
  PassMemory::Budget& reservation = batch.pass.memory.budget_;
  const uint64_t bytes = RequiredBytes(growth);
  if (const uint64_t overshoot = growth.bytes_max - bytes; overshoot != 0) {
    // All writes in flight may together overshoot maxmemory by `allowance`. In the check, count
    // this write as at most half of the allowance, so that a stream of small writes cannot starve a
    // large one.
    const uint64_t allowance = GrowthBytesMax();
    if (overshoot_bytes_.fetch_add(overshoot) + std::min(overshoot, allowance / 2) > allowance) {
      overshoot_bytes_ -= overshoot;
      return false;
    }
    reservation.overshoot += overshoot;
  }
  if (bytes > reservation.left) {
    // A short pipeline takes less, or thousands of clients would use up the headroom.
    const uint64_t requests_left = batch.requests.size() - batch.pass.next;
    const uint64_t taken = std::max(bytes, std::min(bytes * requests_left, kReservationBytesMin));
    const bool fits = budget_.Take(paid ? 0 : limit_bytes(), taken) ||
                      (evictor_.EvictInline(taken) && budget_.Take(limit_bytes(), taken));
    if (evictor_.NearLimit()) near_limit_();
    if (!fits) return false;
    reservation.taken += taken;
    reservation.left += taken;
  }
  reservation.left -= bytes;
  reservation.growth += bytes;
  return true;
}

// Returns the memory use up to which a write may run after evicting keys for itself, even though
// that exceeds maxmemory. This is allowed only while memory use is falling, because evictions can
// fail and a write can add more than it evicted. To enforce that, memory use must stay below a
// ceiling. The ceiling starts just above the usage at the time maxmemory was set, and never rises.
uint64_t MemoryLimiter::UpdateCeiling() {
  const uint64_t limit = limit_bytes();
  const uint64_t used = keyspace_->charged_bytes();
  const uint64_t ceiling = std::max(used, limit) + limit / 32;
  if (ceiling_limit_.exchange(limit) != limit || ceiling < ceiling_bytes_) ceiling_bytes_ = ceiling;
  return ceiling_bytes_;
}

bool MemoryLimiter::ReserveForwarded(uint64_t bytes) {
  if (budget_.Take(limit_bytes(), bytes)) return true;
  if (!evictor_.enabled()) return false;
  // The follower has evicted keys for the write, but this node may not have applied that yet. The
  // write's own bytes do not count, or small writes would starve a large one.
  if (budget_.Missing(UpdateCeiling(), 0) == 0) return budget_.Take(/*limit=*/0, bytes);
  near_limit_();
  return false;
}

// The slow path of ReserveGrowth, for a request that does not fit right now.
MemoryVerdict MemoryLimiter::EvictOrWait(Batch& batch, const Request& request,
                                         const Growth& growth) {
  Release(batch);
  if (!evictor_.enabled() || NeverFits(growth)) return Refuse(batch, request);
  if (engine::ThreadMayBlock() == MayBlock::kNo) return {.wait = Step::kMoveToWorker};

  const uint64_t changes = keyspace_->changes();
  const Evictor::Outcome evicted = evictor_.EvictFor(RequiredBytes(growth));
  const bool paid =
      keyspace_->charged_bytes() <= UpdateCeiling() && evicted.bytes != 0 && !evicted.exhausted;
  if (TryReserve(batch, growth, paid)) return {};
  if (evictor_.IsHopeless(evicted, RequiredBytes(growth), changes)) {
    ++refused_without_victim_;
    return Refuse(batch, request);
  }
  Release(batch);
  batch.pass.memory.budget_.awaited = true;
  return {.wait = batch.AwaitBarrier()};
}

void MemoryLimiter::Expect(Batch& batch, uint64_t bytes) {
  if (bytes == 0 || limit_bytes() == 0) return;
  PassMemory::Budget& reservation = batch.pass.memory.budget_;
  if (bytes != kUnknownGrowth && budget_.Take(limit_bytes(), bytes)) {
    reservation.taken += bytes;
  } else {
    reservation.incomplete = true;
  }
}

bool MemoryLimiter::LogsHeadroom() const {
  return keyspace_->Get(&keyspace::KeyspaceOptions::apply_growth_limit) != 0;
}

void MemoryLimiter::Release(Batch& batch) {
  PassMemory& reserved = batch.pass.memory;
  reserved.unapplied_ = 0;
  if (std::exchange(reserved.peak_, 0) != 0) reserved.held_.Resize(0);
  const PassMemory::Budget reservation = std::exchange(reserved.budget_, {});
  if (reservation.taken != 0) budget_.Return(reservation.taken);
  if (reservation.overshoot != 0) overshoot_bytes_ -= reservation.overshoot;
  // A script has added memory without a reservation, so the budget's estimate of free memory is
  // stale.
  if (reservation.incomplete) budget_.Measure(limit_bytes());
}

}  // namespace kiwi::request

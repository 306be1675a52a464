#include "request/memory/maxmemory.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <map>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/thresholds.h"
#include "keyspace/event_rules.h"
#include "keyspace/uploads.h"
#include "raft/node/node.h"
#include "request/batch.h"
#include "request/command_kind.h"
#include "request/memory/write_estimate.h"
#include "request/once.h"
#include "request/thread_state.h"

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
// cold keys into one.
constexpr uint64_t kVictimsPerSampleMin = 16;
constexpr uint64_t kVictimsPerSampleMax = 64;
// A sample is sized as if each victim freed this many bytes. Larger values pay for a better choice.
constexpr uint64_t kBytesPerVictim = 256;
constexpr size_t kKeysPerDraw = 32;
constexpr int kDrawsPerSampleMax = keyspace::kStripeCount;
constexpr size_t kSampleBytesMax = 256 << 10;
constexpr int kFruitlessSamplesMax = 16;
constexpr int64_t kEvictNs = 2'000'000;
constexpr uint64_t kSpareBytes = 4 << 10;

// EvictAhead frees at least this much at a time, because a round has a fixed cost.
constexpr uint64_t kRoundBytesMin = 64 << 10;

// Returns the memory that EvictAhead keeps free, so that a burst of writes need not wait for it.
// Returns 0 for a limit below 1 MB, because write reservations would use up most of such a small
// headroom.
uint64_t Headroom(uint64_t limit) {
  return limit < (1 << 20) ? 0 : std::min<uint64_t>(limit / 64, 4 << 20);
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

keyspace::StripeLock LockForSampling(keyspace::Keyspace& keyspace, int stripe) {
  return {keyspace, keyspace::StripeSet::Of(stripe), keyspace::LockMode::kSharedBriefly,
          ThreadMayBlock()};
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

bool Evictor::EvictAhead(uint64_t expired_bytes, const OnReply& on_reply) {
  const uint64_t limit_bytes = limit();
  if (limit_bytes == 0 || !mu_.TryLock()) return false;
  const uint64_t missing = budget_->Missing(limit_bytes - Headroom(limit_bytes), 0);
  const uint64_t owed = missing - std::min(missing, expired_bytes);
  const uint64_t changes = keyspace_->changes();
  const Outcome outcome = Evict(0, owed, on_reply);
  mu_.Unlock();
  // A net loop skips busy stripes, so it may have missed evictable keys.
  if (ThreadMayBlock() == MayBlock::kYes && IsHopeless(outcome, 0, changes))
    node_->proposer().RefuseHeld();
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
    const uint64_t bytes = EvictWorst(policy, totals, bytes_max - outcome.bytes, on_reply);
    outcome.bytes += bytes;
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
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripe);
    if (lock.held()) {
      total += keyspace_->CountKeys(stripe, IsVolatile(policy),
                                    keyspace_->options().evictable_databases());
    }
    totals[static_cast<size_t>(stripe)] = total;
  }
  return totals;
}

// Samples eviction candidates. Each stripe is picked with a probability proportional to its number
// of evictable keys, so all keys have about the same chance.
std::vector<Evictor::Candidate> Evictor::Sample(EvictionPolicy policy, const KeyTotals& totals,
                                                size_t count) {
  const auto now_s = static_cast<uint32_t>(node_->ReadTime().now_ms / 1000);
  std::vector<Candidate> sample;
  sample.reserve(std::min(count, kKeysPerDraw * kDrawsPerSampleMax) + kKeysPerDraw);
  std::string names = std::move(names_);  // The analysis of locks cannot see into the lambda.
  for (int draw = 0;
       draw < kDrawsPerSampleMax && sample.size() < count && names.size() < kSampleBytesMax;
       ++draw) {
    const auto stripe = static_cast<int>(
        std::ranges::upper_bound(totals, random_.Below(totals.back())) - totals.begin());
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripe);
    if (!lock.held()) continue;
    const KeyspaceOptions& options = keyspace_->options();
    keyspace_->SampleKeys(
        stripe, kKeysPerDraw, IsVolatile(policy), random_,
        [&](int db, const keyspace::Object& object) {
          if (commands::IsReceipt(object) || keyspace_->event_rules().IsStream(db, object.key()) ||
              names.size() >= kSampleBytesMax)
            return;
          sample.push_back({ScoreOf(object, options, now_s), object.memory_bytes(), db,
                            names.size(), object.key().size()});
          names.append(object.key());
        },
        options.evictable_databases());
  }
  names_ = std::move(names);
  return sample;
}

uint64_t Evictor::EvictWorst(EvictionPolicy policy, const KeyTotals& totals, uint64_t bytes_max,
                             const OnReply& on_reply) {
  struct Record {
    std::vector<std::string> args;
    std::vector<uint64_t> hashes;
    uint64_t bytes = 0;
  };
  const bool ranks =
      policy != EvictionPolicy::kAllkeysRandom && policy != EvictionPolicy::kVolatileRandom;
  const auto one_in =
      static_cast<size_t>(ranks ? keyspace_->Get(&KeyspaceOptions::maxmemory_samples) : 1);
  const std::string chosen_at = std::to_string(node_->applied_index());
  const uint64_t victims =
      std::clamp(bytes_max / kBytesPerVictim, kVictimsPerSampleMin, kVictimsPerSampleMax);
  std::vector<Candidate> sample = Sample(policy, totals, one_in * victims);
  std::ranges::make_heap(sample, {}, &Candidate::score);

  std::map<int, Record> by_db;
  uint64_t bytes = 0;
  {
    MutexLock lock(chosen_mu_);
    size_t left = (sample.size() + one_in - 1) / one_in;
    for (; !sample.empty() && left != 0 && bytes < bytes_max; sample.pop_back()) {
      std::ranges::pop_heap(sample, {}, &Candidate::score);
      const Candidate& victim = sample.back();
      const std::string_view key(names_.data() + victim.name_begin, victim.name_size);
      const uint64_t hash = Hash64(key, static_cast<uint64_t>(victim.db));
      if (!chosen_.insert(hash).second) continue;
      Record& record = by_db[victim.db];
      if (record.args.empty()) {
        record.args.reserve(2 + left);
        record.args = {std::string(commands::kEvictCommand), chosen_at};
      }
      record.args.emplace_back(key);
      record.hashes.push_back(hash);
      record.bytes += victim.bytes;
      bytes += victim.bytes;
      --left;
    }
  }
  ClearBounded(&names_);
  budget_->Freeing(bytes);
  for (auto& [db, record] : by_db) {
    auto done = [this, on_reply, hashes = std::move(record.hashes),
                 freed = record.bytes](const WriteResult& result) {
      {
        MutexLock lock(chosen_mu_);
        for (const uint64_t hash : hashes) chosen_.erase(hash);
      }
      budget_->Freed(freed);
      if (result.ok()) stats_->Local().Add(Counter::kEvictedKeys, result->count);
      if (on_reply) on_reply(result);
    };
    InternalWrite::ProposeRemoval(*node_, scheduler::Priority::kHigh, db, std::move(record.args),
                                  record.bytes, std::move(done));
  }
  return bytes;
}

// --- reservations of requests ---

namespace {

// A pass reserves at least this many bytes at a time, and its small writes share them.
constexpr uint64_t kReservationBytesMin = 4096;
// With eviction on, a write is refused outright only if the upper bound of its growth exceeds
// maxmemory by more than this many bytes, and also by more than maxmemory itself.
constexpr uint64_t kBoundSlackBytesMin = 256 << 20;

uint64_t AddGrowth(uint64_t a, uint64_t b) { return std::min(a, kUnknownGrowth - b) + b; }

// A pass takes this much without asking the account, so small writes never wait for large ones.
constexpr uint64_t kUnreservedBytesMax = 256 << 10;
// A write that MayExpand brings the next sample of the pressure forward like this much input.
constexpr uint64_t kExpansionInputBytes = 2 << 10;
constexpr auto kRoomWait = std::chrono::milliseconds(5);
constexpr uint16_t kRoomWaitsMax = 1000;

// Returns true for a write that only stores a few short arguments, which needs no estimate.
inline bool IsPlainWrite(const Command& command, Args args, uint64_t text_bytes,
                         const memory::Pressure& pressure) {
  return text_bytes <= kSmallValueBytes && args.size() <= kFewArguments &&
         command.Is(commands::kFast | commands::kCheap) && command.spec->excess == nullptr &&
         !command.Is(commands::kScript | commands::kTransaction) &&
         !(MayExpand(command) && pressure.high());
}

// Returns true if a write of `bytes` should wait for those in flight. Together they leave most of
// the account to requests that cannot wait.
bool AwaitsOtherWrites(uint64_t bytes) {
  memory::Account& account = memory::Account::OfProcess();
  const uint64_t others = account.reserved(memory::Use::kWrites);
  return others != 0 && bytes <= account.Capacity() + others &&
         2 * (others + bytes) > account.Available();
}

// Returns true for RENAME, MOVE, SWAPDB and others that may give a value another name.
bool MovesValues(const QueuedCommands::Queued& queued) {
  const commands::CommandSpec& spec = *queued.command->spec;
  return queued.is_write() && (spec.events.rule == commands::EventRule::kMoves ||
                               queued.command->Is(commands::kAllStripes));
}

// Returns the size of the largest value stored under any key of the queued commands, looking in
// every database.
uint64_t LargestValue(const QueuedCommands& queue, keyspace::Keyspace& keyspace,
                      const keyspace::AccessContext& access) {
  uint64_t largest = 0;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.is_write()) continue;
    std::vector<int> positions;
    commands::CommandTable::KeyPositions(*queued.command, queued.Args(), &positions);
    for (int index = 0; index < keyspace.databases(); ++index) {
      const keyspace::Db db(keyspace, index, access);
      for (const int i : positions) {
        const keyspace::Object* const object = db.FindNoTouch(queued.args[static_cast<size_t>(i)]);
        if (object != nullptr) largest = std::max<uint64_t>(largest, object->memory_bytes());
      }
    }
  }
  return largest;
}

}  // namespace

std::optional<Step> MemoryLimiter::Reserve(Batch& batch, Request& request) {
  const Args args = batch.ArgsOf(request);
  const uint64_t text_bytes = request.is_exec() ? batch.session().multi.bytes() : TextBytes(args);
  request.out_of_memory = false;
  using Verdict = memory::Pressure::Verdict;
  const uint64_t weight = text_bytes + (MayExpand(*request.command) ? kExpansionInputBytes : 0);
  if (const Verdict verdict = pressure_->Admit(weight); verdict != Verdict::kAdmit) [[unlikely]] {
    if (const auto step = WaitOrRefuse(batch, request, /*waits=*/verdict == Verdict::kWait))
      return step;
  } else if (limit_bytes() != 0) {
    if (const auto step = ReserveGrowth(batch, request)) return step;
  }
  if (IsPlainWrite(*request.command, args, text_bytes, *pressure_)) {
    batch.pass.room.unapplied += text_bytes;
    return std::nullopt;
  }
  if (request.out_of_memory && request.command->Is(commands::kDenyOom)) return std::nullopt;
  return ReserveRoom(batch, request);
}

std::optional<Step> MemoryLimiter::ReserveRoom(Batch& batch, Request& request) {
  const Args args = batch.ArgsOf(request);
  if (IsPlainWrite(*request.command, args, TextBytes(args), *pressure_)) return std::nullopt;
  request.lacks_room = false;
  Pass::Room& room = batch.pass.room;
  // While the pressure is low, the free memory covers the expansions of a batch.
  const bool counts_expansion =
      pressure_->high() ||
      (request.is_exec() && batch.session().multi.queue.size() > kMaxBatchRequests);
  WriteEstimate estimate(keyspace_, node_->ReadTime().now_ms, room.unapplied, counts_expansion);
  const auto add = [&estimate](const QueuedCommands::Queued& queued) {
    return !queued.is_write() || estimate.Add(*queued.command, queued.Args(), queued.db);
  };
  if (request.is_exec() ? !std::ranges::all_of(batch.session().multi.queue.commands(), add)
                        : !estimate.Add(*request.command, args, request.db)) {
    if (!batch.has_pending_writes()) Release(batch);
    return batch.MoveToWorker();
  }
  const uint64_t bytes = estimate.known_bytes() + estimate.possible_bytes();
  const bool small = room.estimated + bytes <= kUnreservedBytesMax;
  if (!small && request.room_waits < kRoomWaitsMax && AwaitsOtherWrites(bytes) &&
      !*node_->runtime().stopping() && !batch.session().closed()) {
    if (batch.has_pending_writes() || !batch.outcome.replies.empty()) return Step::kEndPass;
    ++request.room_waits;
    Release(batch);
    return batch.Park(runtime::Future<Status>(), node_->runtime().After(kRoomWait));
  }
  if (small || room.held.TryResize(room.estimated + bytes)) {
    room.estimated += bytes;
    room.unapplied = estimate.unapplied_bytes();
    // Growth brings the next sample forward, even if the arguments are short.
    const memory::Pressure::Verdict verdict = pressure_->Admit(estimate.known_bytes() / 4);
    // XREADGROUP drains a queue, so it goes on after other writes have stopped, until the account
    // is empty. Holding even a small share keeps the account's sample current.
    if (verdict != memory::Pressure::Verdict::kAdmit && GrowsAboveMaxmemory(*request.command) &&
        GrowthOf(*request.command, args, nullptr) != 0) {
      room.held.Resize(room.estimated);
      request.lacks_room = memory::Account::OfProcess().Capacity() == 0;
    }
    return std::nullopt;
  }
  if (batch.has_pending_writes()) return Step::kEndPass;
  // A short script still runs, as it does above maxmemory, because it may only remove data.
  request.out_of_memory = true;
  request.lacks_room =
      estimate.known_bytes() > kUnreservedBytesMax || request.command->Is(commands::kDenyOom);
  return std::nullopt;
}

// The part of Reserve that enforces maxmemory.
std::optional<Step> MemoryLimiter::ReserveGrowth(Batch& batch, Request& request) {
  if (databases_.OverQuota() && GrowsProtected(batch, request)) [[unlikely]]
    return WaitOrRefuse(batch, request, /*waits=*/false);
  if (batch.pass.reservation.incomplete && batch.has_pending_writes()) return Step::kEndPass;
  Growth growth = Estimate(batch, request, /*read_keys=*/false);
  if (TryReserve(batch, growth)) return std::nullopt;

  // End the pass, so that its earlier writes are applied before this one is refused. They may
  // change this request's keys, or use less memory than they reserved.
  if (batch.has_pending_writes()) return Step::kEndPass;
  Release(batch);
  if (growth.depends_on_keys) {
    const Args args = batch.ArgsOf(request);
    if (CurrentLoop() != nullptr && (request.is_exec() || !IsFast(*request.command, args))) {
      return batch.MoveToWorker();
    }
    const keyspace::StripeLock lock(*keyspace_,
                                    request.is_exec()
                                        ? batch.session().multi.queue.Stripes()
                                        : commands::CommandTable::Stripes(*request.command, args),
                                    keyspace::LockMode::kShared, ThreadMayBlock());
    if (!lock.held()) return batch.MoveToWorker();
    growth = Estimate(batch, request, /*read_keys=*/true);
  }
  if (TryReserve(batch, growth)) return std::nullopt;

  return EvictOrWait(batch, request, growth);
}

bool MemoryLimiter::GrowsProtected(const Batch& batch, const Request& request) const {
  if (!request.is_exec()) return databases_.IsProtected(request.db);
  return std::ranges::any_of(batch.session().multi.queue.commands(), [this](const auto& queued) {
    return queued.may_add_memory() && databases_.IsProtected(queued.db);
  });
}

// The path of Reserve under memory pressure, or above the quota.
std::optional<Step> MemoryLimiter::WaitOrRefuse(Batch& batch, Request& request, bool waits) {
  runtime::Runtime& runtime = node_->runtime();
  request.out_of_memory = !waits || *runtime.stopping() || batch.session().closed();
  if (request.out_of_memory) return std::nullopt;
  if (batch.has_pending_writes() || !batch.outcome.replies.empty()) return Step::kEndPass;
  Release(batch);
  return batch.Park(runtime::Future<Status>(), runtime.After(20ms));
}

// Estimates how much memory the request adds. If `read_keys` is true, the caller must hold the
// keys' stripe locks. The current values then give a tighter bound, which is never kUnknownGrowth.
MemoryLimiter::Growth MemoryLimiter::Estimate(const Batch& batch, const Request& request,
                                              bool read_keys) const {
  if (request.is_exec()) return EstimateQueue(batch.session().multi.queue, read_keys);
  const Args args = batch.ArgsOf(request);
  const uint64_t by_args = GrowthOf(*request.command, args, nullptr);
  const uint64_t bytes = read_keys ? GrowthNow(*request.command, args, request.db) : by_args;
  const bool depends_on_keys = request.command->spec->growth != nullptr;
  return {.input_bytes = TextBytes(args),
          .bytes_max = bytes,
          .demanded_bytes = depends_on_keys && by_args != kUnknownGrowth ? bytes : 0,
          .depends_on_keys = depends_on_keys};
}

// Estimates how much memory a transaction adds. None of its commands has run yet, so the keyspace
// does not show what they will write. A command that copies values is therefore assumed to copy
// everything that the earlier commands add, plus the largest value that the transaction copies or
// moves.
MemoryLimiter::Growth MemoryLimiter::EstimateQueue(const QueuedCommands& queue,
                                                   bool read_keys) const {
  const bool moves = read_keys && std::ranges::any_of(queue.commands(), MovesValues);
  uint64_t largest_copy =
      moves ? LargestValue(queue, *keyspace_, {.now_ms = node_->ReadTime().now_ms}) : 0;
  std::map<std::pair<int, std::string_view>, uint64_t> growth_of_key;
  uint64_t added = 0;
  Growth total;
  for (const QueuedCommands::Queued& queued : queue.commands()) {
    if (!queued.may_add_memory()) continue;
    const Command& command = *queued.command;
    const std::vector<std::string_view> args = queued.Args();
    total.input_bytes += TextBytes(args);
    total.depends_on_keys |= command.spec->growth != nullptr;
    uint64_t bytes = GrowthOf(command, args, nullptr);
    if (bytes == kUnknownGrowth) {
      largest_copy =
          std::max(largest_copy, read_keys ? GrowthNow(command, args, queued.db) : bytes);
      total.bytes_max = AddGrowth(total.bytes_max, AddGrowth(largest_copy, added));
      continue;
    }
    uint64_t new_bytes = bytes;
    if (read_keys && !moves && command.spec->growth != nullptr) {
      // Commands such as SET and SETBIT grow a value to a given size rather than by a given amount,
      // so count only the largest growth for each key.
      const uint64_t now = GrowthNow(command, args, queued.db);
      uint64_t& counted = growth_of_key[{queued.db, args[1]}];
      bytes = now - std::min(now, counted);
      counted += bytes;
      // A later COPY of this key is estimated from its old value, so `added` must include all bytes
      // written here.
      new_bytes = std::max(bytes, commands::GrowthOfArgs(args));
    }
    added = AddGrowth(added, new_bytes);
    total.bytes_max = AddGrowth(total.bytes_max, bytes);
    // Treat only large bounds as exact. Small bounds are usually far too high, for example for
    // PFADD on a sparse HyperLogLog.
    if (command.spec->growth != nullptr && bytes > kSmallWriteBytes)
      total.demanded_bytes = AddGrowth(total.demanded_bytes, bytes);
  }
  return total;
}

// Returns the most memory that the command can add, given its keys' current values. The caller must
// hold the keys' stripe locks.
uint64_t MemoryLimiter::GrowthNow(const Command& command, Args args, int db_index) const {
  const keyspace::AccessContext access{.now_ms = node_->ReadTime().now_ms};
  const keyspace::Db db(*keyspace_, db_index, access);
  return GrowthOf(command, args, &db);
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
  Pass::Reservation& reservation = batch.pass.reservation;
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
    const uint64_t taken = std::max(bytes, kReservationBytesMin);
    const bool fits = budget_.Take(paid ? 0 : limit_bytes(), taken);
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

// The slow path of Reserve, for a request that does not fit right now. The result has the same
// meaning as Reserve's.
std::optional<Step> MemoryLimiter::EvictOrWait(Batch& batch, Request& request,
                                               const Growth& growth) {
  Release(batch);
  request.out_of_memory = !evictor_.enabled() || NeverFits(growth);
  if (request.out_of_memory) return std::nullopt;
  if (ThreadMayBlock() == MayBlock::kNo) return batch.MoveToWorker();

  const uint64_t changes = keyspace_->changes();
  const Evictor::Outcome evicted = evictor_.EvictFor(RequiredBytes(growth));
  const bool paid =
      keyspace_->charged_bytes() <= UpdateCeiling() && evicted.bytes != 0 && !evicted.exhausted;
  if (TryReserve(batch, growth, paid)) return std::nullopt;
  request.out_of_memory = evictor_.IsHopeless(evicted, RequiredBytes(growth), changes);
  if (request.out_of_memory) {
    ++refused_without_victim_;
    return std::nullopt;
  }
  Release(batch);
  batch.pass.reservation = {.awaited = true};
  return batch.AwaitBarrier();
}

void MemoryLimiter::Expect(Batch& batch, uint64_t bytes) {
  if (bytes == 0 || limit_bytes() == 0) return;
  Pass::Reservation& reservation = batch.pass.reservation;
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
  Pass::Room& room = batch.pass.room;
  room.unapplied = 0;
  if (std::exchange(room.estimated, 0) != 0) room.held.Resize(0);
  const Pass::Reservation reservation = std::exchange(batch.pass.reservation, {});
  if (reservation.taken != 0) budget_.Return(reservation.taken);
  if (reservation.overshoot != 0) overshoot_bytes_ -= reservation.overshoot;
  // A script has added memory without a reservation, so the budget's estimate of free memory is
  // stale.
  if (reservation.incomplete) budget_.Measure(limit_bytes());
}

}  // namespace kiwi::request

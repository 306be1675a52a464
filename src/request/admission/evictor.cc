#include "request/admission/evictor.h"

#include <algorithm>
#include <limits>
#include <map>
#include <utility>

#include "base/clock.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "commands/keys/once.h"
#include "request/admission/removal.h"

namespace kiwi::request {
namespace {

using keyspace::EvictionPolicy;
using keyspace::KeyspaceOptions;

// A sample spans many stripes, because a hash tag may put all cold keys into one. One draw reads
// about one leaf of a stripe's table.
constexpr size_t kVictimsPerSample = 64;
constexpr size_t kKeysPerDraw = 32;
constexpr int kDrawsPerSampleMax = keyspace::kStripeCount;
constexpr size_t kSampleBytesMax = 256 << 10;
constexpr int kFruitlessSamplesMax = 16;
constexpr int64_t kEvictNs = 1'000'000;
constexpr uint64_t kSpareBytes = 4 << 10;

// Returns how far below maxmemory background eviction stops. It starts at half that distance. A
// tiny cache has no headroom, because the reservations of its writes would take most of it.
uint64_t Headroom(uint64_t limit) {
  return limit < (1 << 20) ? 0 : std::min<uint64_t>(limit / 128, 4 << 20);
}

uint64_t ScoreOf(const keyspace::Object& object, const KeyspaceOptions& options, uint32_t now_s) {
  switch (options.eviction_policy()) {
    case EvictionPolicy::kVolatileLru:
    case EvictionPolicy::kAllkeysLru:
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

keyspace::StripeLock LockForSampling(keyspace::Keyspace& keyspace, int stripe) {
  return {keyspace, keyspace::StripeSet::Of(stripe), keyspace::LockMode::kSharedBriefly};
}

}  // namespace

Evictor::Evictor(keyspace::Keyspace* keyspace, raft::Node* node, MemoryBudget* budget, Stats* stats,
                 Propose propose)
    : keyspace_(keyspace),
      node_(node),
      budget_(budget),
      stats_(stats),
      propose_(std::move(propose)),
      random_(EntropySeed()) {}

uint64_t Evictor::limit() const {
  return static_cast<uint64_t>(keyspace_->Get(&KeyspaceOptions::maxmemory));
}

bool Evictor::enabled() const {
  const auto policy =
      static_cast<EvictionPolicy>(keyspace_->Get(&KeyspaceOptions::maxmemory_policy));
  return policy != EvictionPolicy::kNoEviction && limit() != 0;
}

bool Evictor::OverLimit() const { return enabled() && budget_->Missing(limit(), 0) != 0; }

bool Evictor::NearLimit() const {
  const uint64_t bytes = limit();
  return enabled() && budget_->Missing(bytes - Headroom(bytes) / 2, 0) != 0;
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
  MutexLock lock(mu_);
  const uint64_t limit_bytes = limit();
  if (limit_bytes == 0) return false;
  const uint64_t missing = budget_->Missing(limit_bytes - Headroom(limit_bytes), 0);
  const uint64_t owed = missing - std::min(missing, expired_bytes);
  return Evict(0, owed, on_reply).bytes < owed;
}

Evictor::Outcome Evictor::Evict(uint64_t bytes_min, uint64_t bytes_max, const OnReply& on_reply) {
  const auto policy =
      static_cast<EvictionPolicy>(keyspace_->Get(&KeyspaceOptions::maxmemory_policy));
  if (policy == EvictionPolicy::kNoEviction || bytes_max == 0) return {};
  const KeyTotals totals = CountEvictable(policy);
  Outcome outcome = {.exhausted = totals.back() == 0};
  const uint64_t begin = Ticks::Now();
  for (int fruitless = 0; !outcome.exhausted && outcome.bytes < bytes_max;) {
    const uint64_t bytes = EvictWorst(policy, totals, bytes_max - outcome.bytes, on_reply);
    outcome.bytes += bytes;
    fruitless = bytes == 0 ? fruitless + 1 : 0;
    outcome.exhausted = fruitless == kFruitlessSamplesMax;
    if (bytes != 0 && outcome.bytes >= bytes_min && Ticks::ToNs(begin, Ticks::Now()) > kEvictNs)
      break;
  }
  return outcome;
}

Evictor::KeyTotals Evictor::CountEvictable(EvictionPolicy policy) const {
  KeyTotals totals{};
  uint64_t total = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripe);
    total += keyspace_->CountKeys(stripe, IsVolatile(policy));
    totals[static_cast<size_t>(stripe)] = total;
  }
  return totals;
}

// Picks stripes in proportion to their evictable keys, so that all keys have about the same chance.
std::vector<Evictor::Candidate> Evictor::Sample(EvictionPolicy policy, const KeyTotals& totals,
                                                size_t count) {
  const auto now_s = static_cast<uint32_t>(node_->ReadTime().now_ms / 1000);
  std::vector<Candidate> sample;
  sample.reserve(std::min(count, kKeysPerDraw * kDrawsPerSampleMax) + kKeysPerDraw);
  std::string names;
  for (int draw = 0;
       draw < kDrawsPerSampleMax && sample.size() < count && names.size() < kSampleBytesMax;
       ++draw) {
    const auto stripe = static_cast<int>(
        std::ranges::upper_bound(totals, random_.Below(totals.back())) - totals.begin());
    const keyspace::StripeLock lock = LockForSampling(*keyspace_, stripe);
    const KeyspaceOptions& options = keyspace_->options();
    keyspace_->SampleKeys(
        stripe, kKeysPerDraw, IsVolatile(policy), random_,
        [&](int db, const keyspace::Object& object) {
          if (commands::IsReceipt(object) || names.size() >= kSampleBytesMax) return;
          sample.push_back({ScoreOf(object, options, now_s), object.memory_bytes(), db,
                            names.size(), object.key().size()});
          names.append(object.key());
        });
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
  std::vector<Candidate> sample = Sample(policy, totals, one_in * kVictimsPerSample);
  std::ranges::sort(sample, std::greater(), &Candidate::score);

  std::map<int, Record> by_db;
  uint64_t bytes = 0;
  {
    MutexLock lock(chosen_mu_);
    size_t left = (sample.size() + one_in - 1) / one_in;
    for (const Candidate& victim : sample) {
      if (left == 0 || bytes >= bytes_max) break;
      const std::string_view key(names_.data() + victim.name_begin, victim.name_size);
      const uint64_t hash = Hash64(key, static_cast<uint64_t>(victim.db));
      if (!chosen_.insert(hash).second) continue;
      Record& record = by_db[victim.db];
      if (record.args.empty()) record.args = {std::string(commands::kEvictCommand), chosen_at};
      record.args.emplace_back(key);
      record.hashes.push_back(hash);
      record.bytes += victim.bytes;
      bytes += victim.bytes;
      --left;
    }
  }
  budget_->Freeing(bytes);
  for (auto& [db, record] : by_db) {
    auto done = [this, on_reply, hashes = std::move(record.hashes),
                 freed = record.bytes](const std::string& reply) {
      {
        MutexLock lock(chosen_mu_);
        for (const uint64_t hash : hashes) chosen_.erase(hash);
      }
      budget_->Freed(freed);
      if (uint64_t count = 0;
          reply.starts_with(':') &&
          ParseUint64(std::string_view(reply).substr(1, reply.size() - 3), &count))
        stats_->Local().Add(Counter::kEvictedKeys, count);
      if (on_reply) on_reply(reply);
    };
    propose_(db, record.args, std::move(done));
  }
  return bytes;
}

}  // namespace kiwi::request

#include "shard/plan/slot_balance.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cmath>
#include <functional>
#include <limits>
#include <string>
#include <tuple>
#include <utility>

#include "shard/plan/health.h"

namespace kiwi::shard {
namespace {

constexpr double kSlotWeight = 1024;
// Limits the ranges of one migration, which adds up to twice as many runs to the slot map.
constexpr size_t kRangesMax = 16;
constexpr int kHalvingsMax = 14;
// Fractions of the share.
constexpr double kStep = kEvenTolerance / 2;  // minimum target size of a migration
constexpr double kWorthwhile = 0.01;  // Smaller migrations are skipped.
constexpr double kMargin = 0.02;  // The target stays this much lighter than the source was.

double WeightOf(uint64_t bytes, uint64_t slots = 1) {
  return static_cast<double>(bytes) + kSlotWeight * static_cast<double>(slots);
}

struct Weighed {
  const ShardLoad* shard = nullptr;
  double weight = 0;
  double excess = 0;  // weight above the shard's aim; negative if below
};

struct Scale {
  double share = 0;
  std::vector<Weighed> shards;
};

Scale Weigh(const std::vector<ShardLoad>& shards) {
  Scale scale;
  double total = 0;
  std::vector<double> largest;
  for (const ShardLoad& shard : shards) {
    scale.shards.push_back({&shard, WeightOf(shard.bytes, shard.slots)});
    total += scale.shards.back().weight;
    if (!shard.draining) largest.push_back(WeightOf(shard.largest_slot_bytes));
  }
  // Each slot above the share takes a shard for itself, which lowers the share of the others.
  std::ranges::sort(largest);
  const auto share = [&] {
    return total / static_cast<double>(std::max<size_t>(1, largest.size()));
  };
  for (; largest.size() > 1 && largest.back() > share(); largest.pop_back())
    total -= largest.back();
  scale.share = std::max(share(), kSlotWeight);
  for (Weighed& weighed : scale.shards) {
    const ShardLoad& shard = *weighed.shard;
    const double aim = std::max(scale.share, WeightOf(shard.largest_slot_bytes));
    weighed.excess = weighed.weight - (shard.draining ? 0 : aim);
  }
  return scale;
}

bool HasSlotAt(const SlotSet& slots, int slot) {
  return slot >= 0 && slot < kSlotCount && slots.Contains(static_cast<uint16_t>(slot));
}

bool Touches(const SlotRange& range, const SlotSet& slots) {
  return HasSlotAt(slots, range.first - 1) || HasSlotAt(slots, range.last + 1);
}

struct Limits {
  double wanted = 0;  // approximate weight to pick
  double weight_min = 0;
  double weight_max = 0;
  uint64_t bytes_max = 0;   // Only a migration of one slot may be larger.
  uint64_t room_bytes = 0;  // No migration may be larger.
};

struct Picked {
  SlotSet slots;
  uint64_t bytes = 0;
  double weight = 0;
};

// Picks slots of one source for one target.
class SlotPicker {
 public:
  SlotPicker(const SlotSizes& source, const SlotSet& target, const Limits& limits)
      : source_(source), target_(target), limits_(limits) {}

  // Returns some of `candidates`, which the source owns, or nullopt if none fit the limits.
  std::optional<Picked> Pick(const SlotSet& candidates) const {
    // Prefer ranges adjacent to the target's, and then short ones, to keep the slot map small.
    std::vector<SlotRange> ranges = candidates.ranges();
    std::ranges::stable_sort(ranges, {}, [this](const SlotRange& range) {
      return std::pair(!Touches(range, target_), range.last - range.first);
    });
    Picked picked;
    for (const SlotRange& range : ranges) {
      if (!TakeFrom(range, &picked)) break;
    }
    if (!picked.slots.empty() && picked.weight >= limits_.weight_min) return picked;
    return PickOne(candidates);
  }

 private:
  const uint64_t* SizesOf(const SlotRange& range) const {
    size_t index = 0;
    for (const SlotRange& owned : source_.slots.ranges()) {
      if (range.first <= owned.last) return &source_.bytes[index + range.first - owned.first];
      index += owned.last - owned.first + 1U;
    }
    return nullptr;
  }

  // Takes slots from one end of the range, and skips those that are too large. Returns false once
  // there are enough.
  bool TakeFrom(const SlotRange& range, Picked* picked) const {
    const uint64_t* const sizes = SizesOf(range);
    const uint64_t bytes_max = std::min(limits_.bytes_max, limits_.room_bytes);
    const int step = HasSlotAt(target_, range.first - 1) ? 1 : -1;
    std::optional<SlotRange> run;
    const auto end_run = [&] {
      if (run) picked->slots = picked->slots | SlotSet(*std::exchange(run, std::nullopt));
      return picked->slots.ranges().size() < kRangesMax;
    };
    for (int at = step > 0 ? range.first : range.last; at >= range.first && at <= range.last;
         at += step) {
      const uint64_t bytes = sizes[at - range.first];
      const double weight = WeightOf(bytes);
      if (picked->weight + weight / 2 <= limits_.wanted &&
          picked->weight + weight <= limits_.weight_max && bytes <= bytes_max - picked->bytes) {
        const auto slot = static_cast<uint16_t>(at);
        run = run ? SlotRange{std::min(run->first, slot), std::max(run->last, slot)}
                  : SlotRange{slot, slot};
        picked->bytes += bytes;
        picked->weight += weight;
      } else if (!end_run() ||
                 picked->weight >= 0.9 * std::min(limits_.wanted, static_cast<double>(bytes_max))) {
        return false;
      }
    }
    return end_run();
  }

  // Returns the smallest slot that is worth a migration of its own, even if it is larger than wanted.
  std::optional<Picked> PickOne(const SlotSet& candidates) const {
    std::optional<Picked> best;
    for (const SlotRange& range : candidates.ranges()) {
      const uint64_t* const sizes = SizesOf(range);
      for (uint16_t slot = range.first; slot <= range.last; ++slot) {
        const uint64_t bytes = sizes[slot - range.first];
        const double weight = WeightOf(bytes);
        if (weight < limits_.weight_min || weight > limits_.weight_max) continue;
        if (bytes > limits_.room_bytes || (best && best->bytes <= bytes)) continue;
        best = Picked{SlotSet({slot, slot}), bytes, weight};
      }
    }
    return best;
  }

  const SlotSizes& source_;
  const SlotSet& target_;
  const Limits limits_;
};

// Returns nullopt if the source should give nothing to the target. With `patient`, a better pair may be
// available soon, so only a migration that both sides need is made.
std::optional<Limits> LimitsOf(const Weighed& source, const Weighed& target, double share,
                               bool patient, uint64_t bytes_max) {
  const double need = std::min(source.excess, -target.excess);
  const double step = kStep * share;
  // A cache cannot evict keys that are still arriving. Small steps let it evict the least useful
  // keys.
  if (target.shard->cache) bytes_max = std::min(bytes_max, target.shard->room_bytes / 4);
  Limits limits{.bytes_max = bytes_max, .room_bytes = target.shard->room_bytes};
  if (source.shard->draining) {
    if (need <= 0 && patient) return std::nullopt;
    const bool all = need <= 0 || source.weight - need < step;
    limits.wanted = all ? source.weight : std::max(need, step);
    limits.weight_max = std::numeric_limits<double>::infinity();
  } else {
    const bool uneven = std::max(source.excess, -target.excess) > kEvenTolerance * share;
    if (need <= (patient ? step : 0) || !uneven) return std::nullopt;
    limits.wanted = std::max(need, step);
    limits.weight_min = std::min(kWorthwhile * share, static_cast<double>(bytes_max) / 2);
    limits.weight_max = source.weight - target.weight - kMargin * share;
  }
  // Halve the amount after each failure, which isolates a slot that cannot move.
  if (const int failures = source.shard->failures; failures > 0) {
    limits.wanted = std::ldexp(std::min(limits.wanted, WeightOf(bytes_max, source.shard->slots)),
                               -std::min(failures, kHalvingsMax));
    limits.wanted = std::max(limits.wanted, 2 * limits.weight_min);
  }
  return limits;
}

// Returns the shards that may take slots from `source`, the best one first.
std::vector<const Weighed*> TargetsFor(const Weighed& source, const Scale& scale) {
  using Rank = std::tuple<int, bool, double, const Weighed*>;
  std::vector<Rank> ranks;
  for (const Weighed& target : scale.shards) {
    const ShardLoad& shard = *target.shard;
    if (&target == &source || shard.draining || shard.busy || !shard.takes) continue;
    if (target.excess >= 0 && !source.shard->draining) continue;
    const bool neighbour =
        -target.excess > kEvenTolerance * scale.share &&
        std::ranges::any_of(source.shard->owned.ranges(),
                            [&](const SlotRange& range) { return Touches(range, shard.owned); });
    ranks.emplace_back(shard.failures, !neighbour, target.weight, &target);
  }
  std::ranges::sort(ranks);
  std::vector<const Weighed*> targets;
  targets.reserve(ranks.size());
  for (const Rank& rank : ranks) targets.push_back(std::get<const Weighed*>(rank));
  return targets;
}

std::string ReasonFor(const Weighed& source, const Weighed& target, double share) {
  if (source.shard->draining) return fmt::format("shard {} is draining", source.shard->id);
  if (target.shard->slots == 0) return fmt::format("shard {} has no slots", target.shard->id);
  const Weighed& worse = source.excess > -target.excess ? source : target;
  return fmt::format("shard {} is {:.0f} % {} its share", worse.shard->id,
                     100 * std::abs(worse.excess) / share, worse.excess > 0 ? "above" : "below");
}

Action MigrationOf(const Weighed& source, const Weighed& target, const Picked& picked,
                   double share) {
  return {
      .kind = ActionKind::kMigrate,
      .shard = source.shard->id,
      .target = target.shard->id,
      .slots = picked.slots,
      .bytes = picked.bytes,
      .description = fmt::format("migrate {} slots ({}) from shard {} to shard {}, because {}",
                                 picked.slots.size(), DescribeBytes(picked.bytes), source.shard->id,
                                 target.shard->id, ReasonFor(source, target, share))};
}

}  // namespace

bool IsUneven(const std::vector<ShardLoad>& shards, double tolerance) {
  const Scale scale = Weigh(shards);
  return std::ranges::any_of(scale.shards, [&](const Weighed& weighed) {
    return std::abs(weighed.excess) > (weighed.shard->draining ? 0 : tolerance * scale.share);
  });
}

SlotChoice ChooseMigration(const std::vector<ShardLoad>& shards, uint64_t bytes_max) {
  const Scale scale = Weigh(shards);
  const bool patient = std::ranges::any_of(shards, &ShardLoad::busy);
  std::vector<const Weighed*> sources;
  for (const Weighed& source : scale.shards) {
    if (source.excess > 0 && source.shard->gives && !source.shard->busy) sources.push_back(&source);
  }
  std::ranges::stable_sort(sources, std::greater(), [](const Weighed* source) {
    return std::pair(source->shard->draining, source->excess);
  });

  for (const Weighed* source : sources) {
    const ShardLoad& giver = *source->shard;
    for (const Weighed* target : TargetsFor(*source, scale)) {
      const std::optional<Limits> limits =
          LimitsOf(*source, *target, scale.share, patient, bytes_max);
      if (!limits) continue;
      if (giver.sizes == nullptr) return {.needs_sizes = giver.id};
      const SlotPicker picker(*giver.sizes, target->shard->owned, *limits);
      std::optional<Picked> picked = picker.Pick(giver.owned - giver.refused);
      if (!picked && !giver.refused.empty()) picked = picker.Pick(giver.owned);
      if (picked) return {.action = MigrationOf(*source, *target, *picked, scale.share)};
    }
  }
  return {};
}

}  // namespace kiwi::shard

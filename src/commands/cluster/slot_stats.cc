#include "commands/cluster/slot_stats.h"

#include <algorithm>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/hash.h"
#include "base/numbers.h"
#include "commands/cluster/cluster_scan.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/views/diagnostics_view.h"
#include "commands/views/server_view.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

struct SlotUsage {
  uint16_t slot = 0;
  uint64_t keys = 0;
  uint64_t bytes = 0;
  uint64_t cpu_us = 0;
  uint64_t bytes_in = 0;
  uint64_t bytes_out = 0;
};

struct SlotMetric {
  std::string_view name;
  uint64_t SlotUsage::* value;
};

constexpr SlotMetric kSlotMetrics[] = {{"key-count", &SlotUsage::keys},
                                       {"memory-bytes", &SlotUsage::bytes},
                                       {"cpu-usec", &SlotUsage::cpu_us},
                                       {"network-bytes-in", &SlotUsage::bytes_in},
                                       {"network-bytes-out", &SlotUsage::bytes_out}};

// The table has an element for each slot, or none if cluster-slot-stats-enabled is off.
using TrafficTable = std::vector<SlotTraffic>;

std::span<const SlotMetric> AvailableMetrics(const TrafficTable& traffic) {
  constexpr size_t kMetricsWithoutTraffic = 2;
  const std::span<const SlotMetric> all = kSlotMetrics;
  return traffic.empty() ? all.first(kMetricsWithoutTraffic) : all;
}

// Returns the owned slots from `first` to `last`, in ascending order.
std::vector<SlotUsage> MeasureSlots(Context& ctx, const TrafficTable& traffic, uint16_t first,
                                    uint16_t last) {
  std::vector<SlotUsage> usages;
  for (uint16_t slot = first; slot <= last;) {
    const uint16_t stripe_last = std::min<uint16_t>(last, slot | (keyspace::kSlotsPerStripe - 1));
    ctx.server->keyspace->Read(0, keyspace::StripeSet::OfSlot(slot), [&](keyspace::Db& db) {
      for (uint16_t each = slot; each <= stripe_last; ++each) {
        if (ctx.keyspace.slots().hides(each)) continue;
        const SlotTraffic counted = traffic.empty() ? SlotTraffic() : traffic[each];
        usages.push_back({.slot = each,
                          .keys = db.CountInSlot(each),
                          .bytes = db.BytesInSlot(each),
                          .cpu_us = counted.cpu_ns / 1000,
                          .bytes_in = counted.bytes_in,
                          .bytes_out = counted.bytes_out});
      }
    });
    slot = static_cast<uint16_t>(stripe_last + 1);
  }
  return usages;
}

void WriteSlotUsages(const std::vector<SlotUsage>& usages, std::span<const SlotMetric> metrics,
                     protocol::ReplyWriter& reply) {
  reply.Array(usages.size());
  for (const SlotUsage& usage : usages) {
    reply.Array(2);
    reply.Integer(usage.slot);
    reply.Map(metrics.size());
    for (const SlotMetric& metric : metrics) {
      reply.Bulk(metric.name);
      reply.Integer(static_cast<int64_t>(usage.*metric.value));
    }
  }
}

// CLUSTER SLOT-STATS SLOTSRANGE <first> <last>
void ReplyStatsOfRange(Context& ctx) {
  uint16_t first = 0;
  uint16_t last = 0;
  if (!HashSlotArg(ctx, ctx.args[3], &first) || !HashSlotArg(ctx, ctx.args[4], &last)) return;
  if (first > last) {
    return ctx.reply.Error("ERR Start slot number " + std::to_string(first) +
                           " is greater than end slot number " + std::to_string(last));
  }
  const TrafficTable traffic = ctx.server->diagnostics->TrafficBySlot();
  WriteSlotUsages(MeasureSlots(ctx, traffic, first, last), AvailableMetrics(traffic), ctx.reply);
}

// CLUSTER SLOT-STATS ORDERBY <metric> [LIMIT <count>] [ASC|DESC]
void ReplyOrderedStats(Context& ctx) {
  const TrafficTable traffic = ctx.server->diagnostics->TrafficBySlot();
  const std::span<const SlotMetric> metrics = AvailableMetrics(traffic);
  const auto metric = std::ranges::find_if(
      metrics, [&](const SlotMetric& m) { return EqualsIgnoreCase(ctx.args[3], m.name); });
  if (metric == metrics.end()) {
    return ctx.reply.Error("ERR Unrecognized sort metric for ORDERBY.");
  }
  int64_t limit = kSlotCount;
  bool ascending = false;
  int limits = 0;
  int orders = 0;
  for (size_t i = 4; i < ctx.args.size(); ++i) {
    const std::string_view option = ctx.args[i];
    if (EqualsIgnoreCase(option, "limit") && i + 1 < ctx.args.size()) {
      if (!ParseInt64(ctx.args[++i], &limit) || limit < 1 || limit > kSlotCount) {
        return ctx.reply.Error(
            "ERR Limit has to lie in between 1 and 16384 (maximum number of slots).");
      }
      ++limits;
    } else if (EqualsIgnoreCase(option, "asc") || EqualsIgnoreCase(option, "desc")) {
      ascending = EqualsIgnoreCase(option, "asc");
      ++orders;
    } else {
      return ctx.reply.Error(kSyntaxError);
    }
    if (limits > 1 || orders > 1) {
      return ctx.reply.Error("ERR Multiple filters of the same type are disallowed.");
    }
  }
  std::vector<SlotUsage> usages = MeasureSlots(ctx, traffic, 0, kSlotCount - 1);
  std::ranges::stable_sort(
      usages, [ascending](uint64_t a, uint64_t b) { return ascending ? a < b : a > b; },
      metric->value);
  usages.resize(std::min(usages.size(), static_cast<size_t>(limit)));
  WriteSlotUsages(usages, metrics, ctx.reply);
}

}  // namespace

void ReplySlotStats(Context& ctx) {
  if (EqualsIgnoreCase(ctx.args[2], "orderby")) return ReplyOrderedStats(ctx);
  if (EqualsIgnoreCase(ctx.args[2], "slotsrange") && ctx.args.size() == 5) {
    return ReplyStatsOfRange(ctx);
  }
  ReplySubcommandError(ctx, "CLUSTER");
}

}  // namespace kiwi::commands

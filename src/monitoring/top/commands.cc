// RAFT.TOP and HOTKEYS.

#include <algorithm>
#include <string>

#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/operator_commands.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "monitoring/services.h"

namespace kiwi::commands {
namespace {

using monitoring::CallRow;
using monitoring::HotKeys;
using monitoring::HotKeysOptions;
using HotKeysVerb = monitoring::HotKeysRequest::Verb;

void RaftTop(Context& ctx) {
  ctx.reply.Bulk(ctx.server->monitoring->profiler.Latest()->ToJson(&ctx.session->user()));
}

std::optional<HotKeys> RunHotKeys(Context& ctx, HotKeysVerb verb, HotKeysOptions options = {}) {
  return ctx.server->monitoring->profiler.RunHotKeys({verb, std::move(options)});
}

bool HotKeysAreTracked(Context& ctx) {
  const std::optional<HotKeys> session = RunHotKeys(ctx, HotKeysVerb::kGet);
  return session && session->active;
}

uint32_t ParseBounded(ArgParser& parser, int64_t max, std::string_view error) {
  const int64_t value = parser.IntAtLeast(1, error);
  parser.Require(value <= max, error);
  return static_cast<uint32_t>(std::min(value, max));
}

void ParseHotKeysMetrics(ArgParser& parser, HotKeysOptions* options) {
  parser.Require(parser.Eat("metrics", 1), "ERR METRICS parameter is required");
  const uint32_t count = ParseBounded(parser, 2, "ERR METRICS count must be > 0 and <= 2");
  for (const std::string_view metric :
       parser.Take(count, "ERR METRICS count does not match number of metric types provided")) {
    if (EqualsIgnoreCase(metric, "cpu"))
      parser.Require(!std::exchange(options->cpu, true), "ERR METRICS CPU defined more than once!");
    if (EqualsIgnoreCase(metric, "net"))
      parser.Require(!std::exchange(options->net, true), "ERR METRICS NET defined more than once!");
  }
  parser.Require(options->cpu || options->net,
                 "ERR METRICS no valid metrics passed. Supported: CPU|NET");
}

void ParseHotKeysSlots(ArgParser& parser, std::vector<uint16_t>* slots) {
  uint32_t count = ParseBounded(parser, kSlotCount, "ERR SLOTS count must be between 1 and 16384");
  for (; count > 0 && parser.ok(); --count)
    slots->push_back(static_cast<uint16_t>(parser.IntBetween(0, kSlotCount - 1)));
  std::ranges::sort(*slots);
  parser.Require(std::ranges::adjacent_find(*slots) == slots->end(), "ERR duplicate slot number");
}

void HotKeysStart(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  HotKeysOptions options;
  ParseHotKeysMetrics(parser, &options);
  while (parser.More()) {
    if (parser.Eat("count", 1)) {
      options.count =
          ParseBounded(parser, HotKeysOptions::kCountMax, "ERR COUNT must be between 1 and 64");
    } else if (parser.Eat("duration", 1)) {
      options.duration_s =
          ParseBounded(parser, 1'000'000, "ERR DURATION must be between 1 and 1000000");
    } else if (parser.Eat("sample", 1)) {
      options.ratio = ParseBounded(parser, INT32_MAX, "ERR SAMPLE ratio must be positive");
    } else if (parser.Eat("slots", 1)) {
      parser.Require(ctx.server->cluster_enabled,
                     "ERR SLOTS parameter cannot be used in non-cluster mode");
      ParseHotKeysSlots(parser, &options.slots);
    } else {
      parser.Reject();
    }
  }
  if (!parser.Check(ctx)) return;
  if (HotKeysAreTracked(ctx))
    return ctx.reply.Error("ERR hotkey tracking session already in progress");
  RunHotKeys(ctx, HotKeysVerb::kStart, std::move(options));
  ctx.reply.Ok();
}

void HotKeysStop(Context& ctx) {
  const std::optional<HotKeys> before = RunHotKeys(ctx, HotKeysVerb::kStop);
  before && before->active ? ctx.reply.Ok() : ctx.reply.Null();
}

void HotKeysReset(Context& ctx) {
  if (HotKeysAreTracked(ctx))
    return ctx.reply.Error("ERR hotkey tracking session in progress, stop tracking first");
  RunHotKeys(ctx, HotKeysVerb::kReset);
  ctx.reply.Ok();
}

// A range of one slot has one number.
void ReplySlotRanges(resp::ReplyWriter& reply, const std::vector<uint16_t>& slots) {
  std::vector<std::pair<int, int>> ranges;
  for (const uint16_t slot : slots) {
    if (ranges.empty() || ranges.back().second + 1 != slot) ranges.emplace_back(slot, slot);
    ranges.back().second = slot;
  }
  if (slots.empty()) ranges.emplace_back(0, kSlotCount - 1);
  reply.Array(ranges.size());
  for (const auto& [first, last] : ranges) {
    reply.Array(first == last ? 1 : 2);
    reply.Integer(first);
    if (first != last) reply.Integer(last);
  }
}

void ReplyHotKeys(Context& ctx, std::string_view name, std::vector<CallRow> keys, size_t count,
                  FunctionRef<uint64_t(const CallRow&)> figure) {
  std::erase_if(keys, [&ctx](const CallRow& key) {
    return !monitoring::MayRead(ctx.session->user(), key.db, key.name);
  });
  keys.resize(std::min(keys.size(), count));
  ctx.reply.Bulk(name);
  ctx.reply.Array(2 * keys.size());
  for (const CallRow& key : keys) {
    ctx.reply.Bulk(key.name);
    ctx.reply.Integer(static_cast<int64_t>(figure(key)));
  }
}

std::vector<MapEntry> TotalsOf(const HotKeys& session) {
  const HotKeysOptions& options = session.options;
  const bool selects = !options.slots.empty();
  const bool samples = selects && options.ratio > 1;
  std::vector<MapEntry> totals;
  const auto add = [&totals](bool shown, std::string_view name, auto figure) {
    if (shown) totals.emplace_back(name, figure);
  };
  add(samples, "sampled-commands-selected-slots-us", session.sampled.cpu_ns / 1000);
  add(selects, "all-commands-selected-slots-us", session.selected.cpu_ns / 1000);
  add(true, "all-commands-all-slots-us", session.all.cpu_ns / 1000);
  add(samples, "net-bytes-sampled-commands-selected-slots", session.sampled.net_bytes);
  add(selects, "net-bytes-all-commands-selected-slots", session.selected.net_bytes);
  add(true, "net-bytes-all-commands-all-slots", session.all.net_bytes);
  add(true, "collection-start-time-unix-ms", session.start_unix_ms);
  add(true, "collection-duration-ms", session.duration_ms);
  add(options.cpu, "total-cpu-time-user-ms", session.user_ms);
  add(options.cpu, "total-cpu-time-sys-ms", session.system_ms);
  add(options.net, "total-net-bytes", session.sampled.net_bytes);
  return totals;
}

void HotKeysGet(Context& ctx) {
  const std::optional<HotKeys> session = RunHotKeys(ctx, HotKeysVerb::kGet);
  if (!session) return ctx.reply.Null();
  const HotKeysOptions& options = session->options;
  const std::vector<MapEntry> totals = TotalsOf(*session);
  ctx.reply.Array(1);
  ReplyMap(ctx.reply, {{"tracking-active", session->active}, {"sample-ratio", options.ratio}},
           /*further=*/1 + totals.size() + (options.cpu && options.net ? 2 : 1));
  ctx.reply.Bulk("selected-slots");
  ReplySlotRanges(ctx.reply, options.slots);
  for (const MapEntry& total : totals) total.Write(ctx.reply);
  if (options.cpu) {
    ReplyHotKeys(ctx, "by-cpu-time-us", session->by_cpu, options.count,
                 [](const CallRow& key) { return key.cpu_ns / 1000; });
  }
  if (options.net) {
    ReplyHotKeys(ctx, "by-net-bytes", session->by_net, options.count,
                 [](const CallRow& key) { return key.net_bytes; });
  }
}

// These commands wait for the other members.
constexpr Flags kHotKeysFlags = kAdmin | kNoScript | kNoMulti;

constexpr CommandSpec kHotKeysSubcommands[] = {
    Spec("get", HotKeysGet, 2, kHotKeysFlags, kNoKeys,
         {"", "8.6.0", "O(K) where K is the number of keys returned",
          "Returns the hottest keys of the current or last session, as far as the user may read "
          "them."},
         {.tips = "nondeterministic_output request_policy:special response_policy:special"}),
    Help("8.6.0"),
    Spec("reset", HotKeysReset, 2, kHotKeysFlags, kNoKeys,
         {"", "8.6.0", "O(1)", "Discards the results of a stopped session."},
         {.tips = "request_policy:special"}),
    Spec(
        "start", HotKeysStart, -2, kHotKeysFlags, kNoKeys,
        {"METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count "
         "slot...]",
         "8.6.0", "O(1)", "Starts to track the keys that take the most processor time or traffic."},
        {.tips = "request_policy:special"}),
    Spec("stop", HotKeysStop, 2, kHotKeysFlags, kNoKeys,
         {"", "8.6.0", "O(1)", "Stops tracking, and keeps the results."},
         {.tips = "request_policy:special"}),
};

constexpr CommandSpec kHotKeysCommands[] = {
    Container("hotkeys", kHotKeysSubcommands, "8.6.0", "Finds hot keys."),
};

constexpr CommandSpec kTopCommands[] = {
    Spec("raft.top", RaftTop, 1, kAdmin | kNoScript | kStale, kNoKeys,
         {"", "7.0.0", "O(1)",
          "Returns the latest report of kiwi-ctl top as JSON, and keeps the cluster sampling for "
          "ten seconds. The first reports are incomplete."}),
};

}  // namespace

Family HotKeysCommands() { return {Group::kServer, kHotKeysCommands}; }
Family TopCommands() { return {Group::kRaft, kTopCommands}; }

}  // namespace kiwi::commands

// LATENCY: what took long, by event, and how long the calls of each command take.
#include <algorithm>
#include <string>
#include <unordered_set>

#include "commands/core/args.h"
#include "commands/core/diagnostics_view.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"

namespace kiwi::commands {
namespace {

const LatencyEvent* FindEvent(const std::vector<LatencyEvent>& events, std::string_view name) {
  const auto it = std::find_if(events.begin(), events.end(),
                               [name](const LatencyEvent& e) { return e.name == name; });
  return it == events.end() ? nullptr : &*it;
}

void Latest(Context& ctx) {
  const std::vector<LatencyEvent> events = ctx.server->diagnostics->LatencyEvents();
  ctx.reply.Array(events.size());
  for (const LatencyEvent& event : events) {
    ctx.reply.Array(6);
    ctx.reply.Bulk(event.name);
    ctx.reply.Integer(event.samples.back().unix_s);
    ctx.reply.Integer(event.samples.back().latency_ms);
    ctx.reply.Integer(event.all_time_max_ms);
    ctx.reply.Integer(event.total_ms);
    ctx.reply.Integer(event.count);
  }
}

void History(Context& ctx) {
  const std::vector<LatencyEvent> events = ctx.server->diagnostics->LatencyEvents();
  const LatencyEvent* event = FindEvent(events, ctx.args[2]);
  if (event == nullptr) return ctx.reply.Array(0);
  ctx.reply.Array(event->samples.size());
  for (const LatencySample& sample : event->samples) {
    ctx.reply.Array(2);
    ctx.reply.Integer(sample.unix_s);
    ctx.reply.Integer(sample.latency_ms);
  }
}

void LatencyReset(Context& ctx) {
  ctx.reply.Integer(
      static_cast<int64_t>(ctx.server->diagnostics->LatencyReset(ctx.args.subspan(2))));
}

// Bars of the newest samples, one column each, the age below.
void Graph(Context& ctx) {
  constexpr size_t kColumns = 72;
  constexpr int64_t kLatencyCommands = 5;
  const std::vector<LatencyEvent> events = ctx.server->diagnostics->LatencyEvents();
  const LatencyEvent* event = FindEvent(events, ctx.args[2]);
  if (event == nullptr) {
    return ctx.reply.Error("ERR No samples available for event '" +
                           std::string(UpToNul(ctx.args[2])) + "'");
  }
  const size_t shown = std::min(event->samples.size(), kColumns);
  const std::span<const LatencySample> samples(
      event->samples.data() + (event->samples.size() - shown), shown);
  int64_t high = 0;
  int64_t low = samples.front().latency_ms;
  for (const LatencySample& sample : samples) {
    high = std::max(high, sample.latency_ms);
    low = std::min(low, sample.latency_ms);
  }
  std::string text = event->name + " - high " + std::to_string(high) + " ms, low " +
                     std::to_string(low) + " ms (all time high " +
                     std::to_string(event->all_time_max_ms) + " ms)\n" + std::string(shown, '-') +
                     "\n";
  for (int64_t spec = kLatencyCommands; spec > 0; --spec) {
    for (const LatencySample& sample : samples) {
      const int64_t bar =
          high == 0 ? 1 : std::max<int64_t>(1, sample.latency_ms * kLatencyCommands / high);
      text += bar >= spec ? '#' : ' ';
    }
    text += '\n';
  }
  const int64_t now_s = ctx.server->clock->WallMs() / 1000;
  const auto age = [now_s](const LatencySample& sample) {
    return std::to_string(
        std::max<int64_t>(now_s - sample.unix_s, 0));  // the clock may be set back
  };
  text += "oldest: " + age(samples.front()) + " s ago, newest: " + age(samples.back()) + " s ago\n";
  ctx.reply.Verbatim(text);
}

std::string_view Advice(std::string_view event) {
  if (event == "command") return "See SLOWLOG GET for the commands that took long.";
  if (event == "fast-command") {
    return "Commands of constant cost were slow: the machine lacks CPU time or memory.";
  }
  if (event == "aof-fsync-always" || event == "aof-write") {
    return "Writes wait for the disk of the Raft log. Look for other programs that use it, or give "
           "the log a faster one (raft.log-dir).";
  }
  if (event == "raft-commit") {
    return "Writes wait until a majority of the members has them. kiwi-ctl status shows which ones "
           "lag; look at their disks and at the network.";
  }
  return "";
}

void LatencyDoctor(Context& ctx) {
  if (ctx.server->diagnostics->LatencyThresholdMs() == 0) {
    return ctx.reply.Verbatim(
        "Nothing was measured: the latency monitor is off. Switch it on with CONFIG SET "
        "latency-monitor-threshold <milliseconds>.\n");
  }
  const std::vector<LatencyEvent> events = ctx.server->diagnostics->LatencyEvents();
  if (events.empty()) {
    return ctx.reply.Verbatim("Nothing took longer than the threshold of " +
                              std::to_string(ctx.server->diagnostics->LatencyThresholdMs()) +
                              " ms since the last reset.\n");
  }
  std::string text;
  for (const LatencyEvent& event : events) {
    int64_t sum = 0;
    for (const LatencySample& sample : event.samples) sum += sample.latency_ms;
    const auto count = static_cast<int64_t>(event.samples.size());
    text += event.name + ": " + std::to_string(count) + " spikes, mean " +
            std::to_string(sum / count) + " ms, worst ever " +
            std::to_string(event.all_time_max_ms) + " ms. " + std::string(Advice(event.name)) +
            "\n";
  }
  ctx.reply.Verbatim(text);
}

// Without names: all commands. A container's name selects all of its subcommands.
void Histogram(Context& ctx) {
  const CommandTable& table = CommandTable::Get();
  std::vector<CommandHistogram> histograms = ctx.server->diagnostics->LatencyHistograms();
  if (ctx.args.size() > 2) {
    std::unordered_set<const Command*> asked;
    for (const std::string_view name : ctx.args.subspan(2)) asked.insert(table.FindByName(name));
    std::erase_if(histograms, [&](const CommandHistogram& h) {
      const Command& command = table.ById(h.command_id);
      return !asked.contains(&command) &&
             (command.parent == nullptr || !asked.contains(command.parent));
    });
  }
  ctx.reply.Map(histograms.size());
  for (const CommandHistogram& histogram : histograms) {
    ctx.reply.Bulk(table.ById(histogram.command_id).full_name);
    ctx.reply.Map(2);
    ctx.reply.Bulk("calls");
    ctx.reply.Integer(static_cast<int64_t>(histogram.calls));
    ctx.reply.Bulk("histogram_usec");
    ctx.reply.Map(histogram.buckets.size());
    for (const auto& bucket : histogram.buckets) {
      ctx.reply.Integer(static_cast<int64_t>(bucket.le_us));
      ctx.reply.Integer(static_cast<int64_t>(bucket.cumulative_calls));
    }
  }
}

constexpr std::string_view kLatencyTips =
    "nondeterministic_output request_policy:all_nodes response_policy:special";

constexpr CommandSpec kLatencySubcommands[] = {
    Spec("doctor", LatencyDoctor, 2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(1)", "Says in words what was slow."}, {.tips = kLatencyTips}),
    Spec("graph", Graph, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"event", "2.8.13", "O(1)", "Draws the samples of an event."}, {.tips = kLatencyTips}),
    Help("2.8.13"),
    Spec("histogram", Histogram, -2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"[command...]", "7.0.0",
          "O(N) where N is the number of commands with latency information being retrieved.",
          "Answers how long the calls of commands take."},
         {.tips = kLatencyTips}),
    Spec("history", History, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"event", "2.8.13", "O(1)", "Answers the samples of an event."}, {.tips = kLatencyTips}),
    Spec("latest", Latest, 2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(1)", "Answers the last sample of each event."}, {.tips = kLatencyTips}),
    Spec("reset", LatencyReset, -2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"[event...]", "2.8.13", "O(1)", "Forgets the samples of events."},
         {.tips = "request_policy:all_nodes response_policy:agg_sum"}),
};

constexpr CommandSpec kLatencyCommands[] = {
    Container("latency", kLatencySubcommands, "2.8.13", "Shows what took long."),
};

}  // namespace

Family LatencyCommands() { return {Group::kServer, kLatencyCommands}; }

}  // namespace kiwi::commands

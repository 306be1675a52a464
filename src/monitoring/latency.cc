#include "monitoring/latency.h"

#include <algorithm>
#include <unordered_set>

#include "base/clock.h"
#include "commands/core/args.h"
#include "commands/core/server_view.h"
#include "commands/core/spec.h"
#include "monitoring/services.h"
#include "raft/node/node.h"
#include "request/batch/stats.h"

namespace kiwi::monitoring {

// --- LatencyMonitor ---

void LatencyMonitor::Record(std::string_view event, int64_t duration_ns, int64_t unix_s) {
  const int64_t ms = duration_ns / 1'000'000;
  MutexLock lock(mu_);
  auto it = events_.find(event);
  if (it == events_.end()) {
    if (events_.size() >= kEventsMax) return;
    it = events_.emplace(std::string(event), LatencyEvent{}).first;
    it->second.name = event;
  }
  LatencyEvent& series = it->second;
  series.all_time_max_ms = std::max(series.all_time_max_ms, ms);
  series.total_ms += ms;
  ++series.count;
  auto& samples = series.samples;
  if (!samples.empty() && samples.back().unix_s == unix_s) {
    samples.back().latency_ms = std::max(samples.back().latency_ms, ms);
    return;
  }
  if (samples.size() >= kHistoryMax) samples.erase(samples.begin());
  samples.push_back({unix_s, ms});
}

std::vector<LatencyEvent> LatencyMonitor::Events() const {
  MutexLock lock(mu_);
  std::vector<LatencyEvent> events;
  events.reserve(events_.size());
  for (const auto& [name, event] : events_) events.push_back(event);
  return events;
}

size_t LatencyMonitor::Reset(std::span<const std::string_view> events) {
  MutexLock lock(mu_);
  if (events.empty()) {
    const size_t count = events_.size();
    events_.clear();
    return count;
  }
  size_t count = 0;
  for (const std::string_view name : events) {
    const auto it = events_.find(name);
    if (it == events_.end()) continue;
    events_.erase(it);
    ++count;
  }
  return count;
}

// --- StallWatch ---

namespace {

// A Raft log write that takes this long causes a warning, regardless of the monitor's threshold.
constexpr int64_t kSlowWriteNs = 200'000'000;
// A wait of this length counts as a stall.
constexpr int64_t kStallNs = 1'000'000'000;

// Returns why queued writes cannot be appended to the Raft log, or an empty string if the log is
// not the cause.
std::string_view WhyWritesWait(raft::Node& node) {
  if (node.proposer().queue().empty()) return {};
  const raft::CheckpointScheduler& checkpoints = node.checkpoints();
  if (checkpoints.log_full()) return "writes wait for a checkpoint, because the Raft log is full";
  if (node.is_leader() && checkpoints.AppendBudget() == 0) {
    return "writes wait for a checkpoint that cannot keep up with the Raft log";
  }
  if (node.proposer().holds_bulk()) {
    return "large writes wait for a checkpoint, because the Raft log is nearly full";
  }
  return {};
}

}  // namespace

void StallWatch::Tick(int64_t unix_s) {
  const int64_t write_ns = node_->log_writer().TakeSlowestNs();
  if (latency_->Wants(write_ns)) {
    // Report Raft log writes under Redis's AOF event names, because they are the same kind of wait.
    const bool always = node_->log_writer().mode() == raft::FsyncMode::kAlways;
    latency_->Record(always ? "aof-fsync-always" : "aof-write", write_ns, unix_s);
  }
  const int64_t commit_ns = node_->driver().TakeSlowestCommitNs();
  if (has_peers_ && latency_->Wants(commit_ns)) latency_->Record("raft-commit", commit_ns, unix_s);
  WatchDisk(write_ns);
  WatchQueue();
}

void StallWatch::WatchDisk(int64_t write_ns) {
  // Include the age of the sync in progress, so that a hung disk is reported before the sync
  // returns.
  slowest_ns_ = std::max({slowest_ns_, write_ns, node_->log_writer().sync_age_ns()});
  LogLimiter& warnings = slowest_ns_ < kStallNs ? slow_warnings_ : stall_warnings_;
  if (slowest_ns_ < kSlowWriteNs || !warnings.Due()) return;
  KIWI_LOG(kWarn,
           "the disk of the Raft log is slow, and writes wait for it slowest_write_ms={} dir={}. "
           "LATENCY DOCTOR and kiwi_raft_log_sync_seconds show how often",
           slowest_ns_ / 1'000'000, log_dir_);
  slowest_ns_ = 0;
}

void StallWatch::WatchQueue() {
  const int64_t now_ns = SystemClock().MonotonicNs();
  const std::string_view cause = WhyWritesWait(*node_);
  if (std::exchange(queue_cause_, cause) != cause) queue_since_ns_ = now_ns;
  if (cause.empty() || now_ns - queue_since_ns_ < kStallNs || !queue_warnings_.Due()) return;
  KIWI_LOG(kWarn, "{} ms={} log_max_bytes={}", cause, (now_ns - queue_since_ns_) / 1'000'000,
           node_->checkpoints().log_bytes_max());
}

}  // namespace kiwi::monitoring

// --- LATENCY ---

namespace kiwi::commands {
namespace {

using monitoring::LatencyEvent;
using monitoring::LatencySample;
using request::CommandHistogram;

monitoring::LatencyMonitor& Monitor(Context& ctx) { return ctx.server->monitoring->latency; }

const LatencyEvent* FindEvent(const std::vector<LatencyEvent>& events, std::string_view name) {
  const auto it = std::find_if(events.begin(), events.end(),
                               [name](const LatencyEvent& e) { return e.name == name; });
  return it == events.end() ? nullptr : &*it;
}

void Latest(Context& ctx) {
  const std::vector<LatencyEvent> events = Monitor(ctx).Events();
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
  const std::vector<LatencyEvent> events = Monitor(ctx).Events();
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
  ctx.reply.Integer(static_cast<int64_t>(Monitor(ctx).Reset(ctx.args.subspan(2))));
}

// LATENCY GRAPH. Draws one bar for each of the newest samples.
void Graph(Context& ctx) {
  constexpr size_t kColumns = 72;
  constexpr int64_t kHeight = 5;
  const std::vector<LatencyEvent> events = Monitor(ctx).Events();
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
  for (int64_t row = kHeight; row > 0; --row) {
    for (const LatencySample& sample : samples) {
      const int64_t bar = high == 0 ? 1 : std::max<int64_t>(1, sample.latency_ms * kHeight / high);
      text += bar >= row ? '#' : ' ';
    }
    text += '\n';
  }
  const int64_t now_s = ctx.server->clock->WallMs() / 1000;
  const auto age = [now_s](const LatencySample& sample) {
    return std::to_string(
        // Clamp the age at 0, because the clock may have been set back.
        std::max<int64_t>(now_s - sample.unix_s, 0));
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
  if (Monitor(ctx).threshold_ms() == 0) {
    return ctx.reply.Verbatim(
        "Nothing was measured: the latency monitor is off. Switch it on with CONFIG SET "
        "latency-monitor-threshold <milliseconds>.\n");
  }
  const std::vector<LatencyEvent> events = Monitor(ctx).Events();
  if (events.empty()) {
    return ctx.reply.Verbatim("Nothing took longer than the threshold of " +
                              std::to_string(Monitor(ctx).threshold_ms()) +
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

// LATENCY HISTOGRAM. Shows all commands if none is named. Naming a container command, such as
// CONFIG, selects all of its subcommands.
void Histogram(Context& ctx) {
  const CommandTable& table = CommandTable::Get();
  std::vector<CommandHistogram> histograms = ctx.server->counters->Histograms();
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
         {"", "2.8.13", "O(1)", "Explains recent latency spikes in plain text."},
         {.tips = kLatencyTips}),
    Spec("graph", Graph, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"event", "2.8.13", "O(1)", "Draws the samples of an event."}, {.tips = kLatencyTips}),
    Help("2.8.13"),
    Spec("histogram", Histogram, -2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"[command...]", "7.0.0",
          "O(N) where N is the number of commands with latency information being retrieved.",
          "Returns a latency histogram for each command."},
         {.tips = kLatencyTips}),
    Spec("history", History, 3, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"event", "2.8.13", "O(1)", "Returns the samples of an event."}, {.tips = kLatencyTips}),
    Spec("latest", Latest, 2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"", "2.8.13", "O(1)", "Returns the last sample of each event."}, {.tips = kLatencyTips}),
    Spec("reset", LatencyReset, -2, kAdmin | kNoScript | kLoading | kStale, kNoKeys,
         {"[event...]", "2.8.13", "O(1)", "Discards the samples of events."},
         {.tips = "request_policy:all_nodes response_policy:agg_sum"}),
};

constexpr CommandSpec kLatencyCommands[] = {
    Container("latency", kLatencySubcommands, "2.8.13", "Shows what took long."),
};

}  // namespace

Family LatencyCommands() { return {Group::kServer, kLatencyCommands}; }

}  // namespace kiwi::commands

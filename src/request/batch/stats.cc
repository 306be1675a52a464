#include "request/batch/stats.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/text.h"
#include "commands/core/command.h"

namespace kiwi::request {

// --- SlotCounters ---

void SlotCounters::SetEnabled(bool on) {
  if (on && table_ == nullptr) {
    auto* const table = new Table();
    if (Table* none = nullptr; !table_.compare_exchange_strong(none, table)) delete table;
  }
  enabled_ = on;
}

void SlotCounters::Add(uint16_t slot, const SlotTraffic& traffic) {
  Table* const table = table_;
  if (table == nullptr) return;
  Cell& cell = (*table)[slot];
  cell.cpu_ns.fetch_add(traffic.cpu_ns, std::memory_order_relaxed);
  cell.bytes_in.fetch_add(traffic.bytes_in, std::memory_order_relaxed);
  cell.bytes_out.fetch_add(traffic.bytes_out, std::memory_order_relaxed);
}

void SlotCounters::Reset(uint16_t slot) {
  Table* const table = table_;
  if (table == nullptr) return;
  Cell& cell = (*table)[slot];
  cell.cpu_ns = 0;
  cell.bytes_in = 0;
  cell.bytes_out = 0;
}

void SlotCounters::ResetAll() {
  for (uint16_t slot = 0; slot < kSlotCount; ++slot) Reset(slot);
}

std::vector<SlotTraffic> SlotCounters::Read() const {
  std::vector<SlotTraffic> slots;
  if (!enabled_) return slots;
  slots.reserve(kSlotCount);
  for (const Cell& cell : *table_.load()) {
    slots.push_back(
        {.cpu_ns = cell.cpu_ns, .bytes_in = cell.bytes_in, .bytes_out = cell.bytes_out});
  }
  return slots;
}

// --- StatsBlock ---

StatsBlock::StatsBlock(int command_count, const std::atomic<bool>* tracking)
    : tracking_(tracking), cells_(static_cast<size_t>(command_count)) {}

StatsBlock::Buckets* StatsBlock::MakeBuckets(Cell& cell) {
  owned_buckets_.push_back(std::make_unique<Buckets>());
  Buckets* buckets = owned_buckets_.back().get();
  cell.buckets.store(buckets, std::memory_order_release);
  return buckets;
}

void StatsBlock::RecordError(std::string_view reply) {
  Add(Counter::kErrorReplies);
  if (!reply.empty() && reply.front() == '-') reply.remove_prefix(1);
  // Limit the length of an error code, because scripts can return arbitrary errors. As in Valkey, a
  // longer first word does not count as a code.
  constexpr size_t kCodeBytesMax = 30;
  const std::string_view head = reply.substr(0, kCodeBytesMax + 1);
  const std::string_view word = head.substr(0, head.find_first_of(" \r\n"));
  std::string code = word.size() > kCodeBytesMax ? "ERR" : Printable(word, 4 * kCodeBytesMax);
  // Replace colons, which separate names from values in INFO.
  std::ranges::replace(code, ':', '_');
  MutexLock lock(errors_mu_);
  auto it = errors_.find(code);
  if (it == errors_.end()) {
    it = errors_.emplace(errors_.size() < kErrorCodesMax ? code : "ERRORSTATS_OVERFLOW", 0).first;
  }
  ++it->second;
}

// --- Stats ---

struct Stats::Sums {
  struct Command {
    uint64_t calls = 0;
    uint64_t nanoseconds = 0;
    uint64_t rejected = 0;
    uint64_t failed = 0;
    std::vector<uint64_t> buckets;  // Empty, or kBuckets elements.
  };
  std::vector<Command> commands;
  std::map<std::string, uint64_t> errors;

  void Subtract(const Sums& other);
};

void Stats::Sums::Subtract(const Sums& other) {
  for (size_t i = 0; i < other.commands.size(); ++i) {
    const Command& theirs = other.commands[i];
    Command& ours = commands[i];
    ours.calls -= theirs.calls;
    ours.nanoseconds -= theirs.nanoseconds;
    ours.rejected -= theirs.rejected;
    ours.failed -= theirs.failed;
    for (size_t b = 0; b < theirs.buckets.size(); ++b) ours.buckets[b] -= theirs.buckets[b];
  }
  for (const auto& [code, count] : other.errors) errors[code] -= count;
}

Stats::Stats(int command_count)
    : command_count_(command_count),
      costs_(command_count),
      blocks_([this] { return std::make_unique<StatsBlock>(command_count_, &tracking_); }) {}

Stats::~Stats() = default;

Stats::Sums Stats::Sum() const {
  constexpr auto kRelaxed = std::memory_order_relaxed;
  Sums sums;
  sums.commands.resize(static_cast<size_t>(command_count_));
  blocks_.ForEach([&sums](const StatsBlock& block) {
    for (size_t i = 0; i < block.cells_.size(); ++i) {
      const StatsBlock::Cell& cell = block.cells_[i];
      Sums::Command& sum = sums.commands[i];
      sum.calls += cell.calls.load(kRelaxed);
      sum.nanoseconds += cell.nanoseconds.load(kRelaxed);
      sum.rejected += cell.rejected.load(kRelaxed);
      sum.failed += cell.failed.load(kRelaxed);
      const StatsBlock::Buckets* buckets = cell.buckets.load(std::memory_order_acquire);
      if (buckets == nullptr) continue;
      sum.buckets.resize(metrics::FineBuckets::kBuckets);
      for (size_t b = 0; b < buckets->size(); ++b) sum.buckets[b] += (*buckets)[b].load(kRelaxed);
    }
    MutexLock errors_lock(block.errors_mu_);
    for (const auto& [code, count] : block.errors_) sums.errors[code] += count;
  });
  return sums;
}

uint64_t Stats::SinceStart(Counter counter) const {
  const auto i = static_cast<size_t>(counter);
  uint64_t total = 0;
  blocks_.ForEach([&](const StatsBlock& block) {
    total += block.counters_[i].load(std::memory_order_relaxed);
  });
  return total;
}

Stats::Sums Stats::SumSinceReset() const {
  // Lock before summing, so that the reset baseline is never newer than the sums.
  MutexLock lock(mu_);
  Sums sums = Sum();
  if (baseline_ != nullptr) sums.Subtract(*baseline_);
  return sums;
}

std::vector<CommandStats> Stats::Commands() const { return CommandTotals(SumSinceReset()); }

std::vector<CommandStats> Stats::CommandsSinceStart() const { return CommandTotals(Sum()); }

std::vector<CommandStats> Stats::CommandTotals(const Sums& sums) {
  std::vector<CommandStats> stats;
  for (size_t i = 0; i < sums.commands.size(); ++i) {
    const Sums::Command& sum = sums.commands[i];
    if (sum.calls == 0 && sum.rejected == 0 && sum.failed == 0) continue;
    stats.push_back({static_cast<int>(i), sum.calls, sum.nanoseconds, sum.rejected, sum.failed});
  }
  return stats;
}

std::vector<ErrorStats> Stats::Errors() const { return ErrorTotals(SumSinceReset()); }

std::vector<ErrorStats> Stats::ErrorsSinceStart() const { return ErrorTotals(Sum()); }

std::vector<ErrorStats> Stats::ErrorTotals(const Sums& sums) {
  std::vector<ErrorStats> stats;
  for (const auto& [code, count] : sums.errors) {
    if (count > 0) stats.push_back({code, count});
  }
  return stats;
}

std::vector<CommandHistogram> Stats::Histograms() const {
  const Sums sums = SumSinceReset();
  std::vector<CommandHistogram> histograms;
  for (size_t i = 0; i < sums.commands.size(); ++i) {
    const Sums::Command& sum = sums.commands[i];
    if (sum.calls == 0) continue;
    CommandHistogram& histogram = histograms.emplace_back();
    histogram.command_id = static_cast<int>(i);
    uint64_t cumulative = 0;
    uint64_t shown = 0;
    for (size_t b = 0; b < sum.buckets.size(); ++b) {
      cumulative += sum.buckets[b];
      const uint64_t upper = metrics::FineBuckets::UpperNs(b);
      const bool power_of_two = std::has_single_bit(upper) && b + 2 != sum.buckets.size();
      if (!power_of_two || cumulative == shown) continue;
      histogram.buckets.push_back({upper / 1000, cumulative});
      shown = cumulative;
    }
    histogram.calls = cumulative;
  }
  return histograms;
}

std::vector<CommandPercentiles> Stats::LatencyPercentiles() const {
  std::vector<double> percents;
  {
    MutexLock lock(mu_);
    percents = percents_;
  }
  const Sums sums = SumSinceReset();
  std::vector<CommandPercentiles> result;
  for (size_t i = 0; i < sums.commands.size(); ++i) {
    const Sums::Command& sum = sums.commands[i];
    uint64_t total = 0;
    for (const uint64_t n : sum.buckets) total += n;
    if (total == 0) continue;
    CommandPercentiles& percentiles = result.emplace_back();
    percentiles.command_id = static_cast<int>(i);
    for (const double percent : percents) {
      const double wanted = std::max(1.0, static_cast<double>(total) * percent / 100);
      uint64_t cumulative = 0;
      size_t b = 0;
      while (b < sum.buckets.size() - 1) {
        cumulative += sum.buckets[b];
        if (static_cast<double>(cumulative) >= wanted) break;
        ++b;
      }
      percentiles.us.emplace_back(percent,
                                  static_cast<double>(metrics::FineBuckets::UpperNs(b)) / 1000);
    }
  }
  return result;
}

void Stats::Reset() {
  slots_.ResetAll();
  auto sums = std::make_unique<Sums>(Sum());
  MutexLock lock(mu_);
  baseline_ = std::move(sums);
  rates_ = {};
}

void Stats::SetLatencyTracking(bool on) { tracking_.store(on, std::memory_order_relaxed); }

void Stats::SetLatencyPercentiles(std::vector<double> percents) {
  MutexLock lock(mu_);
  percents_ = std::move(percents);
}

void Stats::Sample(int64_t monotonic_ns) {
  constexpr std::array<Counter, kRates> kSampled = {Counter::kCommandsProcessed,
                                                    Counter::kInputBytes, Counter::kOutputBytes};
  std::array<uint64_t, kRates> now{};
  for (size_t i = 0; i < kRates; ++i) now[i] = SinceStart(kSampled[i]);
  MutexLock lock(mu_);
  const int64_t elapsed_ns = monotonic_ns - sampled_at_ns_;
  if (sampled_at_ns_ != 0 && elapsed_ns > 0) {
    for (size_t i = 0; i < kRates; ++i) {
      rates_[i][next_sample_ % kSamples] =
          static_cast<double>(now[i] - sampled_[i]) * 1e9 / static_cast<double>(elapsed_ns);
    }
    ++next_sample_;
  }
  sampled_ = now;
  sampled_at_ns_ = monotonic_ns;
}

double Stats::Rate(size_t which) const {
  MutexLock lock(mu_);
  double sum = 0;
  for (const double rate : rates_[which]) sum += rate;
  return sum / kSamples;
}

// --- stages ---

StageDurations MeasureStages(const PassTimes& times, uint64_t now) {
  StageDurations stages;
  stages.ns.fill(-1);
  uint64_t at = times.begun != 0 ? times.begun : times.submitted;
  // The timestamps come from several cores, whose counters may differ slightly. Clamp them so that
  // no duration is negative.
  const auto until = [&](Stage stage, uint64_t end) {
    end = std::max(end, at);
    const uint64_t ns = Ticks::ToNs(at, end);
    stages.ns[static_cast<size_t>(stage)] = static_cast<int64_t>(ns);
    stages.total_ns += ns;
    at = end;
  };
  if (times.begun != 0) until(Stage::kParse, times.submitted);
  until(Stage::kQueue, times.dequeued);
  if (times.log.proposed != 0) {
    until(Stage::kPropose, times.log.proposed);
    if (times.log.synced != 0) until(Stage::kFsync, times.log.synced);
    until(Stage::kCommit, times.log.committed);
  }
  until(Stage::kApply, times.completed);
  until(Stage::kReply, now);
  return stages;
}

void StageBlock::Record(scheduler::Priority priority, const StageDurations& stages,
                        std::span<const CommandCount> commands) {
  const auto level = static_cast<size_t>(priority);
  const auto record = [&stages](Cells& cells, uint64_t n) {
    for (size_t i = 0; i < kStageCount; ++i) {
      if (stages.ns[i] >= 0) cells[i].Record(static_cast<uint64_t>(stages.ns[i]), n);
    }
  };
  totals_[level].Record(stages.total_ns);
  record(batches_[level], 1);
  for (const CommandCount& command : commands) {
    std::atomic<Cells*>& slot = commands_[static_cast<size_t>(command.command_id)];
    Cells* cells = slot.load(std::memory_order_relaxed);
    if (cells == nullptr) [[unlikely]] {
      cells = owned_.emplace_back(std::make_unique<Cells>()).get();
      slot.store(cells, std::memory_order_release);
    }
    record(*cells, command.count);
  }
}

StageStats::Totals StageStats::Sum() const {
  Totals totals;
  totals.commands.resize(static_cast<size_t>(command_count_));
  const auto add = [](const StageBlock::Cells& cells, Sums* sums) {
    for (size_t i = 0; i < kStageCount; ++i) (*sums)[i].Add(cells[i]);
  };
  blocks_.ForEach([&](const StageBlock& block) {
    for (size_t p = 0; p < scheduler::kPriorityCount; ++p) {
      add(block.batches_[p], &totals.batches[p]);
      totals.totals[p].Add(block.totals_[p]);
    }
    for (size_t i = 0; i < block.commands_.size(); ++i) {
      const auto* const cells = block.commands_[i].load(std::memory_order_acquire);
      if (cells != nullptr) add(*cells, &totals.commands[i]);
    }
  });
  return totals;
}

StageStats::Reads StageStats::SumReads() const {
  Reads reads;
  blocks_.ForEach([&](const StageBlock& block) {
    for (size_t i = 0; i < kReadKinds; ++i) reads[i].Add(block.reads_[i]);
  });
  return reads;
}

// --- INFO fields and metrics ---

namespace {

using scheduler::kClientPriorities;

const std::string& NameOfCommand(int id) {
  return commands::CommandTable::Get().ById(id).full_name;
}

void AddCounterStats(const Stats& stats, metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoStats | metrics::kPageRuntime);
  if (!rows) return;
  const auto count = [&stats](Counter counter) { return stats.SinceStart(counter); };
  constexpr metrics::Metric kConnections = {"kiwi_connections_total",
                                            "Connections accepted and rejected."};
  rows.With("result", "accepted")
      .Resettable("total_connections_received", kConnections, count(Counter::kConnectionsReceived));
  rows.Resettable("total_commands_processed", count(Counter::kCommandsProcessed));
  rows.Field("instantaneous_ops_per_sec", stats.OperationsPerSecond());
  rows.Field("instantaneous_input_kbps", stats.InputKibPerSecond());
  rows.Field("instantaneous_output_kbps", stats.OutputKibPerSecond());
  rows.With("result", "rejected")
      .Resettable("rejected_connections", kConnections, count(Counter::kConnectionsRejected));
  rows.Resettable("evicted_keys",
                  {"kiwi_evicted_keys_total", "Keys deleted to stay below maxmemory."},
                  count(Counter::kEvictedKeys));
  rows.Resettable("evicted_clients", count(Counter::kEvictedClients));
  constexpr metrics::Metric kLookups = {"kiwi_keyspace_lookups_total",
                                        "Key lookups by reads: found or not found."};
  rows.With("result", "hit").Resettable("keyspace_hits", kLookups, count(Counter::kKeyspaceHits));
  rows.With("result", "miss")
      .Resettable("keyspace_misses", kLookups, count(Counter::kKeyspaceMisses));
  constexpr metrics::Metric kFollowerReads = {
      "kiwi_follower_reads_total",
      "Linearizable reads on a follower: served under its read lease, or after asking the leader."};
  rows.With("result", "local")
      .Resettable("follower_reads_local", kFollowerReads, count(Counter::kFollowerReadsLocal));
  rows.With("result", "fallback")
      .Resettable("follower_reads_fallback", kFollowerReads,
                  count(Counter::kFollowerReadsFallback));
  rows.Resettable("total_error_replies",
                  {"kiwi_error_replies_total", "Error replies sent to clients."},
                  count(Counter::kErrorReplies));
  rows.Resettable("client_query_buffer_limit_disconnections", count(Counter::kInputLimitCloses));
  rows.Resettable("client_output_buffer_limit_disconnections", count(Counter::kOutputLimitCloses));
  rows.Counters({"kiwi_requests_total", "Requests sent by clients."},
                [&](metrics::Samples& samples) {
                  for (const scheduler::Priority priority : kClientPriorities) {
                    samples.Add({{"priority", scheduler::PriorityName(priority)}},
                                count(RequestsOf(priority)));
                  }
                });
  rows.Zeros({"unexpected_error_replies", "total_eviction_exceeded_time",
              "current_eviction_exceeded_time", "migrate_cached_sockets",
              "dump_payload_sanitizations", "evicted_scripts"});
}

void AddCommandStats(const Stats& stats, metrics::Report& out) {
  if (const metrics::Rows rows(out, metrics::kInfoCommands); rows) {
    for (const CommandStats& command : stats.Commands()) {
      rows.Field(
          "cmdstat_" + NameOfCommand(command.command_id),
          fmt::format("calls={},usec={},usec_per_call={:.2f},rejected_calls={},failed_calls={}",
                      command.calls, command.nanoseconds / 1000,
                      metrics::Ratio(command.nanoseconds, command.calls) / 1000, command.rejected,
                      command.failed));
    }
  }
  const metrics::Rows rows(out, metrics::kPageRuntime);
  if (!rows) return;
  const std::vector<CommandStats> all = stats.CommandsSinceStart();
  const auto by_command = [&](const metrics::Metric& metric, uint64_t CommandStats::* field) {
    rows.Counters(metric, [&](metrics::Samples& samples) {
      for (const CommandStats& command : all)
        samples.Add({{"command", NameOfCommand(command.command_id)}}, command.*field);
    });
  };
  by_command({"kiwi_commands_total", "Calls of a command."}, &CommandStats::calls);
  by_command({"kiwi_commands_failed_total", "Calls that returned an error."},
             &CommandStats::failed);
  by_command({"kiwi_commands_rejected_total", "Requests rejected before the command ran."},
             &CommandStats::rejected);
  by_command({"kiwi_command_seconds_total", "Time spent executing a command.", metrics::kFromNs},
             &CommandStats::nanoseconds);
}

void AddErrorStats(const Stats& stats, metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoErrors | metrics::kPageRuntime);
  rows.Counters(
      {"kiwi_errors_total", "Error replies by their first word: LOADING, UNKNOWN, MISCONF …"},
      [&](metrics::Samples& samples) {
        for (const ErrorStats& error : stats.ErrorsSinceStart())
          samples.Add({{"code", error.code}}, error.count);
      });
  if (!rows.in_info()) return;
  for (const ErrorStats& error : stats.Errors())
    rows.Field("errorstat_" + error.code, "count=" + std::to_string(error.count));
}

void AddPercentileStats(const Stats& stats, metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoLatencies);
  if (!rows) return;
  for (const CommandPercentiles& command : stats.LatencyPercentiles()) {
    std::string line;
    for (const auto& [percent, us] : command.us) {
      if (!line.empty()) line += ',';
      std::string shown = metrics::FormatDecimal(percent, 6);
      shown.erase(shown.find_last_not_of('0') + 1);
      if (shown.back() == '.') shown.pop_back();
      line += fmt::format("p{}={:.3f}", shown, us);
    }
    rows.Field("latency_percentiles_usec_" + NameOfCommand(command.command_id), line);
  }
}

void AddStageStats(const StageStats::Totals& totals, const metrics::Rows& rows) {
  for (size_t stage = 0; stage < kStageCount && rows.in_info(); ++stage) {
    metrics::HistogramSum all;
    for (const StageStats::Sums& level : totals.batches) all.Add(level[stage]);
    const auto us = [&all](double part) { return all.QuantileNs(part) / 1000; };
    rows.Field("stage_" + std::string(kStageNames[stage]),
               fmt::format("count={},p50={},p99={},p99.9={},sum={}", all.count(), us(0.5), us(0.99),
                           us(0.999), all.sum_ns() / 1000));
  }
  rows.Histograms({"kiwi_batch_seconds",
                   "Time from parsing a batch to handing its replies to the socket; sampled."},
                  [&](metrics::Samples& samples) {
                    for (const scheduler::Priority priority : kClientPriorities) {
                      samples.Add({{"priority", scheduler::PriorityName(priority)}},
                                  totals.totals[static_cast<size_t>(priority)]);
                    }
                  });
  rows.Histograms({"kiwi_batch_stage_seconds", "Time that batches spend in each stage; sampled."},
                  [&](metrics::Samples& samples) {
                    for (const scheduler::Priority priority : kClientPriorities) {
                      const StageStats::Sums& sums = totals.batches[static_cast<size_t>(priority)];
                      for (size_t stage = 0; stage < kStageCount; ++stage) {
                        if (sums[stage].count() == 0) continue;
                        samples.Add({{"stage", kStageNames[stage]},
                                     {"priority", scheduler::PriorityName(priority)}},
                                    sums[stage]);
                      }
                    }
                  });
  rows.Histograms(
      {"kiwi_command_stage_seconds",
       "Time in each stage of the batches that contain a command, counted once per call; sampled."},
      [&](metrics::Samples& samples) {
        for (size_t id = 0; id < totals.commands.size(); ++id) {
          for (size_t stage = 0; stage < kStageCount; ++stage) {
            const metrics::HistogramSum& sum = totals.commands[id][stage];
            if (sum.count() == 0) continue;
            samples.Add(
                {{"command", NameOfCommand(static_cast<int>(id))}, {"stage", kStageNames[stage]}},
                sum);
          }
        }
      });
}

void AddReadStats(const StageStats::Reads& reads, const metrics::Rows& rows) {
  for (size_t i = 0; i < kReadKinds; ++i) {
    const metrics::Rows level = rows.With("level", kReadKindNames[i], "reads_");
    level.Field(kReadKindNames[i],
                fmt::format("sampled={},p50_us={},p99_us={}", reads[i].count(),
                            reads[i].QuantileNs(0.5) / 1000, reads[i].QuantileNs(0.99) / 1000));
    level.Histogram({"kiwi_read_seconds",
                     "Time from parsing a batch of reads to handing its replies to the socket, by "
                     "consistency: linearizable by lease or by read_index, bounded, any; sampled."},
                    reads[i]);
  }
}

}  // namespace

void Stats::AddStats(uint64_t node_id, metrics::Report& out) const {
  AddCounterStats(*this, out);
  AddCommandStats(*this, out);
  AddErrorStats(*this, out);
  AddPercentileStats(*this, out);
  metrics::Rows(out, metrics::kInfoRaft | metrics::kPageRaft)
      .With("node", node_id)
      .Resettable(
          "reads_stale_refused",
          {"kiwi_reads_stale_refused_total",
           "Bounded reads refused because the age of the data could not be confirmed in time."},
          SinceStart(Counter::kStaleReadsRefused));
}

void StageStats::AddStats(uint64_t node_id, metrics::Report& out) const {
  if (const metrics::Rows rows(out, metrics::kInfoRuntime | metrics::kPageRuntime); rows)
    AddStageStats(Sum(), rows);
  if (const metrics::Rows rows(out, metrics::kInfoRaft | metrics::kPageRaft); rows)
    AddReadStats(SumReads(), rows.With("node", node_id));
}

}  // namespace kiwi::request

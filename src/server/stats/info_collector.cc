#include "server/stats/info_collector.h"

#include <spdlog/fmt/fmt.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

#include <algorithm>
#include <cmath>

#include "base/build.h"
#include "base/random.h"
#include "commands/core/info_stats.h"
#include "memory/usage.h"
#include "server/components.h"
#include "server/service.h"
#include "server/stats/raft_stats.h"
#include "server/stats/runtime_stats.h"
#include "server/stats/shard_stats.h"

namespace kiwi::server {
namespace {

using commands::InfoStats;

constexpr size_t kResizesShown = 4;
constexpr size_t kTransitionsShown = 12;

void AddResizes(const std::string& prefix, const std::deque<runtime::ResizeRecord>& resizes,
                int64_t now_ms, InfoStats* stats) {
  // The latest first.
  for (size_t i = 0; i < std::min(kResizesShown, resizes.size()); ++i) {
    const runtime::ResizeRecord& resize = resizes[resizes.size() - 1 - i];
    std::string text = "ms_ago=" + std::to_string(now_ms - resize.at_ms) +
                       ",from=" + std::to_string(resize.from) + ",to=" + std::to_string(resize.to) +
                       ",cause=" + std::string(runtime::ResizeCauseName(resize.cause)) +
                       ",ops_before=" + std::to_string(std::llround(resize.throughput_before));
    if (resize.throughput_after >= 0) {
      text += ",ops_after=" + std::to_string(std::llround(resize.throughput_after));
    }
    if (resize.reaction_ms > 0) text += ",reaction_ms=" + std::to_string(resize.reaction_ms);
    stats->runtime.push_back(
        {.name = prefix + "_resize_" + std::to_string(i), .value = std::move(text)});
  }
}

template <typename T>
void Add(std::string name, T value, InfoStats* stats) {
  stats->runtime.push_back({.name = std::move(name), .value = static_cast<int64_t>(value)});
}

void AddText(std::string name, std::string value, InfoStats* stats) {
  stats->runtime.push_back({.name = std::move(name), .value = std::move(value)});
}

void AddPauses(const std::string& prefix, const request::Pauses& pauses, int64_t now_ns,
               InfoStats* stats) {
  Add(prefix + "waiting_ms", pauses.current_us(now_ns) / 1000, stats);  // so far, all together
  Add(prefix + "longest_ms", pauses.longest_us() / 1000, stats);        // of those that ended
  const auto histogram = pauses.histogram();
  std::string text;
  for (size_t i = 0; i < request::kPauseBuckets; ++i) {
    if (i > 0) text += ',';
    text += i < request::kPauseBoundsMs.size() ? "le_" + std::to_string(request::kPauseBoundsMs[i])
                                               : "more";
    text += '=' + std::to_string(histogram[i]);
  }
  AddText(prefix + "pauses_by_ms", std::move(text), stats);
}

std::string Micros(uint64_t ns) { return std::to_string(ns / 1000); }

void CollectBackpressure(Components& parts, InfoStats* stats) {
  const request::Backpressure& backpressure = parts.backpressure;
  const int64_t now_ns = parts.clock->MonotonicNs();
  AddPauses("backpressure_", backpressure.full, now_ns, stats);
  const request::BatchLatencies latencies = SumBatchLatencies(parts);
  Add("backpressure_delayed_batches", latencies.delayed_count, stats);
  Add("backpressure_delayed_mean_us", latencies.delayed_mean_us, stats);
  Add("backpressure_others_mean_us", latencies.others_mean_us, stats);
  Add("unread_replies_events", backpressure.unread.events(), stats);
  Add("unread_replies_clients", backpressure.unread.now(), stats);
  Add("unread_replies_waited_ms", backpressure.unread.ended_us() / 1000, stats);
  AddPauses("unread_replies_", backpressure.unread, now_ns, stats);
}

void CollectBreaker(Components& parts, InfoStats* stats) {
  const request::BreakerStatus status = parts.breaker.Status(parts.clock->MonotonicNs());
  AddText("breaker_enabled", status.enabled ? "yes" : "no", stats);
  for (const auto priority :
       {runtime::Priority::kHigh, runtime::Priority::kNormal, runtime::Priority::kLow}) {
    const request::BreakerStatus::Level& level = status.levels[static_cast<size_t>(priority)];
    const std::string name = "breaker_" + std::string(runtime::PriorityName(priority));
    AddText(name, std::string(runtime::BreakerStateName(level.state)), stats);
    Add(name + "_opened", level.opened, stats);
    Add(name + "_refused", level.refused, stats);
    for (size_t i = 0; i < runtime::kFailureKinds; ++i) {
      const auto kind = static_cast<runtime::FailureKind>(i);
      Add(name + "_failures_" + std::string(runtime::FailureKindName(kind)),
          level.totals.failures[i], stats);
    }
    Add(name + "_window_requests", level.window.requests(), stats);
    Add(name + "_window_failures", level.window.failed(), stats);
  }
  // The latest first.
  for (size_t i = 0; i < std::min(kTransitionsShown, status.transitions.size()); ++i) {
    const auto& transition = status.transitions[status.transitions.size() - 1 - i];
    std::string text = "ms_ago=" + std::to_string(status.now_ms - transition.at_ms) +
                       ",level=" + std::string(runtime::PriorityName(transition.level)) +
                       ",from=" + std::string(runtime::BreakerStateName(transition.from)) +
                       ",to=" + std::string(runtime::BreakerStateName(transition.to)) +
                       ",cause=" + std::string(runtime::BreakerCauseName(transition.cause));
    if (transition.requests > 0) {
      text += ",failures=" + std::to_string(transition.failures) +
              ",requests=" + std::to_string(transition.requests);
    }
    AddText("breaker_transition_" + std::to_string(i), std::move(text), stats);
  }
}

// Appends to `stats->runtime`. Any thread may call it.
void CollectRuntimeInfo(Components& parts, InfoStats* stats) {
  const RuntimeSnapshot snapshot = TakeRuntimeSnapshot(parts);
  stats->runtime.push_back(
      {.name = "scaling", .value = std::string(snapshot.scaling.options.enabled ? "yes" : "no")});
  AddToInfo(RuntimeStats(), snapshot, &stats->runtime);
  const int64_t now_ms = snapshot.scaling.seen.now_ms;
  AddResizes("network", snapshot.scaling.network_resizes, now_ms, stats);
  AddResizes("storage", snapshot.scaling.storage_resizes, now_ms, stats);
  for (size_t i = 0; i < runtime::kPriorityCount; ++i) {
    const std::string name(runtime::PriorityName(static_cast<runtime::Priority>(i)));
    const auto add = [&](const char* what, uint64_t value) {
      stats->runtime.push_back({.name = what + name, .value = static_cast<int64_t>(value)});
    };
    add("queue_", snapshot.depth[i]);
    add("requests_", snapshot.channel.popped[i]);
    add("refused_", snapshot.channel.refused[i]);
  }
  CollectBackpressure(parts, stats);
  CollectBreaker(parts, stats);
  // The stage times are in microseconds and cover all batches sampled since startup.
  const request::StageStats::Totals stages = parts.stages.Sum();
  for (size_t i = 0; i < request::kStageCount; ++i) {
    metrics::HistogramSum all;
    for (const request::StageStats::Sums& level : stages.batches) all.Add(level[i]);
    stats->runtime.push_back(
        {.name = "stage_" + std::string(request::kStageNames[i]),
         .value = "count=" + std::to_string(all.count()) + ",p50=" + Micros(all.QuantileNs(0.5)) +
                  ",p99=" + Micros(all.QuantileNs(0.99)) +
                  ",p99.9=" + Micros(all.QuantileNs(0.999)) + ",sum=" + Micros(all.sum_ns())});
  }
}

constexpr std::pair<std::string_view, acl::DeniedKind> kAclDenials[] = {
    {"auth", acl::DeniedKind::kAuth},
    {"cmd", acl::DeniedKind::kCommand},
    {"key", acl::DeniedKind::kKey},
    {"channel", acl::DeniedKind::kChannel},
    {"tls_cert", acl::DeniedKind::kCertificate},
    {"db", acl::DeniedKind::kDatabase}};

std::string OsName() {
  utsname name{};
  uname(&name);
  return std::string(name.sysname) + " " + name.release + " " + name.machine;
}

std::string ExecutablePath() {
  char path[4096];
  const ssize_t n = readlink("/proc/self/exe", path, sizeof(path));
  return n > 0 ? std::string(path, static_cast<size_t>(n)) : "";
}

std::string_view FsyncName(raft::FsyncMode mode) {
  switch (mode) {
    case raft::FsyncMode::kAlways:
      return "always";
    case raft::FsyncMode::kEverysec:
      return "everysec";
    case raft::FsyncMode::kNo:
      return "no";
  }
  return "always";
}

std::string JoinIds(const std::vector<raft::NodeId>& ids) {
  std::string text;
  for (const raft::NodeId id : ids) text += (text.empty() ? "" : ",") + std::to_string(id);
  return text;
}

// Returns one line with the conditions of this node that an operator must end.
std::string Warnings(Components& parts) {
  std::vector<std::string> warnings;
  if (const std::string fault = parts.backups.key_watch.fault(); !fault.empty()) {
    warnings.push_back("it could not start again: " + fault);
  }
  if (const std::vector<std::string> users = parts.cluster_users.Unapplied(); !users.empty()) {
    warnings.push_back(fmt::format("its configuration of these users is not in force: {}",
                                   fmt::join(users, ", ")));
  }
  return fmt::format("{}", fmt::join(warnings, "; "));
}

}  // namespace

InfoCollector::InfoCollector(Components* parts, config::Config* config)
    : parts_(parts), config_(config), run_id_(RandomId()) {}

void InfoCollector::Reset() {
  parts_->stats.Reset();
  parts_->feed.ResetCounts();
  parts_->users.log().ResetTotals();
  expired_keys_before_ = parts_->engine->keyspace().expired_keys();
  expired_fields_before_ = parts_->engine->keyspace().expired_fields();
  frees_before_ = parts_->engine->keyspace().background_frees();
}

int64_t InfoCollector::UptimeSeconds() const {
  return (parts_->clock->MonotonicNs() - parts_->started_ns) / 1'000'000'000;
}

void InfoCollector::Collect(uint32_t needs, InfoStats* stats) {
  if ((needs & commands::kNeedBasics) != 0) CollectBasics(stats);
  if ((needs & commands::kNeedCommands) != 0) stats->commands = parts_->stats.Commands();
  if ((needs & commands::kNeedErrors) != 0) stats->errors = parts_->stats.Errors();
  if ((needs & commands::kNeedLatencies) != 0) {
    stats->latencies = parts_->stats.LatencyPercentiles();
  }
  if ((needs & commands::kNeedDatabases) != 0) CollectDatabases(stats);
  if ((needs & commands::kNeedRuntime) != 0) CollectRuntimeInfo(*parts_, stats);
  if ((needs & commands::kNeedRaft) != 0) CollectRaft(stats);
  if ((needs & commands::kNeedHistory) != 0) stats->history = parts_->metrics.History();
}

void InfoCollector::CollectBasics(InfoStats* stats) {
  const raft::NodeStatus node = parts_->engine->node().GetStatus();
  request::Stats& counters = parts_->stats;

  stats->cluster = parts_->membership.roster.Describe();
  stats->replication = parts_->feed.GetStats();
  if (stats->replication.active()) {
    stats->replicas = parts_->registry.List({.type = commands::ClientType::kReplica},
                                            parts_->clock->MonotonicNs() / 1'000'000);
  }
  auto& server = stats->server;
  server.version = kKiwiVersion;
  server.build_id = BuildId();
  server.os = OsName();
  server.executable = ExecutablePath();
  server.config_file = config_->file();
  server.run_id = run_id_;
  server.process_id = getpid();
  const int plain_port = parts_->acceptor.ports().port(PortKind::kPlain);
  server.tcp_port = plain_port != 0 ? plain_port : parts_->acceptor.ports().port(PortKind::kTls);
  server.now_us = parts_->engine->node().running_clock().UnixUs();
  server.uptime_s = UptimeSeconds();
  server.shutting_down = parts_->dispatcher.draining();
  server.supervised = Service::IsSupervised(*config_);
  server.availability_zone = config_->Get<"availability-zone">();
  if (const auto context = parts_->options.tls->current()->context) {
    for (const tls::Expiry& expiry : context->expiries())
      stats->certificates.push_back({expiry.certificate, expiry.serial, expiry.unix_s});
  }

  auto& persistence = stats->persistence;
  const request::ClientGate& gate = parts_->client_gate;
  persistence.loading = !gate.open() && !gate.barred();
  persistence.checkpoint_running = node.checkpoint_running;
  persistence.last_checkpoint_ok = node.checkpoint_ok;
  // Redis counts from its start as well: alarms on the age of the last save work from the beginning.
  persistence.last_checkpoint_unix_s = node.last_checkpoint_unix_ms != 0
                                           ? node.last_checkpoint_unix_ms / 1000
                                           : parts_->clock->WallMs() / 1000 - UptimeSeconds();
  const keyspace::Checkpointer::Progress checkpoint = parts_->engine->checkpointer().progress();
  persistence.last_checkpoint_ms = checkpoint.duration_ms;
  persistence.checkpoints = node.checkpoints;
  persistence.changes_since_checkpoint = checkpoint.unsaved_changes;
  persistence.last_log_write_ok = node.storage_error.empty();

  auto& s = stats->general;
  s.connections_received = counters.Total(request::Counter::kConnectionsReceived);
  s.connections_rejected = counters.Total(request::Counter::kConnectionsRejected);
  s.commands_processed = counters.Total(request::Counter::kCommandsProcessed);
  s.operations_per_s = counters.OperationsPerSecond();
  s.input_kib_per_s = counters.InputKibPerSecond();
  s.output_kib_per_s = counters.OutputKibPerSecond();
  const net::LoopStats totals = parts_->loops.stats().totals;
  s.input_bytes = totals.bytes_in;
  s.output_bytes = totals.bytes_out;
  s.reads_processed = totals.reads;
  s.writes_processed = totals.flushes;
  const uint64_t keys_before = expired_keys_before_;
  s.expired_keys = parts_->engine->keyspace().expired_keys() - keys_before;
  const uint64_t fields_before = expired_fields_before_;
  s.expired_fields = parts_->engine->keyspace().expired_fields() - fields_before;
  s.evicted_keys = counters.Total(request::Counter::kEvictedKeys);
  s.keyspace_hits = counters.Total(request::Counter::kKeyspaceHits);
  s.keyspace_misses = counters.Total(request::Counter::kKeyspaceMisses);
  const pubsub::Channels& channels = parts_->pubsub.channels();
  s.pubsub_channels = channels.Count(commands::SubscriptionKind::kChannel);
  s.pubsub_patterns = channels.Count(commands::SubscriptionKind::kPattern);
  s.pubsubshard_channels = channels.Count(commands::SubscriptionKind::kShardChannel);
  const pubsub::TrackingStats tracking = parts_->tracking.stats();
  s.tracking_keys = tracking.keys;
  s.tracking_items = tracking.items;
  s.tracking_prefixes = tracking.prefixes;
  s.error_replies = counters.Total(request::Counter::kErrorReplies);

  rusage self{};
  getrusage(RUSAGE_SELF, &self);
  stats->cpu.system_s = Seconds(self.ru_stime);
  stats->cpu.user_s = Seconds(self.ru_utime);
  rusage children{};
  getrusage(RUSAGE_CHILDREN, &children);
  stats->cpu.children_system_s = Seconds(children.ru_stime);
  stats->cpu.children_user_s = Seconds(children.ru_utime);
  CollectMemory(&stats->memory);
  CollectClients(stats);
}

// Some libraries send INFO on each new connection. So with many connections, the sums may be a moment old.
void InfoCollector::SumUpConnections(InfoStats* stats) {
  constexpr size_t kExactConnectionsMax = 256;
  constexpr int64_t kAgeNsMax = 100'000'000;
  const int64_t now_ns = parts_->clock->MonotonicNs();
  MutexLock lock(sums_mu_);
  if (parts_->registry.count() <= kExactConnectionsMax || now_ns - summed_ns_ > kAgeNsMax) {
    commands::ClientStats sums;
    uint64_t bytes = 0;
    parts_->registry.ForEach([&](connection::ClientRecord& record) {
      const commands::ClientInfo client = record.Describe(0);
      bytes += client.memory_bytes;
      sums.blocked += client.blocked ? 1 : 0;
      sums.tracking += client.tracking ? 1 : 0;
      sums.subscribed += record.subscribed() ? 1 : 0;
      sums.watching += client.watched_keys > 0 ? 1 : 0;
      sums.largest_query_bytes =
          std::max<uint64_t>(sums.largest_query_bytes, client.query_bytes + client.argument_bytes);
      sums.largest_output_bytes =
          std::max<uint64_t>(sums.largest_output_bytes, client.unsent_bytes);
    });
    sums_ = sums;
    client_bytes_ = bytes;
    summed_ns_ = now_ns;
  }
  stats->clients = sums_;
  stats->memory.clients = client_bytes_;
}

void InfoCollector::CollectClients(InfoStats* stats) {
  SumUpConnections(stats);
  auto& clients = stats->clients;
  clients.connected = parts_->registry.count();
  clients.maxclients = parts_->acceptor.max_clients();
  const request::BlockedClients::KeyCounts keys = parts_->path.blocked.CountKeys();
  clients.blocking_keys = keys.awaited;
  clients.blocking_keys_on_nokey = keys.needed;
  const request::Dispatcher& dispatcher = parts_->dispatcher;
  const int64_t left_ms = dispatcher.pause_until_ms() - parts_->clock->MonotonicNs() / 1'000'000;
  if (dispatcher.paused()) {
    clients.pauses_all = dispatcher.pause_mode() == request::PauseMode::kAll;
    clients.pause_left_ms = std::max<int64_t>(left_ms, 0);
  }

  auto& general = stats->general;
  general.evicted_clients = parts_->stats.Total(request::Counter::kEvictedClients);
  general.input_limit_closes = parts_->stats.Total(request::Counter::kInputLimitCloses);
  general.output_limit_closes = parts_->stats.Total(request::Counter::kOutputLimitCloses);
  for (const auto& [name, kind] : kAclDenials) {
    const auto count = static_cast<int64_t>(parts_->users.log().Total(kind));
    general.acl_denials.push_back({.name = std::string(name), .value = count});
  }
}

void InfoCollector::CollectMemory(commands::MemoryStats* memory) {
  const memory::AllocatorStats allocator = memory::ReadAllocator();
  memory->allocator = allocator.name;
  memory->allocator_allocated = allocator.allocated;
  memory->allocator_active = allocator.active;
  memory->allocator_resident = allocator.resident;
  memory->used = allocator.allocated;
  memory->defrag_percent = parts_->defragmenter.percent();
  memory->defrag_hits = parts_->defragmenter.hits();
  parts_->memory_peak.Record(memory->used);
  request::Engine& engine = *parts_->engine;
  memory->dataset = engine.keyspace().memory_bytes();
  keyspace::ScriptStore& scripts = engine.keyspace().scripts();
  memory->scripts = scripts.memory_bytes();
  memory->script_count = scripts.script_count();
  for (const keyspace::LibraryRef& library : scripts.Libraries()) {
    ++memory->library_count;
    memory->function_count += library->functions.size();
  }
  memory->pending_frees = engine.keyspace().pending_frees();
  memory->background_frees = engine.keyspace().background_frees() - frees_before_;
  // The first call estimates the memory at startup as all memory that is not data.
  uint64_t none = 0;
  memory_at_start_.compare_exchange_strong(none,
                                           memory->used - std::min(memory->used, memory->dataset));
  memory->peak = parts_->memory_peak.bytes();
  memory->at_startup = memory_at_start_.load();
  memory->backends = engine.log().GetStats().memory_bytes;
  memory->resident = memory::ResidentBytes();
  memory->system_total = memory::PhysicalBytes();
  memory->maxmemory = parts_->path.memory.limit_bytes();
  memory->maxmemory_policy = config_->Get<"maxmemory-policy">();
}

void InfoCollector::CollectDatabases(InfoStats* stats) {
  const int count = parts_->engine->keyspace().databases();
  for (int i = 0; i < count; ++i) {
    parts_->path.access.Read(i, keyspace::StripeSet::All(), [&](keyspace::Db& db) {
      if (db.size() == 0) return;
      stats->databases.push_back({.index = i,
                                  .keys = db.size(),
                                  .expiring = db.expiring_size(),
                                  .average_ttl_ms = db.average_ttl_ms(),
                                  .expiring_hashes = db.expiring_hashes()});
    });
  }
}

void InfoCollector::CollectRaft(InfoStats* stats) {
  const raft::NodeStatus node = parts_->engine->node().GetStatus();
  auto add = [&](std::string name, std::variant<int64_t, double, std::string> value) {
    stats->raft.push_back({.name = std::move(name), .value = std::move(value)});
  };
  add("node_id", static_cast<int64_t>(node.id));
  add("role", std::string(RoleName(node.role)));
  AddToInfo(RaftStats(), node, &stats->raft);
  add("voters", JoinIds(node.membership.voters));
  add("learners", JoinIds(node.membership.learners));
  const size_t factor = parts_->cluster != nullptr ? parts_->cluster->voters_max() : 0;
  add("replication_factor",
      static_cast<int64_t>(factor != 0 ? factor : node.membership.voters.size()));
  add("feature_level", static_cast<int64_t>(node.membership.FeatureLevel()));
  add("feature_level_supported",
      static_cast<int64_t>(parts_->engine->node().options().feature_level));
  add("fsync", std::string(FsyncName(parts_->engine->node().log_writer().mode())));
  add("checkpoint_running", std::string(node.checkpoint_running ? "yes" : "no"));
  add("checkpoint_ok", std::string(node.checkpoint_ok ? "yes" : "no"));
  add("storage_error", node.storage_error);
  add("encryption_key", storage::KeyName(parts_->engine->keys().current()));
  add("encryption_keys_needed", storage::KeyNames(parts_->engine->needed_keys()));
  add("warnings", Warnings(*parts_));
  const auto stall =
      parts_->engine->applier().watch().stall().value_or(request::ApplyWatch::Stall());
  add("slow_apply", stall.command);
  add("slow_apply_ms", stall.ms);
  add("stuck_at", parts_->engine->node().poison().StuckAt());
  add("bans", parts_->engine->applier().bans().ToString());
  add("divergence", std::string(parts_->membership.divergence_watch.StateName()));
  const auto checksum = parts_->engine->keyspace().checksum().history().samples.back();
  add("checksum",
      fmt::format("index={},since={},value={}", checksum.index, checksum.since, checksum.value));
  const request::StageStats::Reads reads = parts_->stages.SumReads();
  for (size_t i = 0; i < request::kReadKinds; ++i) {
    const auto us = [&](double part) { return std::to_string(reads[i].QuantileNs(part) / 1000); };
    add("reads_" + std::string(request::kReadKindNames[i]),
        "sampled=" + std::to_string(reads[i].count()) + ",p50_us=" + us(0.5) +
            ",p99_us=" + us(0.99));
  }
  add("reads_stale_refused",
      static_cast<int64_t>(parts_->stats.Total(request::Counter::kStaleReadsRefused)));
  AddShardInfo(*parts_, &stats->raft);
}

}  // namespace kiwi::server

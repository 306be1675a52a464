#include "server/conditions.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <fstream>
#include <optional>
#include <utility>
#include <vector>

#include "backup/file_ledger.h"
#include "base/split_args.h"
#include "base/text.h"
#include "cluster/shards/sharding.h"
#include "engine/engine.h"
#include "server/components.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {
namespace {

using health::If;
using health::kNoEffect;
using health::Severity;

constexpr health::Kind kTooFewReplicas = {
    "too-few-replicas", Severity::kUnavailable, health::kUnready | health::kSparesReads,
    "start the missing members, or lower min-replicas-to-write with CONFIG SET"};
constexpr health::Kind kThreadsStalled = {
    "threads-stalled", Severity::kUnavailable, health::kUnready,
    "find the long commands with CLIENT LIST, or raise runtime.storage-threads-max; if it lasts, "
    "restart the node"};

// The operator has asked for these refusals, so they take no node out of a load balancer.
constexpr health::Kind kMaxmemory = {
    "maxmemory", Severity::kDegraded, kNoEffect,
    "delete keys, raise maxmemory, or choose a maxmemory-policy that evicts"};
constexpr health::Kind kDatabaseFull = {
    "database-full", Severity::kDegraded, kNoEffect,
    "consume or delete the database's keys, or raise its limit in maxmemory-per-database"};
constexpr health::Kind kMemoryPressure = {
    "memory-pressure", Severity::kDegraded, kNoEffect,
    "raise the container's limit, or lower maxmemory; INFO memory shows what takes the memory"};
constexpr health::Kind kPaused = {"paused", Severity::kDegraded, kNoEffect,
                                  "wait for the timeout, or run CLIENT UNPAUSE"};
constexpr health::Kind kReadOnly = {"read-only", Severity::kDegraded, kNoEffect,
                                    "run CONFIG SET network.read-only no"};
constexpr health::Kind kImporting = {
    "importing", Severity::kDegraded, kNoEffect,
    "wait for the import; if it was abandoned, repeat it with --flush, or keep what has arrived "
    "with kiwi-ctl import --finish"};
constexpr health::Kind kHiddenDatabases = {
    "hidden-databases", Severity::kDegraded, kNoEffect,
    "restart with cluster-enabled no, and move or delete those keys"};
constexpr health::Kind kMaxClients = {"maxclients", Severity::kDegraded, kNoEffect,
                                      "close idle connections, or raise maxclients"};
constexpr health::Kind kOverloaded = {
    "overloaded", Severity::kDegraded, kNoEffect,
    "reduce the load; INFO runtime shows why requests have failed"};

constexpr health::Kind kSecondLeader = {
    "second-leader", Severity::kDegraded, kNoEffect,
    "stop the node whose disk was put back from a copy, and run kiwi-ctl replace ID"};
constexpr health::Kind kForeignCaller = {
    "foreign-caller", Severity::kDegraded, kNoEffect,
    "if nodes have moved, run kiwi-ctl address; if this node has only inherited its address, "
    "remove that from the other cluster; if its own cluster is a mistake, follow the runbook"};

constexpr health::Kind kDiskLow = {"disk-low", Severity::kDegraded, kNoEffect,
                                   "enlarge the disk, or remove other files"};
constexpr health::Kind kKeySourceFailed = {
    "key-source-failed", Severity::kDegraded, health::kFailsRestart,
    "restore the key file or command before any restart, because the node may hold the only copy "
    "of its master key"};
constexpr health::Kind kCertificateNotLoaded = {
    "certificate-not-loaded", Severity::kWarning, health::kFailsRestart,
    "repair the files that the log names, before any restart"};
constexpr health::Kind kCertificateExpiring = {
    "certificate-expiring", Severity::kWarning, kNoEffect,
    "replace the files, and the node loads them without a restart"};
constexpr health::Kind kUsersNotInForce = {
    "users-not-in-force", Severity::kWarning, kNoEffect,
    "restart the voters that the message names, if any; otherwise apply the change with ACL LOAD, "
    "ACL SETUSER or CONFIG SET requirepass, or correct the file"};
constexpr health::Kind kSettingsNotInForce = {
    "settings-not-in-force", Severity::kWarning, kNoEffect,
    "restart all voters with the same value, apply it with CONFIG SET, or save the value in force "
    "with CONFIG REWRITE"};
constexpr health::Kind kEventsLost = {"events-lost", Severity::kDegraded, kNoEffect,
                                      "remove the cause, make up for the missing events, and run "
                                      "EVENTS RESET STREAM on this node"};
constexpr health::Kind kEventsStopped = {
    "events-stopped", Severity::kDegraded, kNoEffect,
    "restore the author's rights, repeat EVENTS ADD as another user, or run EVENTS DEL STREAM"};
constexpr health::Kind kEventsBacklog = {
    "events-backlog", Severity::kWarning, kNoEffect,
    "find the consumer group with XINFO GROUPS, and start its workers or destroy it"};
constexpr health::Kind kSaveFailed = {"save-failed", Severity::kWarning, kNoEffect,
                                      "remove the cause, and run BGSAVE"};
constexpr health::Kind kFileNotLoaded = {
    "file-not-loaded", Severity::kWarning, kNoEffect,
    "run that kiwi-ctl import only if the whole cluster should go back to the file's data; in any "
    "case, move the file away afterwards"};
constexpr health::Kind kAdoptionIncomplete = {
    "adoption-incomplete", Severity::kWarning, kNoEffect,
    "recreate what is missing, and then delete adoption-notes.txt in the data directory"};
constexpr health::Kind kFaultInjected = {
    "fault-injected", Severity::kWarning, kNoEffect,
    "FAULT.LIST shows when they end, and FAULT.CLEAR on this node ends them now"};

constexpr int64_t kCertificateNoticeS = int64_t{14} * 86'400;
constexpr int64_t kThreadStallMs = 10'000;
constexpr int64_t kOutOfMemoryNoticeNs = 10'000'000'000;

std::string DescribeOverload(Components& parts) {
  using scheduler::Priority;
  std::vector<std::string_view> open;
  for (const Priority priority : scheduler::kClientPriorities) {
    if (parts.breaker.Refuses(priority)) open.push_back(scheduler::PriorityName(priority));
  }
  return If(!open.empty(), fmt::format("the circuit breaker refuses requests of priority {}",
                                       fmt::join(open, ", ")));
}

// A disk is low if it is 90 % full, and may lack the space for the next checkpoint and a full log.
std::string DescribeLowDisk(engine::Engine& engine) {
  if (!engine.disk().log_on_disk()) return {};
  const uint64_t needed =
      engine.keyspace().memory_bytes() + engine.node().checkpoints().log_bytes_max();
  for (const std::string& path : {engine.disk().path(), engine.disk().log_path()}) {
    const Result<storage::DiskSpace> disk = storage::DiskSpaceOf(path);
    if (!disk.ok() || disk->free_bytes >= std::min(needed, disk->total_bytes / 10)) continue;
    return fmt::format("only {} of {} are free on the disk of {}",
                       metrics::HumanBytes(disk->free_bytes),
                       metrics::HumanBytes(disk->total_bytes), path);
  }
  return {};
}

std::string DescribeIgnoredFiles(const backup::FileLedger& ledger) {
  const std::vector<std::string> paths = ledger.IgnoredFiles();
  if (paths.empty()) return {};
  return fmt::format(
      "this node has not loaded {}; `kiwi-ctl import --flush {}` replaces all keys of the cluster "
      "with those of the file, even if that has only the keys of one shard",
      fmt::join(paths, ", "), QuoteArg(paths.front()));
}

std::string ReadAdoptionNotes(const backup::FileLedger& ledger) {
  std::ifstream file(ledger.notes_path());
  std::string notes;
  std::getline(file, notes);
  return Printable(notes, 2048);
}

// Returns nullopt while a write holds a stripe.
std::optional<std::string> DescribeHiddenDatabases(keyspace::Keyspace& keyspace) {
  const keyspace::StripeLock lock(keyspace, keyspace::StripeSet::All(),
                                  keyspace::LockMode::kSharedBriefly, MayBlock::kNo);
  if (!lock.held()) return std::nullopt;
  for (int db = 1; db < keyspace.databases(); ++db) {
    if (const uint64_t keys = keyspace::Db(keyspace, db, {}).size(); keys != 0)
      return fmt::format("cluster-enabled hides database {}, which holds {} keys", db, keys);
  }
  return "";
}

std::string DescribeExpiry(const tls::Store& store, int64_t now_s) {
  const std::shared_ptr<const tls::Context> context = store.current()->context;
  if (context == nullptr) return {};
  std::string due;
  for (const tls::Expiry& expiry : context->ExpiriesAt(now_s)) {
    const int64_t left_s = expiry.unix_s - now_s;
    if (left_s >= kCertificateNoticeS) continue;
    due += fmt::format("{}the {} certificate ", due.empty() ? "" : ", and ", expiry.certificate);
    due += left_s <= 0 ? "has expired" : fmt::format("expires in {} hours", left_s / 3600);
  }
  return due;
}

}  // namespace

ServerConditions::ServerConditions(Components* parts)
    : parts_(*parts),
      thread_("kiwi-measure", &parts->engine->node().runtime(), runtime::Phase::kAfterDrain) {}

Status ServerConditions::Start() {
  Measure();
  return thread_.Start(1s, [this] { Measure(); });
}

void ServerConditions::Measure() {
  const uint64_t refused = parts_.path.memory.refused_without_victim();
  if (std::exchange(refused_without_victim_, refused) < refused)
    eviction_fails_until_ns_ = parts_.clock->MonotonicNs() + kOutOfMemoryNoticeNs;
  std::string low_disk = DescribeLowDisk(*parts_.engine);
  const std::optional<std::string> hidden =
      parts_.options.cluster_enabled ? DescribeHiddenDatabases(parts_.engine->keyspace()) : "";
  std::string ignored_files = DescribeIgnoredFiles(parts_.backups.files);
  std::string adoption_notes = ReadAdoptionNotes(parts_.backups.files);
  MutexLock lock(mu_);
  ignored_files_ = std::move(ignored_files);
  adoption_notes_ = std::move(adoption_notes);
  low_disk_ = std::move(low_disk);
  if (hidden) hidden_databases_ = *hidden;
}

void ServerConditions::Check(health::ConditionList& out) {
  const request::Admission& admission = parts_.path.admission;
  out.Check(kTooFewReplicas, If(admission.refuses_writes(request::Admission::kFewReplicas),
                                "writes are refused, because fewer other nodes are reachable than "
                                "min-replicas-to-write demands"));
  const std::string stalled = DescribeStalledThreads();
  // The delay covers a process that has just been resumed in the middle of a loop's iteration.
  out.Check(kThreadsStalled, If(out.found().Find(health::kUnready) == nullptr, stalled),
            {.after_ms = 500});
  if (const std::string quota = parts_.path.memory.databases().Describe(); !quota.empty()) {
    out.Check(kMaxmemory, quota,
              {.remedy = "consume or delete its keys, or raise maxmemory-protected-percent, or "
                         "else maxmemory or storage.tier-memory"});
  } else {
    out.Check(kMaxmemory, DescribeMemory());
  }
  out.Check(kDatabaseFull, parts_.path.memory.databases().DescribeLimits());
  out.Check(kMemoryPressure, parts_.pressure.Describe());
  parts_.tier_control.CheckConditions(Evicts(), out);
  const bool pauses_all = parts_.dispatcher.pause_mode() == request::PauseMode::kAll;
  out.Check(
      kPaused,
      If(parts_.dispatcher.paused(),
         pauses_all ? "CLIENT PAUSE holds all commands" : "CLIENT PAUSE holds writes"),
      {.remedy = pauses_all ? "wait for the timeout, because even CLIENT UNPAUSE is held" : ""});
  out.Check(kReadOnly, If(admission.refuses_writes(request::Admission::kReadOnly),
                          "network.read-only refuses writes"));
  out.Check(kImporting, If(parts_.engine->keyspace().import_id() != 0,
                           "only kiwi-ctl import may write, and no key expires or is evicted"));
  const size_t clients = parts_.registry.count();
  const size_t clients_max = parts_.acceptor.max_clients();
  out.Check(kMaxClients,
            If(clients >= clients_max || parts_.registry.limits().full(),
               fmt::format("new clients may be refused, because {} of {} are connected", clients,
                           clients_max)));
  out.Check(kOverloaded, DescribeOverload(parts_));
  out.Check(kSecondLeader, parts_.engine->node().driver().second_leader());
  out.Check(kForeignCaller, parts_.membership.identity.DescribeForeignCaller());

  {
    MutexLock lock(mu_);
    out.Check(kDiskLow, low_disk_);
    out.Check(kHiddenDatabases, hidden_databases_);
    out.Check(kFileNotLoaded, ignored_files_);
    out.Check(kAdoptionIncomplete, adoption_notes_);
  }
  parts_.backups.archive.CheckConditions(out);
  const std::string key_fault = parts_.backups.key_watch.fault();
  out.Check(kKeySourceFailed,
            If(!key_fault.empty(), "this node could not start again: " + key_fault));
  const tls::Store& certificates = *parts_.options.tls;
  out.Check(kCertificateNotLoaded,
            If(certificates.reload_failed(),
               "the certificate files cannot be loaded, so the previous ones stay in use"));
  out.Check(kCertificateExpiring, DescribeExpiry(certificates, parts_.clock->WallMs() / 1000));
  out.Check(kUsersNotInForce, parts_.cluster_config.DescribePendingUsers());
  out.Check(kSettingsNotInForce, parts_.cluster_config.DescribePendingSettings());
  const Status saved = parts_.backups.saver.report().last;
  // If the node's options rule out the file, no later save could end the condition.
  const bool failed = !saved.ok() && saved.code() != StatusCode::kFailedPrecondition;
  out.Check(kSaveFailed,
            If(failed, "the RDB file was not written: " + std::string(saved.message())));
  out.Check(kEventsLost, parts_.engine->applier().events().fault());
  const bool rules_stop = parts_.engine->node().feature_level() >= keyspace::kLevelOfVersion14;
  out.Check(kEventsStopped, rules_stop ? parts_.engine->applier().events().DescribeStopped() : "");
  out.Check(kEventsBacklog, parts_.event_trimmer.DescribeBacklog(), {.after_ms = 1000});
  out.Check(kFaultInjected, parts_.hooks.faults ? parts_.hooks.faults->Describe() : "");
  parts_.search.CheckConditions(out);
  parts_.recovery_job.CheckConditions(out);
  shards::CheckShardConditions(parts_.view.sharding, out);
}

// The probes of HealthCheck take the way of a request only from Raft on. This covers the way there.
std::string ServerConditions::DescribeStalledThreads() {
  int64_t loop_ms = 0;
  parts_.loops.ForEachLoop(
      [&loop_ms](net::Loop& loop) { loop_ms = std::max(loop_ms, loop.busy_us() / 1000); });
  const scheduler::WorkerPoolStats workers = parts_.workers.stats();
  const int64_t workers_ms =
      workers_.Observe(parts_.clock->MonotonicNs() / 1'000'000, parts_.channel.total_depth() != 0,
                       workers.tasks_run - workers.reserve_tasks);
  if (loop_ms > kThreadStallMs)
    return fmt::format("a network thread has not served its clients for {} s", loop_ms / 1000);
  return If(workers_ms > kThreadStallMs,
            fmt::format("requests wait for a worker thread, and none has become free for {} s",
                        workers_ms / 1000));
}

// A cache is always near its limit, so with an evicting policy only OOM replies raise the
// condition. They occur if the policy finds no key to evict.
bool ServerConditions::Evicts() const {
  return parts_.path.memory.evictor().enabled() &&
         parts_.clock->MonotonicNs() >= eviction_fails_until_ns_;
}

std::string ServerConditions::DescribeMemory() const {
  const uint64_t limit = parts_.path.memory.maxmemory();
  if (limit == 0) return {};
  const uint64_t used = parts_.engine->keyspace().charged_bytes();
  if (used < limit / 10 * 9 || Evicts()) return {};
  return fmt::format(
      "the data take {} of a maxmemory of {}, and no key may be evicted, so writes that do not fit "
      "are refused",
      metrics::HumanBytes(used), metrics::HumanBytes(limit));
}

}  // namespace kiwi::server

#include "cluster/recovery/job_service.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/random.h"
#include "cluster/recovery/plan.h"
#include "datadir/data_dir.h"
#include "datadir/small_file.h"
#include "engine/engine.h"
#include "raft/transport/transport.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::recovery {
namespace {

constexpr health::Kind kRecovering = {"recovering", health::Severity::kDegraded, health::kNoEffect,
                                      "kiwi-ctl recover shows its progress, and --cancel ends it"};
constexpr health::Kind kRecovered = {
    "recovered-after-power-cut", health::Severity::kWarning, health::kNoEffect,
    "check the last writes before the crash; raft.fsync always prevents such a loss"};
constexpr health::Kind kCacheEmptied = {"cache-emptied", health::Severity::kWarning,
                                        health::kNoEffect,
                                        "repeat recent changes of ACL users and of settings, and "
                                        "recreate functions and search indexes"};

constexpr int64_t kJobTickMs = 200;
// A cluster must have been without a leader this long, because an election may still succeed.
constexpr int64_t kLeaderlessNs = 2000 * kNsPerMs;
constexpr int64_t kHealingJobNs = 10'000 * kNsPerMs;
constexpr int64_t kRecoveredNoticeNs = int64_t{86'400'000} * kNsPerMs;

constexpr datadir::SmallFileFormat kJobFormat{.name = "recovery job", .magic = "KIWI-JOB"};
// A job holds ACL users, and outlives the disk id under which it was stored.
constexpr storage::Binding kJobBinding = {storage::FileRole::kUsers, std::nullopt};

constexpr auto kJobEntropy = [] { return EntropySeed(); };

// Returns 0 if the file is missing.
uint64_t FileBytes(const std::string& path) {
  struct stat file = {};
  return stat(path.c_str(), &file) == 0 ? static_cast<uint64_t>(file.st_size) : 0;
}

bool IsBlocked(const Status& activity) {
  return activity.code() == StatusCode::kFailedPrecondition;
}

bool HasBegunAnyPart(const identity::Job& job, const identity::NodeView& self) {
  return std::ranges::any_of(job.parts,
                             [&self](const auto& part) { return identity::HasBegun(part, self); });
}

// Returns true if the job waits for this node at an address that the node no longer has.
bool HasMovedAway(const identity::Job& job, const identity::NodeView& self) {
  const auto awaits_it = [&self](const identity::JobPart& part) {
    return identity::SameShard(self.membership, part.fence.successor) &&
           !identity::IsSuperseded(part, self) && !identity::HasBegun(part, self);
  };
  return !job.PartOf(identity::AddressOf(self.self)) && std::ranges::any_of(job.parts, awaits_it);
}

// Returns false if the job has other nodes than its first runner, and none of them holds it.
Result<bool> HasSpread(identity::Nodes& nodes, const identity::Job& job) {
  Result<bool> spread = true;
  for (const identity::JobPart& part : job.parts) {
    for (const Address& address : part.nodes) {
      if (address == job.parts.front().nodes.front()) continue;
      const Result<identity::JobStatus> status = nodes.Ask(address, identity::kReadJob);
      if (!status.ok()) {
        spread = Status(StatusCode::kBusy, address.ToString() + " does not answer");
      } else if (status->Holds(job)) {
        return true;
      } else if (spread.ok()) {
        spread = false;
      }
    }
  }
  return spread;
}

std::vector<raft::Member> ListHeardMembers(membership::Cluster& cluster) {
  constexpr int64_t kSilenceMsMax = 1000;  // A running member sends something twice a second.
  const std::vector<raft::PeerLinkStats> links = cluster.transport().stats();
  std::vector<raft::Member> heard = cluster.addresses().reported();
  std::erase_if(heard, [&links](const raft::Member& member) {
    const auto link = std::ranges::find(links, member.id, &raft::PeerLinkStats::id);
    return link == links.end() || !link->connected || link->SilentMs() >= kSilenceMsMax;
  });
  return heard;
}

std::string DescribeJob(const identity::Job& job, const Status& activity) {
  if (IsBlocked(activity)) {
    return fmt::format("{} has stopped, because {}; {}", job.title, activity.message(),
                       job.automatic ? "run kiwi-ctl recover" : "repeat the command that began it");
  }
  if (activity.message().empty()) return job.title + " is under way";
  return fmt::format("{} is under way: {}", job.title, activity.message());
}

}  // namespace

JobService::JobService(const membership::LocalNode& local, membership::IdentityService* identity,
                       std::function<std::string()> locate_archive)
    : local_(local),
      identity_(*identity),
      locate_archive_(std::move(locate_archive)),
      healer_(local, identity) {
  identity_.Serve(identity::kStoreJob, std::bind_front(&JobService::Accept, this),
                  identity_.admin());
  identity_.Serve(
      identity::kCancelJob, [this](uint64_t generation) { return Cancel(generation); }, &thread_);
  // This reports on the admin thread's work, so it must not wait for that thread.
  identity_.Serve(identity::kReadJob, [this] {
    thread_.Wake();  // Somebody is waiting for the job's next step.
    return Describe();
  });
}

void JobService::Load() {
  datadir::DataDir& disk = local_.engine->disk();
  const Result<std::optional<std::string>> note = disk.ReadNote(datadir::kJobFileName);
  if (note.ok() && !*note) return;
  const auto read = [&]() -> Result<Stored> {
    KIWI_RETURN_IF_ERROR(note.status());
    KIWI_ASSIGN_OR_RETURN(const auto sealed, kJobFormat.Unpack<std::string>(note->value_or("")));
    KIWI_ASSIGN_OR_RETURN(const std::string bytes,
                          storage::UnsealText(disk.shared_keys(), kJobBinding, sealed));
    std::optional<Stored> stored = Decode<Stored>(bytes);
    if (!stored) return kJobFormat.Damaged();
    return *std::move(stored);
  };
  Result<Stored> stored = read();
  if (!stored.ok()) {
    KIWI_LOG(kWarn, "dropping an unreadable recovery job error=\"{}\"", stored.status().message());
    (void)disk.RemoveNote(datadir::kJobFileName);
    return;
  }
  // The data directory keeps the staged file while there is a job. A crash may have left the file
  // behind although the node already has its data.
  const identity::NodeView self = local_.engine->Describe({});
  if (HasBegunAnyPart(stored->job, self) && self.disk == identity::Disk::kIntact)
    (void)disk.staged().Remove();
  // A file that has become unreadable is removed, and the job then reports it as gone.
  (void)disk.RefreshStaged();
  identity_.NoteJob(DescribeJob(stored->job, {}));
  MutexLock lock(mu_);
  held_ = std::make_shared<const Stored>(*std::move(stored));
  activity_ = {StatusCode::kBusy, "this node has restarted"};
  loaded_ = held_;
}

Status JobService::Start() {
  plan_at_ns_ = local_.clock->MonotonicNs() + kLeaderlessNs;
  return thread_.Start(1s, [this] { Tick(); });
}

// --- The stored job ---

std::shared_ptr<const JobService::Stored> JobService::held() const {
  MutexLock lock(mu_);
  return held_;
}

Status JobService::Replace(std::shared_ptr<const Stored> next) {
  if (next == nullptr) {
    // A job that reappears after a crash is over, and is removed again.
    (void)local_.engine->disk().RemoveNote(datadir::kJobFileName);
  } else {
    KIWI_ASSIGN_OR_RETURN(
        const std::string sealed,
        storage::SealText(local_.engine->disk().shared_keys(), kJobBinding, Encode(*next)));
    KIWI_RETURN_IF_ERROR(
        local_.engine->disk().WriteNote(datadir::kJobFileName, kJobFormat.Pack(sealed)));
  }
  identity_.NoteJob(next != nullptr ? DescribeJob(next->job, {}) : "");
  MutexLock lock(mu_);
  held_ = std::move(next);
  activity_ = {StatusCode::kBusy, "the nodes are being fenced"};
  return {};
}

Status JobService::Accept(identity::Job job) {
  MutexLock lock(file_mu_);
  const identity::NodeView self = identity_.View();
  const std::shared_ptr<const Stored> old = held();
  KIWI_ASSIGN_OR_RETURN(const bool is_new,
                        identity::ShouldStore(self, old ? &old->job : nullptr, job));
  if (!is_new) return {};
  const identity::JobPart& part = job.parts[job.PartOf(identity::AddressOf(self.self)).value()];
  KIWI_LOG(kWarn, "taking part in a recovery job=\"{}\" generation={}", job.title,
           identity::GenerationNumber(part.generation()));
  if (identity::IsHealingJob(job)) {
    KIWI_LOG(kWarn, "the cache has lost quorum, and drops its keys because they may be stale");
  } else if (job.automatic) {
    KIWI_LOG(kWarn,
             "writes that no machine had synced before the crash may be lost, as raft.fsync allows "
             "last_index={}",
             self.last_index);
  }
  std::optional<identity::JoinToken> record = old ? old->record : std::nullopt;
  if (record && record->membership.generation != part.generation()) record.reset();
  KIWI_RETURN_IF_ERROR(
      Replace(std::make_shared<const Stored>(Stored{std::move(job), std::move(record)})));
  thread_.Wake();
  return {};
}

void JobService::Drop(const std::shared_ptr<const Stored>& stored, const identity::NodeView& self) {
  MutexLock file_lock(file_mu_);
  if (held() != stored) return;
  (void)Replace(nullptr);
  const bool finished = HasBegunAnyPart(stored->job, self);
  KIWI_LOG(kInfo, "the recovery job is over job=\"{}\" finished={}", stored->job.title, finished);
  MutexLock lock(mu_);
  if (finished && stored->job.automatic && identity::IsInService(self))
    (identity::IsHealingJob(stored->job) ? healed_ns_ : recovered_ns_) =
        local_.clock->MonotonicNs();
}

bool JobService::Cancel(uint64_t generation) {
  const std::shared_ptr<const Stored> stored = held();
  if (stored == nullptr || stored->job.parts.front().generation() != generation) return false;
  KIWI_LOG(kWarn, "an operator has cancelled the recovery job=\"{}\"", stored->job.title);
  Drop(stored, identity_.View());
  return stored->record.has_value();
}

// --- Reports ---

void JobService::SetActivity(const identity::Job& job, const Status& activity) {
  MutexLock file_lock(file_mu_);
  const std::shared_ptr<const Stored> now = held();
  // Ignore the outcome of a step if another job has arrived meanwhile.
  if (now == nullptr || !now->job.IsSameAs(job)) return;
  identity_.NoteJob(DescribeJob(job, activity));
  MutexLock lock(mu_);
  activity_ = activity;
}

identity::JobStatus JobService::Describe() const {
  // A damaged node has nothing in memory, and stages its checkpoint for the new generation.
  const std::string& staged = local_.engine->disk().staged().path();
  const raft::EntryTime applied = local_.node().ReadTime();
  identity::JobStatus status = {
      .data_bytes = std::max<uint64_t>({local_.engine->keyspace().memory_bytes(), FileBytes(staged),
                                        FileBytes(staged + storage::kPartialSuffix)}),
      .applied_unix_ms = applied.now_ms + applied.unix_offset_ms,
      .archive = locate_archive_()};
  if (local_.cluster != nullptr) {
    status.heard = ListHeardMembers(*local_.cluster);
    for (const raft::SnapshotProgress& snapshot : local_.cluster->transfer().progress()) {
      if (snapshot.direction == raft::SnapshotProgress::Direction::kSending) continue;
      status.received_bytes = snapshot.bytes_done;
      status.expected_bytes = snapshot.estimated_bytes;
    }
  }
  MutexLock lock(mu_);
  if (held_ == nullptr) return status;
  status.job = held_->job;
  status.activity = activity_.message();
  status.blocked = IsBlocked(activity_);
  return status;
}

void JobService::CheckConditions(health::ConditionList& out) const {
  MutexLock lock(mu_);
  // A node that has just finished its part drops the job at its next tick.
  out.Check(kRecovering, held_ != nullptr ? DescribeJob(held_->job, activity_) : "",
            {.after_ms = 5 * kJobTickMs});
  out.Check(
      kRecovered,
      health::If(recovered_ns_ && local_.clock->MonotonicNs() - *recovered_ns_ < kRecoveredNoticeNs,
                 "the nodes have recovered by themselves after their machines crashed, and writes "
                 "that none of them had synced are lost"));
  out.Check(kCacheEmptied,
            health::If(healed_ns_ && local_.clock->MonotonicNs() - *healed_ns_ < kRecoveredNoticeNs,
                       "the cache has started again without keys after a quorum loss, and its ACL "
                       "users may have gone back to an earlier version"));
}

// --- The node's part ---

void JobService::Tick() {
  healer_.Tick();
  const std::shared_ptr<const Stored> stored = held();
  if (local_.cluster != nullptr || stored != nullptr) thread_.WakeAfter(kJobTickMs * 1ms);
  if (stored == nullptr) return RecoverAfterPowerCut();
  // The view of a node that is about to restart with a join token mixes both generations.
  if (identity_.ExpectsRestart()) return;
  Status activity;
  {
    MutexLock lock(mu_);
    activity = activity_;
  }
  const identity::Job& job = stored->job;
  const identity::NodeView self = identity_.View();
  const Address address = identity::AddressOf(self.self);
  // Without the job, the node would advise a plain recovery, which brings the old data back.
  if (HasMovedAway(job, self))
    return SetActivity(job, {StatusCode::kFailedPrecondition, "this node's address has changed"});
  if (identity::IsOver(self, job, /*part_finished=*/activity.ok() || IsBlocked(activity)) ||
      GivesUp(job, activity))
    return Drop(stored, self);
  const size_t index = job.PartOf(address).value();
  const identity::JobPart& part = job.parts[index];
  if (part.nodes.front() == address) {
    if (!IsBlocked(activity)) SetActivity(job, Run(stored, index));
  } else if (identity::HasBegun(part, self)) {
    SetActivity(job, {StatusCode::kBusy, "this node waits for the data and a leader"});
    // No leader will come if the donor's machine has crashed again.
    if (job.automatic) RecoverAfterPowerCut();
  } else if (const std::optional<Status> runner = AskRunner(part.nodes.front())) {
    SetActivity(job, *runner);
  } else {
    Drop(stored, self);
  }
}

// Returns true for a healing job that is stuck. No operator comes to revise it, and the Healer can
// plan another only once it is gone.
bool JobService::GivesUp(const identity::Job& job, const Status& activity) {
  if (!identity::IsHealingJob(job)) return false;
  const int64_t now_ns = local_.clock->MonotonicNs();
  const uint64_t generation = job.parts.front().generation();
  if (std::exchange(healing_generation_, generation) != generation)
    healing_deadline_ns_ = now_ns + kHealingJobNs;
  return IsBlocked(activity) || now_ns > healing_deadline_ns_;
}

Status JobService::Run(const std::shared_ptr<const Stored>& stored, size_t index) {
  identity::Nodes& nodes = identity_.nodes();
  const identity::Job& job = stored->job;
  if (stored->record)
    return identity::AdvancePart(nodes, job, index, &*stored->record, kJobEntropy,
                                 [](identity::RecoveryPlan&) { return Status(); });
  // If this node went down before any other knew of the job, the cluster has served on without a
  // sign of it. The job must not undo those writes now.
  if (index == 0 && stored == loaded_) {
    KIWI_ASSIGN_OR_RETURN(const bool spread, HasSpread(nodes, job));
    loaded_.reset();
    if (!spread) {
      Drop(stored, identity_.View());
      return {};
    }
  }
  if (index == 0) KIWI_RETURN_IF_ERROR(identity::SpreadJob(nodes, job));
  const auto prepare = [&](identity::RecoveryPlan& plan) -> Status {
    KIWI_RETURN_IF_ERROR(PrepareRecord(nodes, job, index, plan));
    MutexLock lock(file_mu_);
    if (held() != stored) return {StatusCode::kBusy, "the job has been replaced"};
    return Replace(std::make_shared<const Stored>(Stored{job, plan.record}));
  };
  return identity::AdvancePart(nodes, job, index, nullptr, kJobEntropy, prepare);
}

// Returns the runner's activity. Returns nullopt if it no longer has the job, so that it will not
// bring this node into the new generation.
std::optional<Status> JobService::AskRunner(const Address& runner) {
  const Result<identity::JobStatus> status = identity_.nodes().Ask(runner, identity::kReadJob);
  if (!status.ok())
    return Status(StatusCode::kBusy, runner.ToString() + " does not answer, or loads its data");
  if (!status->job) return std::nullopt;
  return Status(status->blocked ? StatusCode::kFailedPrecondition : StatusCode::kBusy,
                status->activity);
}

void JobService::RecoverAfterPowerCut() {
  if (local_.cluster == nullptr) return;
  const int64_t now_ns = local_.clock->MonotonicNs();
  const bool leaderless = local_.node().leader() == raft::kNoNode;
  if (leaderless && now_ns < plan_at_ns_) return;
  plan_at_ns_ = now_ns + kLeaderlessNs;
  if (!leaderless) return;
  const identity::NodeView self = identity_.View();
  if (!identity::PlansAutomatically(self) || self.fenced()) return;
  const std::shared_ptr<const Stored> before = held();
  const Result<identity::Job> job = PlanAutomaticJob(identity_.nodes(), self, kJobEntropy);
  // If this fails, the next round plans again.
  if (job.ok() && held() == before)
    (void)identity_.nodes().Ask(job->parts.front().nodes.front(), identity::kStoreJob, *job);
}

}  // namespace kiwi::recovery

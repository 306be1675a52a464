// Each shard has an Archiver with its own thread and folder, so a shard that is down, or whose
// archive is damaged, affects no other. ClusterArchiver watches the list of shards, and starts and
// stops these threads.
#include "ctl/archiver.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <csignal>
#include <cstdlib>
#include <functional>
#include <future>
#include <iterator>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <utility>
#include <vector>

#include "backup/archive_writer.h"
#include "backup/cluster_archive.h"
#include "backup/location.h"
#include "backup/state.h"
#include "backup/target.h"
#include "base/clock.h"
#include "base/fields.h"
#include "base/mutex.h"
#include "base/numbers.h"
#include "base/runtime/runtime.h"
#include "config/file.h"
#include "ctl/backup.h"
#include "ctl/drill.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {
namespace {

// The pause before retrying a failed backup. It doubles after each failure, because every attempt
// makes the leader write a checkpoint.
constexpr int64_t kBackupPauseMinMs = 1000;
constexpr int64_t kBackupPauseMaxMs = 600'000;
constexpr int64_t kOncePollMs = 20;
// The pause after a wrong password, because the nodes record each failed login.
constexpr int64_t kLoginPauseMs = 1000;

uint64_t UnsignedField(const Value& map, std::string_view name) {
  uint64_t number = 0;
  ParseUint64(map[name].text, &number);
  return number;
}

template <typename T>
bool IsReady(const std::future<T>& result) {
  return result.valid() && result.wait_for(std::chrono::seconds(0)) == std::future_status::ready;
}

// Returns true if the login has failed with a password from a file that is read at each login. The
// file and the cluster may disagree for as long as a rollout takes, and a restart would not help.
bool AwaitsPassword(const ArchiverOptions& options, const Status& error) {
  return !options.once && options.cluster.connect.read_passwords &&
         error.code() == StatusCode::kInvalidArgument &&
         error.message().find("WRONGPASS") != std::string_view::npos;
}

// Lets a lasting error be printed once a minute. Not thread-safe.
class WarningFilter {
 public:
  bool IsDue(const Status& error, int64_t now_ns) {
    constexpr int64_t kRepeatNs = 60'000'000'000;
    if (error.message() == message_ && now_ns - printed_ns_ < kRepeatNs) return false;
    message_ = error.message();
    printed_ns_ = now_ns;
    return true;
  }
  void Clear() { message_.clear(); }

 private:
  std::string message_;
  int64_t printed_ns_ = 0;
};

// The state that the thread of one shard shares with ClusterArchiver. Thread-safe.
class ArchivedShard {
 public:
  // If `added` is true, the shard has appeared while the archiver was running.
  ArchivedShard(shards::ShardId id, ClusterClientOptions cluster, bool added)
      : id_(id), added_(added), cluster_(std::move(cluster)) {}

  shards::ShardId id() const { return id_; }
  bool added() const { return added_; }
  // Returns false as long as the cluster is not known to have shards.
  bool sharded() const { return sharded_; }
  void SetSharded() { sharded_ = true; }

  ClusterClientOptions cluster() const KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    return cluster_;
  }
  void SetCluster(ClusterClientOptions cluster) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    cluster_ = std::move(cluster);
  }

  bool stopped() const { return stopped_; }
  void Stop() KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    stopped_ = true;
    on_stop_.NotifyAll();
  }
  // Returns early after Stop.
  void Sleep(int64_t pause_ms) KIWI_EXCLUDES(mu_) {
    MutexLock lock(mu_);
    if (!stopped_) on_stop_.WaitFor(mu_, std::chrono::milliseconds(pause_ms));
  }

 private:
  const shards::ShardId id_;
  const bool added_;
  std::atomic<bool> sharded_{false};
  std::atomic<bool> stopped_{false};
  mutable Mutex mu_;
  CondVar on_stop_;
  ClusterClientOptions cluster_ KIWI_GUARDED_BY(mu_);
};

// Fetches committed entries from the leader of a shard. Not thread-safe.
class ArchiveSource {
 public:
  // The arguments must outlive the source.
  ArchiveSource(const ArchivedShard* shard, Clock* clock)
      : shard_(*shard), known_(shard->cluster()), clock_(clock) {}

  // Returns the client options, extended with the member addresses reported by the most recent
  // leader.
  const ClusterClientOptions& cluster() const { return known_; }
  bool connected() const { return leader_ != nullptr; }
  void Disconnect() { leader_.reset(); }
  // Finds the leader, and returns its RAFT.STATUS.
  Result<Value> Connect();

  // Returns the reply to RAFT.ARCHIVE FETCH. The reply says "compacted" only if no reachable member
  // still has the entries. Requires connected(), and disconnects after an error or a leader change.
  // Returns kMismatch if the archive's log history differs from the cluster's, and kInvalidArgument
  // if the cluster refuses the command.
  Result<Value> Fetch(uint64_t generation, uint64_t index, uint64_t goal);
  // Sends RAFT.ARCHIVE REPORT. Requires connected(), and may disconnect after an error.
  Status Report(uint64_t generation, const backup::ArchiveState& state);

 private:
  const ArchivedShard& shard_;
  ClusterClientOptions known_;
  Clock* const clock_;
  std::unique_ptr<Client> leader_;
};

constexpr int64_t kMemberConnectMs = 2000;

// Sends the command and returns its reply. An error reply is converted into a Status.
Result<Value> AskArchiveSource(Client& client, const std::vector<std::string>& command) {
  KIWI_ASSIGN_OR_RETURN(Value reply, client.Command(command));
  if (!reply.error) return reply;
  const std::string_view code = reply.error_code();
  if (code == "MISMATCH")
    return Status(StatusCode::kMismatch, reply.text.substr(reply.text.find(' ') + 1));
  const bool refused = code == "NOPERM" || code == "NOAUTH" || code == "ERR";
  return Status(refused ? StatusCode::kInvalidArgument : StatusCode::kUnavailable, reply.text);
}

Result<Value> ArchiveSource::Connect() {
  const ClusterClientOptions given = shard_.cluster();
  for (const Address& node : given.nodes) {
    if (std::ranges::count(known_.nodes, node) == 0) known_.nodes.push_back(node);
  }
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Client> leader,
                        ClusterClient(known_, clock_).ConnectToLeader());
  leader->SetTimeout(known_.timeout_ms);
  KIWI_ASSIGN_OR_RETURN(Value status, AskArchiveSource(*leader, {"RAFT.STATUS"}));
  if (status["commit_index"].number() == 0) {
    return Status(StatusCode::kUnavailable, "the cluster has not committed its first entry");
  }
  leader_ = std::move(leader);
  known_ = given;
  // In a single-node cluster, ignore the address that the node announces, because from this machine
  // that address may lead to a different server.
  if (status["members"].items.size() > 1) AddMemberAddresses(status, &known_.nodes);
  return status;
}

Status ArchiveSource::Report(uint64_t generation, const backup::ArchiveState& state) {
  const Result<Value> reply = AskArchiveSource(
      *leader_, {"RAFT.ARCHIVE", "REPORT", std::to_string(generation), Encode(state)});
  if (!reply.ok() && reply.status().code() != StatusCode::kUnavailable) leader_.reset();
  return reply.status();
}

Result<Value> ArchiveSource::Fetch(uint64_t generation, uint64_t index, uint64_t goal) {
  const std::vector<std::string> command = {"RAFT.ARCHIVE", "FETCH", std::to_string(generation),
                                            std::to_string(index), std::to_string(goal)};
  Result<Value> reply = AskArchiveSource(*leader_, command);
  if (!reply.ok() || (*reply)["leads"].number() == 0) leader_.reset();
  if (!reply.ok() || (*reply)["compacted"].number() == 0) return reply;
  // The leader no longer has the entries, so try the other members. One of them may still have the
  // entries if the leader caught up from a snapshot or compacted its log sooner.
  for (const Address& node : known_.nodes) {
    const auto member = Client::Connect(node, known_.connect, kMemberConnectMs);
    if (!member.ok()) continue;
    (*member)->SetTimeout(known_.timeout_ms);
    Result<Value> other = AskArchiveSource(**member, command);
    if (other.ok() && !(*other)["frame"].text.empty()) return other;
  }
  return reply;
}

// Keeps the cluster's state of the archive current. It outlives the Writer, so that it can report
// the failure of one. Not thread-safe.
class ArchiveReporter {
 public:
  // The pointers must outlive the reporter.
  ArchiveReporter(std::string location, ArchiveSource* source, Clock* clock)
      : location_(std::move(location)), source_(*source), clock_(clock) {}

  // Returns kMismatch if the cluster's metadata item in a reply to RAFT.ARCHIVE FETCH describes
  // another archive. Otherwise the first call for a generation continues from that item.
  Status Resume(const backup::Manifest& manifest, const Value& fetched) {
    const backup::ArchiveState recorded =
        Decode<backup::ArchiveState>(fetched["report"].text).value_or(backup::ArchiveState());
    if (!recorded.location.empty() && !Describes(recorded, manifest)) {
      generation_ = 0;  // Not even the failure may overwrite the item.
      return {StatusCode::kMismatch, backup::SecondArchiveError(recorded)};
    }
    if (std::exchange(generation_, manifest.generation) == manifest.generation) return {};
    state_ = manifest.backups.empty() ? backup::ArchiveState() : recorded;
    state_.location = location_;
    sent_.reset();
    return {};
  }
  backup::ArchiveState& state() { return state_; }

  // Sends the state if it has news, or if a heartbeat is due. A failure is only a warning, because
  // the nodes notice that reports are missing.
  void Send() {
    constexpr int64_t kHeartbeatNs = 10'000'000'000;
    if (generation_ == 0 || !source_.connected()) return;
    // Each report is an entry itself, so a later commit index alone is no news.
    if (sent_ && sent_->complete_index != 0 && clock_->MonotonicNs() - sent_ns_ < kHeartbeatNs) {
      sent_->complete_index = state_.complete_index;
      sent_->complete_unix_ms = state_.complete_unix_ms;
      if (sent_ == state_) return;
    }
    const Status status = source_.Report(generation_, state_);
    if (std::exchange(last_error_, status.message()) != status.message() && !status.ok()) {
      PrintEvent("warning: cannot tell the cluster how far the archive reaches: " + last_error_,
                 {{"event", "report_failed"}, {"error", last_error_}});
    }
    sent_ = status.ok() ? std::optional(state_) : std::nullopt;
    sent_ns_ = clock_->MonotonicNs();
  }
  // Reports the error that has stopped the archiver.
  void SendFailure(const Status& error) {
    state_.fault = FaultLine("cannot archive into " + location_, error.message());
    // Only an unreachable bucket says nothing about the files that are already stored.
    if (error.code() != StatusCode::kNetwork) state_.restorable = false;
    Send();
    // No fetch follows that would find a new leader.
    if (generation_ != 0 && !(source_.connected() && sent_) && source_.Connect().ok()) Send();
  }

  // Returns a fault in the form that the cluster accepts.
  static std::string FaultLine(const std::string& what, std::string_view why) {
    constexpr size_t kBytesMax = 1000;
    std::string line = (what + ": " + std::string(why)).substr(0, kBytesMax);
    std::ranges::replace_if(line, [](unsigned char c) { return c < ' '; }, ' ');
    return line;
  }

 private:
  // Paths prove little: an archive can move, and two machines can have the same path. But only
  // stored entries are reported, so an archive that ends before the reported position is another
  // one.
  bool Describes(const backup::ArchiveState& recorded, const backup::Manifest& manifest) const {
    const std::vector<backup::Backup>& backups = manifest.backups;
    const bool reaches =
        !backups.empty() && manifest.EndOfPeriod(backups.size() - 1) >= recorded.index;
    if (recorded.location == location_) return reaches || !recorded.restorable;
    return reaches &&
           std::ranges::count(backups, recorded.backup_unix_ms, &backup::Backup::unix_ms) != 0;
  }

  const std::string location_;
  ArchiveSource& source_;
  Clock* const clock_;
  uint64_t generation_ = 0;  // 0 before Resume.
  backup::ArchiveState state_;
  std::optional<backup::ArchiveState> sent_;
  int64_t sent_ns_ = 0;
  std::string last_error_;
};

// Fetches a backup from the leader into `path`. Returns `backup` with its index and term filled in.
Result<backup::Backup> FetchLeadersBackup(const ArchiverOptions& options, uint64_t generation,
                                          const std::string& path, backup::Backup backup,
                                          Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const std::unique_ptr<Client> leader,
                        ClusterClient(options.cluster, clock).ConnectToLeader());
  KIWI_ASSIGN_OR_RETURN(const Value status, leader->Command({"RAFT.STATUS"}));
  if (UnsignedField(status, "generation_id") != generation) {
    return Status(StatusCode::kUnavailable, "the leader belongs to another generation");
  }
  KIWI_ASSIGN_OR_RETURN(const BackupSummary summary,
                        FetchBackup(leader.get(), options.cluster, path, RereadKeys(options.keys)));
  backup.index = summary.index;
  backup.term = summary.term;
  return backup;
}

// Returns the earliest time to which the archive must remain restorable. Walks back through the
// backups until the intervals between them add up to the retention period. Each interval is capped,
// so that a clock jump cannot expire good backups.
int64_t RetainedSinceMs(const std::vector<backup::Backup>& backups, const ArchiverOptions& options,
                        int64_t now_ms) {
  int64_t left_ms = options.retain_s * 1000;
  const int64_t span_max_ms = std::max(options.backup_every_s * 1000, left_ms / 4);
  int64_t since_ms = now_ms - left_ms;
  int64_t later_ms = now_ms;
  for (auto backup = backups.rbegin(); backup != backups.rend(); ++backup) {
    left_ms -= std::clamp<int64_t>(later_ms - backup->unix_ms, 0, span_max_ms);
    if (left_ms <= 0) return std::min(since_ms, backup->unix_ms);
    since_ms = std::min(since_ms, backup->unix_ms - 1);
    later_ms = backup->unix_ms;
  }
  return since_ms;
}

// The drills of one shard. They outlive an Archiver, whose end must not wait for one.
struct Drills {
  std::future<DrillResult> running;
  bool begun = false;            // This process has begun a drill.
  bool inherited_fault = false;  // The cluster has reported a fault before that.
  std::string obstacle;          // Why the last drill was incomplete.
};

std::string DescribePeriod(const backup::Backup& period) {
  return fmt::format("the writes from {} to {}", backup::FormatUtc(period.unix_ms),
                     backup::FormatUtc(period.drill.until_unix_ms));
}

// Returns one line for the findings in `periods`, with the newest in detail, or an empty string.
std::string DescribeDrillFindings(const std::vector<backup::Backup>& periods) {
  std::string line;
  size_t earlier = 0;
  for (const backup::Backup& period : periods) {
    if (period.drill.fault.empty()) continue;
    line = ArchiveReporter::FaultLine(
        "the restore drill has failed for " + DescribePeriod(period) +
            (earlier == 0 ? "" : fmt::format(", and for {} earlier periods", earlier)),
        period.drill.fault);
    ++earlier;
  }
  return line;
}

// Archives one shard. It keeps fetching entries during a backup, so that a long backup does not
// cause a gap.
class Archiver {
 public:
  // The arguments must outlive the archiver.
  Archiver(const ArchiverOptions& options, ArchivedShard* shard, backup::Writer* writer,
           ArchiveSource* source, ArchiveReporter* reporter, Drills* drills, Clock* clock)
      : options_(options),
        shard_(*shard),
        writer_(*writer),
        manifest_(writer->manifest()),
        source_(*source),
        reporter_(*reporter),
        state_(reporter->state()),
        drills_(*drills),
        clock_(clock) {}

  Status Run() {
    source_.Disconnect();  // OnConnected must see the cluster before the first fetch.
    while (!shard_.stopped()) {
      KIWI_ASSIGN_OR_RETURN(const bool more, Poll());
      KIWI_RETURN_IF_ERROR(FinishBackup());
      if (source_.connected() && !stamp_.empty()) KIWI_RETURN_IF_ERROR(Maintain());
      // Do not finish until stamp_ has arrived from the leader. Without it, BackupDue cannot tell
      // whether a backup is needed.
      if (options_.once && source_.connected() && !stamp_.empty() &&
          manifest_.last_index >= Goal() && !backup_.valid()) {
        // This lets the leader see that the archive lacks nothing but the last report.
        (void)source_.Fetch(manifest_.generation, manifest_.last_index, Goal());
        const Json position = {{"shard", shard_.id()}, {"index", manifest_.last_index}};
        Print(
            fmt::format("{}archived index={}\n", Label(), manifest_.last_index),
            shard_.sharded() ? Listed("shards", position) : Json{{"index", manifest_.last_index}});
        return {};
      }
      if (!more) shard_.Sleep(options_.once ? kOncePollMs : options_.poll_ms);
    }
    return {};
  }

 private:
  std::string Label() const {
    return shard_.sharded() ? shards::ShardName(shard_.id()) + ": " : "";
  }

  void Announce(const std::string& line, Json fields) const {
    if (shard_.sharded()) fields["shard"] = shard_.id();
    PrintEvent(Label() + line, fields);
  }

  // Returns the index up to which even the archiver's own reports must be stored. A restore that
  // falls back to an older backup has to replay as far as the newest one.
  uint64_t Goal() const {
    return std::max(connected_index_,
                    manifest_.backups.empty() ? 0 : manifest_.backups.back().index);
  }

  // Fetches the next frame of log entries and appends it to the archive. Returns true if more
  // committed entries remain.
  Result<bool> Poll() {
    const bool was_connected = source_.connected();
    if (!was_connected) {
      const Result<Value> status = source_.Connect();
      if (!status.ok()) return RetryOrFail(status.status());
      if (const Status follows = OnConnected(*status); !follows.ok()) {
        source_.Disconnect();
        return follows.code() == StatusCode::kBusy ? RetryOrFail(follows) : follows;
      }
    }
    const Result<Value> reply = source_.Fetch(manifest_.generation, manifest_.last_index, Goal());
    // A recovery may have begun a new generation, which OnConnected follows.
    if (was_connected && reply.status().code() == StatusCode::kMismatch) return Poll();
    if (!reply.ok()) return RetryOrFail(reply.status());
    if ((*reply)["sharded"].number() != 0) shard_.SetSharded();
    warnings_.Clear();
    refused_since_ns_.reset();
    KIWI_RETURN_IF_ERROR(reporter_.Resume(manifest_, *reply));
    if (!std::exchange(accepted_, true)) KIWI_RETURN_IF_ERROR(Expire());
    if ((*reply)["leads"].number() != 0) stamp_ = (*reply)["stamp"].text;
    data_bytes_ = UnsignedField(*reply, "data_bytes");
    writer_.NoteDataBytes(data_bytes_);

    const uint64_t before = manifest_.last_index;
    const uint64_t committed = UnsignedField(*reply, "commit_index");
    if ((*reply)["compacted"].number() != 0) {
      if (!manifest_.backups.empty() || backup_.valid()) {
        Announce(fmt::format("warning: gap in the archive, the nodes have compacted these "
                             "entries first={} last={}",
                             before + 1, committed),
                 {{"event", "gap"}, {"first", before + 1}, {"last", committed}});
      }
      writer_.ContinueAt(committed);
      check_ns_ = 0;
      // Fetch again before starting a backup, which could compact away the entries that we need
      // next.
      return Poll();
    }
    if (const std::string& frame = (*reply)["frame"].text; !frame.empty())
      KIWI_RETURN_IF_ERROR(writer_.Append(frame));
    if ((*reply)["complete"].number() != 0) {
      state_.complete_index = committed;
      state_.complete_unix_ms = (*reply)["unix_ms"].number();
    }
    return before < manifest_.last_index && manifest_.last_index < committed;
  }

  Status OnConnected(const Value& status) {
    connected_index_ = UnsignedField(status, "last_index");
    const raft::Membership group = {.cluster_id = UnsignedField(status, "cluster_id"),
                                    .shard = static_cast<uint32_t>(status["shard"].number()),
                                    .generation = UnsignedField(status, "generation_id")};
    if (group.generation != manifest_.generation) {
      drills_.running = {};  // Waits for it. Its verdict would concern the old generation.
      if (backup_.valid()) backup_.wait();
      KIWI_RETURN_IF_ERROR(FinishBackup());
      KIWI_RETURN_IF_ERROR(writer_.Follow(group));
      stamp_.clear();
      retry_ns_ = 0;
      // Start one entry early. Later fetches use that stored entry to verify that the cluster's log
      // history has not changed.
      writer_.ContinueAt(UnsignedField(status, "commit_index") - 1);
    }
    Announce(
        fmt::format("following node={} index={}", status["node_id"].text, manifest_.last_index),
        {{"event", "following"},
         {"node", status["node_id"].number()},
         {"index", manifest_.last_index}});
    return {};
  }

  // Returns `error` if it is permanent, and otherwise false, meaning that the caller should retry
  // later. A refusal may pass, while the operator changes a password in two places, or an added
  // shard receives the ACL users. If it lasts, only a password file or a restart can bring other
  // credentials.
  Result<bool> RetryOrFail(const Status& error) {
    constexpr int64_t kRefusalNsMax = 60'000'000'000;
    const bool awaits_password = AwaitsPassword(options_, error);
    const bool refused = error.code() == StatusCode::kInvalidArgument && !awaits_password;
    const int64_t now_ns = clock_->MonotonicNs();
    if (!refused) refused_since_ns_.reset();
    if (refused && !refused_since_ns_) refused_since_ns_ = now_ns;
    const bool may_pass =
        (accepted_ || shard_.added()) && now_ns - refused_since_ns_.value_or(0) < kRefusalNsMax;
    if (options_.once || (refused && !may_pass) || error.code() == StatusCode::kMismatch)
      return error;
    if (warnings_.IsDue(error, now_ns)) {
      Announce(fmt::format("warning: cannot fetch entries, trying again: {}", error.message()),
               {{"event", "fetch_failed"}, {"error", error.message()}});
    }
    if (awaits_password) shard_.Sleep(kLoginPauseMs);
    return false;
  }

  // Runs the checks and backups that are due, and reports the outcome to the cluster.
  Status Maintain() {
    // A node raises a condition once the archive is this much older than the next poll.
    constexpr int64_t kPatienceMs = 30'000;
    KIWI_RETURN_IF_ERROR(CheckFiles());
    KIWI_RETURN_IF_ERROR(FinishDrill());
    drills_.inherited_fault |= !drills_.begun && !state_.drill_fault.empty();
    state_.drill_fault = DescribeDrillFindings(manifest_.backups);
    if (state_.drill_fault.empty() && !drills_.obstacle.empty())
      state_.drill_fault =
          ArchiveReporter::FaultLine("cannot run a restore drill", drills_.obstacle);
    state_.verified_unix_ms = manifest_.VerifiedUntilUnixMs();
    if (BackupDue()) BeginBackup();
    if (DrillDue()) BeginDrill();
    state_.index = manifest_.last_index;
    state_.backup_unix_ms = 0;
    for (const backup::Backup& backup : manifest_.backups) {
      if (backup.unix_ms != state_.damaged_backup_unix_ms) state_.backup_unix_ms = backup.unix_ms;
    }
    state_.patience_ms = options_.once ? 0 : options_.poll_ms + kPatienceMs;
    state_.restorable = Restorable();
    state_.fault = backup_fault_.empty() ? loss_ : backup_fault_;
    reporter_.Send();
    return {};
  }

  bool Restorable() const {
    return manifest_.Restorable() &&
           manifest_.backups.back().unix_ms != state_.damaged_backup_unix_ms;
  }

  // Makes a new backup due, whose later entries go into a new file.
  void Distrust(int64_t backup_unix_ms) {
    state_.damaged_backup_unix_ms = backup_unix_ms;
    writer_.EndLogFile();
  }

  Status CheckFiles() {
    constexpr int64_t kPollsPerCheck = 60;
    if (clock_->MonotonicNs() < check_ns_) return {};
    check_ns_ = clock_->MonotonicNs() +
                std::min<int64_t>(options_.poll_ms, 1000) * kPollsPerCheck * 1'000'000;
    KIWI_ASSIGN_OR_RETURN(const backup::Writer::Loss loss, writer_.FindLoss());
    if (loss.hits_newest) Distrust(manifest_.backups.back().unix_ms);
    std::string fault;
    if (!loss.description.empty())
      fault = ArchiveReporter::FaultLine("some moments cannot be restored", loss.description);
    if (std::exchange(loss_, fault) != fault && !fault.empty())
      Announce("warning: " + fault, {{"event", "file_lost"}, {"error", loss.description}});
    return {};
  }

  bool DrillDue() const {
    constexpr int64_t kRetrySMax = 3600;
    if (options_.once || options_.drill_every_s == 0 || drills_.running.valid() ||
        backup_.valid() || !Restorable() || manifest_.last_index < Goal())
      return false;
    if (!drills_.begun && drills_.inherited_fault) return true;
    // Retry early unless the period that was the newest at the last drill has passed it.
    bool passed = false;
    for (const backup::Backup& period : manifest_.backups) {
      if (period.unix_ms > state_.drill_unix_ms) continue;
      passed = period.drill.unix_ms == state_.drill_unix_ms && period.drill.fault.empty();
    }
    // No period may expire between two drills.
    const int64_t every_s = std::min(options_.drill_every_s, (options_.retain_s + 1) / 2);
    return std::abs(clock_->WallMs() - state_.drill_unix_ms) / 1000 >=
           (passed && drills_.obstacle.empty() ? every_s : std::min(every_s, kRetrySMax));
  }

  // The cluster records the beginning, so a drill that kills the archiver is not repeated at once.
  void BeginDrill() {
    state_.drill_unix_ms = clock_->WallMs();
    drills_.begun = true;
    drills_.running =
        std::async(std::launch::async, RunDrill, state_.location, options_.keys,
                   PlanDrill(manifest_, state_.drill_unix_ms, state_.complete_unix_ms));
  }

  Status FinishDrill() {
    if (!IsReady(drills_.running)) return {};
    const DrillResult result = drills_.running.get();
    drills_.obstacle = result.obstacle;
    KIWI_RETURN_IF_ERROR(writer_.RecordDrill(result.drilled));
    if (Restorable() && !manifest_.backups.back().drill.fault.empty())
      Distrust(manifest_.backups.back().unix_ms);
    AnnounceDrill(result);
    return backup_.valid() ? Status() : Expire();
  }

  void AnnounceDrill(const DrillResult& result) const {
    bool passed = result.obstacle.empty();
    if (!passed) {
      Announce("warning: cannot run a restore drill: " + result.obstacle,
               {{"event", "drill_skipped"}, {"error", result.obstacle}});
    }
    for (const backup::Backup& period : result.drilled) {
      if (period.drill.fault.empty()) {
        Announce(fmt::format("replayed {} backup_index={} last={}", DescribePeriod(period),
                             period.index, period.drill.last_index),
                 {{"event", "replayed"},
                  {"backup_index", period.index},
                  {"last", period.drill.last_index}});
        continue;
      }
      passed = false;
      Announce("warning: " + DescribeDrillFindings({period}),
               {{"event", "drill_failed"}, {"error", period.drill.fault}});
    }
    if (passed) Announce("the restore drill has passed", {{"event", "drill"}});
  }

  bool BackupDue() {
    if (backup_.valid() || clock_->MonotonicNs() < retry_ns_) return false;
    if (!Restorable()) return true;
    if (options_.once && took_backup_) return false;
    // The stamp changes after an upgrade or a key rotation. In that case take a new backup, so that
    // a restore needs neither the old build nor the old encryption key.
    const backup::Backup& last = manifest_.backups.back();
    return last.stamp != stamp_ ||
           std::abs(clock_->WallMs() - last.unix_ms) >= options_.backup_every_s * 1000;
  }

  void BeginBackup() {
    ArchiverOptions options = options_;
    options.cluster = source_.cluster();
    const int64_t unix_ms = clock_->WallMs();
    backup_ = std::async(
        std::launch::async, FetchLeadersBackup, std::move(options), manifest_.generation,
        writer_.NewBackupPath(unix_ms),
        backup::Backup{.unix_ms = unix_ms, .stamp = stamp_, .data_bytes = data_bytes_}, clock_);
  }

  Status FinishBackup() {
    if (!IsReady(backup_)) return {};
    const Result<backup::Backup> fetched = backup_.get();
    if (!fetched.ok()) {
      if (options_.once) return fetched.status();
      backup_pause_ms_ = std::clamp(2 * backup_pause_ms_, kBackupPauseMinMs, kBackupPauseMaxMs);
      retry_ns_ = clock_->MonotonicNs() + backup_pause_ms_ * 1'000'000;
      backup_fault_ =
          ArchiveReporter::FaultLine("cannot take a backup", fetched.status().message());
      Announce(fmt::format("warning: cannot take a backup, trying again in {} s: {}",
                           backup_pause_ms_ / 1000, fetched.status().message()),
               {{"event", "backup_failed"}, {"error", fetched.status().message()}});
      return {};
    }
    const backup::Backup& backup = *fetched;
    backup_fault_.clear();
    backup_pause_ms_ = 0;
    took_backup_ = true;
    KIWI_RETURN_IF_ERROR(writer_.AddBackup(backup));
    KIWI_RETURN_IF_ERROR(Expire());
    Announce(fmt::format("stored a backup index={} {}", backup.index, backup.stamp),
             {{"event", "backup"}, {"index", backup.index}, {"stamp", backup.stamp}});
    return {};
  }

  Status Expire() {
    if (drills_.running.valid()) return {};  // The drill may need the old files.
    return writer_.ExpireBefore(RetainedSinceMs(manifest_.backups, options_, clock_->WallMs()));
  }

  const ArchiverOptions& options_;
  ArchivedShard& shard_;
  backup::Writer& writer_;
  const backup::Manifest& manifest_;
  ArchiveSource& source_;
  ArchiveReporter& reporter_;
  backup::ArchiveState& state_;  // The next report.
  Drills& drills_;
  Clock* const clock_;

  bool accepted_ = false;         // The cluster has answered a fetch for this archive.
  uint64_t connected_index_ = 0;  // The leader's last index at connection time.
  std::string stamp_;        // Identifies the leader's build, feature level and encryption key.
  uint64_t data_bytes_ = 0;  // The memory that the data take in a node.
  WarningFilter warnings_;
  std::optional<int64_t> refused_since_ns_;

  std::future<Result<backup::Backup>> backup_;
  bool took_backup_ = false;
  int64_t backup_pause_ms_ = 0;
  int64_t retry_ns_ = 0;
  std::string backup_fault_;

  int64_t check_ns_ = 0;  // When CheckFiles is due.
  std::string loss_;      // The fault that it has found last.
};

// A writer is useless after an error, so this opens another one when a bucket has failed.
Status ArchiveShard(const ArchiverOptions& options, ArchivedShard* shard, const std::string& dir,
                    Clock* clock) {
  constexpr int64_t kReopenMs = 1000;
  ArchiveSource source(shard, clock);
  ArchiveReporter reporter(backup::AbsoluteLocation(dir), &source, clock);
  Drills drills;
  std::string last_error;
  for (bool has_worked = shard->added(); !shard->stopped(); shard->Sleep(kReopenMs)) {
    // A bucket that was emptied during an outage must not look like a first start.
    const auto writer = backup::Writer::Open(dir, /*must_exist=*/reporter.state().restorable);
    has_worked = has_worked || writer.ok();
    if (writer.ok()) last_error.clear();
    // The destructor waits for a running backup, which must not delay the warning.
    std::optional<Archiver> archiver;
    if (writer.ok())
      archiver.emplace(options, shard, writer->get(), &source, &reporter, &drills, clock);
    Status status = archiver ? archiver->Run() : writer.status();
    if (!status.ok()) reporter.SendFailure(status);
    // Even a missing bucket may return, because some stores deny its existence while they start.
    if (!backup::IsStoreFailure(status) || options.once || !has_worked) return status;
    if (std::exchange(last_error, status.message()) == status.message()) continue;
    PrintEvent(fmt::format("warning: cannot write to {}, trying again: {}", dir, last_error),
               {{"event", "store_failed"}, {"path", dir}, {"error", last_error}});
  }
  return {};
}

// Runs an Archiver for each shard. Not thread-safe.
class ClusterArchiver {
 public:
  // The arguments must outlive this object.
  ClusterArchiver(const ArchiverOptions* options, Clock* clock)
      : options_(*options), clock_(clock) {}
  // Waits for the threads.
  ~ClusterArchiver() {
    for (auto& [id, followed] : followed_) followed.shard->Stop();
  }
  ClusterArchiver(const ClusterArchiver&) = delete;
  ClusterArchiver& operator=(const ClusterArchiver&) = delete;

  Status Run() {
    KIWI_RETURN_IF_ERROR(Begin());
    begun_ = true;
    if (options_.once) return AwaitAll();
    for (;;) {
      runtime::Pause(kSurveyMs * 1ms);
      // Survey first, because the error of a shard that has been removed does not count.
      const Status surveyed = Survey();
      if (!backup::IsStoreFailure(surveyed)) KIWI_RETURN_IF_ERROR(surveyed);
      if (!surveyed.ok()) Warn("cannot begin the archive of a shard, trying again", surveyed);
      KIWI_RETURN_IF_ERROR(Supervise());
    }
  }

 private:
  static constexpr int64_t kSurveyMs = 1000;
  static constexpr int64_t kRestartNs = 10'000'000'000;

  struct Followed {
    std::unique_ptr<ArchivedShard> shard;
    std::string dir;
    int64_t restart_ns = 0;      // When the next thread starts, if `result` has been consumed.
    std::future<Status> result;  // Declared last, because the thread uses `shard`.

    bool running() const { return result.valid() && !IsReady(result); }
    Status Finish() {
      const Status status = result.get();
      return shard->sharded() ? status.WithContext(shards::ShardName(shard->id())) : status;
    }
  };

  // Waits until the cluster answers, and starts the first threads.
  Status Begin() {
    for (;; runtime::Pause(options_.poll_ms * 1ms)) {
      const Result<Topology> topology =
          options_.local ? Topology() : ReadTopology(options_.cluster, clock_);
      if (topology.ok() && topology->sharded()) return Follow(*topology);
      // Continue if SHARD STATUS is refused, because a cluster without shards does not need it.
      const bool answers =
          topology.ok() || (topology.status().code() == StatusCode::kInvalidArgument &&
                            !AwaitsPassword(options_, topology.status()));
      const Result<Value> status =
          answers ? ClusterClient(options_.cluster, clock_).Status(false) : topology.status();
      if (status.ok()) {
        cluster_id_ = (*status)["cluster_id"].text;
        return Start(static_cast<shards::ShardId>((*status)["shard"].number()), options_.cluster);
      }
      const bool awaits_password = AwaitsPassword(options_, status.status());
      const bool refused = status.status().code() == StatusCode::kInvalidArgument;
      if (options_.once || (refused && !awaits_password)) return status.status();
      Warn("cannot fetch entries, trying again", status.status());
      if (awaits_password) runtime::Pause(kLoginPauseMs * 1ms);
    }
  }

  // Restarts the threads of failed shards after a pause. Returns a shard's error only if no other
  // shard is being archived.
  Status Supervise() {
    std::erase_if(followed_, [](const auto& entry) {
      return entry.second.shard->stopped() && !entry.second.running();
    });
    const bool any_running =
        std::ranges::any_of(followed_, [](const auto& entry) { return entry.second.running(); });
    for (auto& [id, followed] : followed_) {
      if (followed.running() || followed.shard->stopped()) continue;
      if (!followed.result.valid()) {
        if (clock_->MonotonicNs() >= followed.restart_ns) Launch(&followed);
        continue;
      }
      Status error = followed.Finish();
      if (!any_running) return error;
      followed.restart_ns = clock_->MonotonicNs() + kRestartNs;
      PrintEvent(fmt::format("warning: a shard is not archived, trying again: {}", error.message()),
                 {{"event", "shard_failed"}, {"shard", id}, {"error", error.message()}});
    }
    return {};
  }

  // Lets every shard catch up, even if another one fails.
  Status AwaitAll() {
    Status first_error;
    const auto running = [](const auto& entry) { return entry.second.result.valid(); };
    while (std::ranges::any_of(followed_, running)) {
      for (auto& [id, followed] : followed_) {
        if (!followed.result.valid()) continue;
        if (const Status status = followed.Finish(); first_error.ok()) first_error = status;
      }
      if (first_error.ok()) first_error = Survey();
    }
    return first_error;
  }

  // Reads the list of shards again. Sends nothing to a cluster without shards, whose replies to
  // RAFT.ARCHIVE FETCH tell when that changes.
  Status Survey() {
    const auto sharded = [](const auto& entry) { return entry.second.shard->sharded(); };
    if (options_.local || std::ranges::none_of(followed_, sharded)) return {};
    // The nodes of shard 1 come first, because they keep the list.
    std::vector<Address> nodes;
    for (const auto& [id, followed] : followed_)
      std::ranges::copy(followed.shard->cluster().nodes, std::back_inserter(nodes));
    std::ranges::copy(options_.cluster.nodes, std::back_inserter(nodes));
    Status why(StatusCode::kUnavailable, "no node lists the shards");
    for (const Address& node : nodes) {
      const Result<Topology> topology = PeekTopology(node, options_.cluster);
      if (topology.ok() && topology->sharded() && topology->cluster_id == cluster_id_)
        return Follow(*topology);
      if (!topology.ok()) why = topology.status();
    }
    Warn("cannot list the shards, so some may not be archived", why);
    return {};
  }

  Status Follow(const Topology& topology) {
    cluster_id_ = topology.cluster_id;
    listed_ = true;
    for (const Shard& shard : topology.shards) {
      const ClusterClientOptions cluster = OptionsFor(shard, options_.cluster);
      if (!followed_.contains(shard.id)) KIWI_RETURN_IF_ERROR(Start(shard.id, cluster));
      followed_.at(shard.id).shard->SetCluster(cluster);
    }
    for (auto& [id, followed] : followed_) {
      if (topology.Find(id) != nullptr || followed.shard->stopped()) continue;
      followed.shard->Stop();
      PrintEvent(
          fmt::format("shard {} has been removed; its archive stays in {}", id, followed.dir),
          {{"event", "removed"}, {"shard", id}, {"path", followed.dir}});
    }
    warnings_.Clear();
    return {};
  }

  Status Start(shards::ShardId id, ClusterClientOptions cluster) {
    KIWI_ASSIGN_OR_RETURN(std::string dir, FolderOf(id));
    cluster.shard = id;
    Followed& followed = followed_[id];
    followed.shard = std::make_unique<ArchivedShard>(id, std::move(cluster), begun_);
    if (listed_) followed.shard->SetSharded();
    followed.dir = std::move(dir);
    Launch(&followed);
    return {};
  }

  void Launch(Followed* followed) {
    followed->result = std::async(std::launch::async, ArchiveShard, std::cref(options_),
                                  followed->shard.get(), followed->dir, clock_);
  }

  // Returns the folder that holds the shard's archive, or else a new one.
  Result<std::string> FolderOf(shards::ShardId id) const {
    KIWI_ASSIGN_OR_RETURN(const auto archives, backup::ListShardArchives(options_.dir));
    const std::string own = backup::ShardArchivePath(options_.dir, id);
    std::string folder = archives.empty() && !listed_ ? options_.dir : own;
    for (const std::string& archive : archives) {
      const auto in_use = [&archive](const auto& entry) { return entry.second.dir == archive; };
      if (std::ranges::any_of(followed_, in_use)) continue;
      Result<backup::Manifest> read = backup::ReadManifest(archive);
      // Damage in a subfolder concerns only its shard, whose thread reports it.
      if (read.status().code() == StatusCode::kCorruption && listed_ && archive != options_.dir)
        continue;
      KIWI_ASSIGN_OR_RETURN(const backup::Manifest manifest, std::move(read));
      if (manifest.generation != 0 && std::to_string(manifest.cluster_id) != cluster_id_) {
        return Status(StatusCode::kMismatch,
                      archive + " belongs to another cluster: archive into a new directory");
      }
      if (manifest.shard == id || archive == own) return archive;
      // A manifest is empty for a moment when a recovery begins a new generation.
      if (manifest.generation == 0 && archive == options_.dir) folder = archive;
    }
    return folder;
  }

  void Warn(const std::string& what, const Status& why) {
    if (!warnings_.IsDue(why, clock_->MonotonicNs())) return;
    PrintEvent(fmt::format("warning: {}: {}", what, why.message()),
               {{"event", "fetch_failed"}, {"error", why.message()}});
  }

  const ArchiverOptions& options_;
  Clock* const clock_;
  std::string cluster_id_;
  bool listed_ = false;  // The cluster has listed its shards.
  bool begun_ = false;   // The threads of the initial shards have been started.
  WarningFilter warnings_;
  std::map<shards::ShardId, Followed> followed_;
};

}  // namespace

Status RunArchiver(const ArchiverOptions& options, Clock* clock) {
  return ClusterArchiver(&options, clock).Run();
}

// --- the command line ---

namespace {

int RunArchiveCommand(ArchiverOptions options, const Globals& globals, const MasterKeys& keys) {
  const Status one = options.local ? AnnounceShard(globals.cluster) : Status();
  if (!one.ok()) return ExitCode(one);
  options.cluster = globals.cluster;
  if (!globals.password_file.empty() && config::CheckRereadable(globals.password_file).ok())
    FollowPasswordFile(globals.password_file, &options.cluster.connect);
  options.keys = keys;
  VolunteerForOomKiller();
  // It is safe to exit immediately, because the archive on disk is consistent at all times.
  for (const int number : {SIGINT, SIGTERM}) std::signal(number, [](int) { _exit(0); });
  return RunOffline([&options] { return RunArchiver(options, &SystemClock()); });
}

}  // namespace

Subcommand ArchiveSubcommand() {
  struct Values {
    ArchiverOptions options;
    storage::KeySource key_source;
  };
  const auto v = std::make_shared<Values>();
  ArchiverOptions& o = v->options;
  const auto duration = [](const char* name, int64_t* seconds, int64_t min_s, const char* help) {
    return Option(name, seconds, "DURATION", help)
        .Duration()
        .Range(min_s, int64_t{36'500} * 86'400);
  };
  return {
      .name = "archive",
      .description = "Archive backups and all later writes for point-in-time recovery",
      .flags =
          {
              Argument("dir", &o.dir, "A local directory, or s3://BUCKET/PREFIX").Required(),
              duration("--backup-every", &o.backup_every_s, 1,
                       "Take a backup this often (default 24h)"),
              duration("--retain", &o.retain_s, 1, "How far back a restore can reach (default 7d)"),
              duration("--drill-every", &o.drill_every_s, 0,
                       "Restore the archive in memory this often (default 24h; 0s: never)"),
              Option("--poll-ms", &o.poll_ms, "MS", "Fetch new entries this often (default 1000)")
                  .Range(1, 3'600'000),
              Switch("--local", &o.local, "Archive only the shard of --node"),
              Switch("--once", &o.once, "Catch up, take a backup if one is due, and exit"),
              KeyFileFlag(&v->key_source),
              KeyCommandFlag(&v->key_source),
          },
      .footer = "docs/guides/backup.md describes the whole procedure.",
      .run =
          [v](const Globals& globals) {
            return WithKeys(v->key_source, [&](const MasterKeys& keys) {
              return RunArchiveCommand(v->options, globals, keys);
            });
          },
  };
}

}  // namespace kiwi::ctl

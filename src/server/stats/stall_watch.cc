#include "server/stats/stall_watch.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/log.h"

namespace kiwi::server {
namespace {

// From here on a write of the log is worth a warning, whatever the latency monitor's threshold is.
constexpr int64_t kSlowWriteNs = 200'000'000;
// A wait of this length counts as a stall.
constexpr int64_t kStallNs = 1'000'000'000;

// Returns why the queued writes do not enter the log, or an empty text if the log is not the cause.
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

void StallWatch::Look(int64_t unix_s) {
  const int64_t write_ns = node_->log_writer().TakeSlowestNs();
  if (latency_->Wants(write_ns)) {
    // Redis's names for the same waits.
    const bool always = node_->log_writer().mode() == raft::FsyncMode::kAlways;
    latency_->Record(always ? "aof-fsync-always" : "aof-write", write_ns, unix_s);
  }
  const int64_t commit_ns = node_->driver().TakeSlowestCommitNs();
  if (has_peers_ && latency_->Wants(commit_ns)) latency_->Record("raft-commit", commit_ns, unix_s);
  WatchDisk(write_ns);
  WatchQueue();
}

void StallWatch::WatchDisk(int64_t write_ns) {
  // A sync that hangs is told of before it returns.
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

}  // namespace kiwi::server

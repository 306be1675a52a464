#include "cluster/membership/health_check.h"

#include <algorithm>
#include <chrono>
#include <utility>

#include "base/coding.h"
#include "cluster/membership/impl.h"
#include "cluster/membership/peer_router.h"
#include "request/admission.h"
#include "request/engine.h"

namespace kiwi::membership {
namespace {

constexpr int64_t kFreshNs = 1000 * kNsPerMs;  // An answered probe is valid for this long.
constexpr int64_t kProbeIntervalNs = 250 * kNsPerMs;
// How long to wait for probes. Load balancers time out after a second.
constexpr int64_t kWaitNs = 500 * kNsPerMs;
constexpr int64_t kReadyWaitNs = 50 * kNsPerMs;
// Waiting threads must poll, because they are not notified when the leader's lease is renewed.
constexpr int64_t kPollIntervalNs = 5 * kNsPerMs;
constexpr int64_t kStuckSyncNs = 2000 * kNsPerMs;
constexpr int64_t kStuckCommitNs = 2000 * kNsPerMs;
// This timeout is long because a script may legitimately run for seconds.
constexpr int64_t kStuckApplyMs = 10'000;

}  // namespace

// A linearizable read that records its success in ProbeResults. It deletes itself when it is
// answered.
class HealthCheck::ReadProbe final : public raft::ReadWaiter {
 public:
  static void Start(raft::Node& node, std::shared_ptr<ProbeResults> results, int64_t now_ns) {
    node.AwaitRead(std::unique_ptr<ReadProbe>(new ReadProbe(std::move(results), now_ns)).release());
  }
  void ReadReady(raft::ReadProof) override {
    const std::unique_ptr<ReadProbe> self(this);
    MutexLock lock(results_->mu);
    results_->read_ns = std::max(results_->read_ns, asked_ns_);
    results_->changed.NotifyAll();
  }
  void ReadRefused() override { const std::unique_ptr<ReadProbe> self(this); }

 private:
  ReadProbe(std::shared_ptr<ProbeResults> results, int64_t now_ns)
      : results_(std::move(results)), asked_ns_(now_ns) {}

  const std::shared_ptr<ProbeResults> results_;
  const int64_t asked_ns_;
};

std::string HealthCheck::FindLocalFault() const {
  const raft::Node& node = local_.node();
  if (local_.draining()) return "shutting down";
  if (std::string why = node.poison().Explain(); !why.empty()) return "waiting: " + why;
  if (!local_.gate->open()) return local_.gate->condition().ToString();
  if (local_.engine->disk().repairing() && node.leader() == raft::kNoNode) {
    return "this node has lost data on its disk, and waits for a majority of intact members to "
           "elect a leader that repairs it";
  }
  if (local_.engine->snapshots().disputed()) return "a divergence alarm refuses writes";
  // Low disk space alone is not a fault: the node must stay in service, so that clients can delete
  // keys.
  if (node.storage_failed()) return "the Raft log cannot be written: " + node.storage_error();
  if (const int64_t age_ns = node.log_writer().sync_age_ns(); age_ns > kStuckSyncNs) {
    return "the disk of the Raft log has not finished a write for " +
           std::to_string(age_ns / kNsPerMs) + " ms";
  }
  if (const auto stall = local_.engine->applier().watch().stall();
      stall && stall->ms > kStuckApplyMs) {
    return "a command has held up all writes for " + std::to_string(stall->ms) +
           " ms: " + stall->command;
  }
  return node.is_leader() ? FindStuckCommit() : std::string();
}

void HealthCheck::ObserveCommits(const raft::NodeStatus& status) {
  const raft::LogIndex stalled = status.commit_index < status.last_index ? status.commit_index : 0;
  MutexLock lock(mu_);
  if (std::exchange(stalled_commit_, stalled) != stalled)
    stalled_since_ns_ = local_.clock->MonotonicNs();
}

// Describes a stalled commit, or returns "". This catches followers that answer heartbeats but
// cannot store entries.
std::string HealthCheck::FindStuckCommit() const {
  const raft::LogIndex commit_index = local_.node().GetStatus().commit_index;
  const int64_t now_ns = local_.clock->MonotonicNs();
  MutexLock lock(mu_);
  if (stalled_commit_ == 0 || stalled_commit_ != commit_index) return {};
  if (now_ns - stalled_since_ns_ <= kStuckCommitNs) return {};
  return "no majority of the members has stored a write for " +
         std::to_string((now_ns - stalled_since_ns_) / kNsPerMs) + " ms";
}

std::string HealthCheck::FindFault() {
  if (std::string fault = FindLocalFault(); !fault.empty()) return fault;
  raft::Node& node = local_.node();
  const raft::NodeId leader = node.leader();
  if (leader == raft::kNoNode) return "no leader is known";
  const bool leads = leader == node.id();
  if (leads && node.ReadAllowed()) return {};
  const int64_t now_ns = local_.clock->MonotonicNs();
  SendProbes(now_ns, leader);

  const int64_t fresh_ns = now_ns - kFreshNs;
  ProbeResults& results = *results_;
  MutexLock lock(results.mu);
  while (true) {
    const bool read = results.read_ns >= fresh_ns || (leads && node.ReadAllowed());
    const bool write = leads || (results.write_ns >= fresh_ns && results.write_leader == leader);
    if (read && write) break;
    if (local_.clock->MonotonicNs() - now_ns < kWaitNs) {
      results.changed.WaitFor(results.mu, std::chrono::nanoseconds(kPollIntervalNs));
      continue;
    }
    if (leads) return "this node leads, but no majority of the members answers it";
    return read ? "writes through this node do not reach the leader, " + Named(leader)
                : "the leader, " + Named(leader) + ", does not answer, or this node lags behind it";
  }
  if (leads || results.write_fault.empty()) return {};
  return "the leader, " + Named(leader) + ", cannot accept writes: " + results.write_fault;
}

// Returns true if this node is a voter, or a learner that will not be promoted because the cluster
// has enough voters.
bool HealthCheck::HasFinalRole() const {
  raft::Node& node = local_.node();
  if (node.driver().log_maybe_truncated()) return false;
  const std::vector<raft::NodeId> voters = node.membership().voters;
  if (std::ranges::binary_search(voters, node.id())) return true;
  const size_t voters_max = local_.cluster != nullptr ? local_.cluster->voters_max() : 0;
  return voters_max != 0 && voters.size() >= voters_max;
}

bool HealthCheck::IsReady() {
  raft::Node& node = local_.node();
  const raft::NodeId leader = node.leader();
  const int64_t now_ns = local_.clock->MonotonicNs();
  if (leader == raft::kNoNode || !HasFinalRole() || !FindLocalFault().empty()) {
    unready_ns_ = now_ns;
    return false;
  }
  // A linearizable read since the last fault proves that this node has caught up.
  ProbeResults& results = *results_;
  {
    MutexLock lock(results.mu);
    if (results.read_ns > unready_ns_) return true;
  }
  if (!SendProbes(now_ns, leader)) return false;
  MutexLock lock(results.mu);
  while (results.read_ns <= unready_ns_ && local_.clock->MonotonicNs() - now_ns < kReadyWaitNs) {
    results.changed.WaitFor(results.mu, std::chrono::nanoseconds(kPollIntervalNs));
  }
  return results.read_ns > unready_ns_;
}

bool HealthCheck::SendProbes(int64_t now_ns, raft::NodeId leader) {
  {
    MutexLock lock(mu_);
    if (asked_ns_ != kNever && now_ns - asked_ns_ < kProbeIntervalNs) return false;
    asked_ns_ = now_ns;
  }
  raft::Node& node = local_.node();
  ReadProbe::Start(node, results_, now_ns);
  if (leader == node.id() || local_.cluster == nullptr) return true;
  std::string question;
  PutFixed(&question, now_ns);
  // If the request cannot be sent, FindFault reports the missing answer.
  (void)local_.cluster->transport().SendService(leader, kHealthKind, std::move(question));
  return true;
}

std::string HealthCheck::Answer(std::string_view question) const {
  std::string answer(question.substr(0, sizeof(int64_t)));
  answer += local_.node().is_leader() ? FindLocalFault() : "it is no longer the leader";
  return answer;
}

void HealthCheck::OnAnswer(raft::NodeId from, std::string_view answer) {
  int64_t asked_ns = 0;
  if (!GetFixed(&answer, &asked_ns)) return;
  MutexLock lock(results_->mu);
  if (asked_ns <= results_->write_ns) return;
  results_->write_ns = asked_ns;
  results_->write_leader = from;
  results_->write_fault = answer;
  results_->changed.NotifyAll();
}

}  // namespace kiwi::membership

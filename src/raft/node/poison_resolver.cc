#include "raft/node/poison_resolver.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/log.h"

namespace kiwi::raft {
namespace {

constexpr int64_t kReportIntervalNs = 50'000'000;
constexpr int64_t kReportLifeNs = 2'000'000'000;

// Returns how long a node waits after so many kills in one record: 2 s after the second, and twice
// as long after each further one, up to about four minutes.
int64_t BackOffNs(uint32_t kills) { return int64_t{500'000'000} << std::min(kills, 9u); }

// Returns true if this node leads, and has applied or skipped every entry of its log. It has then
// committed an entry of its term, knows all memberships, and has no skip entry pending.
bool LeadsAndHasSeenAll(const Core& core) {
  return core.role() == Role::kLeader && core.applied_index() == core.last_index();
}

}  // namespace

void PoisonResolver::Publish(const PoisonTracker& tracker, bool mark_stored) {
  MutexLock lock(mu_);
  hold_ = tracker.hold();
  if (hold_ && retry_at_ns_ == 0) retry_at_ns_ = clock_->MonotonicNs() + BackOffNs(hold_->kills);
  report_ = tracker.report();
  report_.disk_id = options_.disk_id;
  report_.promise = report_.promise && mark_stored;
  poison_skip_index_ = tracker.poison_skip_index();
  if (holds_.exchange(hold_.has_value()) && !hold_)
    KIWI_LOG(kInfo, "this node applies commands again applied={}", applied_->index());
}

PoisonReport PoisonResolver::OwnReport() const {
  return report_.WithApplied(applied_->index(), poison_skip_index_);
}

std::map<NodeId, PoisonReport> PoisonResolver::FreshReports() const {
  std::map<NodeId, PoisonReport> reports = {{options_.core.id, OwnReport()}};
  const int64_t now_ns = clock_->MonotonicNs();
  for (const auto& [id, heard] : heard_) {
    if (now_ns - heard.at_ns < kReportLifeNs) reports.emplace(id, heard.report);
  }
  return reports;
}

void PoisonResolver::OnReport(NodeId from, const PoisonReport& report) {
  MutexLock lock(mu_);
  if (hold_) {
    heard_[from] = {.report = report, .at_ns = clock_->MonotonicNs()};
  } else if (report.holds()) {
    peers_->SendPoisonReport(from, OwnReport());
  }
}

void PoisonResolver::Tick() {
  if (!holds() || clock_->MonotonicNs() < next_tick_ns_) return;
  next_tick_ns_ = clock_->MonotonicNs() + kReportIntervalNs;
  driver_->Update([this](Core& core) { Resolve(core); });
}

void PoisonResolver::Resolve(Core& core) {
  MutexLock lock(mu_);
  if (!hold_) return;
  for (const Member& member : core.membership().members) {
    if (peers_ != nullptr && member.id != core.id())
      peers_->SendPoisonReport(member.id, OwnReport());
  }
  const std::map<NodeId, PoisonReport> reports = FreshReports();
  const PoisonVerdict verdict = JudgePoison(core.id(), *hold_, core.membership(), reports);
  const auto leader = reports.find(core.leader());
  // A node that has asked for a snapshot receives no further entries. Treat it as having seen the
  // whole log; otherwise it would withdraw its snapshot request as soon as the leader applied more
  // entries.
  const LogIndex seen = needs_snapshot_ ? kNoLimit : core.applied_index();
  needs_snapshot_ = leader != reports.end() && NeedsSnapshot(*hold_, seen, leader->second);
  if (std::exchange(obstacle_, verdict.obstacle) != obstacle_ && !obstacle_.empty()) {
    KIWI_LOG(kWarn, "cannot skip the poison record position={} reason=\"{}\"",
             hold_->position.ToString(), obstacle_);
  }
  waits_ = LeadsAndHasSeenAll(core) && !verdict.obstacle.empty();
  // Transfer the leadership to a voter that has got past the poison record. Some of those voters
  // may be unable to campaign, so try them in turn, with a pause between attempts.
  if (core.role() == Role::kLeader && !verdict.ahead.empty() &&
      clock_->MonotonicNs() >= next_handover_ns_) {
    next_handover_ns_ = clock_->MonotonicNs() + options_.isolated_after_ns();
    (void)core.TransferLeadership(verdict.ahead[handovers_++ % verdict.ahead.size()]);
  }
  if (!LeadsAndHasSeenAll(core) || !verdict.obstacle.empty()) return;
  if (core.Propose(MakePoisonSkip(hold_->position, /*drops_later=*/true)).ok()) {
    KIWI_LOG(kWarn, "skipping a poison record that no member has finished position={} command={}",
             hold_->position.ToString(), hold_->record.command);
  }
}

Status PoisonResolver::ProposeWithConsent(Core& core, RecordPosition position) {
  MutexLock lock(mu_);
  if (!hold_ || report_.stuck != position || position.index == 0)
    return {StatusCode::kInvalidArgument, "this node is not stuck at " + position.ToString()};
  if (core.role() != Role::kLeader) return {StatusCode::kNotLeader, "this node does not lead"};
  if (!LeadsAndHasSeenAll(core)) return {StatusCode::kBusy, "entries wait for their commit"};
  const PoisonVerdict verdict = JudgePoison(core.id(), *hold_, core.membership(), FreshReports());
  if (!verdict.ahead.empty()) {
    return {StatusCode::kInvalidArgument,
            verdict.obstacle + ", so the record is no poison; that node will lead"};
  }
  if (retry_taken_) return {StatusCode::kBusy, "this node restarts to try the record again"};
  KIWI_RETURN_IF_ERROR(core.Propose(MakePoisonSkip(position)).status());
  retry_at_ns_ = std::max(retry_at_ns_, clock_->MonotonicNs() + options_.outcome_wait_ns());
  KIWI_LOG(kWarn,
           "skipping a poison record with an operator's consent position={} command={} risk=\"{}\"",
           position.ToString(), hold_->record.command, verdict.obstacle);
  return {};
}

Status PoisonResolver::SkipPoison(RecordPosition position) {
  Status status;
  driver_->Update([&](Core& core) { status = ProposeWithConsent(core, position); });
  KIWI_RETURN_IF_ERROR(status);
  runtime_.After(options_.outcome_wait_ns() * 1ns)
      .Poll([this] { return StuckAt().empty() || driver_->stopping(); }, {1ms, 10ms});
  if (StuckAt().empty()) return {};
  return {StatusCode::kUnknownOutcome, "the skip entry is not committed yet; see RAFT.STATUS"};
}

bool PoisonResolver::TakeRetry() {
  if (!holds() || needs_snapshot()) return false;
  MutexLock lock(mu_);
  if (!report_.retries || clock_->MonotonicNs() < retry_at_ns_ || std::exchange(retry_taken_, true))
    return false;
  KIWI_LOG(kWarn, "restarting to retry the record in which this node was killed position={}",
           report_.stuck.ToString());
  return true;
}

std::string PoisonResolver::StuckAt() const {
  MutexLock lock(mu_);
  return report_.stuck.index == 0 ? "" : report_.stuck.ToString();
}

std::string PoisonResolver::Explain() const {
  MutexLock lock(mu_);
  if (!hold_) return {};
  if (report_.stuck.index == 0)
    return "this node has executed a poison record that its cluster has skipped, and waits for a "
           "snapshot";
  const std::string& command = hold_->record.command;
  const std::string stuck = "this node is stuck at the record " + report_.stuck.ToString() +
                            (command.empty() ? "" : " (" + command + ")");
  if (report_.retries) {
    const int64_t wait_s =
        std::max<int64_t>(retry_at_ns_ - clock_->MonotonicNs(), 0) / 1'000'000'000;
    return fmt::format("{}, in which it was killed {} times. It {}", stuck, hold_->kills,
                       needs_snapshot() ? "waits for a snapshot from the leader"
                                        : fmt::format("tries again by itself in {} s", wait_s + 1));
  }
  return stuck + ", in which it has failed repeatedly" +
         (obstacle_.empty()
              ? ""
              : ". The cluster does not skip it automatically, because " + obstacle_) +
         (report_.promise ? "" : ". Restart this node to try the record again");
}

}  // namespace kiwi::raft

#include "raft/node/poison_tracker.h"

#include <algorithm>

#include "raft/core/message.h"
#include "raft/core/quorum.h"

namespace kiwi::raft {
namespace {

// A node counts as stuck after this many failures, or this many kills. One is not enough, because
// the record may not have caused it.
constexpr uint32_t kAttemptsMax = 2;

// Returns true if the entry may remove a member or replace its disk: a kRemove or kAddLearner step,
// or the end of a joint configuration.
bool MayDropDisk(const Entry& entry) {
  if (entry.type != EntryType::kConfChange) return false;
  const Result<ConfChange> change = DecodeConfChange(entry.bytes());
  return !change.ok() || change->steps.empty() ||
         std::ranges::any_of(change->steps, [](const ConfChangeStep& step) {
           return step.type == ConfChangeType::kRemove || step.type == ConfChangeType::kAddLearner;
         });
}

bool IsAhead(const PoisonReport& other, const PoisonReport& own, const Hold& hold) {
  if (other.executed_poison) return false;
  if (own.stuck.index == 0) return true;
  return other.applied >= hold.position.index || other.stuck > hold.position;
}

// Returns why this member's report prevents skipping the record, or "" if it does not. `report` is
// null if the member has not reported.
std::string_view FindGap(const PoisonReport* report, const PoisonReport& own, const Hold& hold) {
  if (report == nullptr) return "does not answer";
  if (IsAhead(*report, own, hold)) return "has got past it";
  if (report->stuck != own.stuck || report->term != own.term) return "has not failed in it";
  if (report->retries) return "was killed in it, and will try it again";
  if (report->promise) return "";
  return "cannot prove that it has never finished it";
}

}  // namespace

ApplyMark MarkRule::End(RecordPosition position, Term term, Ending ending) const {
  ApplyMark mark = idle;
  mark.position = position;
  mark.term = term;
  if (ending == Ending::kFailure) {
    // A failure before the last run's record is a repeat too, because memory may run out at a
    // different record each time.
    mark.failures = position <= last_run.position ? last_run.failures + 1 : 1;
    mark.stuck = mark.failures >= kAttemptsMax;
  } else {
    const bool again = position == last_run.position;
    mark.failures = again ? last_run.failures : 0;
    if (ending != Ending::kStop) mark.kills = again ? last_run.kills + 1 : 1;
    mark.stuck = mark.kills >= kAttemptsMax;
  }
  if (ending != Ending::kTracedKill) mark.bound = std::max(bound, position);
  return mark;
}

bool MarkRule::Finish(RecordPosition position) {
  if (position < bound) return false;
  idle.bound = kNoBound;
  return true;
}

ApplyMark MarkRule::Stop(LogIndex last) const {
  ApplyMark mark = idle;
  if (!mark.promises()) mark.bound = std::max(bound, {.index = last + 1});
  return mark;
}

PoisonReport PoisonReport::WithApplied(LogIndex index, LogIndex poison_skip_index) const {
  PoisonReport report = *this;
  if (!holds() && index >= poison_skip_index) report.applied = index;
  return report;
}

PoisonVerdict JudgePoison(NodeId self, const Hold& hold, const Membership& membership,
                          const std::map<NodeId, PoisonReport>& reports) {
  const PoisonReport& own = reports.at(self);
  PoisonVerdict verdict;
  for (const auto* const ids :
       {&membership.voters, &membership.voters_outgoing, &membership.learners}) {
    for (const NodeId id : *ids) {
      const Member* const member = membership.Find(id);
      const auto found = reports.find(id);
      const PoisonReport* report = found == reports.end() ? nullptr : &found->second;
      // Ignore a report from a replaced disk: the member cannot know which records its old disk has
      // finished.
      if (report != nullptr && id != self && member != nullptr && member->disk_id != 0 &&
          member->disk_id != report->disk_id) {
        report = nullptr;
      }
      const bool ahead =
          report != nullptr && IsVoter(membership, id) && IsAhead(*report, own, hold);
      if (ahead) verdict.ahead.push_back(id);
      const std::string_view gap = FindGap(report, own, hold);
      if (!gap.empty() && (verdict.obstacle.empty() || ahead))
        verdict.obstacle = membership.NameOf(id) + " " + std::string(gap);
    }
  }
  if (own.stuck.index == 0)
    verdict.obstacle = "this node has executed a poison record that the cluster has skipped";
  if (!verdict.obstacle.empty()) return verdict;
  if (hold.record.command.empty()) {
    verdict.obstacle = "no leader has confirmed its entry yet";
  } else if (hold.record.internal) {
    verdict.obstacle = "the server itself has logged it";
  } else if (hold.disk_left) {
    verdict.obstacle = "a member that has left since may have finished it";
  }
  return verdict;
}

// The follower asks for a snapshot only after it has seen every entry that the leader has applied,
// because one of those may be the poison record's skip entry.
bool NeedsSnapshot(const Hold& hold, LogIndex seen, const PoisonReport& leader) {
  return leader.applied >= hold.position.index && seen >= leader.applied;
}

PoisonTracker::PoisonTracker(const ApplyMark& last_run, LogIndex applied)
    : last_run_(last_run),
      mark_bound_(last_run.bound),
      seen_index_(applied),
      poison_skip_index_(last_run.poison_skip_index),
      poison_skip_term_(last_run.poison_skip_term),
      stuck_(last_run.stuck && last_run.position.index > applied) {}

MarkRule PoisonTracker::rule(LogIndex applied) const {
  RecordPosition bound = mark_bound_;
  if (committed_before_start_ < bound.index) bound = {.index = committed_before_start_ + 1};
  MarkRule rule{.idle = stuck_ ? last_run_ : ApplyMark(), .last_run = last_run_, .bound = bound};
  // The next run stays stuck only if this node has promised. Otherwise a restart retries the
  // record, perhaps with more memory.
  if (!rule.idle.promises()) {
    rule.idle.stuck = false;
    rule.idle.bound = applied < bound.index ? bound : kNoBound;
  }
  rule.idle.poison_skip_index = poison_skip_index_;
  rule.idle.poison_skip_term = poison_skip_term_;
  return rule;
}

bool PoisonTracker::OnCommitted(const Entry& entry, LogIndex applied) {
  seen_index_ = entry.index;
  seen_term_ = entry.term;
  if (const std::optional<PoisonSkip> skip = ReadPoisonSkip(entry)) [[unlikely]] {
    OnPoisonSkip(entry, skip->position, applied);
    return true;
  }
  if (!stuck_) [[likely]]
    return false;
  const LogIndex index = last_run_.position.index;
  if (entry.index > index) return MayDropDisk(entry) && !std::exchange(disk_left_, true);
  // Stay stuck only while the log can still contain the marked entry. That entry may be gone if an
  // operator has accepted a loss of entries.
  stuck_ = entry.index == index ? entry.term == last_run_.term : entry.term <= last_run_.term;
  return !stuck_ || entry.index == index;
}

void PoisonTracker::OnPoisonSkip(const Entry& entry, RecordPosition position, LogIndex applied) {
  if (position == last_run_.position) stuck_ = false;
  if (position.index <= applied) executed_poison_ = true;
  const bool pending = first_skipped_ != 0 && applied < poison_skip_index_;
  first_skipped_ = pending ? std::min(first_skipped_, position.index) : position.index;
  if (LooksAhead()) return;
  poison_skip_index_ = entry.index;
  poison_skip_term_ = entry.term;
}

void PoisonTracker::OnSnapshot(const SnapshotMeta& meta) {
  seen_index_ = meta.index;
  seen_term_ = meta.term;
  executed_poison_ = false;
  if (meta.index >= last_run_.position.index) stuck_ = false;
}

void PoisonTracker::OnRemoved() { removed_ = true; }

bool PoisonTracker::MayCheckpoint(LogIndex applied) const {
  return first_skipped_ == 0 || applied < first_skipped_ || applied >= poison_skip_index_;
}

std::optional<Hold> PoisonTracker::hold() const {
  if (stuck_)
    return Hold{.position = last_run_.position,
                .record = record_,
                .disk_left = disk_left_,
                .kills = last_run_.kills};
  if (executed_poison_) return Hold{.position = {.index = poison_skip_index_}, .record = {}};
  return std::nullopt;
}

PoisonReport PoisonTracker::report() const {
  if (!stuck_) return {.stuck = {}, .executed_poison = executed_poison_};
  return {.stuck = last_run_.position,
          .term = last_run_.term,
          .promise = last_run_.promises(),
          .executed_poison = executed_poison_,
          .retries = last_run_.kills != 0};
}

}  // namespace kiwi::raft

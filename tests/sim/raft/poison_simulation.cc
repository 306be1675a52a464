#include "sim/raft/poison_simulation.h"

#include <algorithm>
#include <map>
#include <set>
#include <vector>

#include "base/random.h"
#include "raft/core/message.h"
#include "raft/node/poison_tracker.h"
#include "sim/raft/violation.h"

namespace kiwi::sim {
namespace {

using raft::Ending;
using raft::RecordPosition;

class PoisonSimulation {
 public:
  PoisonSimulation(uint64_t seed, PoisonCounts* counts) : random_(seed), counts_(*counts) {
    nodes_.resize(1 + random_.Below(4));
    for (size_t i = 0; i < nodes_.size(); ++i) {
      nodes_[i].id = i + 1;
      const bool learner = i > 0 && random_.OneIn(4);
      (learner ? membership_.learners : membership_.voters).push_back(i + 1);
      membership_.members.emplace_back().id = i + 1;
    }
    for (uint64_t& rarity : rarities_) rarity = random_.OneIn(2) ? 40 : 4000;
    harmless_ = random_.OneIn(6);
  }

  void Run() {
    for (int i = 0; i < 3000; ++i) Step();
    healing_ = true;
    for (int i = 0; !Healed(); ++i) {
      if (i == 200'000) throw Violation("poison: the healed cluster does not continue");
      Step();
    }
  }

 private:
  enum Fault : uint8_t { kKill, kLoseLog, kRemove, kConsent, kFaults };
  // How a record behaves on a node: `percent` is its chance to fail. A silent record gets the
  // process killed instead. A node may be killed or stopped in any slow record.
  struct Nature {
    uint64_t percent = 0;
    raft::NodeId immune = raft::kNoNode;
    bool silent = false;
    bool slow = false;
  };
  struct LogEntry {
    raft::Entry entry;
    std::vector<Nature> records;
    raft::NodeId removed = raft::kNoNode;
  };
  struct State {
    raft::LogIndex applied = 0;
    std::set<RecordPosition> skipped;
    raft::LogIndex drop_end = 0;
  };
  struct Node {
    raft::NodeId id = raft::kNoNode;
    bool up = false;
    bool retired = false;
    // State that survives a restart.
    raft::LogIndex last_index = 0;
    bool recovering = false;  // The log may lack entries that the node has applied.
    raft::ApplyMark mark;
    State checkpoint;
    // State that a restart clears.
    raft::PoisonTracker tracker;
    raft::MarkRule rule;
    raft::LogIndex last_applied = 0;  // The last entry that this run has applied itself.
    State state;
    std::map<RecordPosition, raft::PoisonSkip> to_skip;
    std::map<raft::NodeId, raft::PoisonReport> reports;
  };

  bool Happens(Fault fault) { return !healing_ && random_.OneIn(rarities_[fault]); }
  bool BackOffEnds(const Node& node) { return random_.OneIn(10u << std::min(node.mark.kills, 7u)); }
  const LogEntry& At(raft::LogIndex index) const { return log_[index - 1]; }
  bool IsMember(const Node& node) const { return membership_.HasRole(node.id); }
  bool IsVoter(raft::NodeId id) const { return std::ranges::count(membership_.voters, id) != 0; }

  void Step() {
    Node& node = nodes_[random_.Below(nodes_.size())];
    if (!node.up) {
      if (!node.retired && random_.OneIn(4)) Start(node);
      return;
    }
    if (Happens(kKill)) return random_.OneIn(2) ? Stop(node) : StopInOrder(node);
    if (node.tracker.report().retries && BackOffEnds(node)) return StopInOrder(node);
    if (Happens(kLoseLog)) return LoseLog(node);
    if (leader_ == nullptr) return Elect(node);
    if (&node == leader_ && random_.OneIn(3)) return Lead();
    if (random_.OneIn(4)) return Replicate(node);
    if (random_.OneIn(4)) return Report(node);
    if (random_.OneIn(8)) return Checkpoint(node);
    Apply(node);
    // Reading the log is much faster than a restart. At one entry for each step, a record that
    // fails only at times would get too few retries within the steps that healing may take.
    while (healing_ && node.up && !node.tracker.may_apply() &&
           node.tracker.seen() < std::min(commit_, node.last_index)) {
      Apply(node);
    }
  }

  // --- Nodes ---

  void Start(Node& node) {
    node.up = true;
    node.state = node.checkpoint;
    node.last_applied = 0;
    node.to_skip.clear();
    node.reports.clear();
    node.tracker = raft::PoisonTracker(node.mark, node.state.applied);
    if (node.recovering) node.tracker.DistrustMark();
    StoreMark(node);
  }

  static void StoreMark(Node& node) {
    node.rule = node.tracker.rule(node.state.applied);
    node.mark = node.rule.idle;
  }

  void StopInOrder(Node& node) {
    node.mark = node.rule.Stop(node.last_applied);
    Stop(node);
  }

  void Stop(Node& node) {
    node.up = false;
    node.retired = !IsMember(node);
    if (leader_ == &node) leader_ = nullptr;
  }

  // One node at a time may lose entries, so that a leader with all committed ones remains.
  void LoseLog(Node& node) {
    const auto complete = [](const Node& other) { return !other.recovering; };
    const auto witness = [&](const Node& other) {
      return &other != &node && IsVoter(other.id) && other.last_index >= commit_;
    };
    if (removal_ != 0 || !std::ranges::all_of(nodes_, complete) ||
        std::ranges::none_of(nodes_, witness)) {
      return;
    }
    Stop(node);
    node.recovering = true;
    node.last_index = node.checkpoint.applied;
  }

  void Checkpoint(Node& node) {
    if (node.tracker.MayCheckpoint(node.state.applied)) node.checkpoint = node.state;
  }

  // Does what ApplyScheduler does with one entry.
  void Apply(Node& node) {
    raft::PoisonTracker& tracker = node.tracker;
    if (!tracker.may_apply() || node.state.applied == tracker.seen()) {
      if (tracker.seen() >= std::min(commit_, node.last_index)) return;
      const LogEntry& next = At(tracker.seen() + 1);
      if (next.removed == node.id) tracker.OnRemoved();
      if (tracker.OnCommitted(next.entry, node.state.applied)) StoreMark(node);
      if (const auto skip = raft::ReadPoisonSkip(next.entry)) {
        node.to_skip[skip->position] = *skip;
        counts_.executed_poison += tracker.report().executed_poison;
        if (skip->position.index <= node.state.applied &&
            node.state.skipped.contains(skip->position))
          throw Violation(
              "poison: a node that has skipped a record reports that it has executed it");
      }
      if (tracker.report().stuck.index == next.entry.index) tracker.SetRecord({.command = "set"});
      if (!tracker.may_apply()) return;
    }
    const LogEntry& next = At(node.state.applied + 1);
    for (uint64_t i = 0; i < next.records.size(); ++i) {
      if (!ApplyRecord(node, {.index = next.entry.index, .record = i})) return Stop(node);
    }
    node.last_applied = node.state.applied = next.entry.index;
    const auto skip = raft::ReadPoisonSkip(next.entry);
    if (skip && !node.state.skipped.contains(skip->position))
      throw Violation("poison: a node serves the effect of a skipped record");
  }

  // Returns false if the run ends in the record.
  bool ApplyRecord(Node& node, RecordPosition position) {
    if (const auto skip = node.to_skip.find(position); skip != node.to_skip.end()) {
      node.state.skipped.insert(position);
      node.state.drop_end = std::max(node.state.drop_end, skip->second.drop_end);
      return true;
    }
    if (position.index < node.state.drop_end) return true;
    const Nature& nature = At(position.index).records[position.record];
    const bool fails = node.id != nature.immune && random_.Below(100) < nature.percent;
    const auto end = [&](Ending ending) {
      node.mark = node.rule.End(position, At(position.index).entry.term, ending);
      return false;
    };
    if (fails && !nature.silent) return end(Ending::kFailure);
    if (fails) return end(random_.OneIn(2) ? Ending::kKill : Ending::kTracedKill);
    const bool interrupted = nature.slow && !healing_ && random_.OneIn(2);
    if (interrupted && !random_.OneIn(3))
      return end(random_.OneIn(3) ? Ending::kStop : Ending::kKill);

    if (node.rule.Finish(position)) node.mark = node.rule.idle;
    finished_.insert(position);
    if (proven_.contains(position))
      throw Violation("poison: a node finishes a record that is skipped without consent");
    // A kill may come before the mark of a traced record is cleared.
    return !interrupted || end(Ending::kTracedKill);
  }

  static raft::PoisonReport ReportOf(const Node& node) {
    return node.tracker.report().WithApplied(node.state.applied, node.tracker.poison_skip_index());
  }

  // A report stays with its receiver, whatever happens to the sender.
  void Report(Node& node) {
    for (Node& other : nodes_) {
      if (other.up && random_.OneIn(2)) other.reports[node.id] = ReportOf(node);
    }
    const std::optional<raft::Hold> hold = node.tracker.hold();
    if (!hold || !raft::NeedsSnapshot(*hold, node.tracker.seen(), ReportOf(*leader_)) ||
        leader_->state.applied < node.tracker.seen()) {
      return;
    }
    ++counts_.repaired;
    node.checkpoint = node.state = leader_->state;
    node.tracker.OnSnapshot(
        {.index = node.state.applied, .term = At(node.state.applied).entry.term, .membership = {}});
    StoreMark(node);
  }

  // --- Raft ---

  void Elect(Node& node) {
    if (!IsVoter(node.id) || node.recovering || node.last_index < commit_) return;
    log_.resize(node.last_index);
    for (Node& other : nodes_) other.last_index = std::min(other.last_index, node.last_index);
    if (removal_ > log_.size()) removal_ = 0;
    leader_ = &node;
    ++term_;
    Append({});
  }

  void Append(LogEntry next) {
    next.entry.term = term_;
    next.entry.index = leader_->last_index = log_.size() + 1;
    log_.push_back(std::move(next));
  }

  // A removed node keeps receiving entries, as it does until the leader has applied its removal.
  void Replicate(Node& node) {
    if (!IsMember(node) && random_.OneIn(8)) return Stop(node);
    node.last_index = log_.size();
    if (random_.OneIn(10)) node.recovering = false;
    const auto holds_all = [this](raft::NodeId id) {
      return nodes_[id - 1].last_index == log_.size();
    };
    const auto holders = static_cast<size_t>(std::ranges::count_if(membership_.voters, holds_all));
    if (2 * holders <= membership_.voters.size()) return;
    commit_ = log_.size();
    if (node.tracker.committed_before_start() == raft::kNoBound.index) {  // Its first read.
      node.tracker.OnCommittedBeforeStart(commit_);
      StoreMark(node);
    }
    if (removal_ == 0) return;
    const raft::NodeId removed = At(std::exchange(removal_, 0)).removed;
    std::erase(membership_.voters, removed);
    std::erase(membership_.learners, removed);
    if (leader_->id == removed) leader_ = nullptr;
  }

  void Lead() {
    const std::optional<raft::Hold> hold = leader_->tracker.hold();
    if (Happens(kRemove)) return RemoveMember();
    if (hold) return Resolve(*hold);
    const raft::LogIndex applied = leader_->state.applied;
    if (healing_ || applied == 0 || At(applied).entry.term != term_) return;
    LogEntry next;
    next.records.resize(1 + random_.Below(2));
    for (Nature& nature : next.records) {
      nature.slow = random_.OneIn(8);
      if (harmless_ || !random_.OneIn(6)) continue;
      nature = {.percent = random_.OneIn(2) ? 100u : 70u,
                .immune = random_.OneIn(3) ? 1 + random_.Below(nodes_.size()) : raft::kNoNode,
                .silent = random_.OneIn(6),
                .slow = random_.OneIn(2)};
    }
    if (removal_ != 0 && !harmless_)
      next.records.back() = {.percent = 100, .immune = At(removal_).removed};
    Append(std::move(next));
  }

  void RemoveMember() {
    const Node& node = nodes_[random_.Below(nodes_.size())];
    const auto complete = [](const Node& other) { return !other.recovering; };
    if (removal_ != 0 || &node == leader_ || !IsMember(node) ||
        !std::ranges::all_of(nodes_, complete)) {
      return;
    }
    LogEntry next;
    next.removed = node.id;
    next.entry.type = raft::EntryType::kConfChange;
    next.entry.data = std::make_shared<const std::string>(raft::EncodeConfChange(
        {.steps = {{raft::ConfChangeType::kRemove, node.id}}, .members = {}}));
    Append(std::move(next));
    removal_ = log_.size();
  }

  // Does what PoisonResolver does, and acts as an operator once the wait has been long enough.
  void Resolve(const raft::Hold& hold) {
    Node& leader = *leader_;
    leader.reports[leader.id] = ReportOf(leader);
    const raft::PoisonVerdict verdict =
        raft::JudgePoison(leader.id, hold, membership_, leader.reports);
    if (!verdict.ahead.empty() && random_.OneIn(2)) {
      Node& target = nodes_[verdict.ahead[random_.Below(verdict.ahead.size())] - 1];
      if (target.up) Elect(target);
      return;
    }
    if (leader.tracker.seen() != log_.size()) return;
    if (verdict.obstacle.empty()) {
      NoteProven(hold.position);
      ++counts_.skipped;
    } else {
      if (harmless_ || !verdict.ahead.empty() ||
          !(Happens(kConsent) || (healing_ && random_.OneIn(30))))
        return;
      if (leader.tracker.report().stuck.index == 0) return Salvage();
      ++counts_.consented;
    }
    LogEntry next;
    next.entry.data = raft::MakePoisonSkip(hold.position, /*drops_later=*/verdict.obstacle.empty());
    Append(std::move(next));
  }

  // Checks and records an automatic skip, whose entry is the next in the log.
  void NoteProven(RecordPosition position) {
    if (harmless_) throw Violation("poison: a harmless record is skipped");
    if (finished_.lower_bound(position) != finished_.end())
      throw Violation("poison: a finished record is skipped without consent");
    for (const LogEntry& logged : log_) {
      const auto skip = raft::ReadPoisonSkip(logged.entry);
      if (skip && skip->position < position && position.index < skip->drop_end)
        throw Violation("poison: a queued record causes another outage");
    }
    proven_.insert(position);
  }

  // Every voter has executed the skipped record. A restart heals one whose checkpoint is older than
  // the record.
  void Salvage() {
    const auto poison_on_disk = [this](raft::NodeId id) {
      const State& state = nodes_[id - 1].checkpoint;
      return std::ranges::any_of(log_, [&](const LogEntry& logged) {
        const auto skip = raft::ReadPoisonSkip(logged.entry);
        return skip && skip->position.index <= state.applied &&
               !state.skipped.contains(skip->position);
      });
    };
    lost_ = lost_ || std::ranges::all_of(membership_.voters, poison_on_disk);
    Stop(*leader_);
  }

  bool Healed() const {
    return lost_ || (leader_ != nullptr && std::ranges::all_of(nodes_, [this](const Node& node) {
                       return !IsMember(node) || (node.up && node.state.applied == log_.size());
                     }));
  }

  Random random_;
  PoisonCounts& counts_;
  uint64_t rarities_[kFaults] = {};
  bool healing_ = false;
  bool harmless_ = false;  // No record fails, and there is no operator.
  // An operator has skipped a record that the checkpoints of all voters contain.
  bool lost_ = false;
  std::vector<Node> nodes_;
  raft::Membership membership_;
  std::vector<LogEntry> log_;
  raft::LogIndex commit_ = 0;
  raft::LogIndex removal_ = 0;  // The uncommitted membership change.
  raft::Term term_ = 0;
  Node* leader_ = nullptr;
  std::set<RecordPosition> finished_;
  std::set<RecordPosition> proven_;  // The records that are skipped without consent.
};

}  // namespace

void SimulatePoison(uint64_t seed, PoisonCounts* counts) {
  constexpr uint64_t kRuns = 8;  // A run is far shorter than one of the Raft simulator.
  for (uint64_t i = 0; i < kRuns; ++i) PoisonSimulation(seed * kRuns + i, counts).Run();
}

}  // namespace kiwi::sim

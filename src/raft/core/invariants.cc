#include "raft/core/invariants.h"

#include <algorithm>

#include "base/check.h"
#include "raft/core/confchange.h"
#include "raft/core/core.h"

namespace kiwi::raft {
namespace {

[[noreturn]] void Abort(const char* violated) {
  CheckFailed(__FILE__, __LINE__, "raft invariant", violated);
}

NodeInvariants::Handler violation_handler = nullptr;

void Require(bool holds, const char* invariant) {
  if (holds) [[likely]]
    return;
  if (violation_handler != nullptr) violation_handler(invariant);
  Abort(invariant);
}

}  // namespace

void NodeInvariants::SetHandler(Handler handler) { violation_handler = handler; }

void NodeInvariants::Check(const Core& core) {
  const RaftLog& log = core.log_;
  const LogIndex last = log.LastIndex();
  Require(log.FirstIndex() <= last + 1, "first index <= last index + 1");
  Require(core.commit_ <= last, "commit <= last index");
  Require(core.handed_out_ <= core.commit_, "only what is committed is applied");
  Require(core.handed_out_ <= log.persisted() || !log.snapshot_pending(),
          "no entry is applied before the snapshot that it follows");
  Require(core.applied_ <= core.handed_out_, "applied <= handed out");
  Require(log.persisted() <= last, "durable <= last index");
  Require(core.last_hard_.term <= core.term_, "terms never fall");
  Require(core.last_hard_.commit <= core.commit_, "the commit index never falls");
  Require(log.LastTerm() <= core.term_, "no entry is of a later term than the node");
  Require(core.durable_term_ <= core.term_, "durable term <= term");
  for (size_t i = 0; i < core.conf_entries_.size(); ++i) {
    const LogIndex at = core.conf_entries_[i];
    Require(at > core.applied_ && at <= last, "pending changes are in the log and unapplied");
    Require(i == 0 || at > core.conf_entries_[i - 1], "pending changes are in order");
  }
  Require(CheckMembership(core.conf_).ok(), "the configuration is well formed");
  if (core.role_ != Role::kLeader) {
    Require(core.progress_.empty(), "only a leader tracks followers");
    return;
  }
  Require(core.leader_ == core.id() && core.vote_ == core.id(), "a leader voted for itself");
  Require(core.durable_term_ == core.term_ && core.durable_vote_ == core.id(),
          "a leader's vote is durable");
  CheckQuorumArithmetic(core);
  for (const Progress& pr : core.progress_) {
    Require(pr.match < pr.next, "match < next");
    Require(pr.match <= last && pr.next <= last + 1, "match <= last index, next <= last index + 1");
    Require(pr.id != core.id() || pr.match <= log.persisted(),
            "a leader acknowledges only what is durable");
    Require(pr.inflights.count() <= core.options_.max_inflight_messages,
            "the window holds at most its bound");
    Require(pr.state != ProgressState::kSnapshot || pr.pending_snapshot > 0,
            "a snapshot under way has an index");
  }
}

// Cross-checks QuorumValue by counting: in each half of the configuration a majority must have
// reached the returned index, and there must be no such quorum for the index after it.
void NodeInvariants::CheckQuorumArithmetic(const Core& core) {
  const auto match = [&core](NodeId node) -> LogIndex {
    for (const Progress& pr : core.progress_) {
      if (pr.id == node) return pr.match;
    }
    return 0;
  };
  const auto agree = [&](const std::vector<NodeId>& voters, LogIndex index) {
    size_t holders = 0;
    for (NodeId id : voters) holders += match(id) >= index;
    return voters.empty() || 2 * holders > voters.size();
  };
  const LogIndex index = QuorumValue(core.conf_, match);
  Require(agree(core.conf_.voters, index) && agree(core.conf_.voters_outgoing, index),
          "a quorum is more than half of each half of the configuration");
  Require(!agree(core.conf_.voters, index + 1) || !agree(core.conf_.voters_outgoing, index + 1),
          "what more than half of each half holds is a quorum's");
}

const char* NodeInvariants::DisregardsHolder(const Core& leader, NodeId holder) {
  if (leader.lease_void_) return "has told a node to campaign";
  if (leader.now_ >= leader.lease_end_) return "has none";
  if (!leader.conf_entries_.empty()) return "is changing the membership";
  const auto pr = std::ranges::find(leader.progress_, holder, &Progress::id);
  return pr == leader.progress_.end() || leader.now_ >= pr->hold_end ? "holds nothing" : nullptr;
}

bool NodeInvariants::KeepsPromise(const Core& node) { return node.now_ < node.promise_end_; }

}  // namespace kiwi::raft

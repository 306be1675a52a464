// Drives a real ProposalTracker on a simulated node, as raft::Proposer does on a real one.
//
// The class also keeps its own record of each attempt. With that record it checks that the tracker
// settles an attempt as soon as docs/decisions/044-invisible-failover.md demands, and gives up on
// it only for a cause that is named there.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <optional>
#include <span>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/random.h"
#include "raft/core/core.h"
#include "raft/node/proposal_tracker.h"
#include "sim/raft/machine.h"
#include "sim/raft/report.h"
#include "sim/raft/write_ledger.h"

namespace kiwi::sim {

struct ForwardMessage {
  raft::Term term = 0;
  raft::LogIndex commit = 0;
  std::vector<Record> records;
};

struct Refusal {
  Record::Origin origin;
  raft::ProposalError error = raft::ProposalError::kNotLeader;
};

enum class WriteResult : uint8_t { kAcknowledged, kFailed, kUnknown };

// One object serves one run of a node's process. Its methods throw Violation. Times are simulated
// microseconds.
class SimProposer {
 public:
  // The pointers must outlive the proposer, and the functions must not call it.
  struct Parts {
    raft::Core* core = nullptr;
    const Machine* machine = nullptr;
    const uint64_t* now_us = nullptr;
    Random* random = nullptr;
    WriteLedger* ledger = nullptr;
    Report* report = nullptr;
    // Returns false if the message was not sent.
    std::function<bool(raft::NodeId leader, ForwardMessage)> forward;
    std::function<void(Refusal)> refuse;
    std::function<void(uint32_t value, WriteResult)> finish;
  };

  SimProposer(uint16_t run_id, Parts parts);

  void Propose(Record::Write write);
  // Makes the write decline retries, like the write of a client that has disconnected.
  void Disown(uint32_t value);
  // Builds or forwards one batch. Returns true if it has proposed an entry to the core.
  bool Batch();
  // Call for each Ready, before its entries are applied.
  void OnReady(const raft::Ready& ready);
  // Returns the writes that this node runs for the entry, and acknowledges those of its clients.
  std::vector<Record::Write> Apply(const raft::Entry& entry);
  void OnSnapshotInstalled(const raft::SnapshotMeta& meta);

  // A leader that is `overloaded` refuses writes that it could otherwise accept.
  void OnForward(const ForwardMessage& message, bool overloaded);
  void OnRefusal(const Refusal& refusal);
  void OnLinkDown(raft::NodeId peer);

  // Gives up on the attempts that have been in doubt since before `before_us`.
  void ExpireDoubts(int64_t before_us);
  // Fails the queued writes if the node has known no leader since before `before_us`.
  void ExpireQueue(int64_t before_us);
  // Ends all writes as unknown. The proposer must not be used afterwards.
  void Crash();

  bool idle() const { return open_.empty(); }
  // Returns true if there is an open write that a healthy cluster must settle without waiting for a
  // deadline.
  bool AwaitsOutcome() const;

 private:
  enum class Stage : uint8_t { kQueued, kAppended, kForwarded, kCommitted, kFinished };
  struct Attempt {
    Stage stage = Stage::kQueued;
    raft::Term term = 0;
    raft::LogIndex index = 0;             // set for an appended write
    raft::NodeId leader = raft::kNoNode;  // set for a forwarded write, like the next three
    uint64_t sequence = 0;
    raft::LogIndex commit = 0;
    bool link_broke = false;
    std::optional<int64_t> doubt_since_us;

    bool tracked() const { return stage == Stage::kAppended || stage == Stage::kForwarded; }
    bool InDoubtBefore(int64_t us) const { return doubt_since_us && *doubt_since_us < us; }
  };
  struct SimProposal final : raft::Proposal {
    std::string_view records() const override {
      return {reinterpret_cast<const char*>(&record.write), sizeof(record.write)};
    }
    scheduler::Priority priority() const override { return scheduler::Priority::kNormal; }
    bool slow() const override { return false; }
    void Failed(raft::ProposalError error) override;
    bool WantsRetry() const override { return wants_retry; }
    raft::Term remote_term() const override { return forwarded_for; }

    Record record;
    raft::Term forwarded_for = 0;
    raft::LogIndex sender_commit = 0;
    bool wants_retry = true;
    Attempt attempt;
  };
  using Outcomes = raft::ProposalTracker::Outcomes;

  static SimProposal& Own(raft::Proposal* proposal);
  int64_t now_us() const { return static_cast<int64_t>(*parts_.now_us); }
  SimProposal& Open(const Record& record);
  void NoteLeader();
  std::vector<raft::Proposal*> TakeDraft();
  bool IsOfLaggard(const SimProposal& proposal) const;
  bool Append();
  void Forward();
  bool Send(std::span<const raft::SequencedProposal> proposals);
  void Acknowledge(SimProposal& proposal, raft::LogIndex index);
  // Carries out the outcomes. Each unknown one must have a cause, for which `may_be_unknown`
  // returns true.
  void Settle(const Outcomes& outcomes, FunctionRef<bool(const Attempt&)> may_be_unknown);
  void Retry(const std::vector<raft::Proposal*>& lost);
  void Finish(SimProposal& proposal, WriteResult result,
              raft::ProposalError error = raft::ProposalError::kNotLeader);
  void ForbidTracked(FunctionRef<bool(const Attempt&)> forbidden, const char* violation) const;

  const uint16_t run_id_;
  const Parts parts_;
  raft::ProposalTracker tracker_;
  std::deque<SimProposal> proposals_;  // Finished ones stay, so that a second outcome is noticed.
  std::vector<SimProposal*> open_;
  std::deque<raft::Proposal*> queue_;
  std::deque<raft::AppendedEntry> committed_;
  int64_t leader_changed_us_;
};

}  // namespace kiwi::sim

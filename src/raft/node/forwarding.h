// Messages by which a follower forwards writes to the leader (docs/formats.md).
//
// The leader puts the records into an entry after a kOrigin record, and all nodes apply them. The
// follower recognises its own records by run id and sequence number, and answers its clients
// itself. So the leader sends back only refusals.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::raft {

class StateMachine;

// Lets the state machine find the proposals that this node has forwarded, when it applies the
// entries that the leader built from them.
class ForwardedProposals {
 public:
  virtual ~ForwardedProposals() = default;
  // Returns the proposal identified by one of this node's kOrigin records. The caller must now
  // apply that proposal. Returns null if nobody is waiting for it any more.
  virtual Proposal* TakeForwarded(uint64_t run_id, uint64_t sequence) = 0;
};

// Returns the message that forwards `proposals` to the leader of `term`. `commit` is this node's
// commit index. `with_costs` needs kFlowFeatureLevel.
std::string EncodeForward(uint64_t run_id, Term term, LogIndex commit,
                          std::span<const SequencedProposal> proposals, bool with_costs = false);

struct ForwardAnswer {
  struct Refusal {
    uint64_t sequence = 0;
    ProposalError error = ProposalError::kNotLeader;  // never kUnknown
  };
  std::vector<Refusal> refusals;
  bool incomplete = false;  // The leader may have refused other proposals that are not listed.
};
// Decodes the leader's answer to forwarded proposals. Returns no refusals if the answer is
// addressed to another run id, that is, to an earlier process of this node.
ForwardAnswer DecodeForwardAnswer(std::string_view answer, uint64_t run_id);

// The leader's copy of a proposal that a follower has forwarded. It deletes itself in Release and
// in Failed.
class RemoteProposal final : public Proposal {
 public:
  // Sends a refusal to the node that forwarded the proposal.
  using Answer = std::function<void(NodeId origin, std::string bytes)>;
  // Checks one record, like StateMachine::CheckForwarded.
  using Check = std::function<Status(const RecordReader& record)>;

  // Decodes a forwarding message into proposals, which point into the message's bytes. If `check`
  // is given, its result becomes each proposal's validity(). Returns kCorruption if the message is
  // malformed; the caller then replies with RefusalOf(message).
  static Result<std::vector<RemoteProposal*>> Decode(
      NodeId from, const std::shared_ptr<const std::string>& message, const Answer& answer,
      const Check& check = {});
  // Returns the answer to a malformed message. It refuses, as kUnreadable, every proposal that can
  // still be identified in the message.
  static std::string RefusalOf(std::string_view message);
  ~RemoteProposal() override;

  const Origin& origin() const { return origin_; }
  const Status& validity() const { return validity_; }
  // Reserves the memory that the proposal needs until it is destroyed. Returns false if there is
  // not enough.
  bool ReserveMemory(StateMachine* machine);

  std::string_view records() const override { return records_; }
  std::string_view origin_record() const override { return origin_record_; }
  scheduler::Priority priority() const override { return priority_; }
  bool slow() const override { return slow_; }
  Stripes stripes() const override { return stripes_; }
  bool bulk() const override { return bulk_; }
  // Only the proposals of clients carry a cost.
  bool has_client() const override { return cost_ns_ != 0; }
  int64_t cost_ns() const override { return cost_ns_ != 0 ? cost_ns_ : Proposal::cost_ns(); }
  Term remote_term() const override { return term_; }
  std::pair<NodeId, LogIndex> remote_sender() const override { return {origin_.node, commit_}; }
  bool WantsRetry() const override { return false; }
  EntryTrace trace() const override { return {.node = origin_.node, .id = trace_}; }
  void Release() override;
  // Deletes the proposal and sends a refusal to the forwarding node. No refusal is sent for
  // kUnknown, because that node learns the outcome from the log.
  void Failed(ProposalError error) override;

 private:
  RemoteProposal() = default;

  std::shared_ptr<const std::string> message_;  // backs the views below
  std::string_view records_;
  std::string_view trace_;
  std::string origin_record_;
  scheduler::Priority priority_ = scheduler::Priority::kNormal;
  bool slow_ = false;
  bool bulk_ = false;
  Stripes stripes_ = kEveryStripe;
  Term term_ = 0;
  LogIndex commit_ = 0;
  Origin origin_;
  Answer answer_;
  Status validity_;
  int64_t cost_ns_ = 0;
  uint64_t growth_ = 0;
  StateMachine* reserved_in_ = nullptr;  // null unless memory is reserved
};

}  // namespace kiwi::raft

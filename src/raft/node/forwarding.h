// Forwarding of writes from a follower to the leader. The leader puts the records into its entries,
// after a kOrigin record, and all nodes apply them. The follower recognises its own records by
// (incarnation, sequence), and its own applier answers the clients. So the leader sends back only
// refusals.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::raft {

class StateMachine;

// Proposals of this node that were forwarded to another node's log and are not finished yet. Each
// leaves exactly once, by being applied or by failing. Thread-safe.
class ForwardedProposals {
 public:
  explicit ForwardedProposals(uint64_t incarnation) : incarnation_(incarnation) {}
  uint64_t incarnation() const { return incarnation_; }

  // Reserves sequence numbers for this many proposals and returns the first one.
  uint64_t Reserve(size_t count) KIWI_EXCLUDES(mu_);
  // Encodes the proposals as a message for the leader. Copies their records without holding a lock.
  std::string Encode(uint64_t first_sequence, const std::vector<Proposal*>& proposals) const;
  // Adds proposals that are being sent.
  void Add(uint64_t first_sequence, const std::vector<Proposal*>& proposals) KIWI_EXCLUDES(mu_);
  // Removes proposals whose message was never sent.
  void Undo(uint64_t first_sequence, size_t count) KIWI_EXCLUDES(mu_);
  // Removes and returns a proposal, or returns null if it is not (or no longer) here.
  Proposal* Take(uint64_t incarnation, uint64_t sequence) KIWI_EXCLUDES(mu_);
  std::vector<Proposal*> TakeAll() KIWI_EXCLUDES(mu_);
  // Removes and returns the proposals that an answer names, with their results. If the answer is
  // damaged, or the leader could not tell which proposals a message held, returns all of them with
  // kUnknown.
  struct Refused {
    Proposal* proposal;
    ProposalError error;
  };
  std::vector<Refused> TakeRefused(std::string_view answer);
  size_t bytes() const KIWI_EXCLUDES(mu_);  // of all unfinished records

 private:
  Proposal* TakeLocked(uint64_t sequence) KIWI_REQUIRES(mu_);

  const uint64_t incarnation_;
  mutable Mutex mu_;
  uint64_t next_sequence_ KIWI_GUARDED_BY(mu_) = 1;
  size_t bytes_ KIWI_GUARDED_BY(mu_) = 0;
  std::unordered_map<uint64_t, Proposal*> under_way_ KIWI_GUARDED_BY(mu_);
};

// A follower's proposal on the leader. It owns itself, and is gone after Replayed or Failed.
class RemoteProposal final : public Proposal {
 public:
  ~RemoteProposal() override;
  // answer(origin node, bytes) sends a refusal back.
  using Answer = std::function<void(NodeId, std::string)>;

  // Checks one record (StateMachine::CheckForwarded).
  using Check = std::function<Status(const RecordReader& record)>;

  // Decodes the proposals of a message. kCorruption: the message is malformed and no proposal was
  // created; reply with RefusalOf. The proposals share the message, so that nothing is copied.
  // `check` is called for each record and sets verdict(); without it, all records are accepted.
  static Result<std::vector<RemoteProposal*>> Decode(
      NodeId from, const std::shared_ptr<const std::string>& message, const Answer& answer,
      const Check& check = {});
  // Returns the answer to a refused message: kUnreadable for each proposal that can still be
  // recognised. Proposals after the damage cannot be named, so all unfinished ones then have an
  // unknown result.
  static std::string RefusalOf(std::string_view message);

  std::string_view records() const override { return records_; }
  std::string_view origin_record() const override { return origin_record_; }
  runtime::Priority priority() const override { return priority_; }
  bool slow() const override { return slow_; }
  bool bulk() const override { return bulk_; }
  bool remote() const override { return true; }
  EntryTrace trace() const override { return {.node = origin_.node, .id = trace_}; }
  const Status& verdict() const { return verdict_; }
  // Reserves the memory that it needs until it is destroyed. Returns false if there is not enough.
  bool ReserveMemory(StateMachine* machine);
  void Replayed() override;
  void Failed(ProposalError error) override;

 private:
  RemoteProposal() = default;

  std::shared_ptr<const std::string> message_;
  std::string_view records_;  // in the message, as is the next one
  std::string_view trace_;
  std::string origin_record_;
  runtime::Priority priority_ = runtime::Priority::kNormal;
  bool slow_ = false;
  bool bulk_ = false;
  Origin origin_;
  Answer answer_;
  Status verdict_;
  uint64_t growth_ = 0;
  StateMachine* room_of_ = nullptr;  // null: no memory is reserved
};

}  // namespace kiwi::raft

// Proposals: writes that wait to enter the log.
#pragma once

#include <array>
#include <cstdint>
#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/scheduler/priority.h"
#include "base/scheduler/smooth_weights.h"
#include "base/splices.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Maximum number of bytes that a proposal needs in addition to its records, in an entry or in a
// forwarded message.
inline constexpr size_t kProposalOverhead = 192;
// Size limit for the records of one proposal. It leaves room for the entry's envelope.
inline constexpr size_t kProposalBytesMax = kEntryBytesMax - kProposalOverhead - 64;
// Size limit for one record: a command, or a transaction with its watched keys. A connection's
// batch has at most one large record, plus small ones.
inline constexpr size_t kRecordBytesMax = size_t{1} << 30;
static_assert(kRecordBytesMax + (size_t{64} << 20) <= kProposalBytesMax);

// Every error except kUnknown proves that the proposal will never take effect. The numeric values
// are sent between nodes.
enum class ProposalError : uint8_t {
  kNotLeader,  // No leader has taken the proposal.
  kStorage,    // The log cannot be written: a disk is full or failing.
  kShutdown,   // The server is shutting down.
  kUnknown,    // The proposal may have taken effect, or may still do so.
  // The leader cannot decode the forwarded records.
  kUnreadable,
  kRefused,      // The leader would refuse the records from its own clients, too.
  kTooLarge,     // The records exceed kProposalBytesMax.
  kOutOfMemory,  // The leader has too little memory for the proposal.
  // The forwarding node needs a snapshot, which would hide the outcome from it. Only between nodes.
  kBehind,
};

// The times at which a proposal reached each step, in Ticks (base/clock.h); 0 if this node has not
// seen the step. A follower sets only `proposed`, to the time at which it forwarded the proposal.
struct LogTimes {
  uint64_t proposed = 0;   // The entry was built.
  uint64_t synced = 0;     // The entry was synced locally; 0 if it committed first.
  uint64_t committed = 0;  // This node learned of the commit.
};

// A write to be replicated: the records of one connection's batch (entry_codec.h), in order. Every
// proposal ends in exactly one of two ways: the state machine applies it, or Failed is called. Its
// owner must keep it alive until then.
class Proposal {
 public:
  virtual ~Proposal() = default;
  // Returns the records, without the bytes of splices().
  virtual std::string_view records() const = 0;
  // Returns the large arguments that belong into records(), or null. A remote proposal has none.
  virtual const Splices* splices() const { return nullptr; }
  // record_bytes and AppendRecords cover the complete records, including the splices.
  size_t record_bytes() const;
  void AppendRecords(std::string* out) const;
  // For a proposal that another node has forwarded, returns the kOrigin record that precedes
  // records() in the log. Otherwise returns an empty string.
  virtual std::string_view origin_record() const { return {}; }
  virtual scheduler::Priority priority() const = 0;
  // Returns true if applying the proposal may take so long that a net loop must not do it.
  virtual bool slow() const = 0;
  // Returns at least the stripes that applying the records locks. Read leases rely on this.
  virtual Stripes stripes() const { return kEveryStripe; }
  // Returns true for a piece of a large value. Such a proposal waits while the log is nearly full.
  virtual bool bulk() const { return false; }
  // Returns false for the server's internal writes. Unlike client writes, they never cause
  // lower-priority proposals to be throttled.
  virtual bool has_client() const { return true; }
  // Returns an estimate of the bytes that applying the proposal adds to the state.
  virtual uint64_t growth() const { return 0; }
  // Ends the proposal without applying it. May be called from any thread, even with the node's
  // locks held.
  virtual void Failed(ProposalError error) = 0;
  // Returns true if the proposal should be retried after being lost in a leader change or on a
  // broken connection. Called from any thread.
  virtual bool WantsRetry() const { return true; }
  // Returns the term for which another node has forwarded the proposal, or 0 if it is this node's
  // own.
  virtual Term remote_term() const { return 0; }
  // Returns the node that has forwarded the proposal, and its commit index at the time.
  virtual std::pair<NodeId, LogIndex> remote_sender() const { return {}; }
  // Returns true if another node has forwarded the proposal to this one. The state machine then
  // replays its records as if another node had built the entry, and calls Release afterwards.
  bool remote() const { return remote_term() != 0; }
  virtual void Release() {}
  // Returns the LogTimes for the node to fill in, or null if the times are not needed. The node may
  // write to it until the proposal ends.
  virtual LogTimes* log_times() { return nullptr; }
  // Returns the request's trace id and the node that its client is connected to (0 for this node).
  // The id is empty if the request is not traced.
  virtual EntryTrace trace() const { return {}; }
};

// A forwarded proposal and its sequence number, which lets the forwarding node recognise it in the
// log.
struct SequencedProposal {
  uint64_t sequence = 0;
  Proposal* proposal = nullptr;
};

// Proposals that are waiting to be batched into an entry. Higher priorities come first, unless
// weights are set to prevent starvation. Proposals of one priority keep their order. Bulk proposals
// have their own queue.
//
// Thread-safe. The queue's size is bounded, because each connection has only one proposal at a
// time, or a few pieces of one.
class ProposalQueue {
 public:
  // One weight per priority. The critical priority's weight is ignored.
  using Weights = std::array<int, scheduler::kPriorityCount>;
  void SetScheduling(bool weighted, const Weights& weights) KIWI_EXCLUDES(mu_);
  // Queues the proposal. Returns false, without queuing it, if the queue is closed.
  [[nodiscard]] bool Push(Proposal* proposal) KIWI_EXCLUDES(mu_);
  // Puts proposals back at the heads of their queues, in order. Returns false if the queue is
  // closed.
  [[nodiscard]] bool PushFront(std::span<Proposal* const> proposals) KIWI_EXCLUDES(mu_);
  // Makes Push and PushFront fail from now on. Call at shutdown, when nobody would take new
  // proposals out.
  void Close() KIWI_EXCLUDES(mu_);
  enum class Bulk : uint8_t { kLeave, kTake };
  // The result of Take. A proposal counts as throttled if some client has used a higher priority in
  // the last second.
  struct Taken {
    size_t lower_bytes = 0;    // total size of the throttled proposals that were taken
    bool lower_waits = false;  // Throttled proposals stayed queued because of `lower_max`.
  };
  // Moves proposals to `out` until their records reach `max_bytes`; takes at least one if there is
  // any. Throttled proposals (see Taken) are limited to about `lower_max` bytes, unless weights are
  // set. With Bulk::kTake, also takes one or more bulk proposals. It takes only one if it has taken
  // ordinary proposals too, so that a large write does not delay them.
  Taken Take(size_t max_bytes, Bulk bulk, std::vector<Proposal*>* out, size_t lower_max = SIZE_MAX)
      KIWI_EXCLUDES(mu_);
  void TakeAll(std::vector<Proposal*>* out) KIWI_EXCLUDES(mu_);
  // Takes the proposals that other nodes have forwarded.
  void TakeRemote(std::vector<Proposal*>* out) KIWI_EXCLUDES(mu_);
  bool empty() const KIWI_EXCLUDES(mu_);
  // Returns true if Take would find a proposal. With `only_urgent`, ignores throttled proposals
  // (see Taken).
  bool Has(Bulk bulk, bool only_urgent = false) const KIWI_EXCLUDES(mu_);
  size_t size() const KIWI_EXCLUDES(mu_);

 private:
  std::deque<Proposal*>& Admit(const Proposal& proposal) KIWI_REQUIRES(mu_);
  size_t NextLevel() KIWI_REQUIRES(mu_);
  size_t TakeOthers(size_t max_bytes, size_t lower_max, std::vector<Proposal*>* out, Taken* taken)
      KIWI_REQUIRES(mu_);
  void NoteUrgent(size_t level) KIWI_REQUIRES(mu_);
  bool HasUrgent() const KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::array<std::deque<Proposal*>, scheduler::kPriorityCount> levels_ KIWI_GUARDED_BY(mu_);
  std::deque<Proposal*> bulk_ KIWI_GUARDED_BY(mu_);
  bool weighted_ KIWI_GUARDED_BY(mu_) = false;
  Weights weights_ KIWI_GUARDED_BY(mu_) = {};
  scheduler::SmoothWeights<scheduler::kPriorityCount> turns_ KIWI_GUARDED_BY(mu_);
  // The priority that goes first in the next entry, because its proposal did not fit into the
  // previous entry.
  size_t owed_ KIWI_GUARDED_BY(mu_) = scheduler::kPriorityCount;
  size_t size_ KIWI_GUARDED_BY(mu_) = 0;    // queued proposals, excluding bulk_
  size_t remote_ KIWI_GUARDED_BY(mu_) = 0;  // queued proposals forwarded by other nodes
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
  // The highest priority that clients have used in the last second, and its last use in Ticks.
  size_t urgent_level_ KIWI_GUARDED_BY(mu_) = scheduler::kPriorityCount - 1;
  uint64_t urgent_at_ KIWI_GUARDED_BY(mu_) = 0;
};

}  // namespace kiwi::raft

// Proposals: writes that wait to enter the log.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/scheduler/picker.h"
#include "base/scheduler/priority.h"
#include "base/splices.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/log_window.h"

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
  kShed,  // This node's circuit breaker has opened. Never sent between nodes.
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
  // lower priorities to be limited.
  virtual bool has_client() const { return true; }
  // Returns true if ProposalQueue::TakeSheddable may take the proposal.
  virtual bool sheddable() const { return false; }
  // Returns an estimate of the time to apply the proposal, above 0. It never decides a result.
  virtual int64_t cost_ns() const;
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

// Proposals that are waiting to be batched into an entry. A scheduler::Picker orders the
// priorities. Proposals of one priority keep their order. Bulk proposals
// have their own queue.
//
// Thread-safe. The queue's size is bounded, because each connection has only one proposal at a
// time, or a few pieces of one.
class ProposalQueue {
 public:
  void SetScheduling(const scheduler::SchedulingPolicy& policy) KIWI_EXCLUDES(mu_);
  // Queues the proposal. Returns false, without queuing it, if the queue is closed.
  [[nodiscard]] bool Push(Proposal* proposal) KIWI_EXCLUDES(mu_);
  // Puts proposals back at the heads of their queues, in order. Returns false if the queue is
  // closed.
  [[nodiscard]] bool PushFront(std::span<Proposal* const> proposals) KIWI_EXCLUDES(mu_);
  // Makes Push and PushFront fail from now on. Call at shutdown, when nobody would take new
  // proposals out.
  void Close() KIWI_EXCLUDES(mu_);
  enum class Bulk : uint8_t { kLeave, kTake };
  struct Taken {
    int64_t limited_ns = 0;              // The cost that was taken from LogWindow::Room.
    scheduler::PrioritySet blocked = 0;  // Set if proposals stayed queued for lack of room.
    bool high_client = false;            // A client's High proposal was taken.
  };
  // Moves proposals to `out` until their records reach `max_bytes`; takes at least one if there is
  // any, and `room` allows it. With Bulk::kTake, also takes one or more bulk proposals. It takes
  // only one if it has taken ordinary proposals too, so that a large write does not delay them.
  Taken Take(size_t max_bytes, Bulk bulk, std::vector<Proposal*>* out,
             const LogWindow::Room& room = {}) KIWI_EXCLUDES(mu_);
  void TakeAll(std::vector<Proposal*>* out) KIWI_EXCLUDES(mu_);
  // Takes the proposals that other nodes have forwarded.
  void TakeRemote(std::vector<Proposal*>* out) KIWI_EXCLUDES(mu_);
  // Takes the sheddable proposals of the priority `highest` and below.
  void TakeSheddable(scheduler::Priority highest, std::vector<Proposal*>* out) KIWI_EXCLUDES(mu_);
  bool empty() const { return size() == 0; }
  // Returns true if Take would find a proposal. Ignores the priorities in `blocked`.
  bool Has(Bulk bulk, scheduler::PrioritySet blocked = 0) const KIWI_EXCLUDES(mu_);
  size_t size() const { return size_.load(); }

 private:
  std::deque<Proposal*>& Admit(const Proposal& proposal) KIWI_REQUIRES(mu_);
  scheduler::PrioritySet Waiting() const KIWI_REQUIRES(mu_);
  size_t TakeOthers(size_t max_bytes, const LogWindow::Room& room, std::vector<Proposal*>* out,
                    Taken* taken) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::array<std::deque<Proposal*>, scheduler::kPriorityCount> levels_ KIWI_GUARDED_BY(mu_);
  std::deque<Proposal*> bulk_ KIWI_GUARDED_BY(mu_);
  scheduler::Picker picker_ KIWI_GUARDED_BY(mu_);
  std::atomic<size_t> size_{0};             // All queued proposals. Written under mu_.
  size_t remote_ KIWI_GUARDED_BY(mu_) = 0;  // queued proposals forwarded by other nodes
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::raft

#include "raft/node/proposal.h"

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace kiwi::raft {

size_t Proposal::record_bytes() const {
  const Splices* const spliced = splices();
  return records().size() + (spliced == nullptr ? 0 : spliced->bytes());
}

void Proposal::AppendRecords(std::string* out) const {
  if (const Splices* const spliced = splices()) return spliced->Join(records(), out);
  out->append(records());
}

int64_t Proposal::cost_ns() const {
  constexpr int64_t kNsPerByte = 8;  // About the rate of small SETs.
  return 1 + kNsPerByte * static_cast<int64_t>(record_bytes());
}

void ProposalQueue::SetScheduling(const scheduler::SchedulingPolicy& policy) {
  MutexLock lock(mu_);
  picker_.SetPolicy(policy);
}

scheduler::PrioritySet ProposalQueue::Waiting() const {
  scheduler::PrioritySet set = 0;
  for (size_t level = 0; level < levels_.size(); ++level)
    set |= levels_[level].empty() ? 0 : 1U << level;
  return set;
}

// Updates the counters for a proposal that is about to be queued, and returns the queue that it
// belongs in.
std::deque<Proposal*>& ProposalQueue::Admit(const Proposal& proposal) {
  remote_ += proposal.remote();
  ++size_;
  return proposal.bulk() ? bulk_ : levels_[static_cast<size_t>(proposal.priority())];
}

bool ProposalQueue::Push(Proposal* proposal) {
  MutexLock lock(mu_);
  if (closed_) return false;
  Admit(*proposal).push_back(proposal);
  return true;
}

bool ProposalQueue::PushFront(std::span<Proposal* const> proposals) {
  MutexLock lock(mu_);
  if (closed_) return false;
  for (auto last = proposals.rbegin(); last != proposals.rend(); ++last)
    Admit(**last).push_front(*last);
  return true;
}

void ProposalQueue::Close() {
  MutexLock lock(mu_);
  closed_ = true;
}

ProposalQueue::Taken ProposalQueue::Take(size_t max_bytes, Bulk bulk, std::vector<Proposal*>* out,
                                         const LogWindow::Room& room) {
  MutexLock lock(mu_);
  Taken taken;
  size_t bytes = TakeOthers(max_bytes, room, out, &taken);
  if (bulk == Bulk::kLeave) return taken;
  const bool one = bytes > 0;
  for (bool first = true; !bulk_.empty(); first = false) {
    Proposal* const proposal = bulk_.front();
    bytes += proposal->record_bytes();
    if (!first && (one || bytes > max_bytes)) break;
    out->push_back(proposal);
    remote_ -= proposal->remote();
    bulk_.pop_front();
    --size_;
  }
  return taken;
}

// Moves ordinary (not bulk) proposals to `out`, and returns the size of their records.
size_t ProposalQueue::TakeOthers(size_t max_bytes, const LogWindow::Room& room,
                                 std::vector<Proposal*>* out, Taken* taken) {
  size_t bytes = 0;
  while (size_ > bulk_.size()) {
    const scheduler::PrioritySet blocked =
        room.held | (taken->limited_ns < room.cost_ns ? 0 : room.limited);
    const scheduler::PrioritySet waiting = Waiting() & ~blocked;
    if (waiting == 0) {
      taken->blocked = blocked;
      break;
    }
    const scheduler::Picker::Turn turn = picker_.Pick(waiting);
    std::deque<Proposal*>& level = levels_[static_cast<size_t>(turn.priority)];
    Proposal* const proposal = level.front();
    const size_t next = proposal->record_bytes();
    const bool fits = bytes == 0 || bytes + next <= max_bytes;
    const int64_t cost_ns = fits ? proposal->cost_ns() : 0;
    picker_.Charge(turn, cost_ns, Waiting());  // A blocked priority earns its floor too.
    if (!fits) break;
    bytes += next;
    // The window is half as wide again for Heavy. A window of its own would leave Low no floor.
    if ((room.limited & SetOf(turn.priority)) != 0)
      taken->limited_ns +=
          cost_ns - (turn.priority == scheduler::Priority::kHeavy ? cost_ns / 3 : 0);
    taken->high_client |= turn.priority == scheduler::Priority::kHigh && proposal->has_client();
    out->push_back(proposal);
    remote_ -= proposal->remote();
    level.pop_front();
    --size_;
  }
  return bytes;
}

void ProposalQueue::TakeSheddable(scheduler::Priority highest, std::vector<Proposal*>* out) {
  MutexLock lock(mu_);
  for (auto level = static_cast<size_t>(highest); level < levels_.size(); ++level) {
    size_ -= std::erase_if(levels_[level], [out](Proposal* proposal) {
      const bool sheds = proposal->sheddable();
      if (sheds) out->push_back(proposal);
      return sheds;
    });
  }
}

void ProposalQueue::TakeRemote(std::vector<Proposal*>* out) {
  MutexLock lock(mu_);
  if (remote_ == 0) return;
  const auto take_from = [out](std::deque<Proposal*>& queue) {
    return std::erase_if(queue, [out](Proposal* proposal) {
      if (proposal->remote()) out->push_back(proposal);
      return proposal->remote();
    });
  };
  for (auto& level : levels_) size_ -= take_from(level);
  size_ -= take_from(bulk_);
  remote_ = 0;
}

void ProposalQueue::TakeAll(std::vector<Proposal*>* out) {
  MutexLock lock(mu_);
  Taken taken;
  TakeOthers(SIZE_MAX, {}, out, &taken);
  KIWI_DCHECK(size_ == bulk_.size(), "no proposal is left in the queue without an outcome");
  out->insert(out->end(), bulk_.begin(), bulk_.end());
  bulk_.clear();
  size_ = 0;
  remote_ = 0;
}

bool ProposalQueue::Has(Bulk bulk, scheduler::PrioritySet blocked) const {
  if (empty()) return false;
  MutexLock lock(mu_);
  return (bulk == Bulk::kTake && !bulk_.empty()) || (Waiting() & ~blocked) != 0;
}

}  // namespace kiwi::raft

#include "raft/node/proposal.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/clock.h"

namespace kiwi::raft {

size_t Proposal::record_bytes() const {
  const Splices* const spliced = splices();
  return records().size() + (spliced == nullptr ? 0 : spliced->bytes());
}

void Proposal::AppendRecords(std::string* out) const {
  if (const Splices* const spliced = splices()) return spliced->Join(records(), out);
  out->append(records());
}

void ProposalQueue::SetScheduling(bool weighted, const Weights& weights) {
  MutexLock lock(mu_);
  weighted_ = weighted;
  weights_ = weights;
}

// Returns the priority whose turn it is. At least one of levels_ must hold a proposal.
size_t ProposalQueue::NextLevel() {
  size_t next = 0;
  if (weighted_ && levels_[0].empty()) {
    next = std::exchange(owed_, scheduler::kPriorityCount);
    if (next != scheduler::kPriorityCount && !levels_[next].empty()) return next;
    std::array<bool, scheduler::kPriorityCount> waits = {};
    for (size_t l = 0; l < waits.size(); ++l) waits[l] = !levels_[l].empty();
    next = turns_.Pick(weights_, [&waits](size_t level) { return waits[level]; });
    if (next != scheduler::kPriorityCount) return next;
  }
  next = 0;
  while (levels_[next].empty()) ++next;
  return next;
}

// Updates the counters for a proposal that is about to be queued, and returns the queue that it
// belongs in.
std::deque<Proposal*>& ProposalQueue::Admit(const Proposal& proposal) {
  remote_ += proposal.remote();
  if (proposal.bulk()) return bulk_;
  const auto level = static_cast<size_t>(proposal.priority());
  ++size_;
  if (proposal.has_client()) NoteUrgent(level);
  return levels_[level];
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

void ProposalQueue::NoteUrgent(size_t level) {
  constexpr uint64_t kLatelyNs = 1'000'000'000;
  const uint64_t now = Ticks::Now();
  if (level > urgent_level_ && Ticks::ToNs(urgent_at_, now) < kLatelyNs) return;
  urgent_level_ = level;
  urgent_at_ = now;
}

void ProposalQueue::Close() {
  MutexLock lock(mu_);
  closed_ = true;
}

ProposalQueue::Taken ProposalQueue::Take(size_t max_bytes, Bulk bulk, std::vector<Proposal*>* out,
                                         size_t lower_max) {
  MutexLock lock(mu_);
  Taken taken;
  size_t bytes = TakeOthers(max_bytes, lower_max, out, &taken);
  if (bulk == Bulk::kLeave) return taken;
  const bool one = bytes > 0;
  for (bool first = true; !bulk_.empty(); first = false) {
    Proposal* const proposal = bulk_.front();
    bytes += proposal->record_bytes();
    if (!first && (one || bytes > max_bytes)) break;
    out->push_back(proposal);
    remote_ -= proposal->remote();
    bulk_.pop_front();
  }
  return taken;
}

// Moves ordinary (not bulk) proposals to `out`, and returns the size of their records.
size_t ProposalQueue::TakeOthers(size_t max_bytes, size_t lower_max, std::vector<Proposal*>* out,
                                 Taken* taken) {
  size_t bytes = 0;
  while (size_ > 0) {
    const size_t level = NextLevel();
    Proposal* const proposal = levels_[level].front();
    const size_t next = proposal->record_bytes();
    if (level > urgent_level_ && !weighted_) {
      taken->lower_waits = taken->lower_bytes >= lower_max;
      if (taken->lower_waits) return bytes;
    }
    if (bytes > 0 && bytes + next > max_bytes) {
      if (weighted_) owed_ = level;
      return bytes;
    }
    bytes += next;
    if (level > urgent_level_) taken->lower_bytes += next;
    out->push_back(proposal);
    remote_ -= proposal->remote();
    levels_[level].pop_front();
    --size_;
  }
  return bytes;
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
  take_from(bulk_);
  remote_ = 0;
}

void ProposalQueue::TakeAll(std::vector<Proposal*>* out) {
  MutexLock lock(mu_);
  Taken taken;
  TakeOthers(SIZE_MAX, SIZE_MAX, out, &taken);
  KIWI_DCHECK(size_ == 0, "no proposal is left in the queue without an outcome");
  out->insert(out->end(), bulk_.begin(), bulk_.end());
  bulk_.clear();
  remote_ = 0;
}

bool ProposalQueue::empty() const { return !Has(Bulk::kTake); }

bool ProposalQueue::HasUrgent() const {
  const auto end = levels_.begin() + static_cast<int>(urgent_level_) + 1;
  return std::any_of(levels_.begin(), end, [](const auto& level) { return !level.empty(); });
}

bool ProposalQueue::Has(Bulk bulk, bool only_urgent) const {
  MutexLock lock(mu_);
  if (bulk == Bulk::kTake && !bulk_.empty()) return true;
  return only_urgent && !weighted_ ? HasUrgent() : size_ > 0;
}

size_t ProposalQueue::size() const {
  MutexLock lock(mu_);
  return size_ + bulk_.size();
}

}  // namespace kiwi::raft

#include "raft/node/read_lease.h"

#include <algorithm>
#include <bit>
#include <utility>

namespace kiwi::raft {

bool ReadLease::Unmarked(HashSlots slots, LogIndex applied) const {
  const auto pending = [applied](const std::atomic<LogIndex>& mark) {
    return mark.load(std::memory_order_acquire) > applied;
  };
  if (!pending(any_)) return true;
  if (slots.empty() || pending(every_)) return false;
  return std::ranges::none_of(slots, [&](uint16_t slot) {
    return pending(slot_marks_[slot]) || pending(stripe_marks_[slot / kStripeSlots]);
  });
}

int64_t ReadLease::newest_ms() const { return newest_ms_.load(std::memory_order_acquire); }

void ReadLease::Mark(LogIndex index, Stripes stripes, const EntryTime& time, HashSlots slots) {
  if (index <= any_.load(std::memory_order_relaxed)) [[unlikely]] {
    // The log was truncated. The marks of its old end could keep reads waiting for long.
    const auto clamp = [index](std::atomic<LogIndex>& mark) {
      if (mark.load(std::memory_order_relaxed) > index) mark = index;
    };
    std::ranges::for_each(stripe_marks_, clamp);
    std::ranges::for_each(slot_marks_, clamp);
    MarkAll(index);
  }
  // A new Unix offset changes the absolute expiry time of every key.
  if (time != EntryTime()) {
    newest_ms_.store(time.now_ms, std::memory_order_release);
    if (std::exchange(unix_offset_ms_, time.unix_offset_ms) != time.unix_offset_ms)
      stripes = kEveryStripe;
  }
  for (const uint16_t slot : slots) slot_marks_[slot].store(index, std::memory_order_release);
  if (stripes != kEveryStripe) {
    for (; stripes != 0; stripes &= stripes - 1)
      stripe_marks_[std::countr_zero(stripes)].store(index, std::memory_order_release);
  } else {
    every_.store(index, std::memory_order_release);
  }
  any_.store(index, std::memory_order_release);
}

void ReadLease::MarkAll(LogIndex index) {
  unix_offset_ms_.reset();
  every_.store(index, std::memory_order_release);
  any_.store(index, std::memory_order_release);
}

void ReadLease::OnAnswers(const Ready& ready, int64_t now_ns) {
  for (const ReadState& state : ready.read_states) {
    const auto grant = std::ranges::find(grants_, state.token, &Grant::token);
    if (grant == grants_.end()) continue;
    if (state.lease_ns == 0) {
      grants_.erase(grant);
      continue;
    }
    grant->index = state.lease_index;
    grant->end_ns = grant->asked_ns + state.lease_ns;
  }
  std::erase_if(grants_, [&](const Grant& grant) {
    return (grant.end_ns != 0 && grant.end_ns <= now_ns) ||
           std::ranges::count(ready.read_tokens_dropped, grant.token) != 0;
  });
}

void ReadLease::Update(const Core& core, LogIndex applied) {
  int64_t end_ns = end_ns_.load(std::memory_order_relaxed);
  if (std::exchange(term_, core.term()) != core.term() || !core.MayHoldLease()) {
    grants_.clear();
    end_ns = 0;
  }
  std::erase_if(grants_, [&](const Grant& grant) {
    if (grant.end_ns == 0 || grant.index > applied) return false;
    end_ns = std::max(end_ns, grant.end_ns);
    return true;
  });
  end_ns_.store(end_ns, std::memory_order_release);
}

}  // namespace kiwi::raft

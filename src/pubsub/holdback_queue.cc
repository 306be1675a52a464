#include "pubsub/holdback_queue.h"

#include <algorithm>

namespace kiwi::pubsub {
namespace {

// Returns true if `barrier` is still in transit. Each process numbers its barriers from a random
// start, like TCP sequence numbers. So a barrier shortly ahead of a peer's last one comes from that
// peer.
bool IsUnderWay(uint64_t barrier, uint64_t last_barrier) {
  constexpr uint64_t kWindow = uint64_t{1} << 32;
  return barrier != 0 && barrier - last_barrier - 1 < kWindow;
}

}  // namespace

void HoldbackQueue::PushDirect(const Message& message, raft::LogIndex after) {
  Push(message, {.index = after, .direct = true}, /*barrier=*/0);
}

void HoldbackQueue::PushLogged(const Message& message, raft::LogIndex index, uint64_t barrier) {
  // All earlier entries are applied, even those of a snapshot, for which Advance was not called.
  if (index > 0) RaiseApplied(index - 1);
  Push(message, {.index = index, .direct = false}, barrier);
}

void HoldbackQueue::Push(const Message& message, Position position, uint64_t barrier) {
  MutexLock lock(mu_);
  if (held_.empty() && !MustWait(position, barrier)) return deliver_(message);
  Held held{.kind = message.kind,
            .channel = std::string(message.channel),
            .text = std::string(message.text),
            .barrier = barrier,
            .deadline_ns = clock_->MonotonicNs() + kWaitNsMax};
  bytes_ += held.bytes();
  held_.emplace(position, std::move(held));
  DeliverReady();
}

void HoldbackQueue::Advance(raft::LogIndex index) {
  RaiseApplied(index);
  if (empty()) return;
  MutexLock lock(mu_);
  DeliverReady();
}

void HoldbackQueue::OnBarrier(raft::NodeId peer, uint64_t barrier) {
  MutexLock lock(mu_);
  last_barriers_[peer] = barrier;
  DeliverReady();
}

void HoldbackQueue::ForgetBarriers(raft::NodeId peer) {
  MutexLock lock(mu_);
  last_barriers_.erase(peer);
  DeliverReady();
}

void HoldbackQueue::RaiseApplied(raft::LogIndex index) {
  raft::LogIndex applied = applied_.load();
  while (applied < index && !applied_.compare_exchange_weak(applied, index)) {
  }
}

bool HoldbackQueue::MustWait(Position position, uint64_t barrier) const {
  if (position.direct) return position.index > applied_.load();
  return std::ranges::any_of(last_barriers_,
                             [&](const auto& peer) { return IsUnderWay(barrier, peer.second); });
}

void HoldbackQueue::DeliverReady() {
  for (; !held_.empty(); held_.erase(held_.begin())) {
    const Position position = held_.begin()->first;
    const Held& first = held_.begin()->second;
    if (MustWait(position, first.barrier)) {
      if (bytes_.load() <= kBytesMax && clock_->MonotonicNs() < first.deadline_ns) return;
      // A peer whose barriers do not arrive must not delay every later message as well.
      std::erase_if(last_barriers_,
                    [&](const auto& peer) { return IsUnderWay(first.barrier, peer.second); });
    }
    deliver_({first.kind, first.channel, first.text});
    bytes_ -= first.bytes();
  }
}

}  // namespace kiwi::pubsub

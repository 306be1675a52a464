#include "shard/migration/handover_gate.h"

namespace kiwi::shard {

Status HandoverGate::Hold(uint64_t id, int64_t now_ms, int64_t until_ms) {
  constexpr size_t kHoldsMax = 64;
  MutexLock lock(mu_);
  DropEnded(now_ms);
  if (until_ms_.size() >= kHoldsMax && !until_ms_.contains(id))
    return {StatusCode::kInvalidArgument, "Too many clients hold the migrations."};
  until_ms_[id] = until_ms;
  return {};
}

bool HandoverGate::IsHeld(int64_t now_ms) {
  MutexLock lock(mu_);
  DropEnded(now_ms);
  return !until_ms_.empty();
}

bool HandoverGate::Enter(int64_t now_ms) {
  MutexLock lock(mu_);
  DropEnded(now_ms);
  occupied_ = until_ms_.empty();
  return occupied_;
}

void HandoverGate::Leave() {
  MutexLock lock(mu_);
  occupied_ = false;
}

bool HandoverGate::occupied() const {
  MutexLock lock(mu_);
  return occupied_;
}

void HandoverGate::DropEnded(int64_t now_ms) {
  std::erase_if(until_ms_, [now_ms](const auto& hold) { return hold.second <= now_ms; });
}

}  // namespace kiwi::shard

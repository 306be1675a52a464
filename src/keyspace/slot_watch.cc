#include "keyspace/slot_watch.h"

namespace kiwi::keyspace {

void SlotWatch::Add(uint16_t slot) {
  MutexLock lock(mu_);
  slots_.set(slot);
  watching_ = true;
}

void SlotWatch::Reset() {
  std::unordered_set<std::string> changed;  // It is freed without the lock.
  MutexLock lock(mu_);
  watching_ = false;
  slots_.reset();
  changed.swap(changed_);
  bytes_ = 0;
  gave_up_ = false;
}

std::optional<std::vector<std::string>> SlotWatch::TakeChanged() {
  std::unordered_set<std::string> changed;
  {
    MutexLock lock(mu_);
    if (gave_up_) return std::nullopt;
    changed.swap(changed_);
    bytes_ = 0;
  }
  return std::vector<std::string>(changed.begin(), changed.end());
}

void SlotWatch::GiveUp() {
  MutexLock lock(mu_);
  gave_up_ = watching_;
}

void SlotWatch::Note(uint16_t slot, std::string_view key) {
  constexpr size_t kBytesPerName = 64;
  MutexLock lock(mu_);
  if (gave_up_ || !slots_.test(slot) || !changed_.emplace(key).second) return;
  bytes_ += key.size() + kBytesPerName;
  gave_up_ = bytes_ > kBytesMax;
}

}  // namespace kiwi::keyspace

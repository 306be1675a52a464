#include "clients/connection/connection_limits.h"

#include <tuple>

namespace kiwi::connection {

void ConnectionLimits::SetLimits(size_t max, size_t reserved) {
  MutexLock lock(mu_);
  ordinary_max_ = max - reserved;
  reserved_max_ = reserved;
}

void ConnectionLimits::Add(uint64_t id) {
  MutexLock lock(mu_);
  entries_.emplace(id, Entry());
  waiting_.insert(id);
}

void ConnectionLimits::Remove(uint64_t id) {
  MutexLock lock(mu_);
  Erase(id);
}

void ConnectionLimits::Erase(uint64_t id) {
  const auto found = entries_.find(id);
  if (found == entries_.end()) return;
  if (found->second.place != Place::kWaiting) Move(id, found->second, Place::kWaiting, {});
  waiting_.erase(id);
  entries_.erase(found);
}

void ConnectionLimits::Move(uint64_t id, Entry& entry, Place place, std::string_view user) {
  if (entry.place != Place::kWaiting && --entry.user->second == 0) users_.erase(entry.user);
  if (entry.place == Place::kOrdinary) {
    --ordinary_;
  } else {
    (entry.place == Place::kWaiting ? waiting_ : reserved_).erase(id);
  }
  entry = {.place = place};
  if (place == Place::kOrdinary) {
    ++ordinary_;
  } else {
    (place == Place::kWaiting ? waiting_ : reserved_).insert(id);
  }
  if (place == Place::kWaiting) return;
  entry.user = users_.try_emplace(std::string(user)).first;
  ++entry.user->second;
}

size_t ConnectionLimits::CountOf(std::string_view user) const {
  const auto found = users_.find(user);
  return found == users_.end() ? 0 : found->second;
}

ConnectionLimits::Verdict ConnectionLimits::Admit(uint64_t id, const Claim& claim) {
  MutexLock lock(mu_);
  const auto found = entries_.find(id);
  if (found == entries_.end()) return {};
  Entry& entry = found->second;
  const bool counted = entry.place != Place::kWaiting && entry.user->first == claim.user;
  if (!counted && claim.user_max != 0 && CountOf(claim.user) >= claim.user_max)
    return {.refusal = Refusal::kUserLimit};
  if (entry.place != Place::kOrdinary && ordinary_ >= ordinary_max_)
    return AdmitToReserve(id, entry, claim);
  Move(id, entry, Place::kOrdinary, claim.user);
  return {.place = Place::kOrdinary};
}

ConnectionLimits::Verdict ConnectionLimits::AdmitToReserve(uint64_t id, Entry& entry,
                                                           const Claim& claim) {
  const bool waits = entry.place == Place::kWaiting;
  if (!claim.administrator || (waits && reserved_max_ == 0))
    return {.refusal = Refusal::kNodeLimit};
  if (waits && claim.purpose == Purpose::kHandshake) return {};
  uint64_t displaced = 0;
  if (waits && reserved_.size() >= reserved_max_) {
    displaced = ChooseDisplaced(claim);
    if (displaced == 0) return {.refusal = Refusal::kNodeLimit};
    Erase(displaced);
  }
  if (waits || entry.user->first != claim.user) Move(id, entry, Place::kReserved, claim.user);
  entry.administers |= claim.purpose == Purpose::kAdministration;
  entry.last_use = ++uses_;
  return {.place = Place::kReserved, .displaced = displaced};
}

// Other commands than administrative ones only displace a user with more connections. An operator
// with a user of its own can then do anything, whereas a leak cannot displace anybody.
uint64_t ConnectionLimits::ChooseDisplaced(const Claim& claim) const {
  const size_t own = CountOf(claim.user);
  uint64_t chosen = 0;
  const Entry* weakest = nullptr;
  for (const uint64_t id : reserved_) {
    const Entry& entry = entries_.at(id);
    if (claim.purpose != Purpose::kAdministration &&
        (entry.administers || entry.user->second <= own + 1))
      continue;
    if (weakest == nullptr || std::tie(entry.administers, entry.last_use) <
                                  std::tie(weakest->administers, weakest->last_use)) {
      weakest = &entry;
      chosen = id;
    }
  }
  return chosen;
}

void ConnectionLimits::LogOut(uint64_t id) {
  MutexLock lock(mu_);
  const auto found = entries_.find(id);
  if (found != entries_.end()) Move(id, found->second, Place::kWaiting, {});
}

uint64_t ConnectionLimits::RemoveOldestWaiting(size_t keep) {
  MutexLock lock(mu_);
  if (waiting_.size() <= keep) return 0;
  const uint64_t id = *waiting_.begin();
  Erase(id);
  return id;
}

bool ConnectionLimits::AddSentinelClient() {
  MutexLock lock(mu_);
  if (ordinary_ >= ordinary_max_) return false;
  ++ordinary_;
  return true;
}

void ConnectionLimits::RemoveSentinelClient() {
  MutexLock lock(mu_);
  --ordinary_;
}

bool ConnectionLimits::full() const {
  MutexLock lock(mu_);
  return ordinary_ >= ordinary_max_;
}

size_t ConnectionLimits::ConnectionsOf(std::string_view user) const {
  MutexLock lock(mu_);
  return CountOf(user);
}

}  // namespace kiwi::connection

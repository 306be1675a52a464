#include "clients/connection/connection_limits.h"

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
  if (entry.place == Place::kWaiting) {
    waiting_.erase(id);
  } else {
    --(entry.place == Place::kOrdinary ? ordinary_ : reserved_);
    if (--entry.user->second == 0) users_.erase(entry.user);
  }
  entry = {.place = place};
  if (place == Place::kWaiting) {
    waiting_.insert(id);
    return;
  }
  ++(place == Place::kOrdinary ? ordinary_ : reserved_);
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
  if (waits && reserved_ >= reserved_max_) {
    // A user with few connections is not the one who leaks, so it may run any command. A waiting
    // connection is not counted, however, and would escape the user's own limit.
    const bool may_work = claim.user_max == 0 && CountOf(claim.user) < reserved_max_;
    if (claim.purpose == Purpose::kAdministration || may_work) return {};
    return {.refusal = Refusal::kNodeLimit};
  }
  if (waits || entry.user->first != claim.user) Move(id, entry, Place::kReserved, claim.user);
  return {.place = Place::kReserved};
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

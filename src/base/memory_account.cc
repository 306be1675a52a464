#include "base/memory_account.h"

#include <algorithm>
#include <utility>

#include "base/process.h"

namespace kiwi::memory {
namespace {

constexpr uint64_t kMarginBytesMax = 512 << 20;
// A share above this size is large; see CapacityForLarge.
constexpr uint64_t kModerateBytes = 2 << 20;
constexpr uint64_t kSmallPoolDivisor = 64;
constexpr int64_t kSampleValidNs = 100 * kNsPerMs;
constexpr int64_t kContendedNs = 1000 * kNsPerMs;
constexpr uint64_t kTurnoverBytesPerSampleMin = 1 << 20;
// Keeps the sums from overflowing, whatever a caller has estimated.
constexpr uint64_t kShareBytesMax = uint64_t{1} << 48;

// Adds a sixteenth and 1 KB, so that a reservation that grows in small steps rarely needs the
// account.
uint64_t ShareFor(uint64_t bytes) {
  return bytes == 0 ? 0 : std::min(bytes, kShareBytesMax) / 16 * 17 + 1024;
}

// Large shares must leave an eighth of the capacity free. Otherwise one large reply could take the
// memory that a pop needs for its reply, after the element is already removed.
uint64_t CapacityForLarge(uint64_t capacity) { return capacity / 8 * 7; }

uint64_t IfSmall(uint64_t share) { return share <= ShareFor(Account::kSmallBytes) ? share : 0; }

uint64_t UsableBytes(const Usage& usage) {
  const uint64_t free = usage.BytesBelow(100);
  return std::max(usage.BytesBelow(kUsablePercent), free - std::min(free, kMarginBytesMax));
}

Usage SampleProcess(bool purge) {
  if (purge) ReleaseFreeMemory();
  const Usage resident = ReadUsage();
  const Usage mapped = ReadAddressSpaceUsage();
  return UsableBytes(mapped) < UsableBytes(resident) ? mapped : resident;
}

}  // namespace

Account& Account::OfProcess() {
  static auto* const account = new Account(SampleProcess, &SystemClock());
  return *account;
}

uint64_t Account::Capacity() {
  if (SampleIsStale()) {
    MutexLock lock(mu_);
    if (SampleIsStale()) Sample(/*purge=*/false);
  }
  return std::min<uint64_t>(free_, capacity_max_);
}

uint64_t Account::Available() {
  const uint64_t capacity = Capacity();
  return capacity - std::min<uint64_t>(capacity, total_);
}

bool Account::IsContended() {
  return clock_.MonotonicNs() < contended_until_ns_ || total_ > Capacity();
}

void Account::Change(Use use, uint64_t from, uint64_t to) {
  reserved_[static_cast<size_t>(use)] += to - from;
  total_ += to - from;
  small_total_ += IfSmall(to) - IfSmall(from);
  turnover_ += std::max(from, to) - std::min(from, to);
}

bool Account::TryChange(Use use, uint64_t from, uint64_t to) {
  const auto take = [&] {
    const uint64_t capacity = to > kModerateBytes ? CapacityForLarge(Capacity()) : Capacity();
    const bool pooled = IfSmall(to) != 0 && small_total_ + to - from <=
                                                std::min<uint64_t>(small_pool_, capacity_max_ / 4);
    for (uint64_t total = total_; pooled || total + to - from <= capacity;) {
      if (total_.compare_exchange_weak(total, total + to - from)) return true;
    }
    return false;
  };
  if (!take()) {
    PurgeIfPromising();
    if (!take()) {
      ++refusals_[static_cast<size_t>(use)];
      // A request that could not fit by itself is no reason for the others to give way.
      if (to <= CapacityForLarge(Capacity()) + total_ - from)
        contended_until_ns_ = clock_.MonotonicNs() + kContendedNs;
      return false;
    }
  }
  reserved_[static_cast<size_t>(use)] += to - from;
  small_total_ += IfSmall(to) - IfSmall(from);
  turnover_ += to - from;
  return true;
}

// The allocator keeps freed pages for seconds, during which they look used.
void Account::PurgeIfPromising() {
  MutexLock lock(mu_);
  if (clock_.MonotonicNs() < purge_due_ns_ && turnover_ < purge_due_turnover_) return;
  purge_due_turnover_ = turnover_ + kTurnoverBytesPerSampleMin;
  Sample(/*purge=*/true);
  purge_due_ns_ = sample_due_ns_;
}

// Releases count too, because their memory may have become a value or a part of an index.
bool Account::SampleIsStale() const {
  return turnover_ >= sample_due_turnover_ || clock_.MonotonicNs() >= sample_due_ns_;
}

void Account::Sample(bool purge) {
  const uint64_t turnover = turnover_;
  const Usage usage = sample_(purge);
  free_ = UsableBytes(usage);
  small_pool_ = usage.limit_bytes / kSmallPoolDivisor;
  sample_due_turnover_ = turnover + std::max(kTurnoverBytesPerSampleMin, free_ / 8);
  sample_due_ns_ = clock_.MonotonicNs() + kSampleValidNs;
}

Reservation::Reservation(Reservation&& other) noexcept
    : account_(other.account_),
      bytes_(std::exchange(other.bytes_, 0)),
      held_(std::exchange(other.held_, 0)),
      use_(other.use_) {}

Reservation& Reservation::operator=(Reservation&& other) noexcept {
  if (this == &other) return *this;
  Resize(0);
  account_ = other.account_;
  bytes_ = std::exchange(other.bytes_, 0);
  held_ = std::exchange(other.held_, 0);
  use_ = other.use_;
  return *this;
}

bool Reservation::TryHold(uint64_t bytes) {
  if (!account().TryChange(use_, held_, ShareFor(bytes))) return false;
  held_ = ShareFor(bytes);
  bytes_ = bytes;
  return true;
}

void Reservation::Hold(uint64_t bytes) {
  account().Change(use_, std::exchange(held_, ShareFor(bytes)), ShareFor(bytes));
}

}  // namespace kiwi::memory

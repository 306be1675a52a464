#include "search/node/memory_guard.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "search/node/background.h"

namespace kiwi::search {
namespace {

// Each attempt copies its documents anew, so a larger one is repeated less often.
constexpr int64_t kReserveAgainNs = 100 * kNsPerMs;
constexpr int64_t kReserveAgainNsPerByte = 20;
constexpr int64_t kShortageNsMax = 4000 * kNsPerMs;
// The pause before a rebuild doubles with each failure, from two seconds to about four minutes.
constexpr int64_t kRebuildPauseNs = 1000 * kNsPerMs;
constexpr int kRebuildDoublingsMax = 8;
constexpr int64_t kRebuildSpeedupWithRoom = 16;
// With a tiny maxmemory, the fixed cost of a few segments would otherwise fail an index.
constexpr uint64_t kExcessBytesMin = uint64_t{8} << 20;

}  // namespace

void MemoryGuard::Review(std::shared_ptr<const Indexes> indexes) {
  std::erase_if(waits_, [](const auto& wait) { return wait.first->epoch() != wait.second.epoch; });
  std::erase_if(failures_, [](const auto& failure) { return !failure.first->failed(); });
  indexes_ = std::move(indexes);
  RetryOne();
}

bool MemoryGuard::IsStarved() const {
  return std::ranges::any_of(waits_,
                             [](auto& wait) { return wait.second.limit == Limit::kAccount; });
}

bool MemoryGuard::MayIndex(Index& index) const {
  if (const auto it = failures_.find(&index); it != failures_.end() && !it->second.retrying)
    return false;
  const auto wait = waits_.find(&index);
  if (wait == waits_.end() || wait->second.limit != Limit::kAccount) return true;
  const int64_t pause_ns =
      kReserveAgainNs + kReserveAgainNsPerByte * static_cast<int64_t>(wait->second.wanted_bytes);
  return SystemClock().MonotonicNs() - wait->second.tried_ns >= std::min(pause_ns, kShortageNsMax);
}

bool MemoryGuard::MayScan(Index& index) {
  const auto wait = waits_.find(&index);
  if (!MayIndex(index) || (wait != waits_.end() && wait->second.limit == Limit::kAccount))
    return false;
  // The rebuild after a restart evicts nothing, so waiting would not help it.
  const bool restarted = !index.failed() && index.state().cause != Index::Cause::kCreated;
  return NoteAttempt(index, Limit::kMaxmemory, 0, restarted || BuildFitsMaxmemory(0));
}

bool MemoryGuard::Reserve(Index& index, uint64_t bytes, memory::Reservation* room) {
  const uint64_t wanted = bytes == 0 ? 0 : std::max(bytes, kLastingReservationBytesMin);
  return NoteAttempt(index, Limit::kAccount, wanted, room->TryResize(wanted));
}

void MemoryGuard::CheckGrowth(Index& index) {
  const uint64_t limit = maxmemory();
  if (limit == 0) return;
  // Neither keys beyond a lowered limit nor the builds of other indexes fail a complete index.
  uint64_t used = std::min<uint64_t>(keyspace_.memory_bytes(), limit);
  for (const std::shared_ptr<Index>& other : *indexes_)
    used += other->built() || !index.built() ? other->bytes() : 0;
  if (used > limit + std::max(limit / 2, kExcessBytesMin)) Fail(index, Limit::kMaxmemory, 0);
}

void MemoryGuard::FailForQueue(Index& index) { Fail(index, Limit::kAccount, LastingRoomBytes()); }

uint64_t MemoryGuard::maxmemory() const {
  return static_cast<uint64_t>(keyspace_.Get(&keyspace::KeyspaceOptions::maxmemory));
}

bool MemoryGuard::BuildFitsMaxmemory(uint64_t added_bytes) const {
  const uint64_t limit = maxmemory();
  return limit == 0 ||
         keyspace_.memory_bytes() + catalog_.bytes() + added_bytes <= limit + limit / 4;
}

bool MemoryGuard::NoteAttempt(Index& index, Limit limit, uint64_t wanted_bytes, bool fits) {
  const auto known = waits_.find(&index);
  if (fits) {
    if (known != waits_.end() && known->second.limit == limit) waits_.erase(known);
    return true;
  }
  // Read the epoch first: Review must notice a drop before it releases the index.
  const uint64_t epoch = index.epoch();
  if (index.state().dropped) return false;
  const int64_t now_ns = SystemClock().MonotonicNs();
  // The account rounds reservations up, and keeps a part from large ones. The queues stay both
  // allocated and reserved meanwhile.
  const bool transient =
      limit == Limit::kAccount &&
      (wanted_bytes + 2 * catalog_.backlog().bytes) / 4 * 5 <= LastingRoomBytes();
  // The largest indexes fail first, because the others may fit afterwards.
  const auto is_larger = [&](const auto& other) {
    return other.first != &index && other.second.tried_ns != other.second.since_ns &&
           (other.first->bytes() + other.second.wanted_bytes) / 2 > index.bytes() + wanted_bytes;
  };
  const bool waits_anew =
      known == waits_.end() || transient || std::ranges::any_of(waits_, is_larger);
  const int64_t since_ns = waits_anew ? now_ns : known->second.since_ns;
  waits_.insert_or_assign(&index, Wait{limit, epoch, wanted_bytes, since_ns, now_ns});
  if (now_ns - since_ns >= kShortageNsMax) Fail(index, limit, wanted_bytes);
  return false;
}

void MemoryGuard::Fail(Index& index, Limit limit, uint64_t wanted_bytes) {
  Failure& failure = failures_[&index];
  failure = {.needed_bytes = index.bytes(),
             .wanted_bytes = wanted_bytes,
             .at_ns = SystemClock().MonotonicNs(),
             .count = std::min(failure.count + 1, kRebuildDoublingsMax)};
  waits_.erase(&index);
  const std::string_view why =
      limit == Limit::kAccount
          ? "the free memory of this node; drop the index, delete documents, or add memory"
          : "maxmemory; drop the index, delete documents, or raise maxmemory";
  if (failure.count == 1) {
    KIWI_LOG(kError, "a search index has failed index=\"{}\" bytes={} reason=\"it exceeds {}\"",
             Printable(index.name(), 256), failure.needed_bytes + wanted_bytes, why);
  }
  index.Fail({StatusCode::kNoSpace,
              fmt::format("OOM the index {} does not fit into {}", index.name(), why)},
             failure.count > 1 ? catalog_.EvictionLimit() : 0);
  catalog_.ChargeMemory();
}

void MemoryGuard::RetryOne() {
  if (std::ranges::any_of(failures_, [](auto& failure) { return failure.second.retrying; })) return;
  Failure* oldest = nullptr;
  for (auto& [index, failure] : failures_) {
    const bool has_room = BuildFitsMaxmemory(failure.needed_bytes) &&
                          (failure.needed_bytes + failure.wanted_bytes) / 4 * 5 <=
                              memory::Account::OfProcess().Available();
    // Even without more free memory, the index may fit after its documents have changed.
    const int64_t pause_ns =
        (kRebuildPauseNs << failure.count) / (has_room ? kRebuildSpeedupWithRoom : 1);
    if (SystemClock().MonotonicNs() - failure.at_ns < pause_ns) continue;
    if (oldest == nullptr || failure.at_ns < oldest->at_ns) oldest = &failure;
  }
  if (oldest != nullptr) oldest->retrying = true;
}

}  // namespace kiwi::search

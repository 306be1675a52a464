// Helpers of the indexer and the merger, whose threads start with the first index.
#pragma once

#include <cstdint>
#include <functional>

#include "base/memory_account.h"
#include "base/runtime/service.h"

namespace kiwi::search {

// Has `thread` call `round`, which returns the pause until its next call. Starts the thread if
// necessary. If that fails, call this again later.
void WakeForRound(runtime::Service& thread, std::function<runtime::Duration()> round);

// The least reservation for memory that stays allocated afterwards. The account's pool for small
// reservations would admit such memory without end.
inline constexpr uint64_t kLastingReservationBytesMin = 2 * memory::Account::kSmallBytes;

// Returns the most that the account could offer once all reservations have ended, in bytes.
// Thread-safe.
uint64_t LastingRoomBytes();

}  // namespace kiwi::search

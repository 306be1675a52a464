#include "commands/scripting/headroom.h"

#include <algorithm>
#include <string>
#include <utility>

#include "base/coding.h"
#include "base/memory_account.h"
#include "base/memory_usage.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kOverrunsItem = "script-overruns";
// Spares ordinary scripts the update of the metadata item.
constexpr uint64_t kIgnoredOverrunBytesMax = 1 << 10;

uint64_t ReadOverruns(const keyspace::Metadata& metadata) {
  const keyspace::Metadata::Text text = metadata.Find(kOverrunsItem);
  if (text == nullptr) return 0;
  std::string_view in = *text;
  uint64_t bytes = 0;
  return GetFixed(&in, &bytes) ? bytes : 0;
}

// A stopped script leaves partial writes, so scripts may also use a part of the margin above the
// account. That part must run out too, because a script that deletes first is never refused.
uint64_t FreeBytesForScripts() {
  constexpr uint64_t kFromMarginBytesMax = 6 << 20;
  constexpr uint64_t kMarginEndPercent = 96;
  const uint64_t capacity = memory::Account::OfProcess().Capacity();
  if (capacity >= kFromMarginBytesMax) return capacity;
  return std::clamp(memory::ReadUsage().BytesBelow(kMarginEndPercent) / 2, capacity,
                    kFromMarginBytesMax);
}

}  // namespace

Headroom Headroom::Measure(const keyspace::Metadata& metadata,
                           const keyspace::StoredProgram* program) {
  const uint64_t seen = ReadOverruns(metadata);  // First, so that the free memory reflects them.
  const uint64_t expected = program != nullptr ? program->habits->extra_bytes.load() : 0;
  return {.free = FreeBytesForScripts(),
          .reserved = expected == UINT64_MAX ? 0 : ReservationFor(expected),
          .overruns = seen};
}

uint64_t Headroom::ReservationFor(uint64_t bytes) {
  return bytes == 0 ? 0 : std::min(bytes, memory::Account::OfProcess().Capacity() / 4);
}

// A call may use three quarters of the free memory. Its growth then fits into that memory, and its
// heap into the margin that the account leaves.
uint64_t Headroom::Allowance() const { return free / 4 * 3; }

// Other scripts may take the remaining quarter of the free memory, which is a third of the
// allowance.
bool Headroom::IsUsedUp(const keyspace::Metadata& metadata) const {
  return ReadOverruns(metadata) > overruns + Allowance() / 3;
}

void Headroom::Settle(uint64_t bytes, keyspace::Metadata& metadata) const {
  if (bytes <= reserved + kIgnoredOverrunBytesMax) return;
  // Passing the bytes through the account brings its next sample forward.
  memory::Reservation(memory::Use::kWrites).Resize(bytes - reserved);
  std::string text;
  PutFixed(&text, ReadOverruns(metadata) + bytes - reserved);
  metadata.Set(kOverrunsItem, std::move(text));
}

}  // namespace kiwi::commands

#include "storage/kv/wal_order.h"

#include <algorithm>
#include <charconv>

#include "base/coding.h"
#include "base/hash.h"

namespace kiwi::storage {
namespace {

// A sync note includes its log file's number, because the write that carries it may go to the next
// log file.
std::string SyncNotePrefix(uint64_t number) {
  std::string prefix = "\x01synced";
  PutBigEndian(&prefix, number);
  return prefix;
}

std::string EncodeSyncNote(uint64_t number, uint64_t synced_bytes) {
  std::string note = SyncNotePrefix(number);
  PutFixed(&note, synced_bytes);
  PutFixed<uint32_t>(&note, ExtendCrc32c(0, note));
  return note;
}

}  // namespace

bool IsWalPath(std::string_view path) {
  constexpr size_t kDigitsMin = 6;
  path.remove_prefix(path.rfind('/') + 1);
  const size_t digits = std::min(path.find_first_not_of("0123456789"), path.size());
  return digits >= kDigitsMin && path.substr(digits) == ".log";
}

bool IsForeignLog(std::string_view name) { return name.ends_with(".log") && !IsWalPath(name); }

uint64_t WalNumber(std::string_view path) {
  path.remove_prefix(path.rfind('/') + 1);
  uint64_t number = 0;
  std::from_chars(path.data(), path.data() + path.size(), number);
  return number;
}

uint64_t NotedSyncedBytes(uint64_t number, std::string_view bytes) {
  const std::string prefix = SyncNotePrefix(number);
  uint64_t most = 0;
  for (size_t at = bytes.find(prefix); at != std::string_view::npos;
       at = bytes.find(prefix, at + 1)) {
    std::string_view rest = bytes.substr(at + prefix.size());
    uint64_t synced = 0;
    if (GetFixed(&rest, &synced) && bytes.substr(at).starts_with(EncodeSyncNote(number, synced)))
      most = std::max(most, synced);
  }
  return most;
}

std::string WalOrder::TakeSyncNote() {
  MutexLock lock(mu_);
  const auto newest = std::ranges::max_element(open_, {}, &File::number_);
  if (newest == open_.end()) return {};
  File& file = **newest;
  const uint64_t synced = file.synced_;
  if (file.noted_.exchange(synced) == synced) return {};
  return EncodeSyncNote(file.number_, synced);
}

}  // namespace kiwi::storage

// Encoding of the log's records: keys, values and checksums. Format (docs/formats.md):
//
//   key               value
//   'e' + index u64   version u8, type u8, term u64, checksum u64; then the entry's payload
//   one letter        version u8, checksum u64; then the record, encoded by base/fields.h
//
// The one-letter keys are 'b' (base), 'c' (membership), 'd' (state directory), 'h' (hard state),
// 'i' (disk id) and 's' (snapshot meta).
//
// Integers of fixed size are little-endian, except for the big-endian index in a key. A checksum
// covers the key as well as the value, so that no record is mistaken for another. Decoders return
// kCorruption, or kSerialization for another version, and name the record.
#pragma once

#include <array>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>

#include "base/fields.h"
#include "base/status.h"
#include "raft/core/storage.h"
#include "raft/core/types.h"

namespace kiwi::raft {

inline constexpr uint8_t kLogFormatVersion = 1;

// The stored type of an encrypted entry (entry_cipher.h). DurableLog never returns it.
inline constexpr EntryType kSealedEntry{'S'};

// Returns kCorruption with "raft log: " before the message.
Status CorruptLog(std::string message);

inline constexpr std::string_view kBaseKey = "b";
inline constexpr std::string_view kMembershipKey = "c";
inline constexpr std::string_view kStateDirKey = "d";
inline constexpr std::string_view kHardStateKey = "h";
inline constexpr std::string_view kDiskIdKey = "i";
inline constexpr std::string_view kSnapshotKey = "s";
// All entries lie in [kEntriesBegin, kEntriesEnd).
inline constexpr std::string_view kEntriesBegin = "e";
inline constexpr std::string_view kEntriesEnd = "f";

// The entry just before the log's first one, that is, the last entry that was compacted away or
// replaced by a snapshot.
struct LogBase {
  LogIndex index = 0;
  Term term = 0;

  static auto Fields(auto& b) { return std::tie(b.index, b.term); }
};

class EntryKey {
 public:
  explicit EntryKey(LogIndex index);
  std::string_view view() const { return {bytes_.data(), bytes_.size()}; }

 private:
  std::array<char, 9> bytes_;
};

// Precedes the payload in an entry's value.
class EntryHeader {
 public:
  static constexpr size_t kBytes = 18;
  explicit EntryHeader(const Entry& entry);
  std::string_view view() const { return {bytes_.data(), bytes_.size()}; }

 private:
  std::array<char, kBytes> bytes_;
};

Result<Entry> DecodeEntry(std::string_view key, std::string_view value);

// WrapRecord prefixes a record's payload with the version and checksum. UnwrapRecord verifies and
// strips them.
std::string WrapRecord(std::string_view key, std::string_view payload);
Result<std::string_view> UnwrapRecord(std::string_view key, std::string_view value);
Status MalformedRecord(std::string_view key);

template <typename Record>
std::string EncodeRecord(std::string_view key, const Record& record) {
  return WrapRecord(key, Encode(record));
}

template <typename Record>
Status DecodeRecord(std::string_view key, std::string_view value, Record* record) {
  KIWI_ASSIGN_OR_RETURN(const std::string_view payload, UnwrapRecord(key, value));
  std::optional<Record> decoded = Decode<Record>(payload);
  if (!decoded) return MalformedRecord(key);
  *record = *std::move(decoded);
  return {};
}

// Calls put(key, record) for each record that the batch changes. The batch's entries are not
// included.
void ForEachRecord(const LogBatch& batch, auto put) {
  if (batch.snapshot != nullptr) {
    put(kBaseKey, LogBase{batch.snapshot->index, batch.snapshot->term});
    put(kSnapshotKey, *batch.snapshot);
    if (batch.membership == nullptr) put(kMembershipKey, batch.snapshot->membership);
  }
  if (batch.membership != nullptr) put(kMembershipKey, *batch.membership);
  if (batch.state_dir != nullptr) put(kStateDirKey, *batch.state_dir);
  if (batch.disk_id != nullptr) put(kDiskIdKey, *batch.disk_id);
  if (batch.hard_state != nullptr) put(kHardStateKey, *batch.hard_state);
}

}  // namespace kiwi::raft

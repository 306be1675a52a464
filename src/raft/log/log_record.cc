#include "raft/log/log_record.h"

#include <spdlog/fmt/fmt.h>

#include <bit>
#include <cstring>

#include "base/coding.h"
#include "base/hash.h"

namespace kiwi::raft {

Status CorruptLog(std::string message) {
  return {StatusCode::kCorruption, "raft log: " + std::move(message)};
}
namespace {

constexpr size_t kChecksumOffset = 10;  // in an entry's header

// Reports an unknown format version. The code is kSerialization rather than kCorruption, because
// the engine's own checksums would have caught a damaged version byte.
Status WrongVersion(std::string_view what, uint8_t version) {
  return {StatusCode::kSerialization,
          fmt::format("raft log: {} has format version {}, this release reads {}", what, version,
                      kLogFormatVersion)};
}

// `head` is the header's bytes before its checksum.
uint64_t EntryChecksum(const char* head, LogIndex index, std::string_view payload) {
  std::array<char, kChecksumOffset + sizeof(index)> bytes;
  std::memcpy(bytes.data(), head, kChecksumOffset);
  std::memcpy(bytes.data() + kChecksumOffset, &index, sizeof(index));
  return Hash64(payload, Checksum64({bytes.data(), bytes.size()}));
}

uint64_t RecordChecksum(std::string_view key, std::string_view payload) {
  return Hash64(payload, Hash64(key, kLogFormatVersion));
}

std::string_view RecordName(std::string_view key) {
  if (key == kBaseKey) return "the log's base";
  if (key == kMembershipKey) return "the membership";
  if (key == kStateDirKey) return "the state directory";
  if (key == kHardStateKey) return "the hard state";
  return key == kDiskIdKey ? "the disk id" : "the snapshot meta";
}

}  // namespace

EntryKey::EntryKey(LogIndex index) {
  bytes_[0] = kEntriesBegin[0];
  const uint64_t big_endian = std::byteswap(index);
  std::memcpy(bytes_.data() + 1, &big_endian, sizeof(big_endian));
}

EntryHeader::EntryHeader(const Entry& entry) {
  bytes_[0] = static_cast<char>(kLogFormatVersion);
  bytes_[1] = static_cast<char>(entry.type);
  std::memcpy(bytes_.data() + 2, &entry.term, sizeof(entry.term));
  const uint64_t checksum = EntryChecksum(bytes_.data(), entry.index, entry.bytes());
  std::memcpy(bytes_.data() + kChecksumOffset, &checksum, sizeof(checksum));
}

Result<Entry> DecodeEntry(std::string_view key, std::string_view value) {
  Entry entry;
  key.remove_prefix(kEntriesBegin.size());
  if (!GetBigEndian(&key, &entry.index) || !key.empty()) {
    return CorruptLog("a key among the entries has the wrong length");
  }
  if (value.size() < EntryHeader::kBytes) {
    return CorruptLog(fmt::format("entry {} is cut short", entry.index));
  }
  const char* head = value.data();
  uint64_t checksum = 0;
  std::memcpy(&entry.term, head + 2, sizeof(entry.term));
  std::memcpy(&checksum, head + kChecksumOffset, sizeof(checksum));
  value.remove_prefix(EntryHeader::kBytes);
  if (const auto version = static_cast<uint8_t>(head[0]); version != kLogFormatVersion) {
    return WrongVersion(fmt::format("entry {}", entry.index), version);
  }
  if (checksum != EntryChecksum(head, entry.index, value)) {
    return CorruptLog(fmt::format("entry {} fails its checksum", entry.index));
  }
  entry.type = static_cast<EntryType>(head[1]);
  if (entry.type > EntryType::kConfChange && entry.type != kSealedEntry) {
    return CorruptLog(fmt::format("entry {} has an unknown type, {}", entry.index, int{head[1]}));
  }
  if (!value.empty()) entry.data = std::make_shared<const std::string>(value);
  return entry;
}

std::string WrapRecord(std::string_view key, std::string_view payload) {
  std::string value(1, static_cast<char>(kLogFormatVersion));
  PutFixed(&value, RecordChecksum(key, payload));
  value += payload;
  return value;
}

Result<std::string_view> UnwrapRecord(std::string_view key, std::string_view value) {
  uint8_t version = 0;
  uint64_t checksum = 0;
  if (!GetFixed(&value, &version)) return CorruptLog(fmt::format("{} is empty", RecordName(key)));
  if (version != kLogFormatVersion) return WrongVersion(RecordName(key), version);
  if (GetFixed(&value, &checksum) && checksum == RecordChecksum(key, value)) return value;
  return CorruptLog(fmt::format("{} (key '{}') fails its checksum", RecordName(key), key));
}

Status MalformedRecord(std::string_view key) {
  return CorruptLog(fmt::format("{} does not decode", RecordName(key)));
}

}  // namespace kiwi::raft

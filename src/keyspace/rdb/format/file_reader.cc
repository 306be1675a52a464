#include "keyspace/rdb/format/file_reader.h"

#include <algorithm>
#include <limits>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"
#include "keyspace/rdb/format/value_parser.h"

namespace kiwi::rdb {
namespace {

constexpr size_t kBufferBytes = size_t{64} << 10;
constexpr std::string_view kFirstHeaderWithChecksum = "REDIS0005";

// Skips a value. If the value belongs to a module that Kiwi lacks, marks the entry as unsupported.
class Skipper final : public ValueVisitor {
 public:
  explicit Skipper(FileEntry* entry) : entry_(entry) {}

  bool OnModule(const std::string& name, uint64_t version, uint64_t parts) override {
    // A module that is loaded but unused writes only the position of its record, and counts of 0.
    if (entry_->kind == FileEntry::Kind::kModuleData && parts <= 1) return true;
    if (entry_->kind == FileEntry::Kind::kModuleData &&
        (name == "ft_index0" || name == "scdtype00" || name == "Vk-Search")) {
      entry_->dropped =
          "search indexes are not read from RDB data; only an import from a running server "
          "recreates them, without aliases, synonyms and dictionaries";
      return true;
    }
    entry_->unsupported =
        name == "ReJSON-RL"
            ? "a JSON document in encoding " + std::to_string(version) + ", which Kiwi cannot read"
            : "data of the module " + name + ", which Kiwi does not have";
    return true;
  }

 private:
  FileEntry* const entry_;
};

}  // namespace

FileReader::FileReader(Read read)
    : read_(std::move(read)), buffer_(kBufferBytes, '\0'), in_([this] { return Refill(); }) {}

Result<bool> FileReader::Next(FileEntry* entry) {
  *entry = {};
  if (header_.empty() && !ReadHeader()) return in_.status();
  for (uint8_t code = 0; in_.ReadFixed(&code);) {
    const Opcode opcode{code};
    const bool is_key = opcode < kFirstOpcode;
    if (!(is_key ? ReadKey(TypeCode{code}, entry) : ReadRecord(opcode, entry))) break;
    if (opcode == Opcode::kEnd) return false;
    if (is_key || entry->kind != FileEntry::Kind::kKey) return true;
  }
  return in_.status();
}

bool FileReader::ReadHeader() {
  if (!in_.ReadBytes(kFileHeaderBytes, &header_)) return false;
  const std::string magic = header_.substr(0, header_.find_first_of("0123456789"));
  return magic == kRedisMagic || magic == kValkeyMagic || in_.Fail("this is not an RDB file");
}

bool FileReader::ReadChecksum() {
  if (header_ < kFirstHeaderWithChecksum) return true;
  Account();
  const uint64_t expected = checksum_;
  uint64_t stored = 0;
  if (!in_.ReadFixed(&stored)) return false;
  // Redis stores a checksum of 0 if its rdbchecksum option is off.
  if (stored == 0 || stored == expected) return true;
  return in_.Fail("the checksum is wrong, so something before it is damaged");
}

bool FileReader::ReadRecord(Opcode opcode, FileEntry* entry) {
  uint64_t n = 0;
  switch (opcode) {
    case Opcode::kKeyMetaOrSlotImport:
      return header_.starts_with(kValkeyMagic) ? SkipSlotImport() : SkipKeyMeta(entry);
    case Opcode::kSlotInfo:
      return in_.ReadLength(&n) && in_.ReadLength(&n) && in_.ReadLength(&n);
    case Opcode::kFunction:
      entry->kind = FileEntry::Kind::kLibrary;
      return in_.ReadString(&entry->value);
    case Opcode::kModuleAux:
      entry->kind = FileEntry::Kind::kModuleData;
      return SkipValue(TypeCode::kModule2, entry);
    case Opcode::kIdle:
      if (!in_.ReadLength(&n)) return false;
      entry->idle_s =
          static_cast<int64_t>(std::min<uint64_t>(n, std::numeric_limits<uint32_t>::max()));
      return true;
    case Opcode::kFrequency: {
      uint8_t frequency = 0;
      if (!in_.ReadFixed(&frequency)) return false;
      entry->frequency = frequency;
      return true;
    }
    case Opcode::kAux:
      return ReadAux();
    case Opcode::kResizeDb:
      return in_.ReadLength(&n) && in_.ReadLength(&n);
    case Opcode::kExpiresAtMs:
      return in_.ReadFixed(&entry->expires_at_ms);
    case Opcode::kExpiresAtS: {
      int32_t seconds = 0;
      if (!in_.ReadFixed(&seconds)) return false;
      entry->expires_at_ms = int64_t{seconds} * 1000;
      return true;
    }
    case Opcode::kSelectDb:
      return in_.ReadLength(&db_);
    case Opcode::kEnd:
      return ReadChecksum();
  }
  return in_.Fail("unknown opcode " + std::to_string(static_cast<int>(opcode)) +
                  " in a file of format " + header_);
}

bool FileReader::ReadAux() {
  std::string name;
  if (!in_.ReadString(&name)) return false;
  if (name != "repl-stream-db") return in_.SkipString();
  std::string value;
  if (!in_.ReadString(&value)) return false;
  // The value is -1 if the replication stream begins with its own SELECT.
  if (!ParseUint64(value, &stream_db_)) stream_db_ = 0;
  return true;
}

// Skips the metadata that modules have attached to the next key. Each item starts with a 4-byte
// class identifier.
bool FileReader::SkipKeyMeta(FileEntry* entry) {
  entry->dropped = "keys arrive without the metadata that modules have attached to them";
  uint64_t count = 0;
  if (!in_.ReadLength(&count)) return false;
  for (; count > 0; --count) {
    if (!in_.ReadBytes(4, nullptr) || !SkipModuleParts(in_, "that has attached it")) return false;
  }
  return true;
}

// Skips the record of a slot migration in progress: a name and slot ranges.
bool FileReader::SkipSlotImport() {
  uint64_t count = 0;
  if (!in_.SkipString() || !in_.ReadLength(&count)) return false;
  for (uint64_t slot = 0; count > 0; --count) {
    if (!in_.ReadLength(&slot) || !in_.ReadLength(&slot)) return false;
  }
  return true;
}

bool FileReader::ReadKey(TypeCode code, FileEntry* entry) {
  // Check the code first: if it is a newer opcode, no key follows. After kStream3, Redis and Valkey
  // have each numbered their own types, and Kiwi knows only the first one of Valkey.
  const bool of_the_other = header_.starts_with(kValkeyMagic) ? code > TypeCode::kHashValkeyExpiry
                                                              : code == TypeCode::kHashValkeyExpiry;
  if (of_the_other || FindLayout(code) == nullptr) {
    return in_.Fail("unknown type or opcode " + std::to_string(static_cast<int>(code)) +
                    " in a file of format " + header_);
  }
  entry->db = db_;
  if (!in_.ReadString(&entry->key)) return false;
  Account();
  PutFixed(&entry->value, code);
  value_ = &entry->value;
  const bool ok = SkipValue(code, entry);
  Account();
  value_ = nullptr;
  if (!entry->unsupported.empty()) entry->value.clear();
  return ok;
}

bool FileReader::SkipValue(TypeCode code, FileEntry* entry) {
  const Layout* const layout = FindLayout(code);
  if (layout->kind == ValueKind::kArray) entry->unsupported = "an array, which Kiwi does not have";
  Skipper skipper(entry);
  return ParseValue(*layout, in_, skipper);
}

Result<std::string_view> FileReader::Refill() {
  Account();
  KIWI_ASSIGN_OR_RETURN(const size_t size, read_(buffer_.data(), buffer_.size()));
  unaccounted_ = {buffer_.data(), size};
  return unaccounted_;
}

void FileReader::Account() {
  const std::string_view taken = unaccounted_.substr(0, unaccounted_.size() - in_.rest().size());
  unaccounted_ = in_.rest();
  checksum_ = Crc64Jones(taken, checksum_);
  if (value_ != nullptr) value_->append(taken);
}

}  // namespace kiwi::rdb

#include "rdb/format/file_reader.h"

#include <algorithm>
#include <cstring>
#include <limits>
#include <utility>

#include "base/crc64.h"
#include "base/lzf.h"

namespace kiwi::ctl {
namespace {

constexpr size_t kBufferBytes = size_t{64} << 10;
constexpr size_t kHeaderBytes = 9;
constexpr uint64_t kTextBytesMax = uint64_t{1} << 30;  // of a key or a library

enum Opcode : uint8_t {
  kSlotInfo = 244,  // Valkey 8
  kFunction = 245,
  kModuleAux = 247,
  kIdle = 248,
  kFrequency = 249,
  kAux = 250,
  kResizeDb = 251,
  kExpiresAtMs = 252,
  kExpiresAtS = 253,
  kSelectDb = 254,
  kEnd = 255,
};
constexpr uint8_t kFirstOpcode = kSlotInfo;

enum ValueType : uint8_t {
  kString = 0,
  kList = 1,
  kSet = 2,
  kZsetText = 3,
  kHash = 4,
  kZset = 5,
  kModule2 = 7,
  kHashZipmap = 9,
  kListZiplist = 10,
  kSetInts = 11,
  kZsetZiplist = 12,
  kHashZiplist = 13,
  kListZiplists = 14,
  kStream = 15,
  kHashListpack = 16,
  kZsetListpack = 17,
  kListListpacks = 18,
  kStream2 = 19,
  kSetListpack = 20,
  kStream3 = 21,
};

enum PackedString : uint8_t { kInt8 = 0, kInt16 = 1, kInt32 = 2, kLzf = 3 };

// The parts of a module's value, each led by its kind.
enum ModulePart : uint8_t {
  kPartsEnd = 0,
  kSigned = 1,
  kUnsigned = 2,
  kFloat = 3,
  kDouble = 4,
  kText = 5
};

// The upper 54 bits of a module's id are the nine letters of its name.
std::string ModuleName(uint64_t id) {
  constexpr char kLetters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
  std::string name;
  for (int shift = 58; shift >= 10; shift -= 6) name += kLetters[id >> shift & 63];
  return name;
}

}  // namespace

Result<bool> RdbReader::Next(RdbEntry* entry) {
  *entry = {};
  if (format_.empty()) KIWI_RETURN_IF_ERROR(ReadHeader());
  for (bool done = false; !done;) {
    uint8_t opcode = 0;
    KIWI_RETURN_IF_ERROR(TakeFixed(&opcode));
    if (opcode == kEnd) {
      KIWI_RETURN_IF_ERROR(ReadChecksum());
      return false;
    }
    if (opcode >= kFirstOpcode) {
      KIWI_RETURN_IF_ERROR(ReadOpcode(opcode, entry, &done));
    } else {
      KIWI_RETURN_IF_ERROR(ReadKey(opcode, entry));
      done = true;
    }
  }
  return true;
}

Status RdbReader::ReadHeader() {
  std::string header;
  KIWI_RETURN_IF_ERROR(Take(kHeaderBytes, &header));
  const size_t digits = header.find_first_of("0123456789");
  const std::string name = header.substr(0, digits);
  if (name != "REDIS" && name != "VALKEY") return Damaged("this is not an RDB file");
  format_ = std::move(header);
  return {};
}

Status RdbReader::ReadChecksum() {
  if (format_ < "REDIS0005") return {};
  Account();
  const uint64_t expected = checksum_;
  uint64_t stored = 0;
  KIWI_RETURN_IF_ERROR(TakeFixed(&stored));
  // 0: rdbchecksum was off.
  if (stored == 0 || stored == expected) return {};
  return Damaged("the checksum is wrong, so something before it is damaged");
}

Status RdbReader::ReadOpcode(uint8_t opcode, RdbEntry* entry, bool* done) {
  uint64_t n = 0;
  switch (opcode) {
    case kSlotInfo:
      return SkipCounts(3);
    case kFunction:
      entry->kind = RdbEntry::Kind::kLibrary;
      *done = true;
      return TakeString(&entry->value);
    case kModuleAux:
      entry->kind = RdbEntry::Kind::kModuleData;
      *done = true;
      return SkipModule(&entry->unfit);
    case kIdle:
      KIWI_RETURN_IF_ERROR(TakeCount(&n));
      entry->idle_s =
          static_cast<int64_t>(std::min<uint64_t>(n, std::numeric_limits<uint32_t>::max()));
      return {};
    case kFrequency: {
      uint8_t frequency = 0;
      KIWI_RETURN_IF_ERROR(TakeFixed(&frequency));
      entry->frequency = frequency;
      return {};
    }
    case kAux:
      return SkipStrings(2);
    case kResizeDb:
      return SkipCounts(2);
    case kExpiresAtMs:
      return TakeFixed(&entry->expires_at_ms);
    case kExpiresAtS: {
      int32_t seconds = 0;
      KIWI_RETURN_IF_ERROR(TakeFixed(&seconds));
      entry->expires_at_ms = int64_t{seconds} * 1000;
      return {};
    }
    case kSelectDb:
      return TakeCount(&db_);
    default:
      return Damaged("unknown opcode " + std::to_string(opcode) + " in a file of format " +
                     format_);
  }
}

Status RdbReader::ReadKey(uint8_t type, RdbEntry* entry) {
  entry->db = db_;
  KIWI_RETURN_IF_ERROR(TakeString(&entry->key));
  Account();
  entry->value.assign(1, static_cast<char>(type));
  value_ = &entry->value;
  too_large_ = false;
  const Status status = SkipValue(type, &entry->unfit);
  Account();
  value_ = nullptr;
  if (too_large_) entry->unfit = "a value larger than RESTORE takes";
  if (!entry->unfit.empty()) entry->value.clear();
  return status;
}

// --- values ---

Status RdbReader::SkipValue(uint8_t type, std::string* unfit) {
  uint64_t count = 1;
  switch (type) {
    case kString:
    case kHashZipmap:
    case kListZiplist:
    case kSetInts:
    case kZsetZiplist:
    case kHashZiplist:
    case kHashListpack:
    case kZsetListpack:
    case kSetListpack:
      return SkipString();
    case kList:
    case kSet:
    case kListZiplists:
      KIWI_RETURN_IF_ERROR(TakeCount(&count));
      return SkipStrings(count);
    case kHash:
      KIWI_RETURN_IF_ERROR(TakeCount(&count));
      for (; count > 0; --count) KIWI_RETURN_IF_ERROR(SkipStrings(2));
      return {};
    case kZset:
      KIWI_RETURN_IF_ERROR(TakeCount(&count));
      for (; count > 0; --count) {
        KIWI_RETURN_IF_ERROR(SkipString());
        KIWI_RETURN_IF_ERROR(Take(sizeof(double)));
      }
      return {};
    case kZsetText:
      return SkipScores();
    case kListListpacks:
      return SkipParts();
    case kStream:
    case kStream2:
    case kStream3:
      return SkipStream(type);
    case kModule2:
      return SkipModule(unfit);
    default:
      return Damaged("unknown type " + std::to_string(type) + " of a value, in a file of format " +
                     format_);
  }
}

// Scores as text: a byte with its length, of which the last three stand for a number of their own.
Status RdbReader::SkipScores() {
  uint64_t count = 0;
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) {
    uint8_t size = 0;
    KIWI_RETURN_IF_ERROR(SkipString());
    KIWI_RETURN_IF_ERROR(TakeFixed(&size));
    if (size < 253) KIWI_RETURN_IF_ERROR(Take(size));
  }
  return {};
}

Status RdbReader::SkipParts() {
  uint64_t count = 0;
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) {
    KIWI_RETURN_IF_ERROR(SkipCounts(1));
    KIWI_RETURN_IF_ERROR(SkipString());
  }
  return {};
}

Status RdbReader::SkipStream(uint8_t type) {
  uint64_t count = 0;
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) KIWI_RETURN_IF_ERROR(SkipStrings(2));
  // The number of entries and the last id; since Redis 7 the first id, the greatest deleted one, and the number
  // of entries ever added.
  KIWI_RETURN_IF_ERROR(SkipCounts(type == kStream ? 3 : 8));
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) KIWI_RETURN_IF_ERROR(SkipGroup(type));
  return {};
}

Status RdbReader::SkipGroup(uint8_t type) {
  constexpr uint64_t kIdBytes = 16;
  constexpr uint64_t kTimeBytes = 8;
  uint64_t count = 0;
  KIWI_RETURN_IF_ERROR(SkipString());
  KIWI_RETURN_IF_ERROR(SkipCounts(type == kStream ? 2 : 3));
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) {
    KIWI_RETURN_IF_ERROR(Take(kIdBytes + kTimeBytes));
    KIWI_RETURN_IF_ERROR(SkipCounts(1));
  }
  KIWI_RETURN_IF_ERROR(TakeCount(&count));
  for (; count > 0; --count) {
    KIWI_RETURN_IF_ERROR(SkipString());
    KIWI_RETURN_IF_ERROR(Take(type == kStream3 ? 2 * kTimeBytes : kTimeBytes));
    uint64_t pending = 0;
    KIWI_RETURN_IF_ERROR(TakeCount(&pending));
    for (; pending > 0; --pending) KIWI_RETURN_IF_ERROR(Take(kIdBytes));
  }
  return {};
}

Status RdbReader::SkipModule(std::string* unfit) {
  uint64_t id = 0;
  KIWI_RETURN_IF_ERROR(TakeCount(&id));
  *unfit = "data of the module " + ModuleName(id) + ", which Kiwi does not have";
  while (true) {
    uint64_t part = 0;
    KIWI_RETURN_IF_ERROR(TakeCount(&part));
    switch (part) {
      case kPartsEnd:
        return {};
      case kSigned:
      case kUnsigned:
        KIWI_RETURN_IF_ERROR(SkipCounts(1));
        break;
      case kFloat:
        KIWI_RETURN_IF_ERROR(Take(sizeof(float)));
        break;
      case kDouble:
        KIWI_RETURN_IF_ERROR(Take(sizeof(double)));
        break;
      case kText:
        KIWI_RETURN_IF_ERROR(SkipString());
        break;
      default:
        return Damaged("unknown part " + std::to_string(part) + " of " + *unfit);
    }
  }
}

Status RdbReader::SkipStrings(uint64_t count) {
  for (; count > 0; --count) KIWI_RETURN_IF_ERROR(SkipString());
  return {};
}

Status RdbReader::SkipCounts(int count) {
  uint64_t n = 0;
  for (; count > 0; --count) KIWI_RETURN_IF_ERROR(TakeCount(&n));
  return {};
}

Status RdbReader::SkipString() {
  Length length;
  KIWI_RETURN_IF_ERROR(TakeLength(&length));
  if (!length.packed) return Take(length.n);
  if (length.n <= kInt32) return Take(uint64_t{1} << length.n);
  if (length.n != kLzf) return Damaged("unknown form of a string");
  uint64_t packed = 0;
  KIWI_RETURN_IF_ERROR(TakeCount(&packed));
  KIWI_RETURN_IF_ERROR(SkipCounts(1));
  return Take(packed);
}

// --- parts of values ---

Status RdbReader::TakeString(std::string* out) {
  Length length;
  KIWI_RETURN_IF_ERROR(TakeLength(&length));
  int8_t int8 = 0;
  int16_t int16 = 0;
  int32_t int32 = 0;
  if (!length.packed) {
    if (length.n > kTextBytesMax) return Damaged("a name or a library is too long");
    return Take(length.n, out);
  }
  switch (length.n) {
    case kInt8:
      KIWI_RETURN_IF_ERROR(TakeFixed(&int8));
      *out = std::to_string(int8);
      return {};
    case kInt16:
      KIWI_RETURN_IF_ERROR(TakeFixed(&int16));
      *out = std::to_string(int16);
      return {};
    case kInt32:
      KIWI_RETURN_IF_ERROR(TakeFixed(&int32));
      *out = std::to_string(int32);
      return {};
    case kLzf: {
      uint64_t packed = 0;
      uint64_t size = 0;
      std::string block;
      KIWI_RETURN_IF_ERROR(TakeCount(&packed));
      KIWI_RETURN_IF_ERROR(TakeCount(&size));
      if (std::max(packed, size) > kTextBytesMax) return Damaged("a name or a library is too long");
      KIWI_RETURN_IF_ERROR(Take(packed, &block));
      return DecompressLzf(block, size, out) ? Status() : Damaged("a packed string is damaged");
    }
    default:
      return Damaged("unknown form of a string");
  }
}

Status RdbReader::TakeCount(uint64_t* n) {
  Length length;
  KIWI_RETURN_IF_ERROR(TakeLength(&length));
  *n = length.n;
  return length.packed ? Damaged("a string stands where a number should") : Status();
}

// The first two bits say how the length goes on.
Status RdbReader::TakeLength(Length* length) {
  uint8_t first = 0;
  KIWI_RETURN_IF_ERROR(TakeFixed(&first));
  length->packed = first >> 6 == 3;
  length->n = first & 0x3f;
  if (first >> 6 == 0 || length->packed) return {};
  int more = 1;
  if (first >> 6 == 2) {
    length->n = 0;
    more = first == 0x81 ? 8 : 4;
    if (first != 0x80 && first != 0x81) return Damaged("unknown form of a length");
  }
  for (; more > 0; --more) {
    uint8_t byte = 0;
    KIWI_RETURN_IF_ERROR(TakeFixed(&byte));
    length->n = length->n << 8 | byte;
  }
  return {};
}

template <typename T>
Status RdbReader::TakeFixed(T* value) {
  static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__);
  if (end_ - at_ >= sizeof(T)) {
    std::memcpy(value, buffer_.data() + at_, sizeof(T));
    at_ += sizeof(T);
    return {};
  }
  std::string bytes;
  KIWI_RETURN_IF_ERROR(Take(sizeof(T), &bytes));
  std::memcpy(value, bytes.data(), sizeof(T));
  return {};
}

Status RdbReader::Take(uint64_t size, std::string* out) {
  while (size > 0) {
    if (at_ == end_) KIWI_RETURN_IF_ERROR(Fill());
    const auto n = static_cast<size_t>(std::min<uint64_t>(size, end_ - at_));
    if (out != nullptr) out->append(buffer_, at_, n);
    at_ += n;
    size -= n;
  }
  return {};
}

// --- the source ---

Status RdbReader::Fill() {
  Account();
  buffer_offset_ += end_;
  accounted_ = at_ = end_ = 0;
  buffer_.resize(kBufferBytes);
  KIWI_ASSIGN_OR_RETURN(end_, read_(buffer_.data(), buffer_.size()));
  return end_ > 0 ? Status() : Damaged("the file ends too early");
}

void RdbReader::Account() {
  const std::string_view taken = std::string_view(buffer_).substr(accounted_, at_ - accounted_);
  checksum_ = Crc64Jones(taken, checksum_);
  accounted_ = at_;
  if (value_ == nullptr || too_large_) return;
  too_large_ = value_->size() + taken.size() > value_bytes_max_;
  if (too_large_) {
    value_->clear();
    value_->shrink_to_fit();
  } else {
    value_->append(taken);
  }
}

Status RdbReader::Damaged(const std::string& why) const {
  return {StatusCode::kCorruption, "at byte " + std::to_string(offset()) + ": " + why};
}

}  // namespace kiwi::ctl

// The constants of Redis's RDB format, which the reader and the writer share.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace kiwi::rdb {

inline constexpr uint16_t kVersion = 10;             // Redis 7.0, which Kiwi writes
inline constexpr uint16_t kStream3Version = 11;      // Redis 7.2
inline constexpr uint16_t kStream5Version = 14;      // Redis 8.8
inline constexpr uint16_t kNewestRedisVersion = 14;  // Redis 8.8, whose types Kiwi all knows
// The RDB version that Valkey 9 uses. Kiwi reads this version, and writes it for hashes with
// expiring fields.
inline constexpr uint16_t kValkeyVersion = 80;
inline constexpr uint16_t kRedisFieldExpiryVersion = 12;  // Redis 7.4

// A file header consists of a magic word and the version in decimal digits.
inline constexpr size_t kFileHeaderBytes = 9;
inline constexpr std::string_view kRedisMagic = "REDIS";
inline constexpr std::string_view kValkeyMagic = "VALKEY";

// Each record of a file starts with an Opcode or, if it holds a key, with a TypeCode.
enum class Opcode : uint8_t {
  kKeyMetaOrSlotImport = 243,  // Redis 8.6 and Valkey 9 use this number differently.
  kSlotInfo = 244,             // Redis 7.4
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
inline constexpr Opcode kFirstOpcode = Opcode::kKeyMetaOrSlotImport;

enum class TypeCode : uint8_t {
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
  // Valkey 9. The release candidates of Redis 7.4 gave this code another meaning.
  kHashValkeyExpiry = 22,
  kHashExpiry = 24,          // Redis 7.4
  kHashListpackExpiry = 25,  // Redis 7.4
  kStream4 = 26,             // Redis 8.6 adds the records of XADD IDMP.
  kStream5 = 27,             // Redis 8.8 adds the entries that XNACK has released.
  kArray = 28,
};

// The first byte of a length selects its encoding. The 6-bit and 14-bit forms keep their most
// significant bits in that byte. Further bytes are big-endian.
inline constexpr uint8_t kLength14 = 0x40;
inline constexpr uint8_t kLength32 = 0x80;
inline constexpr uint8_t kLength64 = 0x81;

// A string starts with its length or with one of these bytes.
enum class StringCode : uint8_t { kInt8 = 0xc0, kInt16 = 0xc1, kInt32 = 0xc2, kLzf = 0xc3 };
inline constexpr size_t kInt32CharsMax = 11;

// In a TypeCode::kListListpacks value, each list node starts with one of these numbers.
inline constexpr uint64_t kPlainNode = 1;
inline constexpr uint64_t kListpackNode = 2;

// The data of a module starts with the module's id: the nine letters of a name, and a version in
// the lowest ten bits. Each part of the data starts with a ModulePart.
inline constexpr uint64_t kModuleVersionMask = 0x3ff;
enum class ModulePart : uint8_t { kEnd, kSigned, kUnsigned, kFloat, kDouble, kText };

// A JSON document is data of the module "ReJSON-RL", and has one part of kText.
inline constexpr uint64_t kJsonModule = 0x45e25238df912c00;
inline constexpr uint64_t kJsonTextId = kJsonModule | 3;  // The part is JSON text.
inline constexpr uint64_t kJsonCborId = kJsonModule | 4;  // Redis 8.8 writes CBOR instead.

// A raw stream ID consists of two big-endian 64-bit numbers.
inline constexpr size_t kRawIdBytes = 16;

}  // namespace kiwi::rdb

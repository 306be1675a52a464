#include "keyspace/rdb/values/file_writer.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>

#include "base/build.h"
#include "base/coding.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/types/type.h"

namespace kiwi::rdb {
namespace {

constexpr size_t kFlushBytes = size_t{1} << 20;

constexpr size_t kClusterIdDigits = 16;

// Returns the start of the auxiliary field with the cluster's id, up to its hexadecimal digits.
std::string ClusterIdPrefix() {
  std::string out;
  PutFixed(&out, Opcode::kAux);
  PutString(&out, "kiwi-cluster");
  PutLength(&out, kClusterIdDigits);
  return out;
}

// Redis stores the earliest expiry time, and for each field its distance from that time plus one.
std::string EncodeExpiringHashForRedis(const keyspace::Object& object,
                                       const keyspace::AccessContext& access) {
  constexpr int64_t kUnixMsMax = (int64_t{1} << 48) - 1;  // Redis rejects a file with later times.
  const auto unix_ms = [&](const keyspace::Element& field) {
    return std::clamp<int64_t>(access.ToUnixMs(field.expire_at_ms), 1, kUnixMsMax);
  };
  int64_t earliest_ms = kUnixMsMax;
  keyspace::WalkElements(object).for_each([&](const keyspace::Element& field) {
    if (field.expire_at_ms != keyspace::kNoExpiry)
      earliest_ms = std::min(earliest_ms, unix_ms(field));
  });
  const keyspace::ElementCursor cursor = keyspace::WalkElements(object);
  std::string out;
  PutFixed(&out, TypeCode::kHashExpiry);
  PutFixed(&out, earliest_ms);
  PutLength(&out, cursor.size);
  cursor.for_each([&](const keyspace::Element& field) {
    const bool expires = field.expire_at_ms != keyspace::kNoExpiry;
    PutLength(&out, expires ? static_cast<uint64_t>(unix_ms(field) - earliest_ms + 1) : 0);
    PutString(&out, field.text);
    PutString(&out, field.value);
  });
  return out;
}

}  // namespace

std::optional<uint64_t> ReadClusterId(std::string_view start) {
  const std::string prefix = ClusterIdPrefix();
  if (start.size() < kFileHeaderBytes + prefix.size() + kClusterIdDigits) return std::nullopt;
  start.remove_prefix(kFileHeaderBytes);
  if (!start.starts_with(prefix)) return std::nullopt;
  const char* const digits = start.data() + prefix.size();
  uint64_t id = 0;
  if (std::from_chars(digits, digits + kClusterIdDigits, id, 16).ec != std::errc())
    return std::nullopt;
  return id;
}

int64_t ReadCreationTime(std::string_view start) {
  Input in(start.substr(std::min<size_t>(start.size(), kFileHeaderBytes)));
  for (Opcode opcode = Opcode::kEnd; in.ReadFixed(&opcode) && opcode == Opcode::kAux;) {
    std::string name;
    std::string value;
    if (!in.ReadString(&name) || !in.ReadString(&value)) break;
    if (int64_t unix_s = 0; name == "ctime" && ParseInt64(value, &unix_s)) return unix_s;
  }
  return 0;
}

void FileWriter::AddAux(std::string_view name, std::string_view value) {
  PutFixed(&buffer_, Opcode::kAux);
  PutString(&buffer_, name);
  PutString(&buffer_, value);
}

Status FileWriter::Flush() {
  checksum_ = Crc64Jones(buffer_, checksum_);
  bytes_ += buffer_.size();
  const Status status = write_(buffer_);
  buffer_.clear();
  return status;
}

Status FileWriter::Begin(const FileHeader& header) {
  redis_dialect_ = header.redis_dialect;
  uint16_t version = kVersion;
  if (header.has_expiring_fields)
    version = redis_dialect_ ? kRedisFieldExpiryVersion : kValkeyVersion;
  const std::string_view magic = version == kValkeyVersion ? kValkeyMagic : kRedisMagic;
  buffer_ = fmt::format("{}{:0{}}", magic, version, kFileHeaderBytes - magic.size());
  if (header.cluster_id != 0)
    buffer_ += fmt::format("{}{:0{}x}", ClusterIdPrefix(), header.cluster_id, kClusterIdDigits);
  AddAux("redis-ver", kRedisVersion);
  AddAux("redis-bits", "64");
  AddAux("ctime", std::to_string(header.unix_s));
  AddAux("aof-base", "0");
  return Flush();
}

Status FileWriter::AddFunctions(keyspace::Keyspace& keyspace) {
  buffer_ += EncodeFunctions(keyspace);
  return Flush();
}

Status FileWriter::AddKeys(const keyspace::Db& db) {
  Status status;
  bool selected = false;
  db.ForEach([&](const keyspace::Object& object) {
    if (!status.ok()) return;
    if (!selected) {
      selected = true;
      PutFixed(&buffer_, Opcode::kSelectDb);
      PutLength(&buffer_, static_cast<uint64_t>(db.index()));
    }
    if (object.has_expiry()) {
      PutFixed(&buffer_, Opcode::kExpiresAtMs);
      PutFixed(&buffer_, static_cast<uint64_t>(db.access().ToUnixMs(object.expire_at_ms())));
    }
    has_documents_ |= object.type() == keyspace::Type::kJson;
    // The key goes between the type code and the data.
    const std::string value = redis_dialect_ && object.has_expiring_fields()
                                  ? EncodeExpiringHashForRedis(object, db.access())
                                  : EncodeValue(object, db.access(), Audience::kReplica);
    buffer_ += value.front();
    PutString(&buffer_, object.key());
    buffer_.append(value, 1);
    if (buffer_.size() >= kFlushBytes) status = Flush();
  });
  KIWI_RETURN_IF_ERROR(status);
  return Flush();
}

Status FileWriter::End() {
  PutFixed(&buffer_, Opcode::kEnd);
  const uint64_t checksum = Crc64Jones(buffer_, checksum_);
  PutFixed(&buffer_, checksum);
  return Flush();
}

}  // namespace kiwi::rdb

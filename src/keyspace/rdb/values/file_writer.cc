#include "keyspace/rdb/values/file_writer.h"

#include <spdlog/fmt/fmt.h>

#include "base/build.h"
#include "base/coding.h"
#include "base/hash.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/encoder.h"

namespace kiwi::rdb {
namespace {

constexpr size_t kFlushBytes = size_t{1} << 20;

}  // namespace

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

Status FileWriter::Begin(int64_t unix_s, bool has_expiring_fields) {
  const std::string_view magic = has_expiring_fields ? kValkeyMagic : kRedisMagic;
  const uint16_t version = has_expiring_fields ? kValkeyVersion : kVersion;
  buffer_ = fmt::format("{}{:0{}}", magic, version, kFileHeaderBytes - magic.size());
  AddAux("redis-ver", kRedisVersion);
  AddAux("redis-bits", "64");
  AddAux("ctime", std::to_string(unix_s));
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
    // The key goes between the type code and the data.
    const std::string value = EncodeValue(object, db.access(), Audience::kReplica);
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

#include "rdb/values/file_writer.h"

#include "base/coding.h"
#include "base/crc64.h"
#include "commands/core/version.h"
#include "rdb/format/output.h"
#include "rdb/values/decoder.h"

namespace kiwi::commands {
namespace {

constexpr size_t kDumpFooterBytes = 10;  // of DUMP's payload; a file has one for all
constexpr size_t kWrittenTogether = size_t{1} << 20;

// What a record begins with, if it is no key.
constexpr char kAux = '\xfa';
constexpr char kExpiresAtMs = '\xfc';
constexpr char kSelectDb = '\xfe';
constexpr char kEndOfFile = '\xff';

}  // namespace

void RdbWriter::AddAux(std::string_view name, std::string_view value) {
  buffer_ += kAux;
  PutString(&buffer_, name);
  PutString(&buffer_, value);
}

Status RdbWriter::Flush() {
  checksum_ = Crc64Jones(buffer_, checksum_);
  bytes_ += buffer_.size();
  const Status status = write_(buffer_);
  buffer_.clear();
  return status;
}

Status RdbWriter::Begin(int64_t unix_s) {
  buffer_ = "REDIS0010";
  AddAux("redis-ver", kRedisVersion);
  AddAux("redis-bits", "64");
  AddAux("ctime", std::to_string(unix_s));
  AddAux("aof-base", "0");
  return Flush();
}

// DUMP's payload of functions consists of what a file has for them.
Status RdbWriter::AddFunctions(keyspace::Keyspace& keyspace) {
  const std::string payload = DumpFunctions(keyspace);
  buffer_.append(payload, 0, payload.size() - kDumpFooterBytes);
  return Flush();
}

Status RdbWriter::AddKeys(const keyspace::Db& db) {
  Status status;
  bool selected = false;
  db.ForEach([&](const keyspace::Object& object) {
    if (!status.ok()) return;
    if (!selected) {
      selected = true;
      buffer_ += kSelectDb;
      PutLength(&buffer_, static_cast<uint64_t>(db.index()));
    }
    if (object.has_expiry()) {
      buffer_ += kExpiresAtMs;
      PutFixed(&buffer_, static_cast<uint64_t>(db.access().ToUnixMs(object.expire_at_ms())));
    }
    const std::string payload = DumpKey(db, object.key());  // begins with the type
    buffer_ += payload[0];
    PutString(&buffer_, object.key());
    buffer_.append(payload, 1, payload.size() - 1 - kDumpFooterBytes);
    if (buffer_.size() >= kWrittenTogether) status = Flush();
  });
  KIWI_RETURN_IF_ERROR(status);
  return Flush();
}

Status RdbWriter::End() {
  buffer_ += kEndOfFile;
  const uint64_t checksum = Crc64Jones(buffer_, checksum_);
  PutFixed(&buffer_, checksum);
  return Flush();
}

}  // namespace kiwi::commands

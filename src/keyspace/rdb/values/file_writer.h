// Writes an RDB file of version 10, which redis-server 7.0 and its tools can load. If any hash has
// expiring fields, the file has Valkey 9's version 80 or Redis 7.4's version 12 instead.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/keyspace.h"

namespace kiwi::rdb {

struct FileHeader {
  int64_t unix_s = 0;
  bool has_expiring_fields = false;
  // Encodes expiring fields for Redis instead of Valkey. Neither loads the other's encoding.
  bool redis_dialect = false;
  uint64_t cluster_id = 0;  // Marks the file as saved by this Kiwi cluster, unless it is 0.
};

// Returns the FileHeader::cluster_id of the file that begins with `start`, or nullopt if it has
// none. The first 64 bytes are enough.
std::optional<uint64_t> ReadClusterId(std::string_view start);
// Returns FileHeader::unix_s from the first 256 bytes of a file, or 0 if they do not have it.
int64_t ReadCreationTime(std::string_view start);

// A FileWriter belongs to one thread. Call Begin, then the Add methods, then End. Each method
// returns any error from the `write` callback. After an error, the writer must not be used.
class FileWriter {
 public:
  using Write = std::function<Status(std::string_view bytes)>;
  explicit FileWriter(Write write) : write_(std::move(write)) {}

  Status Begin(const FileHeader& header);
  Status AddFunctions(keyspace::Keyspace& keyspace);
  // Writes all live keys. The caller must hold every stripe's lock, unless no other thread uses the
  // keyspace.
  Status AddKeys(const keyspace::Db& db);
  Status End();

  uint64_t bytes() const { return bytes_; }
  bool has_documents() const { return has_documents_; }  // Only a server with JSON loads them.

 private:
  void AddAux(std::string_view name, std::string_view value);
  Status Flush();

  const Write write_;
  bool redis_dialect_ = false;
  bool has_documents_ = false;
  std::string buffer_;
  uint64_t checksum_ = 0;
  uint64_t bytes_ = 0;
};

}  // namespace kiwi::rdb

// Writes an RDB file of version 10, which redis-server 7.0 and its tools can load. If any hash has
// expiring fields, the file has Valkey 9's version 80 instead.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/keyspace.h"

namespace kiwi::rdb {

// A FileWriter belongs to one thread. Call Begin, then the Add methods, then End. Each method
// returns any error from the `write` callback. After an error, the writer must not be used.
class FileWriter {
 public:
  using Write = std::function<Status(std::string_view bytes)>;
  explicit FileWriter(Write write) : write_(std::move(write)) {}

  Status Begin(int64_t unix_s, bool has_expiring_fields);
  Status AddFunctions(keyspace::Keyspace& keyspace);
  // Writes all live keys. The caller must hold every stripe's lock, unless no other thread uses the
  // keyspace.
  Status AddKeys(const keyspace::Db& db);
  Status End();

  uint64_t bytes() const { return bytes_; }

 private:
  void AddAux(std::string_view name, std::string_view value);
  Status Flush();

  const Write write_;
  std::string buffer_;
  uint64_t checksum_ = 0;
  uint64_t bytes_ = 0;
};

}  // namespace kiwi::rdb

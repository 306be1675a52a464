// Splits an RDB file of Redis or Valkey into entries in one pass. Values stay encoded, because
// RESTORE accepts them in that form.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"

namespace kiwi::rdb {

struct FileEntry {
  enum class Kind : uint8_t {
    kKey,
    kLibrary,     // `value` holds the source code of a function library.
    kModuleData,  // Module data without a key; empty, unsupported or dropped.
  };
  Kind kind = Kind::kKey;
  uint64_t db = 0;
  std::string key;
  std::string value;  // For a key, the encoded value, which SealPayload turns into a DUMP payload.
  int64_t expires_at_ms = 0;  // Unix time; 0 for no expiry
  int64_t idle_s = -1;        // LRU idle time; -1 if absent
  int64_t frequency = -1;     // LFU counter; -1 if absent
  // If not empty, the reason why RESTORE cannot accept the value. `value` is then empty.
  std::string unsupported;
  // If not empty, describes which information about the key is lost on import.
  std::string dropped;
};

// A FileReader belongs to one thread. It holds one value at a time, so files may exceed memory.
class FileReader {
 public:
  // Reads between 1 and `size` bytes and returns their number, or 0 at the end of the file.
  using Read = std::function<Result<size_t>(char* out, size_t size)>;
  explicit FileReader(Read read);
  FileReader(const FileReader&) = delete;
  FileReader& operator=(const FileReader&) = delete;

  // Reads the next entry. Returns false once the file has ended with a valid checksum. Errors are
  // those of `read`, or kCorruption with the offset; the reader must not be used after one.
  Result<bool> Next(FileEntry* entry);
  // Returns the number of bytes consumed.
  uint64_t offset() const { return in_.offset(); }
  // Returns the bytes that have been read from the input but not parsed yet. After the last entry,
  // these are the bytes that follow the RDB file.
  std::string_view rest() const { return in_.rest(); }
  // When a replication stream follows the file, returns the database that is selected at the start
  // of that stream. Valid only after the last entry has been read.
  uint64_t stream_db() const { return stream_db_; }

 private:
  bool ReadHeader();
  bool ReadChecksum();
  bool ReadRecord(Opcode opcode, FileEntry* entry);
  bool ReadAux();
  bool SkipKeyMeta(FileEntry* entry);
  bool SkipSlotImport();
  bool ReadKey(TypeCode code, FileEntry* entry);
  bool SkipValue(TypeCode code, FileEntry* entry);
  Result<std::string_view> Refill();
  // Adds the bytes consumed since the last call to the checksum and to the current value.
  void Account();

  const Read read_;
  std::string buffer_;
  Input in_;
  // The bytes of buffer_ that Account has not processed yet, including the unread in_.rest().
  std::string_view unaccounted_;
  uint64_t checksum_ = 0;
  std::string header_;
  uint64_t db_ = 0;
  uint64_t stream_db_ = 0;
  std::string* value_ = nullptr;  // set while a value is being read
};

}  // namespace kiwi::rdb

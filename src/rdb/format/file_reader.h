// Reads an RDB file, as redis-server and Valkey write it, in one pass and without decoding the values: RESTORE
// takes them as they stand in the file, so the reader only finds where each one ends.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi::ctl {

struct RdbEntry {
  enum class Kind : uint8_t {
    kKey,
    kLibrary,     // of functions; its code is the value
    kModuleData,  // that belongs to no key; always unfit
  };
  Kind kind = Kind::kKey;
  uint64_t db = 0;
  std::string key;
  std::string value;          // its type and bytes: a DUMP payload without the footer
  int64_t expires_at_ms = 0;  // Unix time; 0: never
  int64_t idle_s = -1;        // how long nobody used the key, if the file says so
  int64_t frequency = -1;     // the same by the LFU policies
  std::string unfit;          // why RESTORE cannot take the value, which is left out then
};

// One thread. Holds one value at a time, and no more of it than has arrived, whatever length the file claims.
class RdbReader {
 public:
  // RESTORE takes no larger argument unless proto-max-bulk-len was raised.
  static constexpr size_t kValueBytesMax = size_t{512} << 20;

  // Reads between 1 and `size` bytes; 0 is the end of the file.
  using Read = std::function<Result<size_t>(char* out, size_t size)>;
  explicit RdbReader(Read read, size_t value_bytes_max = kValueBytesMax)
      : read_(std::move(read)), value_bytes_max_(value_bytes_max) {}

  // False: the file is complete, and its checksum is right. After an error the reader is of no more use.
  Result<bool> Next(RdbEntry* entry);
  // How many bytes of the file were taken.
  uint64_t offset() const { return buffer_offset_ + at_; }
  // What was read from the source and belongs to no entry: after the end, what follows the file.
  std::string_view rest() const { return std::string_view(buffer_).substr(at_, end_ - at_); }

 private:
  struct Length {
    uint64_t n = 0;
    bool packed = false;  // n is the kind of a packed string
  };

  Status ReadHeader();
  Status ReadChecksum();
  // Reads what describes the next key, or the file; *done when that is an entry of its own.
  Status ReadOpcode(uint8_t opcode, RdbEntry* entry, bool* done);
  Status ReadKey(uint8_t type, RdbEntry* entry);

  // Each takes bytes from the source.
  Status Take(uint64_t size, std::string* out = nullptr);
  Status TakeLength(Length* length);
  Status TakeCount(uint64_t* n);
  Status TakeString(std::string* out);
  template <typename T>
  Status TakeFixed(T* value);

  Status SkipString();
  Status SkipStrings(uint64_t count);
  Status SkipCounts(int count);
  Status SkipValue(uint8_t type, std::string* unfit);
  Status SkipScores();
  Status SkipParts();
  Status SkipStream(uint8_t type);
  Status SkipGroup(uint8_t type);
  Status SkipModule(std::string* name);

  Status Fill();
  // Adds the bytes taken since the last call to the checksum, and to the value that is being read.
  void Account();
  Status Damaged(const std::string& why) const;

  const Read read_;
  const size_t value_bytes_max_;
  std::string buffer_;
  size_t accounted_ = 0;  // positions in the buffer: accounted_ <= at_ <= end_
  size_t at_ = 0;
  size_t end_ = 0;
  uint64_t buffer_offset_ = 0;  // in the file
  uint64_t checksum_ = 0;
  std::string format_;  // "REDIS0010"; empty: nothing was read
  uint64_t db_ = 0;
  std::string* value_ = nullptr;  // being read
  bool too_large_ = false;        // that value
};

}  // namespace kiwi::ctl

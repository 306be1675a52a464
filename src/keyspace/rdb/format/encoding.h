// The primitives of the RDB format: lengths, strings, and the frame of a DUMP payload.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/coding.h"
#include "base/status.h"

namespace kiwi::rdb {

// --- reading ---

// Reads RDB primitives from memory or from a stream of chunks. Not thread-safe. The methods return
// false if the bytes are malformed or truncated; status() then gives the reason, and reading must
// stop. Memory is allocated only for bytes that have arrived, never for a length that the input
// claims.
class Input {
 public:
  static constexpr uint64_t kStringBytesMax = uint64_t{1} << 30;

  // Returns the next chunk, which stays valid until the next call. An empty chunk ends the input.
  using Refill = std::function<Result<std::string_view>()>;

  // Reads `bytes`, which must outlive the Input.
  explicit Input(std::string_view bytes) : rest_(bytes), end_offset_(bytes.size()) {}
  // Calls `refill` whenever more bytes are needed and the last chunk is used up.
  explicit Input(Refill refill) : refill_(std::move(refill)) {}

  // Appends `size` bytes to *out, or skips them if `out` is null.
  bool ReadBytes(uint64_t size, std::string* out);
  // Reads a little-endian number, or an enum such as TypeCode.
  template <typename T>
  bool ReadFixed(T* value) {
    return ReadNumber<T, GetFixed<T>>(value);
  }
  template <typename T>
  bool ReadBigEndian(T* value) {
    return ReadNumber<T, GetBigEndian<T>>(value);
  }
  bool ReadLength(uint64_t* n);
  // Reads a string of at most kStringBytesMax bytes into *out, decompressing it if necessary.
  bool ReadString(std::string* out);
  // Skips a string of any size. If `size_max` is not null, sets it to an upper bound on the
  // string's decoded size.
  bool SkipString(uint64_t* size_max = nullptr);

  // Returns the decompressed size of the next string, or 0 if it is not compressed or is invalid.
  // The input must be in memory.
  uint64_t NextDecompressedBytes() const;

  // Records a corruption at the current offset and returns false.
  bool Fail(const std::string& reason);
  const Status& status() const { return status_; }
  // Returns the number of bytes consumed.
  uint64_t offset() const { return end_offset_ - rest_.size(); }
  // Returns the unread part of the current chunk.
  std::string_view rest() const { return rest_; }

 private:
  struct StringHeader;

  template <typename T, bool (*kGet)(std::string_view*, T*)>
  bool ReadNumber(T* value) {
    if (kGet(&rest_, value)) return true;
    std::string joined;  // Slow path: the number is split across input chunks.
    if (!ReadBytes(sizeof(T), &joined)) return false;
    std::string_view bytes = joined;
    return kGet(&bytes, value);
  }
  template <typename Int>
  bool ReadIntHeader(StringHeader* header);
  bool ReadStringHeader(StringHeader* header);
  bool FinishLength(uint8_t first, uint64_t* n);
  bool NextChunk();

  Refill refill_;
  std::string_view rest_;
  uint64_t end_offset_ = 0;
  Status status_;
};

// --- writing ---

// Appends a length, or any other unsigned number, in 1 to 9 bytes.
void PutLength(std::string* out, uint64_t n);
// Appends a string without compression. A string that represents a 32-bit integer is stored as an
// integer.
void PutString(std::string* out, std::string_view bytes);

// --- payloads ---
//
// The payload of DUMP or FUNCTION DUMP is a body, followed by a footer with a version and a CRC-64.

// Builds a DUMP payload by appending the footer (RDB version and checksum) to `body`. The version
// is kVersion, unless the value's type code needs a newer one.
std::string SealPayload(std::string body);
// Verifies a DUMP payload's footer, and returns a view of the body. Returns nullopt if the RDB
// version is too new or the checksum is wrong.
std::optional<std::string_view> OpenPayload(std::string_view payload);
// Returns true if a payload that OpenPayload accepts is from a later Redis or Valkey than Kiwi
// knows.
bool IsOfNewerVersion(std::string_view payload);
// Returns the RDB version that a server must support to restore `payload`. OpenPayload must have
// accepted the payload.
uint16_t PayloadVersion(std::string_view payload);

}  // namespace kiwi::rdb

// Decompresses an RDB file that Valkey 9.2 has saved with `rdbcompression lz4` or `zstd`.
//
// Such a file has a header of seven bytes: kMagic, the version (1), the codec (1 for LZ4, 2 for
// zstd), a zero, and the kind of content (1 for an RDB file). One standard frame of the codec
// follows, and holds an ordinary RDB file.
#pragma once

#include <cstddef>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/rdb/format/file_reader.h"

namespace kiwi::backup {

// Belongs to one thread. Its memory does not depend on the size of the file.
class CompressedRdb {
 public:
  static constexpr std::string_view kMagic = "VCS";

  class Codec;

  // `read` delivers the file from its first byte, and the file must begin with kMagic.
  explicit CompressedRdb(rdb::FileReader::Read read);
  ~CompressedRdb();

  // Decompresses between 1 and `size` bytes, and returns their number. Returns 0 once the frame has
  // ended with valid checksums. Errors are those of `read`, or kCorruption; the object must not be
  // used after one.
  Result<size_t> Read(char* out, size_t size);
  // After the end of the frame, returns the bytes that have been read beyond it.
  std::string_view rest() const { return input_; }

 private:
  Status ReadHeader();

  const rdb::FileReader::Read read_;
  std::string buffer_;
  std::string_view input_;  // The part of buffer_ that the codec has not consumed.
  std::unique_ptr<Codec> codec_;
  bool ended_ = false;
};

}  // namespace kiwi::backup

// Writes replies in RESP2 or RESP3. Every call appends one value to the buffer. For an aggregate,
// the call writes only the header, which gives the number of elements (or, for a map, pairs) that
// follow.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/memory_account.h"

namespace kiwi::resp {

// The reservation for a buffer of replies, which all its writers share.
struct ReplyMemory {
  memory::Reservation reservation{memory::Use::kReplies};
  // A value did not fit, and was omitted. The owner must not send that reply.
  bool refused = false;
};

// Not thread-safe. The buffer must outlive the writer.
class ReplyWriter {
 public:
  static constexpr size_t kUnreservedBytes = 64 << 10;

  ReplyWriter(std::string* out, int resp_version) : out_(out), resp3_(resp_version == 3) {}
  // Once it has written `unreserved_bytes`, the writer reserves the whole buffer from `memory`,
  // unless that is null. After a refusal it acts as after DiscardAfter, so no handler notices.
  ReplyWriter(std::string* out, int resp_version, ReplyMemory* memory,
              size_t unreserved_bytes = kUnreservedBytes)
      : out_(out),
        resp3_(resp_version == 3),
        memory_(memory),
        room_bytes_(out->size() + unreserved_bytes) {}

  bool resp3() const { return resp3_; }
  void set_resp_version(int version) { resp3_ = version == 3; }
  std::string& buffer() { return *out_; }
  ReplyMemory* reply_memory() const { return memory_; }
  bool refused() const { return memory_ != nullptr && memory_->refused; }
  // Replaces a refused reply, which starts at offset `begin`, with an OOM error.
  void ReplaceRefused(size_t begin);
  // Call this before appending `bytes` to buffer() directly. Returns false if they must be omitted.
  [[nodiscard]] bool MakeRoom(size_t bytes) {
    return out_->size() + bytes <= room_bytes_ || Extend(bytes);
  }

  // Limits the size of the buffer. The first bulk string that does not fit, and all later ones, are
  // omitted. overflowed() then returns true, and the caller must discard the reply.
  void set_limit(size_t bytes) { limit_bytes_ = bytes; }
  bool overflowed() const { return overflowed_; }
  // Returns false, and records an overflow, if `bytes` more bytes would exceed the limit.
  bool Fits(size_t bytes) {
    if (out_->size() + bytes > limit_bytes_) [[unlikely]]
      overflowed_ = true;
    return !overflowed_;
  }

  // Declares that nobody will read the reply if the buffer grows beyond `bytes`. Values past that
  // size are then counted instead of stored. Unlike set_limit, this does not change what a handler
  // does. An error that begins within that size is always stored.
  void DiscardAfter(size_t bytes) {
    kept_bytes_ = bytes;
    room_bytes_ = std::min(room_bytes_, bytes);
  }
  bool discards() const { return kept_bytes_ != SIZE_MAX; }
  size_t discarded_bytes() const { return discarded_bytes_; }

  void Simple(std::string_view text);  // +OK
  void Ok() { out_->append("+OK\r\n"); }
  // `text` must begin with its code, as in "ERR syntax error". CR and LF in it become spaces.
  void Error(std::string_view text);
  void Integer(int64_t value);
  void Bulk(std::string_view bytes);
  // Writes a bulk string in parts: call BulkHeader, append `size` bytes to the buffer, and call
  // BulkEnd.
  void BulkHeader(size_t size) { Header('$', static_cast<int64_t>(size)); }
  void BulkEnd() { out_->append("\r\n"); }
  void BulkInteger(int64_t value);  // the digits as a bulk string
  void Null();                      // RESP2 "$-1", RESP3 "_"
  void NullArray();                 // RESP2 "*-1", RESP3 "_"
  // Returns true if the reply is what Null or NullArray write.
  static bool IsNull(std::string_view reply) {
    return reply == "$-1\r\n" || reply == "*-1\r\n" || reply == "_\r\n";
  }
  void Array(size_t n);
  void Map(size_t n);                        // RESP2: an array of 2n
  void Set(size_t n);                        // RESP2: an array
  void Push(size_t n);                       // RESP2: an array
  void Attribute(size_t n);                  // RESP3 only
  void Double(double value);                 // RESP2: a bulk string, "%.17g" as Redis prints it
  void DoubleText(std::string_view digits);  // like Double, but already formatted
  void Bool(bool value);                     // RESP2: 1 or 0
  void BigNumber(std::string_view digits);   // RESP2: a bulk string
  void Verbatim(std::string_view text, std::string_view format = "txt");  // RESP2: a bulk string

 private:
  void Header(char type, int64_t value);
  void Append(std::string_view bytes);
  void Line(char type, std::string_view text);
  // Returns true, and counts a value of `bytes` as discarded, if it would begin beyond the room.
  bool Discard(size_t bytes);
  bool Extend(size_t bytes);

  std::string* out_;
  bool resp3_;
  bool overflowed_ = false;
  ReplyMemory* memory_ = nullptr;
  size_t room_bytes_ = SIZE_MAX;  // The buffer may grow to this size without a further check.
  size_t limit_bytes_ = SIZE_MAX;
  size_t kept_bytes_ = SIZE_MAX;
  size_t discarded_bytes_ = 0;
};

}  // namespace kiwi::resp

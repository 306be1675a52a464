// Parses RESP requests (arrays of bulk strings, and inline commands) from a byte stream that may be
// split anywhere. Limits and error messages match Valkey 9.1. Unlike in Valkey, the result never
// depends on where the stream was split, even for a header line longer than 64 KiB.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace kiwi::resp {

struct ParserLimits {
  uint64_t max_bulk_bytes = 512ULL << 20;  // proto-max-bulk-len
  uint64_t max_multibulk = 2147483647;     // arguments per request, as in Valkey
  size_t max_inline_bytes = 64 << 10;      // for an inline command, and for any header line
  bool authenticated = true;  // If false, a request may have at most 10 arguments of 16 KiB each.
};

enum class ParseStatus : uint8_t { kRequest, kNeedMore, kError };

// Remembers its position in a partial request, so that no byte is scanned twice: a 512 MB value
// that arrives in small pieces costs one pass. Memory use is less than three times the bytes
// received, whatever a header announces. Not thread-safe.
class RequestParser {
 public:
  // Parses the next request. `input` starts at the first unconsumed byte, so the bytes of a partial
  // request are passed again, possibly at a new address. It must be writable, because quoted
  // arguments of an inline command are unescaped in place.
  //
  // kRequest: appends at least one argument to *args, as views into `input`, and sets *consumed to
  // the request's size, including any empty requests ("*0", a blank line) before it.
  //
  // kNeedMore: sets *consumed to the size of the skipped empty requests, which the caller may drop.
  //
  // kError: error() is the text for the client ("Protocol error: …", without "-ERR "). Close the
  // connection after that reply.
  //
  // *args changes only on kRequest.
  ParseStatus Next(std::string_view input, const ParserLimits& limits,
                   std::vector<std::string_view>* args, size_t* consumed);

  const std::string& error() const { return error_; }
  // After kNeedMore, the minimum size that `input` must reach, or 0 if unknown. Lets the caller
  // reserve memory once for a large value.
  size_t bytes_wanted() const { return bytes_wanted_; }
  // After kNeedMore, the number of complete arguments in the partial request.
  size_t args_held() const { return spans_.size(); }
  // Returns true if the partial request is an array whose header is complete.
  bool can_skip() const { return args_missing_ > 0; }
  // Gives up the partial request. Call it instead of Next, once can_skip() is true and until it
  // returns kRequest at the request's end, or kError. The caller must drop *consumed bytes.
  ParseStatus Skip(std::string_view input, const ParserLimits& limits, size_t* consumed);
  // Discards the state of a partial request.
  void Reset();

 private:
  struct Span {
    size_t offset;
    size_t length;
  };
  enum class LengthStatus : uint8_t { kOk, kNeedMore, kTooLong, kWrongType, kNoLineFeed, kInvalid };

  ParseStatus ParseOne(std::string_view input, const ParserLimits& limits,
                       std::vector<std::string_view>* args, size_t* used);
  ParseStatus ParseInline(std::string_view input, const ParserLimits& limits,
                          std::vector<std::string_view>* args, size_t* used);
  ParseStatus Fail(std::string_view what);
  ParseStatus FailCount(LengthStatus status);
  ParseStatus FailLength(LengthStatus status, char got);
  LengthStatus ReadLengthSlow(std::string_view input, size_t at, char type,
                              const ParserLimits& limits, int64_t* value, size_t* next);

  // State of a partial request. Unused if a request arrives whole.
  std::vector<Span> spans_;    // arguments complete so far, relative to the request's first byte
  size_t position_ = 0;        // end of the parsed part
  size_t scanned_ = 0;         // The current line has been searched for its end up to here.
  int64_t args_missing_ = -1;  // -1: the request's header is not parsed yet
  int64_t bulk_length_ = -1;   // -1: the next argument's header is not parsed yet
  size_t bytes_wanted_ = 0;
  std::string error_;
};

}  // namespace kiwi::resp

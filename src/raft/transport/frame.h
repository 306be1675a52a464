// Frames are the unit of data between nodes: a header, a checksum and at most kFrameBytesMax of
// payload (docs/formats.md, "Between nodes"). This file also splits the entries of an append into
// frames, and reassembles them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi::raft {

inline constexpr size_t kFrameHeaderBytes = 16;
inline constexpr size_t kFrameBytesMax = 1 << 20;
inline constexpr uint32_t kProtocolVersion = 2;

enum class FrameType : uint8_t {
  // Frames of the handshake (handshake.h), in this order.
  kHello = 1,
  kChallenge,
  kProof,
  kIdentity,
  kWelcome,
  kRefuse,  // replaces any handshake frame; the connection then closes
  kPing,     // any payload
  kPong,     // the ping's payload
  kMessage,  // a Raft message without its entries; with kFrameMore they follow in kEntries
  kEntries,
  kService,
};

enum FrameFlags : uint8_t {
  kFrameMore = 1,  // the message continues in a later frame of the same lane
  kFrameLz4 = 2,   // the payload is one LZ4 block of raw_bytes
  kFrameLow = 4,   // low-priority lane
};

struct Frame {
  FrameType type = FrameType::kPing;
  uint8_t flags = 0;
  uint8_t kind = 0;        // kService: its kind; kIdentity: the StreamKind; kRefuse: the Refusal
  uint32_t raw_bytes = 0;  // with kFrameLz4
  std::string_view payload;
};

// Header of a frame with a payload of `bytes` bytes.
class FrameHeader {
 public:
  FrameHeader(const Frame& frame, size_t bytes);
  // Adds a piece of the payload to the checksum. Call it for all pieces, in order.
  void Cover(std::string_view piece);
  // Returns the kFrameHeaderBytes to send before the payload.
  std::string_view Finish();

 private:
  char bytes_[kFrameHeaderBytes];
  uint32_t crc_;
};

void AppendFrame(const Frame& frame, std::string* out);

struct ParsedFrame {
  size_t bytes = 0;   // size in the input; 0: incomplete
  size_t wanted = 0;  // if incomplete: the size needed
  Frame frame;        // its payload points into the input
};
// Parses the frame at the start of `in`. kCorruption: payload longer than payload_bytes_max, wrong
// checksum, or unknown type or flag.
Result<ParsedFrame> ParseFrame(std::string_view in, size_t payload_bytes_max);

// Returns the uncompressed payload, which points into the frame or into *scratch.
Result<std::string_view> FramePayload(const Frame& frame, std::string* scratch);
// Returns false if compression saves less than an eighth.
bool CompressPayload(std::string_view raw, std::string* out);

enum class StreamKind : uint8_t { kMessages = 1, kService = 2, kCalls = 3 };

// Maximum payload until the handshake is finished.
inline constexpr size_t kHandshakeBytesMax = 512;

}  // namespace kiwi::raft

// Frames are the unit of data between nodes: a header, a checksum and at most kFrameBytesMax of
// payload (docs/formats.md, "Between nodes"). This file also splits the entries of an append into
// frames, and reassembles them.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/status.h"
#include "raft/core/types.h"

namespace kiwi::raft {

inline constexpr size_t kFrameHeaderBytes = 16;
inline constexpr size_t kFrameBytesMax = 1 << 20;
inline constexpr uint32_t kProtocolVersion = 5;

enum class FrameType : uint8_t {
  // Frames of the handshake (handshake.h), in this order.
  kHello = 1,
  kChallenge,
  kProof,
  kIdentity,
  kWelcome,
  kRefuse,   // may be sent instead of any handshake frame; the connection then closes
  kPing,     // any payload
  kPong,     // echoes the ping's payload
  kMessage,  // a Raft message without entries; with kFrameMore, kEntries frames follow
  kEntries,
  kService,
};

enum FrameFlags : uint8_t {
  kFrameMore = 1,  // the message continues in a later frame of the same lane
  kFrameLz4 = 2,   // the payload is one LZ4 block of raw_bytes
  kFrameLow = 4,   // the frame belongs to Lane::kLow
};

struct Frame {
  FrameType type = FrameType::kPing;
  uint8_t flags = 0;
  // The ServiceKind of a kService frame, the StreamKind of a kIdentity frame, or the Refusal of a
  // kRefuse frame.
  uint8_t kind = 0;
  uint32_t raw_bytes = 0;  // uncompressed size; only with kFrameLz4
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
// Works like AppendFrame, for a payload that `append_payload` appends to *out.
void AppendFrame(const Frame& frame, FunctionRef<void()> append_payload, std::string* out);

struct ParsedFrame {
  size_t bytes = 0;   // the frame's size in the input; 0 if the frame is incomplete
  size_t wanted = 0;  // for an incomplete frame, the input size needed to continue
  Frame frame;        // its payload points into the input
};
// Parses the frame at the start of `in`. Returns kCorruption if the payload is longer than
// payload_bytes_max, the checksum is wrong, or the type or a flag is unknown.
Result<ParsedFrame> ParseFrame(std::string_view in, size_t payload_bytes_max);

// Returns the uncompressed payload, which points into the frame or into *scratch.
Result<std::string_view> FramePayload(const Frame& frame, std::string* scratch);
// Compresses `raw` into *out with LZ4. Returns false if that saves less than an eighth of the size.
bool CompressPayload(std::string_view raw, std::string* out);

enum class StreamKind : uint8_t { kMessages = 1, kService = 2, kCalls = 3, kData = 4 };

// Maximum payload until the handshake is finished.
inline constexpr size_t kHandshakeBytesMax = 512;

struct BodyOptions {
  size_t frame_bytes = 256 << 10;
  size_t compress_min_bytes = 64 << 10;  // smallest body to compress; 0: never compress
};

// A range of bytes, and the owner that keeps them alive.
struct SharedBytes {
  std::shared_ptr<const void> owner;
  std::string_view bytes;
};

// The encoded entries of an append message. They are split into frames, checksummed and compressed
// only once, and the result is shared by all peers. Large payloads are sent without copying. Used
// only on the data loop.
class EntriesBody {
 public:
  // `entries` must not be empty. `incompressible` counts the frames to send uncompressed before the
  // next attempt. Successive bodies share it, because most have only a few frames.
  EntriesBody(const std::vector<Entry>& entries, const BodyOptions& options,
              std::shared_ptr<int> incompressible = std::make_shared<int>(0));

  struct FramePieces {
    std::vector<SharedBytes> pieces;  // the frame header, then the payload pieces
    size_t raw_bytes = 0;             // uncompressed size of the frame's payload
  };
  // Returns frame i, or null after the last one. A frame is created on its first use and kept as
  // long as the body. Uncompressed frames need memory only for their header.
  const FramePieces* FrameAt(size_t i);
  size_t raw_bytes() const { return raw_bytes_; }
  bool Holds(const std::vector<Entry>& entries) const;

 private:
  void Own(std::string bytes);
  FramePieces Cut();
  FramePieces MakeFrame();

  const BodyOptions options_;
  // Holds() compares its argument with these fields. Keeping the Entry objects alive prevents their
  // payload addresses from being reused.
  const Entry first_;
  const Entry last_;
  const size_t count_;
  size_t raw_bytes_ = 0;
  std::deque<SharedBytes> rest_;     // not cut into frames yet
  std::vector<FramePieces> frames_;  // finished frames
  const std::shared_ptr<int> incompressible_;
};

// Caches the most recent EntriesBody objects. Small ones are kept for a while, so that all peers
// can use them. Large ones are kept only while they are being sent.
class BodyCache {
 public:
  explicit BodyCache(const BodyOptions& options) : options_(options) {}
  std::shared_ptr<EntriesBody> Get(const std::vector<Entry>& entries);

 private:
  struct Slot {
    std::weak_ptr<EntriesBody> body;
    std::shared_ptr<EntriesBody> kept;
  };
  const BodyOptions options_;
  const std::shared_ptr<int> incompressible_ = std::make_shared<int>(0);
  std::vector<Slot> slots_;
  size_t next_ = 0;
};

// Appends a received piece to *out, whose final size is at most `whole`. The buffer grows with the
// data received, in large steps, so that reallocations do not stall the transport's loop.
void AppendPiece(std::string_view piece, size_t whole, std::string* out);

// Assembles entries from the payloads of frames.
class EntriesReader {
 public:
  explicit EntriesReader(size_t bytes_max) : bytes_max_(bytes_max) {}
  // Returns kCorruption if the entries are malformed, or longer than bytes_max.
  Status Feed(std::string_view bytes);
  // Call after the last frame. The reader is empty afterwards.
  Result<std::vector<Entry>> Finish();

 private:
  Status TakeHead(std::string_view* bytes);
  void TakePayload(std::string_view* bytes);
  void EndEntry();

  const size_t bytes_max_;
  std::vector<Entry> entries_;
  size_t bytes_ = 0;  // estimated memory of the entries
  std::string head_;  // partial entry header, completed by the next frame
  bool in_payload_ = false;
  Entry entry_;
  size_t missing_ = 0;  // bytes of entry_'s payload still to come
  std::string payload_;
};

}  // namespace kiwi::raft

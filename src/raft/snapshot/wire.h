// Messages between the two ends of a snapshot transfer (docs/formats.md, "Snapshot transfer").
// Decoders validate every length. They return kSerialization for an unknown version, and
// kCorruption for any other defect.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::raft {

// Identifies one attempt to send a snapshot. The sender chooses it, and the receiver repeats it in
// each ack.
struct SnapshotStream {
  uint64_t id = 0;  // SnapshotReader::id()
  // counts the sender's Begin messages, so that acks for earlier attempts can be ignored
  uint64_t attempt = 0;
  static auto Fields(auto& s) { return std::tie(s.id, s.attempt); }
  bool operator==(const SnapshotStream&) const = default;
};

enum class SnapshotRequestType : uint8_t { kBegin = 1, kChunk = 2 };

struct SnapshotRequest {
  SnapshotRequestType type = SnapshotRequestType::kBegin;
  SnapshotStream stream;
  // Fields of a kBegin request:
  uint64_t estimated_bytes = 0;
  Message message;  // the core's kSnapshot message for this stream
  // Fields of a kChunk request:
  uint64_t position = 0;
  std::string_view data;  // points into the decoded bytes
};

enum class SnapshotAckState : uint8_t {
  kAccepted = 1,   // everything before `position` is written: continue
  kAgain = 2,      // the data for `position` was damaged or out of order: send again from there
  kFinishing = 3,  // the receiver has everything, and is checking it; may be repeated
  kDone = 4,
  kRefused = 5,  // a later attempt may resume the stream
  kFailed = 6,   // this stream can never succeed
};

struct SnapshotAck {
  SnapshotAckState state = SnapshotAckState::kAccepted;
  SnapshotStream stream;
  uint64_t position = 0;
  std::string reason;  // for log messages; only with kRefused and kFailed
  static auto Fields(auto& a) { return std::tie(a.state, a.stream, a.position, a.reason); }
};

inline constexpr size_t kSnapshotReasonMax = 512;
// Maximum size of a chunk's message without its data.
inline constexpr size_t kSnapshotChunkHeaderMax = 34;

std::string EncodeSnapshotBegin(const SnapshotStream& stream, uint64_t estimated_bytes,
                                const Message& message);
std::string EncodeSnapshotChunk(const SnapshotStream& stream, uint64_t position,
                                std::string_view data);
Result<SnapshotRequest> DecodeSnapshotRequest(std::string_view bytes);

std::string EncodeSnapshotAck(SnapshotAck ack);
Result<SnapshotAck> DecodeSnapshotAck(std::string_view bytes);

}  // namespace kiwi::raft

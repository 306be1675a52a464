#include "raft/snapshot/wire.h"

#include "base/fields.h"
#include "raft/core/message.h"

namespace kiwi::raft {
namespace {

constexpr uint8_t kVersion = 1;

Status Cut(const char* what) {
  return {StatusCode::kCorruption, std::string(what) + " of a snapshot transfer does not decode"};
}

// The header of an encoded request. The Raft message (kBegin) or the chunk data (kChunk) follows
// it.
struct RequestHead {
  SnapshotRequestType type{};
  SnapshotStream stream;
  uint64_t bytes = 0;  // kBegin: the estimated size; kChunk: the position
  static auto Fields(auto& h) { return std::tie(h.type, h.stream, h.bytes); }
};

Status ReadVersioned(const char* what, std::string_view* in, auto* value) {
  uint8_t version = 0;
  if (!Get(in, &version)) return Cut(what);
  if (version == kVersion) return Get(in, value) ? Status() : Cut(what);
  return {StatusCode::kSerialization, std::string(what) + " of a snapshot transfer has version " +
                                          std::to_string(version) + "; this release knows " +
                                          std::to_string(kVersion)};
}

}  // namespace

std::string EncodeSnapshotBegin(const SnapshotStream& stream, uint64_t estimated_bytes,
                                const Message& message) {
  std::string out = Encode(kVersion);
  Put(&out, RequestHead{SnapshotRequestType::kBegin, stream, estimated_bytes});
  EncodeMessage(message, &out);
  return out;
}

std::string EncodeSnapshotChunk(const SnapshotStream& stream, uint64_t position,
                                std::string_view data) {
  std::string out = Encode(kVersion);
  Put(&out, RequestHead{SnapshotRequestType::kChunk, stream, position});
  out.append(data);
  return out;
}

Result<SnapshotRequest> DecodeSnapshotRequest(std::string_view bytes) {
  RequestHead head;
  KIWI_RETURN_IF_ERROR(ReadVersioned("a request", &bytes, &head));
  SnapshotRequest request{.type = head.type, .stream = head.stream};
  if (head.type == SnapshotRequestType::kBegin) {
    request.estimated_bytes = head.bytes;
    KIWI_ASSIGN_OR_RETURN(request.message, DecodeMessage(bytes));
    return request;
  }
  if (head.type != SnapshotRequestType::kChunk || bytes.empty()) return Cut("a request");
  request.position = head.bytes;
  request.data = bytes;
  return request;
}

std::string EncodeSnapshotAck(SnapshotAck ack) {
  if (ack.reason.size() > kSnapshotReasonMax) ack.reason.resize(kSnapshotReasonMax);
  return Encode(kVersion) + Encode(ack);
}

Result<SnapshotAck> DecodeSnapshotAck(std::string_view bytes) {
  SnapshotAck ack;
  KIWI_RETURN_IF_ERROR(ReadVersioned("an answer", &bytes, &ack));
  if (ack.state < SnapshotAckState::kAccepted || ack.state > SnapshotAckState::kFailed ||
      ack.reason.size() > kSnapshotReasonMax || !bytes.empty()) {
    return Cut("an answer");
  }
  return ack;
}

}  // namespace kiwi::raft

#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>

#include "base/status.h"
#include "raft/core/message.h"
#include "raft/node/snapshot.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// Service kinds of a transfer: the sender's requests (Begin and Chunk), and the receiver's acks.
inline constexpr ServiceKind kSnapshotRequestKind = kServiceBulk | 1;
inline constexpr ServiceKind kSnapshotReplyKind = kSnapshotRequestKind | kServiceReply;

inline constexpr size_t kSnapshotChunkBytes = 256 << 10;

struct SnapshotTransferOptions {
  NodeId self = kNoNode;
  uint64_t bytes_per_second = 0;  // for all peers together; see SnapshotTransfer::SetRate
  int window_chunks = 16;         // per peer, sent and not confirmed yet
  // No new chunk is sent while more than this is waiting for the socket.
  size_t unsent_max_bytes = 1 << 20;
  int64_t ack_timeout_ms = 10'000;  // The transfer fails if an ack takes longer.
  // Replaces ack_timeout_ms while the receiver checks and loads the snapshot.
  int64_t finish_timeout_ms = 600'000;
  int64_t resume_ms = 60'000;      // how long both ends keep an interrupted transfer
  int64_t backoff_min_ms = 100;  // first pause before retrying a peer
  int64_t backoff_max_ms = 5'000;  // The pause doubles up to this, and resets on progress.
  int damaged_max = 8;  // consecutive retries of one chunk
};

// The node, as the transfer sees it. Called on the transfer thread without the transfer's locks. It
// may call the transfer (except Stop), and may wait briefly for its own locks.
class SnapshotHost {
 public:
  virtual ~SnapshotHost() = default;

  // Reports the result of a snapshot that the core emitted: the peer has it, or the attempt has
  // ended.
  virtual void ReportSnapshot(NodeId peer, bool success) = 0;
  // Returns the first index of the log. A kept stream that ends before it is not resumed.
  virtual LogIndex FirstIndex() = 0;
  // Reports a complete snapshot: `stage` is finished, and message.snapshot == stage->meta(). A host
  // that returns ok must pass `message` to the core before any later message of that leader,
  // because the leader now continues with the following entries. An error means that the snapshot
  // is not wanted; the sender starts a new stream next time.
  virtual Status SnapshotStaged(Message message, std::unique_ptr<SnapshotStage> stage) = 0;
};

// The transport, as the transfer sees it (Transport::SendService and service_unsent). Called on the
// transfer thread.
class SnapshotWire {
 public:
  virtual ~SnapshotWire() = default;
  virtual Status Send(NodeId to, ServiceKind kind, std::string payload) = 0;
  virtual size_t Unsent(NodeId to, ServiceKind kind) = 0;
};

// Progress for RAFT.STATUS and INFO.
struct SnapshotProgress {
  enum class Direction : uint8_t { kSending, kReceiving };
  NodeId peer = kNoNode;
  Direction direction = Direction::kSending;
  uint64_t bytes_done = 0;       // written by the receiver, durable or not
  uint64_t estimated_bytes = 0;  // approximate; bytes_done may exceed it
  int64_t started_unix_ms = 0;
};

}  // namespace kiwi::raft

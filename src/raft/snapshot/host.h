// What the snapshot transfer needs from its environment: options, the node that it works for, and the
// transport.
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

// Service kinds of a transfer: requests (beginnings and chunks), and the receiver's answers.
inline constexpr ServiceKind kSnapshotRequestKind = kServiceBulk | 1;
inline constexpr ServiceKind kSnapshotReplyKind = kSnapshotRequestKind | kServiceReply;

inline constexpr size_t kSnapshotChunkBytes = 256 << 10;

struct SnapshotTransferOptions {
  NodeId self = kNoNode;
  uint64_t bytes_per_second = 0;  // for all peers together; see SnapshotTransfer::SetRate
  int window_chunks = 16;         // per peer, sent and not confirmed yet
  // No new chunk is sent while more than this waits for the socket.
  size_t unsent_max_bytes = 1 << 20;
  int64_t ack_timeout_ms = 10'000;  // a transfer fails if an answer takes longer than this …
  // … or than this, while the receiver checks and loads the snapshot
  int64_t finish_timeout_ms = 600'000;
  int64_t resume_ms = 60'000;      // how long both ends keep an interrupted transfer
  int64_t backoff_min_ms = 100;    // pause before the next attempt for a peer; doubles …
  int64_t backoff_max_ms = 5'000;  // … up to this, and starts again once a chunk was accepted
  int damaged_max = 8;             // how many times in a row one chunk may be requested again
};

// Interface of the node. Called on the transfer thread without any of its locks. It may call the
// transfer (except Stop), and may wait briefly for its own locks.
class SnapshotHost {
 public:
  virtual ~SnapshotHost() = default;

  // Reports the result of a snapshot that the core emitted: the peer has it, or the attempt has
  // ended.
  virtual void ReportSnapshot(NodeId peer, bool success) = 0;
  // Current first index of the log. A stream that was kept and ends before it is not resumed.
  virtual LogIndex FirstIndex() = 0;
  // A snapshot has arrived completely: `stage` is finished, and message.snapshot == stage->meta().
  // If the host returns ok, it passes `message` to the core before any later message of that
  // leader. The leader now learns that its peer has the snapshot, and continues with the following
  // entries. An error means that the snapshot is not wanted (any more): the stage is gone, and the
  // sender starts a new stream next time.
  virtual Status SnapshotStaged(Message message, std::unique_ptr<SnapshotStage> stage) = 0;
};

// Interface of the transport; see Transport::SendService and service_unsent. Called on the mover's
// thread.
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

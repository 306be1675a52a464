// Sends the last checkpoint to peers that need compacted entries, and receives snapshots. Transfers
// run in chunks on their own thread, are rate-limited, and can be resumed (docs/formats.md,
// "Snapshot transfer").
//
//   sender                         receiver
//   Begin{message, id, size}  ──►  opens a stage
//                             ◄──  Ack{position}: 0, or the part that it kept of this stream
//   Chunk{position, bytes} …  ──►  writes each chunk of the window
//                             ◄──  Ack{position} …, or asks again for a damaged chunk
//                             ◄──  Ack{finishing} …, while it checks the snapshot
//                             ◄──  Ack{done}: checked, durable, and accepted by the host
//
// The sender sends the last durable checkpoint, which may differ from the snapshot named in the
// core's message, and so replaces the message's metadata with SnapshotReader::meta(). That
// checkpoint suffices, because the log is compacted only up to durable checkpoints. In the cache
// mode, the sender first waits for the host to write one (SnapshotHost::ProvideCheckpoint). During
// a transfer the node keeps the entries above LowestServedIndex(), as far as its disk allows. If it
// must drop them, the peer needs a second snapshot. So a transfer exceeds the rate limit if the log
// would otherwise outgrow it (docs/decisions/055-checkpoint-pacing.md).
//
// An interrupted transfer is reported to the core as failed. Both ends keep their state for
// resume_ms, and the next Send for the same peer continues from the receiver's position.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "raft/core/message.h"
#include "raft/node/state_machine.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// Service message kinds for snapshot transfers: the sender's requests (Begin and Chunk), and the
// receiver's acks.
inline constexpr ServiceKind kSnapshotRequestKind = kServiceBulk | 1;
inline constexpr ServiceKind kSnapshotReplyKind = kSnapshotRequestKind | kServiceReply;

inline constexpr size_t kSnapshotChunkBytes = 256 << 10;

struct SnapshotTransferOptions {
  NodeId self = kNoNode;
  uint64_t bytes_per_second = 0;  // rate limit shared by all peers; see SnapshotTransfer::SetRate
  int window_chunks = 16;         // maximum number of unacknowledged chunks per peer
  // No new chunk is sent while more than this many bytes are queued for the socket.
  size_t unsent_max_bytes = 1 << 20;
  int64_t ack_timeout_ms = 10'000;  // The transfer fails if an ack takes longer.
  // Replaces ack_timeout_ms while the receiver syncs and checks the snapshot. A receiver reports
  // its progress only between keys.
  int64_t finish_timeout_ms = 600'000;
  int64_t resume_ms = 60'000;      // how long both ends keep an interrupted transfer
  int64_t backoff_min_ms = 100;    // first pause before retrying a peer
  int64_t backoff_max_ms = 5'000;  // The pause doubles up to this, and resets on progress.
  int damaged_max = 8;             // limit on consecutive retries of one damaged chunk
};

// The node's callbacks for SnapshotTransfer. They run on the transfer thread without the transfer's
// locks. They may call the transfer (except Stop), and may wait briefly for the node's own locks.
class SnapshotHost {
 public:
  virtual ~SnapshotHost() = default;

  // Reports the outcome of a SnapshotTransfer::Send: the peer has the snapshot, or the attempt has
  // failed.
  virtual void ReportSnapshot(NodeId peer, bool success) = 0;
  // Returns the first index of the log. A transfer is not resumed if the entries after its snapshot
  // are compacted.
  virtual LogIndex FirstIndex() = 0;
  // Returns ok once StateMachine::OpenSnapshot would open a checkpoint that covers `index`, the
  // index of the core's snapshot. A host that writes checkpoints only on request begins one, and
  // returns kBusy until it is written. Any other error fails the attempt.
  virtual Status ProvideCheckpoint(NodeId /*peer*/, LogIndex /*index*/) { return {}; }
  // Returns true if nothing can be committed until a voter has its snapshot. The rate limit, which
  // protects the clients' traffic, does not apply then.
  virtual bool QuorumAwaitsSnapshot() { return false; }
  // Returns the total size of the entries that this process has appended to the log.
  virtual uint64_t AppendedBytes() = 0;
  // Passes a received snapshot to the host. SnapshotStage::Finish has succeeded, and
  // message.snapshot() == stage->meta(). If the host returns ok, it must pass `message` to the core
  // before any later message from the same leader, because that leader now sends the entries after
  // the snapshot. An error means that the snapshot is not wanted; the sender starts a new stream
  // next time.
  virtual Status SnapshotStaged(Message message, std::unique_ptr<SnapshotStage> stage) = 0;
};

// Progress for RAFT.STATUS and INFO.
struct SnapshotProgress {
  enum class Direction : uint8_t { kSending, kReceiving };
  NodeId peer = kNoNode;
  Direction direction = Direction::kSending;
  uint64_t bytes_done = 0;       // written by the receiver, durable or not
  uint64_t estimated_bytes = 0;  // approximate; bytes_done may exceed it
  int64_t started_unix_ms = 0;
  int64_t progressed_unix_ms = 0;  // when the receiver last wrote or checked a part
};

class SnapshotReceiver;
class SnapshotSender;

class SnapshotTransfer {
 public:
  // All pointers must outlive this object.
  SnapshotTransfer(const SnapshotTransferOptions& options, StateMachine* machine,
                   SnapshotHost* host, ServiceWire* wire, Clock* clock);
  ~SnapshotTransfer();  // Calls Stop.
  SnapshotTransfer(const SnapshotTransfer&) = delete;
  SnapshotTransfer& operator=(const SnapshotTransfer&) = delete;

  Status Start();
  // Waits for the thread to finish its current chunk or received snapshot. The host gets no
  // callbacks afterwards. Idempotent.
  void Stop();

  // --- For any thread; none of these blocks ---
  // Starts sending a snapshot for the core's kSnapshot message. One call of
  // SnapshotHost::ReportSnapshot follows. If a transfer to that peer is already running, the
  // message is ignored, unless its term is newer and it replaces the old one.
  void Send(Message message);
  // Stops all sending without calling ReportSnapshot, and closes the checkpoints that were kept
  // open to resume transfers. Call when this node is no longer the leader, or the peers have
  // changed.
  void CancelSending();
  // Called by the transport's handler for snapshot messages, and for broken streams.
  void OnService(NodeId from, ServiceKind kind, std::string&& payload);
  void OnServiceDown(NodeId peer, ServiceEnd end);
  // Sets the rate limit for sending; 0 means unlimited. A non-zero rate below kMinBytesPerSecond is
  // raised to that minimum, because receivers would otherwise time out.
  void SetRate(uint64_t bytes_per_second);
  static constexpr uint64_t kMinBytesPerSecond = 64 << 10;

  // Returns the lowest index of the snapshots being sent, or the maximum LogIndex if there is none.
  // Their receivers will need the log's entries above it.
  LogIndex LowestServedIndex() const { return lowest_served_.load(std::memory_order_acquire); }
  std::vector<SnapshotProgress> progress() const KIWI_EXCLUDES(mu_);
  // Returns the bytes of messages waiting for the transfer thread. If one peer has more than about
  // twice window_chunks queued, its transfer is refused and its further messages are dropped.
  size_t queued_bytes() const KIWI_EXCLUDES(mu_);

 private:
  enum class EventType : uint8_t { kService, kDown, kOverflow };
  struct Event {
    EventType type = EventType::kService;
    NodeId peer = kNoNode;
    ServiceKind kind = 0;
    ServiceEnd end = ServiceEnd::kOurs;
    std::string payload;
  };
  struct PeerInbox {  // messages waiting from one peer
    size_t bytes = 0;
    size_t count = 0;
    bool overflowed = false;  // a kOverflow is queued; new messages are dropped
    // Indexed by ServiceEnd. True if a kDown event is queued and no message has arrived since, so
    // that a second kDown is unnecessary.
    std::array<bool, 2> down_last{};
  };

  void Run();
  void Queue(Event event) KIWI_REQUIRES(mu_);
  bool TakeEvent(Event* event) KIWI_EXCLUDES(mu_);
  void Handle(const Event& event);
  void TakeOrders() KIWI_EXCLUDES(mu_);
  void Publish() KIWI_EXCLUDES(mu_);

  const SnapshotTransferOptions options_;
  const size_t inbox_bytes_max_;
  const size_t inbox_count_max_;
  std::atomic<uint64_t> rate_;
  std::atomic<LogIndex> lowest_served_;
  // Used only by the transfer thread.
  std::unique_ptr<SnapshotSender> sender_;
  std::unique_ptr<SnapshotReceiver> receiver_;

  mutable Mutex mu_;
  bool cancel_ KIWI_GUARDED_BY(mu_) = false;
  std::deque<Event> events_ KIWI_GUARDED_BY(mu_);
  std::map<NodeId, PeerInbox> inboxes_ KIWI_GUARDED_BY(mu_);  // peers with queued events
  // The newest pending Send request for each peer.
  std::map<NodeId, Message> orders_ KIWI_GUARDED_BY(mu_);
  size_t queued_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  std::vector<SnapshotProgress> progress_ KIWI_GUARDED_BY(mu_);

  runtime::Service thread_{"kiwi-snapshot"};
};

}  // namespace kiwi::raft

// Sends the last checkpoint to peers that need compacted entries, and receives snapshots. Transfers
// run in chunks on their own thread, are rate-limited, and can be resumed (docs/formats.md,
// "Snapshot transfer").
//
//   sender                         receiver
//   Begin{message, id, size}  ──►  opens a stage
//                             ◄──  Ack{position}: 0, or the part that it kept of this stream
//   Chunk{position, bytes} …  ──►  writes each chunk of the window
//                             ◄──  Ack{position} …, or asks again for a damaged chunk
//                             ◄──  Ack{done}: checked, durable, and accepted by the host
//
// The sender sends the last durable checkpoint (SnapshotReader::meta()), which may differ from the
// snapshot in the core's message, and replaces the message's metadata. That is sufficient, because
// the log is compacted only up to durable checkpoints. During a transfer the host keeps the entries
// above LowestServedIndex(), as far as the log's size limit allows. Otherwise the peer needs a
// second snapshot.
//
// An interrupted transfer is reported to the core as failed. Both ends keep their state for
// resume_ms, and the next Send for the same peer continues from the receiver's position.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "base/clock.h"
#include "base/mutex.h"
#include "base/thread.h"
#include "raft/node/state_machine.h"
#include "raft/snapshot/host.h"

namespace kiwi::raft {

class SnapshotReceiver;
class SnapshotSender;

class SnapshotTransfer {
 public:
  // All pointers must outlive this object.
  SnapshotTransfer(const SnapshotTransferOptions& options, StateMachine* machine,
                   SnapshotHost* host, SnapshotWire* wire, Clock* clock);
  ~SnapshotTransfer();  // Calls Stop.
  SnapshotTransfer(const SnapshotTransfer&) = delete;
  SnapshotTransfer& operator=(const SnapshotTransfer&) = delete;

  Status Start();
  // Waits for the thread to finish its current chunk or received snapshot. The host gets no
  // callbacks afterwards. Idempotent.
  void Stop();

  // --- For any thread; none of these blocks ---
  // Handles a kSnapshot message from the core. One call of SnapshotHost::ReportSnapshot follows. If
  // the peer is already being served, the message is ignored instead, or replaces the current one
  // if its term is newer.
  void Send(Message message);
  // Stops all sending without reports, and drops the kept readers. Call when this node no longer
  // leads, or the peers have changed.
  void CancelSending();
  // Called by the transport's handler for snapshot messages, and for broken streams.
  void OnService(NodeId from, ServiceKind kind, std::string&& payload);
  void OnServiceDown(NodeId peer, ServiceEnd end);
  // 0 means unlimited. Other rates are raised to kMinBytesPerSecond, or receivers would time out.
  void SetRate(uint64_t bytes_per_second);
  static constexpr uint64_t kMinBytesPerSecond = 64 << 10;

  // Returns the index above which receiving peers will need the log's entries, or the maximum if
  // there are none.
  LogIndex LowestServedIndex() const { return lowest_served_.load(std::memory_order_acquire); }
  std::vector<SnapshotProgress> progress() const KIWI_EXCLUDES(mu_);
  // Returns the bytes of messages waiting for the transfer thread. A peer that exceeds two windows
  // is refused, and its excess messages are dropped.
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
    bool overflowed = false;          // a kOverflow is queued; new messages are dropped
    std::array<bool, 2> down_last{};  // by ServiceEnd: nothing arrived after the queued kDown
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
  // Used only by the thread.
  std::unique_ptr<SnapshotSender> sender_;
  std::unique_ptr<SnapshotReceiver> receiver_;

  mutable Mutex mu_;
  bool cancel_ KIWI_GUARDED_BY(mu_) = false;
  std::deque<Event> events_ KIWI_GUARDED_BY(mu_);
  std::map<NodeId, PeerInbox> inboxes_ KIWI_GUARDED_BY(mu_);  // peers with queued events
  std::map<NodeId, Message> orders_ KIWI_GUARDED_BY(mu_);     // newest message for each peer
  size_t queued_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  std::vector<SnapshotProgress> progress_ KIWI_GUARDED_BY(mu_);

  ServiceThread thread_;
};

}  // namespace kiwi::raft

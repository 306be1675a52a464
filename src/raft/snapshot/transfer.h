// Sends the last checkpoint to peers that lag behind the log, and receives snapshots. Transfers run
// in chunks on a separate thread, are limited in rate and can be resumed (docs/formats.md,
// "Snapshot transfer").
//
//   sender: Begin{message, id, size} ──►  receiver: stages
//           ◄── Ack{position}             where it stands: 0, or what it kept of this stream
//           Chunk{position, bytes} … ──►  a window of them
//           ◄── Ack{position} …           each is written, or asked for again if damaged
//           ◄── Ack{done}                 checked, durable, loaded, and taken by the host
//
// SnapshotTransfer sends the machine's last durable checkpoint (SnapshotReader::meta()), not the snapshot
// that the core's message names; it replaces the metadata in the message. This is enough for the
// peer: the host compacts its log only up to durable checkpoints, so the checkpoint reaches at
// least the log's first index - 1, where the entries continue. During a transfer the host keeps
// entries above LowestServedIndex(), as far as the limit for the log allows. Otherwise the peer
// needs a second snapshot.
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
  ~SnapshotTransfer();  // Stop()
  SnapshotTransfer(const SnapshotTransfer&) = delete;
  SnapshotTransfer& operator=(const SnapshotTransfer&) = delete;

  Status Start();
  // No callback to the host is made after it returns. It waits for the thread's current work:
  // reading or writing a chunk, or finishing a received snapshot. Idempotent.
  void Stop();

  // --- any thread; none blocks ---
  // Handles a kSnapshot message that the core emitted. host.ReportSnapshot(message.to, …) follows
  // once. Exception: if the peer is already being served, the message is ignored, or replaces the
  // current one if its term is newer.
  void Send(Message message);
  // This node no longer leads, or the peers changed: stops sending without a report, and keeps
  // nothing.
  void CancelSending();
  // Called by the transport's handler, for messages of the two kSnapshot…Kinds and for broken
  // streams.
  void OnService(NodeId from, ServiceKind kind, std::string&& payload);
  void OnServiceDown(NodeId peer, ServiceEnd end);
  // 0: unlimited. Lower rates than kMinBytesPerSecond count as kMinBytesPerSecond, because
  // receivers time out.
  void SetRate(uint64_t bytes_per_second);
  static constexpr uint64_t kMinBytesPerSecond = 64 << 10;

  // Peers that are being sent a snapshot need the log's entries above this index. The largest value
  // if there are none.
  LogIndex LowestServedIndex() const { return lowest_served_.load(std::memory_order_acquire); }
  std::vector<SnapshotProgress> progress() const KIWI_EXCLUDES(mu_);
  // Bytes of messages waiting for the transfer thread, less than two windows per peer. A peer that
  // sends more is refused, and its excess messages are dropped.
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

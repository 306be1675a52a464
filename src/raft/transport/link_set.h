// The links to members that run on one loop. Private to this folder. The transport's loop has one
// set, and the data loop has another.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <unordered_map>
#include <utility>

#include "base/fault/link_faults.h"
#include "base/log.h"
#include "base/mutex.h"
#include "net/loop.h"
#include "raft/transport/link.h"
#include "raft/transport/send_queue.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// Logs the failure of a link: as information if it is `ordinary`, and otherwise as a warning. Every
// start or stop of a member causes ordinary failures, and member-down warns if they last.
template <typename... Args>
void LogLinkFailure(bool ordinary, fmt::format_string<Args...> format, Args&&... args) {
  constexpr size_t kModule = LogModuleOf(__FILE__);
  const LogLevel level = ordinary ? LogLevel::kInfo : LogLevel::kWarn;
  if (LogEnabled(kModule, level)) LogFormatted(kModule, level, format, std::forward<Args>(args)...);
}

enum class QueueUse : uint8_t { kMessages, kRequests, kReplies, kData };
inline constexpr std::array kQueueUses = {QueueUse::kMessages, QueueUse::kRequests,
                                          QueueUse::kReplies, QueueUse::kData};

// A known node: its address and its send queues. Thread-safe.
class Peer {
 public:
  Peer(PeerAddress a, std::shared_ptr<PeerCounters> c)
      : address(std::move(a)), counters(std::move(c)), disk_id(address.disk_id) {}

  bool At(PeerAddress a) const {
    a.disk_id = address.disk_id;
    return a == address;
  }
  // Returns true if `log` is the disk id that the cluster expects of this peer, or if it expects
  // none.
  bool Accepts(uint64_t log) const {
    const uint64_t known = disk_id.load(std::memory_order_acquire);
    return known == 0 || known == log;
  }

  // Returns null while the connection is down.
  std::shared_ptr<SendQueue> queue(QueueUse use) const {
    MutexLock lock(mu_);
    return queues_[static_cast<size_t>(use)];
  }
  void SetQueue(QueueUse use, std::shared_ptr<SendQueue> queue) {
    MutexLock lock(mu_);
    queues_[static_cast<size_t>(use)] = std::move(queue);
  }
  // Drops the queue for `use` if it is still `queue`. A newer connection may already have replaced
  // it.
  void DropQueue(QueueUse use, const std::shared_ptr<SendQueue>& queue) {
    MutexLock lock(mu_);
    if (queues_[static_cast<size_t>(use)] == queue) queues_[static_cast<size_t>(use)].reset();
  }
  void Count(LinkError error) {
    counters->errors[static_cast<size_t>(error)].fetch_add(1, std::memory_order_relaxed);
  }

  const PeerAddress address;                     // address.disk_id may be outdated; use `disk_id`
  const std::shared_ptr<PeerCounters> counters;  // kept when the address changes
  std::atomic<uint64_t> disk_id;                 // from the last SetPeers; 0: any
  std::atomic<bool> gone{false};                 // removed from the table
  std::atomic<bool> unreachable{false};          // A call to OnUnreachable is pending.
  std::atomic<bool> data_dropped{false};         // A call to OnDataDropped is pending.
  std::atomic<BreakerState> breaker{BreakerState::kClosed};
  // The monotonic time at which the data loop last attended to an established data link.
  std::atomic<int64_t> data_alive_ms{0};

 private:
  mutable Mutex mu_;
  std::array<std::shared_ptr<SendQueue>, kQueueUses.size()> queues_ KIWI_GUARDED_BY(mu_);
};

// The state that the sets of a transport share. The objects must outlive the sets.
struct LinkContext {
  const TransportOptions& options;
  TransportHandler* handler;
  fault::LinkFaults& faults;
  const LinkSecurity& security;
  std::atomic<uint64_t> group_version{0};  // Rises with each change of Transport::SetGroup.
  std::atomic<bool> stopping{false};       // The handler must not be called any more.
};

// Sends the links' frames, delivers their messages, applies injected faults to both, and closes the
// links that have become stale. Used only on its loop, except for Review.
class LinkSet : public LinkOwner {
 public:
  // An incoming message that is being delayed by an injected fault.
  struct Incoming {
    bool is_message = false;
    Message message;
    ServiceKind kind = 0;
    std::string payload;
  };
  struct LinkRecord {
    std::unique_ptr<Link> link;
    std::shared_ptr<Peer> peer;  // null for an accepted link that is not identified yet
    uint64_t group_version = 0;  // as of the start of the handshake
    DelayLine<Incoming> held;
  };

  // Makes the loop look for stale links, after a change of the peers or of the group.
  void Review();
  net::Loop& loop() const { return *loop_; }

 protected:
  LinkSet(const LinkContext* context, net::Loop* loop);

  void OnLinkMessage(Link& link, Message&& message) override;
  void OnLinkService(Link& link, ServiceKind kind, std::string&& payload) override;
  void OnLinkDown(Link& link, LinkError error, const Status& reason) final;
  // Reports that the record's link is closed. Its delayed messages are dropped by then.
  virtual void OnDown(LinkRecord& record, LinkError error, const Status& reason) = 0;

  // Call these once in each iteration. ReleaseHeld returns true if it has delivered a message.
  void CloseStaleIfDue();
  bool ReleaseHeld();
  void Pump();
  bool WantsPump();
  void Tick();

  void CloseIfStale(LinkRecord& record);
  std::shared_ptr<SendQueue> MakeQueue(StreamKind stream);
  const std::shared_ptr<LinkRecord>& RecordOf(const Link& link) {
    return links_.find(&link)->second;
  }

  const LinkContext& context_;
  std::unordered_map<const Link*, std::shared_ptr<LinkRecord>> links_;

 private:
  bool Cut(const Link& link) const;
  // Returns false if the link is about to be closed, so that its messages must not count.
  bool IsCurrent(const LinkRecord& record) const;
  void Deliver(LinkRecord& record, Incoming&& incoming);
  void DelayOrDeliver(LinkRecord& record, Incoming&& incoming, const fault::LinkVerdict& verdict);

  net::Loop* const loop_;
  BodyCache bodies_;
  std::atomic<bool> review_due_{false};
  uint64_t faults_seen_ = 0;
  size_t held_count_ = 0;  // messages delayed by injected faults, across all links
};

// The data links, one for each peer, on the data loop.
class DataLinks final : public LinkSet {
 public:
  // Call before `loop` starts.
  DataLinks(const LinkContext* context, net::Loop* loop);

  // Takes over an established link, on the loop that it is leaving. The record is destroyed once
  // the link is down.
  void Adopt(const std::shared_ptr<LinkRecord>& record);
  // Has queued messages sent soon. Any thread may call it.
  void Wake();
  // Sends queued messages now. Data loop only.
  void Flush();
  // Closes all links, and waits for that. LinkContext::stopping must be set. Not for the data loop.
  void Stop();

 private:
  void OnArrived(const std::shared_ptr<LinkRecord>& record);
  bool BeforePoll();
  void OnDown(LinkRecord& record, LinkError error, const Status& reason) override;
  void OnLinkGone(Link& link) override { links_.erase(&link); }
};

}  // namespace kiwi::raft

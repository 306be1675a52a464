// Messages waiting to be sent on one connection, in two FIFO queues (lanes) of different priority.
// Any thread adds messages; the connection's loop sends their frames. The high lane goes first, but
// after each megabyte one frame of the low lane is sent.
//
// A small message is encoded at once, behind the frames that already wait in its lane. A large body
// is framed and compressed piece by piece on the loop, as the connection takes it.
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/fault/link_faults.h"
#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/status.h"
#include "net/connection.h"
#include "net/loop.h"
#include "raft/core/message.h"
#include "raft/transport/frame.h"
#include "raft/transport/transport.h"

namespace kiwi::raft {

// Holds messages that an injected fault delays. They keep their order unless the fault reorders
// them. Not thread-safe.
template <typename T>
class DelayLine {
 public:
  bool empty() const { return size() == 0; }
  size_t size() const { return in_order_.size() + reordered_.size(); }
  // Returns true if a message with this verdict must go through the delay line (Push), either
  // because it is delayed itself or because it must not overtake a delayed message.
  bool Wants(const fault::LinkVerdict& verdict) const {
    return verdict.delay_ms > 0 || !in_order_.empty();
  }
  void Push(T item, const fault::LinkVerdict& verdict) {
    const int64_t due_ns = SystemClock().MonotonicNs() + verdict.delay_ms * 1'000'000;
    if (verdict.reorder) {
      reordered_.emplace(due_ns, Held{std::move(item), verdict, due_ns});
    } else {
      in_order_.push_back({std::move(item), verdict, due_ns});
    }
  }
  // Takes the next item that is due, and otherwise schedules a wake-up of `loop`. Call on that
  // loop's thread in each iteration.
  bool PopDue(net::Loop& loop, T* item) {
    if (!in_order_.empty() && TakeIfDue(loop, in_order_.front(), item)) {
      in_order_.pop_front();
      return true;
    }
    if (reordered_.empty() || !TakeIfDue(loop, reordered_.begin()->second, item)) return false;
    reordered_.erase(reordered_.begin());
    return true;
  }
  void Clear() {
    in_order_.clear();
    reordered_.clear();
  }

 private:
  struct Held {
    T item;
    fault::LinkVerdict verdict;
    int64_t due_ns;
  };

  static bool TakeIfDue(net::Loop& loop, Held& held, T* item) {
    if (held.due_ns > SystemClock().MonotonicNs() && !held.verdict.lifted()) {
      loop.WakeAt(held.due_ns);
      return false;
    }
    *item = std::move(held.item);
    return true;
  }

  std::list<Held> in_order_;
  std::multimap<int64_t, Held> reordered_;  // by due time
};

// Limits the bytes that have been sent but not yet processed by the peer. Bytes are counted before
// compression, because compressed data can expand a thousandfold on the peer, and later messages
// must wait until all of it is processed. Used only by the connection's loop.
class SendWindow {
 public:
  explicit SendWindow(size_t bytes_max) : bytes_max_(bytes_max) {}

  bool Full() const { return sent_ - answered_ >= bytes_max_; }
  void Sent(size_t bytes) { sent_ += bytes; }
  // Returns a mark (the total bytes sent so far) each time another quarter of the window has been
  // sent, and 0 otherwise. The caller sends the mark in a ping, and passes it to Answered when the
  // pong echoes it.
  uint64_t TakeMark() {
    if (sent_ - marked_ < bytes_max_ / 4) return 0;
    return marked_ = sent_;
  }
  // Records that the peer has processed `bytes` in total. Values above the last TakeMark result are
  // clamped.
  void Answered(uint64_t bytes) { answered_ = std::max(answered_, std::min(bytes, marked_)); }

 private:
  const size_t bytes_max_;
  uint64_t sent_ = 0;
  uint64_t marked_ = 0;
  uint64_t answered_ = 0;
};

enum class Lane : uint8_t { kHigh = 0, kLow = 1 };

struct SendQueueOptions {
  // Limits per lane. An empty lane accepts one item of any size.
  size_t bytes_max[2] = {64 << 20, 64 << 20};
  // If false, the high lane is sent even while the SendWindow is full, so that heartbeats and
  // acknowledgements are not held up.
  bool window_for_high = false;
  size_t count_max[2] = {1 << 20, 1 << 20};
  BodyOptions body;
  int64_t commit_delay_ns = 0;  // See TransportOptions::commit_delay_us.
};

class SendQueue {
 public:
  // `bodies` belongs to the loop and must outlive the queue. It may be null if the queue carries no
  // Raft messages.
  SendQueue(const SendQueueOptions& options, BodyCache* bodies)
      : options_(options), bodies_(bodies) {}

  // --- For any thread ---
  // Returns kBusy if a limit is exceeded, and kNetwork if the connection is closed.
  Status Push(const Message& message, const fault::LinkVerdict& verdict);
  Status Push(ServiceKind kind, std::string payload, const fault::LinkVerdict& verdict);
  Status Push(ServiceKind kind, std::shared_ptr<const std::string> payload,
              const fault::LinkVerdict& verdict);
  size_t unsent(Lane lane) const;  // bytes not given to the socket yet
  void Close();                    // drops all items and accepts no more

  // --- For the loop's thread ---
  // Writes frames to the connection until it has `backlog` unsent bytes or the window is full. New
  // frames count with their size before compression, which bounds the work of a call. Returns the
  // number of completely sent messages.
  size_t Pump(net::Connection& connection, size_t backlog, SendWindow* window);
  bool HasFrames(const SendWindow& window);  // true if Pump would send something
  // Returns false if Pump has nothing to send or to wait for. Takes no lock.
  bool marked() const { return marked_.load(std::memory_order_acquire); }

 private:
  // Whole frames, of which the last may begin a large message. `entries` or `payload` is its body.
  struct Item {
    Lane lane = Lane::kHigh;
    std::string frames = {};
    std::vector<Entry> entries = {};
    ServiceKind kind = 0;
    std::shared_ptr<const std::string> payload = {};
    size_t messages = 0;
    size_t bytes = 0;  // The part of LaneState::bytes.

    bool has_body() const { return !entries.empty() || payload != nullptr; }
  };
  struct LaneState {
    std::deque<Item> items;
    // These include delayed items, and the rest of the item being sent.
    size_t bytes = 0;
    size_t count = 0;  // of messages
  };
  // The item being sent. Used only by the loop.
  struct Cursor {
    Item item;  // Has no messages while the lane sends nothing.
    std::shared_ptr<EntriesBody> body;
    size_t position = 0;  // The next frame of `body`, or the offset in the item's payload.
    bool compress = false;
  };
  // A kCommit that waits for an append to supersede it.
  struct DelayedCommit {
    Message message;
    fault::LinkVerdict verdict;
    int64_t due_ns = 0;
  };
  // A frame's size on the wire, and its size before compression.
  struct Emitted {
    size_t bytes = 0;
    size_t raw_bytes = 0;
    bool done = false;  // this was the item's last frame
  };

  bool IsSmall(size_t bytes) const;
  Status AddMessage(const Message& message, const fault::LinkVerdict& verdict) KIWI_REQUIRES(mu_);
  // Queues one message, which `fill` adds to an item without a body.
  Status Add(Lane lane, size_t bytes, const fault::LinkVerdict& verdict,
             FunctionRef<void(Item&)> fill) KIWI_REQUIRES(mu_);
  // Moves the delayed messages whose time has come to their lanes.
  void ReleaseDue(net::Loop& loop) KIWI_REQUIRES(mu_);
  bool CanSend(Lane lane, const SendWindow& window) const KIWI_REQUIRES(mu_);
  // Returns the cursor of the lane whose turn it is, or null if no lane can send.
  Cursor* Next(const SendWindow& window) KIWI_REQUIRES(mu_);
  // Writes the item's whole frames, or else the next frame of its body.
  Emitted Emit(Cursor& cursor, net::Connection& connection);
  static Emitted EmitEntriesFrame(Cursor& cursor, net::Connection& connection);
  Emitted EmitServiceFrame(Cursor& cursor, net::Connection& connection);

  const SendQueueOptions options_;
  BodyCache* const bodies_;

  mutable Mutex mu_;
  bool closed_ KIWI_GUARDED_BY(mu_) = false;
  LaneState lanes_[2] KIWI_GUARDED_BY(mu_);
  DelayLine<Item> held_ KIWI_GUARDED_BY(mu_);
  std::optional<DelayedCommit> delayed_commit_ KIWI_GUARDED_BY(mu_);
  std::atomic<bool> marked_{false};  // Written under mu_.

  // --- the loop's thread ---
  Cursor cursors_[2];
  size_t high_in_a_row_ = 0;  // bytes sent from the high lane since the last low-lane frame
  std::string packed_;
};

}  // namespace kiwi::raft

#include "raft/transport/send_queue.h"

#include <algorithm>
#include <utility>

#include "raft/core/message.h"

namespace kiwi::raft {
namespace {

// Bytes charged against the queue's limit for each item, in addition to its payload.
constexpr size_t kItemOverhead = 128;
constexpr size_t kQueuedEntryOverhead = 32;
// After this many bytes of the high lane, one frame of the low lane is sent.
constexpr size_t kHighInARow = 1 << 20;
// A larger body is worth sharing between the peers, and is not copied under the lock.
constexpr size_t kSmallBodyBytesMax = 4 << 10;
// An item takes no more messages beyond this size, because its frames are sent at once.
constexpr size_t kItemFramesBytesMax = 16 << 10;

// A kCommit shares the low lane with the appends, because it must not overtake its entries.
Lane LaneOf(const Message& message) {
  return message.type == MessageType::kAppend || message.type == MessageType::kCommit ? Lane::kLow
                                                                                      : Lane::kHigh;
}

Lane LaneOf(ServiceKind kind) { return (kind & kServiceBulk) != 0 ? Lane::kLow : Lane::kHigh; }

uint8_t FlagsOf(Lane lane, bool more) {
  return static_cast<uint8_t>((lane == Lane::kLow ? kFrameLow : 0) | (more ? kFrameMore : 0));
}

}  // namespace

// --- Queuing ---

bool SendQueue::IsSmall(size_t bytes) const {
  const size_t compressed = options_.body.compress_min_bytes;
  return bytes <= std::min(kSmallBodyBytesMax, options_.body.frame_bytes) &&
         (compressed == 0 || bytes < compressed);
}

Status SendQueue::Push(const Message& message, const fault::LinkVerdict& verdict) {
  MutexLock lock(mu_);
  if (message.type == MessageType::kCommit && !message.awaits_commit) {
    const int64_t due_ns = delayed_commit_ ? delayed_commit_->due_ns
                                           : SystemClock().MonotonicNs() + options_.commit_delay_ns;
    delayed_commit_ = {message, verdict, due_ns};
    marked_.store(true, std::memory_order_release);
    return {};
  }
  if (LaneOf(message) == Lane::kLow) delayed_commit_.reset();  // This one has the commit index too.
  return AddMessage(message, verdict);
}

Status SendQueue::AddMessage(const Message& message, const fault::LinkVerdict& verdict) {
  size_t bytes = 0;
  for (const Entry& e : message.entries) bytes += kQueuedEntryOverhead + e.bytes().size();
  return Add(LaneOf(message), bytes, verdict, [&](Item& item) {
    std::string* const out = &item.frames;
    const bool has_entries = !message.entries.empty();
    AppendFrame(
        {.type = FrameType::kMessage, .flags = FlagsOf(item.lane, has_entries)},
        [&] { EncodeMessageHead(message, out); }, out);
    if (!has_entries) return;
    if (!IsSmall(bytes)) {
      item.entries = message.entries;
      return;
    }
    const auto append_entries = [&] {
      for (const Entry& e : message.entries) {
        EncodeEntryHead(e, out);
        out->append(e.bytes());
      }
    };
    AppendFrame({.type = FrameType::kEntries, .flags = kFrameLow}, append_entries, out);
  });
}

Status SendQueue::Push(ServiceKind kind, std::string payload, const fault::LinkVerdict& verdict) {
  if (!IsSmall(payload.size()))
    return Push(kind, std::make_shared<const std::string>(std::move(payload)), verdict);
  MutexLock lock(mu_);
  return Add(LaneOf(kind), payload.size(), verdict, [&](Item& item) {
    AppendFrame({.type = FrameType::kService,
                 .flags = FlagsOf(item.lane, /*more=*/false),
                 .kind = kind,
                 .payload = payload},
                &item.frames);
  });
}

Status SendQueue::Push(ServiceKind kind, std::shared_ptr<const std::string> payload,
                       const fault::LinkVerdict& verdict) {
  MutexLock lock(mu_);
  return Add(LaneOf(kind), payload->size(), verdict, [&](Item& item) {
    item.kind = kind;
    item.payload = std::move(payload);
  });
}

Status SendQueue::Add(Lane lane, size_t bytes, const fault::LinkVerdict& verdict,
                      FunctionRef<void(Item&)> fill) {
  if (closed_) return Status(StatusCode::kNetwork, "the connection to the peer is gone");
  const auto i = static_cast<size_t>(lane);
  LaneState& state = lanes_[i];
  bytes += kItemOverhead;
  if (state.count > 0 &&
      (state.count >= options_.count_max[i] || state.bytes + bytes > options_.bytes_max[i])) {
    return Status(StatusCode::kBusy, "the queue to the peer is full");
  }
  state.bytes += bytes;
  ++state.count;
  marked_.store(true, std::memory_order_release);
  const auto add_to = [&](Item& item) {
    item.lane = lane;
    item.bytes += bytes;
    ++item.messages;
    if (item.frames.empty() && bytes <= kItemOverhead + kSmallBodyBytesMax)
      item.frames.reserve(bytes);
    fill(item);
  };
  if (held_.Wants(verdict)) {
    Item item;
    add_to(item);
    held_.Push(std::move(item), verdict);
    return {};
  }
  const bool joins = !state.items.empty() && !state.items.back().has_body() &&
                     state.items.back().frames.size() < kItemFramesBytesMax;
  add_to(joins ? state.items.back() : state.items.emplace_back());
  return {};
}

size_t SendQueue::unsent(Lane lane) const {
  MutexLock lock(mu_);
  return lanes_[static_cast<size_t>(lane)].bytes;
}

void SendQueue::Close() {
  MutexLock lock(mu_);
  closed_ = true;
  held_.Clear();
  for (LaneState& lane : lanes_) lane = {};
}

// --- Sending ---

bool SendQueue::CanSend(Lane lane, const SendWindow& window) const {
  const auto i = static_cast<size_t>(lane);
  return (cursors_[i].item.messages != 0 || !lanes_[i].items.empty()) &&
         (!window.Full() || (lane == Lane::kHigh && !options_.window_for_high));
}

bool SendQueue::HasFrames(const SendWindow& window) {
  if (!marked()) return false;
  MutexLock lock(mu_);
  return CanSend(Lane::kHigh, window) || CanSend(Lane::kLow, window);
}

SendQueue::Cursor* SendQueue::Next(const SendWindow& window) {
  const bool high = CanSend(Lane::kHigh, window);
  const bool low = CanSend(Lane::kLow, window) && (!high || high_in_a_row_ >= kHighInARow);
  if (!high && !low) return nullptr;
  const auto i = static_cast<size_t>(low ? Lane::kLow : Lane::kHigh);
  if (cursors_[i].item.messages == 0) {
    cursors_[i].item = std::move(lanes_[i].items.front());
    lanes_[i].items.pop_front();
  }
  return &cursors_[i];
}

void SendQueue::ReleaseDue(net::Loop& loop) {
  if (delayed_commit_ && delayed_commit_->due_ns > SystemClock().MonotonicNs()) {
    loop.WakeAt(delayed_commit_->due_ns);
  } else if (delayed_commit_) {
    // If the queue refuses it, the next heartbeat carries the commit index.
    (void)AddMessage(delayed_commit_->message, delayed_commit_->verdict);
    delayed_commit_.reset();
  }
  if (held_.empty()) return;
  for (Item item; held_.PopDue(loop, &item);)
    lanes_[static_cast<size_t>(item.lane)].items.push_back(std::move(item));
}

size_t SendQueue::Pump(net::Connection& connection, size_t backlog, SendWindow* window) {
  size_t done_count = 0;
  // Count the written bytes here instead of rereading unsent_bytes(). A closing connection discards
  // its output, so this loop would otherwise run for as long as the queue is refilled.
  size_t handed = connection.unsent_bytes();
  MutexLock lock(mu_);
  ReleaseDue(connection.loop());
  while (handed < backlog) {
    Cursor* const cursor = Next(*window);
    if (cursor == nullptr) break;
    mu_.Unlock();  // Compressing a frame takes long.
    const Emitted emitted = Emit(*cursor, connection);
    mu_.Lock();
    if (closed_) break;  // Close has reset the counters.
    Item& item = cursor->item;
    handed += std::max(emitted.bytes, emitted.raw_bytes);
    window->Sent(emitted.raw_bytes);
    high_in_a_row_ = item.lane == Lane::kLow ? 0 : high_in_a_row_ + emitted.bytes;
    LaneState& state = lanes_[static_cast<size_t>(item.lane)];
    const size_t sent = emitted.done ? item.bytes : std::min(emitted.raw_bytes, item.bytes);
    item.bytes -= sent;
    state.bytes -= sent;
    if (!emitted.done) continue;
    state.count -= item.messages;
    done_count += std::exchange(item.messages, 0);
  }
  marked_.store(lanes_[0].count != 0 || lanes_[1].count != 0 || delayed_commit_.has_value(),
                std::memory_order_release);
  return done_count;
}

SendQueue::Emitted SendQueue::Emit(Cursor& cursor, net::Connection& connection) {
  Item& item = cursor.item;
  if (const size_t bytes = item.frames.size(); bytes != 0) {
    connection.Write(std::string_view(item.frames));
    item.frames.clear();
    return {.bytes = bytes, .raw_bytes = bytes, .done = !item.has_body()};
  }
  if (cursor.position == 0 && item.payload == nullptr) cursor.body = bodies_->Get(item.entries);
  const Emitted emitted = item.payload != nullptr ? EmitServiceFrame(cursor, connection)
                                                  : EmitEntriesFrame(cursor, connection);
  if (emitted.done) {
    item.entries.clear();
    item.payload.reset();
    cursor.body.reset();
    cursor.position = 0;
  }
  return emitted;
}

SendQueue::Emitted SendQueue::EmitEntriesFrame(Cursor& cursor, net::Connection& connection) {
  const EntriesBody::FramePieces* frame = cursor.body->FrameAt(cursor.position);
  Emitted emitted{.raw_bytes = frame->raw_bytes};
  for (const SharedBytes& piece : frame->pieces) {
    connection.WriteShared(piece.owner, piece.bytes);
    emitted.bytes += piece.bytes.size();
  }
  emitted.done = cursor.body->FrameAt(++cursor.position) == nullptr;
  return emitted;
}

SendQueue::Emitted SendQueue::EmitServiceFrame(Cursor& cursor, net::Connection& connection) {
  const Item& item = cursor.item;
  if (cursor.position == 0) {
    cursor.compress = options_.body.compress_min_bytes > 0 &&
                      item.payload->size() >= options_.body.compress_min_bytes;
  }
  const std::string_view raw =
      std::string_view(*item.payload).substr(cursor.position, options_.body.frame_bytes);
  cursor.position += raw.size();
  const bool done = cursor.position == item.payload->size();
  Frame frame{.type = FrameType::kService,
              .flags = FlagsOf(item.lane, /*more=*/!done),
              .kind = item.kind,
              .payload = raw};
  // Once a frame fails to compress, send the rest of the message uncompressed.
  cursor.compress = cursor.compress && CompressPayload(raw, &packed_);
  if (cursor.compress) {
    frame.flags |= kFrameLz4;
    frame.raw_bytes = static_cast<uint32_t>(raw.size());
    frame.payload = packed_;
  }
  const Emitted emitted = {kFrameHeaderBytes + frame.payload.size(), raw.size(), done};
  FrameHeader header(frame, frame.payload.size());
  header.Cover(frame.payload);
  connection.Write(header.Finish());
  if (cursor.compress) {
    connection.Write(std::move(packed_));
  } else {
    connection.WriteShared(item.payload, raw);
  }
  return emitted;
}

}  // namespace kiwi::raft

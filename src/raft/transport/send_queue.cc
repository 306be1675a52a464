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

size_t BytesOf(const Message& message) {
  size_t bytes = kItemOverhead;
  for (const Entry& e : message.entries) bytes += kQueuedEntryOverhead + e.bytes().size();
  return bytes;
}

}  // namespace

// A kCommit shares the low lane with the appends, because it must not overtake its entries.
Lane SendQueue::LaneOf(const Message& message) {
  return message.type == MessageType::kAppend || message.type == MessageType::kCommit ? Lane::kLow
                                                                                      : Lane::kHigh;
}

Status SendQueue::Push(Message message, const fault::LinkVerdict& verdict) {
  Item item;
  item.lane = LaneOf(message);
  item.is_message = true;
  item.bytes = BytesOf(message);
  item.message = std::move(message);
  MutexLock lock(mu_);
  if (item.message.type == MessageType::kCommit && !item.message.awaits_commit) {
    const int64_t due_ns = delayed_commit_ ? delayed_commit_->due_ns
                                           : SystemClock().MonotonicNs() + options_.commit_delay_ns;
    delayed_commit_ = {std::move(item), verdict, due_ns};
    return {};
  }
  if (item.lane == Lane::kLow) delayed_commit_.reset();  // This message has the commit index too.
  return Add(std::move(item), verdict);
}

Status SendQueue::Push(ServiceKind kind, std::string payload, const fault::LinkVerdict& verdict) {
  return Push(kind, std::make_shared<const std::string>(std::move(payload)), verdict);
}

Status SendQueue::Push(ServiceKind kind, std::shared_ptr<const std::string> payload,
                       const fault::LinkVerdict& verdict) {
  Item item;
  item.lane = (kind & kServiceBulk) != 0 ? Lane::kLow : Lane::kHigh;
  item.kind = kind;
  item.bytes = kItemOverhead + payload->size();
  item.payload = std::move(payload);
  MutexLock lock(mu_);
  return Add(std::move(item), verdict);
}

Status SendQueue::Add(Item item, const fault::LinkVerdict& verdict) {
  const auto lane = static_cast<size_t>(item.lane);
  if (closed_) return Status(StatusCode::kNetwork, "the connection to the peer is gone");
  LaneState& state = lanes_[lane];
  if (state.count > 0 && (state.count >= options_.count_max[lane] ||
                          state.bytes + item.bytes > options_.bytes_max[lane])) {
    return Status(StatusCode::kBusy, "the queue to the peer is full");
  }
  state.bytes += item.bytes;
  ++state.count;
  if (held_.Wants(verdict)) {
    held_.Push(std::move(item), verdict);
  } else {
    state.items.push_back(std::move(item));
  }
  return Status::Ok();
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

bool SendQueue::HasFrames(const SendWindow& window) {
  MutexLock lock(mu_);
  for (const Lane lane : {Lane::kHigh, Lane::kLow}) {
    const auto i = static_cast<size_t>(lane);
    if (Open(lane, window) && (cursors_[i].active || !lanes_[i].items.empty())) return true;
  }
  return false;
}

bool SendQueue::Next(Lane lane) {
  Cursor& cursor = cursors_[static_cast<size_t>(lane)];
  if (cursor.active) return true;
  Item item;
  {
    MutexLock lock(mu_);
    std::deque<Item>& items = lanes_[static_cast<size_t>(lane)].items;
    if (items.empty()) return false;
    item = std::move(items.front());
    items.pop_front();
  }
  Begin(cursor, std::move(item));
  return true;
}

void SendQueue::Begin(Cursor& cursor, Item item) {
  cursor = {};
  cursor.active = true;
  cursor.bytes_left = item.bytes;
  if (!item.is_message) {
    cursor.kind = item.kind;
    cursor.compress = options_.body.compress_min_bytes > 0 &&
                      item.payload->size() >= options_.body.compress_min_bytes;
    cursor.payload = std::move(item.payload);
    return;
  }
  if (!item.message.entries.empty()) cursor.body = bodies_->Get(item.message.entries);
  item.message.entries.clear();
  std::string encoded;
  EncodeMessage(item.message, &encoded);
  Frame frame;
  frame.type = FrameType::kMessage;
  frame.flags = static_cast<uint8_t>((item.lane == Lane::kLow ? kFrameLow : 0) |
                                     (cursor.body != nullptr ? kFrameMore : 0));
  frame.payload = encoded;
  head_.clear();
  AppendFrame(frame, &head_);
}

void SendQueue::ReleaseDue(net::Loop& loop) {
  MutexLock lock(mu_);
  if (delayed_commit_ && delayed_commit_->due_ns > SystemClock().MonotonicNs()) {
    loop.WakeAt(delayed_commit_->due_ns);
  } else if (delayed_commit_) {
    // If the queue refuses it, the next heartbeat carries the commit index.
    (void)Add(std::move(delayed_commit_->item), delayed_commit_->verdict);
    delayed_commit_.reset();
  }
  if (held_.empty()) return;
  for (Item item; held_.PopDue(loop, &item);)
    lanes_[static_cast<size_t>(item.lane)].items.push_back(std::move(item));
}

size_t SendQueue::Pump(net::Connection& connection, size_t backlog, SendWindow* window) {
  ReleaseDue(connection.loop());
  size_t done_count = 0;
  // Count the written bytes here instead of rereading unsent_bytes(). A closing connection discards
  // its output, so this loop would otherwise run for as long as the queue is refilled.
  size_t handed = connection.unsent_bytes();
  while (handed < backlog) {
    const auto next = [&](Lane lane) { return Open(lane, *window) && Next(lane); };
    Lane lane = Lane::kHigh;
    if (high_in_a_row_ >= kHighInARow && next(Lane::kLow)) {
      lane = Lane::kLow;
    } else if (!next(Lane::kHigh)) {
      if (!next(Lane::kLow)) break;
      lane = Lane::kLow;
    }
    Cursor& cursor = cursors_[static_cast<size_t>(lane)];
    const Emitted emitted = cursor.payload != nullptr ? EmitServiceFrame(lane, cursor, connection)
                                                      : EmitMessageFrame(cursor, connection);
    handed += std::max(emitted.bytes, emitted.raw_bytes);
    window->Sent(emitted.raw_bytes);
    high_in_a_row_ = lane == Lane::kLow ? 0 : high_in_a_row_ + emitted.bytes;
    Sent(lane, cursor, emitted.raw_bytes, emitted.done);
    if (emitted.done) ++done_count;
  }
  return done_count;
}

SendQueue::Emitted SendQueue::EmitMessageFrame(Cursor& cursor, net::Connection& connection) {
  Emitted emitted;
  if (!head_.empty()) {
    connection.Write(std::string_view(head_));
    emitted.bytes = emitted.raw_bytes = head_.size();
    head_.clear();
    emitted.done = cursor.body == nullptr;
    if (emitted.done) return emitted;
  }
  const EntriesBody::FramePieces* frame = cursor.body->FrameAt(cursor.frame);
  for (const SharedBytes& piece : frame->pieces) {
    connection.WriteShared(piece.owner, piece.bytes);
    emitted.bytes += piece.bytes.size();
  }
  emitted.raw_bytes += frame->raw_bytes;
  emitted.done = cursor.body->FrameAt(++cursor.frame) == nullptr;
  return emitted;
}

SendQueue::Emitted SendQueue::EmitServiceFrame(Lane lane, Cursor& cursor,
                                               net::Connection& connection) {
  const std::string_view raw =
      std::string_view(*cursor.payload).substr(cursor.offset, options_.body.frame_bytes);
  cursor.offset += raw.size();
  const bool done = cursor.offset == cursor.payload->size();
  Frame frame;
  frame.type = FrameType::kService;
  frame.kind = cursor.kind;
  frame.flags =
      static_cast<uint8_t>((lane == Lane::kLow ? kFrameLow : 0) | (done ? 0 : kFrameMore));
  frame.payload = raw;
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
    connection.WriteShared(cursor.payload, raw);
  }
  return emitted;
}

void SendQueue::Sent(Lane lane, Cursor& cursor, size_t bytes, bool done) {
  const size_t counted = done ? cursor.bytes_left : std::min(bytes, cursor.bytes_left);
  cursor.bytes_left -= counted;
  if (done) cursor = {};
  MutexLock lock(mu_);
  if (closed_) return;  // Close has already reset the counters.
  LaneState& state = lanes_[static_cast<size_t>(lane)];
  state.bytes -= counted;
  if (done) --state.count;
}

}  // namespace kiwi::raft

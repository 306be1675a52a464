#include "raft/snapshot/transfer.h"

#include <algorithm>
#include <chrono>
#include <limits>
#include <utility>

#include "raft/snapshot/receiver.h"
#include "raft/snapshot/sender.h"

namespace kiwi::raft {
namespace {

// Longest sleep while a transfer is active or kept, because a test's clock may jump.
constexpr int64_t kWaitMaxMs = 100;
// Limit for one peer's queued messages: one window, a second one for chunks in flight when a
// damaged chunk made the peer start again, and a few Begins and acks.
constexpr size_t kInboxWindows = 2;
constexpr size_t kInboxSpare = 16;
constexpr size_t kInboxSpareBytes = 64 << 10;
// Events handled between two rounds of sending.
constexpr int kEventsPerRound = 32;

}  // namespace

SnapshotTransfer::SnapshotTransfer(const SnapshotTransferOptions& options, StateMachine* machine,
                                   SnapshotHost* host, SnapshotWire* wire, Clock* clock)
    : options_(options),
      inbox_bytes_max_(kInboxWindows * static_cast<size_t>(options.window_chunks) *
                           (kSnapshotChunkBytes + kSnapshotChunkHeaderMax) +
                       kInboxSpareBytes),
      inbox_count_max_(2 * kInboxWindows * static_cast<size_t>(options.window_chunks) +
                       kInboxSpare),
      lowest_served_(std::numeric_limits<LogIndex>::max()),
      sender_(std::make_unique<SnapshotSender>(options, machine, host, wire, clock)),
      receiver_(std::make_unique<SnapshotReceiver>(options, machine, host, wire, clock)) {
  SetRate(options.bytes_per_second);
}

SnapshotTransfer::~SnapshotTransfer() { Stop(); }

Status SnapshotTransfer::Start() {
  return thread_.StartLoop("kiwi-snapshot", [this] { Run(); });
}

void SnapshotTransfer::Stop() {
  thread_.Stop();
  // Readers and stages must not outlive the state machine.
  sender_.reset();
  receiver_.reset();
}

void SnapshotTransfer::Send(Message message) {
  MutexLock lock(mu_);
  Message& order = orders_[message.to];
  if (order.term <= message.term) order = std::move(message);
  thread_.Wake();
}

void SnapshotTransfer::CancelSending() {
  MutexLock lock(mu_);
  cancel_ = true;
  orders_.clear();
  thread_.Wake();
}

void SnapshotTransfer::SetRate(uint64_t bytes_per_second) {
  const uint64_t rate =
      bytes_per_second == 0 ? 0 : std::max<uint64_t>(bytes_per_second, kMinBytesPerSecond);
  rate_.store(rate, std::memory_order_relaxed);
  thread_.Wake();
}

void SnapshotTransfer::OnService(NodeId from, ServiceKind kind, std::string&& payload) {
  MutexLock lock(mu_);
  if (thread_.stopping()) return;
  PeerInbox& inbox = inboxes_[from];
  if (inbox.overflowed) return;
  Event event{EventType::kService, from, kind, ServiceEnd::kOurs, {}};
  if (inbox.bytes + payload.size() > inbox_bytes_max_ || inbox.count >= inbox_count_max_) {
    inbox.overflowed = true;
    event.type = EventType::kOverflow;
  } else {
    event.payload = std::move(payload);
    inbox.down_last = {};
  }
  Queue(std::move(event));
}

void SnapshotTransfer::OnServiceDown(NodeId peer, ServiceEnd end) {
  MutexLock lock(mu_);
  if (thread_.stopping()) return;
  bool& told = inboxes_[peer].down_last[static_cast<size_t>(end)];
  if (told) return;
  told = true;
  Queue({EventType::kDown, peer, 0, end, {}});
}

void SnapshotTransfer::Queue(Event event) {
  PeerInbox& inbox = inboxes_[event.peer];
  inbox.bytes += event.payload.size();
  ++inbox.count;
  queued_bytes_ += event.payload.size();
  events_.push_back(std::move(event));
  thread_.Wake();
}

bool SnapshotTransfer::TakeEvent(Event* event) {
  MutexLock lock(mu_);
  if (events_.empty()) return false;
  *event = std::move(events_.front());
  events_.pop_front();
  queued_bytes_ -= event->payload.size();
  const auto it = inboxes_.find(event->peer);
  PeerInbox& inbox = it->second;
  inbox.bytes -= event->payload.size();
  if (event->type == EventType::kOverflow) inbox.overflowed = false;
  if (event->type == EventType::kDown) {
    inbox.down_last[static_cast<size_t>(event->end)] = false;
  }
  if (--inbox.count == 0) inboxes_.erase(it);
  return true;
}

void SnapshotTransfer::Handle(const Event& event) {
  switch (event.type) {
    case EventType::kService:
      if (event.kind == kSnapshotReplyKind) {
        sender_->OnAck(event.peer, event.payload);
      } else if (event.kind == kSnapshotRequestKind) {
        receiver_->OnRequest(event.peer, event.payload);
      }
      break;
    case EventType::kDown:
      if (event.end == ServiceEnd::kOurs) {
        sender_->OnBroken(event.peer, {StatusCode::kNetwork, "lost the connection to the peer"});
      } else {
        receiver_->OnBroken(event.peer);
      }
      break;
    case EventType::kOverflow:
      sender_->OnBroken(event.peer, {StatusCode::kBusy,
                                     "the peer sends messages faster than this node reads them"});
      receiver_->OnOverflow(event.peer);
      break;
  }
}

void SnapshotTransfer::TakeOrders() {
  std::map<NodeId, Message> orders;
  bool cancel = false;
  {
    MutexLock lock(mu_);
    orders.swap(orders_);
    cancel = std::exchange(cancel_, false);
  }
  if (cancel) sender_->CancelAll();
  for (auto& [peer, message] : orders) sender_->Begin(std::move(message));
}

void SnapshotTransfer::Publish() {
  lowest_served_.store(sender_->LowestServedIndex(), std::memory_order_release);
  std::vector<SnapshotProgress> progress;
  sender_->AppendProgress(&progress);
  receiver_->AppendProgress(&progress);
  MutexLock lock(mu_);
  progress_ = std::move(progress);
}

void SnapshotTransfer::Run() {
  while (!thread_.stopping()) {
    TakeOrders();
    Event event;
    int events = 0;
    while (events < kEventsPerRound && !thread_.stopping() && TakeEvent(&event)) {
      Handle(event);
      ++events;
    }
    if (thread_.stopping()) return;
    int64_t wait = sender_->Poll(rate_.load(std::memory_order_relaxed));
    const int64_t receiver_wait = receiver_->Poll();
    if (wait == SnapshotSender::kForever || (receiver_wait >= 0 && receiver_wait < wait)) {
      wait = receiver_wait;
    }
    Publish();
    if (wait == 0 || events == kEventsPerRound) continue;
    thread_.Sleep(wait == SnapshotSender::kForever
                      ? ServiceThread::kUntilWoken
                      : std::chrono::milliseconds(std::min(wait, kWaitMaxMs)));
  }
}

std::vector<SnapshotProgress> SnapshotTransfer::progress() const {
  MutexLock lock(mu_);
  return progress_;
}

size_t SnapshotTransfer::queued_bytes() const {
  MutexLock lock(mu_);
  return queued_bytes_;
}

}  // namespace kiwi::raft

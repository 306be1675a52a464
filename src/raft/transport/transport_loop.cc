#include <algorithm>
#include <utility>

#include "raft/transport/transport_impl.h"

namespace kiwi::raft {
namespace {

// Maximum number of delayed items per link. Beyond it, messages are dropped and a service stream
// breaks.
constexpr size_t kHeldMax = 65536;

}  // namespace

bool Transport::Impl::EndIteration() {
  if (restart_.exchange(false, std::memory_order_acq_rel)) {
    CloseAllLinks(Status(StatusCode::kAborted, "this node's group changed"));
  }
  if (peers_changed_.exchange(false, std::memory_order_acq_rel)) ReconcilePeers();
  if (held_count_ > 0) ReleaseHeld();
  for (auto& [key, record] : links_) {
    record.link->ReleaseProbes();
    record.link->Pump();
  }
  calls_.Pump();
  TellUnreachable();
  // A socket that accepts all output at once triggers no OnDrained, so check for more.
  loop_.AfterOutput([this] { AfterOutput(); });
  return false;
}

void Transport::Impl::AfterOutput() {
  for (auto& [key, record] : links_) {
    if (record.link->WantsPump()) return loop_.Wake();
  }
  if (calls_.WantsPump()) loop_.Wake();
}

void Transport::Impl::Tick() {
  const int64_t now_ms = MonotonicMs();
  if (faults_seen_ != faults_.version()) {
    faults_seen_ = faults_.version();
    EnforcePartitions();
  }
  for (auto& [key, record] : links_) {
    record.link->Tick(now_ms);
    if (!security_.Permits(record.link->dialed(), record.link->encrypted())) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kAborted, "TLS between nodes was turned on or off"));
    }
  }
  for (const auto& peer : loop_peers_) {
    MaybeDial(peer, StreamKind::kMessages, now_ms);
    MaybeDial(peer, StreamKind::kService, now_ms);
  }
  calls_.Tick(now_ms);
}

void Transport::Impl::ReconcilePeers() {
  std::vector<std::shared_ptr<Peer>> wanted;
  {
    MutexLock lock(mu_);
    for (const auto& [id, peer] : peers_) wanted.push_back(peer);
  }
  for (const auto& peer : loop_peers_) {
    if (std::find(wanted.begin(), wanted.end(), peer) == wanted.end()) peer->gone = true;
  }
  loop_peers_ = std::move(wanted);
  for (auto& [key, record] : links_) {
    if (record.peer == nullptr) continue;
    if (record.peer->gone) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kAborted,
                                "the peer's address changed, or it was removed from the cluster"));
    } else if (record.link->established() &&
               !record.peer->Accepts(record.link->identity().incarnation)) {
      record.link->Close(
          LinkError::kReset,
          Status(StatusCode::kAborted, "the cluster has recorded a new log for the peer"));
    }
  }
  const int64_t now_ms = MonotonicMs();
  for (const auto& peer : loop_peers_) {
    MaybeDial(peer, StreamKind::kMessages, now_ms);
    MaybeDial(peer, StreamKind::kService, now_ms);
  }
}

void Transport::Impl::CloseAllLinks(const Status& reason) {
  for (auto& [key, record] : links_) record.link->Close(LinkError::kReset, reason);
  for (const auto& peer : loop_peers_) {
    for (Dial& dial : peer->dials) dial.next_ms = dial.backoff_ms = 0;
  }
}

void Transport::Impl::TellUnreachable() {
  for (const auto& peer : loop_peers_) {
    if (peer->unreachable.load(std::memory_order_relaxed) &&
        peer->unreachable.exchange(false, std::memory_order_acq_rel)) {
      handler_->OnUnreachable(peer->address.id);
    }
  }
  std::vector<NodeId> unknown;
  {
    MutexLock lock(mu_);
    if (unknown_.empty()) return;
    unknown.swap(unknown_);
  }
  for (const NodeId id : unknown) handler_->OnUnreachable(id);
}

// --- Injected faults ---

bool Transport::Impl::Cut(const Link& link) const {
  return link.stream() == StreamKind::kService && link.peer() != kNoNode &&
         faults_.Separated(options_.self, link.peer());
}

// A service stream needs both directions, so even a one-way partition closes it.
void Transport::Impl::EnforcePartitions() {
  for (auto& [key, record] : links_) {
    if (record.link->established() && Cut(*record.link)) {
      record.link->Close(LinkError::kReset,
                         Status(StatusCode::kNetwork, "cut by an injected fault"));
    }
  }
  // Redial at once, in case a partition has ended.
  for (const auto& peer : loop_peers_) {
    for (Dial& dial : peer->dials) dial.next_ms = 0;
  }
}

void Transport::Impl::HoldUp(Link& link, Incoming&& incoming, const fault::LinkVerdict& verdict) {
  Record& record = RecordOf(link);
  if (!record.held.Wants(verdict)) return DeliverHeld(record, std::move(incoming));
  if (record.held.size() >= kHeldMax) {
    if (!incoming.is_message) {
      link.Close(LinkError::kReset,
                 Status(StatusCode::kBusy, "an injected fault delays too many messages"));
    }
    return;
  }
  record.held.Push(std::move(incoming), verdict);
  ++held_count_;
}

void Transport::Impl::ReleaseHeld() {
  for (auto& [key, record] : links_) {
    Incoming incoming;
    while (record.held.PopDue(loop_, &incoming)) {
      --held_count_;
      DeliverHeld(record, std::move(incoming));
    }
  }
}

void Transport::Impl::DeliverHeld(Record& record, Incoming&& incoming) {
  if (incoming.is_message) {
    handler_->OnMessage(std::move(incoming.message));
  } else {
    handler_->OnService(record.link->peer(), incoming.kind, std::move(incoming.payload));
  }
}

void Transport::Impl::OnLinkMessage(Link& link, Message&& message) {
  // The link of a disk that was just replaced is closed only in the next iteration.
  const std::shared_ptr<Peer>& peer = RecordOf(link).peer;
  if (peer != nullptr && !peer->Accepts(link.identity().incarnation)) return;
  if (!faults_.active() && held_count_ == 0) {
    handler_->OnMessage(std::move(message));
    return;
  }
  const fault::LinkVerdict verdict =
      faults_.Evaluate(message.from, options_.self, MessageTypeName(message.type));
  if (verdict.drop) return;
  Incoming incoming;
  incoming.is_message = true;
  incoming.message = std::move(message);
  if (verdict.duplicate) HoldUp(link, Incoming(incoming), verdict);
  HoldUp(link, std::move(incoming), verdict);
}

void Transport::Impl::OnLinkService(Link& link, ServiceKind kind, std::string&& payload) {
  if (!faults_.active() && held_count_ == 0) {
    return handler_->OnService(link.peer(), kind, std::move(payload));
  }
  if (Cut(link)) {
    link.Close(LinkError::kReset, Status(StatusCode::kNetwork, "cut by an injected fault"));
    return;
  }
  fault::LinkVerdict verdict;
  verdict.delay_ms = faults_.ServiceDelayMs(link.peer(), options_.self);
  Incoming incoming;
  incoming.kind = kind;
  incoming.payload = std::move(payload);
  HoldUp(link, std::move(incoming), verdict);
}

std::shared_ptr<SendQueue> Transport::Impl::MakeQueue(StreamKind stream) {
  SendQueueOptions o;
  o.body = {options_.frame_bytes, options_.compress_min_bytes};
  if (stream == StreamKind::kMessages) {
    o.count_max[0] = options_.control_queue_count;
    o.bytes_max[1] = options_.data_queue_bytes;
  } else {
    o.window_for_high = true;
    o.bytes_max[0] = options_.command_queue_bytes;
    o.bytes_max[1] = options_.bulk_queue_bytes;
  }
  return std::make_shared<SendQueue>(o, &bodies_);
}

}  // namespace kiwi::raft

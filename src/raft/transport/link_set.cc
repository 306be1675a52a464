#include "raft/transport/link_set.h"

#include "base/runtime/future.h"
#include "base/runtime/runtime.h"

namespace kiwi::raft {
namespace {

// Maximum number of incoming messages per link that an injected fault may delay. Beyond it, Raft
// messages are dropped, and a service message breaks its link.
constexpr size_t kHeldMax = 65536;

}  // namespace

// --- LinkSet ---

LinkSet::LinkSet(const LinkContext* context, net::Loop* loop)
    : context_(*context),
      loop_(loop),
      bodies_({context->options.frame_bytes, context->options.compress_min_bytes}) {}

void LinkSet::Review() {
  review_due_.store(true, std::memory_order_release);
  loop_->Wake();
}

void LinkSet::CloseStaleIfDue() {
  const uint64_t faults = context_.faults.version();
  if (!review_due_.load(std::memory_order_relaxed) && faults == faults_seen_) return;
  review_due_.exchange(false, std::memory_order_acq_rel);
  faults_seen_ = faults;
  for (auto& [key, record] : links_) CloseIfStale(*record);
}

void LinkSet::CloseIfStale(LinkRecord& record) {
  Link& link = *record.link;
  const auto close = [&link](const char* why) {
    link.Close(LinkError::kReset, Status(StatusCode::kAborted, why));
  };
  if (context_.stopping.load()) {
    close("the server is stopping");
  } else if (record.group_version != context_.group_version.load()) {
    close("this node's cluster or generation changed");
  } else if (record.peer != nullptr && record.peer->gone.load()) {
    close("the peer's address changed, or it was removed from the cluster");
  } else if (!context_.security.Permits(link.dialed(), link.encrypted())) {
    close("TLS between nodes was turned on or off");
  } else if (link.established() && !IsCurrent(record)) {
    close("the cluster has recorded a new log for the peer");
  } else if (link.established() && Cut(link)) {
    link.Close(LinkError::kReset, CutByFault());
  }
}

bool LinkSet::IsCurrent(const LinkRecord& record) const {
  return !context_.stopping.load() && record.group_version == context_.group_version.load() &&
         !record.peer->gone.load() && record.peer->Accepts(record.link->identity().disk_id);
}

void LinkSet::Pump() {
  for (auto& [key, record] : links_) {
    record->link->ReleaseProbes();
    record->link->Pump();
  }
}

bool LinkSet::WantsPump() {
  for (auto& [key, record] : links_) {
    if (record->link->WantsPump()) return true;
  }
  return false;
}

void LinkSet::Tick() {
  if (links_.empty()) return;
  const int64_t now_ms = MonotonicMs();
  for (auto& [key, record] : links_) {
    record->link->Tick(now_ms);
    CloseIfStale(*record);
  }
}

std::shared_ptr<SendQueue> LinkSet::MakeQueue(StreamKind stream) {
  const TransportOptions& options = context_.options;
  SendQueueOptions o;
  o.body = {options.frame_bytes, options.compress_min_bytes};
  if (stream == StreamKind::kService) {
    o.window_for_high = true;
    o.bytes_max[0] = options.command_queue_bytes;
    o.bytes_max[1] = options.bulk_queue_bytes;
  } else {
    // On a data link, that lane also holds a refusal for each forwarded write.
    if (stream == StreamKind::kMessages) o.count_max[0] = options.control_queue_count;
    o.bytes_max[1] = options.data_queue_bytes;
    o.commit_delay_ns = options.commit_delay_us * 1000;
  }
  return std::make_shared<SendQueue>(o, &bodies_);
}

void LinkSet::OnLinkDown(Link& link, LinkError error, const Status& reason) {
  LinkRecord& record = *RecordOf(link);
  held_count_ -= record.held.size();
  record.held.Clear();
  if (record.peer != nullptr) record.peer->Count(error);
  OnDown(record, error, reason);
}

// Only a message stream works in one direction. Even a one-way partition cuts the other links.
bool LinkSet::Cut(const Link& link) const {
  return link.stream() != StreamKind::kMessages &&
         context_.faults.Separated(context_.options.self, link.peer());
}

void LinkSet::OnLinkMessage(Link& link, Message&& message) {
  LinkRecord& record = *RecordOf(link);
  if (!IsCurrent(record)) return;
  if (!context_.faults.active() && held_count_ == 0)
    return context_.handler->OnMessage(std::move(message));
  const fault::LinkVerdict verdict = context_.faults.Evaluate(message.from, message.to);
  if (verdict.drop) return;
  Incoming incoming{.is_message = true, .message = std::move(message), .payload = {}};
  if (verdict.duplicate) DelayOrDeliver(record, Incoming(incoming), verdict);
  DelayOrDeliver(record, std::move(incoming), verdict);
}

void LinkSet::OnLinkService(Link& link, ServiceKind kind, std::string&& payload) {
  LinkRecord& record = *RecordOf(link);
  if (!IsCurrent(record)) return;
  if (!context_.faults.active() && held_count_ == 0)
    return context_.handler->OnService(link.peer(), kind, std::move(payload));
  if (Cut(link)) return link.Close(LinkError::kReset, CutByFault());
  DelayOrDeliver(record, {.message = {}, .kind = kind, .payload = std::move(payload)},
                 context_.faults.EvaluateService(link.peer(), context_.options.self));
}

void LinkSet::DelayOrDeliver(LinkRecord& record, Incoming&& incoming,
                             const fault::LinkVerdict& verdict) {
  if (!record.held.Wants(verdict)) return Deliver(record, std::move(incoming));
  if (record.held.size() < kHeldMax) {
    record.held.Push(std::move(incoming), verdict);
    ++held_count_;
  } else if (!incoming.is_message) {
    record.link->Close(LinkError::kReset,
                       Status(StatusCode::kBusy, "an injected fault delays too many messages"));
  }
}

bool LinkSet::ReleaseHeld() {
  if (held_count_ == 0) return false;
  const size_t before = held_count_;
  for (auto& [key, record] : links_) {
    for (Incoming incoming; record->held.PopDue(*loop_, &incoming);) {
      --held_count_;
      Deliver(*record, std::move(incoming));
    }
  }
  return held_count_ != before;
}

void LinkSet::Deliver(LinkRecord& record, Incoming&& incoming) {
  if (incoming.is_message) {
    context_.handler->OnMessage(std::move(incoming.message));
  } else {
    context_.handler->OnService(record.link->peer(), incoming.kind, std::move(incoming.payload));
  }
}

// --- DataLinks ---

DataLinks::DataLinks(const LinkContext* context, net::Loop* loop) : LinkSet(context, loop) {
  loop->SetBeforePoll([this] { return BeforePoll(); });
  loop->AddTimer(context->options.ping_interval_ms / 2, [this] {
    Tick();
    for (auto& [key, record] : links_) {
      if (record->link->established()) record->peer->data_alive_ms = MonotonicMs();
    }
  });
}

void DataLinks::Adopt(const std::shared_ptr<LinkRecord>& record) {
  record->link->MoveTo(loop(), [this, record] { OnArrived(record); });
}

void DataLinks::OnArrived(const std::shared_ptr<LinkRecord>& record) {
  Link& link = *record->link;
  for (auto& [key, old] : links_) {
    if (old->link->peer() != link.peer()) continue;
    old->link->Close(LinkError::kReset,
                     Status(StatusCode::kNetwork, "replaced by a newer connection"));
  }
  link.SetOwner(this);
  links_.emplace(&link, record);
  CloseIfStale(*record);
  if (!link.established()) return;
  link.SetQueue(MakeQueue(StreamKind::kData));
  record->peer->SetQueue(QueueUse::kData, link.queue());
  context_.handler->OnDataUp(link.peer());
}

void DataLinks::OnDown(LinkRecord& record, LinkError error, const Status& reason) {
  const Link& link = *record.link;
  record.peer->DropQueue(QueueUse::kData, link.queue());
  if (context_.stopping.load()) return;
  LogLinkFailure(error == LinkError::kReset,
                 "lost the connection to another node peer={} stream=data error={} reason=\"{}\"",
                 link.peer(), LinkErrorName(error), reason.message());
  if (link.queue() == nullptr) return;
  context_.handler->OnDataDown(link.peer());
  // The last messages on this link may have arrived after the report that the peer is gone.
  if (record.peer->queue(QueueUse::kMessages) == nullptr)
    context_.handler->OnUnreachable(link.peer());
}

void DataLinks::Wake() {
  if (!loop().InLoopThread()) loop().Wake();  // Otherwise BeforePoll is still to come.
}

void DataLinks::Flush() {
  Pump();
  for (auto& [key, record] : links_) record->link->WriteNow();
}

bool DataLinks::BeforePoll() {
  if (links_.empty()) return false;
  CloseStaleIfDue();
  // The handler finishes its work on a message at the end of an iteration, so one must follow.
  const bool delivered = ReleaseHeld();
  Flush();
  return delivered || WantsPump();
}

void DataLinks::Stop() {
  if (!loop().running()) return;
  runtime::Future<Status> closed;
  const bool posted = loop().PostFunction([this, done = closed.Completion()] {
    Tick();
    done({});
  });
  if (posted) (void)closed.Wait(runtime::System().Never());
}

}  // namespace kiwi::raft

#include "cluster/shards/publish/relay.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/coding.h"
#include "base/fields.h"
#include "base/log.h"
#include "base/random.h"
#include "clients/connection/push_queue.h"
#include "raft/node/node.h"

namespace kiwi::shards {

// --- Outbox ---

namespace {

// A shard that has not checked in refuses the batch: its ACL users may be out of date, so a deleted
// user may still be subscribed.
constexpr rpc::Method<PublishBatch> kRelay{"publish.relay", 1s, rpc::kNeedsCheckIn};

// Returns the method with a timeout that allows for the batch's size.
rpc::Method<PublishBatch> RelayOf(const PublishBatch& batch) {
  return kRelay.Within(kRelay.timeout + std::ssize(batch.messages) / 10'000 * 1ms);
}

size_t MemoryOf(const Parcel& parcel) { return 2 * sizeof parcel + parcel.bytes.size(); }

}  // namespace

bool Outbox::Add(std::shared_ptr<const Parcel> parcel) {
  if (bytes_ >= kBytesMax) return false;
  bytes_ += MemoryOf(*parcel);
  parcels_.push_back(std::move(parcel));
  return true;
}

uint64_t Outbox::Expire(int64_t now_ms) {
  uint64_t dropped = 0;
  // A batch that was already sent may have arrived, so drop all of it. Putting its unexpired
  // messages into a new batch could deliver them twice.
  while (!empty() && now_ms - parcels_.front()->born_ms > kAgeMsMax)
    dropped += batch_ ? PopBatch() : PopParcel();
  return dropped;
}

const PublishBatch& Outbox::Batch(PublishHead* head) {
  KIWI_DCHECK(!empty(), "an empty outbox has no batch");
  if (batch_) return *batch_;
  ++head->number;
  batch_ = {.head = *head};
  while (batched_ < parcels_.size() && batch_->messages.size() < kPublishBatchBytes)
    batch_->messages += parcels_[batched_++]->bytes;
  return *batch_;
}

uint64_t Outbox::PopBatch() {
  batch_.reset();
  uint64_t count = 0;
  for (; batched_ > 0; --batched_) count += PopParcel();
  return count;
}

uint64_t Outbox::PopParcel() {
  const uint64_t count = parcels_.front()->count;
  bytes_ -= MemoryOf(*parcels_.front());
  parcels_.pop_front();
  return count;
}

// --- PublishSender ---

namespace {

// Once every node of a shard has failed to answer, the sender waits this long between attempts.
constexpr int64_t kPublishRetryMs = 100;

}  // namespace

PublishSender::PublishSender(const LocalShard& local, pubsub::Pubsub* pubsub)
    : local_(local), pubsub_(*pubsub), head_{.node = local.self->id(), .run = EntropySeed()} {
  NoteState();
  local_.store->Subscribe([this] { NoteState(); });
  pubsub_.SetRelay(
      [this](std::string_view channel, std::string_view message) { Pass(channel, message); });
}

Status PublishSender::Start() {
  return thread_.Start(kPublishRetryMs * 1ms, [this] { Tick(); });
}

void PublishSender::NoteState() {
  const std::shared_ptr<const ShardState> state = local_.self->state();
  // A shard that is not in the directory receives no ACL user changes, so it must not relay its
  // clients' messages.
  active_ = state->directory.Find(state->id) != nullptr && state->directory.shards.size() > 1;
}

void PublishSender::Pass(std::string_view channel, std::string_view message) {
  if (!active_.load(std::memory_order_relaxed) || !local_.serves()) return;
  {
    MutexLock lock(mu_);
    if (fresh_bytes_ >= Outbox::kBytesMax) return pubsub_.CountDropped(1);
    const bool first = fresh_.empty();
    if (first || fresh_.back().bytes.size() >= kPublishBatchBytes)
      fresh_.push_back({.born_ms = local_.NowMs()});
    Parcel& parcel = fresh_.back();
    const size_t before = parcel.bytes.size();
    PutLengthPrefixed(&parcel.bytes, channel);
    PutLengthPrefixed(&parcel.bytes, message);
    ++parcel.count;
    fresh_bytes_ += parcel.bytes.size() - before;
    if (!first) return;
  }
  thread_.Wake();
}

void PublishSender::Tick() {
  std::vector<Parcel> fresh;
  {
    MutexLock lock(mu_);
    fresh.swap(fresh_);
    fresh_bytes_ = 0;
  }
  std::vector<std::shared_ptr<const Parcel>> parcels;
  parcels.reserve(fresh.size());
  for (Parcel& parcel : fresh) parcels.push_back(std::make_shared<const Parcel>(std::move(parcel)));

  const std::shared_ptr<const ShardState> state = local_.self->state();
  head_.shard = state->id;
  std::erase_if(targets_, [&](const auto& target) {
    return !target.second.sending && state->directory.Find(target.first) == nullptr;
  });
  for (const ShardInfo& shard : state->directory.shards) {
    if (shard.id == state->id || shard.nodes.empty()) continue;
    Destination& target = targets_[shard.id];
    for (const std::shared_ptr<const Parcel>& parcel : parcels) {
      if (!target.outbox.Add(parcel)) CountDropped(parcel->count, shard.id);
    }
    Send(shard, target);
  }
}

void PublishSender::Send(const ShardInfo& shard, Destination& target) {
  if (target.sending || target.outbox.empty() || shard.nodes.empty()) return;
  const int64_t now_ms = local_.NowMs();
  CountDropped(target.outbox.Expire(now_ms), shard.id);
  if (target.outbox.empty() || now_ms < target.retry_ms) return;

  // Each sender starts with a different node of the destination shard. This spreads the work of
  // forwarding batches within that shard.
  auto node = std::ranges::find(shard.nodes, target.node, &NodeInfo::id);
  if (node == shard.nodes.end()) {
    node = shard.nodes.begin() + static_cast<ptrdiff_t>((head_.node - 1) % shard.nodes.size());
  } else if (target.failures > 0 && ++node == shard.nodes.end()) {
    node = shard.nodes.begin();
  }
  target.node = node->id;
  target.sending = true;
  const PublishBatch& batch = target.outbox.Batch(&head_);
  local_.bus->Call({node->address, shard.id}, RelayOf(batch), batch,
                   [this, id = shard.id](const auto& answer) {
                     thread_.Post([this, id, confirmed = answer.ok()] { OnAnswer(id, confirmed); });
                   });
}

void PublishSender::OnAnswer(ShardId id, bool confirmed) {
  Destination& target = targets_.at(id);
  KIWI_DCHECK(target.sending, "an answer arrived, but no batch is in flight");
  target.sending = false;
  if (confirmed) target.outbox.PopBatch();
  target.failures = confirmed ? 0 : target.failures + 1;
  const std::shared_ptr<const ShardState> state = local_.self->state();
  const ShardInfo* const shard = state->directory.Find(id);
  if (shard == nullptr) return;
  if (target.failures >= shard->nodes.size()) target.retry_ms = local_.NowMs() + kPublishRetryMs;
  Send(*shard, target);
}

void PublishSender::CountDropped(uint64_t count, ShardId shard) {
  if (count == 0) return;
  pubsub_.CountDropped(count);
  static LogLimiter limiter(10'000);
  if (limiter.Due())
    KIWI_LOG(kWarn, "dropped published messages for a slow or unreachable shard shard={}", shard);
}

// --- PublishReceiver ---

namespace {

constexpr size_t kPublishersMax = 16384;
// An unreachable member is skipped for this long, to avoid a connection attempt for every batch.
constexpr int64_t kSkipMemberMs = 50;

}  // namespace

PublishReceiver::PublishReceiver(const LocalShard& local, pubsub::Pubsub* pubsub)
    : local_(local), pubsub_(*pubsub) {
  local_.bus->Serve(kRelay, std::bind_front(&PublishReceiver::OnBatch, this));
}

Status PublishReceiver::OnBatch(PublishBatch batch) {
  std::vector<std::pair<std::string_view, std::string_view>> messages;
  for (std::string_view in = batch.messages; !in.empty();) {
    auto& [channel, text] = messages.emplace_back();
    if (!GetLengthPrefixed(&in, &channel) || !GetLengthPrefixed(&in, &text))
      return {StatusCode::kSerialization, "a batch of published messages is malformed"};
  }
  // Forward a resent batch to the other members too, because its first receiver may not have
  // reached all of them.
  if (!std::exchange(batch.head.passed_on, true)) PassOn(batch, messages.size());
  if (IsNew(batch.head)) {
    for (const auto& [channel, text] : messages) pubsub_.DeliverRelayed(channel, text);
    connection::PushQueue::Wake();
  }
  return {};
}

bool PublishReceiver::IsNew(const PublishHead& head) {
  if (last_.size() >= kPublishersMax) last_.clear();
  PublishHead& last = last_[{head.shard, head.node}];
  if (head.run == last.run && head.number <= last.number) return false;
  last = head;
  return true;
}

void PublishReceiver::PassOn(const PublishBatch& batch, uint64_t count) {
  const int64_t now_ms = local_.NowMs();
  std::erase_if(skipped_until_ms_,
                [now_ms](const auto& member) { return member.second <= now_ms; });
  const ShardId shard = local_.self->state()->id;
  for (const Address& peer : local_.self->peers()) {
    if (skipped_until_ms_.contains(peer)) {
      pubsub_.CountDropped(count);
      continue;
    }
    local_.bus->Call({peer, shard}, RelayOf(batch), batch, [this, peer, count](const auto& answer) {
      if (answer.ok() || answer.status().code() == StatusCode::kUnknownOutcome) return;
      pubsub_.CountDropped(count);
      skipped_until_ms_[peer] = local_.NowMs() + kSkipMemberMs;
    });
  }
}

}  // namespace kiwi::shards

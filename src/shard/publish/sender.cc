#include "shard/publish/sender.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>

#include "base/coding.h"
#include "base/log.h"
#include "base/random.h"

namespace kiwi::shard {
namespace {

// After all nodes of a shard have failed, the sender waits this long before each further attempt.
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
  return thread_.Start("kiwi-publish", kPublishRetryMs, [this] { Tick(); });
}

void PublishSender::NoteState() {
  const std::shared_ptr<const ShardState> state = local_.self->state();
  // A shard that is not listed misses changes of users, so its clients must not reach the others.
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
    Target& target = targets_[shard.id];
    for (const std::shared_ptr<const Parcel>& parcel : parcels) {
      if (!target.outbox.Add(parcel)) CountDropped(parcel->count, shard.id);
    }
    Send(shard, target);
  }
}

void PublishSender::Send(const ShardInfo& shard, Target& target) {
  if (target.sending || target.outbox.empty() || shard.nodes.empty()) return;
  const int64_t now_ms = local_.NowMs();
  CountDropped(target.outbox.Expire(now_ms), shard.id);
  if (target.outbox.empty() || now_ms < target.retry_ms) return;

  // Senders begin with different nodes, which spreads the work of passing batches on.
  auto node = std::ranges::find(shard.nodes, target.node, &NodeInfo::id);
  if (node == shard.nodes.end()) {
    node = shard.nodes.begin() + static_cast<ptrdiff_t>((head_.node - 1) % shard.nodes.size());
  } else if (target.failures > 0 && ++node == shard.nodes.end()) {
    node = shard.nodes.begin();
  }
  target.node = node->id;
  target.sending = true;
  const std::shared_ptr<const std::string> batch = target.outbox.Batch(&head_);
  local_.bus->Try(node->address, shard.id, Method::kPublish, batch, PublishTimeoutMs(batch->size()),
                  [this, id = shard.id](const Result<std::string>& answer, const Bus::Delivery&) {
                    thread_.Post([this, id, confirmed = answer.ok()] { OnAnswer(id, confirmed); });
                  });
}

void PublishSender::OnAnswer(ShardId id, bool confirmed) {
  Target& target = targets_.at(id);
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

}  // namespace kiwi::shard

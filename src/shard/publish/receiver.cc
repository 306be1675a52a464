#include "shard/publish/receiver.h"

#include <memory>
#include <vector>

#include "base/coding.h"
#include "base/fields.h"
#include "connection/push_queue.h"

namespace kiwi::shard {
namespace {

constexpr size_t kPublishersMax = 16384;
// An unreachable member is skipped for this long, so that not every batch tries to connect.
constexpr int64_t kSkipMemberMs = 50;

}  // namespace

PublishReceiver::PublishReceiver(const LocalShard& local, pubsub::Pubsub* pubsub)
    : local_(local), pubsub_(*pubsub) {
  local_.bus->Handle(Method::kPublish, [this](const std::string& request, const Bus::Reply& reply) {
    // The subscribers of a shard that does not serve may be users that were deleted.
    reply(local_.serves() ? OnBatch(request) : local_.CheckServes());
  });
}

Result<std::string> PublishReceiver::OnBatch(std::string_view request) {
  const auto malformed = [] {
    return Status(StatusCode::kSerialization, "a batch of published messages is malformed");
  };
  PublishHead head;
  if (!Get(&request, &head)) return malformed();
  std::vector<std::pair<std::string_view, std::string_view>> messages;
  for (std::string_view in = request; !in.empty();) {
    auto& [channel, text] = messages.emplace_back();
    if (!GetLengthPrefixed(&in, &channel) || !GetLengthPrefixed(&in, &text)) return malformed();
  }
  // A repeated batch is passed on as well, because its first receiver may not have reached all members.
  if (!head.passed_on) PassOn(head, request, messages.size());
  if (IsNew(head)) {
    for (const auto& [channel, text] : messages) pubsub_.DeliverRelayed(channel, text);
    connection::PushQueue::Wake();
  }
  return std::string();
}

bool PublishReceiver::IsNew(const PublishHead& head) {
  if (last_.size() >= kPublishersMax) last_.clear();
  PublishHead& last = last_[{head.shard, head.node}];
  if (head.run == last.run && head.number <= last.number) return false;
  last = head;
  return true;
}

void PublishReceiver::PassOn(PublishHead head, std::string_view messages, uint64_t count) {
  const std::vector<Address> peers = local_.self->peers();
  if (peers.empty()) return;
  head.passed_on = true;
  const auto batch = std::make_shared<std::string>(Encode(head));
  *batch += messages;
  const int64_t now_ms = local_.NowMs();
  std::erase_if(skipped_until_ms_,
                [now_ms](const auto& member) { return member.second <= now_ms; });
  const ShardId shard = local_.self->state()->id;
  for (const Address& peer : peers) {
    if (skipped_until_ms_.contains(peer)) {
      pubsub_.CountDropped(count);
      continue;
    }
    local_.bus->Try(
        peer, shard, Method::kPublish, batch, PublishTimeoutMs(batch->size()),
        [this, peer, count](const Result<std::string>& answer, const Bus::Delivery& delivery) {
          if (answer.ok() || delivery.maybe_handled) return;
          pubsub_.CountDropped(count);
          skipped_until_ms_[peer] = local_.NowMs() + kSkipMemberMs;
        });
  }
}

}  // namespace kiwi::shard

// Sends the push messages that other clients cause, such as Pub/Sub messages and MONITOR output.
#include <string>
#include <vector>

#include "protocol/reply_writer.h"
#include "request/session/session.h"

namespace kiwi::request {
namespace {

// Larger push messages are not copied. All receivers share one buffer.
constexpr size_t kCopiedMax = 16 << 10;

}  // namespace

// Push messages follow the replies of the batch in flight, unless that batch is waiting.
void Session::OnPushes() {
  if (connection_ == nullptr || moving_) return;
  const bool executes =
      batch_under_way_ && !paused_ && !record_->Has(connection::ClientRecord::kBlocked);
  if (executes || (!batch_under_way_ && batch_.outcome.deferred.pending())) return;
  SendPushes(home_->loop().woke_ns() / 1'000'000);
}

void Session::SendPushes(int64_t now_ms) {
  connection::PushQueue* const queue = state_.subscriptions().queue();
  if (queue == nullptr) [[likely]]
    return;
  const bool resp3 = record_->resp_version.load(std::memory_order_relaxed) == 3;
  // A waiting batch owns the subscriptions, so the alert stays set until that batch ends.
  if (!batch_under_way_ && !record_->Has(connection::ClientRecord::kCloseSoon) &&
      queue->TakeAlert()) {
    std::string notices;
    protocol::ReplyWriter writer(&notices, resp3 ? 3 : 2);
    state_.subscriptions().EndRevoked(writer);
    CountOutput(notices.size());
    if (!notices.empty()) connection_->Write(std::string_view(notices));
  }
  std::vector<connection::PushMessage> messages;
  if (!queue->Take(&messages)) return CloseOver(Limit::kOutput);
  // A transaction that ended all subscriptions may leave messages behind. A RESP2 client would
  // mistake them for replies.
  const bool unexpected = !resp3 && !record_->subscribed() &&
                          !record_->Has(connection::ClientRecord::kMonitor) &&
                          !record_->Has(connection::ClientRecord::kReplica);
  if (messages.empty() || unexpected) return;
  // A client that is being closed may have lost the right to these messages.
  if (record_->Has(connection::ClientRecord::kCloseSoon)) return;
  size_t sent = 0;
  for (const connection::PushMessage& message : messages) {
    std::string_view bytes = *message;
    sent += bytes.size();
    if (resp3 && bytes.front() == '*') {
      connection_->Write(">");
      bytes.remove_prefix(1);
    }
    if (bytes.size() <= kCopiedMax) {
      connection_->Write(bytes);
    } else {
      connection_->WriteShared(message, bytes);
    }
  }
  CountOutput(sent);
  (void)OverOutputLimit(now_ms);
}

}  // namespace kiwi::request

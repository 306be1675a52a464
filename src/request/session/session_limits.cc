// Enforces the limits on a client's input and output buffers, and reports their sizes to CLIENT
// LIST.
#include <algorithm>

#include "base/log.h"
#include "request/admission/client_gate.h"
#include "request/session/backpressure.h"
#include "request/session/session.h"
#include "request/stats.h"

namespace kiwi::request {
namespace {

constexpr auto kRelaxed = std::memory_order_relaxed;

constexpr size_t kMaxInputOfStrangers = size_t{1} << 20;
constexpr size_t kMaxOutputOfStrangers = 64 << 10;
// Read-ahead for a client stops while all other clients together hold more bytes than this.
constexpr int64_t kReadAheadOfOthers = 32 << 20;
// A client is closed after this time if it reads no replies while its requests fill the input
// buffer.
constexpr int64_t kStuckMs = 10'000;
// CLIENT LIST shows the peak reply size over this period, as Redis does.
constexpr int64_t kReplyPeakMs = 5'000;

void PublishInput(const net::InputBuffer& input, connection::ClientRecord& record) {
  record.query_bytes.store(input.size(), kRelaxed);
  record.query_free_bytes.store(input.capacity() - input.size(), kRelaxed);
}

}  // namespace

// --- input ---

// Unauthenticated clients have a low limit, as in Redis. Call this only while no batch is in
// flight, or while the batch waits to be submitted.
size_t Session::InputLimit() const {
  const size_t limit = services_.settings->query_buffer_limit();
  return state_.authenticated() ? limit : std::min(limit, kMaxInputOfStrangers);
}

// The limit covers an incomplete request, the open transaction and the names of subscriptions
// together.
bool Session::OverInputLimit() {
  const size_t unfinished = batch_.requests.empty() ? connection_->input().size() : 0;
  if (state_.transaction_bytes() + state_.subscriptions().bytes() + unfinished <= InputLimit())
    return false;
  CloseOver(Limit::kInput);
  return true;
}

// Suspends execution while too many replies are unread. Some clients write all their requests
// before they read the first reply, so the session keeps buffering input and executes it once they
// read. A single such client may buffer up to its input limit, but many of them share a smaller
// budget.
void Session::AwaitReader(int64_t now_ns) {
  if (unread_since_ns_ == 0) services_.backpressure->unread.Begin(unread_since_ns_ = now_ns);
  NoteReadAhead(connection_->input().size());
  const bool wanted = !parse_failed_ && !state_.closing() && read_ahead_ < InputLimit();
  const int64_t others =
      services_.backpressure->read_ahead.load(kRelaxed) - static_cast<int64_t>(read_ahead_);
  if (wanted && others <= kReadAheadOfOthers) {
    connection_->SetReadHint(net::Connection::kReadAhead);
    connection_->ResumeReading();
  } else {
    connection_->PauseReading();
  }
  Publish();
  PublishUnsent();
}

void Session::NoteReadAhead(size_t bytes) {
  services_.backpressure->read_ahead.fetch_add(
      static_cast<int64_t>(bytes) - static_cast<int64_t>(read_ahead_), kRelaxed);
  read_ahead_ = bytes;
}

// Keeps reading from a blocked or paused client, as Redis does. Otherwise its disconnect would go
// unnoticed.
void Session::WatchBlocked() {
  if (!batch_under_way_ || !record_->Has(connection::ClientRecord::kBlocked)) return;
  if (state_.input_ended()) return CloseSoon("it left while it waited");
  if (connection_->input().size() >
      (paused_ ? InputLimit() : services_.settings->query_buffer_limit())) {
    return CloseOver(Limit::kInput);
  }
  PublishInput(connection_->input(), *record_);  // maxmemory-clients must see it grow.
  // Most clients send nothing while they wait, and need no buffer.
  if (connection_->input().size() > 0) connection_->SetReadHint(net::Connection::kReadAhead);
  connection_->ResumeReading();
}

void Session::EndUnread(int64_t now_ns) {
  if (unread_since_ns_ == 0) [[likely]]
    return;
  services_.backpressure->unread.End(std::exchange(unread_since_ns_, 0), now_ns);
  NoteReadAhead(0);
  if (connection_ != nullptr) connection_->SetReadHint(0);
}

// Returns true if the client has filled its input buffer and has read nothing for kStuckMs. It and
// the server would wait for each other forever, or other clients would wait for its memory. A
// client that has sent all its requests may read as slowly as it likes.
bool Session::IsStuck(int64_t now_ms) {
  const size_t unsent = connection_->unsent_bytes();
  const bool fills_memory =
      read_ahead_ >= InputLimit() ||
      (read_ahead_ > 0 && services_.backpressure->read_ahead.load(kRelaxed) > kReadAheadOfOthers);
  if (!fills_memory || state_.input_ended() || state_.closing() || unsent != stuck_unsent_) {
    stuck_unsent_ = unsent;
    stuck_since_ms_ = now_ms;
    return false;
  }
  return now_ms - stuck_since_ms_ > kStuckMs;
}

// --- output ---

// Deferred replies count as if they were already in the output buffer.
size_t Session::UnsentBytes() const {
  return connection_->unsent_bytes() + (batch_under_way_ ? 0 : batch_.outcome.deferred.bytes());
}

// Monitors are normal clients, as in Redis. But they receive output without asking for it, so they
// get the pubsub limit if normal clients have none.
connection::OutputLimit Session::OutputLimitOfClass() const {
  // Unauthenticated clients have a low limit, as in Redis.
  if (!batch_under_way_ && !state_.authenticated()) return {.hard_bytes = kMaxOutputOfStrangers};
  if (record_->Has(connection::ClientRecord::kReplica))
    return services_.settings->replica_output_limit();
  const connection::OutputLimit normal = services_.settings->output_limit();
  const bool unlimited_monitor =
      record_->Has(connection::ClientRecord::kMonitor) && normal.hard_bytes == 0;
  const bool is_pubsub = record_->subscribed() || unlimited_monitor;
  return is_pubsub ? services_.settings->pubsub_output_limit() : normal;
}

bool Session::OverOutputLimit(int64_t now_ms) {
  const connection::OutputLimit limit = OutputLimitOfClass();
  const size_t unsent = UnsentBytes();
  bool over = limit.hard_bytes != 0 && unsent > limit.hard_bytes;
  if (limit.soft_bytes == 0 || unsent <= limit.soft_bytes) {
    over_soft_since_ms_ = 0;
  } else if (over_soft_since_ms_ == 0) {
    over_soft_since_ms_ = now_ms;
  } else {
    over = over || now_ms - over_soft_since_ms_ > limit.soft_seconds * 1000;
  }
  if (over) CloseOver(Limit::kOutput);
  return over;
}

void Session::CloseOver(Limit exceeded) {
  const bool input = exceeded == Limit::kInput;
  const std::string_view limit = input ? "client-query-buffer-limit" : "client-output-buffer-limit";
  services_.stats->Local().Add(input ? Counter::kInputLimitCloses : Counter::kOutputLimitCloses);
  KIWI_LOG(kWarn, "client closed: it exceeds {} id={} address={} input={} queued={} unsent={}",
           limit, id(), record_->endpoint.address, connection_->input().size(),
           record_->queued_bytes.load(kRelaxed), UnsentBytes());
  connection_->Close({StatusCode::kBusy, std::string(limit) + " exceeded"});
}

void Session::Tick(int64_t now_ms) {
  if (connection_ == nullptr || OverOutputLimit(now_ms)) return;
  if (now_ms - reply_peak_since_ms_ >= kReplyPeakMs) {
    reply_peak_ = 0;
    reply_peak_since_ms_ = now_ms;
  }
  if (!batch_under_way_) Publish();
  PublishUnsent();
  WatchBlocked();
  if (unread_since_ns_ != 0 && !connection_->reading()) AwaitReader(now_ms * 1'000'000);
  if (IsStuck(now_ms)) return CloseOver(Limit::kInput);
  const bool idle = !batch_under_way_ || record_->Has(connection::ClientRecord::kBlocked);
  if (idle && services_.gate->EndsConnection(record_->endpoint.created_ms, now_ms)) {
    connection_->Close({StatusCode::kAborted, "this node was removed from its cluster"});
    return;
  }
  const int64_t timeout_ms = services_.settings->timeout_ms();
  if (timeout_ms > 0 && !batch_under_way_ && !state_.listens() &&
      now_ms - last_active_ms_ > timeout_ms) {
    connection_->Close({StatusCode::kAborted, "idle for longer than timeout"});
  }
}

// --- CLIENT LIST ---

// Updates the values that CLIENT LIST shows. Call this on the loop, while no batch is in flight.
void Session::Publish() {
  record_->active_ms.store(last_active_ms_, kRelaxed);
  record_->db.store(state_.db(), kRelaxed);
  record_->resp_version.store(state_.resp_version(), kRelaxed);
  record_->priority.store(static_cast<int>(state_.priority()), kRelaxed);
  record_->queued_commands.store(
      state_.in_transaction() ? static_cast<int>(state_.queue().size()) : -1, kRelaxed);
  record_->queued_bytes.store(state_.transaction_bytes(), kRelaxed);
  record_->watched_keys.store(state_.transaction().watches.size(), kRelaxed);
  PublishInput(connection_->input(), *record_);
  record_->argument_bytes.store(batch_.requests.bytes_held(), kRelaxed);
  record_->reply_buffer_bytes.store(batch_.outcome.replies.capacity(), kRelaxed);
  record_->reply_buffer_peak.store(reply_peak_, kRelaxed);
}

// Do not call this right after Write(). The loop has not flushed yet, so the value would be too
// high.
void Session::PublishUnsent() { record_->unsent_bytes.store(UnsentBytes(), kRelaxed); }

}  // namespace kiwi::request

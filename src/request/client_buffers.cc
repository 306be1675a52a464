#include "request/client_buffers.h"

#include <algorithm>
#include <utility>

#include "base/thresholds.h"

namespace kiwi::request {
namespace {

constexpr size_t kUnauthenticatedInputMax = size_t{1} << 20;
constexpr size_t kUnauthenticatedOutputMax = 64 << 10;
// A client is closed after this time if it reads no replies while its requests fill the input
// buffer.
constexpr int64_t kStuckMs = 10'000;
// While memory is short, a client is closed if it holds buffers without progress for this long.
constexpr int64_t kStalledMs = 2'000;

// Returns true if requests are being refused, and the buffers of clients are a main reason.
bool ClientsExhaustMemory() {
  memory::Account& account = memory::Account::OfProcess();
  const uint64_t held =
      account.reserved(memory::Use::kInput) + account.reserved(memory::Use::kReplies);
  return account.Capacity() == 0 || (account.IsContended() && held > account.Capacity() / 2);
}

}  // namespace

size_t ClientBuffers::InputLimit() const {
  const size_t limit = settings_.query_buffer_limit();
  return state_.authenticated() ? limit : std::min(limit, kUnauthenticatedInputMax);
}

// Returns the output buffer limit for the client's class. As in Redis, a monitor counts as a normal
// client. But a monitor receives output without asking for it, so it gets the pubsub limit if
// normal clients have no limit.
connection::OutputLimit ClientBuffers::OutputLimitOfClass(bool in_flight) const {
  // Unauthenticated clients have a low limit, as in Redis.
  if (!in_flight && !state_.authenticated()) return {.hard_bytes = kUnauthenticatedOutputMax};
  if (record_.Has(connection::ClientRecord::kReplica)) return settings_.replica_output_limit();
  const connection::OutputLimit normal = settings_.output_limit();
  const bool unlimited_monitor =
      record_.Has(connection::ClientRecord::kMonitor) && normal.hard_bytes == 0;
  const bool is_pubsub = record_.subscribed() || unlimited_monitor;
  return is_pubsub ? settings_.pubsub_output_limit() : normal;
}

bool ClientBuffers::OverOutputLimit(size_t unsent, bool in_flight, int64_t now_ms) {
  const connection::OutputLimit limit = OutputLimitOfClass(in_flight);
  if (limit.soft_bytes == 0 || unsent <= limit.soft_bytes) {
    over_soft_since_ms_ = 0;
  } else if (over_soft_since_ms_ == 0) {
    over_soft_since_ms_ = now_ms;
  } else if (now_ms - over_soft_since_ms_ > limit.soft_seconds * 1000) {
    return true;
  }
  return limit.hard_bytes != 0 && unsent > limit.hard_bytes;
}

void ClientBuffers::ReserveUnsent(const net::Connection& connection) {
  const size_t bytes = connection.own_unsent_bytes();
  unsent_memory_.Resize(bytes > kUnreservedClientBytes ? bytes : 0);
}

void ClientBuffers::OnDrained(const net::Connection& connection) {
  over_soft_since_ms_ = 0;
  ReserveUnsent(connection);
}

bool ClientBuffers::MustAwaitReader(const net::Connection& connection) const {
  const size_t unsent = connection.unsent_bytes();
  return unsent > settings_.reply_backlog() ||
         (unsent > kUnreservedClientBytes && ClientsExhaustMemory());
}

bool ClientBuffers::AwaitReader(size_t input, int64_t now_ns) {
  if (!awaits_reader()) {
    unread_since_ns_ = now_ns;
    backpressure_.unread.Begin(now_ns);
  }
  // A quarter of the account stays free for other clients, whose large requests and replies cannot
  // use the last eighth.
  memory::Account& account = memory::Account::OfProcess();
  return input < InputLimit() && account.Available() > account.Capacity() / 4;
}

bool ClientBuffers::EndAwaitingReader(int64_t now_ns) {
  if (!awaits_reader()) [[likely]]
    return false;
  backpressure_.unread.End(std::exchange(unread_since_ns_, 0), now_ns);
  return true;
}

void ClientBuffers::CountHolding(size_t bytes) {
  if (bytes <= kUnreservedClientBytes) bytes = 0;
  if (bytes == held_bytes_) return;
  if (held_bytes_ == 0) ++backpressure_.holders;
  if (bytes == 0) --backpressure_.holders;
  backpressure_.held_bytes += bytes - std::exchange(held_bytes_, bytes);
}

// Returns true if the client holds at least half as much as the average holder. The others have not
// caused a shortage, and closing them would hardly help.
bool ClientBuffers::IsLargeHolder() const {
  return 2 * held_bytes_ * backpressure_.holders >= backpressure_.held_bytes;
}

// If a client's input buffer is full, it and the server would wait for each other forever. Any
// other client may be as slow as it likes, until others need its memory.
ClientLimit ClientBuffers::CheckProgress(net::Connection& connection, bool has_request,
                                         int64_t now_ms) {
  const size_t input = connection.input().size();
  const size_t unsent = connection.unsent_bytes();
  const uint64_t moved = record_.input_bytes + input + record_.output_bytes - unsent;
  const bool awaits_server = connection.queued() || connection.suspended() ||
                             (has_request && !record_.Has(connection::ClientRecord::kWaits));
  const size_t buffered = input + unsent + record_.queued_bytes;
  CountHolding(buffered + record_.argument_bytes);
  if (awaits_server || buffered <= kUnreservedClientBytes ||
      moved - progress_bytes_ > kUnreservedClientBytes) {
    progress_bytes_ = moved;
    progress_ms_ = now_ms;
  }
  if (now_ms - progress_ms_ > kStalledMs && ((ClientsExhaustMemory() && IsLargeHolder()) ||
                                             !memory::Account::OfProcess().Tolerates(unsent)))
    return ClientLimit::kContainer;
  const bool full = awaits_reader() && input >= kMaxInputAhead && !connection.reading() &&
                    !state_.input_ended() && !state_.closing();
  if (!full || now_ms - progress_ms_ <= kStuckMs) return ClientLimit::kNone;
  return input >= InputLimit() ? ClientLimit::kQueryBuffer : ClientLimit::kContainer;
}

}  // namespace kiwi::request

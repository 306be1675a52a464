#include "request/batch_parser.h"

#include <algorithm>
#include <atomic>
#include <memory>
#include <span>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/log.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/renames.h"
#include "request/batch/dispatcher.h"

namespace kiwi::request {

using commands::Command;
using commands::CommandTable;
using scheduler::Priority;

namespace {

// The parser's span, the batch's view, and the copy of one while its vector grows.
constexpr size_t kBytesPerArgument = 48;
// A client must not take the whole account by announcing a value.
constexpr size_t kAnnouncedBytesMax = 8 << 20;

// Returns what a partial request that needs `bytes` so far claims in the queue. Nothing announces
// the size of one with many arguments, such as MSET, so a long one is assumed to become large.
size_t ClaimOf(size_t bytes, size_t args) {
  return args > 3 && bytes > 2 * kMaxBatchBytes ? std::max(bytes, kAnnouncedBytesMax) : bytes;
}

// Returns true if a request that needs `bytes` for its input should wait until the `admitted` ones
// have released their memory. It never waits for transactions, pipelines or unread replies, which
// stay as long as their clients like.
bool AwaitsOtherRequests(uint64_t bytes, uint64_t admitted) {
  if (admitted == 0) return false;
  memory::Account& account = memory::Account::OfProcess();
  const uint64_t others = admitted + account.reserved(memory::Use::kWrites);
  const uint64_t room = std::min(account.Capacity(), account.Available() + others);
  // If the others hold at most a quarter of the room, waiting for them would gain little.
  const bool others_hold_much = others > room / 4;
  // Half of the room should stay free for the writes and replies of the requests already read.
  const bool leaves_too_little = others + bytes > room / 2;
  // The room grows by at most `others`, so a larger request would wait in vain.
  const bool may_fit_later = bytes < room + others;
  return others_hold_much && leaves_too_little && may_fit_later;
}

// The queue belongs to the process, like the account.
MemoryQueue* LargeRequests() {
  static auto* const queue = new MemoryQueue(AwaitsOtherRequests);
  return queue;
}

// The sum of BatchParser::waiting_bytes_ in the process.
std::atomic<size_t> all_waiting_bytes{0};

// Detects HTTP requests. A web page can make a browser send them to this port, with commands in the
// body.
bool IsHttp(std::string_view command) {
  return commands::EqualsIgnoreCase(command, "post") ||
         commands::EqualsIgnoreCase(command, "host:");
}

}  // namespace

bool BatchParser::Parse(net::Connection& connection, Requests& requests, const Slices& slices) {
  bool any = ParseInput(connection, requests, slices);
  while (!any && !failed_ && connection.input().Pull(parser_.bytes_wanted()))
    any = ParseInput(connection, requests, slices);
  connection.SetReadHint(parser_.bytes_wanted());
  if (any || skipping_) {
    EndWait();
    overdue_ = false;
    if (place_ != nullptr && (skipping_ || !place_->admitted())) place_.reset();
    if (place_ != nullptr) place_->Resize(2 * requests.bytes_held());
  }
  parsed_bytes_ = requests.bytes_held() + requests.arg_count() * sizeof(std::string_view);
  if (any || !parser_.can_skip() || skipping_) {
    const size_t bytes = parsed_bytes_ + connection.input().size();
    memory_.Resize(bytes > kUnreservedClientBytes ? bytes : 0);
  }
  return any;
}

bool BatchParser::ParseInput(net::Connection& connection, Requests& requests,
                             const Slices& slices) {
  const std::string_view input = connection.input().data();
  if (input.empty()) return false;
  if (skipping_) [[unlikely]]
    return SkipInput(connection, requests);
  // The importer is exempt, like a master in Redis: a document or one element cannot be split.
  const bool imports = state_.import_id() != 0 && state_.import_id() == keyspace_.import_id();
  const int64_t bulk_max = imports ? keyspace::kStringBytesMax
                                   : keyspace_.Get(&keyspace::KeyspaceOptions::proto_max_bulk_len);
  // The result can be ignored: if the ACL user was deleted, the batch runner refuses the requests.
  (void)state_.login.Refresh();
  const bool authenticated = state_.authenticated();
  const resp::ParserLimits limits = {.max_bulk_bytes = static_cast<uint64_t>(bulk_max),
                                     .authenticated = authenticated};
  // Until the client has authenticated, parse one request per batch, because an AUTH lifts the
  // parser limits for the requests after it.
  const size_t max_requests = authenticated ? kMaxBatchRequests : 1;
  std::vector<std::string_view>& parsed = requests.parsed_args();
  const commands::Renames renames = commands::Renames::Local();
  const uint64_t hash_seed = keyspace_.hash_seed();
  size_t used = 0;
  while (requests.size() < max_requests && used < kMaxBatchBytes) {
    const size_t first = parsed.size();
    size_t consumed = 0;
    const auto status = parser_.Next(input.substr(used), limits, &parsed, &consumed);
    if (status == resp::ParseStatus::kNeedMore) {
      used += consumed;
      break;
    }
    if (status == resp::ParseStatus::kError) {
      failed_ = true;
      break;
    }
    used += consumed;
    if (parsed.size() == first) continue;  // Skip an empty request.
    const std::span args = std::span(parsed).subspan(first);
    const Command* command =
        renames.empty() ? CommandTable::Get().Find(args) : renames.Translate(args);
    if (command == nullptr && IsHttp(args[0])) {
      requests.Clear();
      CloseHttpClient(connection);
      return false;
    }
    if (command != nullptr && command->Is(commands::kInternal)) command = nullptr;
    const Priority priority = state_.PriorityOf(command);
    // All requests in a batch must have the same priority, so leave this one for the next batch.
    if (!requests.empty() && priority != requests.priority()) {
      parsed.resize(first);
      used -= consumed;
      break;
    }
    requests.Add(command, first, priority, hash_seed);
    requests.AddCost(stats_.costs().Estimate(command, args, consumed));
    if (priority >= slices.first) [[unlikely]] {
      const bool writes = command != nullptr && command->Is(commands::kWrite);
      if (requests.cost_ns() >= (writes ? slices.write_ns : scheduler::kSliceNs)) break;
    }
    // A command such as CLIENT PRIORITY affects the requests after it, so it ends the batch.
    if (command != nullptr && command->spec->ends_batch) break;
  }
  Finish(connection, requests, used);
  if (!requests.empty() || !parser_.can_skip()) return !requests.empty();
  return !ReservePartial(connection) && SkipInput(connection, requests);
}

// Returns false if the partial request does not fit. Most commands copy their arguments, so it must
// fit twice. In a burst of large requests, the later ones wait in their sockets, which leaves
// memory for running the earlier ones.
bool BatchParser::ReservePartial(net::Connection& connection) {
  const size_t arrived = connection.input().data().size();
  const size_t overhead = parser_.args_held() * kBytesPerArgument;
  const size_t held = connection.input().size() + overhead;
  if (arrived + overhead <= kUnreservedClientBytes) {
    memory_.Resize(held);
    return true;
  }
  const size_t expected = std::max(arrived, std::min(parser_.bytes_wanted(), kAnnouncedBytesMax));
  const size_t bytes = held - arrived + 2 * expected;
  // Input that was read ahead is in memory already.
  const bool in_socket = connection.input().size() == arrived;
  if (in_socket && bytes > memory::Account::kSmallBytes &&
      AwaitsTurn(connection, ClaimOf(bytes, parser_.args_held())) && (waits() || BeginWait(held))) {
    memory_.Resize(0);  // Requests that wait must not hold each other up.
    return true;
  }
  EndWait();
  return memory_.TryResize(bytes);
}

// A minor request passes the queue. It joins it after all if it grows to a major one.
bool BatchParser::AwaitsTurn(net::Connection& connection, uint64_t bytes) {
  if (overdue_) return false;
  const bool has_passed = place_ != nullptr && place_->priority() == Priority::kCritical;
  if (has_passed && bytes > place_->bytes() && !MemoryQueue::IsMinor(bytes)) place_.reset();
  if (place_ == nullptr) {
    net::Loop* const loop = &connection.loop();
    place_ = std::make_unique<MemoryQueue::Place>(
        LargeRequests(), MemoryQueue::IsMinor(bytes) ? Priority::kCritical : connection.priority(),
        bytes, [loop, id = state_.id()] {
          loop->PostFunction([loop, id] { LoopState::Of(*loop).OnMemoryTurn(id); });
        });
  }
  place_->Resize(bytes);
  return !place_->admitted();
}

// Returns false if the beginnings of the waiting requests already take half of the free memory.
bool BatchParser::BeginWait(size_t held_bytes) {
  memory_.Resize(held_bytes);  // The account measures again after enough turnover.
  const uint64_t capacity = memory::Account::OfProcess().Capacity();
  if (all_waiting_bytes > std::max<uint64_t>(capacity, kAnnouncedBytesMax)) return false;
  waiting_bytes_ = held_bytes;
  all_waiting_bytes += held_bytes;
  waits_since_ns_ = SystemClock().MonotonicNs();
  return true;
}

void BatchParser::EndWait() {
  if (!waits()) return;
  waited_ns_ += SystemClock().MonotonicNs() - std::exchange(waits_since_ns_, 0);
  all_waiting_bytes -= waiting_bytes_;
}

void BatchParser::Tick(int64_t now_ns) {
  constexpr int64_t kTurnNsMax = 3000 * kNsPerMs;
  if (place_ == nullptr || !place_->admitted() || now_ns - place_->admitted_ns() < kTurnNsMax)
    return;
  place_.reset();
  overdue_ = parser_.can_skip();
}

// Drops a request as it arrives. Closing the connection instead would hide the error from a client
// that is still sending.
bool BatchParser::SkipInput(net::Connection& connection, Requests& requests) {
  size_t used = 0;
  const resp::ParseStatus status = parser_.Skip(connection.input().data(), {}, &used);
  skipping_ = status == resp::ParseStatus::kNeedMore;
  failed_ = status == resp::ParseStatus::kError;
  Finish(connection, requests, used);
  if (!failed_) requests.Clear();  // Releases the input.
  if (status == resp::ParseStatus::kRequest)
    requests.AddFault(InputFault::kNoRoom, memory::kNoRoomError);
  return !requests.empty();
}

// Consumes `used` bytes of input, and reports a protocol error after them.
inline void BatchParser::Finish(net::Connection& connection, Requests& requests, size_t used) {
  connection::ClientRecord::Count(state_.record->input_bytes, used);
  stats_.Local().Add(Counter::kInputBytes, used);
  if (used > 0 || !requests.empty()) requests.TakeInput(connection, used);
  if (failed_) {
    protocol_error_ = parser_.error();
    requests.AddFault(InputFault::kMalformed, protocol_error_);
    connection.PauseReading();
  }
}

// Closes a connection that has sent an HTTP request. As in Redis, commands that arrived in the same
// read are not run.
void BatchParser::CloseHttpClient(net::Connection& connection) {
  static LogLimiter limiter(60'000);
  if (limiter.Due()) {
    KIWI_LOG(kWarn,
             "possible attack: a client sent an HTTP request (POST or Host:) to the port for Redis "
             "clients. A web page may be trying to run commands through somebody's browser. The "
             "connection was closed client={}",
             state_.record->endpoint.address);
  }
  failed_ = true;
  connection.Close({StatusCode::kInvalidArgument, "the client speaks HTTP"});
}

}  // namespace kiwi::request

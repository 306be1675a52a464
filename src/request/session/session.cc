#include "request/session/session.h"

#include <algorithm>
#include <array>
#include <span>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/renames.h"
#include "net/loop_pool.h"
#include "request/admission/breaker.h"
#include "request/admission/dispatcher.h"
#include "request/blocking/blocked_clients.h"
#include "request/session/backpressure.h"
#include "request/stats.h"

namespace kiwi::request {

using commands::Command;
using commands::CommandTable;
using runtime::Priority;

namespace {

// While a batch is in flight, the session reads ahead up to this many bytes.
constexpr size_t kMaxInputAhead = 64 << 10;
constexpr uint8_t kTimedBatches = 16;
// Replies of at least this many bytes are moved to the connection instead of copied.
constexpr size_t kLargeReplies = 64 << 10;

// Detects HTTP requests. A web page can make a browser send them to this port, with commands in the
// body.
bool IsHttp(std::string_view command) {
  return commands::EqualsIgnoreCase(command, "post") ||
         commands::EqualsIgnoreCase(command, "host:");
}

}  // namespace

Session::Session(const SessionServices* services, net::Connection* connection,
                 std::shared_ptr<connection::ClientRecord> record)
    : services_(*services),
      connection_(connection),
      record_(std::move(record)),
      home_(&LoopState::Of(connection->loop())),
      state_(*services, record_, connection->peer_is_loopback() || connection->is_unix(),
             &connection->loop(), this),
      batch_(this),
      last_active_ms_(record_->endpoint.created_ms) {
  batches_ = static_cast<uint8_t>(record_->id);
  connection_->SetHandler(this);
  home_->Add(this);
  // A certificate logs in through an empty batch, which waits for current users as AUTH does. No
  // input is parsed until then, because the parser's limits depend on the login.
  if (!state_.certificate_users().empty() && !services_.dispatcher->draining())
    Submit(SystemClock().MonotonicNs(), /*again=*/false);
}

Session::~Session() {
  if (holds_loop_) home_->loop().Release();
}

void Session::OnInput(net::Connection& connection) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  last_active_ms_ = now_ns / 1'000'000;
  if (batch_under_way_) {
    if (connection.input().size() >= kMaxInputAhead) connection.PauseReading();
    return WatchBlocked();
  }
  Pump(now_ns);
}

void Session::OnDrained(net::Connection&) {
  over_soft_since_ms_ = 0;
  if (batch_under_way_ || moving_) return;
  Pump(SystemClock().MonotonicNs());
  home_->loop().Wake();  // This iteration has already drained the channel.
}

void Session::OnEndOfInput(net::Connection&) {
  state_.NoteEndOfInput();
  if (!batch_under_way_) {
    Pump(SystemClock().MonotonicNs());
  } else {
    WatchBlocked();
  }
}

void Session::OnClosed(net::Connection& connection, const Status& reason) {
  services_.on_closed(state_, reason);
  if (moving_) {
    SetHome(connection.loop());
  } else {
    home_->Remove(*this);
  }
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (paused_) LeavePause();
  if (services_.dispatcher->Withdraw(room_ticket_, batch_.priority())) OnWithdrawn(now_ns);
  EndUnread(now_ns);
  connection_ = nullptr;
  state_.NoteClosed();
  if (batch_under_way_) services_.blocked->End(id(), WaitEnd::kClosed);
  if (batch_under_way_ || batch_.outcome.deferred.pending()) {
    home_->loop().Hold();
    holds_loop_ = true;
  }
  DeleteIfDone();
}

// Deletes a closed session once its batch is back. A worker must first drop any deferred replies,
// because that takes locks.
void Session::DeleteIfDone() {
  if (!state_.closed() || batch_under_way_) return;
  if (batch_.outcome.deferred.pending() && !services_.dispatcher->draining()) {
    batch_under_way_ = true;
    batch_.submission.timed = false;
    batch_.submission.since_ns = SystemClock().MonotonicNs();
    services_.dispatcher->Submit(batch_);
    return;
  }
  if (batch_.outcome.deferred.pending()) services_.dispatcher->OnBatchBack();
  // Audit a revocation that closed the connection before any request noticed it.
  if (services_.audit->enabled()) (void)state_.FollowUser();
  // If the client had its turn in a blocked queue, pass the turn on.
  services_.blocked->CommandDone(batch_, BlockedClients::Outcome::kFailed);
  const std::unique_ptr<Session> owned(this);
}

// --- moving between loops ---

void Session::OnMoveWanted(net::Connection& connection, net::Loop& target) {
  if (batch_under_way_ && !paused_ && !StopBlocking()) {
    move_wanted_ = true;
    return;
  }
  LeaveHome();
  connection.MoveTo(target, [this](net::Connection&) { Arrive(); });
}

// Withdraws a blocked client so that it can move. Its command runs again on the new loop and keeps
// its position in the queue. Returns false if the client is not blocked on a key.
bool Session::StopBlocking() {
  if (!services_.blocked->Withdraw(id())) return false;
  services_.dispatcher->OnBatchBack();
  OnWithdrawn(SystemClock().MonotonicNs());
  return true;
}

void Session::OnWithdrawn(int64_t now_ns) {
  batch_under_way_ = false;
  home_->watch().End(batch_.watched, BatchEnd::kProvedNothing, now_ns);
}

// No batch is in flight, so no other thread will look for the session on this loop. CLIENT KILL
// flags the record before it asks the loops, and Arrive checks that flag.
void Session::LeaveHome() {
  if (paused_) LeavePause();
  home_->Remove(*this);
  move_wanted_ = false;
  moving_ = true;
  if (connection::PushQueue* const queue = state_.subscriptions().queue(); queue != nullptr)
    queue->SetLoop(nullptr);
}

void Session::SetHome(net::Loop& loop) {
  home_ = &LoopState::Of(loop);
  state_.SetLoop(&loop);
}

void Session::Arrive() {
  moving_ = false;
  SetHome(connection_->loop());
  home_->Add(this);
  if (connection::PushQueue* const queue = state_.subscriptions().queue(); queue != nullptr)
    queue->SetLoop(&loop());
  if (record_->Has(connection::ClientRecord::kCloseSoon)) {
    CloseSoon(kKilled);
    return;
  }
  Pump(SystemClock().MonotonicNs());
}

// Parses the input and submits the next pass, if there is work. Call this only while no batch is in
// flight.
void Session::Pump(int64_t now_ns) {
  if (state_.closed() || connection_ == nullptr || moving_ || connection_->suspended()) return;
  const bool replies_left = batch_.outcome.deferred.pending();
  if (!replies_left && (state_.closing() || services_.dispatcher->draining())) return;
  if (connection_->unsent_bytes() > services_.settings->reply_backlog()) return AwaitReader(now_ns);
  EndUnread(now_ns);
  if (batch_.finished() && !replies_left) {
    batch_.Reset();
    PickForTiming();
    if (parse_failed_ || !ParseBatch()) {
      if (state_.input_ended()) {
        connection_->CloseAfterFlush();
      } else if (!parse_failed_) {
        connection_->ResumeReading();
      }
      Publish();
      return;
    }
    if (state_.trace_id() != nullptr || Spans().Sample()) [[unlikely]]
      BeginTrace();
    ++batches_;
    if (batch_.requests.size() == 1) {  // Larger batches prefetch their keys when they run.
      home_->upcoming_keys().Add(*services_.keyspace, state_.db(), batch_.requests[0],
                                 batch_.ArgsOf(batch_.requests[0]));
    }
    services_.stats->Local().Add(RequestsOf(batch_.priority()), batch_.requests.size());
  }
  Submit(now_ns, /*again=*/false);
  if (connection_->input().size() < kMaxInputAhead) connection_->ResumeReading();
}

void Session::PickForTiming() {
  picked_ = batches_ % kTimedBatches == 0;
  batch_.outcome.times.sampled = picked_ && services_.stages->enabled();
  if (batch_.outcome.times.sampled) batch_.outcome.times.begun = Ticks::Now();
}

// The client traces the batch, or it was sampled. A traceparent yields spans, and other ids yield log lines.
void Session::BeginTrace() {
  const TraceId& given = state_.trace_id();
  if (given == nullptr)
    return BeginSpan({.trace_high = RandomSpanId(), .trace_low = RandomSpanId()});
  if (const auto parent = ParseTraceParent(*given); parent && Spans().enabled())
    return BeginSpan(*parent);
  batch_.trace_id = given;
  const Command* const first = batch_.requests[0].command;
  KIWI_TRACE(*batch_.trace_id, "{} command={} commands={} bytes={} client={}", kTraceStart,
             first == nullptr ? "unknown" : first->full_name, batch_.requests.size(),
             batch_.requests.bytes_held(), record_->endpoint.address);
}

void Session::BeginSpan(const SpanContext& parent) {
  batch_.span = RequestSpan::Begin(parent, batch_.requests, state_.db(), record_->endpoint);
  if (batch_.span == nullptr) return;
  batch_.trace_id = std::make_shared<const std::string>(FormatTraceParent(batch_.span->context()));
  batch_.outcome.times.sampled = true;
}

// Reports the stage times of a sampled pass that has finished, and resets them for the next pass.
void Session::FinishStages() {
  PassTimes& times = batch_.outcome.times;
  const StageDurations stages = MeasureStages(times, Ticks::Now());
  if (batch_.span != nullptr) batch_.span->AddStages(stages);
  // Clients choose what they trace, so counting those batches would bias the histograms.
  if (picked_ && services_.stages->enabled()) RecordStages(stages);
  times.NextPass();
  if (batch_.outcome.deferred.pending())
    times.sampled = false;  // The following passes only send replies.
}

void Session::RecordStages(const StageDurations& stages) {
  constexpr size_t kCommandsMax = 16;  // Further distinct commands of a batch are not recorded.
  std::array<StageBlock::CommandCount, kCommandsMax> counts;
  size_t used = 0;
  bool reads = false;
  for (size_t i = batch_.pass.begin; i < batch_.pass.next; ++i) {
    const Command* const command = batch_.requests[i].command;
    if (command == nullptr) continue;
    reads = reads || command->Is(commands::kReadOnly);
    size_t at = 0;
    while (at < used && counts[at].command_id != command->id) ++at;
    if (at == kCommandsMax) continue;
    if (at == used) counts[used++] = {.command_id = command->id, .count = 0};
    ++counts[at].count;
  }
  StageBlock& block = services_.stages->Local();
  block.Record(batch_.priority(), stages, std::span(counts).first(used));
  const bool granted = batch_.pass.read_grant != ReadGrant::kNone;
  if (reads && granted && batch_.outcome.times.log.proposed == 0)
    block.RecordReads(KindOfReads(), stages);
}

ReadKind Session::KindOfReads() const {
  switch (state_.consistency().level) {
    case commands::ReadLevel::kLinearizable:
      break;
    case commands::ReadLevel::kBounded:
      return ReadKind::kBounded;
    case commands::ReadLevel::kAny:
      return ReadKind::kAny;
  }
  return batch_.pass.read_grant == ReadGrant::kLease ? ReadKind::kLease : ReadKind::kReadIndex;
}

// Fills the batch from the input. Returns false if there is no request to run.
bool Session::ParseBatch() {
  bool any = ParseInput();
  while (!any && !parse_failed_ && connection_->input().Pull(parser_.bytes_wanted())) {
    any = ParseInput();
  }
  connection_->SetReadHint(parser_.bytes_wanted());
  return !OverInputLimit() && any;
}

bool Session::ParseInput() {
  const std::string_view input = connection_->input().data();
  if (input.empty()) return false;
  const int64_t bulk_max = services_.keyspace->Get(&keyspace::KeyspaceOptions::proto_max_bulk_len);
  (void)state_.FollowUser();  // The batch runner refuses a deleted user.
  const bool authenticated = state_.authenticated();
  const protocol::ParserLimits limits = {.max_bulk_bytes = static_cast<uint64_t>(bulk_max),
                                         .authenticated = authenticated};
  // Before AUTH each request is executed on its own, since it may lift the limits for the next.
  const size_t max_requests = authenticated ? kMaxBatchRequests : 1;
  Requests& requests = batch_.requests;
  std::vector<std::string_view>& parsed = requests.parsed_args();
  const commands::Renames renames = commands::Renames::Local();
  size_t used = 0;
  while (requests.size() < max_requests && used < kMaxBatchBytes) {
    const size_t first = parsed.size();
    size_t consumed = 0;
    const auto status = parser_.Next(input.substr(used), limits, &parsed, &consumed);
    if (status == protocol::ParseStatus::kNeedMore) {
      used += consumed;
      break;
    }
    if (status == protocol::ParseStatus::kError) {
      parse_failed_ = true;
      break;
    }
    used += consumed;
    if (parsed.size() == first) continue;  // Skip an empty request.
    const std::span args = std::span(parsed).subspan(first);
    const Command* command =
        renames.empty() ? CommandTable::Get().Find(args) : renames.Translate(args);
    if (command == nullptr && IsHttp(args[0])) {
      CloseHttpClient();
      return false;
    }
    if (command != nullptr && command->Is(commands::kInternal)) command = nullptr;
    const Priority priority = state_.PriorityOf(command);
    // All requests of a batch have the same priority.
    if (!requests.empty() && priority != requests.priority()) {
      parsed.resize(first);
      used -= consumed;
      break;
    }
    requests.Add(command, first, priority);
    // Such a command may change how the following input is parsed.
    if (command != nullptr && command->Is(commands::Special::kEndsBatch)) {
      break;
    }
  }
  connection::ClientRecord::Count(record_->input_bytes, used);
  if (used > 0 || !requests.empty()) requests.TakeInput(*connection_, used);
  if (parse_failed_) AddProtocolError();
  return !requests.empty();
}

// As in Redis, none of the requests that were read together with the HTTP request is run.
void Session::CloseHttpClient() {
  static LogLimiter limiter(60'000);
  if (limiter.Due()) {
    KIWI_LOG(kWarn,
             "possible attack: a client sent an HTTP request (POST or Host:) to the port for Redis "
             "clients. A web page may be trying to run commands through somebody's browser. The "
             "connection was closed client={}",
             record_->endpoint.address);
  }
  batch_.Reset();
  parse_failed_ = true;
  connection_->Close({StatusCode::kInvalidArgument, "the client speaks HTTP"});
}

void Session::AddProtocolError() {
  protocol_error_ = parser_.error();
  batch_.requests.AddProtocolError(protocol_error_);
  connection_->PauseReading();
}

void Session::BeginPass(int64_t now_ns) {
  batch_.delayed = false;
  const bool executes =  // A pass with deferred replies only sends them.
      batch_.requests.on_keyspace() && !batch_.outcome.deferred.pending();
  batch_.submission = {
      .since_ns = now_ns,
      .timed = (batch_.needs_worker() || picked_) && !batch_.outcome.deferred.pending(),
      .judged = executes && !batch_.requests.own_pace() && !batch_.pass.met_handover &&
                services_.breaker->enabled()};
  batch_.outcome.end = BatchEnd::kDone;
  if (!batch_.submission.judged) return;
  batch_.watched.since_ns = now_ns;
  batch_.watched.level = batch_.priority();
  home_->watch().Begin(batch_.watched);
}

void Session::Submit(int64_t now_ns, bool again) {
  Publish();
  PublishUnsent();
  batch_under_way_ = true;
  if (batch_.outcome.times.sampled && !again) batch_.outcome.times.submitted = Ticks::Now();
  BeginPass(now_ns);  // Time spent in CLIENT PAUSE does not count toward the pass.
  const SubmitResult result = services_.dispatcher->Submit(batch_);
  room_ticket_ = result.ticket;
  if (!result.paused) return;
  paused_ = true;
  record_->SetFlag(connection::ClientRecord::kBlocked, true);
  home_->watch().End(batch_.watched, BatchEnd::kProvedNothing, now_ns);
  pause_ticket_ = home_->Wait(this);
  WatchBlocked();
}

void Session::LeavePause() {
  home_->StopWaiting(pause_ticket_);
  record_->SetFlag(connection::ClientRecord::kBlocked, false);
  paused_ = batch_under_way_ = false;
}

void Session::Resubmit() {
  LeavePause();
  Submit(SystemClock().MonotonicNs(), /*again=*/true);
}

void Session::OnPassDone() {
  PassOutcome& outcome = batch_.outcome;
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (!outcome.deferred.pending()) services_.dispatcher->OnBatchBack();
  batch_under_way_ = false;
  room_ticket_ = runtime::kDidNotWait;
  if (batch_.submission.timed && !batch_.submission.refused)
    home_->CountResponse(Ticks::ToNs(outcome.times.dequeued, Ticks::Now()));
  if (!batch_.requests.own_pace())
    home_->CountLatency(now_ns - batch_.submission.since_ns, batch_.delayed);
  home_->watch().End(batch_.watched,
                     batch_.submission.refused ? BatchEnd::kProvedNothing : outcome.end, now_ns);
  if (state_.closed() || connection_ == nullptr) {
    DeleteIfDone();
    return;
  }
  if (state_.replies_overflow()) return CloseOver(Limit::kOutput);
  if (state_.login_delayed()) [[unlikely]]
    connection_->Suspend(state_.TakeLoginDelayMs());
  if (batch_.trace_id != nullptr) [[unlikely]]
    KIWI_TRACE(*batch_.trace_id, "replying bytes={}", outcome.replies.size());
  if (!outcome.replies.empty()) {
    reply_peak_ = std::max(reply_peak_, outcome.replies.size());
    CountOutput(outcome.replies.size());
    if (outcome.replies.size() >= kLargeReplies) {
      connection_->Write(std::move(outcome.replies));
      outcome.replies.clear();
    } else {
      connection_->Write(std::string_view(outcome.replies));
      outcome.replies.clear();
    }
    if (OverOutputLimit(now_ns / 1'000'000)) return;
  }
  // Push messages wait for the end of the batch. A pass may only have prepared the next request,
  // whose reply must precede the messages that the preparation caused.
  const bool answered = !outcome.deferred.pending() && batch_.finished();
  if (answered) SendPushes(now_ns / 1'000'000);
  if (outcome.times.sampled) FinishStages();
  if (answered) batch_.span.reset();
  if (state_.closing() && !outcome.deferred.pending()) {
    connection_->CloseAfterFlush();
    return;
  }
  if (move_wanted_) {
    move_wanted_ = false;
    if (services_.loops->MoveAway(*connection_, [this](net::Connection&) { Arrive(); })) {
      LeaveHome();
      return;
    }
  }
  Pump(now_ns);
}

void Session::CountOutput(size_t bytes) {
  services_.stats->Local().Add(Counter::kOutputBytes, bytes);
  connection::ClientRecord::Count(record_->output_bytes, bytes);
}

void Session::CloseSoon(std::string_view reason) {
  if (connection_ != nullptr) connection_->Close({StatusCode::kAborted, std::string(reason)});
}

}  // namespace kiwi::request

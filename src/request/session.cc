#include "request/session.h"

#include <algorithm>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/splices.h"
#include "base/thresholds.h"
#include "net/loop_pool.h"
#include "net/resp/reply_writer.h"
#include "request/batch/breaker.h"
#include "request/batch/dispatcher.h"
#include "request/batch/stats.h"
#include "request/request_path.h"
#include "request/stages/admission.h"
#include "request/stages/blocking.h"

namespace kiwi::request {

namespace {

// Replies of at least this many bytes are moved to the connection instead of copied.
constexpr size_t kLargeReplies = 64 << 10;

// Moves the replies of a pass to the connection's output.
void MoveReplies(PassOutcome& outcome, net::Connection& connection) {
  if (!outcome.shared.empty()) {
    const auto text = std::make_shared<const std::string>(std::move(outcome.replies));
    const Splices shared = std::exchange(outcome.shared, {});
    shared.ForEachPiece({text, *text}, [&](const auto& owner, std::string_view bytes) {
      connection.WriteShared(owner, bytes);
    });
  } else if (outcome.replies.size() >= kLargeReplies) {
    connection.Write(std::move(outcome.replies));
  } else {
    connection.Write(std::string_view(outcome.replies));
  }
  outcome.replies.clear();
}

}  // namespace

Session::Session(const SessionServices* services, net::Connection* connection,
                 std::shared_ptr<connection::ClientRecord> record)
    : services_(*services),
      path_(*services->path),
      connection_(connection),
      record_(std::move(record)),
      home_(&LoopState::Of(connection->loop())),
      state_(*services, record_, connection->peer_is_loopback() || connection->is_unix(),
             &connection->loop(), this),
      batch_(&path_, &state_, this),
      tracer_(&batch_, services->stages),
      parser_(&path_.keyspace, &state_, services->stats),
      buffers_(services->settings, &path_.backpressure, &state_),
      last_active_ms_(record_->endpoint.created_ms) {
  connection_->SetHandler(this);
  home_->Add(this);
  // Submit an empty batch to log in by client certificate. Like AUTH, the login may have to wait
  // until this node's ACL users are up to date. No input is parsed until the batch returns, because
  // the parser's limits depend on the login.
  if (!state_.record->endpoint.certificate_users.empty() && !path_.dispatcher.draining())
    Submit(SystemClock().MonotonicNs(), /*again=*/false);
}

Session::~Session() {
  if (holds_loop_) home_->loop().Release();
}

void Session::OnInput(net::Connection& connection) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  last_active_ms_ = now_ns / 1'000'000;
  if (in_flight_) {
    if (connection.input().size() >= kMaxInputAhead || batch_.paused_since_ns != 0)
      connection.PauseReading();
    return WatchInFlight();
  }
  Pump(now_ns);
}

void Session::OnDrained(net::Connection& connection) {
  buffers_.OnDrained(connection);
  if (in_flight_ || moving_) return;
  Pump(SystemClock().MonotonicNs());
  // The loop has already run its batches for this iteration, so wake it to run any new one.
  home_->loop().Wake();
}

// A close and a half-close look the same, so go by time. Input that ends right after the requests
// is a half-close, and gets its replies. If it ends later, the client has given up.
void Session::OnEndOfInput(net::Connection& connection) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  state_.NoteEndOfInput();
  if (!in_flight_) return Pump(now_ns);
  // The end of a large request cannot arrive while that request waits in the socket. A batch that
  // has not reached the log may still become a probe, so it counts when it returns.
  if (connection.hung_up() && !path_.breaker.Refuses(connection.priority())) input_wait_ns_ = 0;
  if (batch_.watched.waits(Circuit::kLog)) OnLeftUnread(std::exchange(input_wait_ns_, 0));
  NoteLeaving(connection.SilenceBeforeEndNs(now_ns - last_active_ms_ * kNsPerMs), now_ns);
  WatchInFlight();
}

// Time can mislead, so a client loses its reads only if it leaves a queue. If it has really gone,
// the next reply causes a reset, and its remaining reads are skipped then.
void Session::NoteLeaving(int64_t silence_ns, int64_t now_ns) {
  if (silence_ns < net::Connection::kHalfCloseNs) return;
  const scheduler::Priority priority = batch_.requests.priority();
  const bool awaits_turn =
      priority >= path_.dispatcher.sliced_from(now_ns) && home_->channel().depth(priority) != 0;
  // A healthy log can be this slow, so the rest of a long pipeline is answered.
  const bool awaits_log = batch_.watched.waits(Circuit::kLog) && connection_->input().size() == 0;
  if (awaits_turn || awaits_log || batch_.watched.waits(Circuit::kWorkers)) state_.NoteAbandoned();
  if (!record_->killed() && !record_->Has(connection::ClientRecord::kBlocked) &&
      !connection_->hung_up())
    home_->watch().OnClientLeft(batch_.watched, silence_ns, now_ns);
}

// A half-open circuit learns only from its probes. So the request then counts once it has been
// read, and has become one.
void Session::OnHangUp(net::Connection& connection, int64_t queued_ns) {
  if (!path_.breaker.Refuses(connection.priority())) OnLeftUnread(queued_ns);
}

// Only the circuits learn of this. The request still runs, because its client may have closed only
// its sending side, or may want no reply.
void Session::OnLeftUnread(int64_t waited_ns) {
  if (waited_ns < net::Connection::kHalfCloseNs || record_->killed() ||
      record_->Has(connection::ClientRecord::kBlocked))
    return;
  home_->watch().OnInputWait(batch_.watched, connection_->priority(), waited_ns, /*left=*/true,
                             SystemClock().MonotonicNs());
}

void Session::OnMemoryTurn() {
  if (!in_flight_) Pump(SystemClock().MonotonicNs());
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
  if (in_flight_ && !state_.input_ended()) NoteLeaving(now_ns - last_active_ms_ * kNsPerMs, now_ns);
  state_.NoteAbandoned();
  buffers_.EndAwaitingReader(now_ns);
  parser_.LeaveQueue();
  connection_ = nullptr;
  state_.NoteClosed();
  if (in_flight_) path_.EndWait(id(), WaitEnd::kClosed);
  if (in_flight_ || batch_.outcome.deferred.pending()) {
    home_->loop().Hold();
    holds_loop_ = true;
  }
  DeleteIfDone();
}

// Deletes a closed session once its batch has returned. If the batch still has deferred replies, a
// worker must discard them first, because discarding them takes locks.
void Session::DeleteIfDone() {
  if (!state_.closed() || in_flight_) return;
  if (batch_.outcome.deferred.pending() && !path_.dispatcher.draining()) {
    in_flight_ = true;
    batch_.submission = {.since_ns = SystemClock().MonotonicNs()};
    path_.dispatcher.Submit(batch_);
    return;
  }
  if (batch_.outcome.deferred.pending()) path_.dispatcher.OnBatchBack();
  // Refresh the login one last time: if the connection was closed because its ACL user was revoked,
  // Refresh records that in the audit log.
  if (services_.audit->enabled()) (void)state_.login.Refresh();
  // If the client was woken from a blocking command, pass its turn to the next waiting client.
  path_.blocked.Leave(batch_);
  const std::unique_ptr<Session> owned(this);
}

// --- the cycle of a batch ---

// Parses the input and submits the next pass, if there is work. Call this only while no batch is in
// flight.
void Session::Pump(int64_t now_ns) {
  if (state_.closed() || connection_ == nullptr || moving_ || connection_->suspended()) return;
  const bool replies_left = batch_.outcome.deferred.pending();
  if (!replies_left && state_.closing()) return;
  if (!replies_left && path_.dispatcher.draining()) {
    // Close before the client sends a request that would get no reply. Listeners still get the
    // messages of the last writes.
    if (!state_.listens()) connection_->CloseAfterFlush();
    return;
  }
  // A blocked client that has moved here holds up its queue until it is submitted.
  if (buffers_.MustAwaitReader(*connection_) && !batch_.next_has_blocked())
    return AwaitReader(now_ns);
  if (buffers_.EndAwaitingReader(now_ns)) connection_->SetReadHint(0);
  if (batch_.finished() && !replies_left) {
    // The loop may not have been notified yet of messages that were queued before these requests
    // were sent. No reply may overtake them, because clients use PING to await invalidations.
    SendPushes(now_ns / 1'000'000);
    batch_.Reset();
    state_.TrimReservation();
    tracer_.BeforeParsing();
    connection_->SetPriority(state_.priority());
    const BatchParser::Slices slices = {path_.dispatcher.sliced_from(now_ns),
                                        std::max(scheduler::kSliceNs, home_->log_wait().ns() / 2)};
    const bool any = !parser_.failed() && parser_.Parse(*connection_, batch_.requests, slices);
    if (OverInputLimit() || !any) {
      if (state_.input_ended()) {
        connection_->CloseAfterFlush();
      } else if (parser_.waits()) {
        connection_->PauseReading();
      } else if (!parser_.failed()) {
        connection_->ResumeReading();
      }
      UpdateRecord();
      return;
    }
    tracer_.AfterParsing();
    input_wait_ns_ = connection_->TakeQueuedNs() + parser_.TakeWaitedNs();
    if (state_.input_ended()) input_wait_ns_ = 0;  // The client's leaving has been judged.
    if (batch_.requests.size() == 1) {  // Larger batches prefetch their keys when they run.
      home_->upcoming_keys().Add(path_.keyspace, state_.db(), batch_.requests[0],
                                 batch_.ArgsOf(batch_.requests[0]));
    }
    services_.stats->Local().Add(RequestsOf(batch_.priority()), batch_.requests.size());
    if (FollowUser()) path_.shares.OnParsed(meter_, batch_, now_ns);
  }
  Submit(now_ns, /*again=*/false);
  if (connection_->input().size() < kMaxInputAhead) connection_->ResumeReading();
}

void Session::BeginPass(int64_t now_ns) {
  // If the batch has deferred replies pending, this pass only sends them and executes nothing.
  const bool executes = !batch_.outcome.deferred.pending();
  batch_.submission = {.since_ns = now_ns,
                       .timed = executes && (batch_.needs_worker() || tracer_.picked())};
  if (!executes) return;
  home_->watch().Begin(batch_.watched, batch_.priority(), now_ns);
  if (input_wait_ns_ != 0) [[unlikely]]
    home_->watch().OnInputWait(batch_.watched, batch_.priority(), input_wait_ns_, /*left=*/false,
                               now_ns);
}

void Session::Submit(int64_t now_ns, bool again) {
  KIWI_DCHECK(!in_flight_, "a connection has at most one batch in flight");
  UpdateRecord();
  UpdateUnsent();
  in_flight_ = true;
  if (batch_.outcome.times.sampled && !again) batch_.outcome.times.submitted = Ticks::Now();
  BeginPass(now_ns);  // Time spent in CLIENT PAUSE does not count toward the pass.
  if (!path_.dispatcher.Submit(batch_)) {
    paused_ = true;
    record_->SetFlag(connection::ClientRecord::kBlocked, true);
    home_->watch().End(batch_.watched, now_ns);
    pause_position_ = home_->Wait(this);
  }
  WatchInFlight();
}

void Session::LeavePause() {
  home_->StopWaiting(pause_position_);
  record_->SetFlag(connection::ClientRecord::kBlocked, false);
  paused_ = in_flight_ = false;
}

void Session::Resubmit() {
  LeavePause();
  Submit(SystemClock().MonotonicNs(), /*again=*/true);
}

// Takes the batch back after a pass, sends its replies, and starts the next pass.
void Session::RunOnLoop() {
  KIWI_DCHECK(in_flight_ && !paused_, "a batch has returned that was not handed on");
  PassOutcome& outcome = batch_.outcome;
  const int64_t now_ns = SystemClock().MonotonicNs();
  if (!outcome.deferred.pending()) path_.dispatcher.OnBatchBack();
  in_flight_ = false;
  if (batch_.submission.timed && !batch_.submission.refused)
    home_->CountResponse(Ticks::ToNs(outcome.times.dequeued, Ticks::Now()));
  if (!batch_.requests.own_pace())
    home_->CountLatency(now_ns - batch_.submission.since_ns, batch_.submission.delayed);
  if (const int64_t ns = batch_.watched.waited_ns(Circuit::kLog); ns != 0)
    home_->log_wait().Add(ns, now_ns);
  if (FollowUser()) path_.shares.OnPassEnded(meter_, batch_, now_ns);
  outcome.processor_ns = 0;
  if (input_wait_ns_ != 0 && state_.input_ended() && connection_ != nullptr) [[unlikely]]
    OnLeftUnread(input_wait_ns_);
  home_->watch().End(batch_.watched, now_ns);
  if (state_.closed() || connection_ == nullptr) {
    DeleteIfDone();
    return;
  }
  last_active_ms_ = now_ns / kNsPerMs;
  if (!record_->Has(connection::ClientRecord::kServed) && path_.gate.serves())
    record_->SetFlag(connection::ClientRecord::kServed, true);
  undelivered_bytes_.reset();
  connection_->HoldInput(0);
  parser_.LeaveQueue();
  input_wait_ns_ = 0;
  outcome.memory.reservation.Resize(0);
  if (state_.exceeded_limit() != ClientLimit::kNone) return CloseOver(state_.exceeded_limit());
  if (state_.login.delayed()) [[unlikely]]
    connection_->Suspend(state_.login.TakeDelayMs());
  if (batch_.trace_id != nullptr) [[unlikely]]
    KIWI_TRACE(*batch_.trace_id, "replying bytes={}", outcome.reply_bytes());
  if (!outcome.replies.empty()) {
    reply_peak_ = std::max(reply_peak_, outcome.reply_bytes());
    CountOutput(outcome.reply_bytes());
    MoveReplies(outcome, *connection_);
    buffers_.ReserveUnsent(*connection_);
    if (OverOutputLimit(now_ns / 1'000'000)) return;
  }
  // Send push messages only after the whole batch, not after each pass. A pass may have done only
  // preparatory work for the next request, such as deleting expired keys, and the push messages
  // caused by that work must come after the request's reply.
  const bool answered = !outcome.deferred.pending() && batch_.finished();
  if (answered) SendPushes(now_ns / 1'000'000);
  tracer_.AfterPass(answered);
  const bool misinformed = answered && record_->Has(connection::ClientRecord::kRoleOutdated);
  if ((state_.closing() && !outcome.deferred.pending()) || misinformed) {
    connection_->CloseAfterFlush();
    return;
  }
  if (move_wanted_) {
    move_wanted_ = false;
    if (services_.loops->MoveToOtherLoop(*connection_, [this](net::Connection&) { Arrive(); })) {
      LeaveHome();
      return;
    }
  }
  Pump(now_ns);
}

// Points meter_ at this thread's cell of the user's account. Returns false if the client has not
// authenticated. No batch may be in flight.
bool Session::FollowUser() {
  const UserAccountRef& account = state_.login.account();
  meter_.Follow(account, &services_.stats->Local());
  batch_.watched.user_steps_back = account != nullptr ? &account->steps_back : nullptr;
  return account != nullptr;
}

void Session::CountOutput(size_t bytes) {
  if (meter_.cell() != nullptr) metrics::Bump(meter_.cell()->bytes_out, bytes);
  services_.stats->Local().Add(Counter::kOutputBytes, bytes);
  connection::ClientRecord::Count(record_->output_bytes, bytes);
}

void Session::CloseSoon(std::string_view reason) {
  if (connection_ == nullptr) return;
  if (record_->Has(connection::ClientRecord::kDisplaced)) return TurnAway();
  connection_->Close({StatusCode::kAborted, std::string(reason)});
}

// --- moving between loops ---

void Session::OnMoveWanted(net::Connection& connection, net::Loop& target) {
  // A blocked client that is in transit holds up its queue. Rebalancing does not justify
  // that, because a blocked client causes no load.
  if (in_flight_ && !paused_ && !(services_.loops->IsDraining(loop()) && StopBlocking())) {
    move_wanted_ = true;
    return;
  }
  LeaveHome();
  connection.MoveTo(target, [this](net::Connection&) { Arrive(); });
}

// Unblocks the client so that its session can move to another loop. The blocking command runs again
// on the new loop, and keeps its position among the waiting clients. Returns false if the client is
// not blocked on a key.
bool Session::StopBlocking() {
  if (!path_.blocked.Withdraw(id())) return false;
  path_.dispatcher.OnBatchBack();
  in_flight_ = false;
  home_->watch().End(batch_.watched, SystemClock().MonotonicNs());
  return true;
}

// Unregisters the session from its loop before a move. No batch may be in flight. A CLIENT KILL
// during the move finds the session on no loop, but it sets kCloseSoon first, and Arrive checks
// that flag.
void Session::LeaveHome() {
  if (paused_) LeavePause();
  parser_.LeaveQueue();
  home_->Remove(*this);
  move_wanted_ = false;
  moving_ = true;
  if (connection::PushQueue* const queue = state_.pushes.get(); queue != nullptr)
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
  (void)FollowUser();
  if (connection::PushQueue* const queue = state_.pushes.get(); queue != nullptr)
    queue->SetLoop(&loop());
  if (record_->Has(connection::ClientRecord::kCloseSoon)) {
    CloseSoon(kKilled);
    return;
  }
  Pump(SystemClock().MonotonicNs());
}

// --- push messages ---

namespace {

// Push messages above this size are not copied; all their receivers share one buffer.
constexpr size_t kCopiedMax = 16 << 10;

}  // namespace

// Sends the queued push messages. If a batch is running, they are held back until its replies have
// been sent. A blocked or paused batch does not hold them back.
void Session::OnPushes() {
  if (connection_ == nullptr || moving_) return;
  const bool executes = in_flight_ && !paused_ && !record_->Has(connection::ClientRecord::kBlocked);
  if (executes || (!in_flight_ && batch_.outcome.deferred.pending())) return;
  SendPushes(home_->loop().woke_ns() / 1'000'000);
}

void Session::SendPushes(int64_t now_ms) {
  connection::PushQueue* const queue = state_.pushes.get();
  if (queue == nullptr) [[likely]]
    return;
  const bool resp3 = record_->resp_version.load(std::memory_order_relaxed) == 3;
  // An alert from the push queue means that subscriptions were revoked. Unsubscribe only while no
  // batch is in flight, because the subscriptions otherwise belong to the thread that runs the
  // batch.
  if (!in_flight_ && !record_->Has(connection::ClientRecord::kCloseSoon) && queue->TakeAlert()) {
    std::string notices;
    resp::ReplyWriter writer(&notices, resp3 ? 3 : 2);
    state_.subscriptions().EndRevoked(writer);
    CountOutput(notices.size());
    if (!notices.empty()) connection_->Write(std::string_view(notices));
  }
  std::vector<connection::PushMessage> messages;
  if (!queue->Take(&messages)) return CloseOver(ClientLimit::kOutputBuffer);
  // Drop the messages for a RESP2 client that is no longer subscribed, because it would mistake
  // them for replies. Such messages can be left over after a transaction has ended all
  // subscriptions.
  const bool unexpected = !resp3 && !record_->subscribed() &&
                          !record_->Has(connection::ClientRecord::kMonitor) &&
                          !record_->Has(connection::ClientRecord::kReplica);
  if (messages.empty() || unexpected) return;
  // Send nothing to a client that is being closed, because it may have lost permission to see these
  // messages.
  if (record_->Has(connection::ClientRecord::kCloseSoon)) return;
  size_t sent = 0;
  for (const connection::PushMessage& message : messages) sent += message->size();
  // Messages cannot be refused, and their senders never wait.
  if (!memory::Account::OfProcess().Tolerates(connection_->unsent_bytes() + 2 * sent))
    return CloseOver(ClientLimit::kContainer);
  for (const connection::PushMessage& message : messages) {
    std::string_view bytes = *message;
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
  buffers_.ReserveUnsent(*connection_);
  (void)OverOutputLimit(now_ms);
}

// --- buffer limits ---

namespace {

// CLIENT LIST shows the peak reply size over this period, as Redis does.
constexpr int64_t kReplyPeakMs = 5'000;

std::pair<std::string_view, Counter> OptionAndCounterOf(ClientLimit limit) {
  switch (limit) {
    case ClientLimit::kQueryBuffer:
      return {"client-query-buffer-limit", Counter::kInputLimitCloses};
    case ClientLimit::kClientsMemory:
      return {"maxmemory-clients", Counter::kEvictedClients};
    case ClientLimit::kContainer:
      return {"the free memory of this node", Counter::kEvictedClients};
    default:
      return {"client-output-buffer-limit", Counter::kOutputLimitCloses};
  }
}

void UpdateInputSizes(const net::InputBuffer& input, connection::ClientRecord& record) {
  record.query_bytes.store(input.size(), std::memory_order_relaxed);
  record.query_free_bytes.store(input.capacity() - input.size(), std::memory_order_relaxed);
}

}  // namespace

// Closes the connection and returns true if its incomplete request, open transaction and
// subscription names together exceed the input limit.
bool Session::OverInputLimit() {
  const size_t unfinished = batch_.requests.empty() ? connection_->input().size() : 0;
  if (state_.multi.bytes() + state_.subscriptions().bytes() + unfinished <= buffers_.InputLimit())
    return false;
  CloseOver(ClientLimit::kQueryBuffer);
  return true;
}

// Suspends execution while the client has too many unread replies. Some clients write all their
// requests before they read the first reply, so the session keeps buffering input, and executes it
// once the client starts reading.
void Session::AwaitReader(int64_t now_ns) {
  const size_t input = connection_->input().size();
  if (buffers_.AwaitReader(input, now_ns) && !parser_.failed() && !state_.closing() &&
      parser_.ReserveAhead(input + net::InputBuffer::kAheadBytes)) {
    connection_->SetReadHint(net::Connection::kReadAhead);
    connection_->ResumeReading();
  } else {
    connection_->PauseReading();
  }
  UpdateRecord();
  UpdateUnsent();
}

// Charges the input of a batch in flight to the loop, unless its client is blocked or paused. From
// such a client it keeps reading, as Redis does. Otherwise its disconnect would go unnoticed.
void Session::WatchInFlight() {
  if (!in_flight_) return;
  if (!record_->Has(connection::ClientRecord::kBlocked)) {
    return connection_->HoldInput(record_->argument_bytes.load(std::memory_order_relaxed) +
                                  connection_->input().size());
  }
  connection_->HoldInput(0);
  if (state_.input_ended()) {
    // A detached call ends by itself (DetachedCall::abandoned).
    if (paused_ || record_->Has(connection::ClientRecord::kWaits))
      CloseSoon("it left while it waited");
    return;
  }
  if (connection_->input().size() >
      (paused_ ? buffers_.InputLimit() : services_.settings->query_buffer_limit())) {
    return CloseOver(ClientLimit::kQueryBuffer);
  }
  if (const size_t input = connection_->input().size();
      input > kMaxInputAhead && !parser_.ReserveAhead(input))
    return CloseOver(ClientLimit::kContainer);
  // Report the growing input buffer, so that it counts toward maxmemory-clients.
  UpdateInputSizes(connection_->input(), *record_);
  // Request a read-ahead buffer only if input has arrived. Most clients send nothing while blocked.
  if (connection_->input().size() > 0) connection_->SetReadHint(net::Connection::kReadAhead);
  connection_->ResumeReading();
}

// Deferred replies count as if they were already in the output buffer.
size_t Session::UnsentBytes() const {
  return connection_->unsent_bytes() + (in_flight_ ? 0 : batch_.outcome.deferred.bytes());
}

bool Session::OverOutputLimit(int64_t now_ms) {
  const bool over = buffers_.OverOutputLimit(UnsentBytes(), in_flight_, now_ms);
  if (over) CloseOver(ClientLimit::kOutputBuffer);
  return over;
}

void Session::CloseOver(ClientLimit exceeded) {
  const auto [limit, counter] = OptionAndCounterOf(exceeded);
  services_.stats->Local().Add(counter);
  KIWI_LOG(kWarn, "client closed: it exceeds {} id={} address={} input={} queued={} unsent={}",
           limit, id(), record_->endpoint.address, connection_->input().size(),
           record_->queued_bytes.load(std::memory_order_relaxed), UnsentBytes());
  connection_->Close({StatusCode::kBusy, std::string(limit) + " exceeded"});
}

// Closes a connection for which maxclients has no room. The error promises that the client's next
// request does not run, so it is sent only between requests.
void Session::TurnAway() {
  services_.stats->Local().Add(Counter::kConnectionsRejected);
  if (in_flight_ || !batch_.finished() || UnsentBytes() != 0)
    return connection_->Close({StatusCode::kBusy, "maxclients exceeded"});
  state_.CloseAfterReply();
  connection_->Write(connection::kTooManyClientsReply);
  connection_->CloseAfterFlush();
}

// Returns true if output was on its way to the client since the last call, and has not stalled.
bool Session::HasReceivedOutput() {
  if (undelivered_bytes_ == size_t{0}) return false;
  const size_t bytes = connection_->UndeliveredBytes();
  const std::optional<size_t> before = std::exchange(undelivered_bytes_, bytes);
  return before ? bytes < *before : bytes > 0;
}

void Session::Tick(int64_t now_ms) {
  if (connection_ == nullptr || OverOutputLimit(now_ms)) return;
  if (!in_flight_ && path_.dispatcher.draining()) return Pump(now_ms * kNsPerMs);
  if (now_ms - reply_peak_since_ms_ >= kReplyPeakMs) {
    reply_peak_ = 0;
    reply_peak_since_ms_ = now_ms;
  }
  if (!in_flight_) {
    (void)state_.login.Refresh();  // The priority of an idle client follows its ACL user too.
    UpdateRecord();
  }
  UpdateUnsent();
  WatchInFlight();
  if (buffers_.awaits_reader() && !connection_->reading()) AwaitReader(now_ms * 1'000'000);
  buffers_.ReserveUnsent(*connection_);
  parser_.Tick(now_ms * kNsPerMs);
  const bool awaits_memory = parser_.waits() && !buffers_.awaits_reader();
  if (connection_->queued() || awaits_memory) last_active_ms_ = now_ms;
  if (meter_.account() != nullptr &&
      (batch_.watched.waits(Circuit::kLog) || batch_.watched.waits(Circuit::kWorkers)))
    path_.shares.OnWaiting(meter_, batch_, now_ms * kNsPerMs);
  // A client that has left gives up on a frozen slot. It may only have closed its sending side, so
  // an ordinary handover gets time to end.
  constexpr int64_t kHandoverMs = 100;
  if (in_flight_ && state_.input_ended() && now_ms - last_active_ms_ > kHandoverMs &&
      !record_->Has(connection::ClientRecord::kBlocked))
    path_.parked.Interrupt(id());
  // Nor may it keep one of maxclients while a disk hangs, or the workers are overloaded. A
  // half-closed client keeps waiting for a worker.
  constexpr int64_t kLeftMs = 2000;
  if (in_flight_ && state_.input_ended() && now_ms - last_active_ms_ > kLeftMs &&
      (batch_.watched.waits(Circuit::kLog) ||
       (batch_.watched.waits(Circuit::kWorkers) && state_.abandoned())) &&
      !path_.breaker.all_closed())
    return CloseSoon("it left while it waited");
  if (const ClientLimit limit =
          buffers_.CheckProgress(*connection_, in_flight_ || awaits_memory, now_ms);
      limit != ClientLimit::kNone)
    return CloseOver(limit);
  const bool idle = !in_flight_ || record_->Has(connection::ClientRecord::kBlocked);
  if (idle && path_.gate.EndsConnection(record_->endpoint.created_ms, now_ms)) {
    connection_->Close({StatusCode::kAborted, "this node was removed from its cluster"});
    return;
  }
  // A client that found the node full has a moment to show who it is.
  constexpr int64_t kLoginMs = 2000;
  if (record_->endpoint.surplus && !in_flight_ && now_ms - last_active_ms_ > kLoginMs &&
      state_.login.place() == Login::Place::kWaiting &&
      record_->output_bytes.load(std::memory_order_relaxed) == 0)
    return services_.clients->CloseDisplaced(id());
  // An active client is disconnected after its next reply instead, so that no request is cut off.
  constexpr int64_t kQuietMs = 500;
  if (idle && record_->Has(connection::ClientRecord::kRoleOutdated) &&
      now_ms - last_active_ms_ > kQuietMs && UnsentBytes() == 0) {
    return CloseSoon("the role of this node has changed");
  }
  const int64_t timeout_ms = services_.settings->timeout_ms();
  if (timeout_ms == 0 || in_flight_ || state_.listens()) return;
  if (HasReceivedOutput()) {
    last_active_ms_ = now_ms;
  } else if (now_ms - last_active_ms_ > timeout_ms) {
    connection_->Close({StatusCode::kAborted, "idle for longer than timeout"});
  }
}

// --- CLIENT LIST ---

// Updates the values that CLIENT LIST shows. Call this on the loop, while no batch is in flight.
void Session::UpdateRecord() {
  record_->active_ms.store(last_active_ms_, std::memory_order_relaxed);
  record_->db.store(state_.db(), std::memory_order_relaxed);
  record_->resp_version.store(state_.resp_version(), std::memory_order_relaxed);
  record_->priority.store(static_cast<int>(state_.priority()), std::memory_order_relaxed);
  record_->queued_commands.store(
      state_.in_transaction() ? static_cast<int>(state_.multi.queue.size()) : -1,
      std::memory_order_relaxed);
  record_->queued_bytes.store(state_.multi.bytes(), std::memory_order_relaxed);
  record_->watched_keys.store(state_.multi.watches.size(), std::memory_order_relaxed);
  UpdateInputSizes(connection_->input(), *record_);
  record_->argument_bytes.store(batch_.requests.bytes_held(), std::memory_order_relaxed);
  record_->reply_buffer_bytes.store(batch_.outcome.replies.capacity(), std::memory_order_relaxed);
  record_->reply_buffer_peak.store(reply_peak_, std::memory_order_relaxed);
}

// Publishes the unsent bytes for CLIENT LIST. Do not call this right after Write(): the loop has
// not flushed yet, so the value would be too high.
void Session::UpdateUnsent() {
  record_->unsent_bytes.store(UnsentBytes(), std::memory_order_relaxed);
}

}  // namespace kiwi::request

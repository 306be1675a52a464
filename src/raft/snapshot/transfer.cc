#include "raft/snapshot/transfer.h"

#include <algorithm>
#include <chrono>
#include <cmath>
#include <cstdint>
#include <deque>
#include <limits>
#include <map>
#include <memory>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/log.h"
#include "base/runtime/runtime.h"
#include "raft/node/state_machine.h"
#include "raft/snapshot/wire.h"

namespace kiwi::raft {

// --- Sending ---

// Token bucket that may be overdrawn by one chunk. So chunks of any size can be sent, and the
// average rate still holds.
class RateLimiter {
 public:
  // 0 means unlimited. The current balance of tokens is kept.
  void SetRate(uint64_t bytes_per_second) { rate_ = bytes_per_second; }
  // Returns the milliseconds until the next chunk may be sent.
  int64_t WaitMs(int64_t now_ns);
  void Spend(size_t bytes);

 private:
  uint64_t rate_ = 0;
  double tokens_ = 0;
  int64_t filled_ns_ = -1;
};

// Sends snapshots to all peers round-robin, under one shared rate limit. Transfer thread only.
class SnapshotSender {
 public:
  static constexpr int64_t kForever = -1;

  SnapshotSender(const SnapshotTransferOptions& options, StateMachine* machine, SnapshotHost* host,
                 ServiceWire* wire, Clock* clock);

  void Begin(Message message);
  void CancelAll() { peers_.clear(); }
  void OnAck(NodeId from, std::string_view payload);
  // Fails the current attempt. Call when the stream to the peer breaks, or the peer violates the
  // protocol.
  void OnBroken(NodeId peer, const Status& why);
  // Sends at most one chunk to each peer, and checks timeouts. Returns the milliseconds until the
  // next call is needed if no ack arrives, or kForever when idle.
  int64_t Poll(uint64_t bytes_per_second);

  // Returns the lowest index of the snapshots being sent, or the maximum LogIndex if there is none.
  LogIndex LowestServedIndex() const;
  void AppendProgress(std::vector<SnapshotProgress>* out) const;

 private:
  enum class Phase : uint8_t {
    kKept,       // idle; the reader is kept for the next attempt
    kBackoff,    // waiting until due_ms to begin
    kBegun,      // Begin was sent; waiting for the receiver's position
    kStreaming,  // sending chunks
    kFinishing,  // the receiver has all chunks
  };
  struct Outgoing {
    Phase phase = Phase::kKept;
    Message message;
    std::unique_ptr<SnapshotReader> reader;
    SnapshotStream stream;
    uint64_t next = 0;               // position of the chunk to send
    uint64_t acked = 0;              // position acknowledged by the receiver
    bool at_end = false;             // the chunk before `next` was the last one
    std::deque<uint64_t> in_flight;  // end positions of unacknowledged chunks
    // The deadline of the current phase. In kKept, the time to drop the reader; in kBackoff, the
    // time to send Begin; in the other phases, the time at which an ack is overdue (in kStreaming,
    // only while chunks are unacknowledged).
    int64_t due_ms = 0;
    std::optional<runtime::Backoff> backoff;  // empty until an attempt fails
    int64_t not_before_ms = 0;                // the time at which the current backoff ends
    int64_t failed_ms = 0;                    // the time of the last failure
    bool progressed = false;                  // a chunk was accepted in this attempt
    int again = 0;                            // consecutive kAgain acks for the same position
    uint64_t appended_at_open = 0;  // SnapshotHost::AppendedBytes when `reader` was opened
    int64_t started_unix_ms = 0;
    int64_t progressed_unix_ms = 0;
  };
  using Peers = std::map<NodeId, Outgoing>;

  int64_t NowMs() const { return clock_->MonotonicNs() / 1'000'000; }
  static bool Active(const Outgoing& out) { return out.phase != Phase::kKept; }
  Status Open(Outgoing* out);
  void SendBegin(NodeId peer, Outgoing* out);
  // Returns true if the transfer must ignore the rate limit to stay ahead of the log's growth.
  bool FallsBehindLog(const Outgoing& out) const;
  // Returns true if a chunk was sent. Otherwise, the caller should retry after *wait_ms.
  bool SendChunk(NodeId peer, Outgoing* out, int64_t* wait_ms);
  bool Advance(NodeId peer, Outgoing* out, int64_t* wait_ms);
  void Accepted(NodeId peer, Outgoing* out, uint64_t position);
  void Again(NodeId peer, Outgoing* out, uint64_t position);
  void AwaitDone(Outgoing* out);
  void Succeeded(NodeId peer);
  enum class Keep : uint8_t { kNothing, kReader };
  // Ends the attempt, starts the backoff, and reports the failure to the host.
  void Failed(NodeId peer, Outgoing* out, const Status& why, Keep keep);

  const SnapshotTransferOptions options_;
  StateMachine* const machine_;
  SnapshotHost* const host_;
  ServiceWire* const wire_;
  Clock* const clock_;
  RateLimiter limiter_;
  Peers peers_;
  NodeId last_served_ = kNoNode;
  uint64_t attempts_ = 0;
};

namespace {

// Polling interval while the transport's send queue is full, because the transport does not signal
// free space.
constexpr int64_t kLanePollMs = 2;
constexpr int64_t kCheckpointPollMs = 10;
// A transfer sends at least this many bytes for each byte by which the log grows, if the link
// allows. The receiver then lacks a log of at most half the snapshot's size.
constexpr uint64_t kSnapshotBytesPerLogByte = 2;
// An interrupted transfer holds the log for this long, so that it can resume when the core asks
// again, after the peer's next heartbeat response.
constexpr int64_t kRetryGraceMs = 3000;
// Minimum time between two reports of a receiver that is checking a snapshot.
constexpr int64_t kCheckReportIntervalMs = 250;

int64_t Sooner(int64_t a, int64_t b) {
  if (a == SnapshotSender::kForever) return b;
  if (b == SnapshotSender::kForever) return a;
  return std::min(a, b);
}

}  // namespace

int64_t RateLimiter::WaitMs(int64_t now_ns) {
  if (rate_ == 0) {
    tokens_ = 0;
    filled_ns_ = now_ns;
    return 0;
  }
  const auto rate = static_cast<double>(rate_);
  if (filled_ns_ >= 0) tokens_ += rate * static_cast<double>(now_ns - filled_ns_) / 1e9;
  filled_ns_ = now_ns;
  tokens_ = std::min(tokens_, rate / 10);  // Allow a burst of 100 ms.
  return tokens_ >= 0 ? 0 : static_cast<int64_t>(std::ceil(-tokens_ / rate * 1000));
}

void RateLimiter::Spend(size_t bytes) {
  if (rate_ != 0) tokens_ -= static_cast<double>(bytes);
}

SnapshotSender::SnapshotSender(const SnapshotTransferOptions& options, StateMachine* machine,
                               SnapshotHost* host, ServiceWire* wire, Clock* clock)
    : options_(options), machine_(machine), host_(host), wire_(wire), clock_(clock) {}

void SnapshotSender::Begin(Message message) {
  Outgoing& out = peers_[message.to];
  if (out.phase != Phase::kKept && message.term <= out.message.term) return;
  const bool fresh = out.phase == Phase::kKept;
  out.message = std::move(message);
  out.phase = Phase::kBackoff;
  out.due_ms = fresh ? out.not_before_ms : NowMs();
}

Status SnapshotSender::Open(Outgoing* out) {
  // Do not resume an interrupted transfer if the entries after its snapshot have been compacted
  // since.
  if (out->reader && out->reader->meta().index + 1 < host_->FirstIndex()) out->reader.reset();
  if (out->reader) return {};
  KIWI_RETURN_IF_ERROR(host_->ProvideCheckpoint(out->message.to, out->message.snapshot().index));
  KIWI_ASSIGN_OR_RETURN(out->reader, machine_->OpenSnapshot(kSnapshotChunkBytes));
  out->appended_at_open = host_->AppendedBytes();
  out->started_unix_ms = out->progressed_unix_ms = clock_->WallMs();
  out->acked = 0;
  return {};
}

void SnapshotSender::SendBegin(NodeId peer, Outgoing* out) {
  const Status opened = Open(out);
  if (opened.code() == StatusCode::kBusy) {
    out->due_ms = NowMs() + kCheckpointPollMs;
    return;
  }
  if (!opened.ok()) {
    Failed(peer, out, opened.WithContext("opening the checkpoint"), Keep::kNothing);
    return;
  }
  out->stream = {out->reader->id(), ++attempts_};
  out->message.set_snapshot(out->reader->meta());
  out->phase = Phase::kBegun;
  out->due_ms = NowMs() + options_.ack_timeout_ms;
  const uint64_t size = out->reader->estimated_bytes();
  const Status sent =
      wire_->Send(peer, kSnapshotRequestKind, EncodeSnapshotBegin(out->stream, size, out->message));
  if (!sent.ok()) {
    Failed(peer, out, sent, Keep::kReader);
    return;
  }
  KIWI_LOG(kInfo, "offering a snapshot peer={} index={} bytes={}", peer,
           out->message.snapshot().index, size);
}

bool SnapshotSender::FallsBehindLog(const Outgoing& out) const {
  return out.next < kSnapshotBytesPerLogByte * (host_->AppendedBytes() - out.appended_at_open);
}

bool SnapshotSender::SendChunk(NodeId peer, Outgoing* out, int64_t* wait_ms) {
  const int64_t now_ms = NowMs();
  *wait_ms = out->in_flight.empty() ? kLanePollMs : out->due_ms - now_ms;
  if (out->at_end || out->in_flight.size() >= static_cast<size_t>(options_.window_chunks)) {
    return false;
  }
  const int64_t limited_ms = limiter_.WaitMs(clock_->MonotonicNs());
  if (limited_ms > 0 && !FallsBehindLog(*out)) {
    *wait_ms = limited_ms;
    return false;
  }
  if (wire_->Unsent(peer, kSnapshotRequestKind) >= options_.unsent_max_bytes) {
    *wait_ms = kLanePollMs;
    return false;
  }
  auto chunk = out->reader->Read(out->next);
  if (!chunk.ok()) {
    Failed(peer, out, chunk.status().WithContext("reading the checkpoint"), Keep::kNothing);
    return false;
  }
  if (chunk->empty()) {
    out->at_end = true;
    if (out->in_flight.empty()) AwaitDone(out);
    return false;
  }
  const Status sent =
      wire_->Send(peer, kSnapshotRequestKind, EncodeSnapshotChunk(out->stream, out->next, *chunk));
  if (sent.code() == StatusCode::kBusy) {
    *wait_ms = kLanePollMs;
    return false;
  }
  if (!sent.ok()) {
    Failed(peer, out, sent, Keep::kReader);
    return false;
  }
  if (limited_ms == 0) limiter_.Spend(chunk->size());
  if (out->in_flight.empty()) out->due_ms = now_ms + options_.ack_timeout_ms;
  out->next += chunk->size();
  out->in_flight.push_back(out->next);
  return true;
}

bool SnapshotSender::Advance(NodeId peer, Outgoing* out, int64_t* wait_ms) {
  const bool due = NowMs() >= out->due_ms;
  *wait_ms = std::max<int64_t>(out->due_ms - NowMs(), 0);
  switch (out->phase) {
    case Phase::kKept:
      return false;
    case Phase::kBackoff:
      if (due) SendBegin(peer, out);
      return false;
    case Phase::kBegun:
    case Phase::kFinishing:
      if (due) {
        Failed(peer, out, {StatusCode::kNetwork, "the peer did not answer in time"}, Keep::kReader);
      }
      return false;
    case Phase::kStreaming:
      if (due && !out->in_flight.empty()) {
        Failed(peer, out, {StatusCode::kNetwork, "the peer did not confirm the chunks in time"},
               Keep::kReader);
        return false;
      }
      return SendChunk(peer, out, wait_ms);
  }
  return false;
}

int64_t SnapshotSender::Poll(uint64_t bytes_per_second) {
  limiter_.SetRate(!peers_.empty() && host_->QuorumAwaitsSnapshot() ? 0 : bytes_per_second);
  std::erase_if(peers_, [now = NowMs()](const auto& item) {
    return item.second.phase == Phase::kKept && now >= item.second.due_ms;
  });
  int64_t wait = kForever;
  NodeId served = last_served_;
  // Go round-robin, starting after the peer that was served last, because the rate limit may allow
  // only one chunk per call.
  const auto serve = [&](Peers::iterator from, Peers::iterator to) {
    for (auto it = from; it != to; ++it) {
      int64_t peer_wait = kForever;
      if (Advance(it->first, &it->second, &peer_wait)) {
        served = it->first;
        peer_wait = 0;
      }
      wait = Sooner(wait, peer_wait);
    }
  };
  const auto after_last = peers_.upper_bound(last_served_);
  serve(after_last, peers_.end());
  serve(peers_.begin(), after_last);
  last_served_ = served;
  return wait;
}

void SnapshotSender::OnAck(NodeId from, std::string_view payload) {
  const auto it = peers_.find(from);
  if (it == peers_.end()) return;
  Outgoing* out = &it->second;
  if (out->phase == Phase::kKept || out->phase == Phase::kBackoff) return;
  const auto ack = DecodeSnapshotAck(payload);
  if (!ack.ok()) {
    Failed(from, out, ack.status(), Keep::kReader);
    return;
  }
  if (ack->stream != out->stream) return;  // a late ack of an earlier attempt
  switch (ack->state) {
    case SnapshotAckState::kAccepted:
      Accepted(from, out, ack->position);
      break;
    case SnapshotAckState::kAgain:
      Again(from, out, ack->position);
      break;
    case SnapshotAckState::kFinishing:
      AwaitDone(out);
      break;
    case SnapshotAckState::kDone:
      Succeeded(from);
      break;
    case SnapshotAckState::kRefused:
      Failed(from, out, {StatusCode::kAborted, "the peer refused: " + ack->reason}, Keep::kReader);
      break;
    case SnapshotAckState::kFailed:
      Failed(from, out, {StatusCode::kAborted, "the peer failed: " + ack->reason}, Keep::kNothing);
      break;
  }
}

void SnapshotSender::Accepted(NodeId peer, Outgoing* out, uint64_t position) {
  if (out->phase == Phase::kFinishing) return;
  out->due_ms = NowMs() + options_.ack_timeout_ms;
  if (out->phase == Phase::kBegun) {
    // Start or resume at the receiver's position. SnapshotReader::Read rejects an invalid one.
    out->phase = Phase::kStreaming;
    out->next = out->acked = position;
    out->at_end = false;
    out->again = 0;
    out->in_flight.clear();
    return;
  }
  const auto end = std::find(out->in_flight.begin(), out->in_flight.end(), position);
  if (end == out->in_flight.end()) {
    Failed(peer, out,
           {StatusCode::kCorruption, "the peer confirmed a position that was never sent"},
           Keep::kReader);
    return;
  }
  out->in_flight.erase(out->in_flight.begin(), end + 1);
  out->acked = position;
  out->again = 0;
  out->progressed = true;
  out->progressed_unix_ms = clock_->WallMs();
  if (out->at_end && out->in_flight.empty()) AwaitDone(out);
}

void SnapshotSender::Again(NodeId peer, Outgoing* out, uint64_t position) {
  if (out->phase != Phase::kStreaming) return;
  // The receiver limits its retries too, but a faulty one must not keep this node sending forever.
  if (position != out->acked || ++out->again > 2 * options_.damaged_max) {
    Failed(peer, out, {StatusCode::kCorruption, "the peer keeps asking for the same chunk"},
           Keep::kReader);
    return;
  }
  out->next = position;
  out->at_end = false;
  out->in_flight.clear();
}

void SnapshotSender::AwaitDone(Outgoing* out) {
  out->phase = Phase::kFinishing;
  out->acked = out->next;
  out->in_flight.clear();
  out->due_ms = NowMs() + options_.finish_timeout_ms;
  out->progressed_unix_ms = clock_->WallMs();
}

void SnapshotSender::OnBroken(NodeId peer, const Status& why) {
  const auto it = peers_.find(peer);
  if (it == peers_.end()) return;
  Outgoing* out = &it->second;
  if (out->phase == Phase::kKept || out->phase == Phase::kBackoff) return;
  Failed(peer, out, why, Keep::kReader);
}

void SnapshotSender::Succeeded(NodeId peer) {
  const auto it = peers_.find(peer);
  KIWI_LOG(kInfo, "snapshot sent peer={} index={} bytes={}", peer,
           it->second.message.snapshot().index, it->second.acked);
  peers_.erase(it);
  host_->ReportSnapshot(peer, true);
}

void SnapshotSender::Failed(NodeId peer, Outgoing* out, const Status& why, Keep keep) {
  KIWI_LOG(kWarn, "cannot send a snapshot, trying again later peer={} bytes={} error=\"{}\"", peer,
           out->acked, why.ToString());
  const int64_t now_ms = NowMs();
  // Reset the backoff if this attempt made progress. Keep it if the transfer must start from the
  // beginning, for example because the peer's disk is full.
  if ((std::exchange(out->progressed, false) && keep == Keep::kReader) || !out->backoff)
    out->backoff.emplace(options_.backoff_min_ms * 1ms, options_.backoff_max_ms * 1ms);
  out->failed_ms = now_ms;
  out->not_before_ms = now_ms + out->backoff->NextMs();
  out->phase = Phase::kKept;
  out->due_ms = now_ms + options_.resume_ms;
  out->in_flight.clear();
  if (keep == Keep::kNothing) out->reader.reset();
  host_->ReportSnapshot(peer, false);
}

LogIndex SnapshotSender::LowestServedIndex() const {
  LogIndex lowest = std::numeric_limits<LogIndex>::max();
  for (const auto& [peer, out] : peers_) {
    const bool served = Active(out) || NowMs() < out.failed_ms + kRetryGraceMs;
    if (served && out.reader) lowest = std::min(lowest, out.reader->meta().index);
  }
  return lowest;
}

void SnapshotSender::AppendProgress(std::vector<SnapshotProgress>* progress) const {
  for (const auto& [peer, out] : peers_) {
    if (!Active(out) || !out.reader) continue;
    progress->push_back({peer, SnapshotProgress::Direction::kSending, out.acked,
                         out.reader->estimated_bytes(), out.started_unix_ms,
                         out.progressed_unix_ms});
  }
}

// --- Receiving ---

// Receives one snapshot at a time, from the leader of the newest term. Transfer thread only.
class SnapshotReceiver {
 public:
  static constexpr int64_t kForever = -1;

  SnapshotReceiver(const SnapshotTransferOptions& options, StateMachine* machine,
                   SnapshotHost* host, ServiceWire* wire, Clock* clock);

  // Handles a Begin or a Chunk. After the last chunk it also checks the snapshot and passes it to
  // the host, which may take as long as a restart.
  void OnRequest(NodeId from, std::string_view payload);
  // Call when the stream from the peer breaks. The part received so far is kept for resume_ms.
  void OnBroken(NodeId peer);
  // Refuses the current attempt, because the peer exceeded window_chunks and some of its messages
  // were dropped.
  void OnOverflow(NodeId peer);
  // Drops an abandoned transfer. Returns the milliseconds until the next call is needed, or
  // kForever when idle.
  int64_t Poll();

  void AppendProgress(std::vector<SnapshotProgress>* out) const;

 private:
  struct Incoming {
    NodeId from = kNoNode;
    SnapshotStream stream;
    Message message;
    uint64_t estimated_bytes = 0;
    std::unique_ptr<SnapshotStage> stage;
    // True while the sender's attempt is active. Otherwise `stage` is only kept so that a later
    // attempt can resume.
    bool attached = false;
    bool asked_again = false;  // kAgain was sent, and the chunk has not arrived yet.
    int damaged = 0;           // consecutive damaged chunks
    int64_t heard_ms = 0;
    int64_t started_unix_ms = 0;
    int64_t progressed_unix_ms = 0;
  };

  int64_t NowMs() const { return clock_->MonotonicNs() / 1'000'000; }
  void OnBegin(NodeId from, SnapshotRequest request);
  // Returns ok if the offered snapshot should be received.
  Status Evaluate(NodeId from, const SnapshotRequest& request) const;
  void OnChunk(NodeId from, const SnapshotRequest& request);
  Status CheckFirst() const;
  void AskAgain();
  void Finish();
  void Fail(const Status& why);
  void Answer(SnapshotAckState state, std::string_view reason = {});
  void AnswerTo(NodeId peer, const SnapshotAck& ack);

  const SnapshotTransferOptions options_;
  StateMachine* const machine_;
  SnapshotHost* const host_;
  ServiceWire* const wire_;
  Clock* const clock_;
  Incoming incoming_;  // valid only if incoming_.stage is set
  Term newest_term_ = 0;
  // Identifies the last completed snapshot, so that the final ack can be repeated if the sender
  // missed it. That happens only once: a sender that still insists has missed the core's response,
  // which only another transfer repeats.
  NodeId done_from_ = kNoNode;
  uint64_t done_id_ = 0;
};

SnapshotReceiver::SnapshotReceiver(const SnapshotTransferOptions& options, StateMachine* machine,
                                   SnapshotHost* host, ServiceWire* wire, Clock* clock)
    : options_(options), machine_(machine), host_(host), wire_(wire), clock_(clock) {}

void SnapshotReceiver::OnRequest(NodeId from, std::string_view payload) {
  auto request = DecodeSnapshotRequest(payload);
  if (!request.ok()) {
    KIWI_LOG(kWarn, "ignored an invalid snapshot message peer={} error=\"{}\"", from,
             request.status().ToString());
    if (incoming_.attached && incoming_.from == from) {
      Answer(SnapshotAckState::kRefused, request.status().message());
      incoming_.attached = false;
    }
    return;
  }
  if (request->type == SnapshotRequestType::kBegin) {
    OnBegin(from, *std::move(request));
  } else {
    OnChunk(from, *request);
  }
}

Status SnapshotReceiver::Evaluate(NodeId from, const SnapshotRequest& request) const {
  const Message& m = request.message;
  if (m.type != MessageType::kSnapshot || m.from != from || m.to != options_.self ||
      request.stream.id == 0) {
    return {StatusCode::kInvalidArgument,
            "the message does not offer a snapshot from this peer to this node"};
  }
  if (m.term < newest_term_) {
    return {StatusCode::kAborted,
            "a leader of term " + std::to_string(newest_term_) +
                " has offered a snapshot already, and this one is from term " +
                std::to_string(m.term)};
  }
  if (incoming_.stage && m.term == incoming_.message.term && from != incoming_.from) {
    return {StatusCode::kBusy,
            "this node is receiving a snapshot from another leader of this term"};
  }
  return {};
}

void SnapshotReceiver::OnBegin(NodeId from, SnapshotRequest request) {
  SnapshotAck refusal{SnapshotAckState::kRefused, request.stream, 0, {}};
  if (const Status s = Evaluate(from, request); !s.ok()) {
    refusal.reason = s.message();
    AnswerTo(from, refusal);
    return;
  }
  newest_term_ = request.message.term;
  if (done_from_ == from && std::exchange(done_id_, 0) == request.stream.id) {
    AnswerTo(from, {SnapshotAckState::kDone, request.stream, 0, {}});
    return;
  }
  const bool resumed = incoming_.stage && incoming_.from == from &&
                       incoming_.stream.id == request.stream.id &&
                       incoming_.message.snapshot() == request.message.snapshot();
  if (!resumed) {
    incoming_ = {};  // Drop the old SnapshotStage first: only one may exist.
    auto stage = machine_->StageSnapshot();
    if (!stage.ok()) {
      refusal.reason = stage.status().message();
      AnswerTo(from, refusal);
      return;
    }
    incoming_.stage = *std::move(stage);
    incoming_.started_unix_ms = incoming_.progressed_unix_ms = clock_->WallMs();
  }
  incoming_.from = from;
  incoming_.stream = request.stream;
  incoming_.message = std::move(request.message);
  incoming_.estimated_bytes = request.estimated_bytes;
  incoming_.attached = true;
  incoming_.asked_again = false;
  incoming_.heard_ms = NowMs();
  KIWI_LOG(kInfo, "receiving a snapshot peer={} index={} bytes={} position={}", from,
           incoming_.message.snapshot().index, incoming_.estimated_bytes,
           incoming_.stage->position());
  Answer(SnapshotAckState::kAccepted);
}

void SnapshotReceiver::OnChunk(NodeId from, const SnapshotRequest& request) {
  if (!incoming_.attached || incoming_.from != from || incoming_.stream != request.stream) return;
  SnapshotStage& stage = *incoming_.stage;
  incoming_.heard_ms = NowMs();
  const uint64_t before = stage.position();
  if (request.position != before) {
    // Request a resend only once. The chunks after a damaged one were already in flight, so they
    // all arrive at the wrong position.
    if (!incoming_.asked_again) AskAgain();
    return;
  }
  const Status written = stage.Write(request.data);
  if (written.code() == StatusCode::kCorruption || written.code() == StatusCode::kInvalidArgument) {
    KIWI_LOG(
        kWarn,
        "a snapshot chunk arrived damaged, asking for it again peer={} position={} error=\"{}\"",
        from, before, written.ToString());
    AskAgain();
    return;
  }
  if (!written.ok()) {
    Fail(written);
    return;
  }
  incoming_.asked_again = false;
  incoming_.damaged = 0;
  incoming_.progressed_unix_ms = clock_->WallMs();
  if (before == 0) {
    if (const Status s = CheckFirst(); !s.ok()) {
      Fail(s);
      return;
    }
  }
  Answer(SnapshotAckState::kAccepted);
  if (stage.complete()) Finish();
}

Status SnapshotReceiver::CheckFirst() const {
  if (incoming_.stage->id() == incoming_.stream.id &&
      incoming_.stage->meta() == incoming_.message.snapshot()) {
    return {};
  }
  return {StatusCode::kCorruption, "the data do not belong to the snapshot that was offered"};
}

void SnapshotReceiver::AskAgain() {
  if (++incoming_.damaged > options_.damaged_max) {
    Fail({StatusCode::kCorruption, "the chunk at position " +
                                       std::to_string(incoming_.stage->position()) +
                                       " arrived damaged every time"});
    return;
  }
  incoming_.asked_again = true;
  Answer(SnapshotAckState::kAgain);
}

void SnapshotReceiver::Finish() {
  Answer(SnapshotAckState::kFinishing);
  KIWI_LOG(kInfo, "snapshot arrived, checking it peer={} index={} bytes={}", incoming_.from,
           incoming_.message.snapshot().index, incoming_.stage->position());
  int64_t reported_ms = NowMs();
  Status status = incoming_.stage->Finish([&] {
    if (NowMs() - reported_ms < kCheckReportIntervalMs) return;
    reported_ms = NowMs();
    Answer(SnapshotAckState::kFinishing);
  });
  if (status.ok()) {
    status = host_->SnapshotStaged(incoming_.message, std::move(incoming_.stage));
  }
  if (!status.ok()) {
    Fail(status);
    return;
  }
  KIWI_LOG(kInfo, "snapshot checked peer={} index={}", incoming_.from,
           incoming_.message.snapshot().index);
  done_from_ = incoming_.from;
  done_id_ = incoming_.stream.id;
  Answer(SnapshotAckState::kDone);
  incoming_ = {};
}

void SnapshotReceiver::Fail(const Status& why) {
  KIWI_LOG(kWarn,
           "cannot receive a snapshot, the leader will send it again peer={} index={} error=\"{}\"",
           incoming_.from, incoming_.message.snapshot().index, why.ToString());
  Answer(SnapshotAckState::kFailed, why.ToString());
  incoming_ = {};
}

void SnapshotReceiver::OnBroken(NodeId peer) {
  if (incoming_.from == peer) incoming_.attached = false;
}

void SnapshotReceiver::OnOverflow(NodeId peer) {
  if (!incoming_.attached || incoming_.from != peer) return;
  KIWI_LOG(kWarn, "paused a snapshot: its sender does not wait for confirmations peer={}", peer);
  Answer(SnapshotAckState::kRefused, "the sender exceeded the window of unconfirmed chunks");
  incoming_.attached = false;
}

int64_t SnapshotReceiver::Poll() {
  if (!incoming_.stage) return kForever;
  const int64_t left_ms = incoming_.heard_ms + options_.resume_ms - NowMs();
  if (left_ms > 0) return left_ms;
  KIWI_LOG(
      kWarn,
      "gave up an incomplete snapshot: its sender has stopped sending peer={} index={} position={}",
      incoming_.from, incoming_.message.snapshot().index, incoming_.stage->position());
  incoming_ = {};
  return kForever;
}

void SnapshotReceiver::Answer(SnapshotAckState state, std::string_view reason) {
  SnapshotAck ack{state, incoming_.stream, 0, std::string(reason)};
  if (incoming_.stage) ack.position = incoming_.stage->position();
  AnswerTo(incoming_.from, ack);
}

void SnapshotReceiver::AnswerTo(NodeId peer, const SnapshotAck& ack) {
  // A failed send needs no handling: the sender learns of the broken stream itself.
  const Status sent = wire_->Send(peer, kSnapshotReplyKind, EncodeSnapshotAck(ack));
  if (!sent.ok()) {
    KIWI_LOG(kDebug, "cannot answer the sender of a snapshot peer={} error=\"{}\"", peer,
             sent.ToString());
  }
}

void SnapshotReceiver::AppendProgress(std::vector<SnapshotProgress>* progress) const {
  if (!incoming_.stage) return;
  progress->push_back({incoming_.from, SnapshotProgress::Direction::kReceiving,
                       incoming_.stage->position(), incoming_.estimated_bytes,
                       incoming_.started_unix_ms, incoming_.progressed_unix_ms});
}

// --- SnapshotTransfer ---

namespace {

// Longest sleep while a transfer is active or may be resumed. The clock is polled because a test's
// clock may jump.
constexpr int64_t kWaitMaxMs = 100;
// Limit for one peer's queued messages. It allows for two windows of chunks, because one window may
// still be in flight when a damaged chunk makes the peer resend, plus a few Begins and acks.
constexpr size_t kInboxWindows = 2;
constexpr size_t kInboxSpare = 16;
constexpr size_t kInboxSpareBytes = 64 << 10;
// Maximum number of events handled between two rounds of sending.
constexpr int kEventsPerRound = 32;

}  // namespace

SnapshotTransfer::SnapshotTransfer(const SnapshotTransferOptions& options, StateMachine* machine,
                                   SnapshotHost* host, ServiceWire* wire, Clock* clock)
    : options_(options),
      inbox_bytes_max_(kInboxWindows * static_cast<size_t>(options.window_chunks) *
                           (kSnapshotChunkBytes + kSnapshotChunkHeaderMax) +
                       kInboxSpareBytes),
      inbox_count_max_(2 * kInboxWindows * static_cast<size_t>(options.window_chunks) +
                       kInboxSpare),
      lowest_served_(std::numeric_limits<LogIndex>::max()),
      sender_(std::make_unique<SnapshotSender>(options, machine, host, wire, clock)),
      receiver_(std::make_unique<SnapshotReceiver>(options, machine, host, wire, clock)) {
  SetRate(options.bytes_per_second);
}

SnapshotTransfer::~SnapshotTransfer() { Stop(); }

Status SnapshotTransfer::Start() {
  return thread_.StartLoop([this] { Run(); });
}

void SnapshotTransfer::Stop() {
  thread_.Stop();
  // Destroy both now, because their SnapshotReader and SnapshotStage objects must not outlive the
  // state machine.
  sender_.reset();
  receiver_.reset();
}

void SnapshotTransfer::Send(Message message) {
  MutexLock lock(mu_);
  Message& order = orders_[message.to];
  if (order.term <= message.term) order = std::move(message);
  thread_.Wake();
}

void SnapshotTransfer::CancelSending() {
  MutexLock lock(mu_);
  cancel_ = true;
  orders_.clear();
  thread_.Wake();
}

void SnapshotTransfer::SetRate(uint64_t bytes_per_second) {
  const uint64_t rate =
      bytes_per_second == 0 ? 0 : std::max<uint64_t>(bytes_per_second, kMinBytesPerSecond);
  rate_.store(rate, std::memory_order_relaxed);
  thread_.Wake();
}

void SnapshotTransfer::OnService(NodeId from, ServiceKind kind, std::string&& payload) {
  MutexLock lock(mu_);
  if (thread_.stopping()) return;
  PeerInbox& inbox = inboxes_[from];
  if (inbox.overflowed) return;
  Event event{EventType::kService, from, kind, ServiceEnd::kOurs, {}};
  if (inbox.bytes + payload.size() > inbox_bytes_max_ || inbox.count >= inbox_count_max_) {
    inbox.overflowed = true;
    event.type = EventType::kOverflow;
  } else {
    event.payload = std::move(payload);
    inbox.down_last = {};
  }
  Queue(std::move(event));
}

void SnapshotTransfer::OnServiceDown(NodeId peer, ServiceEnd end) {
  MutexLock lock(mu_);
  if (thread_.stopping()) return;
  bool& told = inboxes_[peer].down_last[static_cast<size_t>(end)];
  if (told) return;
  told = true;
  Queue({EventType::kDown, peer, 0, end, {}});
}

void SnapshotTransfer::Queue(Event event) {
  PeerInbox& inbox = inboxes_[event.peer];
  inbox.bytes += event.payload.size();
  ++inbox.count;
  queued_bytes_ += event.payload.size();
  events_.push_back(std::move(event));
  thread_.Wake();
}

bool SnapshotTransfer::TakeEvent(Event* event) {
  MutexLock lock(mu_);
  if (events_.empty()) return false;
  *event = std::move(events_.front());
  events_.pop_front();
  queued_bytes_ -= event->payload.size();
  const auto it = inboxes_.find(event->peer);
  PeerInbox& inbox = it->second;
  inbox.bytes -= event->payload.size();
  if (event->type == EventType::kOverflow) inbox.overflowed = false;
  if (event->type == EventType::kDown) {
    inbox.down_last[static_cast<size_t>(event->end)] = false;
  }
  if (--inbox.count == 0) inboxes_.erase(it);
  return true;
}

void SnapshotTransfer::Handle(const Event& event) {
  switch (event.type) {
    case EventType::kService:
      if (event.kind == kSnapshotReplyKind) {
        sender_->OnAck(event.peer, event.payload);
      } else if (event.kind == kSnapshotRequestKind) {
        receiver_->OnRequest(event.peer, event.payload);
      }
      break;
    case EventType::kDown:
      if (event.end == ServiceEnd::kOurs) {
        sender_->OnBroken(event.peer, {StatusCode::kNetwork, "lost the connection to the peer"});
      } else {
        receiver_->OnBroken(event.peer);
      }
      break;
    case EventType::kOverflow:
      sender_->OnBroken(event.peer, {StatusCode::kBusy,
                                     "the peer sends messages faster than this node reads them"});
      receiver_->OnOverflow(event.peer);
      break;
  }
}

void SnapshotTransfer::TakeOrders() {
  std::map<NodeId, Message> orders;
  bool cancel = false;
  {
    MutexLock lock(mu_);
    orders.swap(orders_);
    cancel = std::exchange(cancel_, false);
  }
  if (cancel) sender_->CancelAll();
  for (auto& [peer, message] : orders) sender_->Begin(std::move(message));
}

void SnapshotTransfer::Publish() {
  lowest_served_.store(sender_->LowestServedIndex(), std::memory_order_release);
  std::vector<SnapshotProgress> progress;
  sender_->AppendProgress(&progress);
  receiver_->AppendProgress(&progress);
  MutexLock lock(mu_);
  progress_ = std::move(progress);
}

void SnapshotTransfer::Run() {
  while (!thread_.stopping()) {
    TakeOrders();
    Event event;
    int events = 0;
    while (events < kEventsPerRound && !thread_.stopping() && TakeEvent(&event)) {
      Handle(event);
      ++events;
    }
    if (thread_.stopping()) return;
    const int64_t sender_wait = sender_->Poll(rate_.load(std::memory_order_relaxed));
    const int64_t wait = Sooner(sender_wait, receiver_->Poll());
    Publish();
    if (wait == 0 || events == kEventsPerRound) continue;
    thread_.Sleep(wait == SnapshotSender::kForever
                      ? runtime::Service::kNever
                      : std::chrono::milliseconds(std::min(wait, kWaitMaxMs)));
  }
}

std::vector<SnapshotProgress> SnapshotTransfer::progress() const {
  MutexLock lock(mu_);
  return progress_;
}

size_t SnapshotTransfer::queued_bytes() const {
  MutexLock lock(mu_);
  return queued_bytes_;
}

}  // namespace kiwi::raft

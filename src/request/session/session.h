// A session serves one client connection. It parses the requests into batches, submits them, and
// sends the replies. SessionState holds the state that the client's commands read and change.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "connection/client_registry.h"
#include "connection/client_settings.h"
#include "connection/push_queue.h"
#include "net/connection.h"
#include "protocol/request_parser.h"
#include "request/batch.h"
#include "request/session/loop_state.h"
#include "request/session/session_services.h"
#include "request/session/session_state.h"

namespace kiwi::request {

// CLIENT KILL closes connections with this reason.
inline constexpr std::string_view kKilled = "killed by CLIENT KILL";

// Only the thread of the connection's loop may use a session.
class Session final : public net::Connection::Handler,
                      public LoopState::Member,
                      private connection::PushQueue::Receiver {
 public:
  // Call this on the connection's loop, which then owns the session. A session deletes itself after
  // OnClosed, once no batch is in flight.
  Session(const SessionServices* services, net::Connection* connection,
          std::shared_ptr<connection::ClientRecord> record);
  ~Session() override;

  // --- net::Connection::Handler ---
  void OnInput(net::Connection& connection) override;
  void OnDrained(net::Connection& connection) override;
  // Requests that arrived before the end of input are still answered, unless they block. As in
  // Redis, this makes `printf … | nc` work.
  void OnEndOfInput(net::Connection& connection) override;
  void OnClosed(net::Connection& connection, const Status& reason) override;
  // Moves the session at once if no batch is running, or else after the current pass.
  void OnMoveWanted(net::Connection& connection, net::Loop& target) override;

  // --- LoopState::Member ---
  uint64_t id() const override { return state_.id(); }
  void Resubmit() override;
  // Enforces the idle timeout and the buffer limits.
  void Tick(int64_t now_ms) override;
  void CloseSoon(std::string_view reason) override;

 private:
  // Forwards the batch's callbacks to the batch runner, the applier and the session. They run on
  // the thread that owns the batch (see batch.h).
  class OwnBatch final : public Batch {
   public:
    explicit OwnBatch(Session* session)
        : Batch(&session->state_), session_(*session), runner_(*session->services_.runner) {}

    bool MayReplicate() const override;
    void Run() override;
    void OnWaitBegins() override;
    void OnWaitEnds() override;
    void RunOnLoop() override { session_.OnPassDone(); }
    bool ApplyLocal(Applier& applier, ApplyPosition& position) override;
    void Failed(raft::ProposalError error) override;
    void ReadReady(raft::ReadProof proof) override;
    void ReadRefused() override;

    bool delayed = false;  // The current pass has waited for room in the channel.

   private:
    Session& session_;
    BatchRunner& runner_;
    int64_t waits_since_ns_ = 0;
  };

  void Pump(int64_t now_ns);
  void AwaitReader(int64_t now_ns);
  void NoteReadAhead(size_t bytes);
  bool ParseBatch();
  bool ParseInput();
  void PickForTiming();
  void BeginTrace();
  void BeginSpan(const SpanContext& parent);
  void FinishStages();
  void RecordStages(const StageDurations& stages);
  ReadKind KindOfReads() const;
  void Submit(int64_t now_ns, bool again);
  void BeginPass(int64_t now_ns);
  void OnPassDone();
  void LeavePause();
  void OnWithdrawn(int64_t now_ns);
  void EndUnread(int64_t now_ns);
  bool StopBlocking();
  void LeaveHome();
  void Arrive();
  void SetHome(net::Loop& loop);
  void CloseHttpClient();
  void AddProtocolError();
  net::Loop& loop() override { return state_.loop(); }
  bool uses_tls() const override { return state_.uses_tls(); }
  void OnPushes() override;
  void SendPushes(int64_t now_ms);
  size_t InputLimit() const;
  bool OverInputLimit();
  connection::OutputLimit OutputLimitOfClass() const;
  bool OverOutputLimit(int64_t now_ms);
  bool IsStuck(int64_t now_ms);
  enum class Limit : uint8_t { kInput, kOutput };
  void CloseOver(Limit exceeded);
  void CountOutput(size_t bytes);
  void DeleteIfDone();
  void Publish();
  void PublishUnsent();
  size_t UnsentBytes() const;
  void WatchBlocked();

  const SessionServices& services_;
  net::Connection* connection_;  // This is null after OnClosed.
  const std::shared_ptr<connection::ClientRecord> record_;
  // Points to the state of the connection's loop. Do not use it while the connection moves. It
  // stays valid until a batch in flight has returned.
  LoopState* home_;

  // While a batch is in flight, these two fields belong to its owner (see batch.h).
  SessionState state_;
  OwnBatch batch_;

  protocol::RequestParser parser_;
  std::string protocol_error_;
  bool parse_failed_ = false;
  bool batch_under_way_ = false;  // The batch is queued or executing.
  bool paused_ = false;           // CLIENT PAUSE holds the batch back.
  LoopState::WaitTicket pause_ticket_;
  runtime::WaitTicket room_ticket_ = runtime::kDidNotWait;  // It belongs to the current pass.
  bool move_wanted_ = false;  // The session moves to another loop after the pass.
  bool moving_ = false;       // The session is between two loops, and neither knows it.
  bool holds_loop_ = false;   // The closed session keeps its loop alive until the batch returns.
  uint8_t batches_ = 0;
  bool picked_ = false;  // The batch was sampled for timing.
  int64_t last_active_ms_ = 0;
  int64_t over_soft_since_ms_ = 0;
  // Execution has waited for the client to read since then, unless 0.
  int64_t unread_since_ns_ = 0;
  size_t read_ahead_ = 0;       // This is the session's share of Backpressure::read_ahead.
  int64_t stuck_since_ms_ = 0;  // IsStuck last found the client not stalled at this time.
  size_t stuck_unsent_ = 0;
  size_t reply_peak_ = 0;  // This is the most reply bytes of one pass in the last few seconds.
  int64_t reply_peak_since_ms_ = 0;
};

}  // namespace kiwi::request

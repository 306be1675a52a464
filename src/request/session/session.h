// A client's connection: parses its requests into batches, submits them, and sends the replies. What the
// client's commands see and change is in SessionState.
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

// The reason for connections that CLIENT KILL closes.
inline constexpr std::string_view kKilled = "killed by CLIENT KILL";

// Belongs to the thread of its connection's loop.
class Session final : public net::Connection::Handler,
                      public LoopState::Member,
                      private connection::PushQueue::Receiver {
 public:
  // Call this on the connection's loop, which then owns the session. A session deletes itself after OnClosed,
  // once no batch is under way.
  Session(const SessionServices* services, net::Connection* connection,
          std::shared_ptr<connection::ClientRecord> record);
  ~Session() override;

  // --- net::Connection::Handler ---
  void OnInput(net::Connection& connection) override;
  void OnDrained(net::Connection& connection) override;
  // `printf … | nc`: what was asked before the end is still answered, unless it waits (as in Redis).
  void OnEndOfInput(net::Connection& connection) override;
  void OnClosed(net::Connection& connection, const Status& reason) override;
  // Goes at once when no batch is under way, else after its pass.
  void OnMoveWanted(net::Connection& connection, net::Loop& target) override;

  // --- LoopState::Member ---
  uint64_t id() const override { return state_.id(); }
  void Resubmit() override;
  // Timeout, output buffer limits.
  void Tick(int64_t now_ms) override;
  void CloseSoon(std::string_view reason) override;

 private:
  // Takes what happens to the batch to those who deal with it. Runs on the threads that Batch names.
  class OwnBatch final : public Batch {
   public:
    explicit OwnBatch(Session* session)
        : Batch(&session->state_), session_(*session), runner_(*session->services_.runner) {}

    bool MayReplicate() const override;
    void Run() override;
    void RunOnLoop() override { session_.OnPassDone(); }
    bool ApplyLocal(Applier& applier, ApplyPosition& position) override;
    void Failed(raft::ProposalError error) override;
    void ReadReady(raft::ReadProof proof) override;
    void ReadRefused() override;

   private:
    Session& session_;
    BatchRunner& runner_;
  };

  void Pump(int64_t now_ns);
  void AwaitReader(int64_t now_ns);
  void NoteReadAhead(size_t bytes);
  bool ParseBatch();
  bool ParseInput();
  void PickForTiming();
  void TraceReceived();
  void RecordStages();
  ReadKind KindOfReads() const;
  void Submit(int64_t now_ns, bool again);
  void BeginPass(int64_t now_ns);
  void OnPassDone();
  void StopWaiting(int64_t now_ns);
  void LeaveQueue();
  void EndHolding(int64_t now_ns);
  void EndUnread(int64_t now_ns);
  bool StopBlocking();
  void LeaveHome();
  void Arrive();
  void SetHome(net::Loop& loop);
  void CloseHttpClient();
  void AddProtocolError();
  net::Loop& loop() override { return state_.loop(); }
  void OnPushes() override;
  void SendPushes(int64_t now_ms);
  size_t InputLimit() const;
  bool OverInputLimit();
  connection::OutputLimit OutputLimitOfClass() const;
  bool OverOutputLimit(int64_t now_ms);
  bool IsStuck(int64_t now_ms);
  void CloseOver(std::string_view limit);
  void DeleteIfDone();
  void Publish();
  void PublishUnsent();
  size_t UnsentBytes() const;
  void WatchBlocked();

  const SessionServices& services_;
  net::Connection* connection_;  // null after OnClosed
  const std::shared_ptr<connection::ClientRecord> record_;
  // State of the connection's loop. Do not use it while the connection moves. It remains valid until a batch
  // under way has returned.
  LoopState* home_;

  // While a batch is under way, these belong to its owner (see Batch).
  SessionState state_;
  OwnBatch batch_;

  protocol::RequestParser parser_;
  std::string protocol_error_;
  bool parse_failed_ = false;
  bool batch_under_way_ = false;  // queued or executing
  bool waits_ = false;            // the channel refused the batch, or clients are paused
  LoopState::WaitTicket wait_ticket_;
  bool move_wanted_ = false;  // after the pass
  bool moving_ = false;       // between two loops: neither knows the session
  bool holds_loop_ = false;   // closed, but its batch is to come back there
  uint8_t batches_ = 0;
  bool picked_ = false;   // the batch is one in so many, to be timed
  bool delayed_ = false;  // the channel had refused the pass under way
  int64_t last_active_ms_ = 0;
  int64_t over_soft_since_ms_ = 0;
  int64_t held_since_ns_ = 0;    // the channel refuses its batch; 0: it does not
  int64_t unread_since_ns_ = 0;  // not executed further until the client reads; 0: it is
  size_t read_ahead_ = 0;        // this session's share of Backpressure::read_ahead
  int64_t stuck_since_ms_ = 0;   // neither reads nor is read; 0: it is not
  size_t stuck_unsent_ = 0;
  size_t reply_peak_ = 0;  // the most bytes of replies that a pass has made, in the last seconds
  int64_t reply_peak_since_ms_ = 0;
};

}  // namespace kiwi::request

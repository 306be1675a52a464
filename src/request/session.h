// A session serves one client connection. It parses the input into a batch, submits the batch to
// the dispatcher, and sends the replies when the batch returns.
//
// While the batch is in flight, the session only buffers input, and SessionState belongs to the
// batch's owner (see the states in batch.h). So the session cannot be deleted or move to another
// loop until the batch is back.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>

#include "clients/connection/client_registry.h"
#include "clients/connection/client_settings.h"
#include "clients/connection/push_queue.h"
#include "net/connection.h"
#include "request/batch/batch.h"
#include "request/batch/dispatcher.h"
#include "request/batch/session_state.h"
#include "request/batch_parser.h"
#include "request/batch_runner.h"
#include "request/client_buffers.h"
#include "request/tracing.h"

namespace kiwi::request {

// CLIENT KILL closes connections with this reason.
inline constexpr std::string_view kKilled = "killed by CLIENT KILL";

// Only the thread of the connection's loop may use a session.
class Session final : public net::Connection::Handler,
                      public LoopState::Member,
                      private connection::PushQueue::Receiver,
                      private net::LoopTask {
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
  // Redis, this makes `printf ... | nc` work.
  void OnEndOfInput(net::Connection& connection) override;
  void OnHangUp(net::Connection& connection, int64_t queued_ns) override;
  // Requests that arrived before a reset still run, as in Redis. A client causes a reset whenever
  // it closes its socket with an unread reply.
  void OnBroken(net::Connection&, const Status&) override { state_.NoteAbandoned(); }
  void OnClosed(net::Connection& connection, const Status& reason) override;
  // Moves the session to `target`: immediately if no batch is running, and otherwise after the
  // current pass.
  void OnMoveWanted(net::Connection& connection, net::Loop& target) override;

  // --- LoopState::Member ---
  uint64_t id() const override { return state_.id(); }
  void Resubmit() override;
  void OnMemoryTurn() override;
  // Enforces the idle timeout and the buffer limits.
  void Tick(int64_t now_ms) override;
  void CloseSoon(std::string_view reason) override;

 private:
  // --- the cycle of a batch ---
  void Pump(int64_t now_ns);
  void Submit(int64_t now_ns, bool again);
  void BeginPass(int64_t now_ns);
  void RunOnLoop() override;
  void LeavePause();
  void NoteLeaving(int64_t silence_ns, int64_t now_ns);
  void OnLeftUnread(int64_t waited_ns);
  void DeleteIfDone();

  // --- moving between loops ---
  bool StopBlocking();
  void LeaveHome();
  void Arrive();
  void SetHome(net::Loop& loop);

  // --- connection::PushQueue::Receiver ---
  net::Loop& loop() override { return state_.loop(); }
  bool uses_tls() const override { return state_.uses_tls(); }
  void OnPushes() override;
  void SendPushes(int64_t now_ms);

  // --- limits ---
  bool OverInputLimit();
  void AwaitReader(int64_t now_ns);
  void WatchInFlight();
  size_t UnsentBytes() const;
  bool OverOutputLimit(int64_t now_ms);
  void CloseOver(ClientLimit exceeded);
  void TurnAway();
  bool HasReceivedOutput();

  // --- CLIENT LIST and INFO ---
  bool FollowUser();
  void CountOutput(size_t bytes);
  void UpdateRecord();
  void UpdateUnsent();

  const SessionServices& services_;
  RequestPath& path_;
  net::Connection* connection_;  // Null after OnClosed.
  const std::shared_ptr<connection::ClientRecord> record_;
  // The LoopState of the loop that serves the connection. Invalid while the connection is moving
  // between loops. After the connection closes, it stays valid until the batch has returned.
  LoopState* home_;

  // While a batch is in flight, these two fields belong to the thread that owns the batch (see
  // batch.h).
  SessionState state_;
  ClientBatch batch_;

  UserMeter meter_;  // Follows the login while no batch is in flight.
  BatchTracer tracer_;
  BatchParser parser_;
  ClientBuffers buffers_;
  bool in_flight_ = false;  // The batch is paused, or not IDLE (batch.h).
  bool paused_ = false;     // CLIENT PAUSE has paused the batch.
  LoopState::WaitPosition pause_position_;
  bool move_wanted_ = false;  // The session moves to another loop after the pass.
  bool moving_ = false;       // The session is between two loops, and registered with neither.
  bool holds_loop_ = false;   // The closed session keeps its loop alive until the batch returns.
  int64_t last_active_ms_ = 0;
  int64_t input_wait_ns_ = 0;  // How long the batch has waited for memory before it was read.
  // The output that had not reached the client at the last tick. Unset after a new reply.
  std::optional<size_t> undelivered_bytes_;
  size_t reply_peak_ = 0;  // The largest total reply size of a single pass in the last few seconds.
  int64_t reply_peak_since_ms_ = 0;
};

}  // namespace kiwi::request

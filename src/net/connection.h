// A client's byte stream. A connection belongs to one loop at a time, and is used only on that
// loop's thread. It owns its descriptor, which lets it move to another loop (see
// docs/decisions/001-connection-owns-its-descriptor.md).
//
// Output is buffered, and the loop writes it at the end of its iteration.
// Whatever the socket does not accept is sent once it is writable again. A handler may call any
// method at any time, even inside its own callbacks, because a connection is destroyed only at the
// end of an iteration.
//
// With TLS, the handler sees only decrypted bytes, and each read delivers all complete records that
// have arrived.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>

#include "base/scheduler/priority.h"
#include "base/status.h"
#include "net/buffers.h"
#include "net/input_room.h"
#include "net/loop.h"
#include "net/socket.h"
#include "net/tls/session.h"

struct uv_timer_s;

namespace kiwi::net {

class Poller;

class Connection final : private LoopTask {
 public:
  // Called on the loop's thread. The handler must outlive the connection or remove itself.
  class Handler {
   public:
    virtual ~Handler() = default;
    // New bytes are in connection.input(). Called once per read. Bytes that the handler does not
    // consume stay there, and the next read appends to them.
    virtual void OnInput(Connection& connection) = 0;
    // Called when all output has been sent, but only if the socket had been full, or if the
    // connection is paused or reading ahead. The loop's end-of-iteration hook may already have run,
    // so a handler that queues more work here must wake the loop.
    virtual void OnDrained(Connection& connection) = 0;
    // The peer will send nothing more, but may still be reading if it has closed only its sending
    // side. A handler with unfinished replies can write them and then call CloseAfterFlush().
    virtual void OnEndOfInput(Connection& connection) {
      connection.Close(Status(StatusCode::kNetwork, "closed by the peer"));
    }
    // The peer has closed at least its sending side, after its input had waited `queued_ns` for
    // room (HoldInput). That input is still delivered in its turn. Called at most once. An end
    // that follows more input than the socket takes shows only once that input is read.
    virtual void OnHangUp(Connection& /*connection*/, int64_t /*queued_ns*/) {}
    // The socket has failed, as after a reset by the peer. If the handler leaves the connection
    // open, its output is discarded, and it gets the input that arrived before, and OnEndOfInput.
    virtual void OnBroken(Connection& connection, const Status& reason) {
      connection.Close(reason);
    }
    // Called when the loop pool wants to move the connection to `target`, which is guaranteed to
    // exist during this call. If the handler has unfinished work on another thread, it may decline,
    // and either call LoopPool::MoveToOtherLoop later or wait to be asked again.
    virtual void OnMoveWanted(Connection& connection, Loop& target) {
      connection.MoveTo(target, nullptr);
    }
    // The last callback: the peer closed the connection, an error occurred, or Close() was called.
    // The connection is destroyed after this call.
    virtual void OnClosed(Connection& connection, const Status& reason) = 0;
  };

  ~Connection() override;

  void SetHandler(Handler* handler) { handler_ = handler; }
  Handler* handler() { return handler_; }
  Loop& loop();
  InputBuffer& input() { return input_; }
  // Tells the connection how large input().data() must become for the handler to continue (see
  // RequestParser::bytes_wanted), so that it can reserve space for a large value. The buffer grows
  // only in proportion to the bytes received, so a client that announces a huge value without
  // sending it costs little memory.
  //
  // The hint lasts for one read; set it again in OnInput until the value is complete. 0 means
  // unknown. kReadAhead means that the handler ignores its input for now, and will Pull() it later.
  static constexpr size_t kReadAhead = static_cast<size_t>(-1);
  void SetReadHint(size_t bytes) { read_hint_ = bytes; }
  // Appends output, and never blocks. A large rvalue string is moved, and anything else is copied.
  void Write(std::string&& bytes);
  void Write(std::string_view bytes);
  void Write(const char* text) { Write(std::string_view(text)); }
  // Appends bytes that `owner` keeps alive. Only short strings are copied.
  void WriteShared(std::shared_ptr<const void> owner, std::string_view bytes);
  // Offers the output to the socket now, instead of at the end of the iteration. May call
  // OnDrained, so do not call it from there.
  void WriteNow();
  // Bytes that the socket has not accepted yet.
  size_t unsent_bytes() const { return output_.size(); }
  size_t own_unsent_bytes() const { return output_.own_size(); }  // Without those of WriteShared.
  // Adds the bytes that the socket still holds for the peer. Costs a system call.
  size_t UndeliveredBytes() const;
  // Stops delivering input. This costs a system call only if input arrives before ResumeReading.
  void PauseReading() { paused_ = true; }
  void ResumeReading();
  bool reading() const {
    return !paused_ && !queued() && !input_ended_ && !close_after_flush_ && !suspended();
  }
  // Says how many bytes of this connection's input the handler is working on. While a loop's
  // handlers hold LoopOptions::held_input_bytes_max, connections with more than a small request to
  // read are queued (input_room.h), and their bytes stay in the sockets. So do not hold input
  // during a wait of unbounded length. A move resets the number to 0.
  void HoldInput(size_t bytes);
  // Returns how long input has been queued since the last call. Call this for each complete
  // request, because until then the connection keeps its place in the queue.
  int64_t TakeQueuedNs() {
    if (!queued_) first_queued_ns_ = 0;
    return std::exchange(queued_ns_, 0);
  }
  bool hung_up() const { return hung_up_; }  // OnHangUp has been called.
  // Returns true while input waits in the socket, for the limit of HoldInput or for a turn.
  bool queued() const { return queued_ || awaits_turn_; }
  // A peer that closes only its sending side does so at once, so it is silent for less than this.
  static constexpr int64_t kHalfCloseNs = 75'000'000;
  // Returns how long no data had passed when the input ended, however late the loop has noticed
  // that. Call this in OnEndOfInput. `idle_ns` is the time since the handler last read or wrote.
  // Costs a system call.
  int64_t SilenceBeforeEndNs(int64_t idle_ns) const;
  // Sets the priority in whose turns the connection is read (Loop::SliceFrom). Initially Normal.
  void SetPriority(scheduler::Priority priority) { priority_ = priority; }
  scheduler::Priority priority() const { return priority_; }
  // Stops reading and sending for `ms` milliseconds; 0 does nothing. Afterwards, OnDrained is
  // called once all output has been sent.
  void Suspend(int64_t ms);
  bool suspended() const { return suspended_until_ns_ != 0; }
  // Stops reading, sends the pending output, and closes. Gives up after
  // LoopOptions::close_linger_ms if the peer does not read.
  void CloseAfterFlush();
  // Closes the connection, and drops pending and future output. OnClosed is called later in this
  // loop iteration. If Close is called more than once, the first `reason` is reported.
  void Close(Status reason);
  // Moves the connection to `loop` at the end of this iteration, without losing or reordering
  // bytes. `done`, which may be null, then runs on the new loop; the connection must not be used
  // before that. If the connection closes during the move, OnClosed is called instead, on whichever
  // loop owns the connection.
  void MoveTo(Loop& loop, std::function<void(Connection&)> done);
  // Keeps the connection on its loop for good: a LoopPool neither moves it nor counts it as load.
  // The loop leaves it out of its traffic counters, which are about clients.
  void Pin();

  int fd() const { return fd_; }
  const std::string& peer_address() const { return peer_.text; }  // "127.0.0.1:50312", "/path:0"
  const std::string& local_address() const { return local_.text; }
  bool uses_tls() const { return tls_ != nullptr; }
  bool is_unix() const { return local_.is_unix; }
  bool peer_is_loopback() const { return peer_.is_loopback; }
  PeerSource peer_source() const { return peer_.source; }
  // Makes the peer_ methods describe the client of a proxy. It counts as local only if the proxy
  // is local too.
  void SetProxiedClient(const Endpoint& client) {
    const bool local_proxy = std::exchange(peer_, client).is_loopback;
    peer_.is_loopback &= local_proxy;
  }
  void SetKeepAlive(int seconds);  // 0 disables keepalive probes.

 private:
  friend class Loop;
  friend struct Loop::Impl;
  friend Connection* AdoptDescriptor(Loop& loop, int fd, std::shared_ptr<tls::Session> tls);
  enum class State : uint8_t { kOpen, kMoving, kClosing };
  // A read that the loop has made for this connection. `result` is a SocketBatch::Result.
  struct BatchedRead {
    std::span<char> buffer;
    std::optional<ssize_t> result;
  };

  Connection(Loop::Impl& loop, int fd, std::shared_ptr<tls::Session> tls);  // owns fd

  // --- for the loop ---
  bool Attach();  // Adds the connection to loop_'s list and starts polling.
  bool open() const { return state_ == State::kOpen; }
  // Returns true if the next read may be part of a SocketBatch.
  bool MayBatchRead() const;
  // Reads the input that the last poll has reported. It begins with `batched`, unless that is null.
  void ReadReported(const BatchedRead* batched);
  // Returns the output if a SocketBatch may send it, and otherwise nothing.
  std::string_view BatchableOutput() const;
  void OnBatchSent(size_t bytes);
  void FlushDirty();
  // Destroys the connection if it is closing, or passes it to its new loop if it is moving.
  void LeaveLoop();
  void CloseIfLingering(int64_t now_ns);
  void EndQueueing();
  void TakeTurn();

  static void OnEvent(void* owner, int status, int events);
  void OnReadable();
  // Each returns true if it has put the connection into its list.
  bool AwaitTurn();
  bool AwaitRoom(InputRoom::Lane granted = InputRoom::kNoLane);
  void LeaveQueue();
  void NoteHangUp();
  // `granted` is the lane in which the connection has just had its turn.
  void ReadInput(const BatchedRead* batched = nullptr,
                 InputRoom::Lane granted = InputRoom::kNoLane);
  size_t Read(const BatchedRead* batched);
  void PrepareRead();
  // Reads once into input_, and returns what recv would.
  ssize_t Receive();
  ssize_t Receive(const BatchedRead& batched);
  void OnSocketError(int error);
  bool Flush();  // Returns false if an error has closed the connection.
  void OnFlushed();
  void StartSuspendTimer();
  void StopSuspendTimer();
  void EndSuspension();
  // True if the handler has stopped processing input until the output is sent.
  bool AwaitsDrain() const { return !reading() || read_hint_ == kReadAhead; }
  void UpdateWatch(bool stop_reading);
  void MarkDirty();
  void LeaveList();
  void FinishClose();
  void Depart();
  void RunOnLoop() override;  // Completes a move, on the new loop.

  Loop::Impl* loop_;
  int fd_;
  const std::shared_ptr<tls::Session> tls_;  // null without TLS
  State state_ = State::kOpen;
  bool pinned_ = false;
  bool paused_ = false;
  bool reported_ = false;     // The connection is in Loop::Impl::readable.
  bool queued_ = false;       // The connection waits in Loop::Impl::room.
  bool awaits_turn_ = false;  // The connection is in Loop::Impl::turns.
  scheduler::Priority priority_ = scheduler::Priority::kNormal;
  InputRoom::Lane queued_lane_ = 0;
  InputRoom::Lane held_lane_ = 0;
  bool hung_up_ = false;
  bool input_ended_ = false;
  bool broken_ = false;  // The socket has failed, and only its remaining input is of use.
  bool close_after_flush_ = false;
  bool dirty_ = false;               // The connection is in Loop::Impl::dirty.
  bool backlogged_ = false;          // The socket is full, and is polled for writability.
  bool sends_large_values_ = false;  // The next read into the slab is kept short.
  Handler* handler_ = nullptr;
  Poller* poller_ = nullptr;
  size_t index_ = 0;  // The index in Loop::Impl::connections.
  InputBuffer input_;
  size_t read_hint_ = 0;
  size_t held_input_ = 0;
  OutputQueue output_;
  Status close_reason_;
  int64_t readable_ns_ = 0;      // When the loop noticed the latest input.
  int64_t first_queued_ns_ = 0;  // Decides the place in the queue. 0 if the request has not waited.
  int64_t last_queued_ns_ = 0;
  int64_t queued_ns_ = 0;  // The sum of the request's waits that have ended.
  int64_t linger_until_ns_ = 0;
  int64_t suspended_until_ns_ = 0;
  uv_timer_s* suspend_timer_ = nullptr;  // Owned by libuv until its close callback.
  Loop::Impl* move_target_ = nullptr;
  std::function<void(Connection&)> move_done_;
  Endpoint peer_;
  Endpoint local_;
};

// Gives a connected, non-blocking descriptor to a loop, which then owns it. Loop thread only.
// Returns null and closes the descriptor if the loop cannot poll it or is stopping. `tls` is the
// descriptor's session after its handshake, if it has one.
Connection* AdoptDescriptor(Loop& loop, int fd, std::shared_ptr<tls::Session> tls = nullptr);
// Shuts down the sending side and discards pending input. Closing a socket with unread input would
// reset the connection, and the peer could lose the last reply.
void EndOutput(int fd);
// Sends as much of `last_word` as the socket accepts without blocking, and then closes the
// descriptor. May be called from any thread.
void CloseDescriptor(int fd, std::string_view last_word);

}  // namespace kiwi::net

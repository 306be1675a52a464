#include "net/connection.h"

#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <utility>

#include "base/clock.h"
#include "net/loop_impl.h"

namespace kiwi::net {
namespace {

// A large value gets up to kFreeRoom bytes of buffer as soon as it is announced. Beyond that, the
// buffer grows with the bytes received, so a client cannot reserve 512 MB merely by announcing it.
constexpr size_t kFreeRoom = 1 << 20;
constexpr size_t kRoomPerByteHeld = 7;
// The block of a large value has this much room for what follows it, such as the options of SET.
constexpr size_t kRoomAfterValue = 256;
// Limits the size of one read, so that a single connection cannot starve the others.
constexpr size_t kMaxReadBytes = 1 << 20;
constexpr size_t kPinnedReadsMax = 8;
// This much input is never queued, so that simple reads, health checks and SCRIPT KILL pass a burst
// of writes.
constexpr int kSmallInputBytes = 1024;
constexpr int kMaxDiscards = 16;

// Returns true if the peer of a Unix socket has closed both directions. TCP cannot tell.
bool HasHungUp(int fd) {
  pollfd entry = {.fd = fd, .events = 0, .revents = 0};
  return ::poll(&entry, 1, 0) == 1 && (entry.revents & POLLHUP) != 0;
}

}  // namespace

void EndOutput(int fd) {
  ::shutdown(fd, SHUT_WR);
  char sink[4096];
  for (int i = 0; i < kMaxDiscards && ::recv(fd, sink, sizeof sink, MSG_DONTWAIT) > 0; ++i) {
  }
}

void CloseDescriptor(int fd, std::string_view last_word) {
  (void)!::send(fd, last_word.data(), last_word.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
  EndOutput(fd);
  ::close(fd);
}

Connection* AdoptDescriptor(Loop& loop, int fd, std::shared_ptr<tls::Session> tls) {
  auto connection = std::unique_ptr<Connection>(new Connection(loop.impl(), fd, std::move(tls)));
  if (!connection->Attach()) return nullptr;
  loop.impl().connection_count.fetch_add(1, std::memory_order_relaxed);
  return connection.release();  // The loop owns it until LeaveLoop.
}

Connection::Connection(Loop::Impl& loop, int fd, std::shared_ptr<tls::Session> tls)
    : loop_(&loop),
      fd_(fd),
      tls_(std::move(tls)),
      peer_(PeerEndpoint(fd)),
      local_(LocalEndpoint(fd)) {}

Connection::~Connection() {
  if (fd_ >= 0) ::close(fd_);
}

Loop& Connection::loop() { return *loop_->loop; }

bool Connection::Attach() {
  poller_ = Poller::Open(*loop_, fd_, this, &Connection::OnEvent);
  if (poller_ == nullptr) return false;
  index_ = loop_->connections.size();
  loop_->connections.push_back(this);
  if (close_after_flush_) ++loop_->lingering;
  if (suspended()) StartSuspendTimer();
  UpdateWatch(/*stop_reading=*/!reading());
  return true;
}

// --- input ---

void Connection::OnEvent(void* owner, int status, int events) {
  auto* self = static_cast<Connection*>(owner);
  if (self->state_ != State::kOpen) return;
  if (status < 0 || (events & UV_DISCONNECT) != 0) self->NoteHangUp();
  if (status < 0) {
    int error = 0;
    socklen_t length = sizeof error;
    getsockopt(self->fd_, SOL_SOCKET, SO_ERROR, &error, &length);
    self->OnSocketError(error != 0 ? error : ECONNRESET);
    if (self->state_ != State::kOpen) return;
    self->UpdateWatch(/*stop_reading=*/false);  // libuv stops polling after an error.
    events = UV_READABLE | (self->backlogged_ ? UV_WRITABLE : 0);
  }
  if ((events & UV_WRITABLE) != 0 && self->Flush()) self->OnFlushed();
  if ((events & UV_READABLE) != 0 && self->state_ == State::kOpen) self->OnReadable();
}

// A connection that is paused or waits for a turn stays in the poll set at first, because usually
// it is read again before the next poll. A second report of its input ends the polling of a paused
// one. One that waits is likely to wait again, so it is edge-triggered for as long as it is sliced.
void Connection::OnReadable() {
  if (awaits_turn_ && poller_->UseEdgeTrigger()) return;
  if (!reading()) return UpdateWatch(/*stop_reading=*/true);
  readable_ns_ = loop_->woke_ns.load(std::memory_order_relaxed);
  if (pinned_) return ReadInput();
  if (reported_ || AwaitTurn()) return;
  poller_->UseLevelTrigger();
  reported_ = true;
  loop_->readable.push_back(this);
  // Do not wait for the end of the poll. After 1,024 events, libuv polls again, up to 48 times, and
  // the kernel would report all unread sockets each time.
  if (loop_->readable.size() == SocketBatch::kOperationsMax) loop_->ReadReadable();
}

// PrepareRead then chooses the slab, which has room for all that the batch reads.
bool Connection::MayBatchRead() const {
  return open() && reading() && tls_ == nullptr && input_.size() == 0 && !input_.has_ahead() &&
         read_hint_ < kSlabCarryMax && !sends_large_values_;
}

// Bytes that have left the socket are delivered even if another connection's handler has paused or
// moved this one since.
void Connection::ReadReported(const BatchedRead* batched) {
  reported_ = false;
  if (batched != nullptr ? state_ != State::kClosing : open() && reading() && !AwaitRoom())
    ReadInput(batched);
}

bool Connection::AwaitTurn() {
  if (priority_ < loop_->sliced_from) return false;
  loop_->turns[static_cast<size_t>(priority_)].push_back(this);
  return awaits_turn_ = true;
}

bool Connection::AwaitRoom(InputRoom::Lane granted) {
  InputRoom& room = loop_->room;
  if (!room.crowded()) return false;
  int arrived = 0;
  if (::ioctl(fd_, FIONREAD, &arrived) != 0 || arrived <= kSmallInputBytes) return false;
  const size_t announced = read_hint_ == kReadAhead ? 0 : read_hint_;
  const InputRoom::Lane lane = InputRoom::LaneOf(
      priority_, std::max(input_.size() + static_cast<size_t>(arrived), announced));
  if (lane == granted || room.Passes(lane)) return false;
  last_queued_ns_ = SystemClock().MonotonicNs();
  if (first_queued_ns_ == 0) first_queued_ns_ = last_queued_ns_;
  room.Add(lane, {first_queued_ns_, this});
  queued_lane_ = lane;
  queued_ = true;
  UpdateWatch(/*stop_reading=*/true);
  return true;
}

void Connection::LeaveQueue() {
  if (!std::exchange(queued_, false)) return;
  loop_->room.Remove(queued_lane_, {first_queued_ns_, this});
  queued_ns_ += SystemClock().MonotonicNs() - last_queued_ns_;
}

void Connection::NoteHangUp() {
  if (!queued_ || std::exchange(hung_up_, true)) return;
  UpdateWatch(/*stop_reading=*/true);
  if (handler_ != nullptr)
    handler_->OnHangUp(*this, queued_ns_ + SystemClock().MonotonicNs() - last_queued_ns_);
}

void Connection::TakeTurn() {
  awaits_turn_ = false;
  if (!open() || !reading() || AwaitRoom()) return poller_->UseLevelTrigger();
  UpdateWatch(/*stop_reading=*/false);
  ReadInput();
  // The peer may have left meanwhile. The handler must learn that before it runs the requests.
  if (loop_->woke_ns.load(std::memory_order_relaxed) - readable_ns_ > kHalfCloseNs && open() &&
      reading() && !loop_->room.crowded())
    ReadInput();
}

// Does not wait for a turn, because other connections would have taken the room by then.
void Connection::EndQueueing() {
  LeaveQueue();
  if (!open()) return;
  UpdateWatch(/*stop_reading=*/false);
  if (reading()) ReadInput(nullptr, queued_lane_);
}

void Connection::HoldInput(size_t bytes) {
  loop_->room.Release(held_lane_, std::exchange(held_input_, 0));
  if (bytes == 0) return;
  held_lane_ = InputRoom::LaneOf(priority_, bytes);
  held_input_ = loop_->room.Hold(held_lane_, bytes);
}

void Connection::ReadInput(const BatchedRead* batched, InputRoom::Lane granted) {
  const size_t chunk = loop_->options.read_chunk_bytes;
  for (size_t total = 0;;) {
    const size_t bytes = Read(std::exchange(batched, nullptr));
    total += bytes;
    // A pinned connection carries the traffic of many clients, so it gets several reads. Any other
    // finishes a begun request, since the input of incomplete ones is not limited.
    const bool incomplete =
        held_input_ == 0 && read_hint_ != kReadAhead && read_hint_ > input_.size();
    const bool more = pinned_ ? bytes >= chunk && total < kPinnedReadsMax * chunk
                              : incomplete && bytes >= kSlabCarryMax && total < kMaxReadBytes;
    if (!more || !open() || !reading()) return;
    // The request may be larger than its first bytes have shown.
    if (!pinned_ && AwaitRoom(granted)) return;
  }
}

// Reads once, and returns the number of bytes that the handler has got.
size_t Connection::Read(const BatchedRead* batched) {
  PrepareRead();
  const ssize_t n = batched != nullptr ? Receive(*batched) : Receive();
  if (n > 0) {
    const auto bytes = static_cast<size_t>(n);
    if (input_.in(loop_->slab)) {
      loop_->slab_used = input_.end_offset();
      // The short read was too short. If a large value is the reason, PrepareRead will notice.
      if (input_.room() == 0) sends_large_values_ = false;
    }
    read_hint_ = 0;
    if (!pinned_) {
      Count(loop_->counters.reads);
      Count(loop_->counters.bytes_in, bytes);
    }
    if (handler_ != nullptr) handler_->OnInput(*this);
    input_.Park(loop_->slab);
    return bytes;
  }
  const int error = errno;
  input_.Park(loop_->slab);
  if (n < 0) {
    if (error == EAGAIN || error == EWOULDBLOCK || error == EINTR) return 0;
    OnSocketError(error);  // The kernel reports an error only after the last byte.
    if (state_ == State::kClosing) return 0;
  }
  input_ended_ = true;
  UpdateWatch(/*stop_reading=*/true);
  if (handler_ != nullptr) {
    handler_->OnEndOfInput(*this);
  } else {
    Close(Status(StatusCode::kNetwork, "closed by the peer"));
  }
  return 0;
}

// The kernel knows when the last data and the FIN, which is also an ACK, have arrived. It notes no
// time for a reset, and counts the closing alert of TLS as data.
int64_t Connection::SilenceBeforeEndNs(int64_t idle_ns) const {
  if (is_unix()) {
    const int64_t turn_ns = loop_->woke_ns.load(std::memory_order_relaxed) - readable_ns_;
    return HasHungUp(fd_) ? std::max(idle_ns, turn_ns) : 0;
  }
  tcp_info info = {};
  socklen_t length = sizeof info;
  if (::getsockopt(fd_, IPPROTO_TCP, TCP_INFO, &info, &length) != 0) return 0;
  const int64_t since_input_ns = std::max<int64_t>(idle_ns, info.tcpi_last_data_recv * kNsPerMs);
  const int64_t since_end_ns = broken_ ? 0 : info.tcpi_last_ack_recv * kNsPerMs;
  return std::min<int64_t>(since_input_ns, info.tcpi_last_data_sent * kNsPerMs) - since_end_ns;
}

ssize_t Connection::Receive() {
  const size_t room = std::min(input_.room(), kMaxReadBytes);
  ssize_t n =
      tls_ != nullptr ? tls_->Read(input_.tail(), room) : ::recv(fd_, input_.tail(), room, 0);
  poller_->OnRead(/*emptied=*/tls_ == nullptr && std::cmp_less(n, room));
  if (n <= 0) return n;
  input_.Commit(static_cast<size_t>(n));
  // Bytes buffered in the TLS session trigger no event, so read them now.
  while (tls_ != nullptr && tls_->HasBuffered()) {
    if (size_t unused = 0; input_.has_ahead()) {
      input_.ReserveAhead();
    } else {
      input_.Reserve(tls::kBufferedBytesMax, &unused);
    }
    const size_t more = tls_->ReadBuffered(input_.tail(), input_.room());
    input_.Commit(more);
    n += static_cast<ssize_t>(more);
  }
  return n;
}

ssize_t Connection::Receive(const BatchedRead& batched) {
  const ssize_t n = batched.result.value_or(0);
  if (n <= 0) {
    errno = static_cast<int>(-n);
    return n < 0 ? -1 : 0;
  }
  const auto bytes = static_cast<size_t>(n);
  KIWI_CHECK(bytes <= input_.room(), "a batched read fits into the input buffer");
  std::memcpy(input_.tail(), batched.buffer.data(), bytes);
  input_.Commit(bytes);
  // A pipeline that is cut here would become two batches. The next poll reports an end of input.
  const bool reads_rest = bytes == batched.buffer.size() && !loop_->room.crowded();
  return reads_rest ? n + std::max<ssize_t>(0, Receive()) : n;
}

// Points input_ at the memory to read into: the loop's slab, or a private block for a large value.
void Connection::PrepareRead() {
  if (read_hint_ == kReadAhead || input_.has_ahead()) return input_.ReserveAhead();
  const size_t held = input_.data().size();
  const size_t missing = read_hint_ > held ? read_hint_ - held : 0;
  const size_t chunk = std::max(loop_->options.read_chunk_bytes, 4 * kSlabCarryMax);
  size_t room = 0;
  if (held <= chunk && missing >= kSlabCarryMax && read_hint_ > chunk && read_hint_ <= kFreeRoom) {
    // A request with one large value gets a block that just fits, so that the handler can keep it.
    // Bytes that reach the slab must be copied to that block, so read few of them next time. TLS
    // delivers whole records anyway.
    sends_large_values_ = tls_ == nullptr;
    if (input_.own_room() < missing) input_.Reserve(missing + kRoomAfterValue, &room);
    return;
  }
  if (held <= kSlabCarryMax && missing <= chunk) {
    InputBlock& slab = loop_->slab;
    if (!slab.shared()) {
      // No connection references the slab's old contents, so reuse it from the start.
      loop_->slab_used = 0;
    } else if (slab.capacity() - loop_->slab_used < held + chunk) {
      slab = InputBlock::Allocate(slab.capacity());
      loop_->slab_used = 0;
    }
    room = sends_large_values_ ? kSlabCarryMax : chunk;
    input_.MoveToSlab(slab, loop_->slab_used, loop_->slab_used + held + room);
    return;
  }
  // Use up the space that an earlier hint reserved, because growing on every read would copy the
  // buffer each time.
  if (input_.own_room() >= (missing > 0 ? std::min(missing, chunk) : chunk)) return;
  const size_t wanted =
      missing > 0 ? std::clamp(missing, chunk, std::max(kFreeRoom, kRoomPerByteHeld * held))
                  : std::max(chunk, held);
  input_.Reserve(wanted, &room);
}

void Connection::ResumeReading() {
  paused_ = false;
  if (state_ == State::kOpen && reading()) UpdateWatch(/*stop_reading=*/false);
}

void Connection::UpdateWatch(bool stop_reading) {
  const bool read = stop_reading ? false : (reading() || (poller_->watched() & UV_READABLE));
  poller_->Watch((read ? UV_READABLE : 0) | (queued_ && !hung_up_ ? UV_DISCONNECT : 0) |
                 (backlogged_ && !suspended() ? UV_WRITABLE : 0));
}

// --- output ---

void Connection::Write(std::string&& bytes) {
  if (state_ != State::kOpen) return;
  output_.Append(std::move(bytes), loop_->arena);
  MarkDirty();
}

void Connection::Write(std::string_view bytes) {
  if (state_ != State::kOpen) return;
  output_.Append(bytes, loop_->arena);
  MarkDirty();
}

void Connection::WriteShared(std::shared_ptr<const void> owner, std::string_view bytes) {
  if (state_ != State::kOpen) return;
  output_.AppendShared(std::move(owner), bytes, loop_->arena);
  MarkDirty();
}

size_t Connection::UndeliveredBytes() const {
  int in_socket = 0;
  (void)::ioctl(fd_, SIOCOUTQ, &in_socket);
  return output_.size() + static_cast<size_t>(in_socket);
}

void Connection::MarkDirty() {
  if (dirty_ || backlogged_) return;  // OnEvent flushes once the socket is writable.
  dirty_ = true;
  loop_->dirty.push_back(this);
}

void Connection::WriteNow() {
  if (!dirty_) return;
  std::erase(loop_->dirty, this);
  FlushDirty();
  if (loop_->dirty.empty()) loop_->arena.Reset();
}

std::string_view Connection::BatchableOutput() const {
  return open() && tls_ == nullptr && !suspended() && !pinned_ ? output_.OnlyPiece()
                                                               : std::string_view();
}

void Connection::OnBatchSent(size_t bytes) {
  output_.Drop(bytes);
  Count(loop_->counters.bytes_out, bytes);
}

void Connection::FlushDirty() {
  dirty_ = false;
  if (state_ == State::kClosing) {
    output_.Clear();
  } else if (Flush()) {
    OnFlushed();
  }
}

bool Connection::Flush() {
  if (suspended()) {
    output_.Block();
    return true;
  }
  const size_t before = output_.size();
  const OutputQueue::FlushResult result = output_.Flush(fd_, tls_.get());
  if (result == OutputQueue::FlushResult::kError) {
    const int error = errno;
    output_.Clear();
    OnSocketError(error);
    return state_ != State::kClosing;
  }
  if (!pinned_) {
    Count(loop_->counters.flushes);
    Count(loop_->counters.bytes_out, before - output_.size());
  }
  return true;
}

void Connection::OnFlushed() {
  const bool had_backlog = backlogged_;
  backlogged_ = output_.size() > 0;
  if (had_backlog != backlogged_ && state_ == State::kOpen) UpdateWatch(/*stop_reading=*/false);
  if (backlogged_) return;
  if (close_after_flush_) {
    Close(Status(StatusCode::kNetwork, "closed by the server"));
  } else if ((had_backlog || AwaitsDrain()) && handler_ != nullptr) {
    // AwaitsDrain() covers a handler that paused because of a large reply. It needs this call even
    // if the socket accepted the whole reply in one write.
    handler_->OnDrained(*this);
  }
}

// --- suspension ---

void Connection::Suspend(int64_t ms) {
  if (ms == 0 || state_ != State::kOpen) return;
  suspended_until_ns_ = SystemClock().MonotonicNs() + ms * 1'000'000;
  StartSuspendTimer();
  UpdateWatch(/*stop_reading=*/true);
}

void Connection::StartSuspendTimer() {
  StopSuspendTimer();
  suspend_timer_ = std::make_unique<uv_timer_t>().release();
  suspend_timer_->data = this;
  uv_timer_init(&loop_->uv, suspend_timer_);
  const int64_t left_ns = std::max<int64_t>(0, suspended_until_ns_ - SystemClock().MonotonicNs());
  uv_timer_start(
      suspend_timer_,
      [](uv_timer_t* timer) { static_cast<Connection*>(timer->data)->EndSuspension(); },
      static_cast<uint64_t>(left_ns / 1'000'000 + 1), 0);
}

void Connection::StopSuspendTimer() {
  if (suspend_timer_ == nullptr) return;
  uv_close(reinterpret_cast<uv_handle_t*>(std::exchange(suspend_timer_, nullptr)),
           [](uv_handle_t* handle) {
             const std::unique_ptr<uv_timer_t> done(reinterpret_cast<uv_timer_t*>(handle));
           });
}

void Connection::EndSuspension() {
  StopSuspendTimer();
  if (state_ != State::kOpen) return;  // A moving connection gets a new timer when it arrives.
  suspended_until_ns_ = 0;
  output_.Block();
  // Pretend that there is a backlog, so that the next event sends the output and calls OnDrained,
  // even if there is no output.
  backlogged_ = true;
  UpdateWatch(/*stop_reading=*/false);
}

// --- closing ---

void Connection::CloseAfterFlush() {
  if (state_ != State::kOpen || close_after_flush_) return;
  close_after_flush_ = true;
  ++loop_->lingering;
  linger_until_ns_ = SystemClock().MonotonicNs() + loop_->options.close_linger_ms * 1'000'000;
  if (output_.size() == 0) Close(Status(StatusCode::kNetwork, "closed by the server"));
}

void Connection::CloseIfLingering(int64_t now_ns) {
  if (close_after_flush_ && now_ns >= linger_until_ns_) {
    Close(Status(StatusCode::kNetwork, "the peer did not read its last replies"));
  }
}

void Connection::OnSocketError(int error) {
  const bool in_tls = tls_ != nullptr && !tls_->error().empty();
  const Status reason(StatusCode::kNetwork,
                      "the connection broke: " + (in_tls ? tls_->error() : std::strerror(error)));
  if (in_tls || handler_ == nullptr) return Close(reason);
  if (std::exchange(broken_, true)) return;
  // Whatever the error was, the input must come to an end, and all further output must fail.
  ::shutdown(fd_, SHUT_RDWR);
  handler_->OnBroken(*this, reason);
}

void Connection::Close(Status reason) {
  if (state_ == State::kClosing) return;
  // A connection that is moving was already added to `leaving` by MoveTo.
  if (state_ == State::kOpen) loop_->leaving.push_back(this);
  state_ = State::kClosing;
  close_reason_ = std::move(reason);
}

void Connection::LeaveLoop() {
  if (dirty_) {
    std::erase(loop_->dirty, this);
    dirty_ = false;
  }
  if (state_ == State::kMoving && Flush()) {
    backlogged_ = output_.size() > 0;
    Depart();
  } else {
    FinishClose();
  }
}

void Connection::LeaveList() {
  if (close_after_flush_) --loop_->lingering;
  LeaveQueue();
  if (std::exchange(awaits_turn_, false)) {
    for (std::deque<Connection*>& waiting : loop_->turns) std::erase(waiting, this);
  }
  HoldInput(0);
  StopSuspendTimer();
  poller_->Close();
  poller_ = nullptr;
  Connection* last = loop_->connections.back();
  last->index_ = index_;
  loop_->connections[index_] = last;
  loop_->connections.pop_back();
}

void Connection::FinishClose() {
  const std::unique_ptr<Connection> self(this);
  if (poller_ != nullptr) LeaveList();
  if (tls_ != nullptr) tls_->Shutdown();
  if (close_after_flush_) EndOutput(fd_);
  ::close(std::exchange(fd_, -1));
  if (handler_ != nullptr) handler_->OnClosed(*this, close_reason_);
  // Decrement the connection count only after OnClosed. Otherwise the pool could remove this loop
  // before the handler has had a chance to call Loop::Hold.
  if (!pinned_) loop_->connection_count.fetch_sub(1, std::memory_order_release);
  // The connection was closed during a move; undo MoveTo's increment.
  if (move_target_ != nullptr) {
    move_target_->connection_count.fetch_sub(1, std::memory_order_release);
  }
}

// --- moving ---

void Connection::MoveTo(Loop& loop, std::function<void(Connection&)> done) {
  if (state_ != State::kOpen) return;  // The handler gets OnClosed instead of `done`.
  state_ = State::kMoving;
  move_target_ = &loop.impl();
  // Count the connection on the target loop right away, so that the pool does not consider that
  // loop empty and remove it.
  move_target_->connection_count.fetch_add(1, std::memory_order_relaxed);
  move_done_ = std::move(done);
  loop_->leaving.push_back(this);
}

void Connection::Pin() {
  pinned_ = true;
  loop_->connection_count.fetch_sub(1, std::memory_order_release);
}

void Connection::Depart() {
  Loop::Impl* source = loop_;
  LeaveList();
  loop_ = std::exchange(move_target_, nullptr);
  // Once posted, `this` may be destroyed by the target loop at any time.
  if (loop_->loop->Post(this)) {
    source->connection_count.fetch_sub(1, std::memory_order_release);
    return;
  }
  loop_->connection_count.fetch_sub(1, std::memory_order_relaxed);
  loop_ = source;
  state_ = State::kClosing;
  close_reason_ = Status(StatusCode::kAborted, "moved to a loop that has stopped");
  FinishClose();
}

void Connection::RunOnLoop() {
  state_ = State::kOpen;
  if (!Attach()) {
    Close(Status(StatusCode::kNetwork, "the new loop cannot watch the socket for events"));
    return;
  }
  const auto done = std::exchange(move_done_, nullptr);
  if (done) done(*this);
}

void Connection::SetKeepAlive(int seconds) {
  if (is_unix()) return;
  const int on = seconds > 0 ? 1 : 0;
  setsockopt(fd_, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
  if (on == 0) return;
  // Send the first keepalive probe after `seconds` of silence. Drop the connection after three
  // unanswered probes, which takes about another `seconds`.
  const int interval = std::max(1, seconds / 3);
  const int probes = 3;
  setsockopt(fd_, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof seconds);
  setsockopt(fd_, IPPROTO_TCP, TCP_KEEPINTVL, &interval, sizeof interval);
  setsockopt(fd_, IPPROTO_TCP, TCP_KEEPCNT, &probes, sizeof probes);
}

}  // namespace kiwi::net

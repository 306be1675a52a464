#include "net/connector.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <memory>
#include <utility>
#include <vector>

#include "net/loop_impl.h"

namespace kiwi::net {
namespace {

// One connection attempt. It owns itself, and is deleted by its timer's close callback.
class Attempt {
 public:
  Attempt(Loop& loop, const std::string& host, int port, std::function<void(ConnectResult)> done)
      : loop_(loop.impl()),
        where_("cannot connect to " + host + " port " + std::to_string(port)),
        done_(std::move(done)) {}

  void Begin(Resolver& resolver, const std::string& host, int port, int64_t timeout_ms) {
    loop_.stop_hooks[this] = [this] { Fail(ConnectFailure::kAborted, "the loop stops"); };
    uv_timer_init(&loop_.uv, &timer_);
    timer_.data = this;
    // Capturing `this` is safe. The attempt can end before the posted task runs only if the loop is
    // stopping. A stopping loop rejects new tasks before it closes the timer, and only the timer's
    // close callback deletes the attempt.
    resolver.Resolve(host, [this, loop = loop_.loop, port,
                            timeout_ms](const Result<HostAddresses>& found) {
      loop->PostFunction([this, found, port, timeout_ms] { OnResolved(found, port, timeout_ms); });
    });
  }

 private:
  void OnResolved(const Result<HostAddresses>& found, int port, int64_t timeout_ms) {
    if (!done_) return;
    if (port < 1 || port > 65535) return Fail(ConnectFailure::kUnreachable, "no such port");
    if (!found.ok())
      return Fail(ConnectFailure::kUnreachable, std::string(found.status().message()));
    for (const std::string& text : *found) {
      if (const auto address = ParseSocketAddress(text, port)) addresses_.push_back(*address);
    }
    uv_timer_start(
        &timer_,
        [](uv_timer_t* t) {
          static_cast<Attempt*>(t->data)->Fail(ConnectFailure::kTimeout, "no answer in time");
        },
        static_cast<uint64_t>(std::max<int64_t>(1, timeout_ms)), 0);
    TryNext();
  }

  void TryNext() {
    CloseSocket();
    if (next_ == addresses_.size()) return FailBy(last_error_);
    const SocketAddress& address = addresses_[next_++];
    fd_ = ::socket(address.storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd_ < 0) return TryAfter(errno);
    const int on = 1;
    setsockopt(fd_, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (::connect(fd_, reinterpret_cast<const sockaddr*>(&address.storage), address.length) != 0 &&
        errno != EINPROGRESS) {
      return TryAfter(errno);
    }
    poller_ = Poller::Open(
        loop_, fd_, this, [](void* self, int, int) { static_cast<Attempt*>(self)->OnConnected(); });
    if (poller_ == nullptr) return TryAfter(EMFILE);
    poller_->Watch(UV_WRITABLE);
  }

  void TryAfter(int error) {
    last_error_ = error;
    TryNext();
  }

  void OnConnected() {
    int error = 0;
    socklen_t length = sizeof error;
    getsockopt(fd_, SOL_SOCKET, SO_ERROR, &error, &length);
    if (error != 0) return TryAfter(error);
    poller_->Close();
    poller_ = nullptr;
    Finish({std::exchange(fd_, -1), ConnectFailure::kNone, Status::Ok()});
  }

  void FailBy(int error) {
    const ConnectFailure failure = error == ECONNREFUSED ? ConnectFailure::kRefused
                                   : error == ETIMEDOUT  ? ConnectFailure::kTimeout
                                                         : ConnectFailure::kUnreachable;
    Fail(failure, std::strerror(error));
  }
  void Fail(ConnectFailure failure, const std::string& why) {
    Finish({-1, failure, Status(StatusCode::kNetwork, where_ + ": " + why)});
  }

  void Finish(ConnectResult result) {
    if (!done_) return;
    loop_.stop_hooks.erase(this);
    CloseSocket();
    uv_close(reinterpret_cast<uv_handle_t*>(&timer_), [](uv_handle_t* handle) {
      const std::unique_ptr<Attempt> self(static_cast<Attempt*>(handle->data));
    });
    std::exchange(done_, nullptr)(std::move(result));
  }

  void CloseSocket() {
    if (poller_ != nullptr) std::exchange(poller_, nullptr)->Close();
    if (fd_ >= 0) ::close(std::exchange(fd_, -1));
  }

  Loop::Impl& loop_;
  const std::string where_;
  std::function<void(ConnectResult)> done_;  // null once called
  uv_timer_t timer_;
  std::vector<SocketAddress> addresses_;
  size_t next_ = 0;
  int last_error_ = EHOSTUNREACH;
  int fd_ = -1;
  Poller* poller_ = nullptr;
};

}  // namespace

void ConnectTcp(Loop& loop, Resolver& resolver, const std::string& host, int port,
                int64_t timeout_ms, std::function<void(ConnectResult)> done) {
  auto attempt = std::make_unique<Attempt>(loop, host, port, std::move(done));
  attempt.release()->Begin(resolver, host, port, timeout_ms);
}

}  // namespace kiwi::net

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
#include <set>
#include <utility>
#include <vector>

#include "net/loop_impl.h"

namespace kiwi::net {
namespace {

class Attempt;

// The attempts that compete to open one connection.
struct Race {
  std::function<void(ConnectResult)> done;  // null once called
  int running = 0;
  Attempt* delayed = nullptr;  // The fallback, until it begins.
  std::set<std::string> addresses;
  ConnectResult failure;
};

// One connection attempt. It owns itself, and is deleted by its timer's close callback.
class Attempt {
 public:
  Attempt(Loop& loop, Resolver& resolver, std::string host, int port, int64_t timeout_ms,
          std::shared_ptr<Race> race)
      : loop_(loop.impl()),
        resolver_(resolver),
        host_(std::move(host)),
        port_(port),
        timeout_ms_(timeout_ms),
        race_(std::move(race)) {
    ++race_->running;
    loop_.stop_hooks[this] = [this] { Fail(ConnectFailure::kAborted, "the loop stops"); };
    uv_timer_init(&loop_.uv, &timer_);
    timer_.data = this;
  }

  void Begin() {
    race_->delayed = nullptr;
    uv_timer_stop(&timer_);
    // Capturing `this` is safe. The attempt can end before the posted task runs only if the loop is
    // stopping. A stopping loop rejects new tasks before it closes the timer, and only the timer's
    // close callback deletes the attempt.
    resolver_.Resolve(host_, [this, loop = loop_.loop](const Result<HostAddresses>& found) {
      loop->PostFunction([this, found] { OnResolved(found); });
    });
  }

  void BeginAsFallback() {
    is_fallback_ = true;
    race_->delayed = this;
    uv_timer_start(
        &timer_, [](uv_timer_t* t) { static_cast<Attempt*>(t->data)->Begin(); }, kFallbackDelayMs,
        0);
  }

 private:
  void OnResolved(const Result<HostAddresses>& found) {
    if (!race_) return;
    if (!race_->done) return Fail(ConnectFailure::kAborted, "another address has answered");
    if (port_ < 1 || port_ > 65535) return Fail(ConnectFailure::kUnreachable, "no such port");
    if (!found.ok())
      return Fail(ConnectFailure::kUnreachable, std::string(found.status().message()));
    for (const std::string& text : *found) {
      if (!race_->addresses.insert(text).second) continue;
      if (const auto address = ParseSocketAddress(text, port_)) addresses_.push_back(*address);
    }
    uv_timer_start(
        &timer_,
        [](uv_timer_t* t) {
          static_cast<Attempt*>(t->data)->Fail(ConnectFailure::kTimeout, "no answer in time");
        },
        static_cast<uint64_t>(std::max<int64_t>(1, timeout_ms_)), 0);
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
    Finish({-1, failure,
            Status(StatusCode::kNetwork,
                   "cannot connect to " + host_ + " port " + std::to_string(port_) + ": " + why)});
  }

  void Finish(ConnectResult result) {
    const std::shared_ptr<Race> race = std::exchange(race_, nullptr);
    if (!race) return;
    loop_.stop_hooks.erase(this);
    CloseSocket();
    uv_close(reinterpret_cast<uv_handle_t*>(&timer_), [](uv_handle_t* handle) {
      const std::unique_ptr<Attempt> self(static_cast<Attempt*>(handle->data));
    });
    --race->running;
    Attempt* const delayed = std::exchange(race->delayed, nullptr);
    if (!race->done) {
      if (result.fd >= 0) ::close(result.fd);
    } else if (result.fd >= 0 || result.failure == ConnectFailure::kAborted) {
      std::exchange(race->done, nullptr)(std::move(result));
    } else {
      if (!is_fallback_) race->failure = std::move(result);
      if (delayed != nullptr) delayed->Begin();
      if (race->running == 0) std::exchange(race->done, nullptr)(race->failure);
    }
  }

  void CloseSocket() {
    if (poller_ != nullptr) std::exchange(poller_, nullptr)->Close();
    if (fd_ >= 0) ::close(std::exchange(fd_, -1));
  }

  Loop::Impl& loop_;
  Resolver& resolver_;
  const std::string host_;
  const int port_;
  const int64_t timeout_ms_;
  std::shared_ptr<Race> race_;  // null once this attempt has ended
  bool is_fallback_ = false;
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
  ConnectTcpWithFallback(loop, resolver, host, host, port, timeout_ms, std::move(done));
}

void ConnectTcpWithFallback(Loop& loop, Resolver& resolver, const std::string& host,
                            const std::string& fallback, int port, int64_t timeout_ms,
                            std::function<void(ConnectResult)> done) {
  const auto race = std::make_shared<Race>();
  race->done = std::move(done);
  const auto attempt = [&](const std::string& to) {
    return std::make_unique<Attempt>(loop, resolver, to, port, timeout_ms, race).release();
  };
  attempt(host)->Begin();
  if (fallback != host) attempt(fallback)->BeginAsFallback();
}

}  // namespace kiwi::net

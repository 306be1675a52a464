// Shared test helpers: a running loop, blocking clients, and handlers.
#pragma once

#include <fcntl.h>
#include <gtest/gtest.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <atomic>
#include <cerrno>
#include <chrono>
#include <functional>
#include <future>
#include <mutex>
#include <string>
#include <string_view>
#include <utility>

#include "net/connection.h"
#include "net/loop.h"
#include "testing/wait.h"

namespace kiwi::net {

using testing::Eventually;
using testing::kPatience;

// Runs fn on the loop's thread and waits for it.
inline void OnLoop(Loop& loop, const std::function<void()>& fn) {
  std::promise<void> done;
  ASSERT_TRUE(loop.PostFunction([&] {
    fn();
    done.set_value();
  }));
  ASSERT_EQ(done.get_future().wait_for(kPatience), std::future_status::ready);
}

// The client's end of a connection, with blocking I/O.
class Client {
 public:
  explicit Client(int fd) : fd_(fd) {}
  Client(Client&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
  Client& operator=(Client&&) = delete;
  ~Client() { Close(); }
  int fd() const { return fd_; }
  void Close() {
    if (fd_ >= 0) ::close(std::exchange(fd_, -1));
  }
  bool Send(std::string_view bytes) {
    while (!bytes.empty()) {
      const ssize_t n = ::send(fd_, bytes.data(), bytes.size(), MSG_NOSIGNAL);
      if (n < 0 && errno == EINTR) continue;
      if (n <= 0) return false;
      bytes.remove_prefix(static_cast<size_t>(n));
    }
    return true;
  }
  // Returns n bytes, or fewer after the end of input or a timeout.
  std::string Receive(size_t n) {
    std::string bytes(n, '\0');
    size_t have = 0;
    while (have < n) {
      const ssize_t got = ReadSome(bytes.data() + have, n - have);
      if (got <= 0) break;
      have += static_cast<size_t>(got);
    }
    bytes.resize(have);
    return bytes;
  }
  // Returns 0 at the end of the input, and -1 after an error or a timeout.
  ssize_t ReadSome(char* to, size_t n) {
    pollfd p{fd_, POLLIN, 0};
    const auto timeout = std::chrono::duration_cast<std::chrono::milliseconds>(kPatience).count();
    if (::poll(&p, 1, static_cast<int>(timeout)) != 1) return -1;
    return ::recv(fd_, to, n, 0);
  }
  bool AtEnd() {
    char c;
    return ReadSome(&c, 1) == 0;
  }

 private:
  int fd_;
};

// A connected pair: the first end blocks (a client's), the second does not (a loop's).
inline std::pair<Client, int> MakePair() {
  int fds[2];
  EXPECT_EQ(::socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, fds), 0);
  EXPECT_EQ(::fcntl(fds[1], F_SETFL, O_NONBLOCK), 0);
  return {Client(fds[0]), fds[1]};
}

// Answers every line with itself, and records the callbacks.
class LineEcho : public Connection::Handler {
 public:
  void OnInput(Connection& c) override {
    ++inputs;
    for (;;) {
      const std::string_view data = c.input().data();
      const size_t end = data.find('\n');
      if (end == std::string_view::npos) return;
      c.Write(data.substr(0, end + 1));
      c.input().Consume(end + 1);
    }
  }
  void OnDrained(Connection&) override { ++drained; }
  void OnClosed(Connection&, const Status& status) override {
    const std::lock_guard lock(mu_);  // several loops may share it
    reason = std::string(status.message());
    ++closed;
  }
  std::atomic<int> inputs{0}, drained{0}, closed{0};
  std::string reason;  // once closed > 0

 private:
  std::mutex mu_;
};

}  // namespace kiwi::net

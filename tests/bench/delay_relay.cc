// The distance between zones in `make bench`: a TCP relay on loopback that delays both directions.
//
//   delay_relay DELAY_US PORT TARGET_PORT [PORT TARGET_PORT]...
//
// It prints a line when it listens, and ends with its standard input. Unlike testing/network.py, it
// needs no privileges, and costs little enough for thousands of requests a second.
#include <sys/epoll.h>
#include <sys/prctl.h>

#include <deque>
#include <map>
#include <memory>

#include "load_client.h"

namespace kiwi::bench {
namespace {

// A socket stays open until both directions of its connection have delivered their last bytes.
struct Socket {
  explicit Socket(int descriptor) : fd(descriptor) {}
  Socket(const Socket&) = delete;
  Socket& operator=(const Socket&) = delete;
  ~Socket() { close(fd); }

  const int fd;
};

class Relay {
 public:
  explicit Relay(std::chrono::microseconds delay) : delay_(delay) { Watch(STDIN_FILENO); }

  void Listen(int port, int target_port) {
    const int fd = socket(AF_INET, SOCK_STREAM, 0);
    const int on = 1;
    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));  // Accepted sockets inherit it.
    sockaddr_in address = Loopback(port);
    if (bind(fd, reinterpret_cast<sockaddr*>(&address), sizeof(address)) != 0 ||
        listen(fd, SOMAXCONN) != 0) {
      Fail("cannot listen on port " + std::to_string(port));
    }
    target_ports_[fd] = target_port;
    Watch(fd);
  }

  void Run() {
    std::array<epoll_event, 64> events{};
    while (true) {
      const timespec timeout{.tv_sec = 0, .tv_nsec = DeliverDueChunks().count()};
      const int ready = epoll_pwait2(epoll_, events.data(), events.size(), &timeout, nullptr);
      for (int i = 0; i < ready; ++i) {
        const int fd = events[static_cast<size_t>(i)].data.fd;
        if (fd == STDIN_FILENO) return;
        if (target_ports_.contains(fd)) {
          Accept(fd);
        } else {
          Receive(fd);
        }
      }
    }
  }

 private:
  struct Direction {
    std::shared_ptr<Socket> from;
    std::shared_ptr<Socket> to;
  };
  struct Chunk {
    Clock::time_point due;
    std::shared_ptr<Socket> to;
    std::string bytes;  // Empty at the end of the stream.
  };

  void Watch(int fd) const {
    epoll_event event{.events = EPOLLIN, .data = {.fd = fd}};
    if (epoll_ctl(epoll_, EPOLL_CTL_ADD, fd, &event) != 0) Fail("epoll_ctl failed");
  }

  void Accept(int listener) {
    const auto near = std::make_shared<Socket>(accept(listener, nullptr, nullptr));
    const auto far = std::make_shared<Socket>(TryConnect(target_ports_.at(listener)));
    if (far->fd < 0) return;  // The target has not started yet.
    for (const Direction& direction : {Direction{near, far}, Direction{far, near}}) {
      directions_[direction.from->fd] = direction;
      Watch(direction.from->fd);
    }
  }

  void Receive(int fd) {
    const ssize_t n = std::max<ssize_t>(recv(fd, buffer_.data(), buffer_.size(), 0), 0);
    chunks_.push_back(
        {Clock::now() + delay_, directions_.at(fd).to, {buffer_.data(), static_cast<size_t>(n)}});
    if (n > 0) return;
    epoll_ctl(epoll_, EPOLL_CTL_DEL, fd, nullptr);
    directions_.erase(fd);
  }

  // Returns how long the relay may sleep. A receiver that does not read blocks all connections.
  std::chrono::nanoseconds DeliverDueChunks() {
    constexpr std::chrono::nanoseconds kLongestSleep = std::chrono::milliseconds(100);
    for (; !chunks_.empty(); chunks_.pop_front()) {
      const auto& [due, to, bytes] = chunks_.front();
      const std::chrono::nanoseconds wait = due - Clock::now();
      if (wait.count() > 0) return std::min(wait, kLongestSleep);
      if (bytes.empty() || send(to->fd, bytes.data(), bytes.size(), MSG_NOSIGNAL) < 0) {
        shutdown(to->fd, SHUT_WR);
      }
    }
    return kLongestSleep;
  }

  const std::chrono::microseconds delay_;
  const int epoll_ = epoll_create1(0);
  std::map<int, int> target_ports_;      // By the listener's descriptor.
  std::map<int, Direction> directions_;  // By the descriptor of `from`.
  std::deque<Chunk> chunks_;
  std::vector<char> buffer_ = std::vector<char>(size_t{64} << 10);
};

}  // namespace
}  // namespace kiwi::bench

int main(int argc, char** argv) {
  if (argc < 4 || argc % 2 != 0) kiwi::bench::Fail("usage: delay_relay DELAY_US PORT TARGET...");
  prctl(PR_SET_TIMERSLACK, 1UL);  // The default would add 50 microseconds to the delay.
  kiwi::bench::Relay relay{std::chrono::microseconds(std::atoi(argv[1]))};
  for (int i = 2; i < argc; i += 2) relay.Listen(std::atoi(argv[i]), std::atoi(argv[i + 1]));
  std::puts("listening");
  std::fflush(stdout);
  relay.Run();
  return 0;
}

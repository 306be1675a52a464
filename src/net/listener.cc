#include "net/listener.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <string_view>
#include <utility>
#include <vector>

#include "base/log.h"
#include "base/mutex.h"
#include "net/loop_impl.h"
#include "net/socket.h"

namespace kiwi::net {

// --- listening sockets ---

namespace {

Status SocketError(const std::string& what, int error) {
  return Status(StatusCode::kNetwork, what + ": " + std::strerror(error));
}

// A descriptor that closes itself unless it is released.
class OwnedSocket {
 public:
  explicit OwnedSocket(int fd) : fd_(fd) {}
  OwnedSocket(OwnedSocket&& other) noexcept : fd_(other.Release()) {}
  OwnedSocket& operator=(OwnedSocket&&) = delete;
  ~OwnedSocket() {
    if (fd_ >= 0) ::close(fd_);
  }
  int fd() const { return fd_; }
  int Release() { return std::exchange(fd_, -1); }

 private:
  int fd_;
};

bool ParseBindAddress(std::string_view text, int port, sockaddr_storage* storage,
                      socklen_t* length) {
  const std::string address(text == "*" ? "0.0.0.0" : text == "::*" ? "::" : text);
  auto& in = reinterpret_cast<sockaddr_in&>(*storage);
  auto& in6 = reinterpret_cast<sockaddr_in6&>(*storage);
  *storage = {};
  if (inet_pton(AF_INET, address.c_str(), &in.sin_addr) == 1) {
    in.sin_family = AF_INET;
    in.sin_port = htons(static_cast<uint16_t>(port));
    *length = sizeof in;
    return true;
  }
  if (inet_pton(AF_INET6, address.c_str(), &in6.sin6_addr) == 1) {
    in6.sin6_family = AF_INET6;
    in6.sin6_port = htons(static_cast<uint16_t>(port));
    *length = sizeof in6;
    return true;
  }
  return false;
}

// Removes the socket file if no server answers on it.
Status RemoveStaleSocketFile(const std::string& path, const sockaddr_un& address) {
  struct stat info{};
  if (::lstat(path.c_str(), &info) != 0) return Status::Ok();
  if (!S_ISSOCK(info.st_mode)) {
    return Status(StatusCode::kNetwork, "exists and is not a socket; remove it or name another");
  }
  OwnedSocket probe(::socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (probe.fd() < 0) return SocketError("cannot probe it", errno);
  const int result =
      ::connect(probe.fd(), reinterpret_cast<const sockaddr*>(&address), sizeof address);
  if (result == 0 || errno != ECONNREFUSED) {
    return Status(StatusCode::kNetwork, "another server listens on it");
  }
  if (::unlink(path.c_str()) != 0) return SocketError("cannot remove the stale file", errno);
  return Status::Ok();
}

constexpr int kInheritedFdLimit = 1024;

// Returns the listening sockets that were inherited across exec(). They are the ones without the
// close-on-exec flag, because this process sets that flag on every listener that it opens.
std::vector<int> InheritedListeners() {
  std::vector<int> found;
  for (int fd = STDERR_FILENO + 1; fd < kInheritedFdLimit; ++fd) {
    int listens = 0;
    socklen_t size = sizeof listens;
    if (::fcntl(fd, F_GETFD) == 0 &&
        ::getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listens, &size) == 0 && listens != 0) {
      found.push_back(fd);
    }
  }
  return found;
}

// Adopts the inherited socket that listens at `address`. Returns -1 if there is none.
int TakeInherited(const sockaddr_storage& address, socklen_t length) {
  for (const int fd : InheritedListeners()) {
    sockaddr_storage bound{};
    socklen_t size = sizeof bound;
    if (::getsockname(fd, reinterpret_cast<sockaddr*>(&bound), &size) == 0 &&
        std::memcmp(&bound, &address, length) == 0 && ::fcntl(fd, F_SETFL, O_NONBLOCK) == 0 &&
        ::fcntl(fd, F_SETFD, FD_CLOEXEC) == 0) {
      return fd;
    }
  }
  return -1;
}

}  // namespace

void KeepAcrossExec(int fd) {
  if (const int copy = ::fcntl(fd, F_DUPFD, STDERR_FILENO + 1); copy >= kInheritedFdLimit)
    ::close(copy);
}

void CloseInheritedListeners() {
  for (const int fd : InheritedListeners()) ::close(fd);
}

Result<int> ListenTcp(const std::string& address, int port, int backlog) {
  const std::string where = "cannot listen on " + address + " port " + std::to_string(port);
  sockaddr_storage storage;
  socklen_t length = 0;
  if (!ParseBindAddress(address, port, &storage, &length)) {
    return Status(StatusCode::kInvalidArgument,
                  where + ": not a numeric IPv4 or IPv6 address, nor \"*\"");
  }
  if (const int fd = TakeInherited(storage, length); fd >= 0) return fd;
  OwnedSocket socket(::socket(storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (socket.fd() < 0) {
    return errno == EAFNOSUPPORT
               ? Status(StatusCode::kNotFound, where + ": this machine has no IPv6")
               : SocketError(where, errno);
  }
  const int on = 1;
  setsockopt(socket.fd(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
  // Accepted sockets inherit TCP_NODELAY, which saves a system call for each.
  setsockopt(socket.fd(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
  if (storage.ss_family == AF_INET6) {
    setsockopt(socket.fd(), IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on);
  }
  if (::bind(socket.fd(), reinterpret_cast<sockaddr*>(&storage), length) != 0 ||
      ::listen(socket.fd(), backlog) != 0) {
    // Report a missing address as kNotFound, so that the caller can skip it if it is optional.
    return errno == EADDRNOTAVAIL
               ? Status(StatusCode::kNotFound, where + ": this machine does not have this address")
               : SocketError(where, errno);
  }
  return socket.Release();
}

Result<int> ListenUnix(const std::string& path, unsigned permissions, int backlog) {
  const std::string where = "cannot listen on unix socket " + path;
  sockaddr_un address{};
  if (path.size() >= sizeof address.sun_path) {
    return Status(StatusCode::kInvalidArgument,
                  where + ": at most " + std::to_string(sizeof address.sun_path - 1) + " bytes");
  }
  address.sun_family = AF_UNIX;
  std::memcpy(address.sun_path, path.data(), path.size());
  if (Status s = RemoveStaleSocketFile(path, address); !s.ok()) return s.WithContext(where);
  OwnedSocket socket(::socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
  if (socket.fd() < 0) return SocketError(where, errno);
  if (::bind(socket.fd(), reinterpret_cast<sockaddr*>(&address), sizeof address) != 0) {
    return SocketError(where, errno);
  }
  // Set the permissions before listen(), so that nobody can connect earlier.
  if ((permissions != 0 && ::chmod(path.c_str(), permissions) != 0) ||
      ::listen(socket.fd(), backlog) != 0) {
    const int error = errno;
    ::unlink(path.c_str());
    return SocketError(where, error);
  }
  return socket.Release();
}

// --- the listener ---

namespace {

// Limits accepts per event, so that a burst of new clients does not delay existing ones.
constexpr int kAcceptsPerEvent = 64;
// How long accepting pauses after the process has run out of descriptors.
constexpr uint64_t kRetryMs = 100;

bool OutOfResources(int error) {
  return error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM;
}

}  // namespace

struct Listener::Impl {
  struct Source {
    Impl* listener;
    int fd;
    bool is_unix;
    Poller* poller;
  };

  Status Open();
  Status OpenTcp();
  void CloseSockets();
  // Call these on the loop's thread, or while the loop is not running.
  void BeginPolling();
  void EndPolling();
  void Accept(const Source& source);
  void Watch();
  void Pause(int error);
  void PauseFor(uint64_t ms);
  void Resume();

  Loop* loop = nullptr;
  ListenerOptions options;
  std::function<void(int)> on_accept;
  std::function<bool()> has_room;
  int port = 0;
  std::vector<std::string> addresses;
  std::vector<Source> sources;
  bool polling = false;
  bool starved = false;         // accept() has run out of descriptors, and has not succeeded since.
  uv_timer_t* retry = nullptr;  // owned by libuv from its start to its close callback

  Mutex mu;
  CondVar ended;
  bool closed KIWI_GUARDED_BY(mu) = false;
};

Status Listener::Impl::OpenTcp() {
  port = options.port == ListenerOptions::kAnyPort ? 0 : options.port;
  for (std::string address : options.bind) {
    const bool optional = address.starts_with('-');
    if (optional) address.erase(0, 1);
    const Result<int> fd = ListenTcp(address, port, options.backlog);
    if (!fd.ok()) {
      if (optional && fd.status().code() == StatusCode::kNotFound) continue;
      return fd.status();
    }
    sources.push_back({this, *fd, /*is_unix=*/false, nullptr});
    addresses.push_back(LocalEndpoint(*fd).text);
    if (port == 0) port = std::stoi(addresses.back().substr(addresses.back().rfind(':') + 1));
  }
  if (!sources.empty()) return Status::Ok();
  return Status(StatusCode::kNetwork,
                "no address to listen on: this machine has none of the addresses in bind");
}

Status Listener::Impl::Open() {
  if (options.port != 0) KIWI_RETURN_IF_ERROR(OpenTcp());
  if (!options.unix_socket.empty()) {
    KIWI_ASSIGN_OR_RETURN(
        const int fd,
        ListenUnix(options.unix_socket, options.unix_socket_permissions, options.backlog));
    sources.push_back({this, fd, /*is_unix=*/true, nullptr});
    addresses.push_back(options.unix_socket);
  }
  return Status::Ok();
}

void Listener::Impl::CloseSockets() {
  for (const Source& source : sources) {
    if (source.is_unix) ::unlink(options.unix_socket.c_str());
    ::close(source.fd);
  }
  sources.clear();
}

void Listener::Impl::BeginPolling() {
  {
    MutexLock lock(mu);
    if (closed) return;
  }
  polling = true;
  loop->impl().stop_hooks[this] = [this] { EndPolling(); };
  Watch();
}

// Starts polling all sockets, or retries later if the system is out of memory.
void Listener::Impl::Watch() {
  for (Source& source : sources) {
    if (source.poller == nullptr) {
      source.poller = Poller::Open(loop->impl(), source.fd, &source, [](void* owner, int, int) {
        const auto* from = static_cast<const Source*>(owner);
        from->listener->Accept(*from);
      });
    }
    if (source.poller == nullptr) return Pause(ENOMEM);
    source.poller->Watch(UV_READABLE);
  }
}

void Listener::Impl::EndPolling() {
  if (polling) {
    polling = false;
    loop->impl().stop_hooks.erase(this);
    for (const Source& source : sources) {
      if (source.poller != nullptr) source.poller->Close();
    }
    Resume();
  }
  CloseSockets();
  MutexLock lock(mu);
  closed = true;
  ended.NotifyAll();
}

void Listener::Impl::Accept(const Source& source) {
  for (int i = 0; i < kAcceptsPerEvent && polling; ++i) {
    if (has_room && !has_room()) return PauseFor(1);
    const int fd = ::accept4(source.fd, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd >= 0) {
      starved = false;
      on_accept(fd);
    } else if (OutOfResources(errno)) {
      return Pause(errno);
    } else if (errno == EAGAIN || errno == EWOULDBLOCK) {
      return;
    }  // Other errors affect only one client, so keep accepting.
  }
}

void Listener::Impl::Pause(int error) {
  if (!std::exchange(starved, true)) {
    KIWI_LOG(kWarn, "cannot accept clients, trying again retry_ms={} error=\"{}\"", kRetryMs,
             std::strerror(error));
  }
  PauseFor(kRetryMs);
}

void Listener::Impl::PauseFor(uint64_t ms) {
  for (const Source& source : sources) {
    if (source.poller != nullptr) source.poller->Watch(0);
  }
  if (retry != nullptr) return;
  retry = std::make_unique<uv_timer_t>().release();
  retry->data = this;
  uv_timer_init(&loop->impl().uv, retry);
  uv_timer_start(
      retry,
      [](uv_timer_t* timer) {
        auto* self = static_cast<Impl*>(timer->data);
        self->Resume();
        self->Watch();
      },
      ms, 0);
}

// Cancels the retry timer that PauseFor has started.
void Listener::Impl::Resume() {
  if (retry == nullptr) return;
  uv_close(reinterpret_cast<uv_handle_t*>(std::exchange(retry, nullptr)), [](uv_handle_t* handle) {
    const std::unique_ptr<uv_timer_t> done(reinterpret_cast<uv_timer_t*>(handle));
  });
}

Listener::Listener(Loop* loop, const ListenerOptions& options, std::function<void(int)> on_accept,
                   std::function<bool()> has_room)
    : impl_(std::make_shared<Impl>()) {
  impl_->loop = loop;
  impl_->options = options;
  impl_->on_accept = std::move(on_accept);
  impl_->has_room = std::move(has_room);
}

Listener::~Listener() { Close(); }

Status Listener::Start() {
  Status status = impl_->Open();
  if (status.ok() && !impl_->loop->PostFunction([impl = impl_] { impl->BeginPolling(); }))
    status = Status(StatusCode::kAborted, "cannot listen: the loop has stopped");
  if (status.ok()) return status;
  // Clean up now, so that Close has nothing left to do on the loop, which has never seen this
  // listener. Waiting for the loop could deadlock, because the caller may hold a lock that the loop
  // needs.
  impl_->addresses.clear();
  impl_->EndPolling();
  return status;
}

void Listener::Close() {
  {
    MutexLock lock(impl_->mu);
    if (impl_->closed) return;
  }
  const bool elsewhere = impl_->loop->running() && !impl_->loop->InLoopThread();
  if (!elsewhere || !impl_->loop->PostFunction([impl = impl_] { impl->EndPolling(); })) {
    impl_->EndPolling();
    return;
  }
  MutexLock lock(impl_->mu);
  while (!impl_->closed) impl_->ended.Wait(impl_->mu);
}

void Listener::KeepAcrossExec() const {
  for (const Impl::Source& source : impl_->sources) {
    if (!source.is_unix) net::KeepAcrossExec(source.fd);
  }
}

std::vector<std::string> Listener::addresses() const { return impl_->addresses; }
int Listener::port() const { return impl_->port; }

}  // namespace kiwi::net

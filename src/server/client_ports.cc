#include "server/client_ports.h"

#include <utility>

#include "base/log.h"

namespace kiwi::server {
namespace {

constexpr PortKind kPortKinds[] = {PortKind::kPlain, PortKind::kTls, PortKind::kSentinel,
                                   PortKind::kSentinelTls};

}  // namespace

ClientPorts::ClientPorts(net::Loop* loop, net::ListenerOptions options, Accept accept,
                         std::function<bool()> accepts)
    : loop_(loop),
      options_(std::move(options)),
      accept_(std::move(accept)),
      accepts_(std::move(accepts)) {}

ClientPorts::~ClientPorts() { Close(); }

Result<ClientPorts::Listener> ClientPorts::Listen(PortKind kind,
                                                  const net::ListenerOptions& options) const {
  auto listener = std::make_unique<net::Listener>(
      loop_, options, [accept = accept_, kind](int fd) { accept(kind, fd); }, accepts_);
  KIWI_RETURN_IF_ERROR(listener->Start());
  return listener;
}

Result<ClientPorts::Listener> ClientPorts::ListenOnPort(PortKind kind, int port) const {
  if (closed_) return Status(StatusCode::kAborted, "the server is shutting down");
  net::ListenerOptions tcp = options_;
  tcp.unix_socket.clear();
  tcp.bind = bind_;
  tcp.port = port;
  return Listen(kind, tcp);
}

Status ClientPorts::Start(const PortNumbers& ports) {
  for (const PortKind kind : kPortKinds) {
    KIWI_RETURN_IF_ERROR(MoveTo(kind, ports[kind]));
  }
  if (options_.unix_socket.empty()) return {};
  net::ListenerOptions unix = options_;
  unix.port = 0;
  MutexLock lock(mu_);
  KIWI_ASSIGN_OR_RETURN(unix_, Listen(PortKind::kPlain, unix));
  return {};
}

Status ClientPorts::MoveTo(PortKind kind, int port) {
  Listener old;  // It closes after the lock is released.
  MutexLock lock(mu_);
  if (port == ports_[kind]) return {};
  KIWI_ASSIGN_OR_RETURN(Listener fresh, ListenOnPort(kind, port));
  old = std::exchange(tcp_[kind], std::move(fresh));
  ports_[kind] = port;
  return {};
}

Status ClientPorts::Rebind(const std::vector<std::string>& addresses) {
  std::vector<std::string> before;
  {
    MutexLock lock(mu_);
    before = bind_;
  }
  if (addresses == before) return {};
  Status status = Reopen(addresses);
  if (status.ok()) return status;
  if (const Status restored = Reopen(before); !restored.ok())
    KIWI_LOG(kError, "cannot listen on the old addresses again error=\"{}\"", restored.message());
  return status;
}

// The old listeners close first, because the new addresses may overlap with theirs.
Status ClientPorts::Reopen(const std::vector<std::string>& addresses) {
  std::map<PortKind, Listener> old;
  {
    MutexLock lock(mu_);
    old.swap(tcp_);
  }
  old.clear();
  MutexLock lock(mu_);
  bind_ = addresses;
  for (const PortKind kind : kPortKinds) {
    if (ports_[kind] == 0) continue;
    KIWI_ASSIGN_OR_RETURN(Listener fresh, ListenOnPort(kind, ports_[kind]));
    tcp_[kind] = std::move(fresh);
  }
  return {};
}

void ClientPorts::KeepAcrossExec() const {
  MutexLock lock(mu_);
  for (const auto& [kind, listener] : tcp_) listener->KeepAcrossExec();
}

void ClientPorts::Close() {
  // The listeners close after the lock is released.
  std::map<PortKind, Listener> tcp;
  Listener unix;
  MutexLock lock(mu_);
  closed_ = true;
  tcp.swap(tcp_);
  unix.swap(unix_);
}

int ClientPorts::port(PortKind kind) const {
  MutexLock lock(mu_);
  return ports_[kind];
}

std::vector<std::string> ClientPorts::addresses() const {
  MutexLock lock(mu_);
  std::vector<std::string> all;
  const auto add = [&all](const Listener& listener) {
    for (const std::string& address : listener->addresses()) all.push_back(address);
  };
  for (const auto& [kind, listener] : tcp_) {
    if (kind == PortKind::kPlain || kind == PortKind::kTls) add(listener);
  }
  if (unix_ != nullptr) add(unix_);
  return all;
}

}  // namespace kiwi::server

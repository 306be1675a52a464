#include "server/acceptor.h"

#include <arpa/inet.h>
#include <sys/resource.h>
#include <unistd.h>

#include <algorithm>
#include <string_view>
#include <utility>
#include <vector>

#include "base/address.h"
#include "base/log.h"
#include "net/connection.h"
#include "net/loop_pool.h"
#include "request/batch/dispatcher.h"
#include "request/batch/stats.h"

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
  Listener old;  // Declared first, so that it closes after the lock is released.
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

// Closes all TCP listeners, and reopens them on `addresses`. They must be closed first, because the
// old and new addresses may overlap.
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
  // Declared before the lock, so that the listeners close after it is released.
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

namespace {

constexpr std::string_view kProtectedMode =
    "-DENIED Kiwi is running in protected mode because protected mode is enabled and no password "
    "is set. In this mode connections are only accepted from the loopback interface. To connect "
    "from another host, set a password (requirepass), or disable protected mode by 'CONFIG SET "
    "protected-mode no' from the loopback interface, knowing what that means for who can reach the "
    "server.\r\n";
constexpr std::string_view kPrivateMode =
    "-DENIED Kiwi is running in protected mode because no password is set. In this mode "
    "connections are only accepted from private addresses. To connect from this address, set a "
    "password (requirepass), or start the server with '--protected-mode no' if everybody who can "
    "reach it may read and change all data.\r\n";

// Returns true if the Internet does not route the host of `peer`, which is "host:port".
bool IsPrivatePeer(const std::string& peer) {
  const Result<Address> address = ParseAddress(peer);
  if (!address.ok()) return false;
  if (in_addr v4{}; inet_pton(AF_INET, address->host.c_str(), &v4) == 1) {
    const uint32_t ip = ntohl(v4.s_addr);
    // 10/8, 172.16/12, 192.168/16, the link-local 169.254/16, and 100.64/10, which pods often use.
    return ip >> 24 == 10 || ip >> 20 == 0xac1 || ip >> 16 == 0xc0a8 || ip >> 16 == 0xa9fe ||
           ip >> 22 == 0x191;
  }
  in6_addr v6{};
  return inet_pton(AF_INET6, address->host.c_str(), &v6) == 1 &&
         ((v6.s6_addr[0] & 0xfe) == 0xfc || IN6_IS_ADDR_LINKLOCAL(&v6));
}

size_t ReservedClients(const AcceptorOptions& options) {
  const size_t max = options.max_clients;
  if (options.reserved_clients >= 0)
    return std::min(static_cast<size_t>(options.reserved_clients), max - 1);
  return max < 16 ? 0 : std::clamp<size_t>(max / 10, 4, 32);
}

}  // namespace

size_t SurplusConnectionsMax() {
  rlimit files{};
  (void)getrlimit(RLIMIT_NOFILE, &files);
  return std::clamp<size_t>(files.rlim_max / 64, 16, 256);
}

Acceptor::Acceptor(connection::ClientRegistry* registry, backup::BackupFetches* backup_fetches,
                   sentinel::SentinelService* sentinel, const tls::Store* tls, Clock* clock,
                   request::SessionServices services)
    : registry_(registry),
      backup_fetches_(backup_fetches),
      sentinel_(sentinel),
      tls_(tls),
      clock_(clock),
      services_(std::move(services)) {
  services_.logins = &logins_;
  services_.clients = registry_;
  services_.on_closed = [this](const request::SessionState& session, const Status& reason) {
    OnSessionClosed(session, reason);
  };
}

Status Acceptor::Listen(net::Loop* loop, const AcceptorOptions& options, const PortNumbers& ports,
                        std::function<bool()> accepts) {
  KIWI_ASSIGN_OR_RETURN(proxies_, net::TrustedProxies::Parse(options.trusted_proxies));
  ports_ = std::make_unique<ClientPorts>(
      loop, options.listener, [this](PortKind kind, int fd) { Accept(kind, fd); },
      std::move(accepts));
  return ports_->Start(ports);
}

void Acceptor::Close() {
  if (ports_) ports_->Close();
  handshaker_.Stop();
  surplus_handshaker_.Stop();
}

// Refused clients are closed immediately, so that they do not hold a file descriptor while waiting
// for a loop.
bool Acceptor::Admit(int fd, bool tls) {
  if (open_clients_.load() >= max_clients_.load() + (has_reserve_ ? surplus_max_ : 0)) {
    services_.stats->Local().Add(request::Counter::kConnectionsRejected);
    net::CloseDescriptor(fd, tls ? "" : connection::kTooManyClientsReply);
    return false;
  }
  open_clients_.fetch_add(1);
  return true;
}

// The newest connections are kept, because an administrator may be among them.
void Acceptor::MakeRoom() {
  if (open_clients_.load() <= max_clients_.load() + surplus_max_ / 2) return;
  registry_->CloseDisplaced(registry_->limits().RemoveOldestWaiting(/*keep=*/surplus_max_ / 4));
}

net::Connection* Acceptor::Connect(net::Loop& loop, const net::Socket& socket) {
  net::Connection* const connection = net::AdoptDescriptor(loop, socket.fd, socket.tls);
  if (connection == nullptr) {
    open_clients_.fetch_sub(1);
    KIWI_LOG(kWarn, "closed a new client: cannot poll its socket fd={}", socket.fd);
    return nullptr;
  }
  if (socket.client) connection->SetProxiedClient(*socket.client);
  connection->SetKeepAlive(tcp_keepalive_s_.load());
  return connection;
}

void Acceptor::Accept(PortKind kind, int fd) {
  const bool tls = kind == PortKind::kTls || kind == PortKind::kSentinelTls;
  if (!Admit(fd, tls)) return;
  const bool surplus = open_clients_.load() > max_clients_.load();
  const bool from_proxy = proxies_.ContainsPeerOf(fd);
  if (!tls && !from_proxy) return Place(kind, {fd}, surplus);
  const std::shared_ptr<const tls::Setup> setup = tls_->current();
  net::Handshaker& handshaker = surplus ? surplus_handshaker_ : handshaker_;
  handshaker.Begin(
      {.fd = fd,
       .context = setup->context,
       .auth = setup->policy.auth_clients,
       .timeout_ms = setup->policy.handshake_timeout_ms,
       .from_proxy = from_proxy,
       .tls = tls},
      [this, kind, surplus, peer = net::PeerEndpoint(fd).text](const Result<net::Socket>& socket) {
        if (socket.ok()) return Place(kind, *socket, surplus);
        OnHandshakeFailed(peer, socket.status());
      });
}

void Acceptor::OnHandshakeFailed(const std::string& peer, const Status& reason) {
  open_clients_.fetch_sub(1);
  const uint64_t total = ++failed_handshakes_;
  static LogLimiter limiter(1000);
  if (!limiter.Due()) return;
  KIWI_LOG(kWarn, "refused a client from={} reason=\"{}\" total={}", peer, reason.message(), total);
}

void Acceptor::Place(PortKind kind, const net::Socket& socket, bool surplus) {
  if (kind == PortKind::kPlain || kind == PortKind::kTls) {
    services_.loops->Place(
        socket.fd, [this, socket, surplus](net::Loop& loop, int) { Adopt(loop, socket, surplus); });
    return;
  }
  net::Loop& first = services_.loops->first();
  if (!first.PostFunction([this, &first, socket] { AdoptSentinel(first, socket); }))
    ::close(socket.fd);
}

// Protected mode does not apply here, as in Redis Sentinel: the port gives no access to data.
void Acceptor::AdoptSentinel(net::Loop& loop, const net::Socket& socket) {
  net::Connection* const connection = Connect(loop, socket);
  if (connection == nullptr) return;
  if (!registry_->limits().AddSentinelClient())
    return Refuse(*connection, connection::kTooManyClientsReply);
  sentinel_->Serve(connection, [this] {
    registry_->limits().RemoveSentinelClient();
    open_clients_.fetch_sub(1);
  });
  MakeRoom();
}

void Acceptor::Refuse(net::Connection& connection, std::string_view reply) {
  open_clients_.fetch_sub(1);
  services_.stats->Local().Add(request::Counter::kConnectionsRejected);
  connection.Write(reply);
  connection.CloseAfterFlush();
}

void Acceptor::Adopt(net::Loop& loop, const net::Socket& socket, bool surplus) {
  net::Connection* const connection = Connect(loop, socket);
  if (connection == nullptr) return;
  const ProtectedMode mode = protected_mode_.load();
  if (mode != ProtectedMode::kNo && services_.users->Default()->rules.nopass &&
      !connection->peer_is_loopback() && !connection->is_unix() &&
      (mode == ProtectedMode::kYes || !IsPrivatePeer(connection->peer_address()))) {
    return Refuse(*connection, mode == ProtectedMode::kYes ? kProtectedMode : kPrivateMode);
  }
  services_.stats->Local().Add(request::Counter::kConnectionsReceived);
  std::vector<std::string> users;
  if (socket.tls != nullptr) users = socket.tls->PeerNames(tls_->current()->policy.user_field);
  auto record = registry_->Add({.address = connection->peer_address(),
                                .local_address = connection->local_address(),
                                .fd = socket.fd,
                                .unix_socket = connection->is_unix(),
                                .tls = connection->uses_tls(),
                                .created_ms = clock_->MonotonicNs() / 1'000'000,
                                .source = connection->peer_source(),
                                .certificate_users = std::move(users),
                                .surplus = surplus},
                               [this](uint64_t id) { KillSession(id); });
  // The session owns itself and registers with its loop.
  // NOLINTNEXTLINE(bugprone-unused-return-value)
  (void)std::make_unique<request::Session>(&services_, connection, std::move(record)).release();
  MakeRoom();
}

// Asks every loop to close the session, because sessions move between loops and it could be on any
// of them. A session that is in the middle of a move sees the kill flag in its ClientRecord
// instead.
void Acceptor::KillSession(uint64_t id) {
  services_.loops->ForEachLoop([id](net::Loop& loop) {
    loop.PostFunction(
        [id, &loop] { request::LoopState::Of(loop).CloseSession(id, request::kKilled); });
  });
}

void Acceptor::OnSessionClosed(const request::SessionState& session, const Status& reason) {
  KIWI_LOG(kDebug, "client closed id={} reason=\"{}\"", session.id(), reason.ToString());
  registry_->Remove(session.id());
  backup_fetches_->Drop(session.id());
  open_clients_.fetch_sub(1);
}

void Acceptor::SetOptions(const AcceptorOptions& options) {
  const size_t reserved = ReservedClients(options);
  registry_->limits().SetLimits(options.max_clients, reserved);
  has_reserve_ = reserved != 0;
  max_clients_ = options.max_clients;
  protected_mode_ = options.protected_mode;
  tcp_keepalive_s_ = options.keepalive_s;
}

config::Rows AcceptorRows(AcceptorOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Words("network.bind", &o.listener.bind, "127.0.0.1 -::1", kRedis | kMutable | kBasic,
            "Addresses or host names to listen on. Prefix one with - to skip it if this machine "
            "does not have it. * means all addresses."),
      Int("network.port", &o.listener.port, kFromField, 0, 65535, kRedis | kMutable | kBasic,
          "TCP port for clients; 0: no TCP."),
      Text("network.unixsocket", &o.listener.unix_socket, "", kRedis | kPath,
           "Path of a unix socket to listen on; empty: none."),
      Row(OptionType::kOctal, "network.unixsocketperm", &o.listener.unix_socket_permissions,
          kFromField, kRedis,
          "File mode of the unix socket, octal; 0: only the server's user may connect."),
      Int("network.tcp-backlog", &o.listener.backlog, kFromField, 0, kIntMax, kRedis,
          "Maximum number of connections waiting to be accepted. The kernel limits it to "
          "somaxconn."),
      Int("network.tcp-keepalive", &o.keepalive_s, "300", 0, kIntMax, kRedis | kMutable,
          "Seconds between TCP keepalive probes; 0: none."),
      Int("network.maxclients", &o.max_clients, "10000", 1, kUint32Max, kRedis | kMutable,
          "Maximum number of connected clients. Further connections get an error and are closed. "
          "Reduced at startup if 'ulimit -n' is too low."),
      Int("network.maxclients-reserved", &o.reserved_clients, "-1", -1, kUint32Max,
          kRedis | kMutable,
          "The part of maxclients that is reserved for users who may run CLIENT KILL; -1: a tenth, "
          "from 4 to 32, or none if maxclients is below 16. One connection always stays "
          "unreserved."),
      Enum("network.protected-mode", &o.protected_mode, kFromField, "no|yes|private",
           kRedis | kMutable,
           "While no password is set, accept only clients on this machine. private: also those "
           "with a private address, such as 10.0.0.1."),
      Words("network.trusted-proxies", &o.trusted_proxies, "", 0,
            "Addresses or networks, such as 10.0.0.0/24, of load balancers that name their clients "
            "with the PROXY protocol."),
  };
}

}  // namespace kiwi::server

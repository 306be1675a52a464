#include "raft/transport/link_security.h"

#include <unistd.h>

#include <algorithm>
#include <utility>
#include <vector>

namespace kiwi::raft {

LinkSecurity::LinkSecurity(const TransportOptions& options, net::Loop* loop,
                           net::Resolver* resolver)
    : options_(options),
      store_(options.tls != nullptr ? *options.tls : no_tls_),
      loop_(loop),
      resolver_(resolver),
      handshaker_("kiwi-raft-tls", options.incoming_max) {}

void LinkSecurity::Handshake(net::Handshaker::Request request, net::Handshaker::Done done) {
  request.timeout_ms = options_.handshake_timeout_ms;
  handshaker_.Begin(request, [this, done = std::move(done)](const Result<net::Socket>& socket) {
    const bool posted = loop_->PostFunction([done, socket] { done(socket); });
    if (!posted && socket.ok()) ::close(socket->fd);
  });
}

void LinkSecurity::Connect(const std::string& host, int port, int64_t timeout_ms,
                           std::function<void(net::ConnectResult)> done) {
  auto secure = [this, host, done = std::move(done)](const net::ConnectResult& result) {
    const std::shared_ptr<const tls::Setup> setup = store_.current();
    if (result.failure != net::ConnectFailure::kNone || !setup->policy.between_nodes) {
      return done(result);
    }
    Handshake({.fd = result.fd, .context = setup->context, .host = host},
              [done](const Result<net::Socket>& socket) {
                if (!socket.ok()) return done({-1, net::ConnectFailure::kTls, socket.status()});
                done({socket->fd, net::ConnectFailure::kNone, {}, socket->tls});
              });
  };
  net::ConnectTcp(*loop_, *resolver_, host, port, timeout_ms, std::move(secure));
}

void LinkSecurity::Accept(int fd, std::function<void(Result<net::Socket>)> done) {
  if (!Permits(/*dialed=*/false, /*encrypted=*/true)) return done(net::Socket{fd});
  Handshake({.fd = fd,
             .context = store_.current()->context,
             .plain_allowed = Permits(/*dialed=*/false, /*encrypted=*/false)},
            [this, done = std::move(done)](const Result<net::Socket>& socket) {
              if (!socket.ok() || socket->tls == nullptr || IsNode(*socket->tls)) {
                return done(socket);
              }
              ::close(socket->fd);
              done(Status(StatusCode::kInvalidArgument,
                          "its certificate is not a node's: it has no name of tls.node-names"));
            });
}

bool LinkSecurity::Permits(bool dialed, bool encrypted) const {
  const std::shared_ptr<const tls::Setup> setup = store_.current();
  return encrypted == setup->policy.between_nodes || (!dialed && setup->policy.nodes_may_differ);
}

bool LinkSecurity::IsNode(const tls::Session& session) const {
  const std::vector<std::string> names = store_.current()->policy.node_names;
  // Without names, only the secret distinguishes nodes from clients, so it must not be empty.
  if (names.empty()) return std::ranges::none_of(options_.secrets, &std::string::empty);
  return std::ranges::any_of(names, [&](const std::string& name) { return session.PeerIs(name); });
}

}  // namespace kiwi::raft

#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/status.h"
#include "net/connector.h"
#include "net/handshaker.h"
#include "raft/transport/transport.h"
#include "tls/store.h"

namespace kiwi::raft {

// Decides which connections need TLS, and which certificates belong to nodes. The cluster's secret
// is checked afterwards (handshake.h), with or without TLS. All callbacks run on the transport's
// loop, and only Stop may be called from another thread.
class LinkSecurity {
 public:
  // The arguments must outlive the object.
  LinkSecurity(const TransportOptions& options, net::Loop* loop, net::Resolver* resolver);

  // Works like net::ConnectTcp. With TLS, the peer has proven that it is `host`.
  void Connect(const std::string& host, int port, int64_t timeout_ms,
               std::function<void(net::ConnectResult)> done);
  // Takes ownership of an accepted descriptor. With TLS, succeeds only if the peer's certificate
  // may belong to a node.
  void Accept(int fd, std::function<void(Result<net::Socket>)> done);
  // Returns false while Accept should not be called.
  bool has_room() const { return handshaker_.has_room(); }
  // Returns false for a connection that the rules no longer allow.
  bool Permits(bool dialed, bool encrypted) const;
  // Fails all handshakes. Call it before the loop stops.
  void Stop() { handshaker_.Stop(); }

 private:
  // Runs the handshake on another thread, and calls `done` on the loop.
  void Handshake(net::Handshaker::Request request, net::Handshaker::Done done);
  bool IsNode(const tls::Session& session) const;

  const TransportOptions& options_;
  const tls::Store no_tls_{};
  const tls::Store& store_;
  net::Loop* const loop_;
  net::Resolver* const resolver_;
  net::Handshaker handshaker_;
};

}  // namespace kiwi::raft

// Connects to a TCP address without blocking the loop. If the host name resolves to several
// addresses, they are tried in turn.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/status.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "net/tls/session.h"

namespace kiwi::net {

enum class ConnectFailure : uint8_t {
  kNone,
  kRefused,      // nobody listens
  kTimeout,      // no answer in time
  kUnreachable,  // unknown name, no route, no free descriptors, or any other error
  kTls,          // the TLS handshake failed
  kAborted,      // the loop is stopping
};

struct ConnectResult {
  int fd = -1;  // non-blocking, close-on-exec, TCP_NODELAY; the receiver owns it
  ConnectFailure failure = ConnectFailure::kNone;
  Status status;                                // on failure, the reason and the address
  std::shared_ptr<tls::Session> tls = nullptr;  // set only by callers that add TLS
};

// Connects to `host` and passes the result to `done`. Call this on the loop's thread. `done` runs
// exactly once, on that thread, after this call has returned and at the latest when the loop stops.
// `timeout_ms` does not cover the name lookup, which has the system's own timeout. The resolver
// must be destroyed before the loop.
void ConnectTcp(Loop& loop, Resolver& resolver, const std::string& host, int port,
                int64_t timeout_ms, std::function<void(ConnectResult)> done);

inline constexpr int64_t kFallbackDelayMs = 100;

// Works like ConnectTcp, but also tries `fallback` once `host` has failed, or has not connected
// within kFallbackDelayMs. The first connection wins, and no address is tried twice. If both hosts
// fail, `done` gets the failure of `host`.
void ConnectTcpWithFallback(Loop& loop, Resolver& resolver, const std::string& host,
                            const std::string& fallback, int port, int64_t timeout_ms,
                            std::function<void(ConnectResult)> done);

}  // namespace kiwi::net

// A small HTTP server for metrics. It has fixed paths, accepts only GET and HEAD, and runs on its
// own thread, which never blocks on a client.
//
// The damage that a hostile client can do is bounded. A request of more than 8 KiB, or a timeout,
// closes the connection. Each connection carries one request, and no file is ever read from the
// disk. Requests beyond the rate limit get a 429 without being processed. The rules in
// base/unauthenticated.h delay responses to clients that are guessing credentials. They also choose
// which connection to evict when the connection limit is reached, so that slow clients cannot lock
// out a fast one.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/runtime/runtime.h"
#include "base/status.h"
#include "base/unauthenticated.h"

namespace kiwi::monitoring {

// --- access ---

// The credentials that the endpoint accepts. A request's Authorization header must hold either
// "Bearer <token>", or "Basic ..." with the user and a password. If both kinds are configured,
// either one is enough. If neither is, every request is accepted. A browser cannot send a bearer
// token, so a token is also accepted as the Basic password for any user name.
struct Credentials {
  std::string user;
  std::vector<std::string> passwords = {};  // Any of them is accepted.
  std::vector<std::string> tokens = {};
  bool empty() const { return passwords.empty() && tokens.empty(); }
};

using HttpLogin = std::pair<std::string, std::string>;  // The user and the password.

// Returns true if a request satisfies the credentials. `header` is the value of its Authorization
// header, or empty if there is none. `basic` is set if that header has Basic credentials. Secrets
// are compared in constant time.
bool Authorized(const Credentials& credentials, std::string_view header,
                const std::optional<HttpLogin>& basic = std::nullopt);

// Returns false only for addresses that no other machine can reach: 127.0.0.0/8 and ::1.
bool ReachableFromOutside(std::string_view numeric_address);

// A token bucket that holds one second's worth of tokens. Not thread-safe.
class RateLimit {
 public:
  explicit RateLimit(int64_t per_second) : per_second_(per_second) {}
  void SetRate(int64_t per_second) { per_second_ = per_second; }
  // Takes a token, or returns false if there is none. `now_ns` must be monotonic.
  bool Take(int64_t now_ns);

 private:
  int64_t per_second_;  // 0 for no limit.
  bool begun_ = false;
  int64_t filled_at_ns_ = 0;
  double tokens_ = 0;
};

// --- the endpoint ---

struct HttpOptions {
  std::string bind = "127.0.0.1";    // A numeric IPv4 or IPv6 address.
  int port = 0;                      // 0 picks a free port.
  Credentials credentials;           // Required if other machines can reach `bind`.
  int64_t requests_per_second = 50;  // Limits authorized requests. 0 for no limit.
  // If true, a TLS gateway owns the port and passes connections to AddClient.
  bool behind_gateway = false;
  int connections_max = 32;
  int timeout_s = 2;  // Closes a connection that is idle for this long.
};

// Returns kConfig if the bind address is malformed, or if it is reachable from other machines and
// no credentials are set.
Status CheckBind(const HttpOptions& options);

struct HttpAnswer {
  int status = 200;
  std::string content_type = "text/plain; charset=utf-8";
  std::string body;
};

struct HttpRequest {
  PeerSource source = 0;
  // The user and the password in the header Kiwi-Login, which has the form of Basic credentials.
  std::optional<HttpLogin> login = {};
};
using HttpHandler = std::function<HttpAnswer(const HttpRequest&)>;

// Request counts, by outcome.
struct HttpStats {
  uint64_t answered = 0;
  uint64_t unauthorized = 0;  // 401
  uint64_t limited = 0;       // 429
  uint64_t refused = 0;       // 404 and 405
};

// Identifies the remote client behind a connection that the TLS gateway forwards.
struct GatewayClient {
  explicit GatewayClient(PeerSource from) : source(from) {}
  const PeerSource source;
  std::atomic<Evictable::Stage> stage{Evictable::Stage::kSilent};
};

// Thread-safe, except for Start and Stop.
class HttpEndpoint {
 public:
  enum class Audience : uint8_t {
    kTools,
    // Browsers have their own rate limit, so that status pages left open cannot make a metrics
    // scrape fail.
    kBrowsers,
    // For health probes. No credentials are needed and no rate limit applies, so that other clients
    // cannot make a probe fail. The response must be cheap and must not reveal any secret.
    kAnybody,
  };

  struct Route {
    std::string path;    // "/metrics"
    HttpHandler answer;  // Called on the endpoint's thread.
    Audience audience = Audience::kTools;
  };

  // The runtime must outlive the endpoint, and its timers must stop before that is destroyed.
  HttpEndpoint(HttpOptions options, std::vector<Route> routes, runtime::Runtime* runtime);
  ~HttpEndpoint();  // Calls Stop.
  HttpEndpoint(const HttpEndpoint&) = delete;
  HttpEndpoint& operator=(const HttpEndpoint&) = delete;

  // Returns the errors of CheckBind, or kNetwork if it cannot listen on the address.
  Status Start();
  void Stop();  // Waits for the request in progress. Idempotent.
  int port() const;

  // Takes ownership of a connected unix socket, and serves it. The endpoint must be running.
  void AddClient(int fd, std::shared_ptr<const GatewayClient> client);
  void SetRate(int64_t requests_per_second);
  // Returns kConfig, and changes nothing, if Start would refuse the credentials.
  Status SetCredentials(Credentials credentials);
  HttpStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

// Returns the routes for the status page: "/", the static files embedded at build time (the `page`
// folder and Chart.js), and /page/metrics. The page polls /page/metrics, which is served by
// `scrape`.
std::vector<HttpEndpoint::Route> StatusPageRoutes(HttpHandler scrape);

}  // namespace kiwi::monitoring

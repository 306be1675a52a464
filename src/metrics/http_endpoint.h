// A small HTTP server for metrics: fixed paths, GET and HEAD alone, one thread that never waits for a
// single client. Nothing here ever runs on a thread that serves clients of the database.
//
// What a hostile client can do is bounded: a request of more than 8 KiB, or silence for longer
// than the time-out, ends its connection; each connection carries one request; no file of the disk is
// ever served; what is asked more often than the rate limit allows is answered 429 without any work.
// The rules of base/strangers.h delay the answers to guessed credentials, and choose the connection
// that gives way to a new one: whoever asks quickly is answered, however many slow clients there are.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/status.h"
#include "base/strangers.h"
#include "metrics/access.h"

namespace kiwi::metrics {

struct HttpOptions {
  std::string bind = "127.0.0.1";    // numeric IPv4 or IPv6
  int port = 0;                      // 0: a free one, see port()
  Credentials credentials;           // must not be empty if bind is reachable from outside
  int64_t requests_per_second = 50;  // with the right credentials; 0: no limit
  bool behind_gateway = false;       // Another component listens there and calls AddClient.
  int connections_max = 32;
  int timeout_s = 2;  // without a byte from or to a client
};

// kConfig: no such address, or others could reach it and there are no credentials. Start would refuse
// the same.
Status CheckBind(const HttpOptions& options);

struct HttpAnswer {
  int status = 200;
  std::string content_type = "text/plain; charset=utf-8";
  std::string body;
};

// Totals, by answer.
struct HttpStats {
  uint64_t answered = 0;
  uint64_t unauthorized = 0;  // 401
  uint64_t limited = 0;       // 429
  uint64_t refused = 0;       // 404 and 405
};

// The client on whose behalf a gateway forwards bytes.
struct GatewayClient {
  explicit GatewayClient(PeerSource from) : source(from) {}
  const PeerSource source;
  std::atomic<Evictable::Stage> stage{Evictable::Stage::kSilent};
};

// Thread-safe, except Start and Stop.
class HttpEndpoint {
 public:
  enum class Audience : uint8_t {
    kTools,
    // Browsers have a rate limit of their own, so that open pages cannot make a scrape fail.
    kBrowsers,
    // Such a route needs no credentials and has no rate limit, so that strangers cannot make a probe
    // fail. Its answer must be cheap and must tell no secret.
    kAnybody,
  };

  struct Route {
    std::string path;                    // "/metrics"
    std::function<HttpAnswer()> answer;  // The endpoint's thread calls it.
    Audience audience = Audience::kTools;
  };

  // The clock outlives it.
  HttpEndpoint(HttpOptions options, std::vector<Route> routes, Clock* clock);
  ~HttpEndpoint();  // Stop()
  HttpEndpoint(const HttpEndpoint&) = delete;
  HttpEndpoint& operator=(const HttpEndpoint&) = delete;

  // kConfig: no credentials, and others could reach it; kNetwork: the address cannot be listened on.
  Status Start();
  void Stop();  // waits for an answer that is being made. Idempotent.
  int port() const;

  // Takes ownership of a connected unix socket, and serves it. The endpoint must be running.
  void AddClient(int fd, std::shared_ptr<const GatewayClient> client);
  void SetRate(int64_t requests_per_second);
  // kConfig, and nothing changes: Start would refuse them.
  Status SetCredentials(Credentials credentials);
  HttpStats stats() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

}  // namespace kiwi::metrics

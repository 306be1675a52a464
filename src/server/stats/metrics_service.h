// The server's metrics: answers scrapes over HTTP (docs/metrics.md) and keeps the last while of a few
// key figures. Has threads of its own; nothing here is on the way of a request.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/thread.h"
#include "commands/core/info_stats.h"
#include "metrics/history.h"
#include "metrics/http_endpoint.h"
#include "metrics/scrape.h"
#include "tls/store.h"

namespace kiwi::server {

struct Components;
class HttpsGateway;

struct MetricsOptions {
  metrics::HttpOptions http;                           // port 0: no endpoint
  tls::ClientAuth client_auth = tls::ClientAuth::kNo;  // It applies with http.behind_gateway.
  int64_t interval_ms = 1000;
  int64_t retention_s = 300;
};

// Whether it would start.
Status CheckMetrics(const MetricsOptions& options);

// Returns the routes /livez and /readyz, which anybody may request (docs/decisions/069).
std::vector<metrics::HttpEndpoint::Route> ProbeRoutes(std::function<bool()> ready);

// Thread-safe, except Start and Stop.
class MetricsService {
 public:
  // Both outlive it.
  MetricsService(const MetricsOptions& options, Components* parts, Clock* clock);
  ~MetricsService();  // Stop()

  // The server runs. kConfig, kNetwork: as HttpEndpoint.
  Status Start();
  void Stop();

  void SetHistory(int64_t interval_ms, int64_t retention_s);
  void SetRate(int64_t requests_per_second);
  Status SetCredentials(metrics::Credentials credentials);

  std::vector<commands::HistorySample> History() const;
  metrics::HttpStats http_stats() const;

 private:
  int64_t NsUntilSample() const;
  void Sample();
  metrics::HttpAnswer Health() const;

  const MetricsOptions options_;
  Components* const parts_;
  Clock* const clock_;
  std::unique_ptr<metrics::HttpEndpoint> http_;  // null: there is no port
  std::unique_ptr<HttpsGateway> https_;          // It is null without TLS.
  metrics::History<commands::kHistoryStats.size()> history_;

  std::atomic<int64_t> interval_ms_;
  // Of the sampling thread.
  uint64_t commands_seen_ = 0;
  int64_t sampled_at_ns_ = 0;
  ServiceThread thread_;
};

// The samples of one path each; any thread.
std::vector<prometheus::MetricFamily> CollectRuntimeMetrics(Components& parts);
std::vector<prometheus::MetricFamily> CollectRaftMetrics(Components& parts);
std::vector<prometheus::MetricFamily> CollectStorageMetrics(Components& parts);

}  // namespace kiwi::server

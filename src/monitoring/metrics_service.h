// Serves the metrics port (docs/metrics.md), and periodically samples a few important metrics to
// keep a history of them. The service has its own threads, so it never delays a client request.
#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <vector>

#include "base/clock.h"
#include "base/metrics/history.h"
#include "base/metrics/report.h"
#include "base/runtime/service.h"
#include "base/scheduler/worker_pool.h"
#include "clients/connection/client_registry.h"
#include "cluster/health/health_check.h"
#include "cluster/membership/local_node.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/users.h"
#include "monitoring/http_endpoint.h"
#include "net/tls/store.h"
#include "request/batch/dispatcher.h"
#include "request/batch/stats.h"
#include "request/batch/user_accounts.h"

namespace kiwi::monitoring {

class HttpsGateway;
class Profiler;

struct MetricsOptions {
  bool enabled = true;  // If false, the endpoint serves only health checks, and nothing is sampled.
  HttpOptions http;     // Port 0 turns the endpoint off.
  tls::ClientAuth client_auth = tls::ClientAuth::kNo;  // Used only if http.behind_gateway is set.
  int64_t interval_ms = 1000;
  int64_t retention_s = 300;
};

// Returns the error with which MetricsService::Start would refuse the options.
Status CheckMetrics(const MetricsOptions& options);

// Thread-safe, except for Start.
class MetricsService {
 public:
  // The pointers must be valid from Start until the shutdown.
  struct Sources {
    membership::LocalNode local;
    membership::HealthCheck* health;
    const tls::Store* tls;
    const request::Stats* stats;
    const request::Backpressure* backpressure;
    const connection::ClientRegistry* clients;
    acl::AclUsers* users;
    request::UserAccounts* accounts;
    acl::AuditLog* audit;
    const scheduler::PriorityChannel* channel;
    const net::LoopPool* loops;
    const scheduler::WorkerPool* workers;
  };

  // The registry and the profiler must outlive the service.
  MetricsService(const MetricsOptions& options, const Sources& sources,
                 const metrics::Registry* registry, Profiler* profiler);
  ~MetricsService();

  // Returns the same errors as HttpEndpoint::Start.
  Status Start();

  void SetHistory(int64_t interval_ms, int64_t retention_s);
  void SetRate(int64_t requests_per_second);
  Status SetCredentials(Credentials credentials);

  const metrics::History& history() const { return history_; }
  void AddStats(metrics::Report& out) const;

 private:
  // Returns the routes of the metrics and of the status page.
  std::vector<HttpEndpoint::Route> MetricsRoutes(const metrics::Registry* registry,
                                                 Profiler* profiler);
  int64_t NsUntilSample() const;
  void Sample();
  HttpAnswer Health() const;
  HttpAnswer History() const;
  HttpAnswer Top(Profiler& profiler, const HttpRequest& request);
  void RecordFailedLogin(const std::string& name) const;

  const MetricsOptions options_;
  const Sources sources_;
  Clock* const clock_;
  std::unique_ptr<HttpEndpoint> http_;   // Null if no metrics port is configured.
  std::unique_ptr<HttpsGateway> https_;  // Null without TLS.
  metrics::History history_;
  LoginThrottle logins_;  // For the logins of ACL users on the status page.

  std::atomic<int64_t> interval_ms_;
  // Only the sampling thread uses the next two fields.
  uint64_t commands_seen_ = 0;
  int64_t sampled_at_ns_ = 0;
  runtime::Service thread_{"kiwi-metrics", sources_.local.runtime(), runtime::Phase::kBeforeDrain};
};

// Answers health probes on the metrics port while the server loads its data, which may take
// minutes. This lets a supervisor distinguish a loading node from a hung one. Not thread-safe.
class LoadingEndpoint {
 public:
  LoadingEndpoint();
  ~LoadingEndpoint();  // Calls Stop.

  // Does nothing if there is no metrics port. Returns the same errors as MetricsService::Start.
  Status Start(const MetricsOptions& options, std::shared_ptr<const tls::Store> certificates);
  // Frees the port for MetricsService.
  void Stop();

 private:
  std::shared_ptr<const tls::Store> certificates_;
  runtime::Runtime runtime_{&SystemClock()};  // The node does not exist yet.
  std::unique_ptr<HttpEndpoint> http_;
  std::unique_ptr<HttpsGateway> https_;
};

}  // namespace kiwi::monitoring

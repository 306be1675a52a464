#include "server/stats/loading_endpoint.h"

#include <utility>
#include <vector>

#include "metrics/status_page.h"
#include "server/settings/settings_tls.h"
#include "server/stats/https_gateway.h"

namespace kiwi::server {

LoadingEndpoint::LoadingEndpoint() = default;

LoadingEndpoint::~LoadingEndpoint() { Stop(); }

Status LoadingEndpoint::Start(const config::Config& config, const ServerOptions& options) {
  const MetricsOptions& metrics = options.metrics;
  if (metrics.http.port == 0) return {};
  std::vector<metrics::HttpEndpoint::Route> routes = ProbeRoutes([] { return false; });
  const auto loading = [] {
    return metrics::HttpAnswer{.status = 503, .body = "loading the data\n"};
  };
  for (const char* path : {"/health", "/metrics"}) routes.push_back({path, loading});
  for (auto& file : metrics::StatusPageRoutes(loading)) routes.push_back(std::move(file));
  http_ = std::make_unique<metrics::HttpEndpoint>(metrics.http, std::move(routes), &SystemClock());
  KIWI_RETURN_IF_ERROR(http_->Start());
  if (!metrics.http.behind_gateway) return {};

  // The server's own store checks the node's host name, which is known only after loading.
  const ServerOptions without_cluster;
  KIWI_RETURN_IF_ERROR(ConfigureTls(config, without_cluster));
  certificates_ = without_cluster.tls;
  https_ = std::make_unique<HttpsGateway>(metrics.http, metrics.client_auth, certificates_.get(),
                                          http_.get());
  return https_->Start();
}

void LoadingEndpoint::Stop() {
  https_.reset();
  http_.reset();
}

}  // namespace kiwi::server

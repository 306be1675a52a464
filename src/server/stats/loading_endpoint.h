// Answers the probes on the metrics port while the server loads its data, which may take minutes. A
// supervisor can thus tell a node that is loading from one that hangs.
#pragma once

#include <memory>

#include "base/status.h"
#include "config/config.h"
#include "metrics/http_endpoint.h"
#include "server/options.h"

namespace kiwi::server {

class HttpsGateway;

// One thread starts and stops the endpoint.
class LoadingEndpoint {
 public:
  LoadingEndpoint();
  ~LoadingEndpoint();  // Calls Stop.

  // Does nothing without a metrics port. Fails as the server's own endpoint would.
  Status Start(const config::Config& config, const ServerOptions& options);
  // Frees the port for MetricsService.
  void Stop();

 private:
  std::shared_ptr<tls::Store> certificates_;
  std::unique_ptr<metrics::HttpEndpoint> http_;
  std::unique_ptr<HttpsGateway> https_;
};

}  // namespace kiwi::server

#include "server/settings/settings_metrics.h"

namespace kiwi::server {

using config::Config;

namespace {

metrics::Credentials CredentialsOf(const Config& config) {
  return {.user = config.Get<"metrics.user">(),
          .passwords = config.Get<"metrics.password">(),
          .tokens = config.Get<"metrics.token">()};
}

}  // namespace

stats::MetricsOptions MakeMetricsOptions(const Config& config) {
  stats::MetricsOptions options;
  options.http.bind = config.Get<"metrics.bind">();
  options.http.port = static_cast<int>(config.Get<"metrics.port">());
  options.http.credentials = CredentialsOf(config);
  options.http.requests_per_second = config.Get<"metrics.rate-limit">();
  options.http.behind_gateway = config.Get<"metrics.tls">() != "no";
  if (config.Get<"metrics.tls">() == "mutual") options.client_auth = tls::ClientAuth::kRequired;
  options.interval_ms = config.Get<"metrics.interval-ms">();
  options.retention_s = config.Get<"metrics.retention-seconds">();
  return options;
}

metrics::TracingOptions MakeTracingOptions(const Config& config) {
  return {.target = {.url = config.Get<"tracing.endpoint">(),
                     .headers = config.Get<"tracing.headers">(),
                     .ca_cert_file = config.Get<"tracing.ca-cert-file">()},
          .service_name = config.Get<"tracing.service-name">()};
}

void BindMetrics(Config* config, Components* parts) {
  const auto sampling = [](const Config& c) {
    Spans().SetSampling(static_cast<uint64_t>(c.Get<"tracing.sample-one-in">()));
    return Status::Ok();
  };
  (void)sampling(*config);
  config->OnChange("tracing.sample-one-in", sampling);
  const auto stages = [parts](const Config& c) {
    parts->stages.SetEnabled(c.Get<"metrics.stages">());
    return Status::Ok();
  };
  (void)stages(*config);
  config->OnChange("metrics.stages", stages);
  config->OnChange("metrics.rate-limit", [parts](const Config& c) {
    parts->monitoring.metrics.SetRate(c.Get<"metrics.rate-limit">());
    return Status::Ok();
  });
  config->OnChange({"metrics.interval-ms", "metrics.retention-seconds"}, [parts](const Config& c) {
    parts->monitoring.metrics.SetHistory(c.Get<"metrics.interval-ms">(),
                                         c.Get<"metrics.retention-seconds">());
    return Status::Ok();
  });
  config->OnChange({"metrics.user", "metrics.password", "metrics.token"}, [parts](const Config& c) {
    return parts->monitoring.metrics.SetCredentials(CredentialsOf(c));
  });
}

}  // namespace kiwi::server

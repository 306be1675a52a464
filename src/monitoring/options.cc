#include "monitoring/options.h"

#include <vector>

#include "base/numbers.h"
#include "base/trace.h"

namespace kiwi::monitoring {
namespace {

struct RecordingOptions {
  SlowCallRecorder::Thresholds thresholds;
  size_t slow_entries_max = 0;
  size_t request_entries_max = 0;
  size_t reply_entries_max = 0;
  bool slots = false;
  bool latency = false;
  std::vector<double> percentiles;
  uint64_t span_sampling = 0;
};

void ToPercentiles(const config::Value& value, std::vector<double>* percents) {
  for (const std::string& word : value.words) {
    if (double percent = 0; ParseDouble(word, &percent)) percents->push_back(percent);
  }
}

void ToEndpointTls(const config::Value& value, MetricsOptions* options) {
  options->http.behind_gateway = value.text != "no";
  if (value.text == "mutual") options->client_auth = tls::ClientAuth::kRequired;
}

config::Rows RecordingRows(RecordingOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("log.slowlog-log-slower-than", &o.thresholds.slow_us, "10000", -1, kUnbounded,
          kRedis | kMutable,
          "Record commands in the slow log that run longer than this many microseconds; 0: all; "
          "-1: none.",
          "commandlog-execution-slower-than"),
      Int("log.slowlog-max-len", &o.slow_entries_max, "128", 0, kUnbounded, kRedis | kMutable,
          "Maximum number of entries in the slow log.", "commandlog-slow-execution-max-len"),
      Int("log.commandlog-request-larger-than", &o.thresholds.request_bytes, "1048576", -1,
          kUnbounded, kRedis | kMutable,
          "Record requests of at least this many bytes in COMMANDLOG; 0: all; -1: none."),
      Int("log.commandlog-large-request-max-len", &o.request_entries_max, "128", 0, kUnbounded,
          kRedis | kMutable, "Maximum number of large requests in COMMANDLOG."),
      Int("log.commandlog-reply-larger-than", &o.thresholds.reply_bytes, "1048576", -1, kUnbounded,
          kRedis | kMutable,
          "Record commands with replies of at least this many bytes in COMMANDLOG; 0: all; -1: "
          "none."),
      Int("log.commandlog-large-reply-max-len", &o.reply_entries_max, "128", 0, kUnbounded,
          kRedis | kMutable, "Maximum number of commands with large replies in COMMANDLOG."),
      Int("log.latency-monitor-threshold", &o.thresholds.latency_ms, "0", 0, kUnbounded,
          kRedis | kMutable,
          "Record events in the latency monitor that take at least this many milliseconds; 0: "
          "off."),
      EnumSet("metrics.cluster-slot-stats-enabled", &o.slots, "no", "no|yes|cpu|net",
              kRedis | kMutable,
              "Count the processor time and the network bytes of each slot, for CLUSTER "
              "SLOT-STATS. cpu and net act like yes."),
      Bool("metrics.latency-tracking", &o.latency, "yes", kRedis | kMutable,
           "Keep a latency histogram of every command."),
      Row(OptionType::kPercentiles, "metrics.latency-tracking-info-percentiles",
          Via<ToPercentiles>(&o.percentiles), "50 99 99.9", kRedis | kMutable,
          "Percentiles that INFO latencystats shows."),
      Int("tracing.sample-one-in", &o.span_sampling, "1000", 0, kIntMax, kMutable,
          "Export one in this many requests or pipelines, chosen at random. 0: only those that "
          "clients ask for with CLIENT TRACE."),
  };
}

}  // namespace

config::Rows MetricsRows(MetricsOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bool("metrics.enabled", &o.enabled, kFromField, 0,
           "no: keep no history, and serve neither /metrics nor the status page. INFO and the "
           "health checks still work.",
           "raft.metrics.enabled"),
      Text("metrics.bind", &o.http.bind, kFromField, 0,
           "IPv4 or IPv6 address of the HTTP endpoint. An address that other machines can reach "
           "needs a password or a token."),
      Int("metrics.port", &o.http.port, kFromField, 0, 65535, kBasic,
          "TCP port of the HTTP endpoint for /metrics (Prometheus), /health, /livez and /readyz; "
          "0: no endpoint."),
      Enum("metrics.tls", Via<ToEndpointTls>(&o), "no", "no|yes|mutual", 0,
           "yes: the endpoint speaks HTTPS, with tls-cert-file. mutual: its clients must also "
           "present a certificate."),
      Text("metrics.user", &o.http.credentials.user, "kiwi", kMutable,
           "User name for HTTP basic authentication, used with metrics.password."),
      Words(
          "metrics.password", &o.http.credentials.passwords, "", kMutable | kSecret,
          "Password of metrics.user, or several while you rotate it; empty: none. CONFIG GET never "
          "shows it."),
      Words("metrics.token", &o.http.credentials.tokens, "", kMutable | kSecret,
            "One or more bearer tokens that are accepted instead of the password; empty: none. In "
            "a browser, enter the token as the password. CONFIG GET never shows it."),
      Int("metrics.rate-limit", &o.http.requests_per_second, kFromField, 0, 100000, kMutable,
          "Maximum number of requests per second to the endpoint. Further requests get status 429. "
          "0: no limit."),
      Int("metrics.interval-ms", &o.interval_ms, kFromField, 100, 3600000, kMutable,
          "Milliseconds between two samples of the history (INFO history, RAFT.STATUS HISTORY).",
          "raft.metrics.collection_interval_ms"),
      Int("metrics.retention-seconds", &o.retention_s, kFromField, 1, 86400, kMutable,
          "Length of the history in seconds. If that needs more than 10000 samples, all but the "
          "newest 5000 are thinned out.",
          "raft.metrics.retention_period_sec"),
  };
}

config::Rows TracingRows(TracingOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("tracing.endpoint", &o.target.url, "", 0,
           "URL of an OpenTelemetry collector for OTLP/HTTP, such as http://127.0.0.1:4318. The "
           "path is /v1/traces unless the URL has one. Empty: tracing is disabled."),
      Text("tracing.headers", &o.target.headers, "", kSecret,
           "HTTP headers for the collector, as in OTEL_EXPORTER_OTLP_HEADERS: "
           "name=value,name=value. CONFIG GET never shows them."),
      Text("tracing.ca-cert-file", &o.target.ca_cert_file, "", 0,
           "PEM file with the CAs that may sign the certificate of an HTTPS collector; empty: the "
           "system's CAs."),
      Text("tracing.service-name", &o.service_name, kFromField, 0,
           "The attribute service.name of the spans. Use a different name for each cluster."),
  };
}

void AddOptions(config::TableBuilder* table) {
  table->Add(MetricsRows);
  table->Add(TracingRows);
  table->Add(RecordingRows);
}

void FollowOptions(config::Config* config, Services* services, request::Stats* counters,
                   bool cluster_enabled) {
  config->Follow(RecordingRows, [=](const RecordingOptions& o) {
    services->slow_calls.SetThresholds(o.thresholds);
    services->command_logs[CommandLogKind::kSlow].SetMaxLength(o.slow_entries_max);
    services->command_logs[CommandLogKind::kLargeRequest].SetMaxLength(o.request_entries_max);
    services->command_logs[CommandLogKind::kLargeReply].SetMaxLength(o.reply_entries_max);
    counters->slots().SetEnabled(cluster_enabled && o.slots);
    counters->SetLatencyTracking(o.latency);
    counters->SetLatencyPercentiles(o.percentiles);
    Spans().SetSampling(o.span_sampling);
  });
  config->OnChange(MetricsRows, [services](const MetricsOptions& o) {
    services->metrics.SetRate(o.http.requests_per_second);
    services->metrics.SetHistory(o.interval_ms, o.retention_s);
    return services->metrics.SetCredentials(o.http.credentials);
  });
}

}  // namespace kiwi::monitoring

#include "server/stats/metrics_service.h"

#include <prometheus/collectable.h>

#include <algorithm>
#include <chrono>
#include <utility>

#include "metrics/status_page.h"
#include "server/components.h"
#include "server/stats/https_gateway.h"
#include "server/stats/shard_stats.h"

namespace kiwi::server {
namespace {

using metrics::HttpAnswer;

// What one path tells, as prometheus-cpp sees it.
class Group final : public prometheus::Collectable {
 public:
  using Collector = std::vector<prometheus::MetricFamily> (*)(Components&);
  Group(Collector collector, Components* parts) : collector_(collector), parts_(parts) {}
  std::vector<prometheus::MetricFamily> Collect() const override { return collector_(*parts_); }

 private:
  const Collector collector_;
  Components* const parts_;
};

std::function<HttpAnswer()> AnswerOf(std::vector<Group> groups) {
  return [groups = std::move(groups)] {
    HttpAnswer answer{.content_type = "text/plain; version=0.0.4; charset=utf-8"};
    for (const Group& group : groups) answer.body += metrics::Render(group.Collect());
    return answer;
  };
}

size_t SamplesFor(int64_t interval_ms, int64_t retention_s) {
  return static_cast<size_t>(std::max<int64_t>(1, retention_s * 1000 / interval_ms));
}

}  // namespace

Status CheckMetrics(const MetricsOptions& options) {
  return options.http.port == 0 ? Status() : metrics::CheckBind(options.http);
}

std::vector<metrics::HttpEndpoint::Route> ProbeRoutes(std::function<bool()> ready) {
  const auto readiness = [ready = std::move(ready)] {
    return ready() ? HttpAnswer{.body = "ok\n"} : HttpAnswer{.status = 503, .body = "not ready\n"};
  };
  constexpr auto kAnybody = metrics::HttpEndpoint::Audience::kAnybody;
  return {{"/livez", [] { return HttpAnswer{.body = "ok\n"}; }, kAnybody},
          {"/readyz", readiness, kAnybody}};
}

MetricsService::MetricsService(const MetricsOptions& options, Components* parts, Clock* clock)
    : options_(options), parts_(parts), clock_(clock), interval_ms_(options.interval_ms) {
  history_.SetSize(SamplesFor(options.interval_ms, options.retention_s));
  if (options.http.port == 0) return;
  const Group runtime(CollectRuntimeMetrics, parts);
  const Group raft(CollectRaftMetrics, parts);
  const Group storage(CollectStorageMetrics, parts);
  const Group shard(CollectShardMetrics, parts);
  const Group overview(CollectShardOverview, parts);
  std::vector<metrics::HttpEndpoint::Route> routes = {
      {"/metrics", AnswerOf({runtime, raft, storage, shard})},
      {"/metrics/runtime", AnswerOf({runtime})},
      {"/metrics/raft", AnswerOf({raft})},
      {"/metrics/storage", AnswerOf({storage})},
      {"/metrics/shard", AnswerOf({shard})},
      {"/health", [this] { return Health(); }}};
  for (auto& probe : ProbeRoutes([parts] { return parts->membership.health.IsReady(); })) {
    routes.push_back(std::move(probe));
  }
  for (auto& file :
       metrics::StatusPageRoutes(AnswerOf({runtime, raft, storage, shard, overview}))) {
    routes.push_back(std::move(file));
  }
  http_ = std::make_unique<metrics::HttpEndpoint>(options.http, std::move(routes), clock);
}

MetricsService::~MetricsService() { Stop(); }

Status MetricsService::Start() {
  if (http_ != nullptr) KIWI_RETURN_IF_ERROR(http_->Start());
  if (http_ != nullptr && options_.http.behind_gateway) {
    https_ = std::make_unique<HttpsGateway>(options_.http, options_.client_auth,
                                            parts_->options.tls.get(), http_.get());
    KIWI_RETURN_IF_ERROR(https_->Start());
  }
  return thread_.StartLoop("kiwi-metrics", [this] {
    while (thread_.Sleep(std::chrono::nanoseconds(NsUntilSample()))) {
      if (NsUntilSample() <= 0) Sample();
    }
  });
}

void MetricsService::Stop() {
  thread_.Stop();
  https_.reset();
  if (http_ != nullptr) http_->Stop();
}

void MetricsService::SetHistory(int64_t interval_ms, int64_t retention_s) {
  history_.SetSize(SamplesFor(interval_ms, retention_s));
  interval_ms_ = interval_ms;
  thread_.Wake();
}

void MetricsService::SetRate(int64_t requests_per_second) {
  if (http_ != nullptr) http_->SetRate(requests_per_second);
}

Status MetricsService::SetCredentials(metrics::Credentials credentials) {
  return http_ != nullptr ? http_->SetCredentials(std::move(credentials)) : Status();
}

metrics::HttpStats MetricsService::http_stats() const {
  return http_ != nullptr ? http_->stats() : metrics::HttpStats();
}

HttpAnswer MetricsService::Health() const {
  const std::string fault = parts_->membership.health.FindFault();
  if (fault.empty()) return {.body = "ok\n"};
  return {.status = 503, .body = fault + "\n"};
}

// --- history ---

int64_t MetricsService::NsUntilSample() const {
  return sampled_at_ns_ + interval_ms_ * 1'000'000 - clock_->MonotonicNs();
}

void MetricsService::Sample() {
  const int64_t now_ns = clock_->MonotonicNs();
  const uint64_t commands = parts_->stats.SinceStart(request::Counter::kCommandsProcessed);
  const raft::NodeStatus node = parts_->engine->node().GetStatus();
  const double passed_s = static_cast<double>(now_ns - sampled_at_ns_) / 1e9;
  const double rate =
      sampled_at_ns_ == 0 ? 0 : static_cast<double>(commands - commands_seen_) / passed_s;
  commands_seen_ = commands;
  sampled_at_ns_ = now_ns;
  int64_t behind = 0;  // the slowest peer
  for (const auto& peer : node.peers) {
    if (peer.id != node.id && parts_->cluster != nullptr) {
      behind = std::max(behind, parts_->cluster->LagOf(peer, node.last_index).entries);
    }
  }
  history_.Add({.unix_ms = clock_->WallMs(),
                .stats = {rate, static_cast<double>(parts_->registry.count()),
                          static_cast<double>(parts_->channel.total_depth()),
                          static_cast<double>(parts_->loops.size()),
                          static_cast<double>(parts_->workers.size()),
                          static_cast<double>(parts_->backpressure.full.events()),
                          static_cast<double>(node.term), static_cast<double>(node.commit_index),
                          static_cast<double>(node.applied_index), static_cast<double>(behind)}});
}

std::vector<commands::HistorySample> MetricsService::History() const {
  std::vector<commands::HistorySample> samples;
  for (const auto& sample : history_.Samples()) {
    samples.push_back({.unix_ms = sample.unix_ms, .stats = sample.stats});
  }
  return samples;
}

}  // namespace kiwi::server

#include "monitoring/metrics_service.h"

#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <functional>
#include <nlohmann/json.hpp>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "base/memory_usage.h"
#include "commands/acl/users.h"
#include "engine/engine.h"
#include "monitoring/top/profiler.h"
#include "net/connection.h"
#include "net/handshaker.h"
#include "net/listener.h"
#include "net/loop.h"
#include "raft/node/node.h"

namespace kiwi::monitoring {

// --- HttpsGateway ---

// Terminates TLS for the metrics endpoint, on its own threads. The gateway exists because Debian
// builds libmicrohttpd with GnuTLS, which would not follow this server's TLS options. Start and the
// destructor must run on the same thread.
class HttpsGateway {
 public:
  // Listens at the address in `options`. The store and the endpoint must outlive the gateway.
  HttpsGateway(const HttpOptions& options, tls::ClientAuth auth, const tls::Store* store,
               HttpEndpoint* endpoint);
  // Closes all connections.
  ~HttpsGateway();

  Status Start();

 private:
  void OnAccept(int fd);
  // Connects a client to the endpoint through a local socket pair.
  void Serve(const net::Socket& client);

  const int64_t timeout_ms_;
  const tls::ClientAuth auth_;
  const tls::Store* const store_;
  HttpEndpoint* const endpoint_;
  net::Loop loop_;
  net::Handshaker handshaker_;
  net::Listener listener_;
};

namespace {

// Copies bytes between a client and the endpoint, and deletes itself when both connections have
// closed.
class HttpBridge final : public net::Connection::Handler {
 public:
  HttpBridge(net::Connection* client, net::Connection* endpoint,
             std::shared_ptr<GatewayClient> shared)
      : client_(client), endpoint_(endpoint), shared_(std::move(shared)) {
    client->SetHandler(this);
    endpoint->SetHandler(this);
  }

  void OnInput(net::Connection& from) override {
    constexpr size_t kForwardedBytesMax = 64 << 10;
    const std::string_view bytes = from.input().data();
    if (&from == client_) request_bytes_ += bytes.size();
    shared_->stage = Evictable::Stage::kTalking;
    if (request_bytes_ > kForwardedBytesMax) {
      return from.Close({StatusCode::kNetwork, "the request is too long"});
    }
    if (net::Connection* const to = Other(from)) to->Write(bytes);
    from.input().Consume(bytes.size());
  }
  void OnDrained(net::Connection&) override {}
  // A client that has half-closed its connection still gets the response.
  void OnEndOfInput(net::Connection& connection) override {
    if (&connection == endpoint_) Handler::OnEndOfInput(connection);
  }
  void OnClosed(net::Connection& connection, const Status&) override {
    net::Connection* const other = Other(connection);
    (&connection == client_ ? client_ : endpoint_) = nullptr;
    if (other != nullptr) return other->CloseAfterFlush();
    const std::unique_ptr<HttpBridge> self(this);
  }

 private:
  net::Connection* Other(const net::Connection& one) const {
    return &one == client_ ? endpoint_ : client_;
  }

  net::Connection* client_;
  net::Connection* endpoint_;
  const std::shared_ptr<GatewayClient> shared_;
  size_t request_bytes_ = 0;
};

}  // namespace

HttpsGateway::HttpsGateway(const HttpOptions& options, tls::ClientAuth auth,
                           const tls::Store* store, HttpEndpoint* endpoint)
    : timeout_ms_(options.timeout_s * 1000),
      auth_(auth),
      store_(store),
      endpoint_(endpoint),
      loop_({.name = "kiwi-https", .close_linger_ms = timeout_ms_}),
      handshaker_("kiwi-https-tls", static_cast<size_t>(options.connections_max)),
      listener_(
          &loop_, {.bind = {options.bind}, .port = options.port, .unix_socket = {}},
          [this](int fd) { OnAccept(fd); }, [this] { return handshaker_.has_room(); }) {}

HttpsGateway::~HttpsGateway() {
  listener_.Close();
  handshaker_.Stop();
  loop_.Stop();
}

Status HttpsGateway::Start() {
  KIWI_RETURN_IF_ERROR(listener_.Start().WithContext("cannot serve metrics"));
  return loop_.Start();
}

void HttpsGateway::OnAccept(int fd) {
  handshaker_.Begin(
      {.fd = fd, .context = store_->current()->context, .auth = auth_, .timeout_ms = timeout_ms_},
      [this](const Result<net::Socket>& socket) {
        if (!socket.ok()) return;
        if (!loop_.PostFunction([this, client = *socket] { Serve(client); })) ::close(socket->fd);
      });
}

void HttpsGateway::Serve(const net::Socket& socket) {
  net::Connection* const client = net::AdoptDescriptor(loop_, socket.fd, socket.tls);
  if (client == nullptr) return;
  const auto shared = std::make_shared<GatewayClient>(SourceOf(socket.fd));
  net::Connection* endpoint = nullptr;
  if (int ends[2];
      ::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) == 0) {
    endpoint_->AddClient(ends[0], shared);
    endpoint = net::AdoptDescriptor(loop_, ends[1]);
  }
  if (endpoint == nullptr) return client->Close({StatusCode::kBusy, "no descriptors are free"});
  std::ignore = std::make_unique<HttpBridge>(client, endpoint, shared).release();
}

// --- MetricsService ---

namespace {

size_t SamplesFor(int64_t interval_ms, int64_t retention_s) {
  return static_cast<size_t>(std::max<int64_t>(1, retention_s * 1000 / interval_ms));
}

HttpAnswer NotReady() { return {.status = 503, .body = "not ready\n"}; }

// "draining" tells a load balancer to send no new connections, but to keep those that exist.
HttpAnswer Readiness(const health::Conditions& conditions) {
  if (conditions.ready()) return {.body = "ok\n"};
  if (conditions.Find(health::Severity::kUnavailable) != nullptr) return NotReady();
  return {.status = 503, .body = "draining\n"};
}

// Returns the routes /livez and /readyz, which need no credentials (docs/decisions/069).
std::vector<HttpEndpoint::Route> ProbeRoutes(const HttpHandler& readiness) {
  constexpr auto kAnybody = HttpEndpoint::Audience::kAnybody;
  return {{"/livez", [](const HttpRequest&) { return HttpAnswer{.body = "ok\n"}; }, kAnybody},
          {"/readyz", readiness, kAnybody}};
}

}  // namespace

Status CheckMetrics(const MetricsOptions& options) {
  return options.http.port == 0 ? Status() : CheckBind(options.http);
}

MetricsService::MetricsService(const MetricsOptions& options, const Sources& sources,
                               const metrics::Registry* registry, Profiler* profiler)
    : options_(options),
      sources_(sources),
      clock_(sources.local.clock),
      interval_ms_(options.interval_ms) {
  history_.SetSpan(SamplesFor(options.interval_ms, options.retention_s));
  if (options.http.port == 0) return;
  std::vector<HttpEndpoint::Route> routes;
  if (options.enabled) routes = MetricsRoutes(registry, profiler);
  routes.push_back({"/health", [this](const HttpRequest&) { return Health(); }});
  const auto ready = [this](const HttpRequest&) { return Readiness(sources_.health->Current()); };
  for (auto& probe : ProbeRoutes(ready)) routes.push_back(std::move(probe));
  http_ = std::make_unique<HttpEndpoint>(options.http, std::move(routes), sources.local.runtime());
  sources.local.runtime()->OnStop(runtime::Phase::kBeforeDrain, [this] {
    https_.reset();
    http_->Stop();
  });
}

MetricsService::~MetricsService() = default;

std::vector<HttpEndpoint::Route> MetricsService::MetricsRoutes(const metrics::Registry* registry,
                                                               Profiler* profiler) {
  const auto scrape = [registry](metrics::Sections pages) -> HttpHandler {
    return [registry, pages](const HttpRequest&) {
      return HttpAnswer{.content_type = "text/plain; version=0.0.4; charset=utf-8",
                        .body = registry->Collect(pages).MetricsText()};
    };
  };
  constexpr metrics::Sections kAllPages =
      metrics::kPageRuntime | metrics::kPageRaft | metrics::kPageStorage | metrics::kPageShard;
  std::vector<HttpEndpoint::Route> routes = {{"/metrics", scrape(kAllPages)},
                                             {"/metrics/runtime", scrape(metrics::kPageRuntime)},
                                             {"/metrics/raft", scrape(metrics::kPageRaft)},
                                             {"/metrics/storage", scrape(metrics::kPageStorage)},
                                             {"/metrics/shard", scrape(metrics::kPageShard)}};
  for (auto& file : StatusPageRoutes(scrape(kAllPages | metrics::kPageOverview))) {
    routes.push_back(std::move(file));
  }
  constexpr auto kBrowsers = HttpEndpoint::Audience::kBrowsers;
  routes.push_back({"/page/history", [this](const HttpRequest&) { return History(); }, kBrowsers});
  routes.push_back(
      {"/page/top",
       [this, profiler](const HttpRequest& request) { return Top(*profiler, request); },
       kBrowsers});
  return routes;
}

Status MetricsService::Start() {
  if (http_ != nullptr) KIWI_RETURN_IF_ERROR(http_->Start());
  if (http_ != nullptr && options_.http.behind_gateway) {
    https_ = std::make_unique<HttpsGateway>(options_.http, options_.client_auth, sources_.tls,
                                            http_.get());
    KIWI_RETURN_IF_ERROR(https_->Start());
  }
  if (!options_.enabled) return {};
  return thread_.StartLoop([this] {
    while (thread_.Sleep(std::chrono::nanoseconds(NsUntilSample()))) {
      if (NsUntilSample() <= 0) Sample();
    }
  });
}

void MetricsService::SetHistory(int64_t interval_ms, int64_t retention_s) {
  history_.SetSpan(SamplesFor(interval_ms, retention_s));
  interval_ms_ = interval_ms;
  thread_.Wake();
}

void MetricsService::SetRate(int64_t requests_per_second) {
  if (http_ != nullptr) http_->SetRate(requests_per_second);
}

Status MetricsService::SetCredentials(Credentials credentials) {
  return http_ != nullptr ? http_->SetCredentials(std::move(credentials)) : Status();
}

HttpAnswer MetricsService::Health() const {
  const health::Conditions conditions = sources_.health->Current();
  const bool available = conditions.Find(health::Severity::kUnavailable) == nullptr;
  std::string body = available ? "ok\n" : "";
  for (const health::Condition& condition : conditions.active) body += condition.ToString() + "\n";
  return {.status = available ? 200 : 503, .body = std::move(body)};
}

HttpAnswer MetricsService::History() const {
  nlohmann::json samples = nlohmann::json::array();
  for (const metrics::History::Sample& sample : history_.Samples()) {
    nlohmann::json& fields = samples.emplace_back();
    for (size_t i = 0; i < sample.size(); ++i)
      fields[std::string(metrics::History::kNames[i])] = sample[i];
  }
  return {.content_type = "application/json", .body = samples.dump()};
}

void MetricsService::RecordFailedLogin(const std::string& name) const {
  constexpr std::string_view kClient = "status-page";
  sources_.users->log().Add({.denied = {.kind = acl::DeniedKind::kAuth, .object = "AUTH"},
                             .user = name,
                             .unix_ms = clock_->WallMs(),
                             .client_info = std::string(kClient)});
  if (!sources_.audit->enabled()) return;
  acl::AuditClient client{.address = kClient, .user = std::nullopt};
  // An unknown name may be a mistyped password.
  if (sources_.users->Find(name) != nullptr) client.user = name;
  sources_.audit->AddLogin(client, /*accepted=*/false);
}

// The credentials of the metrics port show no name of a key or a client. That takes an ACL user.
HttpAnswer MetricsService::Top(Profiler& profiler, const HttpRequest& request) {
  acl::AclUserRef user;
  if (request.login) {
    // The users of a node that has lost its leader may include a revoked password.
    if (!sources_.health->Current().ready()) return NotReady();
    const auto& [name, password] = *request.login;
    user = sources_.users->Authenticate(name, password);
    // A user without a password relies on protected mode, which does not cover this port.
    if (user != nullptr && user->open()) user = nullptr;
    // This thread cannot delay a reply, so it refuses a guesser, whether the guess is right or not.
    if (logins_.Count(request.source, user != nullptr, clock_->MonotonicNs() / 1'000'000, name) > 0)
      return {.status = 429, .body = "too many failed logins\n"};
    if (user == nullptr) RecordFailedLogin(name);
    const std::string_view args[] = {"raft.top"};
    if (user == nullptr ||
        user->permissions.Check(*commands::CommandTable::Get().Find(args), args, 0))
      return {.status = 403, .body = "wrong password, or the user may not run RAFT.TOP\n"};
  }
  return {.content_type = "application/json", .body = profiler.Latest()->ToJson(user.get())};
}

int64_t MetricsService::NsUntilSample() const {
  return sampled_at_ns_ + interval_ms_ * 1'000'000 - clock_->MonotonicNs();
}

void MetricsService::Sample() {
  const int64_t now_ns = clock_->MonotonicNs();
  const uint64_t commands = sources_.stats->SinceStart(request::Counter::kCommandsProcessed);
  const raft::NodeStatus node = sources_.local.node().GetStatus();
  const double passed_s = static_cast<double>(now_ns - sampled_at_ns_) / 1e9;
  const double rate =
      sampled_at_ns_ == 0 ? 0 : static_cast<double>(commands - commands_seen_) / passed_s;
  commands_seen_ = commands;
  sampled_at_ns_ = now_ns;
  int64_t lag_max = 0;
  for (const auto& peer : node.peers) {
    if (peer.id != node.id && sources_.local.cluster != nullptr) {
      lag_max = std::max(lag_max, sources_.local.cluster->LagOf(peer, node.last_index).entries);
    }
  }
  const auto whole = [](auto number) { return static_cast<int64_t>(number); };
  history_.Add({clock_->WallMs(), whole(rate), whole(sources_.clients->count()),
                whole(sources_.channel->total_depth()), whole(sources_.loops->size()),
                whole(sources_.workers->size()), whole(sources_.backpressure->full.events()),
                whole(node.term), whole(node.commit_index), whole(node.applied_index), lag_max,
                whole(memory::ResidentBytes()),
                whole(sources_.local.engine->keyspace().memory_bytes())});
}

void MetricsService::AddStats(metrics::Report& out) const {
  metrics::Rows(out, metrics::kPageRuntime)
      .Counters({"kiwi_metrics_requests_total", "HTTP requests to this endpoint."},
                [this](metrics::Samples& samples) {
                  const HttpStats http = http_ != nullptr ? http_->stats() : HttpStats();
                  samples.Add({{"answer", "answered"}}, http.answered);
                  samples.Add({{"answer", "unauthorized"}}, http.unauthorized);
                  samples.Add({{"answer", "limited"}}, http.limited);
                  samples.Add({{"answer", "refused"}}, http.refused);
                });
  const metrics::Rows rows(out, metrics::kInfoHistory);
  if (!rows) return;
  size_t number = 0;
  for (const metrics::History::Sample& sample : history_.Samples()) {
    std::string line;
    for (size_t i = 0; i < sample.size(); ++i) {
      line.append(i == 0 ? "" : ",")
          .append(metrics::History::kNames[i])
          .append("=")
          .append(std::to_string(sample[i]));
    }
    rows.Field("history_" + std::to_string(number++), line);
  }
}

// --- LoadingEndpoint ---

LoadingEndpoint::LoadingEndpoint() = default;

LoadingEndpoint::~LoadingEndpoint() { Stop(); }

Status LoadingEndpoint::Start(const MetricsOptions& options,
                              std::shared_ptr<const tls::Store> certificates) {
  if (options.http.port == 0) return {};
  auto routes = ProbeRoutes([](const HttpRequest&) { return NotReady(); });
  const auto loading = [](const HttpRequest&) {
    return HttpAnswer{.status = 503,
                      .body = "loading: this node is reading its checkpoint and its log\n"};
  };
  for (const char* path : {"/health", "/metrics"}) routes.push_back({path, loading});
  for (auto& file : StatusPageRoutes(loading)) routes.push_back(std::move(file));
  KIWI_RETURN_IF_ERROR(runtime_.StartTimers());
  http_ = std::make_unique<HttpEndpoint>(options.http, std::move(routes), &runtime_);
  KIWI_RETURN_IF_ERROR(http_->Start());
  if (!options.http.behind_gateway) return {};

  certificates_ = std::move(certificates);
  https_ = std::make_unique<HttpsGateway>(options.http, options.client_auth, certificates_.get(),
                                          http_.get());
  return https_->Start();
}

void LoadingEndpoint::Stop() {
  runtime_.Stop(runtime::Phase::kAfterClose);
  https_.reset();
  http_.reset();
}

}  // namespace kiwi::monitoring

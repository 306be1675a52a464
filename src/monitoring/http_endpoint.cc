#include "monitoring/http_endpoint.h"

#include <arpa/inet.h>
#include <microhttpd.h>
#include <openssl/evp.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <map>
#include <optional>
#include <utility>

#include "base/hash.h"
#include "base/mutex.h"

namespace kiwi::monitoring {

// --- access ---

namespace {

// Returns the text that follows the authentication scheme in `header`, or nullopt if the scheme is
// not `scheme`. The comparison ignores case.
std::optional<std::string_view> AfterScheme(std::string_view header, std::string_view scheme) {
  if (header.size() <= scheme.size() || header[scheme.size()] != ' ') return std::nullopt;
  const auto same = [](char a, char b) { return (a | 0x20) == (b | 0x20); };
  if (!std::equal(scheme.begin(), scheme.end(), header.begin(), same)) return std::nullopt;
  header.remove_prefix(std::min(header.find_first_not_of(' ', scheme.size()), header.size()));
  return header;
}

std::optional<HttpLogin> BasicLoginOf(MHD_Connection* connection) {
  char* password = nullptr;
  char* const user = MHD_basic_auth_get_username_password(connection, &password);
  std::optional<HttpLogin> login;
  if (user != nullptr && password != nullptr) login.emplace(user, password);
  MHD_free(user);
  MHD_free(password);
  return login;
}

// Decodes the value of Kiwi-Login. libmicrohttpd decodes only the header Authorization.
std::optional<HttpLogin> DecodeLogin(std::string_view base64) {
  std::string pair(base64.size(), '\0');
  const int size = EVP_DecodeBlock(reinterpret_cast<unsigned char*>(pair.data()),
                                   reinterpret_cast<const unsigned char*>(base64.data()),
                                   static_cast<int>(base64.size()));
  // OpenSSL returns a zero byte for each '='.
  pair.resize(static_cast<size_t>(std::max<int64_t>(0, size - std::ranges::count(base64, '='))));
  const size_t colon = pair.find(':');
  if (colon == std::string::npos) return std::nullopt;
  return HttpLogin(pair.substr(0, colon), pair.substr(colon + 1));
}

}  // namespace

bool Authorized(const Credentials& credentials, std::string_view header,
                const std::optional<HttpLogin>& basic) {
  if (credentials.empty()) return true;
  bool right = false;
  if (const auto token = AfterScheme(header, "bearer")) {
    for (const std::string& secret : credentials.tokens) right |= SameSecret(*token, secret);
  }
  if (basic) {
    const auto& [user, secret] = *basic;
    for (const std::string& password : credentials.passwords)
      right |= SameSecret(user + ":" + secret, credentials.user + ":" + password);
    for (const std::string& token : credentials.tokens) right |= SameSecret(secret, token);
  }
  return right;
}

bool ReachableFromOutside(std::string_view numeric_address) {
  const std::string address(numeric_address);
  in_addr v4{};
  if (inet_pton(AF_INET, address.c_str(), &v4) == 1) return (ntohl(v4.s_addr) >> 24) != 127;
  in6_addr v6{};
  return inet_pton(AF_INET6, address.c_str(), &v6) != 1 || !IN6_IS_ADDR_LOOPBACK(&v6);
}

bool RateLimit::Take(int64_t now_ns) {
  if (per_second_ == 0) return true;
  const auto limit = static_cast<double>(per_second_);
  if (!begun_) tokens_ = limit;
  const double passed_s = begun_ ? static_cast<double>(now_ns - filled_at_ns_) / 1e9 : 0;
  begun_ = true;
  filled_at_ns_ = now_ns;
  tokens_ = std::min(limit, tokens_ + passed_s * limit);
  if (tokens_ < 1) return false;
  tokens_ -= 1;
  return true;
}

// --- the endpoint ---

namespace {

// A browser sends the cookies of all other applications on the same host or domain, and
// libmicrohttpd stores them twice. This size admits about 30 KB of them.
constexpr size_t kConnectionBytesMax = 128 << 10;
// A browser may load only this endpoint's own files, and scripts may not turn strings into markup.
constexpr const char* kContentSecurityPolicy =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'";

void AddHeader(MHD_Response* response, const char* name, const char* value) {
  MHD_add_response_header(response, name, value);
}

MHD_Result Send(MHD_Connection* connection, const HttpAnswer& answer) {
  // libmicrohttpd copies the body, and omits it from the response to a HEAD request.
  MHD_Response* const response = MHD_create_response_from_buffer(
      answer.body.size(), const_cast<char*>(answer.body.data()), MHD_RESPMEM_MUST_COPY);
  if (response == nullptr) return MHD_NO;  // Closes the connection.
  AddHeader(response, MHD_HTTP_HEADER_CONTENT_TYPE, answer.content_type.c_str());
  AddHeader(response, MHD_HTTP_HEADER_CACHE_CONTROL, "no-store");
  AddHeader(response, "Content-Security-Policy", kContentSecurityPolicy);
  AddHeader(response, "X-Content-Type-Options", "nosniff");
  AddHeader(response, MHD_HTTP_HEADER_CONNECTION, "close");
  if (answer.status == MHD_HTTP_UNAUTHORIZED) {
    AddHeader(response, MHD_HTTP_HEADER_WWW_AUTHENTICATE, "Basic realm=\"kiwi\"");
  } else if (answer.status == MHD_HTTP_METHOD_NOT_ALLOWED) {
    AddHeader(response, MHD_HTTP_HEADER_ALLOW, "GET, HEAD");
  } else if (answer.status == MHD_HTTP_TOO_MANY_REQUESTS) {
    AddHeader(response, MHD_HTTP_HEADER_RETRY_AFTER, "1");
  }
  const MHD_Result queued =
      MHD_queue_response(connection, static_cast<unsigned>(answer.status), response);
  MHD_destroy_response(response);
  return queued;
}

// Returns nullopt unless `host` is a numeric address.
std::optional<sockaddr_storage> ToSocketAddress(const std::string& host, int port) {
  sockaddr_storage storage{};
  sockaddr_in v4{.sin_family = AF_INET, .sin_port = htons(static_cast<uint16_t>(port))};
  sockaddr_in6 v6{.sin6_family = AF_INET6, .sin6_port = v4.sin_port};
  if (inet_pton(AF_INET, host.c_str(), &v4.sin_addr) == 1) {
    std::memcpy(&storage, &v4, sizeof v4);
  } else if (inet_pton(AF_INET6, host.c_str(), &v6.sin6_addr) == 1) {
    std::memcpy(&storage, &v6, sizeof v6);
  } else {
    return std::nullopt;
  }
  return storage;
}

Status CheckBindOf(const std::string& bind, const Credentials& credentials) {
  if (!ToSocketAddress(bind, 0)) {
    return {StatusCode::kConfig,
            "metrics.bind " + bind + " is not an IPv4 or IPv6 address, such as 127.0.0.1 or ::1"};
  }
  if (!credentials.empty() || !ReachableFromOutside(bind)) return {};
  return {StatusCode::kConfig,
          "metrics.bind " + bind +
              " can be reached from other machines: set metrics.password or metrics.token, or bind "
              "to 127.0.0.1"};
}

Status CannotServe(const HttpOptions& options, const char* reason) {
  return {StatusCode::kNetwork, "cannot serve metrics on " + options.bind + " port " +
                                    std::to_string(options.port) + ": " + reason +
                                    " (metrics.bind, metrics.port)"};
}

// Opens the listening socket, which libmicrohttpd then owns. The library could open the socket
// itself, but it would not report why binding failed.
Result<int> ListenForHttp(const HttpOptions& options) {
  sockaddr_storage address =
      ToSocketAddress(options.bind, options.port).value_or(sockaddr_storage{});
  const bool v6 = address.ss_family == AF_INET6;
  const int fd = socket(address.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
  const int on = 1;
  if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) != 0 ||
      (v6 && setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof(on)) != 0) ||
      bind(fd, reinterpret_cast<sockaddr*>(&address),
           v6 ? sizeof(sockaddr_in6) : sizeof(sockaddr_in)) != 0 ||
      listen(fd, SOMAXCONN) != 0) {
    const int error = errno;
    if (fd >= 0) close(fd);
    return CannotServe(options, std::strerror(error));
  }
  return fd;
}

}  // namespace

Status CheckBind(const HttpOptions& options) {
  return CheckBindOf(options.bind, options.credentials);
}

struct HttpEndpoint::Impl {
  struct Client {
    MHD_Connection* connection = nullptr;
    int fd = -1;
    PeerSource source = 0;
    std::shared_ptr<const GatewayClient> gateway;
    std::optional<bool> authorized;  // Empty until the request's credentials have been checked.
    int64_t resume_ms = 0;  // When to resume the suspended connection; 0 if it is not suspended.
    bool evicted = false;

    Evictable AsEvictable() const {
      if (authorized.value_or(false)) return {source, Evictable::Stage::kLoggedIn};
      return {source, gateway != nullptr ? gateway->stage.load() : Evictable::StageOf(fd)};
    }
  };

  Impl(HttpOptions o, std::vector<Route> r, runtime::Runtime* timers)
      : options(std::move(o)),
        routes(std::move(r)),
        runtime(timers),
        credentials(options.credentials),
        tools(options.requests_per_second),
        browsers(options.requests_per_second) {}

  static MHD_Result OnRequest(void* self, MHD_Connection* connection, const char* path,
                              const char* method, const char* version, const char* upload,
                              size_t* upload_bytes, void** request);
  static void OnConnection(void* self, MHD_Connection* connection, void** context,
                           MHD_ConnectionNotificationCode what);
  void EvictIfFull() KIWI_REQUIRES(mu);
  // Returns the response, or nullopt if the connection was suspended to delay it. libmicrohttpd
  // calls the request handler again once the connection is resumed.
  std::optional<HttpAnswer> AnswerTo(MHD_Connection* connection, std::string_view method,
                                     std::string_view path) KIWI_EXCLUDES(mu);
  std::optional<int> Admit(MHD_Connection* connection, Audience audience) KIWI_EXCLUDES(mu);
  // Resumes the suspended connections that need not wait any longer. libmicrohttpd has no timers.
  void ResumeDue() KIWI_REQUIRES(mu);
  int64_t NowMs() const { return runtime->NowNs() / 1'000'000; }

  const HttpOptions options;
  const std::vector<Route> routes;
  runtime::Runtime* const runtime;
  MHD_Daemon* daemon = nullptr;
  LoginThrottle logins;

  Mutex mu;
  bool stopping KIWI_GUARDED_BY(mu) = false;
  std::vector<Client> clients KIWI_GUARDED_BY(mu);  // Oldest first.
  // Clients passed to AddClient wait here, keyed by file descriptor, until OnConnection takes them.
  std::map<int, std::shared_ptr<const GatewayClient>> added KIWI_GUARDED_BY(mu);
  Credentials credentials KIWI_GUARDED_BY(mu);
  RateLimit tools KIWI_GUARDED_BY(mu);
  RateLimit browsers KIWI_GUARDED_BY(mu);
  HttpStats stats KIWI_GUARDED_BY(mu);
};

void HttpEndpoint::Impl::OnConnection(void* self, MHD_Connection* connection, void**,
                                      MHD_ConnectionNotificationCode what) {
  Impl& impl = *static_cast<Impl*>(self);
  MutexLock lock(impl.mu);
  if (what == MHD_CONNECTION_NOTIFY_CLOSED) {
    std::erase_if(impl.clients, [&](const Client& c) { return c.connection == connection; });
    return;
  }
  impl.EvictIfFull();
  Client& client = impl.clients.emplace_back();
  client.connection = connection;
  client.fd = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
  if (const auto added = impl.added.extract(client.fd)) client.gateway = added.mapped();
  client.source = client.gateway != nullptr ? client.gateway->source : SourceOf(client.fd);
}

void HttpEndpoint::Impl::EvictIfFull() {
  std::vector<Client*> open;
  for (Client& client : clients) {
    if (!client.evicted) open.push_back(&client);
  }
  if (open.size() < static_cast<size_t>(options.connections_max)) return;
  std::vector<Evictable> evictable(open.size());
  std::ranges::transform(open, evictable.begin(), &Client::AsEvictable);
  // Shut the socket down, but do not close it. libmicrohttpd then sees the end of the stream, and
  // closes the connection itself.
  Client& client = *open[ChooseEvicted(evictable)];
  client.evicted = true;
  shutdown(client.fd, SHUT_RDWR);
  ResumeDue();
}

void HttpEndpoint::Impl::ResumeDue() {
  const int64_t now_ms = NowMs();
  for (Client& client : clients) {
    if (client.resume_ms == 0 || !(stopping || client.evicted || client.resume_ms <= now_ms))
      continue;
    client.resume_ms = 0;
    MHD_resume_connection(client.connection);
  }
}

// Returns 200 if the request is admitted, an HTTP error status if it is refused, or nullopt if the
// connection was suspended. Only authorized requests count against the rate limits, so that
// unauthenticated connections cannot use them up.
std::optional<int> HttpEndpoint::Impl::Admit(MHD_Connection* connection, Audience audience) {
  if (audience == Audience::kAnybody) return 200;
  const char* const header =
      MHD_lookup_connection_value(connection, MHD_HEADER_KIND, MHD_HTTP_HEADER_AUTHORIZATION);
  MutexLock lock(mu);
  Client& client = *std::ranges::find(clients, connection, &Client::connection);
  if (!client.authorized) {
    client.authorized =
        Authorized(credentials, header != nullptr ? header : "", BasicLoginOf(connection));
    // Do not delay a request that has no credentials: it is not a password guess, and a browser's
    // first request never has any.
    const int64_t now_ms = NowMs();
    const int64_t delay_ms =
        header != nullptr ? logins.Count(client.source, *client.authorized, now_ms) : 0;
    if (delay_ms > 0 && !stopping) {
      client.resume_ms = now_ms + delay_ms;
      MHD_suspend_connection(connection);
      runtime->In(delay_ms * 1ms, [this] {
        MutexLock resuming(mu);
        ResumeDue();
      });
      return std::nullopt;
    }
  }
  if (!*client.authorized) {
    ++stats.unauthorized;
    return 401;
  }
  if ((audience == Audience::kBrowsers ? browsers : tools).Take(runtime->NowNs())) return 200;
  ++stats.limited;
  return 429;
}

std::optional<HttpAnswer> HttpEndpoint::Impl::AnswerTo(MHD_Connection* connection,
                                                       std::string_view method,
                                                       std::string_view path) {
  const auto refuse = [](int status, std::string_view why) {
    return HttpAnswer{.status = status, .body = std::string(why) + "\n"};
  };
  const auto route =
      std::find_if(routes.begin(), routes.end(), [&](const Route& r) { return r.path == path; });
  const std::optional<int> status =
      Admit(connection, route != routes.end() ? route->audience : Audience::kTools);
  if (!status) return std::nullopt;
  if (*status == 429) return refuse(429, "too many requests: see metrics.rate-limit");
  if (*status == 401) return refuse(401, "authentication required");
  const bool allowed = method == "GET" || method == "HEAD";
  HttpRequest request;
  {
    MutexLock lock(mu);
    request.source = std::ranges::find(clients, connection, &Client::connection)->source;
    ++(allowed && route != routes.end() ? stats.answered : stats.refused);
  }
  if (!allowed) return refuse(405, "only GET and HEAD are allowed");
  if (route == routes.end()) {
    std::string paths = "no such path; available:";
    for (const Route& r : routes) paths += " " + r.path;
    return refuse(404, paths);
  }
  if (const char* const login =
          MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Kiwi-Login"))
    request.login = DecodeLogin(login);
  return route->answer(request);
}

MHD_Result HttpEndpoint::Impl::OnRequest(void* self, MHD_Connection* connection, const char* path,
                                         const char* method, const char* /*version*/,
                                         const char* /*upload*/, size_t* /*upload_bytes*/,
                                         void** /*request*/) {
  const std::optional<HttpAnswer> answer =
      static_cast<Impl*>(self)->AnswerTo(connection, method, path);
  return answer ? Send(connection, *answer) : MHD_YES;
}

HttpEndpoint::HttpEndpoint(HttpOptions options, std::vector<Route> routes,
                           runtime::Runtime* runtime)
    : impl_(std::make_unique<Impl>(std::move(options), std::move(routes), runtime)) {}

HttpEndpoint::~HttpEndpoint() { Stop(); }

Status HttpEndpoint::Start() {
  const HttpOptions& options = impl_->options;
  KIWI_RETURN_IF_ERROR(CheckBind(options));
  int fd = MHD_INVALID_SOCKET;
  unsigned flags = MHD_USE_EPOLL_INTERNAL_THREAD | MHD_ALLOW_SUSPEND_RESUME;
  if (options.behind_gateway) {
    flags |= MHD_USE_NO_LISTEN_SOCKET;
  } else {
    KIWI_ASSIGN_OR_RETURN(fd, ListenForHttp(options));
  }

  // libmicrohttpd's connection limit is twice connections_max, because the library counts evicted
  // connections until they are closed.
  impl_->daemon = MHD_start_daemon(
      flags, static_cast<uint16_t>(options.port), nullptr, nullptr, &Impl::OnRequest, impl_.get(),
      MHD_OPTION_NOTIFY_CONNECTION, &Impl::OnConnection, impl_.get(), MHD_OPTION_CONNECTION_LIMIT,
      static_cast<unsigned>(2 * options.connections_max), MHD_OPTION_CONNECTION_TIMEOUT,
      static_cast<unsigned>(options.timeout_s), MHD_OPTION_CONNECTION_MEMORY_LIMIT,
      kConnectionBytesMax, options.behind_gateway ? MHD_OPTION_END : MHD_OPTION_LISTEN_SOCKET, fd,
      MHD_OPTION_END);
  if (impl_->daemon == nullptr) return CannotServe(options, "the HTTP server did not start");
  return {};
}

// libmicrohttpd cannot stop while a connection is suspended.
void HttpEndpoint::Stop() {
  {
    MutexLock lock(impl_->mu);
    impl_->stopping = true;
    impl_->ResumeDue();
  }
  if (impl_->daemon != nullptr) MHD_stop_daemon(std::exchange(impl_->daemon, nullptr));
}

int HttpEndpoint::port() const {
  if (impl_->daemon == nullptr) return 0;
  const MHD_DaemonInfo* const info = MHD_get_daemon_info(impl_->daemon, MHD_DAEMON_INFO_BIND_PORT);
  return info != nullptr ? info->port : 0;
}

void HttpEndpoint::AddClient(int fd, std::shared_ptr<const GatewayClient> client) {
  {
    MutexLock lock(impl_->mu);
    impl_->added[fd] = std::move(client);
  }
  const sockaddr address = {.sa_family = AF_UNIX, .sa_data = {}};
  MHD_add_connection(impl_->daemon, fd, &address, sizeof address);  // Closes `fd` on failure.
}

void HttpEndpoint::SetRate(int64_t requests_per_second) {
  MutexLock lock(impl_->mu);
  impl_->tools.SetRate(requests_per_second);
  impl_->browsers.SetRate(requests_per_second);
}

Status HttpEndpoint::SetCredentials(Credentials credentials) {
  KIWI_RETURN_IF_ERROR(CheckBindOf(impl_->options.bind, credentials));
  MutexLock lock(impl_->mu);
  impl_->credentials = std::move(credentials);
  return {};
}

HttpStats HttpEndpoint::stats() const {
  MutexLock lock(impl_->mu);
  return impl_->stats;
}

// --- the status page ---

namespace {

using std::string_view_literals::operator""sv;

struct PageFile {
  std::string_view name;
  std::string_view content;
};

constexpr PageFile kPageFiles[] = {
#include <status_page_files.inc>
};

std::string ContentTypeOf(std::string_view name) {
  if (name.ends_with(".svg")) return "image/svg+xml";
  if (name.ends_with(".css")) return "text/css; charset=utf-8";
  if (name.ends_with(".js")) return "text/javascript; charset=utf-8";
  return "text/html; charset=utf-8";
}

}  // namespace

std::vector<HttpEndpoint::Route> StatusPageRoutes(HttpHandler scrape) {
  constexpr auto kBrowsers = HttpEndpoint::Audience::kBrowsers;
  std::vector<HttpEndpoint::Route> routes = {{"/page/metrics", std::move(scrape), kBrowsers}};
  for (const PageFile& file : kPageFiles) {
    const auto answer = [file](const HttpRequest&) {
      return HttpAnswer{.content_type = ContentTypeOf(file.name),
                        .body = std::string(file.content)};
    };
    std::string path = file.name == "index.html" ? "/" : "/page/" + std::string(file.name);
    routes.push_back({std::move(path), answer, kBrowsers});
  }
  return routes;
}

}  // namespace kiwi::monitoring

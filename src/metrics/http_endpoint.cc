#include "metrics/http_endpoint.h"

#include <arpa/inet.h>
#include <microhttpd.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <deque>
#include <optional>
#include <utility>

#include "base/mutex.h"

namespace kiwi::metrics {
namespace {

constexpr size_t kRequestBytesMax = 8192;
// A browser may load nothing but this endpoint's own files, and may not turn strings into markup.
constexpr const char* kContentSecurityPolicy =
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'";

void AddHeader(MHD_Response* response, const char* name, const char* value) {
  MHD_add_response_header(response, name, value);
}

MHD_Result Send(MHD_Connection* connection, const HttpAnswer& answer) {
  // libmicrohttpd copies the body; it leaves it out for HEAD.
  MHD_Response* const response = MHD_create_response_from_buffer(
      answer.body.size(), const_cast<char*>(answer.body.data()), MHD_RESPMEM_MUST_COPY);
  if (response == nullptr) return MHD_NO;  // closes the connection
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

// libmicrohttpd does not tell why it cannot bind, so it gets a listening socket, which it then owns.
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
  Impl(HttpOptions o, std::vector<Route> r, Clock* c)
      : options(std::move(o)),
        routes(std::move(r)),
        clock(c),
        credentials(options.credentials),
        tools(options.requests_per_second),
        browsers(options.requests_per_second),
        strangers(options.requests_per_second) {}

  static MHD_Result OnRequest(void* self, MHD_Connection* connection, const char* path,
                              const char* method, const char* version, const char* upload,
                              size_t* upload_bytes, void** request);
  static void OnConnection(void* self, MHD_Connection* connection, void** context,
                           MHD_ConnectionNotificationCode what);
  HttpAnswer AnswerTo(std::string_view method, std::string_view path,
                      std::string_view authorization) KIWI_EXCLUDES(mu);
  int Admit(Audience audience, std::string_view authorization) KIWI_EXCLUDES(mu);

  const HttpOptions options;
  const std::vector<Route> routes;
  Clock* const clock;
  MHD_Daemon* daemon = nullptr;
  std::deque<MHD_Connection*> connections;  // of the endpoint's thread; the oldest first

  Mutex mu;
  Credentials credentials KIWI_GUARDED_BY(mu);
  RateLimit tools KIWI_GUARDED_BY(mu);
  RateLimit browsers KIWI_GUARDED_BY(mu);
  RateLimit strangers KIWI_GUARDED_BY(mu);
  HttpStats stats KIWI_GUARDED_BY(mu);
};

void HttpEndpoint::Impl::OnConnection(void* self, MHD_Connection* connection, void**,
                                      MHD_ConnectionNotificationCode what) {
  Impl& impl = *static_cast<Impl*>(self);
  if (what == MHD_CONNECTION_NOTIFY_CLOSED) {
    std::erase(impl.connections, connection);
    return;
  }
  impl.connections.push_back(connection);
  if (impl.connections.size() <= static_cast<size_t>(impl.options.connections_max)) return;
  // The oldest gives way. libmicrohttpd sees its end and closes it.
  const MHD_ConnectionInfo* const oldest =
      MHD_get_connection_info(impl.connections.front(), MHD_CONNECTION_INFO_CONNECTION_FD);
  if (oldest != nullptr) shutdown(oldest->connect_fd, SHUT_RDWR);
  impl.connections.pop_front();
}

// 200, or what the request is refused with. Strangers have a limit of their own, so that they
// cannot use up the share of those who may ask.
int HttpEndpoint::Impl::Admit(Audience audience, std::string_view authorization) {
  if (audience == Audience::kAnybody) return 200;
  MutexLock lock(mu);
  const bool authorized = Authorized(credentials, authorization);
  RateLimit& known = audience == Audience::kBrowsers ? browsers : tools;
  if (!(authorized ? known : strangers).Take(clock->MonotonicNs())) {
    ++stats.limited;
    return 429;
  }
  if (!authorized) {
    ++stats.unauthorized;
    return 401;
  }
  return 200;
}

HttpAnswer HttpEndpoint::Impl::AnswerTo(std::string_view method, std::string_view path,
                                        std::string_view authorization) {
  const auto refuse = [](int status, std::string_view why) {
    return HttpAnswer{.status = status, .body = std::string(why) + "\n"};
  };
  const auto route =
      std::find_if(routes.begin(), routes.end(), [&](const Route& r) { return r.path == path; });
  const Audience audience = route != routes.end() ? route->audience : Audience::kTools;
  if (const int status = Admit(audience, authorization); status == 429) {
    return refuse(status, "too many requests: see metrics.rate-limit");
  } else if (status == 401) {
    return refuse(status, "authentication required");
  }
  const bool allowed = method == "GET" || method == "HEAD";
  {
    MutexLock lock(mu);
    ++(allowed && route != routes.end() ? stats.answered : stats.refused);
  }
  if (!allowed) return refuse(405, "only GET and HEAD are allowed");
  if (route == routes.end()) {
    std::string paths = "no such path; available:";
    for (const Route& r : routes) paths += " " + r.path;
    return refuse(404, paths);
  }
  return route->answer();
}

MHD_Result HttpEndpoint::Impl::OnRequest(void* self, MHD_Connection* connection, const char* path,
                                         const char* method, const char* /*version*/,
                                         const char* /*upload*/, size_t* /*upload_bytes*/,
                                         void** /*request*/) {
  const char* const authorization =
      MHD_lookup_connection_value(connection, MHD_HEADER_KIND, MHD_HTTP_HEADER_AUTHORIZATION);
  return Send(connection,
              static_cast<Impl*>(self)->AnswerTo(
                  method, path, authorization != nullptr ? authorization : std::string_view()));
}

HttpEndpoint::HttpEndpoint(HttpOptions options, std::vector<Route> routes, Clock* clock)
    : impl_(std::make_unique<Impl>(std::move(options), std::move(routes), clock)) {}

HttpEndpoint::~HttpEndpoint() { Stop(); }

Status HttpEndpoint::Start() {
  const HttpOptions& options = impl_->options;
  KIWI_RETURN_IF_ERROR(CheckBind(options));
  int fd = MHD_INVALID_SOCKET;
  unsigned flags = MHD_USE_EPOLL_INTERNAL_THREAD;
  if (options.behind_gateway) {
    flags |= MHD_USE_NO_LISTEN_SOCKET | MHD_USE_ITC;
  } else {
    KIWI_ASSIGN_OR_RETURN(fd, ListenForHttp(options));
  }

  // Twice connections_max: those that gave way are counted until libmicrohttpd has closed them.
  impl_->daemon = MHD_start_daemon(
      flags, static_cast<uint16_t>(options.port), nullptr, nullptr, &Impl::OnRequest, impl_.get(),
      MHD_OPTION_NOTIFY_CONNECTION, &Impl::OnConnection, impl_.get(), MHD_OPTION_CONNECTION_LIMIT,
      static_cast<unsigned>(2 * options.connections_max), MHD_OPTION_CONNECTION_TIMEOUT,
      static_cast<unsigned>(options.timeout_s), MHD_OPTION_CONNECTION_MEMORY_LIMIT,
      kRequestBytesMax, options.behind_gateway ? MHD_OPTION_END : MHD_OPTION_LISTEN_SOCKET, fd,
      MHD_OPTION_END);
  return impl_->daemon != nullptr ? Status()
                                  : CannotServe(options, "the HTTP server did not start");
}

void HttpEndpoint::Stop() {
  if (impl_->daemon != nullptr) MHD_stop_daemon(std::exchange(impl_->daemon, nullptr));
}

int HttpEndpoint::port() const {
  if (impl_->daemon == nullptr) return 0;
  const MHD_DaemonInfo* const info = MHD_get_daemon_info(impl_->daemon, MHD_DAEMON_INFO_BIND_PORT);
  return info != nullptr ? info->port : 0;
}

void HttpEndpoint::AddClient(int fd) {
  const sockaddr address = {.sa_family = AF_UNIX, .sa_data = {}};
  MHD_add_connection(impl_->daemon, fd, &address, sizeof address);  // It closes `fd` if it fails.
}

void HttpEndpoint::SetRate(int64_t requests_per_second) {
  MutexLock lock(impl_->mu);
  impl_->tools.SetRate(requests_per_second);
  impl_->browsers.SetRate(requests_per_second);
  impl_->strangers.SetRate(requests_per_second);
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

}  // namespace kiwi::metrics

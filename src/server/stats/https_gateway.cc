#include "server/stats/https_gateway.h"

#include <sys/socket.h>
#include <unistd.h>

#include <tuple>
#include <utility>

#include "net/connection.h"

namespace kiwi::server {
namespace {

// Copies bytes between a client and the endpoint. It deletes itself when both have closed.
class HttpBridge final : public net::Connection::Handler {
 public:
  HttpBridge(net::Connection* client, net::Connection* endpoint,
             std::shared_ptr<metrics::GatewayClient> shared)
      : client_(client), endpoint_(endpoint), shared_(std::move(shared)) {
    client->SetHandler(this);
    endpoint->SetHandler(this);
  }

  void OnInput(net::Connection& from) override {
    constexpr size_t kRequestBytesMax = 64 << 10;
    const std::string_view bytes = from.input().data();
    if (&from == client_) request_bytes_ += bytes.size();
    shared_->stage = Evictable::Stage::kTalking;
    if (request_bytes_ > kRequestBytesMax) {
      return from.Close({StatusCode::kNetwork, "the request is too long"});
    }
    if (net::Connection* const to = Other(from)) to->Write(bytes);
    from.input().Consume(bytes.size());
  }
  void OnDrained(net::Connection&) override {}
  // A client that has closed its side still gets the answer.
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
  const std::shared_ptr<metrics::GatewayClient> shared_;
  size_t request_bytes_ = 0;
};

}  // namespace

HttpsGateway::HttpsGateway(const metrics::HttpOptions& options, tls::ClientAuth auth,
                           const tls::Store* store, metrics::HttpEndpoint* endpoint)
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
  const auto shared = std::make_shared<metrics::GatewayClient>(SourceOf(socket.fd));
  net::Connection* endpoint = nullptr;
  if (int ends[2];
      ::socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) == 0) {
    endpoint_->AddClient(ends[0], shared);
    endpoint = net::AdoptDescriptor(loop_, ends[1]);
  }
  if (endpoint == nullptr) return client->Close({StatusCode::kBusy, "no descriptors are free"});
  std::ignore = std::make_unique<HttpBridge>(client, endpoint, shared).release();
}

}  // namespace kiwi::server

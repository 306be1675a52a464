#include "request/session/request_span.h"

#include <algorithm>
#include <charconv>
#include <string>
#include <utility>

#include "base/clock.h"
#include "connection/client_registry.h"
#include "request/session/requests.h"
#include "request/stage_stats.h"

namespace kiwi::request {
namespace {

constexpr int kPassesWithSpansMax = 8;
constexpr size_t kErrorTypeBytesMax = 32;

// The name of an unknown command may be anything, even a password.
std::string OperationOf(const Request& request) {
  if (request.command == nullptr) return "UNKNOWN";
  std::string name(request.command->full_name);
  for (char& c : name) {
    if (c == '|') c = ' ';
    if (c >= 'a' && c <= 'z') c = static_cast<char>(c - 'a' + 'A');
  }
  return name;
}

// CLIENT TRACE ends its batch, and belongs to the next trace rather than to this one.
size_t CountOperations(const Requests& requests) {
  const commands::Command* const last = requests[requests.size() - 1].command;
  return requests.size() - (last != nullptr && last->full_name == "client|trace" ? 1 : 0);
}

std::string OperationOf(const Requests& requests, size_t count) {
  if (count == 1) return OperationOf(requests[0]);
  for (size_t i = 1; i < count; ++i) {
    if (requests[i].command != requests[0].command) return "PIPELINE";
  }
  return "PIPELINE " + OperationOf(requests[0]);
}

// Splits "host:port" or "[host]:port". A unix socket has the port 0.
void AddAddress(std::string_view address, std::string_view host_name, std::string_view port_name,
                Span::Attributes* attributes) {
  const size_t colon = address.rfind(':');
  if (colon == std::string_view::npos) return;
  std::string_view host = address.substr(0, colon);
  if (host.starts_with('[') && host.ends_with(']')) host = host.substr(1, host.size() - 2);
  attributes->emplace_back(host_name, std::string(host));
  int64_t port = 0;
  std::from_chars(address.data() + colon + 1, address.data() + address.size(), port);
  if (port != 0) attributes->emplace_back(port_name, port);
}

}  // namespace

std::unique_ptr<RequestSpan> RequestSpan::Begin(const SpanContext& parent, const Requests& requests,
                                                int db,
                                                const connection::ClientEndpoint& endpoint) {
  const size_t count = CountOperations(requests);
  if (!parent.sampled || count == 0) return nullptr;
  Span span = Span::ChildOf(parent, OperationOf(requests, count), SystemClock().WallUs() * 1000);
  span.kind = Span::Kind::kServer;
  span.attributes = {{"db.system.name", "redis"},
                     {"db.operation.name", span.name},
                     {"db.namespace", std::to_string(db)},
                     {"network.transport", endpoint.unix_socket ? "unix" : "tcp"},
                     {"kiwi.priority", std::string(runtime::PriorityName(requests.priority()))}};
  if (count > 1) {
    span.attributes.emplace_back("db.operation.batch.size", static_cast<int64_t>(count));
  }
  AddAddress(endpoint.address, "client.address", "client.port", &span.attributes);
  AddAddress(endpoint.local_address, "server.address", "server.port", &span.attributes);
  return std::make_unique<RequestSpan>(std::move(span));
}

RequestSpan::RequestSpan(Span span) : span_(std::move(span)), start_ticks_(Ticks::Now()) {}

RequestSpan::~RequestSpan() {
  span_.end_unix_ns = NowUnixNs();
  Spans().Add(std::move(span_));
}

void RequestSpan::NoteError(std::string_view error) {
  if (!span_.error_type.empty()) return;
  if (error.starts_with('-')) error.remove_prefix(1);
  span_.error_type = error.substr(0, std::min(error.find_first_of(" \r\n"), kErrorTypeBytesMax));
}

// The stages follow each other without gaps and end now. Parsing precedes the span.
void RequestSpan::AddStages(const StageDurations& stages) {
  if (passes_ == kPassesWithSpansMax) return;
  ++passes_;
  int64_t end_ns = NowUnixNs();
  for (size_t i = kStageCount - 1; i > static_cast<size_t>(Stage::kParse); --i) {
    if (stages.ns[i] < 0) continue;
    const int64_t start_ns = std::max(end_ns - stages.ns[i], span_.start_unix_ns);
    Span stage = Span::ChildOf(span_.context, std::string(kStageNames[i]), start_ns);
    stage.end_unix_ns = std::exchange(end_ns, start_ns);
    Spans().Add(std::move(stage));
  }
}

int64_t RequestSpan::NowUnixNs() const {
  return span_.start_unix_ns + static_cast<int64_t>(Ticks::ToNs(start_ticks_, Ticks::Now()));
}

}  // namespace kiwi::request

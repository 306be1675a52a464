#include "request/tracing.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <span>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/trace.h"
#include "clients/connection/client_registry.h"

namespace kiwi::request {

namespace {

constexpr int kPassesWithSpansMax = 8;

// Returns the span's operation name. Unknown commands are hidden, because the name may be anything,
// even a password.
std::string OperationOf(const Request& request) {
  if (request.command == nullptr) return "UNKNOWN";
  std::string name(request.command->full_name);
  for (char& c : name) {
    if (c == '|') c = ' ';
    if (c >= 'a' && c <= 'z') c = static_cast<char>(c - 'a' + 'A');
  }
  return name;
}

// Counts the requests, except a final CLIENT TRACE, which belongs to the next trace rather than to
// this one.
size_t CountOperations(const Requests& requests) {
  const commands::Command* const last = requests[requests.size() - 1].command;
  return requests.size() - (last != nullptr && last->Is(commands::Special::kTrace) ? 1 : 0);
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

ReadKind KindOfReads(const Batch& batch) {
  switch (batch.session().consistency().level) {
    case commands::ReadLevel::kLinearizable:
      break;
    case commands::ReadLevel::kBounded:
      return ReadKind::kBounded;
    case commands::ReadLevel::kAny:
      return ReadKind::kAny;
  }
  return batch.pass.freshness.grant() == ReadGrant::kQuorum ? ReadKind::kReadIndex
                                                            : ReadKind::kLease;
}

}  // namespace

struct BatchTracer::OpenSpan {
  Span span;
  uint64_t start_ticks = 0;
  int passes = 0;

  int64_t NowUnixNs() const {
    return span.start_unix_ns + static_cast<int64_t>(Ticks::ToNs(start_ticks, Ticks::Now()));
  }
};

// Start the batch counter at the client id rather than at 0. Otherwise the first batch of every
// connection would be timed.
BatchTracer::BatchTracer(Batch* batch, StageStats* stages)
    : batch_(*batch), stages_(*stages), batches_(static_cast<uint8_t>(batch->session().id())) {}

BatchTracer::~BatchTracer() { EndSpan(); }

void BatchTracer::BeginTrace() {
  const TraceId& given = batch_.session().trace_id();
  if (given == nullptr)
    return BeginSpan({.trace_high = RandomSpanId(), .trace_low = RandomSpanId()});
  if (const auto parent = ParseTraceParent(*given); parent && Spans().enabled())
    return BeginSpan(*parent);
  batch_.trace_id = given;
  const commands::Command* const first = batch_.requests[0].command;
  KIWI_TRACE(*batch_.trace_id, "{} command={} commands={} bytes={} client={}", kTraceStart,
             first == nullptr ? "unknown" : first->full_name, batch_.requests.size(),
             batch_.requests.bytes_held(), batch_.session().record->endpoint.address);
}

// Opens the batch's span, unless the parent is not sampled or the only request is CLIENT TRACE.
void BatchTracer::BeginSpan(const SpanContext& parent) {
  EndSpan();
  const Requests& requests = batch_.requests;
  const size_t count = CountOperations(requests);
  if (!parent.sampled || count == 0) return;
  const connection::ClientEndpoint& endpoint = batch_.session().record->endpoint;
  Span span = Span::ChildOf(parent, OperationOf(requests, count), SystemClock().WallUs() * 1000);
  span.kind = Span::Kind::kServer;
  span.attributes = {{"db.system.name", "redis"},
                     {"db.operation.name", span.name},
                     {"db.namespace", std::to_string(batch_.session().db())},
                     {"network.transport", endpoint.unix_socket ? "unix" : "tcp"},
                     {"kiwi.priority", std::string(scheduler::PriorityName(requests.priority()))}};
  if (count > 1) {
    span.attributes.emplace_back("db.operation.batch.size", static_cast<int64_t>(count));
  }
  AddAddress(endpoint.address, "client.address", "client.port", &span.attributes);
  AddAddress(endpoint.local_address, "server.address", "server.port", &span.attributes);

  span_ =
      std::make_unique<OpenSpan>(OpenSpan{.span = std::move(span), .start_ticks = Ticks::Now()});
  batch_.span = &span_->span;
  batch_.trace_id = std::make_shared<const std::string>(FormatTraceParent(span_->span.context));
  batch_.outcome.times.sampled = true;
}

// Adds a child span for each Stage of the pass, computed backwards from now. Parsing gets none,
// because it ends before the batch's span begins.
void BatchTracer::AddStageSpans(const StageDurations& stages) {
  if (span_->passes == kPassesWithSpansMax) return;
  ++span_->passes;
  int64_t end_ns = span_->NowUnixNs();
  for (size_t i = kStageCount - 1; i > static_cast<size_t>(Stage::kParse); --i) {
    if (stages.ns[i] < 0) continue;
    const int64_t start_ns = std::max(end_ns - stages.ns[i], span_->span.start_unix_ns);
    Span stage = Span::ChildOf(span_->span.context, std::string(kStageNames[i]), start_ns);
    stage.end_unix_ns = std::exchange(end_ns, start_ns);
    Spans().Add(std::move(stage));
  }
}

void BatchTracer::EndSpan() {
  if (span_ == nullptr) return;
  span_->span.end_unix_ns = span_->NowUnixNs();
  Spans().Add(std::move(span_->span));
  span_.reset();
  batch_.span = nullptr;
}

// Reports the stage times of a sampled pass that has finished, and resets them for the next pass.
void BatchTracer::FinishStages() {
  PassTimes& times = batch_.outcome.times;
  const StageDurations stages = MeasureStages(times, Ticks::Now());
  if (span_ != nullptr) AddStageSpans(stages);
  // Record only the regularly sampled batches. Including those that clients chose to trace would
  // bias the histograms.
  if (picked_) RecordStages(stages);
  times.NextPass();
  // The following passes only send deferred replies, so they are not timed.
  if (batch_.outcome.deferred.pending()) times.sampled = false;
}

void BatchTracer::RecordStages(const StageDurations& stages) {
  // At most this many distinct commands are recorded per batch.
  constexpr size_t kCommandsMax = 16;
  std::array<StageBlock::CommandCount, kCommandsMax> counts;
  size_t used = 0;
  bool reads = false;
  for (size_t i = batch_.pass.begin; i < batch_.pass.next; ++i) {
    const commands::Command* const command = batch_.requests[i].command;
    if (command == nullptr) continue;
    reads = reads || command->Is(commands::kReadOnly);
    size_t at = 0;
    while (at < used && counts[at].command_id != command->id) ++at;
    if (at == kCommandsMax) continue;
    if (at == used) counts[used++] = {.command_id = command->id, .count = 0};
    ++counts[at].count;
  }
  StageBlock& block = stages_.Local();
  block.Record(batch_.priority(), stages, std::span(counts).first(used));
  const bool granted = batch_.pass.freshness.grant() != ReadGrant::kNone;
  if (reads && granted && batch_.outcome.times.log.proposed == 0)
    block.RecordReads(KindOfReads(batch_), stages);
}

}  // namespace kiwi::request

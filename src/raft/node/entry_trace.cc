#include "raft/node/entry_trace.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/random.h"
#include "base/trace.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// --- Log lines ---

void LogTraced(const Entry& entry, std::string_view what) {
  std::string_view bytes = entry.bytes();
  Envelope envelope;
  if (!ReadEnvelope(&bytes, &envelope).ok()) return;  // The applier reports the error.
  for (const EntryTrace& trace : envelope.traces) {
    KIWI_TRACE(trace.id, "{} index={} term={}", what, entry.index, entry.term);
  }
}

void LogApplying(const Envelope& envelope, LogIndex index, NodeId self) {
  for (const EntryTrace& trace : envelope.traces) {
    if (trace.node == self) KIWI_TRACE(trace.id, "applying the entry index={}", index);
  }
}

void LogApplied(const Envelope& envelope, LogIndex index, NodeId self) {
  for (const EntryTrace& trace : envelope.traces) {
    if (trace.node != self) KIWI_TRACE(trace.id, "entry applied index={}", index);
  }
}

// --- Spans ---

namespace {

// Derives the id of the leader's span from the request and the entry's position. The position is
// needed because a request may be in several entries, for example after a leader change.
uint64_t LeaderSpanId(const SpanContext& request, const Entry& entry) {
  const uint64_t seed = Random(request.span ^ entry.term).Next();
  return std::max<uint64_t>(Random(seed ^ entry.index).Next(), 1);
}

Span BeginEntrySpan(const SpanContext& request, const Entry& entry, bool leads) {
  Span span =
      Span::ChildOf(request, leads ? "raft lead" : "raft follow", SystemClock().WallUs() * 1000);
  (leads ? span.context.span : span.parent) = LeaderSpanId(request, entry);
  span.attributes = {{"kiwi.raft.index", static_cast<int64_t>(entry.index)},
                     {"kiwi.raft.term", static_cast<int64_t>(entry.term)}};
  return span;
}

}  // namespace

void EntrySpans::OnAppended(const Entry& entry, bool leads) {
  std::string_view bytes = entry.bytes();
  Envelope envelope;
  if (!queue_->enabled() || !ReadEnvelope(&bytes, &envelope).ok()) return;
  MutexLock lock(mu_);
  for (const EntryTrace& trace : envelope.traces) {
    const std::optional<SpanContext> request = ParseTraceParent(trace.id);
    if (!request || !request->sampled) continue;
    if (open_.size() == kOpenMax) {
      queue_->CountDropped();
      continue;
    }
    open_.emplace(entry.index, Open{entry.term, BeginEntrySpan(*request, entry, leads)});
  }
}

void EntrySpans::OnApplied(LogIndex index, Term term) {
  MutexLock lock(mu_);
  while (!open_.empty() && open_.begin()->first <= index) {
    auto node = open_.extract(open_.begin());
    Span& span = node.mapped().span;
    if (node.key() != index || node.mapped().term != term) span.error_type = "entry_replaced";
    span.end_unix_ns = SystemClock().WallUs() * 1000;
    queue_->Add(std::move(span));
  }
}

EntrySpans& LocalEntrySpans() {
  static auto* const spans = new EntrySpans(&Spans());
  return *spans;
}

}  // namespace kiwi::raft

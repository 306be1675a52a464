// Log lines and spans (base/trace.h) for the traced requests in log entries. Each node has one span
// per sampled request, from the append of the entry to the end of its apply:
//
//   the request, on the client's node
//   └─ raft lead, on the leader
//      └─ raft follow, on each follower
//
// The id of the leader's span is derived from the entry, so followers know it without a message.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string_view>

#include "base/mutex.h"
#include "base/trace.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"

namespace kiwi::raft {

// Logs the event `what` for the entry, once for each of its traced requests.
void LogTraced(const Entry& entry, std::string_view what);
// Write the trace log lines before and after an entry is applied. The client's node logs only the
// start of the apply, because it may send the reply before the apply ends. The other nodes log only
// the end.
void LogApplying(const Envelope& envelope, LogIndex index, NodeId self);
void LogApplied(const Envelope& envelope, LogIndex index, NodeId self);

// Tracks the open spans of traced entries, from when an entry is appended until it is applied.
// Thread-safe.
class EntrySpans {
 public:
  static constexpr size_t kOpenMax = 4096;  // Further spans are dropped.

  explicit EntrySpans(SpanQueue* queue) : queue_(queue) {}

  // Begins the spans of a traced entry that is new to this node's log.
  void OnAppended(const Entry& entry, bool leads) KIWI_EXCLUDES(mu_);
  // Ends the spans of a traced entry. Also ends the spans of earlier entries that were overwritten
  // by a new leader or replaced by a snapshot. Entries replayed after a restart have no spans.
  void OnApplied(LogIndex index, Term term) KIWI_EXCLUDES(mu_);

 private:
  struct Open {
    Term term = 0;
    Span span;
  };

  SpanQueue* const queue_;
  Mutex mu_;
  std::multimap<LogIndex, Open> open_ KIWI_GUARDED_BY(mu_);
};

// Returns the instance that feeds the process's span queue.
EntrySpans& LocalEntrySpans();

}  // namespace kiwi::raft

// Log lines (base/trace.h) and spans (base/span.h) for the traced requests in log entries. Each
// node has one span per sampled request, from the append of the entry to the end of its apply:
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

#include "base/mutex.h"
#include "base/trace.h"
#include "raft/core/types.h"

namespace kiwi::raft {

// Thread-safe.
class EntrySpans {
 public:
  static constexpr size_t kOpenMax = 4096;  // Further spans are dropped.

  explicit EntrySpans(SpanQueue* queue) : queue_(queue) {}

  // Begins the spans of a traced entry that is new to this node's log.
  void OnAppended(const Entry& entry, bool leads) KIWI_EXCLUDES(mu_);
  // Ends the spans of a traced entry, and of earlier entries that a leader or a snapshot has
  // replaced. Entries replayed after a restart have no spans.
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

// Runs a query on the keys of this node, as they are at one moment.
//
// 1. Lock all stripes briefly, to learn the view and the keys whose entries in it are stale.
// 2. Evaluate the view's segments without a lock.
// 3. Lock all stripes again. This is the query's moment. Mask the entries that have become stale,
//    and copy the changed documents and those that may be on the page. If the view has new
//    segments that take long to evaluate, go back to step 2.
// 4. Without a lock, index and evaluate the changed documents, and rank all hits together.
//
// Inside a transaction or a script, the thread holds all stripes throughout.
#pragma once

#include <cstddef>
#include <cstdint>
#include <span>
#include <vector>

#include "base/memory_account.h"
#include "base/status.h"
#include "commands/core/server_view.h"
#include "keyspace/due_keys.h"
#include "search/index/content.h"
#include "search/index/hits.h"
#include "search/index/stop_check.h"
#include "search/language/request.h"
#include "search/node/index.h"
#include "search/node/permits.h"

namespace kiwi::search {

struct QueryOptions {
  Patience patience = {};       // The query fails with kAborted if it works past its end.
  size_t bytes_max = SIZE_MAX;  // The largest answer that its receiver accepts.
  // Covers the parsed query. It grows while the query runs, and then also covers the answer.
  memory::Reservation* memory = nullptr;  // Required.
  // Receives the keys that have expired since the last entry, as in any read. May be null.
  keyspace::DueKeys* due = nullptr;
  // The caller's access, if it holds all stripes. Its time is then that of the query.
  const keyspace::AccessContext* held = nullptr;
  // Asks for the input of MakePage instead of the page: the best Request::depth() hits, and the
  // number of all matches. The answers of several shards can be merged in that form.
  bool for_merging = false;
  bool notes_access = true;          // The returned documents count as used, for eviction.
  uint64_t* busy_version = nullptr;  // Receives the argument for Await after kBusy. May be null.
};

// These return kBusy if the index is being built, lags too far, or has been dropped.
// `stop` must use QueryOptions::memory.

// Runs searches at one common moment, and returns an answer for each.
Result<std::vector<Answer>> RunLocalQueries(commands::KeyspaceView& access, Index& index,
                                            std::span<const Request> requests,
                                            const QueryOptions& options, StopCheck& stop);
// Visits all matches of a search whose LIMIT is 0, and returns the slots of Answer. If the search
// returns fields, it copies them between the steps 2 and 3, in short holds of the stripes. Step 3
// then copies only the documents that have changed since.
Result<SlotBits> VisitLocalMatches(commands::KeyspaceView& access, Index& index,
                                   const Request& request, const QueryOptions& options,
                                   StopCheck& stop,
                                   FunctionRef<Status(const MatchedSegment&)> visit);

}  // namespace kiwi::search

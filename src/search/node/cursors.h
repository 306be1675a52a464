// The cursors of FT.AGGREGATE. A cursor is a finished result on the node that has run the command.
// The connections of a pool reach different nodes, so a node asks the others for a cursor that it
// lacks. A cursor that is lost with its node is an error, never an early end.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <tuple>
#include <utility>

#include "base/function_ref.h"
#include "base/memory_account.h"
#include "base/mutex.h"
#include "base/rpc/rpc.h"
#include "base/runtime/runtime.h"
#include "base/status.h"
#include "clients/peers/peer_calls.h"
#include "search/aggregate/execution.h"
#include "search/aggregate/plan.h"

namespace kiwi::search {

struct CursorRequest {
  uint64_t id = 0;
  std::string owner;   // Only this user may read the cursor.
  uint64_t count = 0;  // 0: as many rows as before.
  bool deletes = false;
  // A checksum of the prefixes on which the user's rights were checked. It must equal that of the
  // cursor, unless it is 0.
  uint64_t scope = 0;

  static auto Fields(auto& r) { return std::tie(r.id, r.owner, r.count, r.deletes, r.scope); }
};

struct CursorPage {
  bool conclusive = false;  // The node has the cursor.
  uint64_t id = 0;          // 0 after the last page.
  Table table = {};

  static auto Fields(auto& p) { return std::tie(p.conclusive, p.id, p.table); }
};

inline constexpr rpc::Method<CursorRequest, CursorPage> kReadCursor{"search.cursor", 5s,
                                                                    rpc::kBulk};

// The class is thread-safe.
class Cursors {
 public:
  using CallId = std::pair<uint64_t, int64_t>;  // The client, and when its call arrived.

  // Create it before the transport starts. The pointers must outlive it.
  Cursors(peers::PeerCalls* peers, runtime::Runtime* runtime);

  // Returns true if the cursor was opened on a node of this shard. A cluster without shards passes
  // 0.
  static bool BelongsTo(uint64_t id, uint32_t shard) {
    return id % kShardModulus == shard % kShardModulus;
  }

  // Returns the first page of a final result, and keeps the rest. Fails with the error for the
  // client if the node holds too many cursors, or lacks the memory. A call that runs again, because
  // it has met expired keys, replaces its earlier cursor.
  Result<CursorPage> Open(Table table, CallId call, std::string owner, uint64_t scope,
                          const CursorOptions& options, uint32_t shard) KIWI_EXCLUDES(mu_);
  CursorPage ReadHere(const CursorRequest& request) KIWI_EXCLUDES(mu_);
  // Asks the other members too, so the caller must be able to wait.
  CursorPage Read(const CursorRequest& request);
  // Drops the cursors whose MAXIDLE has passed, which is shortened while they starve other requests
  // of memory. Call this several times a second. Never blocks.
  void DropIdle() KIWI_EXCLUDES(mu_);

 private:
  static constexpr uint64_t kShardModulus = 4096;

  struct Cursor {
    CallId call;
    std::string owner;
    uint64_t scope;
    CursorOptions options;
    Table table;        // Its count is that of the unread rows,
    size_t offset = 0;  // which begin here.
    int64_t used_ns = 0;
  };

  Table TakePage(Cursor* cursor) const;
  void DropIf(FunctionRef<bool(const Cursor&)> drops) KIWI_REQUIRES(mu_);

  peers::PeerCalls& peers_;
  runtime::Runtime& runtime_;
  Mutex mu_;
  std::map<uint64_t, Cursor> cursors_ KIWI_GUARDED_BY(mu_);
  // One reservation for all rows, so that small cursors cannot fill the pool for small requests.
  memory::Reservation memory_ KIWI_GUARDED_BY(mu_){memory::Use::kCursors};
};

}  // namespace kiwi::search

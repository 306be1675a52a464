// Decides whether the indexes of this node may grow, and fails those that do not fit.
//
// An index waits if its next segment gets no reservation, or if its first build is a quarter above
// maxmemory. It waits for as long as other reservations explain the shortage, and otherwise for a
// few seconds, in which eviction and defragmentation can help. Then it fails. It fails at once if
// it grows to half above maxmemory, because one small write can grow many indexes by megabytes.
//
// A failed index has no segments and no queue, and its queries get an error until it is complete
// again. Failed indexes are rebuilt one at a time, so that they do not displace each other. In a
// cache, only the first rebuild evicts keys, and then one more after each change of maxmemory.
#pragma once

#include <cstdint>
#include <map>
#include <memory>

#include "base/memory_account.h"
#include "keyspace/keyspace.h"
#include "search/node/catalog.h"
#include "search/node/index.h"

namespace kiwi::search {

// Only the indexer's thread uses this class. Sizes are in bytes, and times are monotonic.
class MemoryGuard {
 public:
  // The arguments must outlive this object.
  MemoryGuard(const keyspace::Keyspace* keyspace, Catalog* catalog)
      : keyspace_(*keyspace), catalog_(*catalog) {}

  // Begins a round on `indexes`: retries a failed one if that is due.
  void Review(std::shared_ptr<const Indexes> indexes);
  // Returns true if Review has work left, even if no key changes.
  bool pending() const { return !waits_.empty() || !failures_.empty(); }
  // Returns true if queued keys wait for a reservation.
  bool IsStarved() const;

  // MayScan, Reserve and CheckGrowth may fail the index.
  //
  // MayIndex and MayScan return false if this round must skip the index's queue, or its build.
  bool MayIndex(Index& index) const;
  bool MayScan(Index& index);
  // Resizes *room for a segment of the index. After false, the caller must postpone the documents.
  [[nodiscard]] bool Reserve(Index& index, uint64_t bytes, memory::Reservation* room);
  // Call this after the index has grown.
  void CheckGrowth(Index& index);
  // Fails an index whose own build has filled the queues, as it would do again after a restart.
  void FailForQueue(Index& index);

 private:
  enum class Limit : uint8_t { kAccount, kMaxmemory };
  struct Wait {
    Limit limit;
    uint64_t epoch;
    uint64_t wanted_bytes;
    int64_t since_ns;
    int64_t tried_ns;
  };
  struct Failure {
    uint64_t needed_bytes = 0;  // A lower bound for the size of the index.
    uint64_t wanted_bytes = 0;  // The reservation that was refused.
    int64_t at_ns = 0;
    int count = 0;
    bool retrying = false;
  };

  uint64_t maxmemory() const;
  bool BuildFitsMaxmemory(uint64_t added_bytes) const;
  // Ends or prolongs the index's wait for `limit`, and returns `fits`.
  bool NoteAttempt(Index& index, Limit limit, uint64_t wanted_bytes, bool fits);
  void Fail(Index& index, Limit limit, uint64_t wanted_bytes);
  void RetryOne();

  const keyspace::Keyspace& keyspace_;
  Catalog& catalog_;
  std::shared_ptr<const Indexes> indexes_;  // Keeps the keys of the maps alive.
  std::map<Index*, Wait> waits_;
  std::map<Index*, Failure> failures_;
};

}  // namespace kiwi::search

// When the documents of a segment expire. These times are kept apart from the rest of the segment,
// so that EXPIRE indexes nothing again.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "keyspace/object.h"
#include "search/index/bitmap.h"

namespace kiwi::search {

// The time from which a copy of a document is out of date, because its key or a field expires.
struct Due {
  int64_t at_ms = keyspace::kNoExpiry;
  bool outlived = false;  // Only some fields of a hash expire then.

  bool operator==(const Due&) const = default;
};

// Copies are cheap, and independent: they share a large immutable table, and a short immutable list
// of the later changes.
class Expiries {
 public:
  using Renewal = std::pair<DocId, Due>;

  explicit Expiries(std::vector<Due> by_doc = {});

  Due Of(DocId doc) const;
  // Visits the documents that are due after `after_ms`, and at or before `until_ms`, until `visit`
  // returns false. It may leave out those that SkipDead has seen.
  void ForEachDue(int64_t after_ms, int64_t until_ms, FunctionRef<bool(DocId, Due)> visit) const;
  // Returns true if no time has been renewed in one of two copies.
  bool SameAs(const Expiries& other) const {
    return table_ == other.table_ && renewed_ == other.renewed_;
  }
  size_t memory_bytes() const;

  // The documents must be distinct.
  void Renew(std::vector<Renewal> renewals);
  // Spares ForEachDue the earliest documents, as far as they are dead.
  void SkipDead(const Bitmap& dead);

 private:
  struct Table {
    size_t size = 0;
    std::vector<Due> by_doc;   // Empty if no document expires.
    std::vector<DocId> order;  // The documents that expire, earliest first.
  };
  struct Renewed {
    std::vector<Renewal> sorted;
    int64_t earliest_ms = INT64_MAX;
  };

  const Due* FindRenewed(DocId doc) const;

  std::shared_ptr<const Table> table_;
  std::shared_ptr<const Renewed> renewed_;  // May be null.
  size_t skipped_ = 0;                      // At the front of Table::order.
};

}  // namespace kiwi::search

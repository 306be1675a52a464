#include "search/index/expiries.h"

#include <algorithm>
#include <iterator>

namespace kiwi::search {

Expiries::Expiries(std::vector<Due> by_doc) {
  Table table{.size = by_doc.size(), .by_doc = {}, .order = {}};
  for (DocId doc = 0; doc < by_doc.size(); ++doc) {
    if (by_doc[doc].at_ms != keyspace::kNoExpiry) table.order.push_back(doc);
  }
  std::ranges::sort(table.order, {}, [&by_doc](DocId doc) { return by_doc[doc].at_ms; });
  if (!table.order.empty()) table.by_doc = std::move(by_doc);
  table.by_doc.shrink_to_fit();
  table.order.shrink_to_fit();
  table_ = std::make_shared<const Table>(std::move(table));
}

const Due* Expiries::FindRenewed(DocId doc) const {
  if (renewed_ == nullptr) return nullptr;
  const auto found = std::ranges::lower_bound(renewed_->sorted, doc, {}, &Renewal::first);
  return found != renewed_->sorted.end() && found->first == doc ? &found->second : nullptr;
}

Due Expiries::Of(DocId doc) const {
  if (const Due* const renewed = FindRenewed(doc)) return *renewed;
  return table_->by_doc.empty() ? Due() : table_->by_doc[doc];
}

void Expiries::ForEachDue(int64_t after_ms, int64_t until_ms,
                          FunctionRef<bool(DocId, Due)> visit) const {
  const std::vector<Due>& by_doc = table_->by_doc;
  auto doc = std::partition_point(table_->order.begin() + static_cast<ptrdiff_t>(skipped_),
                                  table_->order.end(),
                                  [&](DocId each) { return by_doc[each].at_ms <= after_ms; });
  for (; doc != table_->order.end() && by_doc[*doc].at_ms <= until_ms; ++doc) {
    if (FindRenewed(*doc) == nullptr && !visit(*doc, by_doc[*doc])) return;
  }
  if (renewed_ == nullptr || renewed_->earliest_ms > until_ms) return;
  for (const auto& [renewed, due] : renewed_->sorted) {
    if (keyspace::HasPassed(due.at_ms, until_ms) && due.at_ms > after_ms && !visit(renewed, due))
      return;
  }
}

size_t Expiries::memory_bytes() const {
  return table_->by_doc.capacity() * sizeof(Due) + table_->order.capacity() * sizeof(DocId);
}

void Expiries::Renew(std::vector<Renewal> renewals) {
  if (renewals.empty()) return;
  std::ranges::sort(renewals, {}, &Renewal::first);
  Renewed all;
  // set_union prefers its first range, so a new renewal replaces an old one.
  const std::vector<Renewal> none;
  std::ranges::set_union(renewals, renewed_ != nullptr ? renewed_->sorted : none,
                         std::back_inserter(all.sorted), {}, &Renewal::first, &Renewal::first);
  // Each call copies the list, and a new table costs a sort.
  if (all.sorted.size() > std::max<size_t>(1024, table_->size / 16)) {
    std::vector<Due> by_doc = table_->by_doc;
    by_doc.resize(table_->size);
    for (const auto& [doc, due] : all.sorted) by_doc[doc] = due;
    *this = Expiries(std::move(by_doc));
    return;
  }
  for (const auto& [doc, due] : all.sorted) {
    if (due.at_ms != keyspace::kNoExpiry) all.earliest_ms = std::min(all.earliest_ms, due.at_ms);
  }
  renewed_ = std::make_shared<const Renewed>(std::move(all));
}

void Expiries::SkipDead(const Bitmap& dead) {
  const std::vector<DocId>& order = table_->order;
  while (skipped_ < order.size() &&
         (dead.Has(order[skipped_]) || FindRenewed(order[skipped_]) != nullptr))
    ++skipped_;
}

}  // namespace kiwi::search

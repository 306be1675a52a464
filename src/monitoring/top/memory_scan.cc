#include "monitoring/top/memory_scan.h"

#include "keyspace/object.h"
#include "keyspace/slot_states.h"

namespace kiwi::monitoring {

void MemoryScan::Step() {
  constexpr size_t kKeysPerStep = 256;
  constexpr uint32_t kStride = 10'125;  // Odd, and near the golden section of the slots.
  const auto slot = static_cast<uint16_t>(slots_done_ * kStride % kSlotCount);
  prefixes_.Prune();
  const keyspace::StripeLock lock(*keyspace_, keyspace::StripeSet::OfSlot(slot),
                                  keyspace::LockMode::kSharedBriefly);
  for (; db_ < keyspace_->databases() && !keyspace_->slots().hides(slot); ++db_) {
    const keyspace::Db db(*keyspace_, db_, {});
    if (db.CountInSlot(slot) != 0) {
      cursor_ = db.Scan(cursor_, kKeysPerStep, [this](const auto& object) { Visit(object); }, slot);
      if (cursor_ == 0) ++db_;
      return;
    }
    cursor_ = 0;
  }
  ++slots_done_;
  db_ = 0;
  cursor_ = 0;
}

void MemoryScan::Visit(const keyspace::Object& object) {
  const uint64_t bytes = object.memory_bytes();
  const auto db = static_cast<uint32_t>(db_);
  const std::string_view key = object.key().substr(0, kNameBytesMax);
  MemoryRow row = {.keys = 1, .bytes = bytes, .persistent_bytes = object.has_expiry() ? 0 : bytes};
  prefixes_.Add(db, key, row);

  if (bytes <= large_bytes_min_) return;
  row.db = db;
  row.name = key;
  row.type = keyspace::TypeName(object.type());
  large_keys_.push_back(std::move(row));
  if (large_keys_.size() < 2 * TopReport::kRowsMax) return;
  KeepLargest(&large_keys_, TopReport::kRowsMax, &MemoryRow::bytes);
  large_bytes_min_ = large_keys_.back().bytes;
}

void MemoryScan::Describe(TopReport* report) const {
  const double factor = double{kSlotCount} / std::max<uint32_t>(slots_done_, 1);
  report->scanned_percent = slots_done_ * 100 / kSlotCount;
  prefixes_.Describe(factor, report);
  report->large_keys = large_keys_;
  KeepLargest(&report->large_keys, TopReport::kRowsMax, &MemoryRow::bytes);
}

}  // namespace kiwi::monitoring

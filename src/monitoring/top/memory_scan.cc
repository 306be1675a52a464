#include "monitoring/top/memory_scan.h"

#include "keyspace/object.h"
#include "keyspace/slot_states.h"

namespace kiwi::monitoring {

void MemoryScan::Step() {
  constexpr size_t kKeysPerStep = 256;
  constexpr uint32_t kStride = 10'125;  // Odd, and near the golden section of the slots.
  const auto slot = static_cast<uint16_t>(slots_done_ * kStride % kSlotCount);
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
  constexpr uint64_t kHugeBytes = 1 << 20;
  constexpr int kLevelsMax = 3;
  const uint64_t bytes = object.memory_bytes();
  const auto db = static_cast<uint32_t>(db_);
  const std::string_view key = object.key().substr(0, kNameBytesMax);
  MemoryRow row = {.keys = 1, .bytes = bytes, .persistent_bytes = object.has_expiry() ? 0 : bytes};
  Sums& sums = bytes >= kHugeBytes ? huge_ : usual_;
  sums.total.Add(row);

  // A prefix ends with a colon. Below the first level, a part with a digit is taken for an id.
  size_t end = key.find(':') + 1;
  sums.prefixes.Add(db, key.substr(0, end), row);
  for (int level = 1; level < kLevelsMax && end != 0; ++level) {
    end = key.find_first_of(":0123456789", end) + 1;
    if (end == 0 || key[end - 1] != ':') break;
    sums.prefixes.Add(db, key.substr(0, end), row);
  }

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
  report->memory = usual_.total;
  report->memory.Scale(factor);
  report->memory.Add(huge_.total);
  Tally<MemoryRow> prefixes(&MemoryRow::bytes);
  prefixes.Add(usual_.prefixes.Heaviest(TopReport::kRowsMax, factor));
  prefixes.Add(huge_.prefixes.Heaviest(TopReport::kRowsMax));
  report->prefixes = prefixes.Heaviest(TopReport::kRowsMax);
  report->large_keys = large_keys_;
  KeepLargest(&report->large_keys, TopReport::kRowsMax, &MemoryRow::bytes);
}

}  // namespace kiwi::monitoring

#include "keyspace/types/live_hash.h"

#include <algorithm>

#include "keyspace/types/hash_table.h"

namespace kiwi::keyspace {

const HashTable& LiveHash::table() const { return static_cast<const HashTable&>(*object_.body()); }

bool LiveHash::IsLive(size_t position) const {
  if (position == HashTable::kNotFound) return false;
  const int64_t at_ms = table().ExpiryAt(position);
  db_.NoteField(object_, at_ms);
  return !HasPassed(at_ms, db_.access().now_ms);
}

std::optional<std::string_view> LiveHash::GetInTable(std::string_view field) const {
  const size_t position = table().Find(field);
  if (!IsLive(position)) return std::nullopt;
  return table().At(position).value;
}

std::optional<int64_t> LiveHash::GetExpiry(std::string_view field) const {
  if (!Get(field)) return std::nullopt;
  return object_.has_expiring_fields() ? table().ExpiryAt(table().Find(field)) : kNoExpiry;
}

uint64_t LiveHash::Scan(uint64_t cursor, size_t count, FunctionRef<void(HashField)> visit) const {
  const HashReader stored(object_);
  if (!object_.has_expiring_fields()) return stored.Scan(cursor, count, visit);
  return stored.Scan(cursor, count, [&](HashField pair) {
    if (IsLive(table().Find(pair.field))) visit(pair);
  });
}

size_t LiveHash::CountExpired(size_t count_max) const {
  if (!object_.has_expiring_fields()) return 0;
  return object_.field_expiries()->CountExpired(db_.access().now_ms, count_max);
}

LiveFields::LiveFields(const Db& db, const Object& object) : stored_(object) {
  if (!object.has_expiring_fields()) return;
  db.NoteAllFields(object);
  expired_ = object.field_expiries()->ExpiredPositions(db.access().now_ms);
}

HashField LiveFields::At(size_t i) const {
  // An expired field comes before the wanted one if at most i live fields come before it.
  const auto upper = std::ranges::partition_point(expired_, [&](const uint32_t& position) {
    return position - static_cast<size_t>(&position - expired_.data()) <= i;
  });
  return stored_.At(i + static_cast<size_t>(upper - expired_.begin()));
}

void LiveFields::ForEach(FunctionRef<void(HashField)> visit) const {
  if (expired_.empty()) return stored_.ForEach(visit);
  auto expired = expired_.begin();
  for (size_t position = 0; position < stored_.size(); ++position) {
    if (expired != expired_.end() && *expired == position) {
      ++expired;
    } else {
      visit(stored_.At(position));
    }
  }
}

}  // namespace kiwi::keyspace

#include "keyspace/types/hash_value.h"

#include <algorithm>
#include <cstring>
#include <memory>

#include "base/check.h"
#include "base/thresholds.h"
#include "keyspace/blob.h"
#include "keyspace/types/hash_table.h"
#include "keyspace/types/packed_reader.h"
#include "keyspace/types/type.h"
#include "keyspace/types/value_cursor.h"

namespace kiwi::keyspace {
namespace {

// Returns the hash's table, or null if the hash is packed.
HashTable* TableOf(const Object& object) {
  return object.encoding() == kHashTable ? static_cast<HashTable*>(object.body()) : nullptr;
}

PackedHash PackedOf(const Object& object) {
  if (object.encoding() == kHashPackedBlob) {
    return PackedHash(static_cast<const Blob*>(object.body())->bytes());
  }
  return PackedHash(object.value());
}

}  // namespace

HashReader::HashReader(const Object& object) : object_(object) {}

size_t HashReader::size() const {
  const HashTable* table = TableOf(object_);
  return table != nullptr ? table->size() : PackedOf(object_).size();
}

std::optional<std::string_view> HashReader::Get(std::string_view field) const {
  if (const HashTable* table = TableOf(object_); table != nullptr) {
    const size_t i = table->Find(field);
    if (i == HashTable::kNotFound) return std::nullopt;
    return table->At(i).value;
  }
  const auto place = PackedOf(object_).Find(field);
  if (!place.has_value()) return std::nullopt;
  return place->value;
}

HashField HashReader::At(size_t i) const {
  if (const HashTable* table = TableOf(object_); table != nullptr) return table->At(i);
  HashField found;
  PackedOf(object_).ForEach([&](HashField field) {
    found = field;
    return i-- > 0;
  });
  return found;
}

void HashReader::ForEach(FunctionRef<void(HashField)> visit) const {
  if (const HashTable* table = TableOf(object_); table != nullptr) {
    for (size_t i = 0; i < table->size(); ++i) visit(table->At(i));
    return;
  }
  PackedOf(object_).ForEach([&](HashField field) {
    visit(field);
    return true;
  });
}

const HashTable* HashReader::table() const { return TableOf(object_); }

HashWriter::HashWriter(Db& db, std::string_view key)
    : HashWriter(db, key, Type::kHash,
                 {.fields = static_cast<size_t>(db.keyspace().options().hash_max_listpack_entries),
                  .bytes = static_cast<size_t>(db.keyspace().options().hash_max_listpack_value)}) {}

HashWriter::HashWriter(Db& db, std::string_view key, Type type, const PackedLimits& limits)
    : edit_(db, key), type_(type), limits_(limits), now_ms_(db.access().expiry_ms()) {
  KIWI_DCHECK(edit_.object() == nullptr || edit_.object()->type() == type, "of another type");
}

HashWriter::~HashWriter() {
  if (expired_.count == 0) return;
  expired_.followed = edit_.followed();
  edit_.ReportExpired(expired_);
}

size_t HashWriter::size() const {
  return edit_.object() == nullptr ? 0 : HashReader(*edit_.object()).size();
}

std::optional<std::string_view> HashWriter::Get(std::string_view field) const {
  if (edit_.object() == nullptr) return std::nullopt;
  const HashTable* const table = TableOf(*edit_.object());
  if (table == nullptr) return HashReader(*edit_.object()).Get(field);
  const size_t i = FindLive(*table, field);
  if (i == HashTable::kNotFound) return std::nullopt;
  return table->At(i).value;
}

std::optional<int64_t> HashWriter::GetExpiry(std::string_view field) const {
  if (!Get(field)) return std::nullopt;
  const HashTable* const table = TableOf(*edit_.object());
  return table == nullptr ? kNoExpiry : table->ExpiryAt(table->Find(field));
}

size_t HashWriter::FindLive(const HashTable& table, std::string_view field) const {
  const size_t i = table.Find(field);
  return i != HashTable::kNotFound && table.HasExpired(i, now_ms_) ? HashTable::kNotFound : i;
}

// Calls change(HashTable&), and updates the key's memory accounting.
template <typename Change>
void HashWriter::ChangeTable(Change change) {
  edit_.Touch();
  HashTable& table = *TableOf(*edit_.object());
  const auto before = static_cast<int64_t>(table.memory_bytes());
  change(table);
  edit_.AddBytes(static_cast<int64_t>(table.memory_bytes()) - before);
  if (edit_.object()->has_expiring_fields() || table.field_expiries() != nullptr) {
    edit_.FieldExpiriesChanged();
  }
}

void HashWriter::NoteExpired(std::string_view field) {
  ++expired_.count;
  if (edit_.followed()) expired_.names.emplace_back(field);
}

// Replaces `old_size` bytes at `offset` in the packed block with `new_size` bytes. Returns a
// pointer to the new bytes, which the caller must fill.
char* HashWriter::Splice(size_t offset, size_t old_size, size_t new_size) {
  Object* object = edit_.object();
  const bool in_blob = object->encoding() == kHashPackedBlob;
  auto* blob = in_blob ? static_cast<Blob*>(object->body()) : nullptr;
  const std::string_view block = in_blob ? blob->bytes() : object->value();
  const size_t size = block.size() - old_size + new_size;
  const size_t tail = block.size() - offset - old_size;
  Object::Shape shape = object->shape();
  if (in_blob && size > kInlineValueMax / 2) {
    edit_.Touch();
    const auto before = static_cast<int64_t>(blob->memory_bytes());
    blob->WillChange(offset, block.size() - offset);
    const auto move_tail = [&] {
      char* data = blob->mutable_data();
      std::memmove(data + offset + new_size, data + offset + old_size, tail);
    };
    if (new_size < old_size) move_tail();
    blob->Resize(size);
    if (new_size > old_size) move_tail();
    edit_.AddBytes(static_cast<int64_t>(blob->memory_bytes()) - before);
    return blob->mutable_data() + offset;
  }
  if (in_blob || size > kInlineValueMax) {  // The block moves between the object and a Blob.
    std::string moved(block.substr(0, offset));
    moved.append(new_size, '\0').append(block.substr(offset + old_size));
    if (in_blob) {
      shape.encoding = kHashPacked;
      edit_.Put(shape, moved);
      return edit_.object()->mutable_value() + offset;
    }
    shape.encoding = kHashPackedBlob;
    blob = new Blob(edit_.home());
    blob->Resize(size);
    std::memcpy(blob->mutable_data(), moved.data(), size);
    edit_.PutBody(shape, blob);
    return blob->mutable_data() + offset;
  }
  const auto move_tail = [&] {
    char* data = edit_.object()->mutable_value();
    std::memmove(data + offset + new_size, data + offset + old_size, tail);
  };
  edit_.Touch();
  if (new_size < old_size) move_tail();
  edit_.Reshape(shape, size);
  if (new_size > old_size) move_tail();
  return edit_.object()->mutable_value() + offset;
}

void HashWriter::SetPackedCount(uint32_t count) {
  Object* object = edit_.object();
  char* block = object->encoding() == kHashPackedBlob
                    ? static_cast<Blob*>(object->body())->mutable_data()
                    : object->mutable_value();
  if (object->encoding() == kHashPackedBlob) {
    static_cast<Blob*>(object->body())->WillChange(0, sizeof(count));
  }
  std::memcpy(block, &count, sizeof(count));
}

bool HashWriter::Set(std::string_view field, std::string_view value, int64_t at_ms) {
  const bool expires = at_ms != kNoExpiry && at_ms != kKeepExpiry;
  const bool fits = !expires && field.size() <= limits_.bytes && value.size() <= limits_.bytes;
  if (edit_.object() == nullptr) {
    const char empty[PackedHash::kHeaderBytes] = {};
    edit_.Put({.type = type_, .encoding = kHashPacked, .access = edit_.access()},
              {empty, sizeof(empty)});
  }
  if (TableOf(*edit_.object()) == nullptr) {
    if (fits) return SetPacked(field, value);
    ConvertToTable();
  }
  bool is_new = false;
  ChangeTable([&](HashTable& table) { is_new = SetInTable(table, {field, value}, at_ms); });
  return is_new;
}

bool HashWriter::SetInTable(HashTable& table, HashField pair, int64_t at_ms) {
  size_t i = table.Find(pair.field);
  bool is_new = i == HashTable::kNotFound;
  if (is_new) {
    i = table.size();
    table.Add(pair.field, pair.value);
  } else {
    is_new = table.HasExpired(i, now_ms_);
    if (is_new) {
      NoteExpired(pair.field);
      expired_.overwritten = true;
      table.SetExpiry(i, kNoExpiry);
    }
    table.SetValue(i, pair.value);
  }
  if (at_ms != kKeepExpiry) table.SetExpiry(i, at_ms);
  return is_new;
}

void HashWriter::SetExpiry(std::string_view field, int64_t at_ms) {
  if (TableOf(*edit_.object()) == nullptr) ConvertToTable();
  ChangeTable([&](HashTable& table) { table.SetExpiry(table.Find(field), at_ms); });
}

size_t HashWriter::RemoveExpired(size_t count_max) {
  if (edit_.object() == nullptr || !edit_.object()->has_expiring_fields()) return 0;
  const size_t count = edit_.object()->field_expiries()->CountExpired(now_ms_, count_max);
  if (count == 0) return 0;
  // The table cannot become empty here. At least one field is live, because Edit would already have
  // removed the hash if all its fields had expired.
  ChangeTable([&](HashTable& table) {
    for (size_t removed = 0; removed < count; ++removed) {
      const size_t i = table.field_expiries()->first_position();
      NoteExpired(table.At(i).field);
      table.RemoveAt(i);
    }
  });
  return count;
}

bool HashWriter::SetPacked(std::string_view field, std::string_view value) {
  const PackedHash packed = PackedOf(*edit_.object());
  const uint32_t count = packed.size();
  if (const auto place = packed.Find(field); place.has_value()) {
    PackedHash::Write(
        Splice(place->value_begin, place->end - place->value_begin, PackedHash::ValueBytes(value)),
        value);
    return false;
  }
  if (count >= limits_.fields) {
    ConvertToTable();
    return Set(field, value);
  }
  const size_t end = edit_.object()->encoding() == kHashPackedBlob
                         ? static_cast<Blob*>(edit_.object()->body())->size()
                         : edit_.object()->value().size();
  char* entry = Splice(end, 0, PackedHash::EntryBytes(field, value));
  PackedHash::Write(PackedHash::Write(entry, field), value);
  SetPackedCount(count + 1);
  return true;
}

void HashWriter::ConvertToTable() {
  auto* table = new HashTable(edit_.home(), edit_.hash_seed());
  PackedOf(*edit_.object()).ForEach([&](HashField field) {
    table->Add(field.field, field.value);
    return true;
  });
  Object::Shape shape = edit_.object()->shape();
  shape.encoding = kHashTable;
  edit_.PutBody(shape, table);
}

bool HashWriter::DeleteInTable(const HashTable& table, std::string_view field) {
  const size_t i = FindLive(table, field);
  if (i == HashTable::kNotFound) return false;
  if (table.size() == 1) {
    edit_.Remove();
    return true;
  }
  ChangeTable([i](HashTable& changed) { changed.RemoveAt(i); });
  if (edit_.object()->ExpiredAt(now_ms_)) {  // Only expired fields remain, so delete the key.
    expired_.count += table.size();
    expired_.with_key = true;
    expired_.names.clear();
    edit_.Remove();
  }
  return true;
}

bool HashWriter::Delete(std::string_view field) {
  if (edit_.object() == nullptr) return false;
  if (const HashTable* table = TableOf(*edit_.object())) return DeleteInTable(*table, field);
  const PackedHash packed = PackedOf(*edit_.object());
  const auto place = packed.Find(field);
  if (!place.has_value()) return false;
  const uint32_t count = packed.size();
  if (count == 1) {
    edit_.Remove();
    return true;
  }
  Splice(place->begin, place->end - place->begin, 0);
  SetPackedCount(count - 1);
  return true;
}

bool ValidPackedFields(uint8_t encoding, std::string_view value) {
  return encoding == kHashPacked && PackedHash(value).Valid();
}

Body* LoadFields(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in) {
  if (encoding == kHashTable) return HashTable::Load(home, hash_seed, in);
  if (encoding != kHashPackedBlob) return nullptr;
  return Blob::Load(home, in, [](std::string_view block) { return PackedHash(block).Valid(); });
}

ElementCursor WalkFields(const Object& object, const ElementRange& range, Keyspace* hold) {
  const HashReader hash(object);
  const size_t size = hash.size();
  const bool expiring = object.has_expiring_fields();
  // Only a held cursor outlives the lock, so only that one needs its own copy of the expiry times.
  std::shared_ptr<const FieldExpiries> expiries(std::shared_ptr<void>(), object.field_expiries());
  if (expiring && hold != nullptr) expiries = std::make_shared<FieldExpiries>(*expiries);
  const auto element_at = [expiries](size_t position, HashField pair) {
    const int64_t at_ms = expiries == nullptr ? kNoExpiry : expiries->Get(position);
    return Element{.text = pair.field, .value = pair.value, .expire_at_ms = at_ms};
  };
  const auto visit_range = [range, element_at](auto& fields, size_t position,
                                               FunctionRef<void(const Element&)> visit) {
    fields.ForEach([&](HashField pair) {
      if (position >= range.begin && position < range.end) visit(element_at(position, pair));
      ++position;
    });
  };
  if (hold == nullptr && range.end < size && TableOf(object) != nullptr) {
    const auto read_some = [=](auto visit) {
      for (size_t i = range.begin; i < range.end; ++i) visit(element_at(i, hash.At(i)));
    };
    return {size, read_some, /*is_held=*/false, expiring};
  }
  if (hold == nullptr) {
    return {size, [=](auto visit) { visit_range(hash, 0, visit); }, /*is_held=*/false, expiring};
  }
  const auto cursor =
      std::make_shared<HashCursor>(*hold, object, range.begin, std::min(range.end, size));
  const auto read_held = [=](auto visit) { visit_range(*cursor, cursor->begin(), visit); };
  return {size, read_held, /*is_held=*/true, expiring};
}

// --- the type's row ---

namespace {

std::string_view HashEncodingName(const Object& object) {
  return object.encoding() == kHashTable ? "hashtable" : "listpack";
}

void DigestHash(const Object& object, Digest& digest) {
  digest.Add("hash");
  std::string bytes;
  HashReader(object).ForEach([&](HashField field) {
    bytes.clear();
    PutLengthPrefixed(&bytes, field.field);
    digest.Add(bytes.append(field.value));
  });
}

}  // namespace

const TypeSpec kHashType = {.name = "hash",
                            .encoding_name = HashEncodingName,
                            .valid_inside = ValidPackedFields,
                            .load = LoadFields,
                            .digest = DigestHash,
                            .cursor = WalkFields};

// --- the packed form ---

std::optional<PackedHash::Place> PackedHash::Find(std::string_view field) const {
  const StringMatcher is_field(field);
  PackedReader in(block_);
  for (in.Skip(kHeaderBytes); !in.done(); in.Skip(in.Varint())) {
    const size_t begin = in.offset();
    if (!is_field(in.String())) continue;
    const size_t value_begin = in.offset();
    const std::string_view value = in.String();
    return Place{.begin = begin, .value_begin = value_begin, .end = in.offset(), .value = value};
  }
  return std::nullopt;
}

void PackedHash::ForEach(FunctionRef<bool(HashField)> visit) const {
  PackedReader in(block_);
  for (in.Skip(kHeaderBytes); !in.done();) {
    const std::string_view field = in.String();
    if (!visit({field, in.String()})) return;
  }
}

bool PackedHash::Valid() const {
  if (block_.size() <= kHeaderBytes) return false;
  std::string_view rest = block_.substr(kHeaderBytes);
  uint64_t n = 0;
  for (; !rest.empty(); ++n) {
    std::string_view s;
    if (!GetLengthPrefixed(&rest, &s) || !GetLengthPrefixed(&rest, &s)) return false;
  }
  return n == size();
}

// --- live fields ---

const HashTable& LiveHash::table() const { return static_cast<const HashTable&>(*object_.body()); }

bool LiveHash::IsLive(size_t position) const {
  if (position == HashTable::kNotFound) return false;
  const int64_t at_ms = table().ExpiryAt(position);
  db_.NoteField(object_, at_ms);
  return !HasPassed(at_ms, db_.access().expiry_ms());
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

std::optional<ScanPage> LiveHash::Page(uint64_t cursor, size_t count) const {
  if (TableOf(object_) == nullptr || IsWholeScan(cursor, count, table().size())) return {};
  ScanPage page = table().Scan(cursor, count);
  if (object_.has_expiring_fields())
    std::erase_if(page.positions, [this](uint32_t position) { return !IsLive(position); });
  return page;
}

uint64_t LiveHash::Scan(uint64_t cursor, size_t count, FunctionRef<void(HashField)> visit) const {
  if (const std::optional<ScanPage> page = Page(cursor, count)) {
    for (const uint32_t position : page->positions) visit(table().At(position));
    return page->next;
  }
  size_t position = 0;
  HashReader(object_).ForEach([&](HashField pair) {
    if (!object_.has_expiring_fields() || IsLive(position++)) visit(pair);
  });
  return 0;
}

size_t LiveHash::CountExpired(size_t count_max) const {
  if (!object_.has_expiring_fields()) return 0;
  return object_.field_expiries()->CountExpired(db_.access().expiry_ms(), count_max);
}

LiveFields::LiveFields(const Db& db, const Object& object) : stored_(object) {
  if (!object.has_expiring_fields()) return;
  db.NoteAllFields(object);
  expired_ = object.field_expiries()->ExpiredPositions(db.access().expiry_ms());
}

HashField LiveFields::At(size_t i) const {
  // Count the expired fields that lie before the i-th live field. An expired field does so if at
  // most i live fields precede it.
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

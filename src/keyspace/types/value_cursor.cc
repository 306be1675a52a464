#include "keyspace/types/value_cursor.h"

#include <utility>

#include "keyspace/types/hash_value.h"

namespace kiwi::keyspace {

void StringCursor::AppendTo(std::string* out) {
  out->reserve(out->size() + size_);
  while (cursor_.Next(out)) {
  }
}

HashCursor::HashCursor(Keyspace& keyspace, const Object& object, size_t begin, size_t end)
    : begin_(object.encoding() == kHashTable ? begin : 0),
      end_(object.encoding() == kHashTable ? end : HashReader(object).size()) {
  if (object.encoding() == kHashTable) {
    auto& table = static_cast<HashTable&>(*object.body());
    table_ = std::make_unique<TableCursor>(keyspace, table, begin_, end_);
  } else if (object.encoding() == kHashPackedBlob) {
    auto& blob = static_cast<Blob&>(*object.body());
    blob_ = std::make_unique<BlobCursor>(keyspace, blob, 0, blob.size());
  } else {
    block_ = object.value();
  }
}

HashCursor::HashCursor(const Db& db, const Object& object) : HashCursor(db.keyspace(), object) {
  db.NoteAllFields(object);
  now_ms_ = db.access().expiry_ms();
  const FieldExpiries* const expiries = object.field_expiries();
  if (expiries != nullptr && expiries->first_ms() <= now_ms_) {
    expiries_ = std::make_unique<FieldExpiries>(*expiries);
  }
}

size_t HashCursor::size() const {
  return end_ - begin_ - (expiries_ == nullptr ? 0 : expiries_->CountExpired(now_ms_));
}

bool HashCursor::Shows(size_t position) const {
  return position >= begin_ && position < end_ &&
         (expiries_ == nullptr || !expiries_->HasExpired(position, now_ms_));
}

std::string HashCursor::TakeBlock() {
  while (blob_ != nullptr && blob_->Next(&block_)) {
  }
  return std::move(block_);
}

void HashCursor::ForEach(FunctionRef<void(HashField)> visit) {
  if (table_ == nullptr) {
    const std::string block = TakeBlock();
    return PackedHash(block).ForEach([&](HashField field) {
      visit(field);
      return true;
    });
  }
  size_t position = begin_ - begin_ % HashTable::kPieceFields;
  std::vector<std::shared_ptr<FieldsImage>> images;
  while (table_->Next(&images)) {
    for (const auto& image : images) {
      for (size_t i = 0; i < image->count(); ++i, ++position) {
        if (Shows(position)) visit(image->At(i));
      }
    }
  }
}

std::shared_ptr<FieldNode> HoldField(const Object& object, std::string_view field) {
  if (object.encoding() != kHashTable) return nullptr;
  const auto& table = static_cast<const HashTable&>(*object.body());
  const size_t i = table.Find(field);
  return i == HashTable::kNotFound ? nullptr : table.Hold(i);
}

HashImage::HashImage(HashCursor& cursor) {
  fields_.reserve(cursor.size());
  if (cursor.table_ == nullptr) {
    block_ = cursor.TakeBlock();
    PackedHash(block_).ForEach([&](HashField field) {
      fields_.push_back(field);
      return true;
    });
    return;
  }
  std::vector<std::shared_ptr<FieldsImage>> images;
  size_t position = cursor.begin_ - cursor.begin_ % HashTable::kPieceFields;
  while (cursor.table_->Next(&images)) {
    for (auto& image : images) {
      for (size_t i = 0; i < image->count(); ++i, ++position) {
        if (cursor.Shows(position)) fields_.push_back(image->At(i));
      }
      images_.push_back(std::move(image));
    }
  }
}

}  // namespace kiwi::keyspace

#include "keyspace/types/set_value.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/numbers.h"
#include "keyspace/blob.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

HashWriter::PackedLimits PackedLimitsOf(const Db& db) {
  const KeyspaceOptions& options = db.keyspace().options();
  return {.fields = static_cast<size_t>(options.set_max_listpack_entries),
          .bytes = static_cast<size_t>(options.set_max_listpack_value)};
}

bool HasInts(const Object& object) {
  return object.encoding() == kSetInts || object.encoding() == kSetIntsBlob;
}

std::optional<SortedInts> IntsOf(const Object& object) {
  if (!HasInts(object)) return std::nullopt;
  if (object.encoding() == kSetInts) return SortedInts(object.value());
  return SortedInts(static_cast<const Blob&>(*object.body()).bytes());
}

size_t WidthFor(int64_t value) {
  if (value == static_cast<int16_t>(value)) return sizeof(int16_t);
  return value == static_cast<int32_t>(value) ? sizeof(int32_t) : sizeof(int64_t);
}

template <typename Int>
Int TakeInt(const char* in) {
  Int value;
  std::memcpy(&value, in, sizeof(value));
  return value;
}

void PutIntMember(char* out, int64_t value, size_t width) { std::memcpy(out, &value, width); }

}  // namespace

// --- integers ---

int64_t SortedInts::At(size_t i) const {
  const char* const at = block_.data() + 1 + i * width();
  if (width() == sizeof(int16_t)) return TakeInt<int16_t>(at);
  return width() == sizeof(int32_t) ? TakeInt<int32_t>(at) : TakeInt<int64_t>(at);
}

size_t SortedInts::LowerBound(int64_t value) const {
  size_t begin = 0;
  size_t end = size();
  while (begin < end) {
    const size_t middle = begin + (end - begin) / 2;
    if (At(middle) < value) {
      begin = middle + 1;
    } else {
      end = middle;
    }
  }
  return begin;
}

bool SortedInts::Contains(int64_t value) const {
  const size_t i = LowerBound(value);
  return i < size() && At(i) == value;
}

bool SortedInts::Valid() const {
  if (block_.size() < 1 + sizeof(int16_t)) return false;
  const size_t bytes = width();
  if (bytes != 2 && bytes != 4 && bytes != 8) return false;
  if ((block_.size() - 1) % bytes != 0) return false;
  for (size_t i = 1; i < size(); ++i) {
    if (At(i - 1) >= At(i)) return false;
  }
  return true;
}

std::string SortedInts::With(int64_t value) const {
  const size_t place = LowerBound(value);
  const size_t wide = std::max(width(), WidthFor(value));
  std::string out(1 + (size() + 1) * wide, static_cast<char>(wide));
  if (wide == width()) {
    const size_t before = 1 + place * wide;
    std::memcpy(out.data(), block_.data(), before);
    std::memcpy(out.data() + before + wide, block_.data() + before, block_.size() - before);
  } else {
    for (size_t i = 0; i < size(); ++i) {
      PutIntMember(out.data() + 1 + (i + (i >= place)) * wide, At(i), wide);
    }
  }
  PutIntMember(out.data() + 1 + place * wide, value, wide);
  return out;
}

std::string SortedInts::Without(size_t i) const {
  return std::string(block_).erase(1 + i * width(), width());
}

std::string SortedInts::Of(int64_t value) {
  const size_t width = WidthFor(value);
  std::string out(1 + width, static_cast<char>(width));
  PutIntMember(out.data() + 1, value, width);
  return out;
}

// --- reading ---

SetReader::SetReader(const Object& object) : fields_(object), ints_(IntsOf(object)) {}

std::string_view SetReader::Digits(int64_t value) const {
  return {scratch_.digits, FormatInt64(scratch_.digits, value)};
}

size_t SetReader::size() const { return ints_ ? ints_->size() : fields_.size(); }

bool SetReader::Contains(std::string_view member) const {
  if (!ints_) return fields_.Get(member).has_value();
  int64_t value = 0;
  return ParseInt64(member, &value) && ints_->Contains(value);
}

std::string_view SetReader::At(size_t i) const {
  return ints_ ? Digits(ints_->At(i)) : fields_.At(i).field;
}

void SetReader::ForEach(FunctionRef<void(std::string_view)> visit) const {
  if (!ints_) return fields_.ForEach([&](HashField pair) { visit(pair.field); });
  for (size_t i = 0; i < ints_->size(); ++i) visit(Digits(ints_->At(i)));
}

uint64_t SetReader::VisitSome(uint64_t position, FunctionRef<void(std::string_view)> visit) const {
  constexpr size_t kPortion = 128;
  if (ints_ || fields_.table() == nullptr) {
    ForEach(visit);
    return 0;
  }
  const size_t end = std::min<size_t>(size(), position + kPortion);
  for (; position < end; ++position) visit(At(position));
  return end < size() ? end : 0;
}

// --- writing ---

SetWriter::SetWriter(Db& db, std::string_view key) : db_(db), key_(key) {
  const Object* const object = db.FindNoTouch(key);
  KIWI_DCHECK(object == nullptr || object->type() == Type::kSet, "not a set");
  if (object == nullptr || HasInts(*object)) {
    ints_.emplace(db, key);
  } else {
    fields_.emplace(db, key, Type::kSet, PackedLimitsOf(db));
  }
}

size_t SetWriter::size() const {
  if (fields_) return fields_->size();
  return ints_->object() == nullptr ? 0 : IntsOf(*ints_->object())->size();
}

void SetWriter::ConvertToFields() {
  std::vector<int64_t> values;
  if (const Object* const object = ints_->object(); object != nullptr) {
    const SortedInts ints = *IntsOf(*object);
    for (size_t i = 0; i < ints.size(); ++i) values.push_back(ints.At(i));
    // Overwrite the value with an empty block instead of deleting the key, so that the key keeps
    // its time to live and its LRU/LFU state.
    const char empty[PackedHash::kHeaderBytes] = {};
    ints_->PutBlock(Type::kSet, kHashPacked, {empty, sizeof(empty)});
  }
  ints_.reset();
  fields_.emplace(db_, key_, Type::kSet, PackedLimitsOf(db_));
  for (const int64_t value : values) fields_->Set(std::to_string(value), "");
}

bool SetWriter::Add(std::string_view member) {
  if (fields_) return !fields_->Get(member) && fields_->Set(member, "");
  int64_t value = 0;
  if (ParseInt64(member, &value)) {
    if (ints_->object() == nullptr) {
      ints_->PutBlock(Type::kSet, kSetInts, SortedInts::Of(value));
      return true;
    }
    const SortedInts ints = *IntsOf(*ints_->object());
    if (ints.Contains(value)) return false;
    if (static_cast<int64_t>(ints.size()) < ints_->options().set_max_intset_entries) {
      ints_->PutBlock(Type::kSet, kSetInts, ints.With(value));
      return true;
    }
  }
  ConvertToFields();
  return fields_->Set(member, "");
}

bool SetWriter::Remove(std::string_view member) {
  if (fields_) return fields_->Delete(member);
  int64_t value = 0;
  if (ints_->object() == nullptr || !ParseInt64(member, &value)) return false;
  const SortedInts ints = *IntsOf(*ints_->object());
  const size_t i = ints.LowerBound(value);
  if (i == ints.size() || ints.At(i) != value) return false;
  if (ints.size() == 1) {
    ints_->Remove();
  } else {
    ints_->PutBlock(Type::kSet, kSetInts, ints.Without(i));
  }
  return true;
}

// --- the type's row ---

namespace {

std::string_view SetEncodingName(const Object& object) {
  if (HasInts(object)) return "intset";
  return object.encoding() == kHashTable ? "hashtable" : "listpack";
}

bool IsValidInlineSet(uint8_t encoding, std::string_view value) {
  return encoding == kSetInts ? SortedInts(value).Valid() : ValidPackedFields(encoding, value);
}

Body* LoadSetValue(uint8_t encoding, int home, uint64_t hash_seed, ValueSource& in) {
  if (encoding != kSetIntsBlob) {
    BodyRef members(LoadFields(encoding, home, hash_seed, in));
    return members == nullptr || members->field_expiries() != nullptr ? nullptr : members.release();
  }
  return Blob::Load(home, in, [](std::string_view block) { return SortedInts(block).Valid(); });
}

void DigestSet(const Object& object, Digest& digest) {
  digest.Add("set");
  SetReader(object).ForEach([&](std::string_view member) { digest.Add(member); });
}

ElementCursor NewSetCursor(const Object& object, const ElementRange& range, Keyspace* hold) {
  if (!HasInts(object)) return WalkFields(object, range, hold);
  const SetReader set(object);
  return {set.size(), [set, range](auto visit) {
            for (size_t i = range.begin; i < std::min(range.end, set.size()); ++i) {
              visit({set.At(i)});
            }
          }};
}

}  // namespace

const TypeSpec kSetType = {.name = "set",
                           .encoding_name = SetEncodingName,
                           .valid_inside = IsValidInlineSet,
                           .load = LoadSetValue,
                           .digest = DigestSet,
                           .cursor = NewSetCursor};

}  // namespace kiwi::keyspace

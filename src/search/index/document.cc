#include "search/index/document.h"

#include <cmath>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/coding.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/random.h"
#include "base/text.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/path.h"
#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"
#include "keyspace/types/field_expiries.h"
#include "keyspace/types/hash_table.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/json_value.h"
#include "search/language/arguments.h"
#include "search/language/request.h"

namespace kiwi::search {
namespace {

constexpr int64_t kCopyWorkMax = 2'000'000;  // In the units of json::Meter.
constexpr size_t kNumberBytesMax = 512;

template <typename T>
std::string_view BytesOf(std::span<const T> values) {
  return {reinterpret_cast<const char*>(values.data()), values.size_bytes()};
}

// Each record of Document::values begins with the position of its field plus one of these.
constexpr size_t kValueRecords = 0;
constexpr size_t kOriginalRecords = kFieldsMax;

void ForEachRecord(std::string_view records, size_t base,
                   FunctionRef<void(size_t, std::string_view)> visit) {
  uint64_t number = 0;
  std::string_view value;
  while (GetVarint(&records, &number) && GetLengthPrefixed(&records, &value)) {
    if (number >= base && number < base + kFieldsMax) visit(number - base, value);
  }
}

// Checks the values of one document, and appends them to Document::values.
class ValueCopier {
 public:
  ValueCopier(const Schema& schema, std::string* out, size_t bytes_max)
      : schema_(schema), out_(*out), bytes_max_(bytes_max) {}

  Status CopyHash(const keyspace::Object& object, int64_t now_ms) {
    for (position_ = 0; position_ < schema_.fields.size(); ++position_) {
      const std::optional<std::string_view> value =
          keyspace::HashReader(object).Get(field().identifier);
      if (!value) continue;
      if (object.has_expiring_fields()) {
        const auto& table = static_cast<const keyspace::HashTable&>(*object.body());
        if (keyspace::HasPassed(table.ExpiryAt(table.Find(field().identifier)), now_ms)) continue;
      }
      KIWI_RETURN_IF_ERROR(AddText(*value));
    }
    return {};
  }

  Status CopyJson(json::Value root) {
    for (position_ = 0; position_ < schema_.fields.size(); ++position_) {
      std::vector<float> floats;  // For a path that selects the numbers of a vector one by one.
      const std::vector<json::Match> matches = field().path->Select(root, meter_);
      for (const json::Match& match : matches) {
        KIWI_RETURN_IF_ERROR(AddJson(match.value, /*in_array=*/false, &floats));
      }
      if (meter_.exhausted()) return TooExpensive();
      if (!floats.empty()) KIWI_RETURN_IF_ERROR(AddVector(floats));
      if (!matches.empty()) KIWI_RETURN_IF_ERROR(AddOriginal(matches));
    }
    return {};
  }

 private:
  const Field& field() const { return schema_.fields[position_]; }
  static Status TooExpensive() { return Refusal("The document is too large to be indexed"); }
  Status Invalid() const {
    return Refusal("Invalid value for the {} field `{}`", NameOf(field().type), field().name);
  }

  Status Append(std::string_view bytes, size_t base = kValueRecords) {
    if (out_.size() + bytes.size() > bytes_max_) return TooExpensive();
    PutVarint(&out_, base + position_);
    PutLengthPrefixed(&out_, bytes);
    return {};
  }
  Status AppendNumbers(std::span<const double> numbers) { return Append(BytesOf(numbers)); }

  Status AddOriginal(std::span<const json::Match> matches) {
    const json::Value first = matches[0].value;
    if (!field().sortable && field().type != FieldType::kNumeric) return {};
    std::string text;
    if (first.is_bool() || first.is_container()) {
      if (first.is_container() && first.packed().size() > array_bytes_left_) return {};
      json::Meter meter = json::Meter::Unlimited();
      text = ReturnedText(first, /*marks_type=*/true, meter);
      if (first.is_container()) array_bytes_left_ -= first.packed().size();
    } else if (first.kind() != json::Kind::kNull || matches.size() == 1) {
      return {};
    }
    bytes_max_ += text.size() + 16;  // An original must not keep its document out of the index.
    return Append(text, kOriginalRecords);
  }

  Status AddVector(std::span<const float> vector) {
    return vector.size() == field().vector.dimensions ? Append(BytesOf(vector)) : Invalid();
  }

  // Adds a value in the form that it has in a hash.
  Status AddText(std::string_view text) {
    const auto parse = [](std::string_view number, double* value) {
      return number.size() <= kNumberBytesMax && ParseDouble(number, value);
    };
    double numbers[2] = {};
    switch (field().type) {
      case FieldType::kNumeric:
        return parse(text, &numbers[0]) ? AppendNumbers({numbers, 1}) : Invalid();
      case FieldType::kGeo: {
        if (text.size() > kNumberBytesMax) return Invalid();
        text = TrimSpaces(text);
        const size_t comma = text.find_first_of(", ");
        const bool valid = comma != std::string_view::npos &&
                           parse(text.substr(0, comma), &numbers[1]) &&
                           parse(TrimSpaces(text.substr(comma + 1)), &numbers[0]) &&
                           std::abs(numbers[0]) <= 90 && std::abs(numbers[1]) <= 180;
        if (!valid) return Invalid();
        return field().sortable ? Append(std::string(BytesOf<double>(numbers)).append(text))
                                : AppendNumbers(numbers);
      }
      case FieldType::kVector:
        return DecodeVector(field().vector, text, &vector_) ? AddVector(vector_) : Invalid();
      default:
        return Append(text);
    }
  }

  // An array counts as its elements, and null as no value. The numbers of a vector go to *floats.
  Status AddJson(json::Value value, bool in_array, std::vector<float>* floats) {
    if (!meter_.Spend(1)) return TooExpensive();
    const FieldType type = field().type;
    if (value.kind() == json::Kind::kNull) return {};
    if (value.kind() == json::Kind::kArray && !in_array) {
      std::vector<float> own;
      for (const json::Value element : value.elements()) {
        KIWI_RETURN_IF_ERROR(AddJson(element, /*in_array=*/true, &own));
      }
      return own.empty() ? Status() : AddVector(own);
    }
    if (value.is_number() && type == FieldType::kNumeric) {
      const double number = value.number();
      return AppendNumbers({&number, 1});
    }
    if (value.is_number() && type == FieldType::kVector) {
      if (std::abs(value.number()) > std::numeric_limits<float>::max()) return Invalid();
      floats->push_back(static_cast<float>(value.number()));
      return {};
    }
    if (value.is_bool() && type == FieldType::kTag) {
      return Append(value.kind() == json::Kind::kTrue ? "true" : "false");
    }
    const bool takes_strings = type != FieldType::kNumeric && type != FieldType::kVector;
    if (value.kind() != json::Kind::kString || !takes_strings) return Invalid();
    meter_.Spend(type == FieldType::kGeo ? 40 : 4);
    return AddText(value.payload());
  }

  const Schema& schema_;
  std::string& out_;
  size_t bytes_max_;
  json::Meter meter_{kCopyWorkMax, kIndexedBytesMax};
  size_t array_bytes_left_ = size_t{128} << 10;  // For originals, which are printed under a lock.
  size_t position_ = 0;                          // The field that is being copied.
  std::vector<float> vector_;
};

}  // namespace

Digest Document::digest() const {
  static const Digest seeds = {EntropySeed(), EntropySeed()};
  return {Hash64(values, seeds[0]), Hash64(values, seeds[1])};
}

void Document::ForEachValue(FunctionRef<void(size_t field, std::string_view value)> visit) const {
  ForEachRecord(values, kValueRecords, visit);
}

void Document::ForEachOriginal(
    FunctionRef<void(size_t field, std::string_view value)> visit) const {
  ForEachRecord(values, kOriginalRecords, visit);
}

bool IsCovered(const Schema& schema, const keyspace::Object& object) {
  return object.type() == (schema.on_json ? keyspace::Type::kJson : keyspace::Type::kHash) &&
         schema.Covers(object.key());
}

Result<Document> CopyDocument(const Schema& schema, const keyspace::Object& object,
                              int64_t now_ms) {
  if (object.key().size() > kIndexedBytesMax) return Refusal("The key is too long to be indexed");
  Document document{std::string(object.key()), object.Slot(), {DueMs(object, now_ms)}, {}};
  document.due.outlived = document.due.at_ms != object.ends_at_ms();
  ValueCopier copier(schema, &document.values, kIndexedBytesMax - document.key.size());
  KIWI_RETURN_IF_ERROR(schema.on_json ? copier.CopyJson(keyspace::JsonOf(object))
                                      : copier.CopyHash(object, now_ms));
  return document;
}

std::string ReturnedText(json::Value value, bool marks_type, json::Meter& meter) {
  // An integer that a double would change counts as text.
  const bool is_number = value.is_bool() || value.kind() == json::Kind::kDouble ||
                         (value.is_number() && std::abs(value.number()) < 0x1p53);
  std::string text;
  if (value.kind() == json::Kind::kString) {
    if (meter.Hold(value.payload().size())) text = value.payload();
  } else if (value.is_bool()) {
    text.push_back(value.kind() == json::Kind::kTrue ? '1' : '0');
  } else {
    json::Printer(&text, meter).Print(value);
    if (value.is_number() && text.ends_with(".0")) text.resize(text.size() - 2);
  }
  if (marks_type) text.insert(text.begin(), is_number ? kJsonNumber : kJsonText);
  return text;
}

int64_t DueMs(const keyspace::Object& object, int64_t now_ms) {
  const int64_t key_ms = object.expire_at_ms();
  if (!object.has_expiring_fields()) return key_ms;
  const int64_t field_ms = object.field_expiries()->NextAfter(now_ms);
  return key_ms == keyspace::kNoExpiry || keyspace::HasPassed(field_ms, key_ms) ? field_ms : key_ms;
}

}  // namespace kiwi::search

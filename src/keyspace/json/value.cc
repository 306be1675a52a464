#include "keyspace/json/value.h"

#include <algorithm>
#include <bit>
#include <cmath>
#include <limits>

#include "keyspace/json/parser.h"

namespace kiwi::json {

static_assert(std::endian::native == std::endian::little);

Status TooLarge() { return {StatusCode::kInvalidArgument, "ERR the document would exceed 64 MB"}; }

Status TooDeep() { return {StatusCode::kInvalidArgument, "ERR recursion limit exceeded"}; }

// --- reading ---

Integer Value::integer() const {
  const std::string_view bytes = payload();
  Integer value = !bytes.empty() && (bytes.back() & 0x80) != 0 ? -1 : 0;
  std::memcpy(&value, bytes.data(), bytes.size());
  return value;
}

double Value::number() const {
  if (kind() == Kind::kInteger) return static_cast<double>(integer());
  double value = 0;
  std::memcpy(&value, at_ + 1, sizeof(value));
  return value;
}

size_t Value::Count(Meter& meter) const {
  size_t count = 0;
  const Children<Value> all = elements();
  for (auto next = all.begin(); next != all.end() && meter.Spend(1); ++next) ++count;
  return kind() == Kind::kObject ? count / 2 : count;
}

int Value::Depth() const {
  if (!is_container()) return 0;
  int below = 0;
  for (const Value child : elements()) below = std::max(below, child.Depth());
  return below + 1;
}

std::optional<Value> FindElement(Value array, int64_t index, Meter& meter) {
  if (index < 0) index += static_cast<int64_t>(array.Count(meter));
  for (const Value element : array.elements()) {
    if (index < 0 || !meter.Spend(1)) break;
    if (index-- == 0) return element;
  }
  return std::nullopt;
}

std::optional<Member> FindMember(Value object, std::string_view name, Meter& meter) {
  for (const Member member : object.members()) {
    const std::string_view candidate = member.name.payload();
    if (!meter.Spend(candidate.size() == name.size() ? 1 + WorkOfCopy(name.size()) : 1)) break;
    if (candidate == name) return member;
  }
  return std::nullopt;
}

bool SortMembers(Value object, std::vector<Member>* sorted) {
  sorted->clear();
  for (const Member member : object.members()) sorted->push_back(member);
  std::ranges::sort(*sorted, [](Member a, Member b) {
    const std::string_view x = a.name.payload();
    const std::string_view y = b.name.payload();
    if (x.size() != y.size()) return x.size() < y.size();
    const int order = x.compare(y);
    return order != 0 ? order < 0 : x.data() < y.data();
  });
  const auto name_of = [](Member member) { return member.name.payload(); };
  return std::ranges::adjacent_find(*sorted, {}, name_of) == sorted->end();
}

// --- building ---

namespace {

size_t BytesOfInteger(Integer value) {
  if (value == 0) return 0;
  return static_cast<size_t>(std::bit_width(static_cast<uint64_t>(value < 0 ? ~value : value))) /
             8 +
         1;
}

}  // namespace

void Builder::Int(Integer value) {
  const size_t bytes = BytesOfInteger(value);
  Header(Kind::kInteger, bytes);
  out_.append(reinterpret_cast<const char*>(&value), bytes);
}

void Builder::Double(double value) {
  Header(Kind::kDouble, sizeof(value));
  out_.append(reinterpret_cast<const char*>(&value), sizeof(value));
}

void Builder::String(std::string_view text, std::string_view more) {
  const size_t size = text.size() + more.size();
  if (size < Value::kShortString) {
    out_.push_back(static_cast<char>(Value::kShortString + size));
    out_.append(text);
    if (!more.empty()) out_.append(more);
    return;
  }
  const size_t opened = Open(Kind::kString);
  out_.append(text).append(more);
  Close(opened);
}

size_t Builder::Open(Kind kind) {
  Header(kind, Value::kLengthFollows);
  out_.append(sizeof(uint32_t), '\0');
  return out_.size();
}

void Builder::Close(size_t opened) {
  const auto size = static_cast<uint32_t>(out_.size() - opened);
  std::memcpy(out_.data() + opened - sizeof(size), &size, sizeof(size));
}

// --- comparing ---

std::partial_ordering CompareNumbers(Value a, Value b) {
  static_assert(std::numeric_limits<long double>::digits >= 64, "it must hold every integer");
  const auto exact = [](Value value) {
    return value.kind() == Kind::kInteger ? static_cast<long double>(value.integer())
                                          : static_cast<long double>(value.number());
  };
  return exact(a) <=> exact(b);
}

namespace {

bool EqualValues(Value a, Value b, Numbers numbers);

bool EqualArrays(Value a, Value b, Numbers numbers) {
  auto other = b.elements().begin();
  const auto end = b.elements().end();
  for (const Value element : a.elements()) {
    if (other == end || !EqualValues(element, *other, numbers)) return false;
    ++other;
  }
  return other == end;
}

bool EqualObjects(Value a, Value b, Numbers numbers) {
  std::vector<Member> first;
  std::vector<Member> second;
  SortMembers(a, &first);
  SortMembers(b, &second);
  return std::ranges::equal(first, second, [numbers](Member x, Member y) {
    return x.name.payload() == y.name.payload() && EqualValues(x.value(), y.value(), numbers);
  });
}

bool EqualValues(Value a, Value b, Numbers numbers) {
  if (a.kind() != b.kind() && numbers == Numbers::kByKindAndValue) return false;
  if (a.is_number() && b.is_number()) return CompareNumbers(a, b) == 0;
  if (a.kind() != b.kind()) return false;
  if (a.kind() == Kind::kArray) return EqualArrays(a, b, numbers);
  return a.kind() == Kind::kObject ? EqualObjects(a, b, numbers) : a.payload() == b.payload();
}

}  // namespace

bool Equal(Value a, Value b, Numbers numbers, Meter& meter) {
  const size_t a_bytes = a.packed().size();
  const size_t b_bytes = b.packed().size();
  if (numbers == Numbers::kByKindAndValue && a_bytes != b_bytes) {
    meter.Spend(1);
    return false;
  }
  const bool walks = a.is_container() && a.kind() == b.kind();
  const size_t work = walks ? 2 * (a_bytes + b_bytes) : 1 + WorkOfCopy(std::min(a_bytes, b_bytes));
  return meter.Spend(work) && EqualValues(a, b, numbers);
}

// --- validating ---

namespace {

class Validator {
 public:
  // Returns true if a valid value begins at `at` and ends at or before `limit`.
  bool Check(const char* at, const char* limit, int depth) {
    const auto room = static_cast<size_t>(limit - at);
    const Value value(at);
    const size_t header_bytes = room > 0 && value.has_length() ? Value::kLongHeaderBytes : 1;
    if (room < header_bytes || value.payload().size() > room - header_bytes) return false;
    if (value.is_container()) return value.has_length() && CheckContainer(value, depth);
    const size_t size = value.payload().size();
    if (value.kind() == Kind::kString) {
      const bool is_short = static_cast<uint8_t>(*at) >= 0x80;
      return (is_short || (value.has_length() && size >= 0x80)) && IsUtf8(value.payload());
    }
    if (value.has_length()) return false;
    if (value.kind() == Kind::kDouble) return size == 8 && std::isfinite(value.number());
    if (value.kind() != Kind::kInteger) return size == 0;
    return IsStorable(value.integer()) && size == BytesOfInteger(value.integer());
  }

 private:
  bool CheckContainer(Value container, int depth) {
    if (depth == kDepthMax) return false;
    const bool is_object = container.kind() == Kind::kObject;
    bool is_name = is_object;
    for (const Value child : container.elements()) {
      if (!Check(child.begin(), container.end(), depth + 1)) return false;
      if (is_name && child.kind() != Kind::kString) return false;
      is_name = is_object && !is_name;
    }
    return !is_object || (is_name && SortMembers(container, &sorted_));
  }

  std::vector<Member> sorted_;
};

}  // namespace

bool IsValid(std::string_view block) {
  const char* const end = block.data() + block.size();
  return block.size() <= kDocumentBytesMax && Validator().Check(block.data(), end, 0) &&
         Value(block.data()).end() == end;
}

}  // namespace kiwi::json

// No other source includes simdjson's header, which takes seconds to compile.
#include "keyspace/json/parser.h"

#include <simdjson.h>

#include <algorithm>
#include <cstdint>
#include <vector>

#include "base/check.h"
#include "base/numbers.h"
#include "keyspace/json/value.h"

namespace kiwi::json {
namespace {

// Each thread keeps a parser for texts up to this size. A parser takes 15 times as much memory.
constexpr size_t kKeptParserBytes = 8 << 10;
// The parser's memory for a text up to this size is too little to be worth a pass to estimate it.
constexpr size_t kUnmeteredTextBytes = 1 << 20;

// The structure of a text, which may be malformed.
struct Outline {
  size_t values = 1;  // An upper bound, which includes names.
  int depth = 0;
};

Outline OutlineOf(std::string_view text) {
  Outline outline;
  int depth = 0;
  bool in_string = false;
  for (size_t i = 0; i < text.size(); ++i) {
    const char c = text[i];
    if (c == '"') {
      in_string = !in_string;
    } else if (in_string) {
      if (c == '\\') ++i;
    } else if (c == '[' || c == '{') {
      outline.depth = std::max(outline.depth, ++depth);
      ++outline.values;
    } else if (c == ']' || c == '}') {
      --depth;
    } else if (c == ',' || c == ':') {
      ++outline.values;
    }
  }
  return outline;
}

// Versions of simdjson find errors in different orders, so the message must not depend on theirs.
Status ErrorOf(std::string_view text) {
  if (OutlineOf(text).depth > kDepthMax) return TooDeep();
  return {StatusCode::kInvalidArgument,
          "ERR invalid JSON: expected one value in UTF-8, whose numbers fit into 64 bits"};
}

// Converts simdjson's tree to the packed form.
class Packer {
 public:
  Packer(Meter& meter, std::string* out) : meter_(meter), out_(*out), builder_(out) {}

  // Returns false if the value is too deep.
  bool Pack(simdjson::dom::element element, int depth) {
    using Type = simdjson::dom::element_type;
    switch (element.type()) {
      case Type::ARRAY:
        return Enter(depth) && PackArray(element.get_array().value_unsafe(), depth + 1);
      case Type::OBJECT:
        return Enter(depth) && PackObject(element.get_object().value_unsafe(), depth + 1);
      case Type::INT64:
        builder_.Int(element.get_int64().value_unsafe());
        return true;
      case Type::UINT64:
        builder_.Int(element.get_uint64().value_unsafe());
        return true;
      case Type::DOUBLE:
        builder_.Double(element.get_double().value_unsafe());
        return true;
      case Type::STRING:
        builder_.String(element.get_string().value_unsafe());
        return true;
      case Type::BOOL:
        builder_.Bool(element.get_bool().value_unsafe());
        return true;
      default:
        builder_.Null();
        return true;
    }
  }

  int depth() const { return depth_; }

 private:
  bool Enter(int depth) {
    depth_ = std::max(depth_, depth + 1);
    return depth_ <= kDepthMax;
  }

  bool PackArray(simdjson::dom::array array, int depth) {
    const size_t opened = builder_.Open(Kind::kArray);
    for (const simdjson::dom::element element : array) {
      if (!Pack(element, depth)) return false;
    }
    builder_.Close(opened);
    return true;
  }

  bool PackObject(simdjson::dom::object object, int depth) {
    const size_t opened = builder_.Open(Kind::kObject);
    // Equal names set the same bit, so most small objects need no sorting.
    uint64_t seen[4] = {};
    bool may_repeat = false;
    for (const simdjson::dom::key_value_pair member : object) {
      const uint8_t bit = HashOfName(member.key);
      may_repeat |= (seen[bit / 64] >> bit % 64 & 1) != 0;
      seen[bit / 64] |= uint64_t{1} << bit % 64;
      builder_.String(member.key);
      if (!Pack(member.value, depth)) return false;
    }
    builder_.Close(opened);
    if (may_repeat && !SortMembers(Value(out_.data() + opened - Value::kLongHeaderBytes), &sorted_))
      RemoveRepeatedNames(opened);
    return true;
  }

  static uint8_t HashOfName(std::string_view name) {
    if (name.empty()) return 0;
    const auto at = [name](size_t i) -> size_t { return static_cast<uint8_t>(name[i]); };
    const size_t size = name.size();
    return static_cast<uint8_t>(size * 37 + at(0) * 11 + at(size / 2) * 5 + at(size - 1));
  }

  // Rewrites the last object, whose members are in sorted_.
  void RemoveRepeatedNames(size_t opened) {
    if (!meter_.Spend(2 * WorkOfCopy(out_.size() - opened))) return;
    struct Kept {
      const char* position;
      Member member;
    };
    std::vector<Kept> kept;
    for (const Member member : sorted_) {
      if (kept.empty() || kept.back().member.name.payload() != member.name.payload())
        kept.push_back({member.name.begin(), member});
      kept.back().member = member;
    }
    std::ranges::sort(kept, {}, &Kept::position);
    std::string payload;
    for (const Kept& one : kept) payload.append(one.member.packed());
    out_.resize(opened);
    out_.append(payload);
    builder_.Close(opened);
  }

  Meter& meter_;
  std::string& out_;
  Builder builder_;
  std::vector<Member> sorted_;
  int depth_ = 0;
};

// Returns the text with ".0" after each integer that needs more than 64 bits.
std::string WidenIntegers(std::string_view text) {
  std::string widened;
  bool in_string = false;
  while (!text.empty()) {
    size_t size = in_string && text[0] == '\\' ? 2 : 1;
    if (text[0] == '"') in_string = !in_string;
    if (!in_string) size = std::max<size_t>(1, text.find_first_not_of("+-.0123456789Ee"));
    const std::string_view token = text.substr(0, size);
    text.remove_prefix(token.size());
    widened += token;
    int64_t negative = 0;
    uint64_t positive = 0;
    if (!in_string && token.size() >= 20 && token.find_first_of(".Ee") == std::string_view::npos &&
        !ParseInt64(token, &negative) && !ParseUint64(token, &positive))
      widened += ".0";
  }
  return widened;
}

Result<int> ParseWith(simdjson::dom::parser& parser, std::string_view text, Meter& meter,
                      std::string* out) {
  // Newer versions of simdjson skip a byte order mark, and older ones refuse it.
  if (text.empty() || text.starts_with("\xef\xbb\xbf")) return ErrorOf(text);
  simdjson::dom::element root;
  simdjson::error_code error = parser.parse(text.data(), text.size()).get(root);
  if (error != simdjson::SUCCESS && error != simdjson::MEMALLOC && !meter.strict()) {
    const std::string widened = WidenIntegers(text);
    if (widened.size() != text.size())
      error = parser.parse(widened.data(), widened.size()).get(root);
  }
  // Another node may have the memory, so this must not look like an invalid text.
  KIWI_CHECK(error != simdjson::MEMALLOC, "out of memory");
  if (error != simdjson::SUCCESS) return ErrorOf(text);
  const size_t begin = out->size();
  if (begin == 0) out->reserve(text.size());
  Packer packer(meter, out);
  if (!packer.Pack(root, 0)) return TooDeep();
  KIWI_RETURN_IF_ERROR(meter.status());
  if (out->size() - begin > kDocumentBytesMax) return TooLarge();
  return packer.depth();
}

}  // namespace

Result<int> Parse(std::string_view text, Meter& meter, std::string* out) {
  if (!meter.Spend(20 + 2 * text.size())) return meter.status();
  if (text.size() <= kKeptParserBytes) {
    thread_local simdjson::dom::parser kept;
    return ParseWith(kept, text, meter, out);
  }
  const size_t bytes = ParserBytes(text);
  if (!meter.Hold(bytes)) return meter.status();
  meter.Release(bytes);
  simdjson::dom::parser parser;
  return ParseWith(parser, text, meter, out);
}

// simdjson makes a padded copy, the strings, an index and a tape.
size_t ParserBytes(std::string_view text) {
  if (text.size() <= kUnmeteredTextBytes) return 0;
  return 3 * text.size() + 24 * OutlineOf(text).values;
}

size_t EstimatePackedBytes(std::string_view text) {
  return std::min(PackedBytesMax(text.size()), text.size() + 6 * OutlineOf(text).values);
}

bool IsUtf8(std::string_view text) {
  constexpr size_t kShortBytes = 32;
  const auto is_ascii = [](char c) { return (c & 0x80) == 0; };
  if (text.size() <= kShortBytes && std::ranges::all_of(text, is_ascii)) return true;
  return simdjson::validate_utf8(text.data(), text.size());
}

}  // namespace kiwi::json

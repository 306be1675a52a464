// The module `cjson`, with the options and error texts of lua-cjson 2.1. Kiwi reimplements it
// because the original allocates outside the interpreter's heap, and exits the process when it runs
// out of memory.
#include <algorithm>
#include <array>
#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <string>

#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// A table whose metatable has this field is encoded as an array, even if it is empty.
constexpr char kArrayMark[] = "__is_cjson_array";

// The cjson settings. They are stored in the interpreter's heap, as an upvalue of every cjson
// function.
struct Options {
  bool sparse_convert = false;
  int sparse_ratio = 2;
  int sparse_safe = 10;
  int encode_depth_max = 1000;
  int decode_depth_max = 1000;
  int precision = 14;
  bool keep_buffer = true;    // reported, but has no effect
  bool marks_arrays = false;  // Decoded arrays get a metatable with kArrayMark.
  enum Invalid : uint8_t { kRefused, kAllowed, kAsNull };
  Invalid encode_invalid = kRefused;
  Invalid decode_invalid = kAllowed;
};

Options& OptionsOf(lua_State* L) {
  return *static_cast<Options*>(lua_touserdata(L, lua_upvalueindex(1)));
}

// --- encode ---

class Encoder {
 public:
  Encoder(lua_State* L, const Options& options) : L_(L), options_(options) {}

  // Encodes the value on top of the stack.
  void Value(int depth);
  const std::string& text() const { return text_; }

 private:
  [[noreturn]] void Fail(const char* what, int index) {
    luaL_error(L_, "Cannot serialise %s: %s", luaL_typename(L_, index), what);
    std::abort();  // not reached
  }
  void String(std::string_view text);
  void Number(int index);
  void Table(int depth);
  // Returns the table's length if it is an array, and -1 otherwise.
  int64_t ArrayLength();

  lua_State* const L_;
  const Options& options_;
  std::string text_;
};

void Encoder::String(std::string_view text) {
  Charge(L_, static_cast<int64_t>(text.size() / 2) + 1);
  text_.push_back('"');
  for (const char c : text) {
    switch (c) {
      case '"':
        text_.append("\\\"");
        break;
      case '\\':
        text_.append("\\\\");
        break;
      case '/':
        text_.append("\\/");
        break;
      case '\b':
        text_.append("\\b");
        break;
      case '\t':
        text_.append("\\t");
        break;
      case '\n':
        text_.append("\\n");
        break;
      case '\f':
        text_.append("\\f");
        break;
      case '\r':
        text_.append("\\r");
        break;
      default:
        if (static_cast<unsigned char>(c) >= 32 && c != 127) {
          text_.push_back(c);
          break;
        }
        // At the highest limit, only Value checks, which keeps the results of older entries.
        if (text_.size() <= Heap::kBytes) CheckBuffer(L_, text_.size());
        text_.append("\\u00");
        text_.push_back(static_cast<char>('0' + c / 16));
        text_.push_back("0123456789abcdef"[c % 16]);
    }
  }
  text_.push_back('"');
}

void Encoder::Number(int index) {
  const double number = lua_tonumber(L_, index);
  if (!std::isfinite(number)) {
    if (options_.encode_invalid == Options::kRefused) Fail("must not be NaN or Inf", index);
    if (options_.encode_invalid == Options::kAsNull) {
      text_.append("null");
    } else {
      text_.append(std::isnan(number) ? "nan" : number < 0 ? "-inf" : "inf");
    }
    return;
  }
  Charge(L_, kNumberTextWork);
  char digits[32];
  const int size = std::snprintf(digits, sizeof(digits), "%.*g", options_.precision, number);
  text_.append(digits, static_cast<size_t>(size));
}

int64_t Encoder::ArrayLength() {
  int64_t highest = 0;
  int64_t items = 0;
  for (lua_pushnil(L_); lua_next(L_, -2) != 0; lua_pop(L_, 1)) {
    Charge(L_, 1);
    const double key = lua_type(L_, -2) == LUA_TNUMBER ? lua_tonumber(L_, -2) : 0;
    if (key < 1 || std::floor(key) != key || key > 1e15) {
      lua_pop(L_, 2);
      return -1;
    }
    highest = std::max(highest, static_cast<int64_t>(key));
    ++items;
  }
  if (options_.sparse_ratio > 0 && highest > items * options_.sparse_ratio &&
      highest > options_.sparse_safe) {
    if (!options_.sparse_convert) Fail("excessively sparse array", -1);
    return -1;
  }
  return highest;
}

void Encoder::Table(int depth) {
  ChargeNesting(L_, depth);
  if (depth > options_.encode_depth_max) {
    luaL_error(L_, "Cannot serialise, excessive nesting (%d)", depth);
  }
  luaL_checkstack(L_, 4, "excessive nesting");
  bool marked = false;
  if (luaL_getmetafield(L_, -1, kArrayMark) != 0) {
    marked = lua_toboolean(L_, -1) != 0;
    lua_pop(L_, 1);
  }
  if (const int64_t length = ArrayLength(); length > 0 || (length == 0 && marked)) {
    text_.push_back('[');
    for (int64_t i = 1; i <= length; ++i) {
      if (i > 1) text_.push_back(',');
      lua_rawgeti(L_, -1, static_cast<int>(i));
      Value(depth);
      lua_pop(L_, 1);
    }
    text_.push_back(']');
    return;
  }
  text_.push_back('{');
  bool first = true;
  for (lua_pushnil(L_); lua_next(L_, -2) != 0; lua_pop(L_, 1)) {
    if (!first) text_.push_back(',');
    first = false;
    const int type = lua_type(L_, -2);
    if (type == LUA_TNUMBER) {
      text_.push_back('"');
      Number(-2);
      text_.push_back('"');
    } else if (type == LUA_TSTRING) {
      String(StringAt(L_, -2));
    } else {
      Fail("table key must be a number or string", -2);
    }
    text_.push_back(':');
    Value(depth);
  }
  text_.push_back('}');
}

void Encoder::Value(int depth) {
  Charge(L_, 4);
  CheckBuffer(L_, text_.size());
  switch (lua_type(L_, -1)) {
    case LUA_TSTRING:
      return String(StringAt(L_, -1));
    case LUA_TNUMBER:
      return Number(-1);
    case LUA_TBOOLEAN:
      text_.append(lua_toboolean(L_, -1) ? "true" : "false");
      return;
    case LUA_TNIL:
      text_.append("null");
      return;
    case LUA_TTABLE:
      return Table(depth + 1);
    case LUA_TLIGHTUSERDATA:
      if (lua_touserdata(L_, -1) == nullptr) {
        text_.append("null");
        return;
      }
      [[fallthrough]];
    default:
      Fail("type not supported", -1);
  }
}

int Encode(lua_State* L) {
  luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
  Encoder encoder(L, OptionsOf(L));
  encoder.Value(0);
  PushString(L, encoder.text());
  return 1;
}

// --- decode ---

enum class Token : uint8_t {
  kObjectBegin,
  kObjectEnd,
  kArrayBegin,
  kArrayEnd,
  kString,
  kNumber,
  kBoolean,
  kNull,
  kColon,
  kComma,
  kEnd,
  kError
};
constexpr std::array<const char*, 12> kTokenNames = {
    "T_OBJ_BEGIN", "T_OBJ_END", "T_ARR_BEGIN", "T_ARR_END", "T_STRING", "T_NUMBER",
    "T_BOOLEAN",   "T_NULL",    "T_COLON",     "T_COMMA",   "T_END",    "T_ERROR"};

class Decoder {
 public:
  Decoder(lua_State* L, const Options& options, std::string_view text)
      : L_(L), options_(options), text_(text) {}

  void Document() {
    Next();
    Value(0);
    Next();
    if (token_ != Token::kEnd) Fail("the end");
  }

 private:
  [[noreturn]] void Fail(const char* expected) {
    luaL_error(L_, "Expected %s but found %s at character %d", expected,
               token_ == Token::kError ? error_ : kTokenNames[static_cast<size_t>(token_)],
               static_cast<int>(begin_) + 1);
    std::abort();  // not reached
  }
  void Wrong(const char* error, size_t at) {
    token_ = Token::kError;
    error_ = error;
    begin_ = at;
  }
  void Next();
  void Word(std::string_view word, Token token);
  void Number();
  void String();
  bool Unicode(size_t* at);
  // Pushes the value that starts at the current token.
  void Value(int depth);
  void Object(int depth);
  void Array(int depth);
  void CheckDepth(int depth) {
    ChargeNesting(L_, depth);
    if (depth > options_.decode_depth_max) {
      luaL_error(L_, "Found too many nested data structures (%d) at character %d", depth,
                 static_cast<int>(begin_) + 1);
    }
    luaL_checkstack(L_, 3, "too many nested data structures");
  }

  lua_State* const L_;
  const Options& options_;
  const std::string_view text_;
  size_t at_ = 0;
  size_t begin_ = 0;  // start of the current token
  Token token_ = Token::kEnd;
  const char* error_ = nullptr;
  std::string string_;
  double number_ = 0;
  bool boolean_ = false;
};

void Decoder::Next() {
  while (at_ < text_.size() && std::strchr(" \t\n\r", text_[at_]) != nullptr &&
         text_[at_] != '\0') {
    ++at_;
  }
  begin_ = at_;
  if (at_ >= text_.size()) {
    token_ = Token::kEnd;
    return;
  }
  Charge(L_, 4);
  const auto single = [&](Token token) {
    token_ = token;
    ++at_;
  };
  switch (text_[at_]) {
    case '{':
      return single(Token::kObjectBegin);
    case '}':
      return single(Token::kObjectEnd);
    case '[':
      return single(Token::kArrayBegin);
    case ']':
      return single(Token::kArrayEnd);
    case ',':
      return single(Token::kComma);
    case ':':
      return single(Token::kColon);
    case '"':
      return String();
    case 't':
      boolean_ = true;
      return Word("true", Token::kBoolean);
    case 'f':
      boolean_ = false;
      return Word("false", Token::kBoolean);
    case 'n':
      if (text_.substr(at_, 4) == "null") return Word("null", Token::kNull);
      return Number();
    case '+':
    case '-':
    case 'i':
    case 'I':
    case 'N':
      return Number();
    default:
      if (text_[at_] >= '0' && text_[at_] <= '9') return Number();
      return Wrong("invalid token", begin_);
  }
}

void Decoder::Word(std::string_view word, Token token) {
  if (text_.substr(at_, word.size()) != word) return Wrong("invalid token", begin_);
  token_ = token;
  at_ += word.size();
}

// Parses a number with strtod, so 0x10, inf and nan are accepted too.
void Decoder::Number() {
  const char first = text_[at_];
  const size_t digits = at_ + (first == '-' || first == '+');
  const char lead = digits < text_.size() ? text_[digits] : '\0';
  const bool special = lead != '\0' && std::strchr("iInN", lead) != nullptr;
  char* end = nullptr;
  number_ = std::strtod(text_.data() + at_, &end);  // Lua's strings end with a NUL
  if (end == text_.data() + at_) {
    return Wrong(first == '-' || first == '+' ? "invalid number" : "invalid token", begin_);
  }
  if (special && options_.decode_invalid == Options::kRefused)
    return Wrong("invalid number", begin_);
  at_ = static_cast<size_t>(end - text_.data());
  token_ = Token::kNumber;
}

int HexDigit(char c) {
  if (c >= '0' && c <= '9') return c - '0';
  if (c >= 'a' && c <= 'f') return c - 'a' + 10;
  return c >= 'A' && c <= 'F' ? c - 'A' + 10 : -1;
}

void AppendUtf8(uint32_t point, std::string* out) {
  if (point < 0x80) {
    out->push_back(static_cast<char>(point));
    return;
  }
  const int more = point < 0x800 ? 1 : point < 0x10000 ? 2 : 3;
  constexpr unsigned kLead[] = {0, 0xc0, 0xe0, 0xf0};
  out->push_back(static_cast<char>(kLead[more] | (point >> (6 * more))));
  for (int i = more - 1; i >= 0; --i) {
    out->push_back(static_cast<char>(0x80 | ((point >> (6 * i)) & 0x3f)));
  }
}

// Decodes a \u escape or surrogate pair into string_, and advances *at, which starts after the 'u'.
// Returns false if the escape is malformed.
bool Decoder::Unicode(size_t* at) {
  const auto read = [&](uint32_t* unit) {
    if (text_.size() - *at < 4) return false;
    *unit = 0;
    for (int i = 0; i < 4; ++i) {
      const int digit = HexDigit(text_[*at + static_cast<size_t>(i)]);
      if (digit < 0) return false;
      *unit = *unit * 16 + static_cast<uint32_t>(digit);
    }
    *at += 4;
    return true;
  };
  uint32_t point = 0;
  if (!read(&point) || (point >= 0xdc00 && point < 0xe000)) return false;
  if (point >= 0xd800 && point < 0xdc00) {
    uint32_t low = 0;
    if (text_.substr(*at, 2) != "\\u") return false;
    *at += 2;
    if (!read(&low) || low < 0xdc00 || low >= 0xe000) return false;
    point = 0x10000 + ((point - 0xd800) << 10) + (low - 0xdc00);
  }
  AppendUtf8(point, &string_);
  return true;
}

void Decoder::String() {
  string_.clear();
  size_t at = at_ + 1;
  for (;;) {
    if (at >= text_.size()) return Wrong("unexpected end of string", at);
    const char c = text_[at];
    if (c == '"') break;
    if (c != '\\') {
      string_.push_back(c);
      ++at;
      continue;
    }
    const size_t escape = at;
    const char kind = at + 1 < text_.size() ? text_[at + 1] : '\0';
    at += 2;
    constexpr std::string_view kKinds = "\"\\/bfnrt";
    constexpr std::string_view kMeanings = "\"\\/\b\f\n\r\t";
    if (kind == 'u') {
      if (!Unicode(&at)) return Wrong("invalid unicode escape code", escape);
    } else if (const size_t i = kKinds.find(kind); i != std::string_view::npos && kind != '\0') {
      string_.push_back(kMeanings[i]);
    } else {
      return Wrong("invalid escape code", escape);
    }
  }
  at_ = at + 1;
  token_ = Token::kString;
}

void Decoder::Value(int depth) {
  switch (token_) {
    case Token::kString:
      return PushString(L_, string_);
    case Token::kNumber:
      return lua_pushnumber(L_, number_);
    case Token::kBoolean:
      return lua_pushboolean(L_, boolean_);
    case Token::kNull:
      return lua_pushlightuserdata(L_, nullptr);
    case Token::kObjectBegin:
      return Object(depth + 1);
    case Token::kArrayBegin:
      return Array(depth + 1);
    default:
      Fail("value");
  }
}

void Decoder::Object(int depth) {
  CheckDepth(depth);
  lua_newtable(L_);
  Next();
  if (token_ == Token::kObjectEnd) return;
  for (;; Next()) {
    if (token_ != Token::kString) Fail("object key string");
    PushString(L_, string_);
    Next();
    if (token_ != Token::kColon) Fail("colon");
    Next();
    Value(depth);
    lua_rawset(L_, -3);
    Next();
    if (token_ == Token::kObjectEnd) return;
    if (token_ != Token::kComma) Fail("comma or object end");
  }
}

void Decoder::Array(int depth) {
  CheckDepth(depth);
  lua_newtable(L_);
  if (options_.marks_arrays) {
    lua_newtable(L_);
    lua_pushboolean(L_, 1);
    lua_setfield(L_, -2, kArrayMark);
    lua_setmetatable(L_, -2);
  }
  Next();
  if (token_ == Token::kArrayEnd) return;
  for (int i = 1;; ++i, Next()) {
    Value(depth);
    lua_rawseti(L_, -2, i);
    Next();
    if (token_ == Token::kArrayEnd) return;
    if (token_ != Token::kComma) Fail("comma or array end");
  }
}

int Decode(lua_State* L) {
  luaL_argcheck(L, lua_gettop(L) == 1, 1, "expected 1 argument");
  const std::string_view text = CheckString(L, 1);
  if (text.size() >= 2 && (text[0] == '\0' || text[1] == '\0')) {
    return luaL_error(L, "JSON parser does not support UTF-16 or UTF-32");
  }
  Charge(L, static_cast<int64_t>(text.size() / 2));
  Decoder(L, OptionsOf(L), text).Document();
  return 1;
}

// --- options: each function sets the given values and returns the current ones ---

void CheckAtMost(lua_State* L, int arguments) {
  luaL_argcheck(L, lua_gettop(L) <= arguments, arguments + 1, "found too many arguments");
}

int IntegerOption(lua_State* L, int argument, int* value, int min, int max) {
  if (!lua_isnoneornil(L, argument)) {
    const lua_Integer wanted = AsCInt(L, luaL_checkinteger(L, argument));
    if (wanted < min || wanted > max) {
      const char* const text = lua_pushfstring(L, "expected integer between %d and %d", min, max);
      return luaL_argerror(L, argument, text);
    }
    *value = static_cast<int>(wanted);
  }
  lua_pushinteger(L, *value);
  return 1;
}

int BooleanOption(lua_State* L, int argument, bool* value) {
  if (!lua_isnoneornil(L, argument)) {
    luaL_checktype(L, argument, LUA_TBOOLEAN);
    *value = lua_toboolean(L, argument) != 0;
  }
  lua_pushboolean(L, *value);
  return 1;
}

int InvalidOption(lua_State* L, Options::Invalid* value, bool may_be_null) {
  if (lua_type(L, 1) == LUA_TSTRING) {
    static constexpr const char* kNames[] = {"off", "on", "null", nullptr};
    const int option = luaL_checkoption(L, 1, nullptr, kNames);
    luaL_argcheck(L, may_be_null || option != 2, 1, "invalid option 'null'");
    *value = static_cast<Options::Invalid>(option);
  } else if (!lua_isnoneornil(L, 1)) {
    luaL_checktype(L, 1, LUA_TBOOLEAN);
    *value = lua_toboolean(L, 1) ? Options::kAllowed : Options::kRefused;
  }
  if (*value == Options::kAsNull) {
    lua_pushliteral(L, "null");
  } else {
    lua_pushboolean(L, *value == Options::kAllowed);
  }
  return 1;
}

constexpr int kIntMax = 2147483647;

int SetSparse(lua_State* L) {
  Options& options = OptionsOf(L);
  CheckAtMost(L, 3);
  lua_settop(L, 3);
  BooleanOption(L, 1, &options.sparse_convert);
  IntegerOption(L, 2, &options.sparse_ratio, 0, kIntMax);
  IntegerOption(L, 3, &options.sparse_safe, 0, kIntMax);
  return 3;
}
int SetEncodeDepth(lua_State* L) {
  return IntegerOption(L, 1, &OptionsOf(L).encode_depth_max, 1, kIntMax);
}
int SetDecodeDepth(lua_State* L) {
  return IntegerOption(L, 1, &OptionsOf(L).decode_depth_max, 1, kIntMax);
}
int SetPrecision(lua_State* L) { return IntegerOption(L, 1, &OptionsOf(L).precision, 1, 14); }
int SetKeepBuffer(lua_State* L) { return BooleanOption(L, 1, &OptionsOf(L).keep_buffer); }
int SetMarksArrays(lua_State* L) { return BooleanOption(L, 1, &OptionsOf(L).marks_arrays); }
int SetEncodeInvalid(lua_State* L) { return InvalidOption(L, &OptionsOf(L).encode_invalid, true); }
int SetDecodeInvalid(lua_State* L) { return InvalidOption(L, &OptionsOf(L).decode_invalid, false); }

template <lua_CFunction kSet>
int OneOption(lua_State* L) {
  CheckAtMost(L, 1);
  return kSet(L);
}

int New(lua_State* L);

constexpr luaL_Reg kJsonFunctions[] = {{"encode", Encode},
                                       {"decode", Decode},
                                       {"encode_sparse_array", SetSparse},
                                       {"encode_max_depth", OneOption<SetEncodeDepth>},
                                       {"decode_max_depth", OneOption<SetDecodeDepth>},
                                       {"encode_number_precision", OneOption<SetPrecision>},
                                       {"encode_keep_buffer", OneOption<SetKeepBuffer>},
                                       {"encode_invalid_numbers", OneOption<SetEncodeInvalid>},
                                       {"decode_invalid_numbers", OneOption<SetDecodeInvalid>},
                                       {"decode_array_with_array_mt", OneOption<SetMarksArrays>},
                                       {"new", New},
                                       {nullptr, nullptr}};

int New(lua_State* L) {
  lua_newtable(L);
  new (lua_newuserdata(L, sizeof(Options))) Options;
  for (const luaL_Reg* f = kJsonFunctions; f->name != nullptr; ++f) {
    lua_pushvalue(L, -1);
    lua_pushcclosure(L, f->func, 1);
    lua_setfield(L, -3, f->name);
  }
  lua_pop(L, 1);
  lua_pushlightuserdata(L, nullptr);
  lua_setfield(L, -2, "null");
  lua_pushliteral(L, "cjson");
  lua_setfield(L, -2, "_NAME");
  lua_pushliteral(L, "2.1.0");
  lua_setfield(L, -2, "_VERSION");
  return 1;
}

}  // namespace

void OpenJson(lua_State* L) { New(L); }

}  // namespace kiwi::lua

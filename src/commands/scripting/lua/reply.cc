// Converts RESP2 and RESP3 replies to Lua values and back, as Valkey does.
#include <cmath>
#include <cstdint>
#include <string>

#include "base/numbers.h"
#include "commands/scripting/lua/runtime.h"

namespace kiwi::lua {
namespace {

// The work charged for converting one value between RESP and Lua, in either direction.
constexpr int64_t kValueWork = 12;

class ReplyReader {
 public:
  ReplyReader(lua_State* L, std::string_view reply) : L_(L), in_(reply) {}
  void Push();

 private:
  std::string_view Line() {
    const size_t end = in_.find("\r\n");
    const std::string_view line = in_.substr(0, end);
    in_.remove_prefix(end + 2);
    return line;
  }
  std::string_view Bytes(size_t size) {
    const std::string_view bytes = in_.substr(0, size);
    in_.remove_prefix(size + 2);
    return bytes;
  }
  static int64_t Number(std::string_view digits) {
    int64_t value = 0;
    (void)ParseInt64(digits, &value);
    return value;
  }
  void Field(const char* name, std::string_view text) {
    lua_createtable(L_, 0, 1);
    PushString(L_, text);
    lua_setfield(L_, -2, name);
  }
  void Array(int64_t count);
  void Map(int64_t count);
  void Set(int64_t count);
  void Verbatim(std::string_view text);

  lua_State* const L_;
  std::string_view in_;
};

void ReplyReader::Push() {
  Charge(L_, kValueWork);
  luaL_checkstack(L_, 5, "reached lua stack limit");
  const char type = in_.front();
  in_.remove_prefix(1);
  const std::string_view line = Line();
  switch (type) {
    case '$':
      if (line.front() == '-') return lua_pushboolean(L_, 0);
      return PushString(L_, Bytes(static_cast<size_t>(Number(line))));
    case ':':
      return lua_pushnumber(L_, static_cast<double>(Number(line)));
    case '+':
      return Field("ok", line);
    case '-':
      return Field("err", line);
    case '*':
    case '>':
      if (line.front() == '-') return lua_pushboolean(L_, 0);
      return Array(Number(line));
    case '%':
      return Map(Number(line));
    case '~':
      return Set(Number(line));
    case '_':
      return lua_pushnil(L_);
    case '#':
      return lua_pushboolean(L_, line == "t");
    case '(':
      return Field("big_number", line);
    case '=':
      return Verbatim(Bytes(static_cast<size_t>(Number(line))));
    case ',': {
      double value = 0;
      (void)ParseDouble(line, &value);
      lua_createtable(L_, 0, 1);
      lua_pushnumber(L_, value);
      return lua_setfield(L_, -2, "double");
    }
    case '|':  // attributes are not shown to scripts
      for (int64_t i = Number(line) * 2; i > 0; --i) {
        Push();
        lua_pop(L_, 1);
      }
      return Push();
    default:
      luaL_error(L_, "unknown type in a reply");
  }
}

void ReplyReader::Array(int64_t count) {
  lua_createtable(L_, static_cast<int>(count), 0);
  for (int i = 1; i <= count; ++i) {
    Push();
    lua_rawseti(L_, -2, i);
  }
}

void ReplyReader::Map(int64_t count) {
  lua_createtable(L_, 0, 1);
  lua_createtable(L_, 0, static_cast<int>(count));
  for (int64_t i = 0; i < count; ++i) {
    Push();
    Push();
    lua_rawset(L_, -3);
  }
  lua_setfield(L_, -2, "map");
}

void ReplyReader::Set(int64_t count) {
  lua_createtable(L_, 0, 1);
  lua_createtable(L_, 0, static_cast<int>(count));
  for (int64_t i = 0; i < count; ++i) {
    Push();
    lua_pushboolean(L_, 1);
    lua_rawset(L_, -3);
  }
  lua_setfield(L_, -2, "set");
}

void ReplyReader::Verbatim(std::string_view text) {
  lua_createtable(L_, 0, 1);
  lua_createtable(L_, 0, 2);
  PushString(L_, text.substr(4));
  lua_setfield(L_, -2, "string");
  PushString(L_, text.substr(0, 3));
  lua_setfield(L_, -2, "format");
  lua_setfield(L_, -2, "verbatim_string");
}

// --- values as replies ---

class ValueWriter {
 public:
  ValueWriter(lua_State* L, bool script_resp3, resp::ReplyWriter& reply)
      : L_(L), script_resp3_(script_resp3), reply_(reply) {}
  void Write();

 private:
  // If the table has a field of this name and type, pushes it and returns true.
  bool Has(const char* name, int type) {
    lua_pushstring(L_, name);
    lua_rawget(L_, -2);
    if (lua_type(L_, -1) != type) {
      lua_pop(L_, 1);
      return false;
    }
    if (type == LUA_TSTRING) CountBytes(lua_objlen(L_, -1));
    return true;
  }
  // Charges for writing one value of `bytes` bytes, and stops the script if the reply grows larger
  // than the Lua heap. A reply can grow that large because a table may refer to the same value many
  // times. The byte count ignores the client's RESP version, so that all nodes agree on it.
  void CountBytes(size_t bytes) {
    constexpr size_t kValueBytes = 8;
    Charge(L_, kValueWork + static_cast<int64_t>(bytes / 16));
    bytes_ += kValueBytes + bytes;
    if (!HeapOf(L_).Allows(bytes_)) RaiseStop(L_);
  }
  void Table();
  bool SpecialTable();
  size_t Count() {
    size_t count = 0;
    for (lua_pushnil(L_); lua_next(L_, -2) != 0; lua_pop(L_, 1)) ++count;
    return count;
  }
  void Entries(bool with_values);

  lua_State* const L_;
  const bool script_resp3_;
  resp::ReplyWriter& reply_;
  size_t bytes_ = 0;
};

std::string OneLine(std::string_view text) {
  std::string line(text);
  for (char& c : line) {
    if (c == '\r' || c == '\n') c = ' ';
  }
  return line;
}

void ValueWriter::Write() {
  CountBytes(lua_type(L_, -1) == LUA_TSTRING ? lua_objlen(L_, -1) : 0);
  if (lua_checkstack(L_, 4) == 0) {
    reply_.Error("ERR reached lua stack limit");
    lua_pop(L_, 1);
    return;
  }
  switch (lua_type(L_, -1)) {
    case LUA_TSTRING:
      reply_.Bulk(StringAt(L_, -1));
      break;
    case LUA_TNUMBER:
      reply_.Integer(TruncateToInt64(lua_tonumber(L_, -1)));
      break;
    case LUA_TBOOLEAN:
      if (script_resp3_) {
        reply_.Bool(lua_toboolean(L_, -1) != 0);
      } else if (lua_toboolean(L_, -1) != 0) {
        reply_.Integer(1);
      } else {
        reply_.Null();
      }
      break;
    case LUA_TTABLE:
      Table();
      break;
    default:
      reply_.Null();
  }
  lua_pop(L_, 1);
}

// If the table stands for a RESP type that Lua lacks, as {err = ...} does, writes that reply and
// returns true. Returns false for an ordinary table.
bool ValueWriter::SpecialTable() {
  if (Has("err", LUA_TSTRING)) {
    reply_.Error(AsCString(L_, StringAt(L_, -1)));
  } else if (Has("ok", LUA_TSTRING)) {
    reply_.Simple(OneLine(AsCString(L_, StringAt(L_, -1))));
  } else if (Has("double", LUA_TNUMBER)) {
    reply_.Double(CanonicalNumber(lua_tonumber(L_, -1)));
  } else if (Has("big_number", LUA_TSTRING)) {
    reply_.BigNumber(OneLine(StringAt(L_, -1)));
  } else if (Has("map", LUA_TTABLE)) {
    reply_.Map(Count());
    Entries(/*with_values=*/true);
  } else if (Has("set", LUA_TTABLE)) {
    reply_.Set(Count());
    Entries(/*with_values=*/false);
  } else if (Has("verbatim_string", LUA_TTABLE)) {
    if (!Has("string", LUA_TSTRING)) {
      lua_pop(L_, 1);
      return false;
    }
    const std::string_view text = StringAt(L_, -1);  // stays valid: the table holds the string
    lua_pop(L_, 1);
    if (!Has("format", LUA_TSTRING)) {
      lua_pop(L_, 1);
      return false;
    }
    std::string format(AsCString(L_, StringAt(L_, -1)));
    format.resize(3, ' ');
    reply_.Verbatim(text, format);
    lua_pop(L_, 1);
  } else {
    return false;
  }
  lua_pop(L_, 1);
  return true;
}

void ValueWriter::Entries(bool with_values) {
  for (lua_pushnil(L_); lua_next(L_, -2) != 0;) {
    if (with_values) {
      lua_pushvalue(L_, -2);
      Write();
      Write();
    } else {
      lua_pop(L_, 1);
      lua_pushvalue(L_, -1);
      Write();
    }
  }
}

// Writes the table on top of the stack. Unless it is a special table such as {err = ...}, it is
// written as an array that ends before the first nil.
void ValueWriter::Table() {
  if (SpecialTable()) return;
  int count = 0;
  for (bool more = true; more; lua_pop(L_, 1)) {
    lua_rawgeti(L_, -1, count + 1);
    more = !lua_isnil(L_, -1);
    count += more;
  }
  reply_.Array(static_cast<size_t>(count));
  for (int i = 1; i <= count; ++i) {
    lua_rawgeti(L_, -1, i);
    Write();
  }
}

}  // namespace

void PushReply(lua_State* L, std::string_view reply) { ReplyReader(L, reply).Push(); }

void WriteValue(lua_State* L, bool script_resp3, resp::ReplyWriter& reply) {
  ValueWriter(L, script_resp3, reply).Write();
}

}  // namespace kiwi::lua

// Defines the table `redis`, also named `server`. Scripts use it to call commands, and libraries
// use it to register their functions.
#include <array>
#include <cmath>
#include <string>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "commands/scripting/lua/internals.h"
#include "commands/scripting/lua/runtime.h"
#include "net/resp/reply_check.h"

namespace kiwi::lua {
namespace {

constexpr int kNone = 0;
constexpr int kAof = 1;
constexpr int kReplica = 2;
constexpr int kAll = kAof | kReplica;

// --- call and pcall ---

// The arguments of a call as strings. `digits` holds the text of numeric arguments.
struct CallArguments {
  std::vector<std::string_view> args;
  std::vector<std::array<char, kMaxDoubleChars>> digits;
  std::string reply;
};

// Formats a numeric argument and returns its length. Whole numbers get no exponent, so that
// commands accept them as integers.
size_t FormatNumber(double number, std::array<char, kMaxDoubleChars>* digits) {
  constexpr double kIntegerMax = 0x1p62;
  const auto integer = static_cast<int64_t>(std::abs(number) <= kIntegerMax ? number : 0.5);
  const char* const end = static_cast<double>(integer) == number
                              ? FormatInt64(digits->data(), integer)
                              : FormatDouble(digits->data(), CanonicalNumber(number));
  return static_cast<size_t>(end - digits->data());
}

// Returns false if an argument is neither a string nor a number.
bool TakeArguments(lua_State* L, CallArguments* call) {
  const int count = lua_gettop(L);
  call->args.clear();
  if (call->digits.size() < static_cast<size_t>(count)) {
    call->digits.resize(static_cast<size_t>(count));
  }
  for (int i = 1; i <= count; ++i) {
    const int type = lua_type(L, i);
    if (type == LUA_TSTRING) {
      call->args.push_back(StringAt(L, i));
    } else if (type == LUA_TNUMBER) {
      auto& digits = call->digits[static_cast<size_t>(i - 1)];
      call->args.emplace_back(digits.data(), FormatNumber(lua_tonumber(L, i), &digits));
    } else {
      return false;
    }
  }
  return true;
}

void ChargeArguments(lua_State* L, Args args) {
  constexpr int64_t kArgumentWork = 25;
  int64_t work = 0;
  for (const std::string_view arg : args)
    work += kArgumentWork + static_cast<int64_t>(arg.size() / 16);
  Charge(L, work);
}

// Raises the error (redis.call) or returns it (redis.pcall).
int Fail(lua_State* L, bool raise, std::string_view text) {
  if (raise) RaiseError(L, text);
  lua_createtable(L, 0, 2);
  PushString(L, text);
  lua_setfield(L, -2, "err");
  return 1;
}

int CallCommand(lua_State* L, bool raise) {
  if (lua_gettop(L) == 0) {
    return Fail(L, raise, "ERR Please specify at least one argument for this call");
  }
  // Reused to avoid allocations. Safe because scripts do not nest.
  static thread_local CallArguments t_call;
  if (!TakeArguments(L, &t_call)) {
    return Fail(L, raise, "ERR Command arguments must be strings or integers");
  }
  Run& run = RunOf(L);
  ChargeArguments(L, t_call.args);
  // A function that has changed its library must not store what it derives from that change. The
  // call's other work since the last comparison counts toward the price of this one.
  if (run.library != nullptr && run.host->MayWrite(t_call.args)) {
    StopIfLibraryChanged(L);
    if (HeapOf(L).budget > run.compare_at_budget)
      Charge(L, HeapOf(L).budget - run.compare_at_budget);
    run.compare_at_budget = HeapOf(L).budget - run.library->compare_work();
  }
  t_call.reply.clear();
  const bool uses_reply = overrides::StateOf(L).frame->wanted_results != 0;
  if (!run.host->Call(t_call.args, run.resp_version, uses_reply, &t_call.reply,
                      &HeapOf(L).budget)) {
    HeapOf(L).stop = Stop::kAbandoned;
    RaiseStop(L);
  }
  constexpr size_t kKeptReplyBytes = 1 << 20;
  std::string large;  // Frees a large reply even if an error ends the script.
  const std::string& reply =
      t_call.reply.capacity() > kKeptReplyBytes ? large = std::move(t_call.reply) : t_call.reply;
  Charge(L, 150 + static_cast<int64_t>(reply.size() / 16));
  if (const std::string_view error = resp::ErrorOf(reply); !error.empty()) {
    Fail(L, raise, error);
    lua_pushboolean(L, 1);
    lua_setfield(L, -2, "ignore_error_stats_update");
    return 1;
  }
  lua_settop(L, 0);
  PushReply(L, reply);
  return 1;
}

int Call(lua_State* L) { return CallCommand(L, /*raise=*/true); }
int RedisPcall(lua_State* L) { return CallCommand(L, /*raise=*/false); }

int CheckAcl(lua_State* L) {
  CallArguments call;
  if (lua_gettop(L) == 0) {
    RaiseError(L, "ERR Please specify at least one argument for this call");
  }
  if (!TakeArguments(L, &call)) {
    RaiseError(L, "ERR Command arguments must be strings or integers");
  }
  ChargeArguments(L, call.args);
  const std::optional<bool> may = RunOf(L).host->MayCall(call.args);
  if (!may) RaiseError(L, "ERR Invalid command passed to server.acl_check_cmd()");
  lua_pushboolean(L, *may);
  return 1;
}

// --- replies ---

int ReplyTable(lua_State* L, const char* field, std::string_view text) {
  lua_createtable(L, 0, 1);
  PushString(L, text);
  lua_setfield(L, -2, field);
  return 1;
}

int ErrorReply(lua_State* L) {
  if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING) {
    return ReplyTable(L, "err", "ERR wrong number or type of arguments");
  }
  std::string_view text = StringAt(L, 1);
  Charge(L, static_cast<int64_t>(text.size() / 2));
  if (text.starts_with('-')) text.remove_prefix(1);
  text = AsCString(L, text);
  text = text.substr(0, text.find_last_not_of("\r\n") + 1);
  // A message of a single word has no error code, so add one.
  if (text.find(' ') != std::string_view::npos) return ReplyTable(L, "err", text);
  return ReplyTable(L, "err", "ERR " + std::string(text));
}

int StatusReply(lua_State* L) {
  if (lua_gettop(L) != 1 || lua_type(L, 1) != LUA_TSTRING) {
    return ReplyTable(L, "err", "ERR wrong number or type of arguments");
  }
  return ReplyTable(L, "ok", StringAt(L, 1));
}

// --- other functions ---

int Log(lua_State* L) {
  const int count = lua_gettop(L);
  if (count < 2) RaiseError(L, "ERR server.log() requires two arguments or more.");
  if (!lua_isnumber(L, 1)) RaiseError(L, "ERR First argument must be a number (log level).");
  const lua_Number level = lua_tonumber(L, 1);
  if (!(level >= 0 && level <= 3)) RaiseError(L, "ERR Invalid log level.");
  // Charge heavily for log lines, so that a script that logs in a loop cannot fill the disk.
  constexpr int64_t kLineWork = 2000;
  constexpr int64_t kByteWork = 16;
  constexpr size_t kLineBytesMax = 16 << 10;  // Redis cuts lines at 1 KB.
  Charge(L, kLineWork);
  std::string text;
  for (int i = 2; i <= count; ++i) {
    if (!lua_isstring(L, i)) continue;
    Charge(L, kByteWork * static_cast<int64_t>(StringAt(L, i).size() + 1));
    if (text.size() == kLineBytesMax) continue;
    if (!text.empty()) text.push_back(' ');
    text.append(StringAt(L, i).substr(0, kLineBytesMax - text.size()));
  }
  if (Host* const host = RunOf(L).host; host != nullptr) host->Log(static_cast<int>(level), text);
  return 0;
}

int Sha1(lua_State* L) {
  if (lua_gettop(L) != 1) RaiseError(L, "ERR wrong number of arguments");
  const std::string_view text = lua_isstring(L, 1) ? StringAt(L, 1) : std::string_view();
  Charge(L, static_cast<int64_t>(text.size()));
  PushString(L, Sha1Hex(text));
  return 1;
}

int SetResp(lua_State* L) {
  if (lua_gettop(L) != 1) RaiseError(L, "ERR server.setresp() requires one argument.");
  const lua_Number version = lua_tonumber(L, 1);
  if (version != 2 && version != 3) RaiseError(L, "ERR RESP version must be 2 or 3.");
  RunOf(L).resp_version = static_cast<int>(version);
  return 0;
}

// Implements redis.set_repl. It only validates its argument, because the Raft log replicates whole
// script calls.
int SetReplication(lua_State* L) {
  if (lua_gettop(L) != 1) RaiseError(L, "ERR server.set_repl() requires one argument.");
  const lua_Number flags = lua_tonumber(L, 1);
  if (!(flags >= kNone && flags <= kAll)) {
    RaiseError(L,
               "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.");
  }
  return 0;
}

int ReplicateCommands(lua_State* L) {
  lua_pushboolean(L, 1);
  return 1;
}

int Breakpoint(lua_State* L) {
  lua_pushboolean(L, 0);
  return 1;
}

int Debug(lua_State*) { return 0; }

template <int kNumber>
void PushNumber(lua_State* L) {
  lua_pushinteger(L, kNumber);
}
template <const std::string_view& kText>
void PushConstant(lua_State* L) {
  PushString(L, kText);
}

void PushRedisVersion(lua_State* L) {
  PushString(L, Follows(L, keyspace::old::kRedisVersion72) ? "7.2.4" : kRedisVersion);
}
void PushRedisVersionNumber(lua_State* L) {
  lua_pushinteger(L, Follows(L, keyspace::old::kRedisVersion72) ? 0x070204 : kRedisVersionNumber);
}

constexpr Member kRedisMembers[] = {{"call", PushFunction<Call>},
                                    {"pcall", PushFunction<RedisPcall>},
                                    {"acl_check_cmd", PushFunction<CheckAcl>},
                                    {"error_reply", PushFunction<ErrorReply>},
                                    {"status_reply", PushFunction<StatusReply>},
                                    {"log", PushFunction<Log>},
                                    {"sha1hex", PushFunction<Sha1>},
                                    {"setresp", PushFunction<SetResp>},
                                    {"set_repl", PushFunction<SetReplication>},
                                    {"replicate_commands", PushFunction<ReplicateCommands>},
                                    {"breakpoint", PushFunction<Breakpoint>},
                                    {"debug", PushFunction<Debug>},
                                    {"LOG_DEBUG", PushNumber<0>},
                                    {"LOG_VERBOSE", PushNumber<1>},
                                    {"LOG_NOTICE", PushNumber<2>},
                                    {"LOG_WARNING", PushNumber<3>},
                                    {"REPL_NONE", PushNumber<kNone>},
                                    {"REPL_AOF", PushNumber<kAof>},
                                    {"REPL_SLAVE", PushNumber<kReplica>},
                                    {"REPL_REPLICA", PushNumber<kReplica>},
                                    {"REPL_ALL", PushNumber<kAll>},
                                    {"REDIS_VERSION", PushRedisVersion},
                                    {"REDIS_VERSION_NUM", PushRedisVersionNumber},
                                    {"SERVER_NAME", PushConstant<kServerName>},
                                    {"VALKEY_VERSION", PushConstant<kValkeyVersion>},
                                    {"VALKEY_VERSION_NUM", PushNumber<kValkeyVersionNumber>}};
constexpr std::string_view kFoundWhileLoading =
    "log LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM "
    "SERVER_NAME VALKEY_VERSION VALKEY_VERSION_NUM";

// --- register_function ---

constexpr std::string_view kBadName =
    "ERR Function names can only contain letters, numbers, or underscores(_) and must be at least "
    "one character long";

uint32_t FlagsAt(lua_State* L, int index) {
  if (!lua_istable(L, index)) {
    RaiseError(
        L,
        "ERR flags argument to server.register_function must be a table representing function "
        "flags");
  }
  uint32_t flags = 0;
  for (int i = 1;; ++i) {
    lua_rawgeti(L, index, i);
    if (lua_isnil(L, -1)) break;
    const std::optional<uint32_t> flag =
        lua_type(L, -1) == LUA_TSTRING ? ParseFlag(StringAt(L, -1)) : std::nullopt;
    if (!flag) RaiseError(L, "ERR unknown flag given");
    flags |= *flag;
    lua_pop(L, 1);
  }
  lua_pop(L, 1);
  return flags;
}

// Parses the table form of redis.register_function's arguments. Leaves the callback on top of the
// stack.
Function NamedFunction(lua_State* L) {
  if (!lua_istable(L, 1)) {
    RaiseError(
        L,
        "ERR calling server.register_function with a single argument is only applicable to Lua "
        "table (representing named arguments).");
  }
  Function function;
  bool named = false;
  lua_pushnil(L);  // reserves index 2 for the callback
  for (lua_pushnil(L); lua_next(L, 1) != 0; lua_pop(L, 1)) {
    if (lua_type(L, -2) != LUA_TSTRING) {
      RaiseError(L, "ERR named argument key given to server.register_function is not a string");
    }
    const std::string_view key = StringAt(L, -2);
    const bool is_string = lua_type(L, -1) == LUA_TSTRING || lua_type(L, -1) == LUA_TNUMBER;
    if (key == "function_name") {
      if (!is_string) {
        RaiseError(L,
                   "ERR function_name argument given to server.register_function must be a string");
      }
      lua_pushvalue(L, -1);  // Copy the value, because StringAt converts a number in place.
      function.name = StringAt(L, -1);
      lua_pop(L, 1);
      named = true;
    } else if (key == "description") {
      if (!is_string) {
        RaiseError(L,
                   "ERR description argument given to server.register_function must be a string");
      }
      lua_pushvalue(L, -1);
      function.description = StringAt(L, -1);
      lua_pop(L, 1);
    } else if (key == "callback") {
      if (!lua_isfunction(L, -1)) {
        RaiseError(L, "ERR callback argument given to server.register_function must be a function");
      }
      lua_pushvalue(L, -1);
      lua_replace(L, 2);
    } else if (key == "flags") {
      function.flags = FlagsAt(L, lua_gettop(L));
    } else {
      RaiseError(L, "ERR unknown argument given to server.register_function");
    }
  }
  if (!named) RaiseError(L, "ERR server.register_function must get a function name argument");
  if (lua_isnil(L, 2)) RaiseError(L, "ERR server.register_function must get a callback argument");
  lua_settop(L, 2);
  return function;
}

int RegisterFunction(lua_State* L) {
  std::vector<Function>* const registered = RunOf(L).registers;
  if (registered == nullptr) {
    RaiseError(L, "ERR server.register_function can only be called on FUNCTION LOAD command");
  }
  const int count = lua_gettop(L);
  if (count < 1 || count > 2) {
    RaiseError(L, "ERR wrong number of arguments to server.register_function");
  }
  Function function;
  if (count == 1) {
    function = NamedFunction(L);
  } else {
    if (lua_type(L, 1) != LUA_TSTRING && lua_type(L, 1) != LUA_TNUMBER) {
      RaiseError(L, "ERR first argument to server.register_function must be a string");
    }
    if (!lua_isfunction(L, 2)) {
      RaiseError(L, "ERR second argument to server.register_function must be a function");
    }
    function.name = StringAt(L, 1);
  }
  if (!IsName(function.name)) RaiseError(L, kBadName);
  constexpr size_t kFunctionWork = 500;
  const size_t described = function.description ? function.description->size() : 0;
  Charge(L, static_cast<int64_t>(kFunctionWork + 4 * (function.name.size() + described)));
  PushSlot(L, kLibraryFunctions);
  PushString(L, function.name);
  lua_rawget(L, -2);
  if (!lua_isnil(L, -1)) RaiseError(L, "ERR Function already exists in the library");
  lua_pop(L, 1);
  PushString(L, function.name);
  lua_pushvalue(L, 2);
  lua_rawset(L, -3);
  registered->push_back(std::move(function));
  return 0;
}

}  // namespace

std::span<const Member> RedisMembers() { return kRedisMembers; }

void OpenRedisForLoad(lua_State* L) {
  lua_newtable(L);
  MakeNamedMembers(L, kRedisMembers, kFoundWhileLoading);
  lua_pushcfunction(L, RegisterFunction);
  lua_setfield(L, -2, "register_function");
}

}  // namespace kiwi::lua

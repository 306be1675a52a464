// Tests what scripts can and cannot do.
#include <gtest/gtest.h>

#include <lua5.1/lua.hpp>
#include <string>
#include <vector>

#include "commands/scripting/lua/interpreter.h"

namespace kiwi::lua {
namespace {

class EchoHost : public Host {
 public:
  bool Call(Args args, int resp_version, bool, std::string* bytes, int64_t*) noexcept override {
    resp::ReplyWriter reply(bytes, resp_version);
    if (args[0] == "echo") {
      reply.Bulk(args[1]);
    } else if (args[0] == "raw") {
      bytes->append(args[1]);
    } else if (args[0] == "abandon") {
      return false;
    } else {
      reply.Error("ERR no such command");
    }
    return true;
  }
  std::optional<bool> MayCall(Args) override { return true; }
  void Log(int, std::string_view text) override { logged.emplace_back(text); }
  Stop Poll() override { return killed ? Stop::kKilled : Stop::kNone; }

  std::vector<std::string> logged;
  bool killed = false;
};

class SandboxTest : public ::testing::Test {
 protected:
  std::string Run(std::string_view text, int resp_version = 2) {
    std::string out;
    resp::ReplyWriter reply(&out, resp_version);
    result_ = interpreter_.Call({.id = ++id_, .text = text},
                                {.name = "sha", .seed = 7, .budget = budget_}, host_, reply);
    return out;
  }
  // Runs a script, and returns its reply without the RESP framing.
  std::string Text(std::string_view text) {
    const std::string reply = Run(text);
    if (reply.empty() || reply[0] != '$') return reply;
    const size_t begin = reply.find('\n') + 1;
    return reply.substr(begin, reply.size() - begin - 2);
  }

  static uint64_t id_;
  Interpreter interpreter_;
  EchoHost host_;
  CallResult result_;
  int64_t budget_ = 20'000'000;
};
uint64_t SandboxTest::id_ = 0;

TEST_F(SandboxTest, NothingSurvivesACall) {
  Run("string.gsub = nil cjson.encode_max_depth(1) rawset(KEYS, 5, 1)");
  Run("local t = getmetatable('') t.__index = nil");
  Run("cjson.encode_max_depth(1) math.randomseed(3)");
  EXPECT_EQ(Run("return cjson.encode_max_depth()"), ":1000\r\n");
  EXPECT_EQ(Text("return ('abc'):upper()"), "ABC");
  const std::string first = Text("return tostring(math.random())");
  Run("for i = 1, 10 do math.random() end");
  EXPECT_EQ(Text("return tostring(math.random())"), first) << "the seed alone decides";
}

TEST_F(SandboxTest, SecondCallSeesNoStateOfTheFirst) {
  const Program program{.id = ++id_,
                        .text =
                            "local depth = cjson.encode_max_depth() cjson.encode_max_depth(1) "
                            "KEYS.x = (KEYS.x or 0) + 1 return {depth, KEYS.x, gcinfo()}"};
  std::string replies[2];
  int64_t work[2];
  for (int i = 0; i < 2; ++i) {
    resp::ReplyWriter reply(&replies[i], 2);
    work[i] = interpreter_.Call(program, {.name = "sha", .budget = budget_}, host_, reply).work;
  }
  EXPECT_TRUE(replies[0].starts_with("*3\r\n:1000\r\n:1\r\n")) << replies[0];
  EXPECT_EQ(replies[0], replies[1]);
  EXPECT_EQ(work[0], work[1]);
}

TEST_F(SandboxTest, TablesOfTheSandboxAreReadOnly) {
  for (const char* const script :
       {"redis.call = 1", "_G = {}", "a = 1", "setmetatable(_G, {})", "rawset(_G, 'a', 1)",
        "getmetatable(_G).__index = {}", "getmetatable('').__index = {}", "string.rep = 1",
        "cjson.null = 1", "bit.band = nil", "coroutine.wrap = 1"}) {
    EXPECT_NE(Run(script).find("Attempt to modify a readonly table"), std::string::npos) << script;
  }
}

TEST_F(SandboxTest, CreatesUnmentionedGlobalsOnDemand) {
  EXPECT_EQ(Text("local s = 'abc' return s['up' .. 'per'](s)"), "ABC");
  EXPECT_EQ(Run("return redis['REPL' .. '_ALL']"), ":3\r\n");
  EXPECT_EQ(Run("return redis['ca' .. 'll'] == redis.call"), ":1\r\n");
  EXPECT_EQ(Run("return redis.missing"), "$-1\r\n");
}

TEST_F(SandboxTest, EnumerationListsAllGlobals) {
  const std::string count = "local n = 0 for _ in pairs(t) do n = n + 1 end return n";
  EXPECT_EQ(Run("local t = redis " + count), ":26\r\n");
  EXPECT_EQ(Run("local t = string " + count), ":15\r\n");
  EXPECT_EQ(Run("local t = _G " + count), ":36\r\n") << "22 functions, 12 tables, KEYS and ARGV";
}

TEST_F(SandboxTest, TablesUnderViewsAreOutOfReach) {
  for (const char* const script :
       {"local _, t = pairs(redis) t.call = 1", "getmetatable('').__index.rep = string.len"}) {
    EXPECT_NE(Run(script).find("Attempt to modify a readonly table"), std::string::npos) << script;
  }
  EXPECT_EQ(Text("return type(getmetatable(_G).__index)"), "function");
}

TEST_F(SandboxTest, ViewsCannotBeImitated) {
  for (const std::string model : {"_G", "''"}) {
    EXPECT_EQ(Run("local meta = {} for k, v in pairs(getmetatable(" + model +
                  ")) do meta[k] = v end meta.__index = 1 local t = setmetatable({7}, meta) "
                  "return next(t) + rawget(t, 1)"),
              ":8\r\n");
  }
}

TEST_F(SandboxTest, SimilarLongStringsDoNotCollide) {
  EXPECT_EQ(Run("local t, tail = {}, string.rep('x', 400) "
                "for i = 1e5, 1.3e5 do t['a' .. i .. tail] = i end return 1"),
            ":1\r\n");
}

TEST_F(SandboxTest, TheSeedOrdersOnlyLongKeys) {
  const auto order = [&](const std::string& prefix, uint64_t hash_seed) {
    const std::string text = "local t, s = {}, '' for i = 1, 50 do t['" + prefix +
                             "' .. i] = i end for _, i in pairs(t) do s = s .. i end return s";
    std::string out;
    resp::ReplyWriter reply(&out, 2);
    interpreter_.Call({.id = id_, .text = text, .hash_seed = hash_seed}, {.budget = budget_}, host_,
                      reply);
    return out;
  };
  ++id_;
  EXPECT_EQ(order("short", 1), order("short", 2));
  ++id_;
  const std::string long_prefix(32, 'x');
  const std::string first = order(long_prefix, 1);
  EXPECT_NE(order(long_prefix, 2), first);
  EXPECT_EQ(order(long_prefix, 1), first);
}

TEST_F(SandboxTest, ScriptsCannotEscape) {
  for (const char* const name : {"io", "debug", "package", "require", "module", "dofile",
                                 "loadfile", "print", "getfenv", "setfenv", "newproxy"}) {
    EXPECT_NE(Run(std::string("return ") + name).find("nonexistent global variable"),
              std::string::npos)
        << name;
  }
  EXPECT_EQ(Run("return loadstring(string.dump(function() end))"), "$-1\r\n");
  EXPECT_NE(Run("return string.dump(type)").find("unable to dump"), std::string::npos);
  EXPECT_EQ(Run("return loadstring('\\27Lua')"), "$-1\r\n");
  EXPECT_EQ(Run("local i = 0 return load(function() i = i + 1 return ({'\\27', 'Lua'})[i] end)"),
            "$-1\r\n");
  EXPECT_NE(Run("setmetatable({}, {__gc = function() end})").find("__gc"), std::string::npos);
}

TEST_F(SandboxTest, BytecodeIsRefused) {
  lua_State* const L = luaL_newstate();
  ASSERT_EQ(luaL_loadstring(L, "return 42"), 0);
  std::string bytecode;
  const auto append = [](lua_State*, const void* bytes, size_t size, void* out) {
    static_cast<std::string*>(out)->append(static_cast<const char*>(bytes), size);
    return 0;
  };
  lua_dump(L, append, &bytecode);
  lua_close(L);
  EXPECT_TRUE(Run(bytecode).starts_with("-ERR Error compiling script"));
}

TEST_F(SandboxTest, ObjectsAreNumberedInOrderOfUse) {
  EXPECT_EQ(Text("local a, b = {}, function() end return tostring(b) .. ' ' .. tostring(a) .. ' ' "
                 ".. tostring(b)"),
            "function: 0x000000000001 table: 0x000000000002 function: 0x000000000001");
  EXPECT_EQ(Text("tostring({}) collectgarbage() return tostring({})"), "table: 0x000000000002");
}

TEST_F(SandboxTest, TheCollectorIsInvisible) {
  EXPECT_EQ(Run("local before = gcinfo() local s = string.rep('a', 1e6) "
                "return gcinfo() == before and collectgarbage('count') == before"),
            ":1\r\n");
  EXPECT_EQ(Run("local meta = {} local t = setmetatable({{}, {}}, meta) meta.__mode = 'kv' "
                "local u = setmetatable({{}}, {__mode = 'v'}) collectgarbage() return #t + #u"),
            ":3\r\n");
}

TEST_F(SandboxTest, TraversalsPayForTheirTableAlone) {
  const std::string fill = "local t = {} for i = 1, 2e4 do t[i] = i t[i + 0.5] = i end ";
  EXPECT_EQ(Run(fill + "for i = 1, 1e5 do next({}) table.maxn({}) end return 1"), ":1\r\n");
  const std::string empty = "local first = next(t) for k in pairs(t) do t[k] = nil end t[1] = 1 ";
  for (const char* const step : {"next(t, first)", "table.maxn(t)", "cmsgpack.pack(t)"}) {
    Run(fill + empty + "for i = 1, 1e4 do " + step + " end");
    EXPECT_EQ(result_.stop, Stop::kBudget) << step;
  }
}

TEST_F(SandboxTest, InsertPaysForThePositionThatLuaUses) {
  Run("table.insert({}, 2^32 + 2^31, 1)");
  EXPECT_EQ(result_.stop, Stop::kBudget);
}

TEST_F(SandboxTest, OnlyInexactMathsIsExpensive) {
  Run("local x for i = 1, 1000 do x = 2^(i % 60) + 10^-(i % 9) + (i / 7)^2 + i^0.5 + math.sqrt(i) "
      "end");
  EXPECT_LT(result_.work, 100'000);
  budget_ = 100'000;
  for (const char* const step : {"i^0.3", "math.pow(i, 0.3)", "math.sin(i)", "math.atan2(i, 2)"}) {
    Run(std::string("for i = 1, 200 do local x = ") + step + " end");
    EXPECT_EQ(result_.stop, Stop::kBudget) << step;
  }
  Run("loadstring('return ' .. string.rep('1.1^0.3 + ', 200) .. '1') redis.log(1, 'reached')");
  EXPECT_EQ(result_.stop, Stop::kBudget) << "the compiler folds constants";
  EXPECT_TRUE(host_.logged.empty());
}

TEST_F(SandboxTest, NanHasNoSign) {
  EXPECT_EQ(Text("local zero = 0 local n = zero / zero return redis.call('echo', n) .. "
                 "redis.call('echo', -n)"),
            "nannan");
}

// Nodes that disagree on these figures would stop a script at different writes. Changing them after
// a release needs a feature level, or a release note that writing scripts must pause during the
// upgrade.
TEST_F(SandboxTest, WorkAndMemoryArePinned) {
  struct Pinned {
    const char* script;
    int64_t work;
    size_t heap_bytes;
  };
  constexpr Pinned kPinned[] = {
      {"return 1", 34, 8000},
      {"local n = 0 for i = 1, 1e5 do n = n + i % 7 end return n", 300034, 9856},
      {"for i = 1, 2e4 do local t = {i, 'x' .. i, function() end} end", 1498666, 312768},
      {"local t = {} for i = 1, 3000 do t[{}] = i end for k in pairs(t) do tostring(k) end", 128839,
       1112384},
      {"local t = {} for i = 1, 999 do t[i] = -i end table.sort(t) return table.concat(t)", 82160,
       94240},
      {"return (string.format('%5d %s', 1, 'ab'):rep(999):gsub('%a+', string.upper))", 28390,
       29968},
      {"for i = 1, 50 do local x = i^0.3 + 2^i + math.log(i) end", 100634, 15984},
      {"return cmsgpack.pack(cjson.decode(cjson.encode({1, {a = struct.pack('>I4', 7)}})))", 283,
       15648},
      {"for i = 1, 99 do pcall(error, coroutine.wrap(loadstring('return 1'))()) end", 245444,
       50448}};
  for (const Pinned& pinned : kPinned) {
    EXPECT_NE(Run(pinned.script)[0], '-') << pinned.script;
    EXPECT_EQ(result_.work, pinned.work) << pinned.script;
    EXPECT_EQ(result_.heap_bytes, pinned.heap_bytes) << pinned.script;
  }
}

// A node that has the image must decide like one that has to load the library again.
TEST_F(SandboxTest, CachedImageCostsAsMuchAsLoading) {
  const Program library{.id = ++id_,
                        .text =
                            "#!lua name=l\nredis.register_function('f', function() local t = {} "
                            "for i = 1, 1000 do t[2^52 + i * 4294967295] = i end end)",
                        .library = true};
  const auto call = [&](bool repeats) {
    std::string out;
    resp::ReplyWriter reply(&out, 2);
    return interpreter_.Call(library, {.name = "f", .budget = budget_, .repeats_program = repeats},
                             host_, reply);
  };
  const CallResult loaded = call(false);
  const CallResult cached = call(false);
  EXPECT_GT(loaded.setup_work, 0);
  EXPECT_EQ(cached.setup_work, loaded.setup_work);
  EXPECT_EQ(cached.work, loaded.work);

  const CallResult repeated = call(true);
  EXPECT_GT(repeated.setup_work, 0);
  EXPECT_LT(repeated.setup_work, loaded.setup_work);
}

// Each interpreter lies at a different random address, which must not affect the order. Changing
// the order after a release needs the same care as changing WorkAndMemoryArePinned.
TEST_F(SandboxTest, OrderOfTableKeysIsPinned) {
  EXPECT_EQ(Text("local t, s = {}, '' for i = 1, 20 do t[{}] = i end "
                 "for _, i in pairs(t) do s = s .. i .. ' ' end return s"),
            "6 7 8 2 9 10 11 12 13 14 1 15 16 17 3 4 20 5 19 18 ");
}

TEST_F(SandboxTest, EndlessScriptsEnd) {
  for (const char* const script :
       {"while true do end", "while true do pcall(function() while true do end end) end",
        "local f f = function() return f() end f()",
        "while true do coroutine.wrap(function() for i = 1, 100 do end end)() end",
        "return string.find(string.rep('a', 3000), '.-.-.-.-b')",
        "return string.find(string.rep('a', 100000), string.rep('a?', 90) .. 'b')",
        "while true do redis.pcall('echo', 'a') end",
        "local s = string.rep('1', 1e5) while true do pcall(function() return s < s .. s + 1 end) "
        "end",
        "local t = {} for i = 1, 1e5 do t[i] = i end while true do table.insert(t, 1, 1) end",
        "while true do collectgarbage() end", "return string.rep('', 1e15), string.rep('a', 1e15)",
        "xpcall(function() while true do end end, function() while true do end end)",
        "local t = {} for i = 1, 30 do t = {t, t} end return cjson.encode(t)",
        "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end return cmsgpack.pack(t)"}) {
    EXPECT_EQ(Run(script)[0], '-') << script;
    EXPECT_LT(result_.work, budget_ + 3'000'000) << script;
  }
}

// Each of these takes a few instructions and no new memory, but time in proportion to its operands.
TEST_F(SandboxTest, LargeOperandsAreCharged) {
  const std::string operands =
      "local digits, zeros, t = string.rep('0', 8000), string.rep('\\0', 8000), {} "
      "local longer = digits .. 'x' for i = 1, 4000 do t[i] = i end ";
  for (const std::string expression :
       {"digits < longer", "zeros <= zeros", "digits .. 'x'", "digits + 1", "math.floor(digits)",
        "table.concat({digits, 'x'})", "unpack(t)", "digits:byte(1, 4000)"}) {
    EXPECT_EQ(Run(operands + "for i = 1, 500 do local x = " + expression + " end"), "$-1\r\n");
    EXPECT_GT(result_.work, 500 * 200) << expression;
  }
  EXPECT_EQ(Text("return tostring('a' < 'ab' and 'ab' < 'b' and 'z' < '\\200' and 'a\\0a' < "
                 "'a\\0b' and not ('a' < 'a'))"),
            "true");
}

// The figures are lower bounds for the time of one evaluation, in instructions.
TEST_F(SandboxTest, WorkInsideLibrariesIsCharged) {
  const std::string operands =
      "local blanks, negative, chain = string.rep(' ', 8000), {}, {} "
      "local set, open = '[' .. blanks .. ']', '\"' .. blanks "
      "for i = 1, 1000 do negative[-i] = '' end "
      "for i = 1, 90 do chain = setmetatable({}, {__index = chain}) end "
      "local sparse, full = {}, {} for k = 0, 20 do sparse[1025 * 2^k] = 1 end "
      "for i = 1, 1024 do sparse[i] = 1 end for i = 1, 8192 do full[i] = 1 end "
      "for i = 1, 7 do full['k' .. i] = 1 end "
      "local function churn(i) full[-i] = 1 full[-i] = nil end "
      "local nested = ('return function() '):rep(40) .. ('x = x '):rep(100) .. ('end '):rep(40) ";
  budget_ = Interpreter::kBudget;
  const std::pair<const char*, int> kCases[] = {
      {"string.find('aaaaaaaaaa', set)", 40'000},
      {"string.match('aaaaaaaaaa', '[^' .. blanks .. ']*')", 30'000},
      {"struct.size(blanks)", 2000},
      {"cjson.decode(blanks .. '1')", 2000},
      {"pcall(cjson.decode, open)", 3000},
      {"table.concat(negative, '', -1000, -1)", 2000},
      {"chain.missing", 80},
      {"#sparse", 1000},
      {"churn(i)", 1000},
      {"loadstring(nested)", 50'000},
      {"pcall(error)", 500},
      {"math.fmod(1e300, 3)", 500},
      {"coroutine.wrap(function() for i = 1, 900 do end end)()", 900}};
  for (const auto& [expression, work_min] : kCases) {
    EXPECT_EQ(Run(operands + "for i = 1, 200 do local x = " + expression + " end"), "$-1\r\n");
    const int64_t work = result_.work;
    Run(operands + "if false then local x = " + expression + " end");
    EXPECT_GT((work - result_.work) / 200, work_min) << expression;
  }
}

TEST_F(SandboxTest, OrdinaryKeysPayLittleForCollisions) {
  for (const std::string key : {"i", "math.random(1e9)", "'prefix:' .. i"}) {
    const std::string script = "local t, n = {}, 0 for i = 1, 2e4 do t[" + key +
                               "] = i end for k in pairs(t) do n = n + t[k] end";
    EXPECT_EQ(Run(script), "$-1\r\n");
    EXPECT_LT(result_.work / 20'000, 80) << key;
  }
}

TEST_F(SandboxTest, VarargsAreCharged) {
  const std::string loop = "local function f(...) for i = 1, 500 do g(...) end end f(unpack(t))";
  EXPECT_EQ(Run("local t, g = {}, function() end for i = 1, 4000 do t[i] = i end " + loop),
            "$-1\r\n");
  EXPECT_GT(result_.work, 500 * 4000);
}

TEST_F(SandboxTest, MemoryIsLimited) {
  budget_ = Interpreter::kBudget;
  EXPECT_NE(Run("local s = 'x' while true do s = s .. s end").find("memory"), std::string::npos);
  EXPECT_EQ(Run("return 1"), ":1\r\n");
}

TEST_F(SandboxTest, BuffersOfNestedLibraryCallsShareOneLimit) {
  budget_ = Interpreter::kBudget;
  for (const std::string call : {"assert(load(piece))", "string.gsub('abcdefghijk', '.', piece)"}) {
    const std::string reply =
        Run("local big, depth = string.rep('x', 1e7), 0 local function nest() local n = 0 "
            "local function piece() n = n + 1 if n <= 10 then return big end "
            "depth = depth + 1 if depth == 4 then error('400 MB are held') end nest() end " +
            call + " end nest()");
    EXPECT_NE(reply.find("not enough memory"), std::string::npos) << reply;
  }
}

TEST_F(SandboxTest, TheStackOfAWaitingCoroutineMayFailToGrow) {
  for (budget_ = 60'000; budget_ < 90'000; budget_ += 250) {
    Run("local t, f = {}, function() end for i = 1, 7000 do t[i] = i end "
        "while true do coroutine.resume(coroutine.create(f), unpack(t)) end");
    EXPECT_EQ(result_.stop, Stop::kBudget);
  }
}

TEST_F(SandboxTest, TheSameCallDoesTheSameWork) {
  constexpr const char* kScript =
      "local t = {} for i = 1, 2000 do t[{}] = i t[tostring(i)] = {} end local s = '' "
      "for k, v in pairs(t) do s = s .. type(k) if #s > 5000 then s = '' end end return s";
  const std::string reply = Run(kScript);
  const int64_t work = result_.work;
  Run("return string.rep('garbage', 100000)");
  EXPECT_EQ(Run(kScript), reply);
  EXPECT_EQ(result_.work, work);
}

TEST_F(SandboxTest, StopsCannotBeCaught) {
  EXPECT_EQ(Run("pcall(redis.call, 'abandon') return 1"), "");
  EXPECT_EQ(result_.stop, Stop::kAbandoned);
  host_.killed = true;
  EXPECT_NE(Run("while true do pcall(function() while true do end end) end").find("killed by user"),
            std::string::npos);
}

// Lua leaves a slot unset after a stop. The first script fills the memory that the slot will use.
TEST_F(SandboxTest, StopsCrossEveryKindOfProtectedCall) {
  for (const std::string call :
       {"coroutine.wrap(f)()", "coroutine.resume(coroutine.create(f))", "xpcall(f, f)",
        "xpcall(error, f)", "pcall(coroutine.wrap(function() coroutine.wrap(f)() end))",
        "load(f)"}) {
    for (const std::string body : {"redis.call('abandon')", "while true do end"}) {
      Run("return #string.rep('\\4\\0\\0\\0', 1e4)");
      Run("local function f() " + body + " end " + call + " redis.log(1, 'reached')");
      EXPECT_NE(result_.stop, Stop::kNone) << call << ": " << body;
    }
  }
  EXPECT_TRUE(host_.logged.empty());
}

TEST_F(SandboxTest, TheBudgetMayEndAnywhere) {
  for (budget_ = 0; budget_ < 8000; budget_ += 7) {
    const std::string reply =
        Run("return coroutine.wrap(function() return select(2, pcall(error, 'a' .. 1)) .. "
            "loadstring('return \"b\"')() end)()");
    EXPECT_EQ(reply == "$3\r\na1b\r\n", result_.stop == Stop::kNone) << budget_ << ": " << reply;
  }
  EXPECT_EQ(result_.stop, Stop::kNone);
}

TEST_F(SandboxTest, ErrorsIncludeTheirLocation) {
  EXPECT_EQ(Run("\n\nreturn foo"),
            "-ERR user_script:3: Script attempted to access nonexistent global variable 'foo' "
            "script: sha, on @user_script:3.\r\n");
  EXPECT_EQ(Run("return redis.call('x')"),
            "-ERR no such command script: sha, on @user_script:1.\r\n");
  EXPECT_EQ(Run("return redis.pcall('x')"), "-ERR no such command\r\n");
  EXPECT_EQ(Run("error({err = 'MY error'})"), "-MY error script: sha, on @user_script:1.\r\n");
  EXPECT_EQ(Run("error({})"), "-ERR unknown error script: sha, on @user_script:1.\r\n");
}

TEST_F(SandboxTest, ConvertsReplies) {
  const auto convert = [&](const std::string& reply, int client) {
    return Run("redis.setresp(3) return redis.call('raw', '" + reply + "')", client);
  };
  EXPECT_EQ(convert("%1\\r\\n+a\\r\\n:1\\r\\n", 3), "%1\r\n+a\r\n:1\r\n");
  EXPECT_EQ(convert("%1\\r\\n$1\\r\\na\\r\\n:1\\r\\n", 2), "*2\r\n$1\r\na\r\n:1\r\n");
  EXPECT_EQ(convert("~1\\r\\n:7\\r\\n", 3), "~1\r\n:7\r\n");
  EXPECT_EQ(convert(",3.5\\r\\n", 3), ",3.5\r\n");
  EXPECT_EQ(convert("#f\\r\\n", 3), "#f\r\n");
  EXPECT_EQ(convert("#f\\r\\n", 2), ":0\r\n");
  EXPECT_EQ(convert("_\\r\\n", 2), "$-1\r\n");
  EXPECT_EQ(convert("=7\\r\\ntxt:abc\\r\\n", 3), "=7\r\ntxt:abc\r\n");
  EXPECT_EQ(convert("(123\\r\\n", 3), "(123\r\n");
  EXPECT_EQ(convert("|1\\r\\n+a\\r\\n+b\\r\\n:5\\r\\n", 3), ":5\r\n");
  EXPECT_EQ(Run("return {1, 2, nil, 4}"), "*2\r\n:1\r\n:2\r\n");
  EXPECT_EQ(Run("return 1e20"), ":-9223372036854775808\r\n");
  EXPECT_EQ(Run("return false"), "$-1\r\n");
  const std::string deep = Run("local a = {} a[1] = {a} return a");
  EXPECT_TRUE(deep.ends_with("-ERR reached lua stack limit\r\n"));
}

TEST_F(SandboxTest, TheFormatOfAVerbatimStringEndsAtNul) {
  EXPECT_EQ(Run("return {verbatim_string = {format = 'a\\0b', string = 'x'}}", 3),
            "=5\r\na  :x\r\n");
}

TEST_F(SandboxTest, LibrariesRegisterFunctions) {
  std::vector<Function> functions;
  const Program library{.id = ++id_,
                        .text =
                            "#!lua name=l\nlocal n = 0\nredis.register_function('f', "
                            "function(keys, args) n = n + 1 return {n, keys, args} end)",
                        .library = true};
  ASSERT_EQ(interpreter_.Load(library, &functions), "");
  ASSERT_EQ(functions.size(), 1U);
  for (int i = 0; i < 2; ++i) {
    std::string out;
    resp::ReplyWriter reply(&out, 2);
    const std::string_view keys[] = {"k"};
    interpreter_.Call(library,
                      {.name = "f", .keys = keys, .budget = budget_, .guards_library = false},
                      host_, reply);
    EXPECT_EQ(out, "*3\r\n:1\r\n*1\r\n$1\r\nk\r\n*0\r\n") << "n begins anew";
  }
  const std::string error =
      interpreter_.Load({.id = ++id_, .text = "#!lua name=l\nredis.call('x')", .library = true});
  EXPECT_EQ(error,
            "ERR Error registering functions: ERR user_function:2: Script attempted to access "
            "nonexistent global variable 'call'");
}

}  // namespace
}  // namespace kiwi::lua

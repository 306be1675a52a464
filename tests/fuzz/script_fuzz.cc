// Runs Lua programs. A program must give the same reply and do the same work in a new interpreter
// as in one that has run all earlier inputs, and its processor time must follow the work that it is
// charged.
//
// An input is Lua text with one statement on each line. A grammar adds and replaces lines. It takes
// the names of all globals and library members from the interpreter. lua_test.py compares its
// programs with Valkey.
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <ctime>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "base/random.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/scripting/lua/runtime.h"

// Only libFuzzer defines this function.
extern "C" [[gnu::weak]] size_t LLVMFuzzerMutate(uint8_t* data, size_t size, size_t size_max);

namespace kiwi::lua {
namespace {

constexpr std::string_view kPrologue = "local a, b, c, d = 'abc', 2, {1, 'x', {}}, {} ";
constexpr int64_t kWork = 50'000;
// Sanitizers slow down our libraries about tenfold, but not Lua's loop, which is the measure.
constexpr int64_t kSlowdownMax = 300;

class FuzzHost final : public Host {
 public:
  // "abandon" ends the script, as its first write does in a server. Other commands return their
  // arguments.
  bool Call(Args args, int resp_version, bool, std::string* bytes, int64_t*) noexcept override {
    resp::ReplyWriter reply(bytes, resp_version);
    if (args.size() == 1) {
      reply.Error("ERR wrong number of arguments");
    } else {
      reply.Array(args.size() - 1);
      for (const std::string_view arg : args.subspan(1)) reply.Bulk(arg);
    }
    return args[0] != "abandon";
  }
  std::optional<bool> MayCall(Args) override { return true; }
  void Log(int, std::string_view) override {}
  Stop Poll() override { return Stop::kNone; }
};

struct Outcome {
  std::string reply;
  CallResult result;
  int64_t processor_ns = 0;
};

int64_t ProcessorNs() {
  timespec now{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
  return now.tv_sec * 1'000'000'000 + now.tv_nsec;
}

Outcome Execute(Interpreter& interpreter, std::string_view statements) {
  static uint64_t last_id = 0;
  const std::string text = std::string(kPrologue) + std::string(statements);
  const std::string_view args[] = {"key", "10"};
  FuzzHost host;
  Outcome outcome;
  resp::ReplyWriter reply(&outcome.reply, 3);
  const int64_t start_ns = ProcessorNs();
  outcome.result =
      interpreter.Call({.id = ++last_id, .text = text, .hash_seed = 1},
                       {.name = "sha", .keys = args, .args = args, .budget = kWork}, host, reply);
  outcome.processor_ns = ProcessorNs() - start_ns;
  return outcome;
}

Interpreter& UsedInterpreter() {
  static Interpreter& interpreter = *new Interpreter;
  return interpreter;
}

// Returns the least of several measurements, because interruptions only add time.
int64_t FastestNs(std::string_view statements) {
  int64_t fastest = INT64_MAX;
  for (int i = 0; i < 3; ++i)
    fastest = std::min(fastest, Execute(UsedInterpreter(), statements).processor_ns);
  return fastest;
}

void Check(std::string_view statements) {
  Interpreter fresh;
  const Outcome first = Execute(fresh, statements);
  const Outcome second = Execute(UsedInterpreter(), statements);
  KIWI_CHECK(first.reply == second.reply && first.result.stop == second.result.stop &&
                 first.result.work == second.result.work &&
                 first.result.heap_bytes == second.result.heap_bytes,
             "the result depends on earlier scripts");
  if (LLVMFuzzerMutate == nullptr) return;  // Tests assert no times.
  static const int64_t limit_ns = kSlowdownMax * FastestNs("while true do end");
  KIWI_CHECK(second.processor_ns <= limit_ns || FastestNs(statements) <= limit_ns,
             "work escapes the budget");
}

std::vector<std::string> Split(std::string_view text, char separator) {
  std::vector<std::string> parts;
  while (!text.empty()) {
    parts.emplace_back(text.substr(0, text.find(separator)));
    text.remove_prefix(std::min(parts.back().size() + 1, text.size()));
  }
  return parts;
}

const std::vector<std::string>& Names() {
  static const std::vector<std::string> names = [] {
    const std::string reply = Execute(UsedInterpreter(), R"(
        for name, value in pairs(_G) do
          d[#d + 1] = name
          for member in pairs(type(value) == 'table' and name ~= '_G' and name ~= 'server' and value or {}) do
            d[#d + 1] = type(member) == 'string' and name .. '.' .. member or nil
          end
        end
        return {ok = table.concat(d, ' ')})")
                                  .reply;
    KIWI_CHECK(reply.starts_with('+'), "cannot list the globals");
    return Split(reply.substr(1, reply.size() - 3), ' ');
  }();
  return names;
}

// Lua has no function that lists its metamethods, but a new state interns their names.
const std::vector<std::string>& Metamethods() {
  static const std::vector<std::string> names = [] {
    Heap heap;
    heap.state().budget = kWork;
    lua_newstate(HeapState::Allocate, &heap.state());
    std::vector<std::string> found;
    for (const std::string& text : Split(heap.TakeImage(), '\0')) {
      if (text.starts_with("__")) found.push_back(text);
    }
    KIWI_CHECK(std::ranges::count(found, "__newindex") == 1, "cannot list the metamethods");
    return found;
  }();
  return names;
}

// Each rule lists its alternatives between bars. @ and a letter stand for a rule, @N for one of
// Names(), @P for its library, and @M for a metamethod.
struct Rule {
  char letter;
  std::string_view alternatives;
};
constexpr Rule kRules[] = {
    {'L',
     "@S|pcall(function(...) @S end, @E)|pcall(function() @S end)|pcall(function() @S end)|"
     "for i = 1, 1e9 do pcall(function() @S end) end|coroutine.wrap(function(...) @S end)(@A)|"
     "xpcall(function() @S end, @F)|do return @E end|"
     "for _, f in pairs(@G) do pcall(f, @V, @E) end|for _, f in pairs(@G) do pcall(f, @T) end|"
     "do local f, x, y, z = @N, @B, @B, @B for i = 1, 1e9 do pcall(f, x, y, z) end end"},
    {'G', "_G|_G|@P"},
    {'B', "@V|@V|@I|@D|@X|(@X):rep(@I)|(@X):rep(1e5)"},
    // An imitation of one of the interpreter's own objects, with one field of its metatable
    // replaced.
    {'U',
     "(function() local m, n = {}, @R for k, v in pairs(getmetatable(@G)) do "
     "n = n - 1 m[k] = n == 0 and @E or v end return setmetatable({}, m) end)()"},
    {'R', "1|2|3"},
    {'S',
     "@V = @C|@V = @C|@V, @V = @C|@V = @E|@V[@E] = @E|@V.@K = @E|for i = 1, @I do @V[i] = @E end|"
     "for k, v in @C do @V = k end|for i = 1, @I do @V = {@V, @K = @V} end|setmetatable(@V, @T)|"
     "for i = 1, @I do @V[2^52 + i * 4294967295] = @E end|"
     "@V = setmetatable(@T, @T)|@V = @V.@K|@V = (@X):rep(@I)|@V = @X .. (@X):rep(@I) .. @X"},
    {'C', "@N(@A)|@N(@A)|@N(@A)|@N(@A)|@V(@A)|redis.call(@X, @A)"},
    {'A', "|@E|@E|@E, @E|@E, @E|@E, @E, @E|@E, @E, @E, @E|unpack(@V)"},
    {'E',
     "@V|@V|@V|@V|@V|@I|@D|@X|@X|@T|@F|@N|@C|(@E @O @E)|#@V|(-@V)|@V.@K|nil|true|getmetatable(@E)"},
    {'T', "{}|{@E, @E}|{@K = @E}|{@K = @E, @K = @E}|{[@E] = @E}|_G|@V|@U"},
    {'F',
     "@N|function(...) return ... end|function(x, y) @S return @E end|function() "
     "coroutine.yield(@A) end"},
    {'V', "a|b|c|d"},
    {'O', "+|-|*|/|%|^|..|==|<|<=|and|or"},
    {'I', "0|1|2|7|33|200|5000|1e5|1e6"},
    {'D', "(-1)|0.5|(0/0)|(1/0)|2^31|(-2^31)|2^53|2^63|1e308|1e-320"},
    {'K',
     "@M|@M|@M|__tostring|__metatable|err|ok|map|set|double|big_number|verbatim_string|string|"
     "format"},
    {'X', "'@W'|'@W@W'|'@W@W@W@W'|'abandon'|'count'"},
    {'W',
     R"(a| |1|\0|\n|\255|\145|\220|\27Lua|%|%s|%d|%q|%99.99f|%1|%0|%b()|%f[a]|.|.-|*|?|^|$|(|)|[|]|[^a]|)"
     R"({|}|"|:|,|\\u|1e9|null|i4|c0|s|d|>|!|return |x = |...)"}};

// Below the greatest depth, an expression is a variable, which ends the recursion.
std::string Expand(char letter, Random& random, int depth = 0) {
  constexpr int kDepthMax = 7;
  if (letter == 'N') return Names()[random.Below(Names().size())];
  if (letter == 'P') {
    const std::string name = Expand('N', random);
    return name.substr(0, name.find('.'));
  }
  if (letter == 'M') return Metamethods()[random.Below(Metamethods().size())];
  if (letter == 'E' && depth >= kDepthMax) letter = 'V';
  const std::vector<std::string> alternatives =
      Split(std::ranges::find(kRules, letter, &Rule::letter)->alternatives, '|');
  const std::string& chosen = alternatives[random.Below(alternatives.size())];
  std::string text;
  for (size_t i = 0; i < chosen.size(); ++i) {
    text += chosen[i] == '@' ? Expand(chosen[++i], random, depth + 1) : std::string(1, chosen[i]);
  }
  return text;
}

std::string Mutate(std::string_view statements, Random& random) {
  constexpr size_t kLinesMax = 12;
  std::vector<std::string> lines = Split(statements, '\n');
  while (!lines.empty() && (lines.size() >= kLinesMax || random.Below(3) == 0)) {
    lines.erase(lines.begin() + static_cast<ptrdiff_t>(random.Below(lines.size())));
  }
  lines.insert(lines.begin() + static_cast<ptrdiff_t>(random.Below(lines.size() + 1)),
               Expand('L', random) + ";");
  return fmt::format("{}", fmt::join(lines, "\n"));
}

}  // namespace
}  // namespace kiwi::lua

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  kiwi::lua::Check({reinterpret_cast<const char*>(data), size});
  return 0;
}

extern "C" size_t LLVMFuzzerCustomMutator(uint8_t* data, size_t size, size_t size_max,
                                          unsigned seed) {
  kiwi::Random random(seed);
  if (LLVMFuzzerMutate != nullptr && random.OneIn(20))
    return LLVMFuzzerMutate(data, size, size_max);
  char* const text = reinterpret_cast<char*>(data);
  return kiwi::lua::Mutate({text, size}, random).copy(text, size_max);
}

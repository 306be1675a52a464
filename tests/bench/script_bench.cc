// What a call of a script costs without its commands: the interpreter's memory is put back, the
// script runs, and its reply is written.
#include <benchmark/benchmark.h>

#include <string>
#include <string_view>

#include "commands/scripting/lua/interpreter.h"
#include "net/resp/reply_writer.h"

namespace kiwi::lua {
namespace {

class OneHost final : public Host {
 public:
  bool Call(Args, int, bool, std::string* reply, int64_t*) noexcept override {
    reply->append(":1\r\n");
    return true;
  }
  std::optional<bool> MayCall(Args) override { return true; }
  void Log(int, std::string_view) override {}
  Stop Poll() override { return Stop::kNone; }
};

void Run(benchmark::State& state, std::string_view text, bool library = false) {
  Interpreter interpreter;
  OneHost host;
  std::string out;
  resp::ReplyWriter reply(&out, 2);
  const std::string_view keys[] = {"limit:000000001234"};
  const std::string_view args[] = {"100000"};
  for (auto _ : state) {
    out.clear();
    interpreter.Call({.id = 1, .text = text, .library = library},
                     {.name = "f", .keys = keys, .args = args, .budget = Interpreter::kBudget},
                     host, reply);
  }
  state.counters["image_bytes"] = static_cast<double>(interpreter.memory_bytes());
}

void BM_Empty(benchmark::State& state) { Run(state, "return 1"); }
BENCHMARK(BM_Empty);

void BM_Limiter(benchmark::State& state) {
  Run(state,
      "local n = redis.call('INCR', KEYS[1]) "
      "if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n");
}
BENCHMARK(BM_Limiter);

void BM_LimiterAsFunction(benchmark::State& state) {
  Run(state,
      "#!lua name=l\nredis.register_function('f', function(keys, args) "
      "local n = redis.call('INCR', keys[1]) "
      "if n == 1 then redis.call('PEXPIRE', keys[1], args[1]) end return n end)",
      /*library=*/true);
}
BENCHMARK(BM_LimiterAsFunction);

void BM_Json(benchmark::State& state) { Run(state, "return cjson.encode({1, ARGV[1]})"); }
BENCHMARK(BM_Json);

}  // namespace
}  // namespace kiwi::lua

// Replaces a few functions that the Lua library calls, where no interface of Lua reaches: the operator ^,
// the conversions of numbers, weak tables, the hash of strings, and the prices of work that is no instruction. The
// linker redirects the calls (--wrap in src/CMakeLists.txt; docs/decisions/051-no-layout-in-results.md).
#pragma once

struct lua_State;

namespace kiwi::script {

// Names the interpreter that this thread runs during the life of the object, so that operators can charge it.
class RunningState {
 public:
  explicit RunningState(lua_State* L);
  ~RunningState();
  RunningState(const RunningState&) = delete;
  RunningState& operator=(const RunningState&) = delete;

 private:
  lua_State* const outer_;
};

}  // namespace kiwi::script

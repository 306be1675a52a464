#pragma once

struct lua_State;

namespace kiwi::script {

// Marks `L` as this thread's running interpreter for the scope, so that overrides.cc can charge it.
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

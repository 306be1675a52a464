// Faults, and the commands of kiwi-ctl, which run the real procedures over simulated connections.
#pragma once

#include "sim/identity/action.h"
#include "sim/identity/state.h"

namespace kiwi::identity::sim {

// Returns the state before the first action. The layout must outlive it.
State Begin(const Layout& layout, uint64_t seed);
// Performs the action, lets the servers work, and checks the invariants.
void Play(State& state, const Action& action);
// Heals the network, starts all machines, and follows their advice. All must serve after a few
// commands.
void Finish(State& state, FunctionRef<void(const Action&)> played);

}  // namespace kiwi::identity::sim

// The four states in which a node refuses clients. Errors, /health and RAFT.STATUS all begin with the state's name.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "identity/view.h"

namespace kiwi::identity {

// In order of severity. A node reports the most severe state that applies.
enum class State : uint8_t {
  kServing,
  kWaiting,  // The node lacks something that may arrive by itself.
  kBlank,    // It belongs to no group.
  kBehind,   // It or its group lacks writes that were acknowledged.
  kBarred,   // Its group has gone on without it.
};

std::string_view NameOf(State state);

// The subcommand of kiwi-ctl that ends a state which does not pass. It is data, so that the simulator can follow it.
enum class Advice : uint8_t { kNone, kCreate, kAdd, kReplace, kRecover };

struct Condition {
  State state = State::kServing;
  std::string reason;
  Advice advice = Advice::kNone;

  // Returns "STATE: reason; advice".
  std::string ToString() const;
  bool Valid() const { return state <= State::kBarred && advice <= Advice::kRecover; }
  static auto Fields(auto& c) { return std::tie(c.state, c.reason, c.advice); }
  bool operator==(const Condition&) const = default;
};

// Returns what follows from the disk of a node that is not blank. NextStep describes a blank one.
Condition ConditionOf(const NodeView& node);

}  // namespace kiwi::identity

#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "identity/view.h"

namespace kiwi::identity {

// The states in which a node refuses clients, in order of severity. A node reports the most severe
// one that applies. Errors, /health and RAFT.STATUS all begin with the state's name.
enum class State : uint8_t {
  kServing,
  kWaiting,  // The node lacks something that may arrive by itself.
  kBlank,  // The node belongs to no group.
  kBehind,  // The node or its group lacks acknowledged writes.
  kBarred,  // The group has moved on without the node.
};

std::string_view NameOf(State state);

// The kiwi-ctl subcommand that ends a lasting state. An enum, so that the simulator can follow it.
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

// Returns the condition of a node that is not blank. NextStep gives that of a blank one.
Condition ConditionOf(const NodeView& node);

}  // namespace kiwi::identity

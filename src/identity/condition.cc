#include "identity/condition.h"

#include <spdlog/fmt/fmt.h>

#include <array>

namespace kiwi::identity {

std::string_view NameOf(State state) {
  constexpr std::array<std::string_view, 5> kNames = {"serving", "waiting", "blank", "behind",
                                                      "barred"};
  return kNames[static_cast<size_t>(state)];
}

std::string Condition::ToString() const {
  constexpr std::array<std::string_view, 5> kAdvice = {
      "",
      "; run kiwi-ctl create for a new cluster, or kiwi-ctl recover for one that has lost its data",
      "; kiwi-ctl add makes it a member",
      "; kiwi-ctl replace ID, with the id that the cluster lists for its address, gives it the "
      "data",
      "; if this lasts, kiwi-ctl recover shows how to go on",
  };
  return fmt::format("{}: {}{}", NameOf(state), reason, kAdvice[static_cast<size_t>(advice)]);
}

Condition ConditionOf(const NodeView& node) {
  if (node.barred_by != 0) {
    // Only `recover` can tell whether the newer generation has begun. If so, it advises `replace`.
    return {State::kBarred,
            fmt::format("a recovery has ended generation {}, to which this disk belongs",
                        GenerationNumber(node.membership.generation)),
            Advice::kRecover};
  }
  if (node.removed) {
    return {
        State::kBarred,
        fmt::format("the cluster has removed this node, or has replaced its disk; unless kiwi-ctl "
                    "status lists {0}, run kiwi-ctl add {1} {0} at a member",
                    AddressOf(node.self).ToString(), node.membership.last_id + 1),
        Advice::kReplace};
  }
  if (node.disk == Disk::kDamaged) return {State::kBehind, node.damage, Advice::kRecover};
  if (node.diverged) {
    return {State::kBehind, "the leader lacks entries that this node has as committed",
            Advice::kRecover};
  }
  if (node.disk == Disk::kEmpty) {
    return {State::kWaiting,
            node.maybe_short
                ? "this node has lost data on its disk, and needs a leader to repair it"
                : "this node has not received its cluster's data yet",
            node.leader == raft::kNoNode ? Advice::kRecover : Advice::kNone};
  }
  return {};
}

}  // namespace kiwi::identity

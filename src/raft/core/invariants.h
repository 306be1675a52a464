// The invariants of a single node. Debug builds check them whenever the host asks for a Ready, and
// the simulator checks them after each step.
#pragma once

#include "raft/core/core.h"
#include "raft/core/types.h"

namespace kiwi::raft {

class NodeInvariants {
 public:
  // Aborts with the invariant's name. If a handler is set, calls it instead (it may throw).
  static void Check(const Core& core);
  // Returns true while the node has promised to neither vote nor campaign. A leader's lease may
  // rely on that promise.
  static bool KeepsPromise(const Core& node);
  // Returns why `holder` must not have a read lease from `leader` now, or null if it may.
  static const char* DisregardsHolder(const Core& leader, NodeId holder);
  using Handler = void (*)(const char* violated);
  static void SetHandler(Handler handler);

 private:
  static void CheckQuorumArithmetic(const Core& core);
};

}  // namespace kiwi::raft

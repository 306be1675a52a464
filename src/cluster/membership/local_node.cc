#include "cluster/membership/local_node.h"

#include "engine/engine.h"

namespace kiwi::membership {

raft::Node& LocalNode::node() const { return engine->node(); }

runtime::Runtime* LocalNode::runtime() const { return &node().runtime(); }

runtime::Deadline LocalNode::After(runtime::Duration timeout) const {
  return runtime()->After(timeout, runtime()->stopping());
}

runtime::Deadline LocalNode::Never() const { return runtime()->Never(runtime()->stopping()); }

void LocalNode::Retire() const {
  node().driver().Retire();
  if (cluster != nullptr) cluster->Disconnect();
}

}  // namespace kiwi::membership

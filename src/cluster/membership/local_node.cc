#include "cluster/membership/local_node.h"

#include "request/engine.h"

namespace kiwi::membership {

raft::Node& LocalNode::node() const { return engine->node(); }

void LocalNode::Retire() const {
  node().driver().Retire();
  if (cluster != nullptr) cluster->Disconnect();
}

}  // namespace kiwi::membership

// Connects peers::PeerCalls in memory, without a thread.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "clients/peers/peer_calls.h"

namespace kiwi::peers {

// The outgoing streams of one node.
class Wire final : public raft::ServiceWire {
 public:
  using Nodes = std::map<raft::NodeId, PeerCalls*>;

  Wire(raft::NodeId self, const Nodes* nodes) : self_(self), nodes_(*nodes) {
    nodes_.at(self)->SetWire(this);
  }
  Status Send(raft::NodeId to, raft::ServiceKind kind, std::string payload) override {
    if (busy) return {StatusCode::kBusy, "full"};
    under_way_.emplace_back([this, to, kind, payload = std::move(payload)] {
      nodes_.at(to)->OnMessage(self_, kind, payload);
    });
    if (!slow) Flush();
    return {};
  }
  size_t Unsent(raft::NodeId, raft::ServiceKind) override { return unsent; }
  void Flush() {
    for (const auto& arrive : std::exchange(under_way_, {})) arrive();
  }

  bool busy = false;
  // Messages arrive only by Flush. A node that makes calls needs this, as it sends under its lock.
  bool slow = false;
  size_t unsent = 0;

 private:
  const raft::NodeId self_;
  const Nodes& nodes_;
  std::vector<std::function<void()>> under_way_;
};

}  // namespace kiwi::peers

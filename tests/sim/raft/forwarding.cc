// Simulates the connections on which followers forward writes and leaders refuse them. Unlike
// Raft's messages, the data of one connection arrive in order, or the connection breaks and its
// dialer learns of that.
#include <algorithm>
#include <utility>

#include "sim/raft/simulation.h"

namespace kiwi::sim {

void Simulation::StartProposer(Node& node) {
  SimProposer::Parts parts{
      .core = node.raw.get(),
      .machine = &node.machine,
      .now_us = &now_,
      .random = &random_,
      .ledger = &ledger_,
      .report = &report_,
      .forward = [this, &node](
                     NodeId leader,
                     ForwardMessage message) { return Forward(node, leader, std::move(message)); },
      .refuse = [this, &node](Refusal refusal) { Refuse(node, refusal); },
      .finish = [this, &node](uint32_t value,
                              WriteResult result) { FinishWrite(node, value, result); }};
  node.proposer =
      std::make_unique<SimProposer>(static_cast<uint16_t>(node.run_id), std::move(parts));
}

void Simulation::BatchProposals(Node& node) {
  if (node.batching_stalled_until <= now_ && node.proposer->Batch()) AfterStep(node);
}

bool Simulation::Forward(Node& node, NodeId leader, ForwardMessage message) {
  if (!node.dialed.contains(leader)) {
    if (!Find(leader)->up || blocked_.contains({node.id, leader})) return false;
    node.dialed[leader] = static_cast<uint32_t>(connections_.size());
    connections_.push_back({.from = node.id, .to = leader});
  }
  const uint32_t slot = node.dialed[leader];
  Connection& connection = connections_[slot];
  if (connection.broken) return random_.OneIn(2);  // The sender may not have noticed yet.
  connection.forwards.push_back(std::move(message));
  Time delay = DrawDelay();
  if (Rare(30)) delay += random_.Below(300000);
  if (!healing_ && node.forwards_held_until > now_) delay += node.forwards_held_until - now_;
  Schedule(delay, EventKind::kForwarded, slot);
  if (profile_.fragile_connections && Rare(8)) BreakForwarding(slot);
  return true;
}

// A refusal takes the follower's current connection, which need not be the one that carried the
// write.
void Simulation::Refuse(const Node& node, const Refusal& refusal) {
  const Node& follower = *Find(refusal.origin.node);
  const auto dialed = follower.dialed.find(node.id);
  if (dialed == follower.dialed.end() || connections_[dialed->second].broken) return;
  connections_[dialed->second].refusals.push_back(refusal);
  Schedule(DrawDelay(), EventKind::kRefused, dialed->second);
}

// Returns true if the receiver can take the connection's next message now. Otherwise the message
// waits or is lost.
bool Simulation::Arrives(const Event& event, NodeId from, Node& to) {
  const bool blocked = blocked_.contains({from, to.id});
  if (blocked && random_.OneIn(2)) {
    BreakForwarding(event.slot);
    connections_[event.slot].forwards.clear();
    return false;
  }
  if (blocked || to.paused_until > now_) {
    Schedule(blocked ? random_.Below(200000) : to.paused_until - now_, event.kind, event.slot);
    return false;
  }
  CatchUp(to);
  return to.up;
}

// Each event delivers the oldest message, whichever message it was scheduled for.
void Simulation::OnForwarded(const Event& event) {
  Connection& connection = connections_[event.slot];
  Node& leader = *Find(connection.to);
  if (connection.forwards.empty() || !Arrives(event, connection.from, leader)) return;
  const ForwardMessage message = std::move(connection.forwards.front());
  connection.forwards.pop_front();
  const auto& dialed = Find(connection.from)->dialed;
  const auto present = dialed.find(leader.id);
  report_.forwards_on_old_connection += present != dialed.end() && present->second != event.slot;
  leader.proposer->OnForward(message, /*overloaded=*/Rare(15));
  if (!Rare(4)) BatchProposals(leader);
}

void Simulation::OnRefused(const Event& event) {
  Connection& connection = connections_[event.slot];
  Node& follower = *Find(connection.from);
  if (connection.refusals.empty() || !Arrives(event, connection.to, follower)) return;
  if (connection.broken) return;  // The follower has caught up with its ticks, and that broke it.
  const Refusal refusal = connection.refusals.front();
  connection.refusals.pop_front();
  follower.proposer->OnRefusal(refusal);
}

// The last forwarded messages are lost. The others still arrive, perhaps after those of the next
// connection.
void Simulation::BreakForwarding(uint32_t slot) {
  Connection& connection = connections_[slot];
  if (std::exchange(connection.broken, true)) return;
  ++report_.forwarding_broken;
  connection.forwards.resize(random_.Below(connection.forwards.size() + 1));
  connection.refusals.clear();
  Schedule(random_.Below(Rare(5) ? 100000 : 2000), EventKind::kLinkDown,
           static_cast<uint32_t>(connection.from - 1), connection.to);
}

void Simulation::OnLinkDown(Node& node, NodeId peer) {
  node.dialed.erase(peer);
  node.proposer->OnLinkDown(peer);
  BatchProposals(node);
}

void Simulation::StopProposer(Node& node) {
  node.proposer->Crash();
  node.proposer.reset();
  for (uint32_t slot = 0; slot < connections_.size(); ++slot) {
    Connection& connection = connections_[slot];
    if (connection.to == node.id) connection.forwards.clear();
    if (connection.to == node.id || connection.from == node.id) BreakForwarding(slot);
  }
  node.dialed.clear();
}

// The leader hands over and soon leads again, while forwarded writes wait in its queue or on their
// way to it.
void Simulation::Reelect(Node& leader, NodeId interim) {
  const Time interval = 20000 + random_.Below(40000);
  const Time until = now_ + 2 * interval + random_.Below(150000);
  if (random_.OneIn(2)) {
    leader.batching_stalled_until = until;
  } else {
    for (const auto& node : nodes_) node->forwards_held_until = until;
  }
  for (int i = 0; i < 3; ++i) {
    if (Node* const node = PickUp()) Write(*node, /*client=*/0, /*sequence=*/0);
  }
  Schedule(interval, EventKind::kTransfer, static_cast<uint32_t>(interim - 1));
  Schedule(2 * interval, EventKind::kTransfer, static_cast<uint32_t>(leader.id - 1));
}

void Simulation::TransferTo(NodeId target) {
  Node* const leader = PickLeader();
  if (healing_ || leader == nullptr) return;
  (void)leader->raw->TransferLeadership(target);
  AfterStep(*leader);
}

}  // namespace kiwi::sim

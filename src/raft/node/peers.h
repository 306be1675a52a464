// How a node reaches the other nodes. The server implements this with the transport.
//
// No method may block or call back into the node: they are called from any thread, also under the
// node's locks.
#pragma once

#include <string>

#include "base/status.h"
#include "raft/core/message.h"
#include "raft/core/storage.h"

namespace kiwi::raft {

struct PoisonReport;

class Peers {
 public:
  virtual ~Peers() = default;
  // Sends a Raft message, which may be lost.
  virtual void Send(const Message& message) = 0;
  // Sends the queued appends, acknowledgements and forwarded proposals now, if this thread would
  // otherwise do so later. Not called under the node's locks.
  virtual void Flush() {}
  // Sends the snapshot that this message offers, then calls Core::ReportSnapshot.
  virtual void SendSnapshot(Message message) = 0;
  // Sends proposals to the leader (forwarding.h), in order. An error means that they were not sent.
  // After a successful return, either they arrive or Proposer::OnLinkDown is called.
  virtual Status Forward(NodeId leader, std::string proposals) = 0;
  // Tells node `origin` which of its forwarded proposals were refused. The answer is lost if the
  // connection breaks.
  virtual void AnswerForward(NodeId origin, std::string answer) = 0;
  // Sets the nodes to stay connected to. Called at startup, and whenever a new membership has
  // become durable. A removed node must stay connected until its removal is durable, because after
  // a restart this node could still need its vote.
  virtual void MembersChanged(const Membership& membership) = 0;
  // Sends the leader's reading of the replicated clock (entry_clock.h) to all members.
  virtual void BroadcastTime(int64_t /*leader_us*/) {}
  // Asks a member how much of its log is written and durable. The answer goes to
  // ReplicaProgress::OnSyncedReply.
  virtual void AskSynced(NodeId /*peer*/, LogIndex /*wanted*/) {}
  // Sends a report, which may be lost. It goes to PoisonResolver::OnReport.
  virtual void SendPoisonReport(NodeId /*peer*/, const PoisonReport& /*report*/) {}
  // Returns the index after which the receiver of a snapshot will need entries, or kNoLimit if no
  // snapshot is being sent.
  virtual LogIndex WantedLogEnd() const { return kNoLimit; }
  virtual void LeaderChanged(bool /*leading*/) {}
};

}  // namespace kiwi::raft

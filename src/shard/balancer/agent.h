// The balancer's agent on each node. It measures the node's vitals. On a shard's leader it also
// carries out actions and lists the sizes of the slots, and on a blank node it says whether the
// node could be a spare.
//
// Plans are based on reports, which may be stale. So the agent checks each action against the
// shard's actual members.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/membership_view.h"
#include "commands/views/migration_view.h"
#include "shard/balancer/vitals_meter.h"
#include "shard/node/service.h"
#include "shard/plan/snapshot.h"

namespace kiwi::shard {

// Thread-safe.
class BalancerAgent {
 public:
  // The pointers must outlive the agent. The functions run on its thread, and may block.
  struct Collaborators {
    commands::MembershipView* membership = nullptr;
    commands::MigrationView* migration = nullptr;
    std::function<Vitals()> measure_machine;  // See VitalsMeter.
    std::function<identity::NodeView()> view;
  };

  // Registers the agent's methods with the bus.
  BalancerAgent(const LocalShard& local, Collaborators collaborators);

  Status Start();
  void Stop() { thread_.Stop(); }

  // These two never wait.
  Vitals vitals() const { return meter_.Read(); }
  // Returns this node's health score. While the first shard has no leader, it lacks the comparison with peers.
  int score() const KIWI_EXCLUDES(mu_);

 private:
  Result<std::string> AnswerAction(const std::string& request);
  Result<std::string> AnswerSizes(const std::string& request);
  Result<std::string> AnswerSpare(const std::string& request);
  void NoteScore(const std::string& request) KIWI_EXCLUDES(mu_);
  Status CarryOut(const Action& action);

  const LocalShard local_;
  const Collaborators parts_;
  VitalsMeter meter_;
  mutable Mutex mu_;
  // The balancer's score for this node, and its monotonic expiry. It is sent each second while it
  // is below 100.
  int told_score_ KIWI_GUARDED_BY(mu_) = 100;
  int64_t told_until_ns_ KIWI_GUARDED_BY(mu_) = 0;
  ServiceThread thread_;
};

}  // namespace kiwi::shard

// Bundles a node's agent and balancer, and passes the commands of operators to the first shard's leader.
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "commands/views/balancer_view.h"
#include "shard/balancer/agent.h"
#include "shard/balancer/balancer.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The class is thread-safe.
class BalancerService final : public commands::BalancerView {
 public:
  BalancerService(const LocalShard& local, BalancerAgent::Collaborators collaborators,
                  Balancer::Sources sources)
      : store_(*local.store),
        waiter_(*local.waiter),
        agent_(local, std::move(collaborators)),
        balancer_(local, std::move(sources)) {}

  Status Start();
  void Stop();

  // These three methods never wait.
  Vitals vitals() const { return agent_.vitals(); }
  // Returns this node's health score. While the first shard has no leader, it lacks the comparison with peers.
  int score() const { return agent_.score(); }
  // Returns how many actions of each kind have ended while this node led the first shard.
  std::vector<commands::ActionCount> action_counts() const { return balancer_.action_counts(); }

  Result<std::vector<commands::NodeHealth>> ListHealth() override;
  Result<std::vector<commands::PlanStep>> Plan() override;
  Result<std::vector<commands::PlanStep>> PlanMigrations() override;
  Result<std::vector<commands::SpareStatus>> ListSpares() override;
  Status AddSpare(const Address& address) override;
  Status RemoveSpare(const Address& address) override;

 private:
  Result<std::string> Ask(const BalancerRequest& request);

  const Store& store_;
  Waiter& waiter_;
  BalancerAgent agent_;
  Balancer balancer_;
};

}  // namespace kiwi::shard

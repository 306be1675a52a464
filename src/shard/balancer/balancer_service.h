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
  // Returns the vitals for this node's next report. It never waits.
  Vitals vitals() const { return agent_.vitals(); }

  Result<std::vector<commands::NodeHealth>> ListHealth() override;
  Result<std::vector<commands::PlanStep>> Plan() override;
  Result<std::vector<commands::PlanStep>> PlanMigrations() override;
  Result<std::vector<commands::SpareStatus>> ListSpares() override;
  Status AddSpare(const Address& address) override;
  Status RemoveSpare(const Address& address) override;
  int score() const override { return agent_.score(); }
  std::vector<commands::ActionCount> action_counts() const override {
    return balancer_.action_counts();
  }

 private:
  Result<std::string> Ask(const BalancerRequest& request);

  const Store& store_;
  Waiter& waiter_;
  BalancerAgent agent_;
  Balancer balancer_;
};

}  // namespace kiwi::shard

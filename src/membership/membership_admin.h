// Executes the RAFT commands that list and change members (commands/views/membership_view.h).
#pragma once

#include <functional>
#include <vector>

#include "commands/views/membership_view.h"
#include "membership/health_check.h"
#include "membership/joiner.h"
#include "membership/local_node.h"

namespace kiwi::membership {

// Thread-safe.
class MembershipAdmin final : public commands::MembershipView {
 public:
  // `health` must outlive the object. `request_restart` asks for a clean restart of the process.
  MembershipAdmin(const LocalNode& local, const HealthCheck* health,
                  std::function<void()> request_restart);

  commands::ClusterReport Report(bool tls) override;
  Status TransferLeader(uint64_t id) override;
  Status AddNode(uint64_t id, const commands::HostPort& raft,
                 const commands::HostPort& client) override;
  Status PromoteNode(uint64_t id, bool force) override;
  Status RemoveNode(uint64_t id, bool force) override;
  Status SetAddress(uint64_t id, const commands::HostPort& raft) override;
  Status Join(const std::vector<commands::HostPort>& contacts) override {
    return joiner_.Join(contacts);
  }
  Status AcceptLoss() override;
  Status Void(std::string_view position) override;

  Joiner& joiner() { return joiner_; }

 private:
  void DescribeMembers(const raft::NodeStatus& status, bool tls, commands::ClusterReport* report);

  const LocalNode local_;
  const HealthCheck* const health_;
  const std::function<void()> request_restart_;
  Joiner joiner_;
};

}  // namespace kiwi::membership

// Executes the RAFT commands that list and change members (commands/views/membership_view.h).
#pragma once

#include <functional>
#include <vector>

#include "commands/views/membership_view.h"
#include "membership/health_check.h"
#include "membership/identity_service.h"
#include "membership/local_node.h"

namespace kiwi::membership {

// Thread-safe.
class MembershipAdmin final : public commands::MembershipView {
 public:
  // The pointers must outlive the object. `request_restart` asks for a clean restart of the process.
  MembershipAdmin(const LocalNode& local, const HealthCheck* health, IdentityService* identity,
                  std::function<void()> request_restart);

  commands::ClusterReport Report(bool tls) override;
  Status TransferLeader(uint64_t id) override;
  Status AddNode(uint64_t id, const Address& raft, const Address& client) override;
  Status PromoteNode(uint64_t id, bool force) override;
  Status RemoveNode(uint64_t id, bool force) override;
  Status SetAddress(uint64_t id, const Address& raft) override;
  Status ReplaceNode(uint64_t id, const Address& raft) override {
    return identity_->Replace(id, raft);
  }
  Status Create(const std::vector<Address>& others) override { return identity_->Create(others); }
  Status Join(const std::vector<Address>& contacts) override { return identity_->Join(contacts); }
  Result<std::string> Call(std::string_view request) override;
  Status Void(std::string_view position) override;

 private:
  void DescribeMembers(const raft::NodeStatus& status, bool tls, commands::ClusterReport* report);

  const LocalNode local_;
  const HealthCheck* const health_;
  IdentityService* const identity_;
  const std::function<void()> request_restart_;
};

}  // namespace kiwi::membership

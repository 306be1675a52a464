// The cluster as the RAFT commands see it (commands/views/membership_view.h).
#pragma once

#include <functional>
#include <vector>

#include "commands/views/membership_view.h"
#include "membership/joining.h"
#include "membership/own_node.h"

namespace kiwi::membership {

// Thread-safe.
class MembershipAdmin final : public commands::MembershipView {
 public:
  // All outlive it. request_restart: as Joining's.
  MembershipAdmin(const OwnNode& own, std::function<void()> request_restart);

  commands::ClusterReport Report() override;
  Status TransferLeader(uint64_t id) override;
  Status AddNode(uint64_t id, const commands::HostPort& raft,
                 const commands::HostPort& client) override;
  Status PromoteNode(uint64_t id, bool force) override;
  Status RemoveNode(uint64_t id, bool force) override;
  Status SetAddress(uint64_t id, const commands::HostPort& raft) override;
  Status Join(const std::vector<commands::HostPort>& contacts) override {
    return joining_.Join(contacts);
  }
  Status AcceptLoss() override;

  Joining& joining() { return joining_; }

 private:
  void DescribeMembers(const raft::NodeStatus& status, commands::ClusterReport* report);

  const OwnNode own_;
  Joining joining_;
};

}  // namespace kiwi::membership

// Logs all changes of the directory, or of this shard's copy, one after the other. On the first shard's
// leader it also carries out the requests of operators.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <tuple>
#include <variant>

#include "base/status.h"
#include "commands/views/cluster_view.h"
#include "shard/core/directory.h"
#include "shard/core/directory_change.h"
#include "shard/directory/candidate.h"
#include "shard/directory/reporter.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// Adds the cluster of the node at `address`. The reply is the number of the new shard.
struct AddShard {
  Address address;

  static auto Fields(auto& r) { return std::tie(r.address); }
};

// With `force`, all other shards must confirm the removal instead of this one, which may be dead.
struct RemoveShard {
  ShardId shard = kNoShard;
  bool force = false;

  static auto Fields(auto& r) { return std::tie(r.shard, r.force); }
};

// The request of Method::kAdminister. The order is part of the wire format.
using AdminRequest = std::variant<AddShard, RemoveShard, DrainShard, SwitchBalancer>;

// The class is thread-safe.
class Keeper {
 public:
  // The pointers must outlive the keeper.
  Keeper(const LocalShard& local, commands::ClusterView* cluster, Reporter* reporter,
         std::function<bool()> accepts_invitations);

  Status Start();
  void Stop() { thread_.Stop(); }
  // Makes the keeper log the reporter's changes soon.
  void Wake() { thread_.Wake(); }

  ShardInfo OwnShard() const;

 private:
  void LogReportedChanges();

  // These answer other nodes.
  void OnInvitation(const std::string& request, const Bus::Reply& reply);
  Candidate DescribeCandidate() const;
  Result<std::string> Join(const Invitation& invitation);
  Result<std::string> Forget(const std::string& request);
  Result<std::string> Administer(const std::string& request);

  // These run on the first shard's leader.
  Result<std::string> Serve(const AddShard& request);
  Result<std::string> Serve(const RemoveShard& request);
  Result<std::string> Serve(const DirectoryChange& change);
  Status CheckReplaceable(const ShardInfo& shard, const Directory& directory) const;
  Status AskToForget(ShardId asked, const ForgetShard& change);

  const LocalShard local_;
  commands::ClusterView& cluster_;
  Waiter& waiter_;
  Reporter& reporter_;
  const std::function<bool()> accepts_invitations_;
  ServiceThread thread_;
};

}  // namespace kiwi::shard

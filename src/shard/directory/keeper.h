// Logs all changes of the directory, or of this shard's copy, one after the other. On the first shard's
// leader it also carries out the requests of operators.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <tuple>

#include "base/status.h"
#include "commands/views/cluster_view.h"
#include "shard/core/directory.h"
#include "shard/core/directory_change.h"
#include "shard/directory/candidate.h"
#include "shard/directory/reporter.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// The request of Method::kAdminister. The reply is the number of the shard.
struct AdminRequest {
  enum class Kind : uint8_t { kAdd = 1, kDrain = 2, kRemove = 3, kBalance = 4 };

  Kind kind = Kind::kAdd;
  ShardId shard = kNoShard;
  bool on = false;  // For kRemove it means FORCE.
  Address address = {};

  static auto Fields(auto& r) { return std::tie(r.kind, r.shard, r.on, r.address); }
};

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
  void Enqueue(std::function<Result<std::string>()> work, const Bus::Reply& reply);
  void OnInvitation(const std::string& request, const Bus::Reply& reply);
  Candidate DescribeCandidate() const;
  Result<std::string> Join(const Invitation& invitation);
  Result<std::string> Forget(const std::string& request);
  Result<std::string> Administer(const std::string& request);

  // These run on the first shard's leader.
  Result<ShardId> Add(const Address& address);
  Status CheckReplaceable(const ShardInfo& shard, const Directory& directory) const;
  Status Remove(ShardId id, bool force);
  Status AskToForget(ShardId asked, const DirectoryChange& change);

  const LocalShard local_;
  commands::ClusterView& cluster_;
  Waiter& waiter_;
  Reporter& reporter_;
  const std::function<bool()> accepts_invitations_;
  ServiceThread thread_;
};

}  // namespace kiwi::shard

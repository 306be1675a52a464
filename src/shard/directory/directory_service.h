// Keeps this node's knowledge of the shards up to date, and serves the SHARD command (README.md).
#pragma once

#include <span>
#include <string>

#include "base/status.h"
#include "commands/views/cluster_view.h"
#include "commands/views/shards_view.h"
#include "shard/core/directory_change.h"
#include "shard/directory/reporter.h"
#include "shard/node/service.h"

namespace kiwi::shard {

// Thread-safe.
class DirectoryService final : public commands::ShardsView {
 public:
  // Create the service before the server starts. `cluster` must outlive it.
  DirectoryService(const LocalShard& local, commands::ClusterView* cluster);

  // Starts answering operators. The reporter is started once there is a directory.
  Status Start();
  void Stop();

  // The balancer adds vitals to the reports, and reads the reports, through this object.
  Reporter& reporter() { return reporter_; }

  commands::KnownShards Describe() override;
  Result<ShardId> Order(const commands::ShardOrder& order) override;

 private:
  void LogReportedChanges();

  // Handlers for requests of other nodes.
  Result<std::string> Forget(const std::string& request);
  Result<std::string> Administer(const std::string& request);

  // These run on the first shard's leader.
  Result<ShardId> Serve(const commands::AddShard& order, const Actor& actor);
  Result<ShardId> Serve(const commands::RemoveShard& order, const Actor& actor);
  Result<ShardId> Serve(const ListSpare& order, const Actor& actor);
  Result<ShardId> Serve(const DirectoryChange& change, const Actor& actor);
  // Creates the directory unless it exists. With `grows`, also checks that the members' options
  // allow a second shard.
  Status Prepare(bool grows, const Actor& actor);
  Result<raft::Membership> Found(std::span<const identity::Surveyed> nodes, const Actor& actor);
  Status AskToForget(ShardId asked, const ForgetShard& change);

  const LocalShard local_;
  Reporter reporter_;
  ServiceThread thread_;  // Serialises the changes of the directory.
};

}  // namespace kiwi::shard

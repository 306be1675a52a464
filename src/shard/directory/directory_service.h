// Keeps this node's knowledge of the shards up to date, and serves the SHARD command (README.md).
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "commands/views/cluster_view.h"
#include "commands/views/shards_view.h"
#include "keyspace/keyspace.h"
#include "shard/core/directory_change.h"
#include "shard/core/report.h"
#include "shard/node/local_shard.h"

namespace kiwi::shard {

// Runs this node's ReportExchange: collects the node's facts, sends and receives the reports, and
// tells the router who leads. Thread-safe.
class Reporter {
 public:
  // `cluster` must outlive the reporter. `on_changes` is called on the reporter's thread when TakeChanges has
  // something to return.
  Reporter(const LocalShard& local, commands::ClusterView* cluster,
           std::function<void()> on_changes);

  // Sets the source of the vitals in this node's reports. `vitals` runs about twice a second on the
  // reporter's thread, and must not block. Call before Start.
  void SetVitals(std::function<Vitals()> vitals) { vitals_ = std::move(vitals); }
  Status Start();
  void Stop() { thread_.Stop(); }

  // Returns a summary for each shard of the directory, in its order.
  std::vector<ShardSummary> Summaries(const Directory& directory) const KIWI_EXCLUDES(mu_);
  // Returns the last report of each listed node, this one included, that has reported in this leader's term.
  // A new leader of the first shard has all of them after a few periods. A follower has none.
  std::vector<ReceivedReport> Reports() const KIWI_EXCLUDES(mu_);
  // Returns the time since the first shard's leader last answered a report, or else since the first
  // report. Nearly 0 on that leader itself.
  int64_t FirstShardSilenceMs() const KIWI_EXCLUDES(mu_);
  std::vector<DirectoryChange> TakeChanges() KIWI_EXCLUDES(mu_);

 private:
  void Tick() KIWI_EXCLUDES(mu_);
  void RefreshOwn(std::shared_ptr<const ShardState> state) KIWI_EXCLUDES(mu_);
  uint64_t CountKeys();
  void UpdateRouter(const Directory& directory) KIWI_EXCLUDES(mu_);
  void Announce(const Report& report, const Directory& directory);
  void Send(const ReportExchange::Outgoing& outgoing) KIWI_EXCLUDES(mu_);
  Result<std::string> OnReport(const std::string& request) KIWI_EXCLUDES(mu_);
  Result<std::string> OnAnnouncement(const std::string& request) KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  commands::ClusterView& cluster_;
  const std::function<void()> on_changes_;
  std::function<Vitals()> vitals_;

  // Reporter's thread only.
  std::shared_ptr<const ShardState> reported_;  // as last given to the exchange
  std::shared_ptr<const ShardState> synced_;    // last state whose directory a majority has synced
  uint64_t reported_leader_ = 0;
  bool reported_serves_ = false;
  int64_t refreshed_ms_ = 0;
  std::array<uint64_t, keyspace::kStripeCount> stripe_keys_{};

  mutable Mutex mu_;
  ReportExchange exchange_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> first_shard_heard_ms_ KIWI_GUARDED_BY(mu_);
  ServiceThread thread_;
};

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

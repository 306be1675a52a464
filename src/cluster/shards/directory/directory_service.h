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
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/membership/roster.h"
#include "cluster/shards/core/directory_change.h"
#include "cluster/shards/core/report.h"
#include "cluster/shards/core/slots.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/node/local_shard.h"
#include "keyspace/keyspace.h"

namespace kiwi::shards {

// Runs this node's ReportExchange: builds the node's own report, sends and receives reports, and
// tells the Router who leads each shard. Thread-safe.
class Reporter {
 public:
  // Sets the node's leader callback, so the node must not be open yet. `roster` must outlive the
  // reporter. `on_changes` is called on its thread when TakeChanges has something to return.
  Reporter(const LocalShard& local, const membership::Roster* roster,
           std::function<void()> on_changes);

  // Sets the source of the vitals in this node's reports. `vitals` runs about twice a second on the
  // reporter's thread, and must not block. Call before Start.
  void SetVitals(std::function<Vitals()> vitals) { vitals_ = std::move(vitals); }
  Status Start();

  // Returns a summary for each shard, in directory order.
  std::vector<ShardSummary> Summaries(const Directory& directory) const KIWI_EXCLUDES(mu_);
  // Returns the latest report from each node in the directory, including this one. Omits nodes that
  // have not reported during this leader's term; a new leader of shard 1 has all reports after a
  // few seconds. On a follower the list is empty.
  std::vector<ReceivedReport> Reports() const KIWI_EXCLUDES(mu_);
  // Returns the time since the leader of shard 1 last answered a report. If it has never answered,
  // returns the time since this node's first report. The result is nearly 0 on the leader of shard
  // 1 itself.
  int64_t FirstShardSilenceMs() const KIWI_EXCLUDES(mu_);
  std::vector<DirectoryChange> TakeChanges() KIWI_EXCLUDES(mu_);

 private:
  void Tick() KIWI_EXCLUDES(mu_);
  void RefreshOwn(std::shared_ptr<const ShardState> state) KIWI_EXCLUDES(mu_);
  uint64_t CountKeys();
  void UpdateRouter(const Directory& directory) KIWI_EXCLUDES(mu_);
  void Announce(const Report& report, const Directory& directory);
  void Send(const ReportExchange::Outgoing& outgoing) KIWI_EXCLUDES(mu_);
  Result<ReportReply> OnReport(Report report) KIWI_EXCLUDES(mu_);
  void OnAnnouncement(const Report& report) KIWI_EXCLUDES(mu_);

  const LocalShard local_;
  const membership::Roster& roster_;
  const std::function<void()> on_changes_;
  std::function<Vitals()> vitals_;

  // Reporter's thread only.
  std::shared_ptr<const ShardState> reported_;  // The state last passed to exchange_.
  // The latest state whose directory is known to be synced on a majority.
  std::shared_ptr<const ShardState> synced_;
  uint64_t reported_leader_ = 0;
  bool reported_serves_ = false;
  int64_t refreshed_ms_ = 0;
  std::array<uint64_t, keyspace::kStripeCount> stripe_keys_{};

  mutable Mutex mu_;
  ReportExchange exchange_ KIWI_GUARDED_BY(mu_);
  std::optional<int64_t> first_shard_heard_ms_ KIWI_GUARDED_BY(mu_);
  runtime::Service thread_{"kiwi-report", local_.runtime(), runtime::Phase::kBeforeDrain};
};

// One node's view of the shards.
struct KnownShards {
  std::shared_ptr<const ShardState> state;  // Never null.
  // One summary for each shard of state->directory, in the same order.
  std::vector<ShardSummary> summaries;
  uint64_t cluster_id = 0;
};

// Bootstraps a new shard, which has no slots yet, on the uninitialized nodes at these Raft
// addresses.
struct AddShard {
  std::vector<Address> addresses;

  static auto Fields(auto& o) { return std::tie(o.addresses); }
};

// Removes a shard that has no slots. Normally the shard itself must confirm that it has no slots.
// With `force`, all other shards must confirm this instead.
struct RemoveShard {
  ShardId shard = kNoShard;
  bool force = false;

  static auto Fields(auto& o) { return std::tie(o.shard, o.force); }
};

// An operator's request to change the directory. The order of the alternatives is part of the wire
// format. AddShard, SwitchBalancer and ListSpare create the directory if there is none.
using ShardOrder =
    std::variant<AddShard, RemoveShard, DrainShard, SwitchBalancer, ListSpare, UnlistSpare>;

// Thread-safe.
class DirectoryService {
 public:
  // Create the service before the server starts. `roster` must outlive it.
  DirectoryService(const LocalShard& local, const membership::Roster* roster);

  // Starts answering operators. The reporter is started once there is a directory.
  Status Start();

  // The balancer uses the reporter to add vitals to outgoing reports and to read incoming ones.
  Reporter& reporter() { return reporter_; }

  // Returns this node's view of all shards. Never waits.
  KnownShards Describe();
  // Sends `order` to the leader of shard 1 on behalf of the client that this thread is serving, and
  // waits for the result. Must not be called on a net loop. For AddShard, returns the new shard's
  // id. After kBusy, the order may have taken effect and should be repeated; other errors are
  // final.
  Result<ShardId> Order(const ShardOrder& order);

 private:
  void LogReportedChanges();

  // These methods run on the leader of shard 1.
  Result<ShardId> Administer(const ShardOrder& order, const Actor& actor);
  Result<ShardId> Serve(const AddShard& order, const Actor& actor);
  Result<ShardId> Serve(const RemoveShard& order, const Actor& actor);
  Result<ShardId> Serve(const ListSpare& order, const Actor& actor);
  Result<ShardId> Serve(const DirectoryChange& change, const Actor& actor);
  // Creates the directory unless it exists. If `grows` is true, also checks that the members'
  // options allow a second shard.
  Status Prepare(bool grows, const Actor& actor);
  Result<raft::Membership> Bootstrap(std::span<const identity::Surveyed> nodes, const Actor& actor);
  Status AskToForget(ShardId asked, const ForgetShard& change);

  const LocalShard local_;
  Reporter reporter_;
  runtime::Service thread_{"kiwi-directory", local_.runtime(),
                           runtime::Phase::kBeforeDrain};  // Serialises directory changes.
};

}  // namespace kiwi::shards

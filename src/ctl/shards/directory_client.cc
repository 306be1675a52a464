#include "ctl/shards/directory_client.h"

#include <algorithm>
#include <chrono>
#include <cstdint>
#include <thread>
#include <utility>

namespace kiwi::ctl {
namespace {

constexpr int64_t kPollMinMs = 20;
constexpr int64_t kPollMaxMs = 500;

}  // namespace

DirectoryClient::DirectoryClient(ClusterClientOptions options, Clock* clock,
                                 std::function<bool()> interrupted)
    : options_(std::move(options)), clock_(clock), interrupted_(std::move(interrupted)) {}

Result<Value> DirectoryClient::Tell(const std::vector<std::string>& command) {
  if (!located_) {
    KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(options_, clock_));
    FollowFirstShard(topology);
  }
  Result<Value> reply = Repeat(options_, command);
  if (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument) return reply;
  return reply.status().WithContext("the first shard");
}

Result<Value> DirectoryClient::Tell(const Shard& shard, const std::vector<std::string>& command) {
  Result<Value> reply = Repeat(OptionsFor(shard, options_), command);
  if (!reply.ok()) return reply.status().WithContext(shard.Label());
  return reply;
}

Result<Topology> DirectoryClient::Read() {
  KIWI_ASSIGN_OR_RETURN(const Value reply, Tell({"SHARD", "STATUS"}));
  KIWI_ASSIGN_OR_RETURN(Topology topology, ParseTopology(reply, options_.connect.tls != nullptr));
  FollowFirstShard(topology);
  return topology;
}

Result<shard::ShardId> DirectoryClient::AddShard(std::vector<std::string> nodes) {
  nodes.insert(nodes.begin(), {"SHARD", "ADD"});
  KIWI_ASSIGN_OR_RETURN(const Value reply, Tell(nodes));
  return static_cast<shard::ShardId>(reply.number());
}

Result<Topology> DirectoryClient::Await(FunctionRef<bool(const Topology&)> reached) {
  int64_t all_up_ns = clock_->MonotonicNs();
  for (int64_t pause_ms = kPollMinMs;; pause_ms = std::min(pause_ms * 3 / 2, kPollMaxMs)) {
    KIWI_ASSIGN_OR_RETURN(Topology topology, Read());
    if (reached(topology)) return topology;
    const auto down = std::ranges::find(topology.shards, false, &Shard::ok);
    if (down == topology.shards.end()) {
      all_up_ns = clock_->MonotonicNs();
    } else if (clock_->MonotonicNs() - all_up_ns > options_.timeout_ms * 1'000'000) {
      return Status(StatusCode::kUnavailable, down->Label() + " is down; see kiwi-ctl status");
    }
    KIWI_RETURN_IF_ERROR(Pause(pause_ms));
  }
}

Result<Value> DirectoryClient::Repeat(const ClusterClientOptions& cluster,
                                      const std::vector<std::string>& command) {
  const int64_t deadline_ns = clock_->MonotonicNs() + cluster.timeout_ms * 1'000'000;
  while (true) {
    Result<Value> reply = ClusterClient(cluster, clock_).TellLeader(command);
    const bool unknown = reply.ok() ? reply->error && reply->text.starts_with("UNKNOWN")
                                    : reply.status().code() == StatusCode::kAborted;
    if (!unknown || clock_->MonotonicNs() > deadline_ns) {
      if (reply.ok() && reply->error) return Status(StatusCode::kInvalidArgument, reply->text);
      if (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument) return reply;
      return Status(StatusCode::kUnavailable, std::string(reply.status().message()));
    }
    KIWI_RETURN_IF_ERROR(Pause(kPollMaxMs));
  }
}

// A cluster without shards is about to become the first shard, so its nodes stay.
void DirectoryClient::FollowFirstShard(const Topology& topology) {
  located_ = true;
  if (const Shard* first = topology.Find(shard::kFirstShard)) {
    options_ = OptionsFor(*first, options_);
  }
}

Status DirectoryClient::Pause(int64_t pause_ms) const {
  if (interrupted_ && interrupted_()) return {StatusCode::kAborted, "interrupted"};
  std::this_thread::sleep_for(std::chrono::milliseconds(pause_ms));
  return {};
}

}  // namespace kiwi::ctl

#include "ctl/shards/reconnect.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <map>
#include <optional>
#include <span>
#include <utility>

#include "base/random.h"
#include "ctl/shards/shard_dump.h"
#include "shard/core/codec.h"
#include "shard/core/reconnect.h"

namespace kiwi::ctl {
namespace {

using shard::ShardName;

// Returns true if the shard was removed or forgotten after `state` was current.
bool WasGivenUp(const shard::ShardState& state, std::span<const shard::ShardState> all) {
  return std::ranges::any_of(all, [&state](const shard::ShardState& other) {
    return other.directory.version > state.directory.version &&
           other.directory.Find(state.id) == nullptr;
  });
}

// Returns a line if the shard would delete keys that no migration has copied. A restored shard normally has slots
// that have migrated since. But the slots of a shard that was given up have begun anew, and a shard that still
// serves loses slots only to the backup of another history.
std::string DescribeDiscard(const shard::ShardState& present,
                            std::span<const shard::ShardState> states,
                            const shard::SlotMap& owners) {
  const shard::ShardState state = Undetached(present);
  const shard::SlotSet slots = state.owned - state.Frozen() - owners.SlotsOf(state.id);
  const bool given_up = WasGivenUp(state, states);
  if (slots.empty() || (present.detached() && !given_up)) return {};
  return fmt::format("{} {}, and loses its keys of the slots {}\n", ShardName(state.id),
                     given_up ? "was given up" : "has served another history", slots.ToString());
}

class Reconnector {
 public:
  Reconnector(const ReconnectOptions& options, Clock* clock) : options_(options), clock_(clock) {}

  Status Run() {
    KIWI_RETURN_IF_ERROR(AddNamed(options_.cluster));
    for (const std::string& text : options_.others) {
      KIWI_ASSIGN_OR_RETURN(const Address address, ParseAddress(text));
      ClusterClientOptions named = options_.cluster;
      named.nodes = {address};
      KIWI_RETURN_IF_ERROR(AddNamed(named));
    }
    KIWI_RETURN_IF_ERROR(AddKnown());
    KIWI_RETURN_IF_ERROR(CheckLosses().status());
    return Change().WithContext(
        "the shards are cut off from each other until you repeat this command");
  }

 private:
  struct Member {
    ClusterClientOptions access;
    shard::ShardDump dump;
  };

  static uint64_t OriginOf(const shard::ShardDump& dump) {
    return Undetached(dump.state).directory.Origin();
  }

  // A removed shard refuses to be reconnected, because it has outdated users.
  static bool WasRemoved(const shard::ShardDump& dump) {
    return Undetached(dump.state).directory.Find(dump.state.id) == nullptr;
  }

  Status AddNamed(const ClusterClientOptions& access) {
    const std::string address = access.nodes.front().ToString();
    Result<shard::ShardDump> dump = DumpShard(access, clock_);
    KIWI_RETURN_IF_ERROR(dump.status().WithContext(address));
    if (WasRemoved(*dump))
      return {StatusCode::kInvalidArgument, address + " belongs to a removed shard"};
    if (!members_.empty() && OriginOf(*dump) != OriginOf(members_.begin()->second.dump)) {
      return {StatusCode::kInvalidArgument, address + " is a shard of another cluster"};
    }
    const auto [member, is_new] = members_.try_emplace(dump->state.id, Member{access, *dump});
    if (is_new || member->second.dump.self.cluster_id == dump->self.cluster_id) return {};
    return {StatusCode::kInvalidArgument,
            ShardName(dump->state.id) + " is named twice, also as " + address};
  }

  // Returns the shard if it still runs where a directory lists it. Busy nodes and nodes without a leader are an
  // error, because they may serve their slots again later.
  Result<std::optional<Member>> Probe(const shard::ShardInfo& listed) const {
    Status doubt;
    for (const shard::NodeInfo& node : listed.nodes) {
      Result<std::optional<Member>> found = ProbeNode(listed, node);
      if (found.ok() && found->has_value()) return found;
      if (!found.ok()) doubt = found.status();
    }
    if (doubt.ok()) return std::optional<Member>();
    return doubt.WithContext(ShardName(listed.id) +
                             (doubt.code() == StatusCode::kNotLeader
                                  ? " still runs without a leader; recover it, or stop its nodes"
                                  : " may still run; try again later, or stop its nodes"));
  }

  // Returns nothing if the node accepts no connection, or if its cluster is not that shard.
  Result<std::optional<Member>> ProbeNode(const shard::ShardInfo& listed,
                                          const shard::NodeInfo& node) const {
    constexpr int64_t kProbeMs = 3000;
    ClusterClientOptions access = options_.cluster;
    access.nodes = {{node.client_host, node.ClientPort(access.connect.tls != nullptr)}};
    // This uses neither TLS nor a login, which a running node might refuse.
    if (!Client::Connect(access.nodes.front(), {}, kProbeMs).ok()) return std::optional<Member>();
    ClusterClientOptions brief = access;
    brief.timeout_ms = std::min(access.timeout_ms, kProbeMs);
    Result<shard::ShardDump> dump = DumpShard(brief, clock_);
    if (dump.status().code() == StatusCode::kNotFound) return std::optional<Member>();
    KIWI_RETURN_IF_ERROR(dump.status());
    // An interrupted reconnection may have made it the first shard.
    const bool same = (dump->state.id == listed.id || dump->self.cluster_id == listed.cluster_id) &&
                      OriginOf(*dump) == OriginOf(members_.begin()->second.dump) &&
                      !WasRemoved(*dump);
    return same ? std::optional(Member{access, *std::move(dump)}) : std::nullopt;
  }

  // Adds the shards that serving ones know, which may in turn know more. The addresses in a detached shard's former
  // directory are not used, because they may belong to the cluster whose backup was restored.
  Status AddKnown() {
    std::optional<uint64_t> searched_version;
    while (true) {
      shard::Directory newest;
      for (const auto& [id, member] : members_) {
        const shard::ShardState& state = member.dump.state;
        if (!state.detached() && state.directory.version >= newest.version)
          newest = state.directory;
      }
      if (std::exchange(searched_version, newest.version) == newest.version) return {};
      for (const shard::ShardInfo& listed : newest.shards) KIWI_RETURN_IF_ERROR(AddListed(listed));
    }
  }

  Status AddListed(const shard::ShardInfo& listed) {
    const auto is_member = [this](shard::ShardId id, uint64_t cluster_id) {
      const auto member = members_.find(id);
      return member != members_.end() && member->second.dump.self.cluster_id == cluster_id;
    };
    if (is_member(listed.id, listed.cluster_id)) return {};
    KIWI_ASSIGN_OR_RETURN(const std::optional<Member> found, Probe(listed));
    if (!found) return {};
    const shard::ShardId id = found->dump.state.id;
    if (is_member(id, found->dump.self.cluster_id) || members_.try_emplace(id, *found).second)
      return {};
    return {StatusCode::kInvalidArgument,
            fmt::format("the former {} still runs at {}; stop it before you replace it",
                        ShardName(id), found->access.nodes.front().ToString())};
  }

  // Returns a line for each loss, or an error if the operator has not accepted it.
  Result<std::string> CheckLosses() const {
    std::vector<shard::ShardState> states;
    states.reserve(members_.size());
    for (const auto& [id, member] : members_) states.push_back(Undetached(member.dump.state));
    std::string lines;
    for (const shard::ShardId id : MissingShards(states)) lines += ShardName(id) + " is missing\n";
    if (!lines.empty() && !options_.forget_missing) {
      return Status(StatusCode::kInvalidArgument,
                    lines + "name a node of each shard, or give these up with --forget-missing");
    }
    const shard::SlotSurvey survey = SurveySlots(states);
    if (!survey.lost.empty()) {
      lines += "no shard has the keys of the slots " + survey.lost.ToString() + "\n";
    }
    if (!survey.outdated.empty()) {
      lines += "the slots " + survey.outdated.ToString() + " lack the writes since they migrated\n";
    }
    std::string discards;
    for (const auto& [id, member] : members_)
      discards += DescribeDiscard(member.dump.state, states, survey.slots);
    lines += discards;
    if ((survey.whole() && discards.empty()) || options_.accept_loss) return lines;
    return Status(StatusCode::kInvalidArgument,
                  lines + (survey.whole() ? "save these keys" : "restore newer data") +
                      ", or go on with --accept-loss");
  }

  Status Tell(const Member& member, const char* subcommand, const std::string& argument) const {
    const Result<Value> reply =
        ClusterClient(member.access, clock_).TellLeader({"SHARD", subcommand, argument});
    const Status status =
        reply.ok() && reply->error ? Status(StatusCode::kUnavailable, reply->text) : reply.status();
    return status.WithContext(ShardName(member.dump.state.id));
  }

  Status Change() {
    std::map<shard::ShardId, uint64_t> isolated_as;
    for (const auto& [id, member] : members_) {
      isolated_as[id] = shard::DeploymentIdFrom(EntropySeed());
      KIWI_RETURN_IF_ERROR(Tell(member, "ISOLATE", std::to_string(isolated_as[id])));
    }
    std::vector<shard::ShardDump> dumps;
    for (auto& [id, member] : members_) {
      KIWI_ASSIGN_OR_RETURN(member.dump, DumpShard(member.access, clock_));
      if (member.dump.state.directory.deployment != isolated_as[id]) {
        return {StatusCode::kBusy, ShardName(id) + " has changed meanwhile"};
      }
      dumps.push_back(member.dump);
    }
    KIWI_ASSIGN_OR_RETURN(const std::string losses, CheckLosses());
    fmt::print("{}", losses);
    const std::vector<shard::Reconnection> plans =
        PlanReconnection(dumps, shard::DeploymentIdFrom(EntropySeed()));
    auto plan = plans.begin();
    for (const auto& [id, member] : members_) {
      KIWI_RETURN_IF_ERROR(Tell(member, "RECONNECT", Encode(*plan)));
      const shard::SlotSet slots = plan->directory.slots.SlotsOf(plan->id);
      fmt::print("{}{} serves {}\n", ShardName(id), plan->id == id ? "" : " is now shard 1, and",
                 slots.empty() ? "no slots" : "the slots " + slots.ToString());
      ++plan;
    }
    return {};
  }

  const ReconnectOptions& options_;
  Clock* const clock_;
  std::map<shard::ShardId, Member> members_;
};

}  // namespace

Status ReconnectShards(const ReconnectOptions& options, Clock* clock) {
  return Reconnector(options, clock).Run();
}

}  // namespace kiwi::ctl

// Connects the membership services, and reports statistics on this node's identity, the members,
// and the peer links.
#include "cluster/membership/services.h"

#include <map>
#include <span>

#include "request/request_path.h"

namespace kiwi::membership {
namespace {

void AddMemberStats(const raft::Membership& membership, identity::State own_state,
                    const metrics::Rows& rows) {
  using identity::State;
  rows.Gauges(
      {"kiwi_node_state",
       "1 for the node's state: serving, uninitialized, waiting, needs-recovery or fenced."},
      [&](metrics::Samples& samples) {
        for (const State state : {State::kServing, State::kWaiting, State::kUninitialized,
                                  State::kNeedsRecovery, State::kFenced}) {
          samples.Add({{"state", identity::NameOf(state)}}, state == own_state);
        }
      });
  rows.With("cluster_id", std::to_string(membership.cluster_id))
      .With("shard", membership.shard)
      .Gauge({"kiwi_raft_generation",
              "Generation of the node's cluster, which each recovery increments; 0 on an "
              "uninitialized node."},
             identity::GenerationNumber(membership.generation));
  rows.Gauges({"kiwi_raft_member",
               "Always 1 for each member that this node knows: a voter or a learner, with its Raft "
               "address."},
              [&](metrics::Samples& samples) {
                // During a membership change a member may be in several lists. The last role
                // assigned wins.
                std::map<raft::NodeId, std::string_view> roles;
                for (const raft::NodeId id : membership.learners) roles[id] = "learner";
                for (const raft::NodeId id : membership.voters_outgoing) roles[id] = "voter";
                for (const raft::NodeId id : membership.voters) roles[id] = "voter";
                for (const auto& [id, role] : roles) {
                  const raft::Member* const member = membership.Find(id);
                  const bool listens = member != nullptr && member->raft_port != 0;
                  const std::string address =
                      listens ? member->raft_host + ":" + std::to_string(member->raft_port) : "";
                  samples.Add(
                      {{"member", std::to_string(id)}, {"role", role}, {"address", address}}, 1);
                }
              });
}

void AddPeerStats(uint64_t match, const PeerLag& lag, const metrics::Rows& rows) {
  rows.If(lag.entries >= 0)
      .Gauge({"kiwi_raft_peer_lag_entries", "Entries that a peer still lacks; on the leader."},
             lag.entries);
  rows.Gauge({"kiwi_raft_peer_lag_seconds",
              "Age of the oldest entry that a peer still lacks; on the leader.", metrics::kFromMs},
             lag.ms);
  rows.Gauge({"kiwi_raft_peer_match_index",
              "Index of the last entry that a peer is known to have; on the leader."},
             match);
}

void AddLinkErrors(std::span<const uint64_t> counts, metrics::Samples& samples) {
  for (size_t i = 0; i < counts.size(); ++i) {
    samples.Add({{"error", raft::LinkErrorName(static_cast<raft::LinkError>(i))}}, counts[i]);
  }
}

void AddLinkStats(const raft::PeerLinkStats& link, const metrics::Rows& rows) {
  rows.Gauge({"kiwi_raft_link_up", "1 while the connection for Raft messages is up."},
             link.connected);
  rows.If(link.rtt_us >= 0)
      .Gauge({"kiwi_raft_link_rtt_seconds", "Round-trip time of the last ping.", metrics::kFromUs},
             link.rtt_us);
  rows.If(link.last_contact_ms >= 0)
      .Gauge({"kiwi_raft_link_silence_seconds", "Time since the last bytes arrived from a peer.",
              metrics::kFromMs},
             link.SilentMs());
  rows.Counters({"kiwi_raft_link_bytes_total", "Bytes exchanged with a peer."},
                [&](metrics::Samples& samples) {
                  samples.Add({{"direction", "out"}}, link.bytes_sent);
                  samples.Add({{"direction", "in"}}, link.bytes_received);
                });
  rows.Gauge({"kiwi_raft_link_queued_bytes", "Bytes waiting to be sent to a peer."},
             link.bytes_queued);
  rows.Counter({"kiwi_raft_link_dropped_total",
                "Messages dropped because there was no connection or its queue was full."},
               link.messages_dropped);
  rows.Counter({"kiwi_raft_link_reconnects_total", "Connections established after the first one."},
               link.reconnects);
  rows.Counters({"kiwi_raft_link_errors_total", "Network errors."},
                [&](metrics::Samples& samples) { AddLinkErrors(link.errors, samples); });
  rows.Gauge(
      {"kiwi_raft_link_breaker", "Circuit breaker of a link: 0 closed, 1 open, 2 half open."},
      static_cast<int>(link.breaker));
}

}  // namespace

Services::Services(const Dependencies& in)
    : local(in.local),
      health(in.local, in.check_conditions),
      roster(in.local, &health, &in.path->admission, in.client_address, in.presentation,
             in.sentinel_name),
      identity(in.local,
               in.local.cluster != nullptr ? &in.local.cluster->transport().calls() : nullptr,
               in.self, in.peers, in.audit),
      admin(in.local, &health, &identity, in.request_restart),
      cluster_watch(&roster, &in.path->dispatcher, &in.path->admission, &in.path->pubsub,
                    in.clients, in.sentinel, in.feed, &identity, in.local),
      isolation_watch(&in.local.node(), &health, in.clients, in.local.clock),
      divergence_watch(in.local, &in.path->admission, in.clients, in.channel) {}

void Services::AddStats(metrics::Report& out) {
  health.AddStats(out);
  const metrics::Rows rows =
      metrics::Rows(out, metrics::kInfoRaft | metrics::kPageRaft).With("node", local.node().id());
  Cluster* const cluster = local.cluster;
  if (rows.in_info()) {
    const size_t factor = cluster != nullptr ? cluster->voters_max() : 0;
    rows.Field("replication_factor",
               factor != 0 ? factor : local.node().membership().voters.size());
    rows.Field("last_node_id", local.node().membership().last_id);
    rows.Field("divergence", divergence_watch.StateName());
  }
  if (!rows.in_metrics()) return;
  rows.Gauge({"kiwi_raft_divergence",
              "1: this node's data differ from those of a majority. 2: no majority confirms the "
              "data. Otherwise 0."},
             static_cast<int>(divergence_watch.outcome()));
  const raft::NodeStatus status = local.node().GetStatus();
  AddMemberStats(status.membership, local.gate->state(), rows);

  // Declare these metric families without samples, so that a node without peers lists them too.
  AddPeerStats(0, {}, rows.If(false));
  AddLinkStats({}, rows.If(false));
  rows.If(cluster != nullptr)
      .Counters(
          {"kiwi_raft_refused_total",
           "Refused connections to the Raft port: unknown nodes, other clusters, malformed data."},
          [cluster](metrics::Samples& samples) {
            AddLinkErrors(cluster->transport().refused(), samples);
          });
  if (cluster == nullptr) return;
  for (const auto& peer : status.peers) {
    if (peer.id == status.id) continue;
    AddPeerStats(peer.match, cluster->LagOf(peer, status.last_index), rows.With("peer", peer.id));
  }
  for (const raft::PeerLinkStats& link : cluster->transport().stats())
    AddLinkStats(link, rows.With("peer", link.id));
}

}  // namespace kiwi::membership

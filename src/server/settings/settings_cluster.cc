#include "server/settings/settings_cluster.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <initializer_list>
#include <optional>
#include <string>

#include "base/log.h"
#include "config/members.h"
#include "datadir/identity.h"
#include "server/settings/settings.h"

namespace kiwi::server {
namespace {

using config::Config;
using raft::PeerAddress;

// Returns this node's number in raft.host-pattern, or nullopt without that option.
std::optional<uint64_t> NumberInSet(const Config& config) {
  return config::NumberInHost(config.Get<"raft.host-pattern">(),
                              config.Get<"raft.announce-host">());
}

raft::NodeId ConfiguredId(const Config& config) {
  const std::optional<uint64_t> number = NumberInSet(config);
  return number ? *number + 1 : static_cast<raft::NodeId>(config.Get<"raft.node-id">());
}

int AnnouncedRaftPort(const Config& config) {
  const auto announced = static_cast<int>(config.Get<"raft.announce-raft-port">());
  const auto port = static_cast<int>(config.Get<"raft.port">());
  return port != 0 && announced != 0 ? announced : port;
}

Result<membership::NodeSetOptions> NodeSetOf(const Config& config) {
  if (!NumberInSet(config)) return membership::NodeSetOptions();
  const std::string file = config.Get<"raft.size-file">();
  const Result<size_t> size = membership::ReadNodeSetSize(file);
  if (!size.ok()) return size.status().WithContext(config.Where("raft.size-file"));
  return membership::NodeSetOptions{
      .host_pattern = config.Get<"raft.host-pattern">(), .size_file = file, .size = *size};
}

Result<std::vector<PeerAddress>> MembersOf(const Config& config) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<config::MemberAddress> named,
                        config::ParseMembers(config.Get<"raft.initial-members">()));
  std::vector<PeerAddress> members;
  members.reserve(named.size());
  for (const config::MemberAddress& member : named) {
    members.push_back({.id = member.id, .host = member.host, .port = member.port});
  }
  return members;
}

// An address that listens on all is none that one can be reached by.
std::string AnnouncedHost(const Config& config, const std::vector<PeerAddress>& members) {
  const std::string announced = config.Get<"raft.announce-host">();
  if (!announced.empty()) return announced;
  const std::string bind = config.Get<"raft.bind">();
  if (!config::IsWildcardAddress(bind)) return bind;
  for (const PeerAddress& member : members) {
    if (static_cast<int64_t>(member.id) == config.Get<"raft.node-id">()) return member.host;
  }
  return {};
}

// Returns the first value that is not 0 or empty, if there is one.
template <typename T>
T FirstSet(std::initializer_list<T> values) {
  const auto set = std::ranges::find_if(values, [](const T& value) { return value != T(); });
  return set != values.end() ? *set : T();
}

raft::Member Self(const Config& c, const std::vector<PeerAddress>& members) {
  const std::string host = AnnouncedHost(c, members);
  const std::string name = c.Get<"cluster-announce-hostname">();
  const bool prefers_name = c.Get<"cluster-preferred-endpoint-type">() == "hostname";
  return {
      .id = ConfiguredId(c),
      .raft_host = host,
      .raft_port = AnnouncedRaftPort(c),
      .client_host = FirstSet<std::string>(
          {prefers_name ? name : "", c.Get<"cluster-announce-client-ipv4">(),
           c.Get<"cluster-announce-client-ipv6">(), c.Get<"cluster-announce-ip">(), name, host}),
      .client_port =
          static_cast<int>(FirstSet({c.Get<"cluster-announce-client-port">(),
                                     c.Get<"cluster-announce-port">(), c.Get<"port">()})),
      .feature_level = FeatureLevelMax(c),
      .client_tls_port =
          static_cast<int>(FirstSet({c.Get<"cluster-announce-client-tls-port">(),
                                     c.Get<"cluster-announce-tls-port">(), c.Get<"tls-port">()}))};
}

// The hosts of a set are missing from the list, because they change while the node runs.
Result<identity::Peers> PeersOf(const Config& config, const std::vector<PeerAddress>& members,
                                const raft::Member& self) {
  const std::string bootstrap = config.Get<"raft.bootstrap">();
  identity::Peers peers{
      .bootstrap = bootstrap == "auto" ? members.size() > 1 : bootstrap == "yes",
      .first = NumberInSet(config).value_or(0) == 0,
      .cluster_enabled = config.Get<"cluster-enabled">(),
      .voters_max = static_cast<uint64_t>(config.Get<"raft.replication-factor">()),
      .sets_users = !config.Get<"requirepass">().empty() || !config.Get<"aclfile">().empty() ||
                    !config.Get<"user">().empty()};
  for (const PeerAddress& member : members) {
    (member.id == self.id ? peers.listed_as : peers.listed.emplace_back()) = {member.host,
                                                                              member.port};
    peers.first = peers.first && member.id >= self.id;
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<Address> contacts,
                        config::ParseContacts(config.Get<"raft.join">()));
  for (const Address& address : contacts) {
    if (address != identity::AddressOf(self)) peers.listed.push_back(address);
  }
  peers.may_add = !contacts.empty() || NumberInSet(config);
  return peers;
}

// Returns the id that the node's ticket has given it, or else the configured one.
Result<raft::NodeId> OwnId(const std::string& dir, raft::NodeId configured) {
  const Result<datadir::Identity> stored = datadir::ReadIdentity(dir);
  if (!stored.ok() || !stored->ticket) return configured;  // The engine deals with damage.
  if (configured == stored->node_id || configured == stored->configured_id) return stored->node_id;
  return Status(StatusCode::kConfig,
                fmt::format("{} holds the data of node {}, and this is node {}: correct dir or "
                            "raft.node-id",
                            dir, stored->node_id, configured));
}

commands::ReadConsistency DefaultConsistency(const Config& config) {
  const std::string level = config.Get<"raft.read-consistency">();
  commands::ReadConsistency reads;
  if (level == "any") reads.level = commands::ReadLevel::kAny;
  if (level == "bounded") {
    reads.level = commands::ReadLevel::kBounded;
    reads.max_staleness_ms = static_cast<uint32_t>(config.Get<"raft.read-max-staleness-ms">());
  }
  return reads;
}

}  // namespace

membership::ClientAddress AnnouncedClientAddress(const Config& config) {
  return membership::ClientAddressOf(Self(config, {}));
}

Status SetUpCluster(const Config& config, ServerOptions* options) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<PeerAddress> members, MembersOf(config));
  raft::Member self = Self(config, members);
  KIWI_ASSIGN_OR_RETURN(options->peers, PeersOf(config, members, self));
  options->engine.self = self;
  KIWI_ASSIGN_OR_RETURN(self.id, OwnId(options->engine.dir, self.id));
  options->engine.node.core.id = self.id;
  options->audit.node_id = self.id;
  options->client_address = membership::ClientAddressOf(self);
  options->cluster_enabled = options->engine.cluster_enabled = options->peers.cluster_enabled;
  if (self.raft_port == 0) return {};
  membership::ClusterOptions cluster;
  cluster.self = self;
  cluster.transport.self = self.id;
  cluster.transport.secrets = config.Get<"raft.secret">();
  if (cluster.transport.secrets.empty() && options->peers.sets_users) {
    KIWI_LOG(kWarn,
             "clients need a password, but without raft.secret any process that reaches "
             "raft.port can join the cluster and copy its data");
  }
  cluster.transport.bind = config.Get<"raft.bind">();
  cluster.transport.port = static_cast<int>(config.Get<"raft.port">());
  cluster.voters_max = static_cast<size_t>(config.Get<"raft.replication-factor">());
  cluster.transfer.self = self.id;
  cluster.transfer.bytes_per_second =
      static_cast<uint64_t>(config.Get<"raft.snapshot-bytes-per-second">());
  cluster.addresses = members;
  KIWI_ASSIGN_OR_RETURN(cluster.node_set, NodeSetOf(config));
  options->cluster = std::move(cluster);
  return {};
}

void BindCluster(Config* config, Components* parts) {
  const auto read_mode = [parts](const Config& c) {
    parts->engine->node().SetReadMode(
        c.Get<"raft.read-mode">() == "lease" ? raft::ReadMode::kLease : raft::ReadMode::kReadIndex);
    return Status::Ok();
  };
  (void)read_mode(*config);
  config->OnChange({"raft.read-mode"}, read_mode);
  const auto consistency = [parts](const Config& c) {
    parts->client_settings.SetDefaultConsistency(DefaultConsistency(c));
    return Status::Ok();
  };
  (void)consistency(*config);
  config->OnChange({"raft.read-consistency", "raft.read-max-staleness-ms"}, consistency);
  const auto divergence = [parts](const Config& c) {
    parts->membership.divergence_watch.Configure(c.Get<"raft.checksum-interval-ms">(),
                                                 c.Get<"raft.auto-repair-divergence">());
    return Status::Ok();
  };
  (void)divergence(*config);
  config->OnChange({"raft.checksum-interval-ms", "raft.auto-repair-divergence"}, divergence);
  config->OnChange({"raft.snapshot-bytes-per-second"}, [parts](const Config& c) {
    if (membership::Cluster* cluster = parts->cluster.get(); cluster != nullptr) {
      cluster->transfer().SetRate(static_cast<uint64_t>(c.Get<"raft.snapshot-bytes-per-second">()));
    }
    return Status::Ok();
  });
}

}  // namespace kiwi::server

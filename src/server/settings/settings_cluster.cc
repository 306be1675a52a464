#include "server/settings/settings_cluster.h"

#include <algorithm>
#include <optional>
#include <string>

#include "base/hash.h"
#include "base/log.h"
#include "base/random.h"
#include "config/members.h"
#include "datadir/identity.h"
#include "datadir/repair.h"
#include "membership/client_writes.h"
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

bool JoinsSet(const Config& config) { return NumberInSet(config) >= membership::kFounders; }

bool Joins(const Config& config) { return JoinsSet(config) || !config.Get<"raft.join">().empty(); }

raft::NodeId ConfiguredId(const Config& config) {
  const std::optional<uint64_t> number = NumberInSet(config);
  return number ? *number + 1 : static_cast<raft::NodeId>(config.Get<"raft.node-id">());
}

int AnnouncedRaftPort(const Config& config) {
  const auto announced = static_cast<int>(config.Get<"raft.announce-raft-port">());
  const auto port = static_cast<int>(config.Get<"raft.port">());
  return port != 0 && announced != 0 ? announced : port;
}

std::vector<PeerAddress> FoundersOfSet(const Config& config) {
  std::vector<PeerAddress> founders;
  founders.reserve(membership::kFounders);
  for (uint64_t number = 0; number < membership::kFounders; ++number) {
    founders.push_back({.id = number + 1,
                        .host = config::HostWithNumber(config.Get<"raft.host-pattern">(), number),
                        .port = AnnouncedRaftPort(config)});
  }
  return founders;
}

Result<membership::NodeSetOptions> NodeSetOf(const Config& config) {
  if (!NumberInSet(config)) return membership::NodeSetOptions();
  const std::string file = config.Get<"raft.size-file">();
  const Result<size_t> size = membership::ReadNodeSetSize(file);
  if (!size.ok()) return size.status().WithContext(config.Where("raft.size-file"));
  return membership::NodeSetOptions{
      .host_pattern = config.Get<"raft.host-pattern">(), .size_file = file, .size = *size};
}

Result<std::vector<commands::HostPort>> ContactsOf(const Config& config) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<config::Contact> named,
                        config::ParseContacts(config.Get<"raft.join">()));
  std::vector<commands::HostPort> contacts;
  contacts.reserve(named.size());
  for (const config::Contact& contact : named) contacts.push_back({contact.host, contact.port});
  if (!JoinsSet(config)) return contacts;
  for (const PeerAddress& founder : FoundersOfSet(config)) {
    contacts.push_back({founder.host, founder.port});
  }
  return contacts;
}

// As the configuration's check has found them in order.
Result<std::vector<PeerAddress>> MembersOf(const Config& config) {
  if (NumberInSet(config) && !JoinsSet(config)) return FoundersOfSet(config);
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

raft::Member Self(const Config& config, const std::vector<PeerAddress>& members) {
  const std::string host = AnnouncedHost(config, members);
  const auto announced_port = static_cast<int>(config.Get<"raft.announce-port">());
  const auto announced_tls_port = static_cast<int>(config.Get<"raft.announce-tls-port">());
  return {
      .id = ConfiguredId(config),
      .raft_host = host,
      .raft_port = AnnouncedRaftPort(config),
      .client_host = host,
      .client_port = announced_port != 0 ? announced_port : static_cast<int>(config.Get<"port">()),
      .feature_level = FeatureLevelMax(config),
      .client_tls_port = announced_tls_port != 0 ? announced_tls_port
                                                 : static_cast<int>(config.Get<"tls-port">())};
}

request::InitialCluster InitialClusterOf(const Config& config, std::vector<PeerAddress> members,
                                         const raft::Member& self) {
  std::sort(members.begin(), members.end(),
            [](const PeerAddress& a, const PeerAddress& b) { return a.id < b.id; });
  request::InitialCluster bootstrap;
  raft::Membership& membership = bootstrap.membership;
  if (members.empty() && Joins(config)) {
    membership = {};  // it leads nobody, and belongs to no cluster yet
    return bootstrap;
  }
  if (members.empty()) {
    membership.voters = {self.id};
    membership.cluster_id = EntropySeed() | 1;
    membership.Put(self);
    return bootstrap;
  }
  // All of them draw the same from what they share, before they have spoken.
  std::string shared = config.Get<"raft.cluster-name">();
  membership.voters.clear();
  for (const PeerAddress& member : members) {
    shared += "," + std::to_string(member.id);
    membership.voters.push_back(member.id);
    // Each node reports the rest of its record itself (membership/address_book.h).
    membership.Put({.id = member.id, .raft_host = member.host, .raft_port = member.port});
  }
  membership.cluster_id = Hash64(shared, 1) | 1;
  bootstrap.hash_seed = Hash64(shared, 2) | 1;
  return bootstrap;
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
  KIWI_ASSIGN_OR_RETURN(const std::optional<datadir::Identity> joined,
                        datadir::ReadIdentity(options->engine.dir));
  if (joined) {
    if (joined->node_id != self.id) {
      KIWI_LOG(kInfo,
               "using the node id that the cluster gave this node, not raft.node-id id={} "
               "raft.node-id={}",
               joined->node_id, self.id);
    }
    if (self.raft_port == 0) {
      return {StatusCode::kConfig, config.Where("raft.port") +
                                       ": this node is a member of a cluster, whose other nodes "
                                       "connect to this port; allowed: 1 to 65535"};
    }
    self.id = joined->node_id;
    options->engine.bootstrap.membership = datadir::WithoutRoles(joined->membership);
  } else {
    options->engine.bootstrap = InitialClusterOf(config, members, self);
    // Their files may differ, and they must begin alike.
    if (members.size() > 1) options->engine.keyspace = {.settled = false};
  }
  options->engine.node.core.id = self.id;
  options->audit.node_id = self.id;
  options->client_address = membership::ClientAddressOf(self);
  options->cluster_enabled = config.Get<"cluster-enabled">();
  if (config.Get<"shard.required">() && (!options->cluster_enabled || self.raft_port == 0)) {
    return {StatusCode::kConfig,
            config.Where("shard.required") + ": a shard needs cluster-enabled yes and raft.port"};
  }
  if (self.raft_port == 0) return {};
  membership::ClusterOptions cluster;
  if (joined) cluster.joined = joined->membership;
  cluster.self = self;
  cluster.transport.self = self.id;
  cluster.transport.secrets = config.Get<"raft.secret">();
  cluster.transport.bind = config.Get<"raft.bind">();
  cluster.transport.port = static_cast<int>(config.Get<"raft.port">());
  cluster.voters_max = static_cast<size_t>(config.Get<"raft.replication-factor">());
  cluster.accept_invitations = config.Get<"raft.accept-invitations">();
  cluster.transfer.self = self.id;
  cluster.transfer.bytes_per_second =
      static_cast<uint64_t>(config.Get<"raft.snapshot-bytes-per-second">());
  cluster.addresses = members;
  KIWI_ASSIGN_OR_RETURN(cluster.node_set, NodeSetOf(config));
  options->cluster = std::move(cluster);
  return {};
}

Result<std::vector<commands::HostPort>> FindContacts(const Config& config,
                                                     request::Engine& engine) {
  if (!Joins(config)) return std::vector<commands::HostPort>();
  KIWI_ASSIGN_OR_RETURN(const raft::InitialState log, engine.log().GetInitialState());
  KIWI_ASSIGN_OR_RETURN(const std::optional<datadir::Identity> joined,
                        datadir::ReadIdentity(engine.dir()));
  const raft::Membership& members = log.membership;
  const bool alone =
      members.voters == std::vector<raft::NodeId>{engine.node().id()} && members.learners.empty();
  if (joined || engine.repairing() || !(alone || members.voters.empty())) {
    if (!JoinsSet(config)) {
      KIWI_LOG(kInfo, "raft.join has no effect: this node is already a member of a cluster");
    }
    return std::vector<commands::HostPort>();
  }
  if (const Status unused = membership::CheckNoClientWrites(engine.log()); !unused.ok()) {
    return Status(StatusCode::kConfig,
                  config.Where(JoinsSet(config) ? "raft.host-pattern" : "raft.join") + ": " +
                      std::string(unused.message()) + ", as a cluster of its own in " +
                      engine.dir() +
                      ". To keep its data, remove this line; to join, empty the data directory");
  }
  return ContactsOf(config);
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
    parts->divergence_watch.Configure(c.Get<"raft.checksum-interval-ms">(),
                                      c.Get<"raft.auto-repair-divergence">());
    return Status::Ok();
  };
  (void)divergence(*config);
  config->OnChange({"raft.checksum-interval-ms", "raft.auto-repair-divergence"}, divergence);
  config->OnChange({"raft.accept-invitations"}, [parts](const Config& c) {
    if (membership::Cluster* cluster = parts->cluster.get(); cluster != nullptr) {
      cluster->joins().SetAcceptInvitations(c.Get<"raft.accept-invitations">());
    }
    return Status::Ok();
  });
  config->OnChange({"raft.snapshot-bytes-per-second"}, [parts](const Config& c) {
    if (membership::Cluster* cluster = parts->cluster.get(); cluster != nullptr) {
      cluster->transfer().SetRate(static_cast<uint64_t>(c.Get<"raft.snapshot-bytes-per-second">()));
    }
    return Status::Ok();
  });
}

}  // namespace kiwi::server

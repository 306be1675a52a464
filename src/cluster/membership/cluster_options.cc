#include "cluster/membership/cluster_options.h"

#include <spdlog/fmt/fmt.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <iterator>
#include <optional>
#include <string_view>
#include <utility>

#include "base/host.h"
#include "base/log.h"
#include "base/numbers.h"
#include "commands/core/feature_level.h"
#include "config/file.h"
#include "datadir/identity.h"
#include "raft/identity/view.h"

namespace kiwi::membership {
namespace {

using config::Conflict;

constexpr size_t kNodeSetSizeMin = 3;

// --- lists of nodes ---

Status RefuseItem(std::string_view what, std::string_view why) {
  return {StatusCode::kConfig, fmt::format("\"{}\" {}", what, why)};
}

// Parses `text` as host:port, and rejects wildcard hosts. `whole` is the list item that ends in
// `text`, and is quoted in error messages.
Result<Address> ParseReachable(std::string_view text, std::string_view whole) {
  Result<Address> address = ParseAddress(text);
  if (!address.ok()) return RefuseItem(whole, "is not host:port with a port from 1 to 65535");
  if (IsWildcardAddress(address->host))
    return RefuseItem(whole, "is not an address at which other nodes can reach a node");
  if (!IsHost(address->host)) return RefuseItem(whole, "has no valid address or host name");
  return address;
}

Result<raft::PeerAddress> ParseMember(std::string_view text) {
  const size_t at = text.find('@');
  if (at == text.npos || text.find(':', at) == text.npos)
    return RefuseItem(text, "is not id@host:port");
  int64_t id = 0;
  if (!ParseInt64(text.substr(0, at), &id) || id < 1) {
    return RefuseItem(text, "has no id above 0 before the @");
  }
  KIWI_ASSIGN_OR_RETURN(Address address, ParseReachable(text.substr(at + 1), text));
  return raft::PeerAddress{
      .id = static_cast<uint64_t>(id), .host = std::move(address.host), .port = address.port};
}

Result<Address> ParseContact(std::string_view text) {
  if (text.find('@') != text.npos) return RefuseItem(text, "is not host:port");
  return ParseReachable(text, text);
}

// Parses a comma-separated list.
template <typename Item>
Result<std::vector<Item>> ParseList(std::string_view text,
                                    Result<Item> (*parse)(std::string_view)) {
  std::vector<Item> items;
  while (!text.empty()) {
    const size_t comma = std::min(text.find(','), text.size());
    KIWI_ASSIGN_OR_RETURN(Item item, parse(text.substr(0, comma)));
    items.push_back(std::move(item));
    text.remove_prefix(std::min(comma + 1, text.size()));
  }
  return items;
}

// Checks that these members can bootstrap a cluster that includes node `self`. Returns the reason
// if they cannot, and otherwise an empty string.
std::string FindMembersError(const std::vector<raft::PeerAddress>& members, uint64_t self) {
  if (members.empty()) return {};
  for (size_t i = 0; i < members.size(); ++i) {
    for (size_t j = 0; j < i; ++j) {
      if (members[i].id == members[j].id) {
        return fmt::format("node {} is named twice", members[i].id);
      }
      if (members[i].host == members[j].host && members[i].port == members[j].port) {
        return fmt::format("nodes {} and {} have the same address", members[j].id, members[i].id);
      }
    }
  }
  if (members.size() == 2) {
    return "two members tolerate no failure: without either of them there is no majority";
  }
  const bool named = std::any_of(members.begin(), members.end(),
                                 [self](const raft::PeerAddress& m) { return m.id == self; });
  return named ? "" : fmt::format("this node, raft.node-id {}, is missing", self);
}

// Returns raft.host-pattern with the number in place of its asterisk.
std::string HostWithNumber(std::string_view pattern, uint64_t number) {
  std::string host(pattern);
  if (const size_t at = host.find('*'); at != std::string::npos) {
    host.replace(at, 1, std::to_string(number));
  }
  return host;
}

// Returns the number for which HostWithNumber gives this host, if there is one.
std::optional<uint64_t> NumberInHost(std::string_view pattern, std::string_view host) {
  const size_t at = pattern.find('*');
  if (at == std::string_view::npos || host.size() < pattern.size()) return std::nullopt;
  uint64_t number = 0;
  if (!ParseUint64(host.substr(at, host.size() - pattern.size() + 1), &number) ||
      HostWithNumber(pattern, number) != host) {
    return std::nullopt;
  }
  return number;
}

// --- conflicts ---

std::vector<Conflict> FindPatternConflicts(const MemberOptions& o) {
  std::vector<Conflict> conflicts;
  constexpr std::string_view kPattern = "raft.host-pattern";
  if (o.host_pattern.empty() != o.size_file.empty()) {
    conflicts.push_back({"raft.size-file", "works only together with raft.host-pattern",
                         "both options or neither", kPattern});
  }
  if (o.host_pattern.empty()) return conflicts;
  if (!o.initial_members.empty() || !o.join.empty() || o.id != 1) {
    conflicts.push_back({kPattern, "replaces raft.node-id, raft.initial-members and raft.join",
                         "either this line or those"});
  }
  if (o.port == 0) {
    conflicts.push_back({"raft.port",
                         "raft.host-pattern needs it, so that the other nodes can connect",
                         "a port from 1 to 65535", kPattern});
  }
  if (o.voters_max != 0 && o.voters_max < 3) {
    conflicts.push_back({"raft.replication-factor",
                         "the first three nodes of raft.host-pattern all vote",
                         "0 (every node votes), or at least 3", kPattern});
  }
  if (NumberInHost(o.host_pattern, o.announce_host)) return conflicts;
  conflicts.push_back({"raft.announce-host", "does not fit raft.host-pattern",
                       "the pattern with this node's number in place of *", kPattern});
  return conflicts;
}

std::vector<Conflict> FindMembersConflicts(const MemberOptions& o) {
  std::vector<Conflict> conflicts;
  constexpr std::string_view kMembers = "raft.initial-members";
  const auto members = ParseMembers(o.initial_members);
  std::string error =
      members.ok() ? FindMembersError(*members, o.id) : std::string(members.status().message());
  if (!error.empty()) {
    conflicts.push_back(
        {kMembers, std::move(error),
         "id@host:port,id@host:port,… with one or at least three members; ids above 0, "
         "ids and addresses distinct"});
  }
  if (o.voters_max == 2) {
    conflicts.push_back(
        {"raft.replication-factor",
         "two voters tolerate no failure: without either of them there is no majority",
         "0, 1 or at least 3"});
  } else if (members.ok() && o.voters_max != 0 && members->size() > o.voters_max) {
    conflicts.push_back(
        {"raft.replication-factor",
         fmt::format("raft.initial-members names {} nodes, all of which vote", members->size()),
         fmt::format("0 (every node votes), or at least {}", members->size()), kMembers});
  }
  if ((members.ok() && members->empty()) || o.port != 0) return conflicts;
  conflicts.push_back({"raft.port",
                       "raft.initial-members needs it, so that the other nodes can connect",
                       "a port from 1 to 65535", kMembers});
  return conflicts;
}

std::vector<Conflict> FindJoinConflicts(const MemberOptions& o) {
  std::vector<Conflict> conflicts;
  constexpr std::string_view kJoin = "raft.join";
  if (o.join.empty()) return conflicts;
  if (const auto contacts = ParseList(o.join, &ParseContact); !contacts.ok()) {
    conflicts.push_back({kJoin, std::string(contacts.status().message()),
                         "host:port,host:port,… of members of the cluster, with their raft.port"});
  }
  if (!o.initial_members.empty()) {
    conflicts.push_back({kJoin, "lists this node's peers, as raft.initial-members does",
                         "one of the two lines", "raft.initial-members"});
  }
  if (o.bootstrap == "yes")
    conflicts.push_back(
        {"raft.bootstrap", "a node with raft.join cannot bootstrap a cluster", "no", kJoin});
  if (o.port != 0) return conflicts;
  conflicts.push_back({"raft.port", "raft.join needs it, so that the other members can connect",
                       "a port from 1 to 65535", kJoin});
  return conflicts;
}

// Requires a long raft.secret if other machines can reach the Raft port. An attacker who records a
// single handshake could guess a short secret offline, and then impersonate a node.
std::optional<Conflict> FindSecretConflict(const MemberOptions& o) {
  constexpr size_t kSecretBytesMin = 32;
  if (o.port == 0 || o.insecure || IsLoopbackAddress(o.bind)) return std::nullopt;
  const auto is_weak = [](const std::string& secret) { return secret.size() < kSecretBytesMin; };
  if (!o.secrets.empty() && std::ranges::none_of(o.secrets, is_weak)) return std::nullopt;
  return Conflict{
      "raft.bind",
      fmt::format("other machines can reach this address, but {}",
                  o.secrets.empty() ? "no raft.secret protects the cluster"
                                    : "a raft.secret is so short that it can be guessed"),
      fmt::format("a raft.secret or raft.secret-file of at least {} characters (openssl rand -hex "
                  "32), the same on all nodes; an address that only this machine can reach "
                  "(127.0.0.1); or raft.insecure yes, if every machine that can connect may read "
                  "and change all data",
                  kSecretBytesMin),
      "raft.port"};
}

// --- announced addresses ---

std::string AnnouncedHost(const MemberOptions& o) {
  if (!o.announce_host.empty()) return o.announce_host;
  if (!IsWildcardAddress(o.bind)) return o.bind;
  const std::vector<raft::PeerAddress> members = ParseMembers(o.initial_members).value();
  const auto own = std::ranges::find(members, o.id, &raft::PeerAddress::id);
  return own != members.end() ? own->host : "";
}

// Returns the first value that is not 0 or empty, if there is one.
template <typename T>
T FirstSet(std::initializer_list<T> values) {
  const auto set = std::ranges::find_if(values, [](const T& value) { return value != T(); });
  return set != values.end() ? *set : T();
}

// Returns true if the address belongs to this machine, which is tested by binding it.
bool IsLocalAddress(const net::SocketAddress& address) {
  const int fd = ::socket(address.storage.ss_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return false;
  const bool bound =
      ::bind(fd, reinterpret_cast<const sockaddr*>(&address.storage), address.length) == 0;
  ::close(fd);
  return bound;
}

// Returns true if a listener bound to `bind` accepts connections to the numeric address `host`.
// `bind` is one address from the `bind` or `raft.bind` option.
bool AcceptsAt(std::string bind, const std::string& host) {
  if (bind.starts_with('-')) bind.erase(0, 1);
  const std::optional<net::SocketAddress> wanted = net::ParseSocketAddress(host, 0);
  if (!wanted) return false;
  if (IsWildcardAddress(bind)) {
    const int family = bind.starts_with(':') ? AF_INET6 : AF_INET;
    return wanted->storage.ss_family == family && IsLocalAddress(*wanted);
  }
  const std::optional<net::SocketAddress> bound = net::ParseSocketAddress(bind, 0);
  return bound && bound->length == wanted->length &&
         std::memcmp(&bound->storage, &wanted->storage, bound->length) == 0;
}

void CheckAnnouncedHost(const char* audience, const std::string& host, const char* options,
                        std::vector<std::string> binds, net::Resolver* resolver) {
  resolver->Resolve(host, [audience, host, options,
                           binds = std::move(binds)](const Result<net::HostAddresses>& found) {
    if (!found.ok()) {
      KIWI_LOG(kWarn, "cannot resolve the host that this node announces to {} host={} error=\"{}\"",
               audience, host, found.status().message());
      return;
    }
    for (const std::string& bind : binds) {
      if (std::ranges::any_of(*found, [&](const auto& at) { return AcceptsAt(bind, at); })) return;
    }
    KIWI_LOG(
        kWarn,
        "this node announces an address to {} on which it does not listen; unless the address is "
        "forwarded here, change {} host={} address={}",
        audience, options, host, found->front());
  });
}

}  // namespace

Result<size_t> ReadNodeSetSize(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(path));
  const std::string_view digits(text.data(), text.find_last_not_of(" \r\n") + 1);
  using identity::kMembersMax;
  uint64_t size = 0;
  if (ParseUint64(digits, &size) && size >= kNodeSetSizeMin && size <= kMembersMax)
    return size_t{size};
  return Status(StatusCode::kConfig, path + " must hold a number of nodes from " +
                                         std::to_string(kNodeSetSizeMin) + " to " +
                                         std::to_string(kMembersMax));
}

void NodeSet::Refresh() {
  const Result<size_t> size = ReadNodeSetSize(options_.size_file);
  const std::string error(size.status().message());
  if (std::exchange(last_error_, error) != error && !size.ok()) {
    KIWI_LOG(kWarn, "cannot use raft.size-file, keeping the size size={} error=\"{}\"",
             size_.load(), error);
  }
  if (size.ok() && size_.exchange(*size) != *size) {
    KIWI_LOG(kInfo, "raft.size-file has changed size={}", *size);
  }
}

bool NodeSet::IsSurplus(const std::string& host) const {
  const std::optional<uint64_t> number = NumberInHost(options_.host_pattern, host);
  return number && *number >= size();
}

bool NodeSet::MayBecomeSurplus(const std::string& host) const {
  return NumberInHost(options_.host_pattern, host).value_or(0) >= kNodeSetSizeMin;
}

std::vector<std::string> NodeSet::Hosts() const {
  std::vector<std::string> hosts;
  for (size_t number = 0, end = size(); number < end; ++number) {
    hosts.push_back(HostWithNumber(options_.host_pattern, number));
  }
  return hosts;
}

config::Rows MemberRows(MemberOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("raft.node-id", &o.id, "1", 1, kUnbounded, kBasic,
          "ID of this node in its cluster, greater than 0. Never reuse it for another node."),
      Text("raft.bind", &o.bind, "127.0.0.1", kBasic,
           "Address that the other nodes of the cluster connect to. An address that other machines "
           "can reach needs a secret."),
      Int("raft.port", &o.port, "0", 0, 65535, kBasic,
          "TCP port for the other nodes of the cluster; 0: run as a single node."),
      Words("raft.secret", &o.secrets, "", kSecret | kBasic,
            "Shared secret by which the nodes of a cluster recognise each other. Use the same "
            "random value on all nodes (openssl rand -hex 32); it needs 32 characters if other "
            "machines can reach raft.bind. It is never sent, and CONFIG GET never shows it. To "
            "change it node by node, list several: all are accepted, and the first one is used."),
      Bool("raft.insecure", &o.insecure, "no", 0,
           "yes: allow raft.bind to be reachable from other machines without a secret, or with a "
           "short one. Anyone who reaches it may then read and change all data."),
      Text("raft.initial-members", &o.initial_members, "", kBasic,
           "The initial members of the cluster, including this node: 1@host:port,2@host:port,… "
           "with the raft.port of each. An uninitialized node contacts them, and if they already "
           "form a cluster, it replaces the member at its own address. List the same nodes in "
           "every file; the addresses may differ if nodes reach each other differently. You do "
           "not need to update the list when the membership changes."),
      Enum("raft.bootstrap", &o.bootstrap, "auto", "auto|yes|no", 0,
           "yes: if all listed nodes are uninitialized, the one with the lowest id bootstraps a "
           "new, empty cluster, even if they have only lost their volumes. no: they wait for "
           "kiwi-ctl create; sharded clusters require this. auto: no, except for a cache whose "
           "raft.initial-members lists other nodes."),
      Text("raft.join", &o.join, "", kBasic,
           "Members of the cluster to join: host:port,… with their raft.port. An uninitialized "
           "node contacts them, and becomes a new member or replaces the member at its address."),
      Text("raft.host-pattern", &o.host_pattern, "", 0,
           "Host of every node, with * for its number, as in kiwi-*.example.com. With it, all "
           "nodes share one configuration and differ only in raft.announce-host. An uninitialized "
           "node contacts the others, as with raft.join. This option replaces node-id, "
           "initial-members and join."),
      Text("raft.size-file", &o.size_file, "", kReread,
           "File with the number of nodes of raft.host-pattern, at least 3. The server reads it "
           "every second. The leader admits no node with this number or a higher one, and removes "
           "such members once they have stopped."),
      Int("raft.feature-level-max", &o.feature_level_max, "0", 0, kUnbounded, 0,
          "Highest feature level that this node offers. Set it during an upgrade so that you can "
          "still roll back to the older version. 0: the level of this build."),
      Int("raft.replication-factor", &o.voters_max, "0", 0, 1000, 0,
          "Number of nodes that vote; 0: all. Every node has all data. Nodes beyond this number "
          "stay learners, and replace voters that are removed."),
      Bool("raft.standby", &o.standby, "no", 0,
           "yes: this node stays a learner even if voters are missing, as suits a distant region. "
           "A voter gives up its vote once other nodes have taken its place."),
      Int("raft.shutdown-wait", &o.shutdown_wait_s, "0", 0, 31'536'000, 0,
          "After SIGTERM, keep serving for up to this many seconds while the quorum needs this "
          "node. For supervisors that cannot run kiwi-ctl ok-to-stop, such as Kubernetes. SIGINT "
          "and SHUTDOWN never wait, and end a wait."),
      Text("raft.announce-host", &o.announce_host, "", 0,
           "Host at which other nodes reach this node; empty: raft.bind, or the name by which "
           "the cluster knows it. It is also announced to clients, unless a cluster-announce "
           "option names a "
           "host."),
      Int("raft.announce-raft-port", &o.announce_port, "0", 0, 65535, 0,
          "Port at which other nodes reach this node; 0: raft.port."),
      Bool("raft.cluster-enabled", &o.cluster_enabled, "no", kRedis | kBasic,
           "yes: redirect clients to the leader (-MOVED), as Redis Cluster does. no: every node "
           "accepts every command, and there are 16 databases."),
      Enum("network.real-roles", &o.real_roles, "auto", "auto|yes|no", 0,
           "yes: only the leader calls itself a primary, for clients that are given the addresses "
           "of all nodes, and a node closes its connections when it gains or loses the leadership. "
           "no: every node that serves clients calls itself a primary, as a load balancer "
           "requires. auto: yes with a Sentinel port or cluster-enabled."),
      Text("network.cluster-announce-ip", &o.announce.ip, "", kRedis,
           "Host at which clients reach this node; empty: cluster-announce-hostname, or else "
           "raft.announce-host."),
      Text("network.cluster-announce-hostname", &o.announce.hostname, "", kRedis,
           "Host name at which clients reach this node."),
      Enum(
          "network.cluster-preferred-endpoint-type", &o.announce.prefers_hostname, "ip",
          "ip|hostname", kRedis,
          "Whether clients are given the IP address or the host name if this node announces both."),
      Int("network.cluster-announce-port", &o.announce.port, "0", 0, 65535, kRedis,
          "Port at which clients reach this node; 0: port."),
      Int("network.cluster-announce-tls-port", &o.announce.tls_port, "0", 0, 65535, kRedis,
          "Port at which clients with TLS reach this node; 0: tls-port."),
      Text("network.cluster-announce-client-ipv4", &o.announce.client_ipv4, "", kRedis,
           "Overrides cluster-announce-ip."),
      Text("network.cluster-announce-client-ipv6", &o.announce.client_ipv6, "", kRedis,
           "Overrides cluster-announce-ip, unless cluster-announce-client-ipv4 is set."),
      Int("network.cluster-announce-client-port", &o.announce.client_port, "0", 0, 65535, kRedis,
          "Overrides cluster-announce-port."),
      Int("network.cluster-announce-client-tls-port", &o.announce.client_tls_port, "0", 0, 65535,
          kRedis, "Overrides cluster-announce-tls-port."),
      Text("network.availability-zone", {}, "", kRedis | kMutable,
           "Zone that INFO and HELLO report, for clients that prefer to read from a node in their "
           "own zone."),
      Bytes("raft.snapshot-bytes-per-second", &o.snapshot_bytes_per_second, "64mb", 0, kUnbounded,
            kMutable,
            "Rate at which snapshots are sent to other nodes; 0: no limit. A snapshot goes faster "
            "if necessary to stay at twice the rate at which the log grows, and has no limit if "
            "the quorum needs it."),
      Int("raft.checksum-interval-ms", &o.checksum_interval_ms, "1000", 0, 3'600'000,
          kMutable | kTestOnly,
          "Milliseconds after a write until the leader adds its checksum to the Raft log, so that "
          "all nodes compare it with their own. 0: never; nodes then compare checksums only while "
          "there are no writes."),
      Bool("raft.auto-repair-divergence", &o.auto_repair, "no", kMutable,
           "yes: when this node finds that its data differ from those of a majority, it replaces "
           "them with the leader's. no: it refuses clients until it receives RAFT.DIVERGENCE "
           "REPAIR."),
      Int("network.min-replicas-to-write", &o.min_replicas, "0", 0, kIntMax, kRedis | kMutable,
          "Refuse writes (-NOREPLICAS) while fewer other nodes than this are connected; 0: never. "
          "In any case, a write is acknowledged only once a majority has it.",
          "min-slaves-to-write"),
  };
}

std::vector<Conflict> FindConflicts(const MemberOptions& o) {
  std::vector<Conflict> conflicts;
  constexpr const char* kHostAllowed = "a numeric IPv4 or IPv6 address, or a host's name";
  if (!IsNumericAddress(o.bind) && !IsWildcardAddress(o.bind)) {
    conflicts.push_back({"raft.bind", "is not an IP address",
                         "a numeric IPv4 or IPv6 address; * or ::* for all addresses"});
  } else if (auto conflict = FindSecretConflict(o)) {
    conflicts.push_back(*std::move(conflict));
  }
  if (o.cluster_enabled && o.real_roles == "no") {
    conflicts.push_back({"network.real-roles", "must not be no with cluster-enabled", "auto or yes",
                         "cluster-enabled"});
  }
  if (o.feature_level_max != 0 && o.feature_level_max < raft::kBaseFeatureLevel) {
    conflicts.push_back({"raft.feature-level-max", "is below the lowest level of this build",
                         "0, or a level of at least " + std::to_string(raft::kBaseFeatureLevel)});
  }
  const std::pair<std::string_view, std::string> hosts[] = {
      {"raft.announce-host", o.announce_host},
      {"cluster-announce-ip", o.announce.ip},
      {"cluster-announce-hostname", o.announce.hostname},
      {"cluster-announce-client-ipv4", o.announce.client_ipv4},
      {"cluster-announce-client-ipv6", o.announce.client_ipv6}};
  for (const auto& [option, host] : hosts) {
    if (host.empty() || (IsHost(host) && !IsWildcardAddress(host))) continue;
    conflicts.push_back(
        {option, "is not an address at which others can reach this node", kHostAllowed});
  }
  for (const auto find : {FindPatternConflicts, FindMembersConflicts, FindJoinConflicts})
    std::ranges::move(find(o), std::back_inserter(conflicts));
  if (ParseMembers(o.initial_members).ok() && AnnouncedHost(o).empty()) {
    conflicts.push_back(
        {"raft.announce-host",
         "is needed because raft.bind means all addresses: name the one that clients "
         "and other nodes use",
         kHostAllowed, "raft.bind"});
  }
  return conflicts;
}

Result<std::vector<raft::PeerAddress>> ParseMembers(std::string_view text) {
  return ParseList(text, &ParseMember);
}

raft::Member MakeSelf(const MemberOptions& o, int port, int tls_port) {
  const std::optional<uint64_t> number = NumberInHost(o.host_pattern, o.announce_host);
  const std::string host = AnnouncedHost(o);
  const auto& announce = o.announce;
  const uint64_t supported = commands::SupportedFeatureLevel();
  return {.id = number ? *number + 1 : o.id,
          .raft_host = host,
          .raft_port = o.port == 0 ? 0 : FirstSet({o.announce_port, o.port}),
          .client_host = FirstSet<std::string>({announce.prefers_hostname ? announce.hostname : "",
                                                announce.client_ipv4, announce.client_ipv6,
                                                announce.ip, announce.hostname, host}),
          .client_port = FirstSet({announce.client_port, announce.port, port}),
          .feature_level = std::min(FirstSet({o.feature_level_max, supported}), supported),
          .client_tls_port = FirstSet({announce.client_tls_port, announce.tls_port, tls_port}),
          .standby = o.standby};
}

identity::Peers MakePeers(const MemberOptions& o, const raft::Member& self, bool cache_mode) {
  const std::vector<raft::PeerAddress> members = ParseMembers(o.initial_members).value();
  const std::vector<Address> contacts = ParseList(o.join, &ParseContact).value();
  const std::optional<uint64_t> number = NumberInHost(o.host_pattern, o.announce_host);
  identity::Peers peers;
  peers.may_add = !contacts.empty() || number.has_value();
  peers.cache = cache_mode;
  // Durable nodes that have lost their volumes look like new ones, so only the operator can tell
  // whether an empty cluster is right. A cache is expected to come back empty.
  peers.bootstrap = o.bootstrap == "auto" ? cache_mode && members.size() > 1 : o.bootstrap == "yes";
  peers.first = number.value_or(0) == 0;
  peers.cluster_enabled = o.cluster_enabled;
  peers.voters_max = o.voters_max;
  for (const raft::PeerAddress& member : members) {
    (member.id == self.id ? peers.listed_as : peers.listed.emplace_back()) = {member.host,
                                                                              member.port};
    peers.first = peers.first && member.id >= self.id;
  }
  for (const Address& address : contacts) {
    if (address != identity::AddressOf(self)) peers.listed.push_back(address);
  }
  return peers;
}

Result<raft::NodeId> ReadOwnId(const std::string& dir, bool cache_mode, raft::NodeId configured) {
  const Result<datadir::Identity> stored =
      cache_mode ? datadir::ReadProcessIdentity(dir) : datadir::ReadIdentity(dir);
  // Ignore a damaged identity file here; it is reported later, when the engine is opened.
  if (!stored.ok() || !stored->token) return configured;
  if (configured == stored->node_id || configured == stored->configured_id) return stored->node_id;
  return Status(StatusCode::kConfig,
                fmt::format("{} holds the data of node {}, and this is node {}: correct dir or "
                            "raft.node-id",
                            dir, stored->node_id, configured));
}

Result<ClusterOptions> MakeClusterOptions(const MemberOptions& o, const raft::Member& self) {
  ClusterOptions cluster;
  cluster.self = self;
  cluster.transport.self = self.id;
  cluster.transport.secrets = o.secrets;
  cluster.transport.bind = o.bind;
  cluster.transport.port = o.port;
  cluster.transfer.self = self.id;
  cluster.transfer.bytes_per_second = o.snapshot_bytes_per_second;
  cluster.addresses = ParseMembers(o.initial_members).value();
  cluster.voters_max = o.voters_max;
  if (o.host_pattern.empty()) return cluster;
  KIWI_ASSIGN_OR_RETURN(const size_t size, ReadNodeSetSize(o.size_file));
  cluster.node_set = {.host_pattern = o.host_pattern, .size_file = o.size_file, .size = size};
  return cluster;
}

void KeepHostName(const raft::Membership& stored, ClusterOptions* cluster) {
  raft::Member& self = cluster->self;
  std::vector<raft::PeerAddress> known = cluster->addresses;
  const raft::Member* record = stored.Find(self.id);
  if (record != nullptr) known.push_back({self.id, record->raft_host, record->raft_port});
  // Use a host name only if it is listed with this node's Raft port. A name with another port
  // belongs to a proxy, or to an earlier configuration.
  const auto named = std::ranges::find_if(known, [&self](const raft::PeerAddress& address) {
    return address.id == self.id && address.port == self.raft_port &&
           !IsNumericAddress(address.host);
  });
  if (named != known.end()) self.raft_host = named->host;
}

void WarnIfNotListening(const ClusterOptions& cluster, const std::vector<std::string>& client_binds,
                        net::Resolver* resolver) {
  const raft::Member& self = cluster.self;
  CheckAnnouncedHost("other nodes", self.raft_host, "raft.bind or raft.announce-host",
                     {cluster.transport.bind}, resolver);
  if (self.ClientPort(/*tls=*/false) == 0) return;
  CheckAnnouncedHost("clients", self.client_host, "bind or cluster-announce-ip", client_binds,
                     resolver);
}

}  // namespace kiwi::membership

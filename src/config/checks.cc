#include "config/checks.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "base/log.h"
#include "base/text.h"
#include "config/members.h"
#include "config/option_table.h"

namespace kiwi::config {
namespace {

// `smaller` may not be above `larger` (or, strictly, not equal to it either).
struct Order {
  std::string_view smaller;
  std::string_view larger;
  bool strictly = false;
};
constexpr Order kOrders[] = {
    {"runtime.network-threads-min", "runtime.network-threads-max"},
    {"runtime.storage-threads-min", "runtime.storage-threads-max"},
    {"runtime.scaling.network-queue-low", "runtime.scaling.network-queue-high", true},
    {"runtime.scaling.network-delay-low-us", "runtime.scaling.network-delay-high-us", true},
    {"runtime.scaling.storage-queue-low", "runtime.scaling.storage-queue-high", true},
    {"runtime.scaling.storage-response-low-us", "runtime.scaling.storage-response-high-us", true},
    {"raft.snapshot-bytes", "raft.log-max-bytes"},
    {"raft.max-entry-bytes", "raft.log-max-bytes"},
};

constexpr bool OrdersAreOptions() {
  for (const Order& order : kOrders) {
    if (IndexOf(order.smaller) == kOptionCount || IndexOf(order.larger) == kOptionCount) {
      return false;
    }
  }
  return true;
}
static_assert(OrdersAreOptions());

constexpr size_t kUserPriorities = IndexOf("runtime.priority.user-priorities");

// Why these are no pairs of a user and a level; empty if they are.
std::string FindUserError(const std::vector<std::string>& words) {
  if (words.size() % 2 != 0) return "needs pairs of a user's name and a priority";
  for (size_t i = 0; i < words.size(); i += 2) {
    const std::string& level = words[i + 1];
    if (level != "high" && level != "normal" && level != "low") {
      return fmt::format("the priority {} is not high, normal or low", level);
    }
  }
  return {};
}

constexpr size_t kNodeId = IndexOf("raft.node-id");
constexpr size_t kRaftBind = IndexOf("raft.bind");
constexpr size_t kRaftPort = IndexOf("raft.port");
constexpr size_t kInitialMembers = IndexOf("raft.initial-members");
constexpr size_t kJoin = IndexOf("raft.join");
constexpr size_t kAnnounceHost = IndexOf("raft.announce-host");
constexpr size_t kSecretWords = IndexOf("raft.secret");
constexpr size_t kInsecure = IndexOf("raft.insecure");
constexpr size_t kReplicationFactor = IndexOf("raft.replication-factor");
constexpr std::string_view kHostAllowed = "a numeric IPv4 or IPv6 address, or a host's name";

std::optional<Conflict> FindMemberConflict(std::span<const Value> values) {
  const auto refuse = [](std::string why) {
    return Conflict{kInitialMembers, std::move(why), std::string(kMembersAllowed)};
  };
  const auto members = ParseMembers(values[kInitialMembers].text);
  if (!members.ok()) return refuse(std::string(members.status().message()));
  std::string problem = FindMembersError(*members, static_cast<uint64_t>(values[kNodeId].number));
  if (!problem.empty()) return refuse(std::move(problem));
  const int64_t factor = values[kReplicationFactor].number;
  if (factor == 2) {
    return Conflict{kReplicationFactor,
                    "two voters tolerate no failure: without either of them there is no majority",
                    "0, 1 or at least 3"};
  }
  if (factor != 0 && members->size() > static_cast<size_t>(factor)) {
    return Conflict{
        kReplicationFactor,
        fmt::format("raft.initial-members names {} nodes, all of which vote", members->size()),
        fmt::format("0 (every node votes), or at least {}", members->size()), kInitialMembers};
  }
  if (!members->empty() && values[kRaftPort].number == 0) {
    return Conflict{kRaftPort, "raft.initial-members needs it, so that the other nodes can connect",
                    "1 to 65535", kInitialMembers};
  }
  return std::nullopt;
}

std::optional<Conflict> FindJoinConflict(std::span<const Value> values) {
  if (values[kJoin].text.empty()) return std::nullopt;
  if (const auto contacts = ParseContacts(values[kJoin].text); !contacts.ok()) {
    return Conflict{kJoin, std::string(contacts.status().message()),
                    "host:port,host:port,… of members of the cluster, with their raft.port"};
  }
  if (!values[kInitialMembers].text.empty()) {
    return Conflict{kJoin, "lists this node's peers, as raft.initial-members does",
                    "one of the two lines", kInitialMembers};
  }
  if (constexpr size_t kBootstrap = IndexOf("raft.bootstrap"); values[kBootstrap].text == "yes")
    return Conflict{kBootstrap, "a node with raft.join founds no cluster", "no", kJoin};
  if (values[kRaftPort].number == 0) {
    return Conflict{kRaftPort, "raft.join needs it, so that the other members can connect",
                    "1 to 65535", kJoin};
  }
  return std::nullopt;
}

std::optional<Conflict> FindPatternConflict(std::span<const Value> values) {
  constexpr size_t kPattern = IndexOf("raft.host-pattern");
  constexpr size_t kSizeFile = IndexOf("raft.size-file");
  const std::string& pattern = values[kPattern].text;
  if (pattern.empty() != values[kSizeFile].text.empty()) {
    return Conflict{kSizeFile, "works only together with raft.host-pattern",
                    "both options or neither", kPattern};
  }
  if (pattern.empty()) return std::nullopt;
  if (!values[kInitialMembers].text.empty() || !values[kJoin].text.empty() ||
      values[kNodeId].number != 1) {
    return Conflict{kPattern, "replaces raft.node-id, raft.initial-members and raft.join",
                    "either this line or those"};
  }
  if (values[kRaftPort].number == 0) {
    return Conflict{kRaftPort, "raft.host-pattern needs it, so that the other nodes can connect",
                    "1 to 65535", kPattern};
  }
  if (const int64_t factor = values[kReplicationFactor].number; factor != 0 && factor < 3) {
    return Conflict{kReplicationFactor, "the first three nodes of raft.host-pattern all vote",
                    "0 (every node votes), or at least 3", kPattern};
  }
  if (NumberInHost(pattern, values[kAnnounceHost].text)) return std::nullopt;
  return Conflict{kAnnounceHost, "does not fit raft.host-pattern",
                  "the pattern with this node's number in place of *", kPattern};
}

// Whether clients and nodes would be listened to at one and the same place.
bool PortsCollide(std::span<const Value> values) {
  const int64_t port = values[kRaftPort].number;
  if (port == 0 ||
      (port != values[IndexOf("port")].number && port != values[IndexOf("tls-port")].number)) {
    return false;
  }
  const std::string& raft = values[kRaftBind].text;
  for (std::string_view address : values[IndexOf("bind")].words) {
    if (address.starts_with('-')) address.remove_prefix(1);
    if (address == raft || IsWildcardAddress(address)) return true;
  }
  return IsWildcardAddress(raft);
}

// Whoever knows a secret can speak as a node, and one recorded handshake allows guessing it offline.
std::optional<Conflict> FindSecretConflict(std::span<const Value> values) {
  constexpr size_t kSecretBytesMin = 32;
  if (values[kRaftPort].number == 0 || values[kInsecure].number != 0 ||
      IsLoopbackAddress(values[kRaftBind].text)) {
    return std::nullopt;
  }
  const std::vector<std::string>& secrets = values[kSecretWords].words;
  const auto is_weak = [](const std::string& secret) { return secret.size() < kSecretBytesMin; };
  if (!secrets.empty() && std::ranges::none_of(secrets, is_weak)) return std::nullopt;
  return Conflict{
      kRaftBind,
      fmt::format("other machines can reach this address, but {}",
                  secrets.empty() ? "no raft.secret protects the cluster"
                                  : "a raft.secret is so short that it can be guessed"),
      fmt::format("a raft.secret or raft.secret-file of at least {} characters (openssl rand -hex "
                  "32), the same on all nodes; an address that only this machine can reach "
                  "(127.0.0.1); or raft.insecure yes, if every machine that can connect may read "
                  "and change all data",
                  kSecretBytesMin),
      kRaftPort};
}

std::optional<Conflict> FindElectionConflict(std::span<const Value> values) {
  constexpr size_t kHeartbeat = IndexOf("raft.heartbeat-ms");
  constexpr size_t kMin = IndexOf("raft.election-timeout-min-ms");
  constexpr size_t kMax = IndexOf("raft.election-timeout-max-ms");
  if (values[kMin].number < 2 * values[kHeartbeat].number) {
    return Conflict{kMin,
                    fmt::format("must be at least two heartbeats (raft.heartbeat-ms {})",
                                values[kHeartbeat].text),
                    fmt::format("at least {}", 2 * values[kHeartbeat].number), kHeartbeat};
  }
  // Nodes that all draw the same timeout would split their votes again and again.
  const int64_t least = values[kMin].number + values[kHeartbeat].number;
  if (values[kMax].number == 0 || values[kMax].number >= least) return std::nullopt;
  return Conflict{
      kMax,
      fmt::format("must be at least one heartbeat above raft.election-timeout-min-ms, which is {}",
                  values[kMin].text),
      fmt::format("0, or at least {}", least), kMin};
}

// Ids, addresses and numbers of the cluster's nodes.
std::optional<Conflict> FindGroupConflict(std::span<const Value> values) {
  const std::string& bind = values[kRaftBind].text;
  if (!IsNumericAddress(bind) && !IsWildcardAddress(bind)) {
    return Conflict{kRaftBind, "is not an IP address",
                    "a numeric IPv4 or IPv6 address; * or ::* for all addresses"};
  }
  if (PortsCollide(values)) {
    return Conflict{kRaftPort, "clients connect to this port at the same address",
                    "a port other than those for clients"};
  }
  for (const size_t option :
       {kAnnounceHost, IndexOf("cluster-announce-ip"), IndexOf("cluster-announce-hostname"),
        IndexOf("cluster-announce-client-ipv4"), IndexOf("cluster-announce-client-ipv6")}) {
    const std::string& host = values[option].text;
    if (host.empty() || (IsHost(host) && !IsWildcardAddress(host))) continue;
    return Conflict{option, "is not an address at which others can reach this node",
                    std::string(kHostAllowed)};
  }
  const std::string& announced = values[kAnnounceHost].text;
  if (auto conflict = FindPatternConflict(values)) return conflict;
  if (auto conflict = FindMemberConflict(values)) return conflict;
  if (auto conflict = FindJoinConflict(values)) return conflict;
  if (announced.empty() && IsWildcardAddress(bind) && values[kInitialMembers].text.empty()) {
    return Conflict{kAnnounceHost,
                    "is needed because raft.bind means all addresses: name the one that clients "
                    "and other nodes use",
                    std::string(kHostAllowed), kRaftBind};
  }
  return FindSecretConflict(values);
}

std::optional<Conflict> FindTlsConflict(std::span<const Value> values) {
  const auto is_set = [values](std::string_view name) {
    const std::string& text = values[IndexOf(name)].text;
    return !text.empty() && text != "no" && text != "0";
  };
  const auto missing = [](std::string_view name, std::string_view by) {
    return Conflict{IndexOf(name), fmt::format("is needed for {}", by), "a PEM file", IndexOf(by)};
  };
  if (is_set("tls-client-cert-file") && !is_set("tls-client-key-file")) {
    return missing("tls-client-key-file", "tls-client-cert-file");
  }
  // These options turn TLS on. The flag is true if the option makes Kiwi verify peers' certificates.
  const std::pair<std::string_view, bool> uses[] = {
      {"tls-port", is_set("tls-auth-clients")},
      {"network.sentinel-tls-port", is_set("tls-auth-clients")},
      {"tls-cluster", true},
      {"tls-replication", true},
      {"tls.cluster-transition", true},
      {"metrics.tls", values[IndexOf("metrics.tls")].text == "mutual"}};
  for (const auto& [use, verifies] : uses) {
    if (!is_set(use)) continue;
    if (!is_set("tls-cert-file")) return missing("tls-cert-file", use);
    if (!is_set("tls-key-file")) return missing("tls-key-file", use);
    if (verifies && !is_set("tls-ca-cert-file") && !is_set("tls-ca-cert-dir")) {
      return missing("tls-ca-cert-file", use);
    }
  }
  if (!is_set("raft.port") || is_set("raft.secret") || is_set("tls.node-names"))
    return std::nullopt;
  for (const std::string_view use : {"tls-cluster", "tls-replication", "tls.cluster-transition"}) {
    if (!is_set(use)) continue;
    return Conflict{IndexOf(use), "needs raft.secret or tls.node-names to tell nodes from clients"};
  }
  return std::nullopt;
}

}  // namespace

std::optional<Conflict> FindConflict(std::span<const Value> values) {
  for (const Order& order : kOrders) {
    const Value& smaller = values[IndexOf(order.smaller)];
    const Value& larger = values[IndexOf(order.larger)];
    if (order.strictly ? smaller.number < larger.number : smaller.number <= larger.number) continue;
    return Conflict{IndexOf(order.smaller),
                    fmt::format("must be {} {}, which is {}", order.strictly ? "below" : "at most",
                                order.larger, larger.text),
                    {},
                    IndexOf(order.larger)};
  }
  if (auto conflict = FindElectionConflict(values)) return conflict;
  if (auto conflict = FindGroupConflict(values)) return conflict;
  if (auto conflict = FindTlsConflict(values)) return conflict;
  constexpr size_t kPort = IndexOf("port");
  const bool tcp = values[kPort].number != 0 || values[IndexOf("tls-port")].number != 0;
  if (!tcp && values[IndexOf("unixsocket")].text.empty()) {
    return Conflict{kPort, "without a TCP port or a unixsocket no client could connect"};
  }
  if (tcp && values[IndexOf("bind")].words.empty()) {
    return Conflict{IndexOf("bind"),
                    "names no address to listen on; to turn TCP off, set port to 0"};
  }
  if (std::string reason = FindUserError(values[kUserPriorities].words); !reason.empty()) {
    return Conflict{kUserPriorities, std::move(reason)};
  }
  constexpr size_t kLogLevels = IndexOf("log.levels");
  if (const auto levels = ParseLogLevels("notice", values[kLogLevels].words); !levels.ok()) {
    return Conflict{kLogLevels, std::string(levels.status().message())};
  }
  constexpr size_t kAclFile = IndexOf("aclfile");
  if (!values[kAclFile].text.empty() && !values[IndexOf("user")].words.empty()) {
    return Conflict{kAclFile, "there are `user` lines as well", "one of the two"};
  }
  constexpr size_t kBootId = IndexOf("fault.boot-id");
  if (!values[kBootId].text.empty() && values[IndexOf("fault.enabled")].number == 0) {
    return Conflict{kBootId, "needs fault.enabled yes"};
  }
  constexpr size_t kPoison = IndexOf("fault.poison");
  if (values[kPoison].number != 0 && values[IndexOf("fault.enabled")].number == 0) {
    return Conflict{kPoison, "needs fault.enabled yes"};
  }
  constexpr size_t kFaultInjectionFs = IndexOf("fault.file-layer");
  if (values[kFaultInjectionFs].text == "yes" && values[IndexOf("fault.enabled")].number == 0) {
    return Conflict{kFaultInjectionFs, "needs fault.enabled yes", "auto or no"};
  }
  constexpr size_t kReplicaOf = IndexOf("replicaof");
  if (!values[kReplicaOf].words.empty() && AsciiLower(values[kReplicaOf].text) != "no one") {
    return Conflict{
        kReplicaOf,
        "Kiwi replicates by Raft and cannot be the replica of a Redis server; use "
        "raft.join to join other Kiwi nodes, or kiwi-ctl import to copy the data of Redis"};
  }
  return std::nullopt;
}

}  // namespace kiwi::config

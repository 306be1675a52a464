// The options that connect a node with its cluster.
#pragma once

#include <atomic>
#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "config/option.h"
#include "net/resolver.h"
#include "raft/core/types.h"
#include "raft/identity/view.h"
#include "raft/snapshot/transfer.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// A member's options, as read from the configuration. MemberRows describes each option.
struct MemberOptions {
  raft::NodeId id = 0;
  std::string bind;
  int port = 0;
  std::vector<std::string> secrets;
  bool insecure = false;
  std::string initial_members;
  std::string bootstrap;
  std::string join;
  std::string host_pattern;
  std::string size_file;
  uint64_t feature_level_max = 0;
  size_t voters_max = 0;
  bool standby = false;
  int64_t shutdown_wait_s = 0;
  std::string announce_host;
  int announce_port = 0;
  bool cluster_enabled = false;
  std::string real_roles;

  // The cluster-announce-* options: the address that this node announces to clients.
  struct {
    std::string ip;
    std::string hostname;
    bool prefers_hostname = false;
    int port = 0;
    int tls_port = 0;
    std::string client_ipv4;
    std::string client_ipv6;
    int client_port = 0;
    int client_tls_port = 0;
  } announce;

  uint64_t snapshot_bytes_per_second = 0;
  int64_t checksum_interval_ms = 0;
  bool auto_repair = false;
  int64_t min_replicas = 0;
};

config::Rows MemberRows(MemberOptions& o);
// Returns the conflicts among the options. All other functions that take MemberOptions require
// conflict-free options.
std::vector<config::Conflict> FindConflicts(const MemberOptions& o);

// Parses a list like "1@host:port,2@[::1]:port". Returns kConfig, naming the malformed item.
Result<std::vector<raft::PeerAddress>> ParseMembers(std::string_view text);

// Returns the member record that this node announces. `port` and `tls_port` are the node's client
// ports. The id comes from the configuration, not from the data directory.
raft::Member MakeSelf(const MemberOptions& o, int port, int tls_port);
// Returns the nodes that an uninitialized node contacts in order to join. The hosts of a NodeSet
// are left out, because they change at run time.
identity::Peers MakePeers(const MemberOptions& o, const raft::Member& self, bool cache_mode);
// Returns the node id in the stored identity, or `configured` if none is stored. Returns kConfig if
// `dir` belongs to another node.
Result<raft::NodeId> ReadOwnId(const std::string& dir, bool cache_mode, raft::NodeId configured);

struct NodeSetOptions {
  std::string host_pattern;  // Empty if the node is not part of a NodeSet.
  std::string size_file;
  size_t size = 0;  // The number of nodes in the set when this node started.
};

// Reads the number of nodes from raft.size-file. Returns kConfig unless the number is between 3 and
// identity::kMembersMax.
Result<size_t> ReadNodeSetSize(const std::string& path);

// A cluster whose nodes share one configuration and differ only by the number in their host names,
// like the pods of a StatefulSet (docs/decisions/069). A file says how many nodes there should be.
// Thread-safe, except for Refresh.
class NodeSet {
 public:
  explicit NodeSet(const NodeSetOptions& options) : options_(options), size_(options.size) {}

  bool enabled() const { return !options_.host_pattern.empty(); }
  size_t size() const { return size_; }
  // Rereads raft.size-file, and keeps the old size if that fails. May block. Always call this from
  // the same thread.
  void Refresh();

  // Returns true if the host fits the pattern, but its number is size() or higher.
  bool IsSurplus(const std::string& host) const;
  // Returns true if the host would be surplus in the smallest possible set.
  bool MayBecomeSurplus(const std::string& host) const;
  // Returns the host names with the numbers 0 to size() - 1.
  std::vector<std::string> Hosts() const;

 private:
  const NodeSetOptions options_;
  std::atomic<size_t> size_;
  std::string last_error_;  // used only by Refresh
};

struct ClusterOptions {
  raft::Member self;  // the record that this node announces
  raft::TransportOptions transport;
  raft::SnapshotTransferOptions transfer;
  // The addresses from raft.initial-members. Connection attempts alternate between these and the
  // addresses recorded in the membership.
  std::vector<raft::PeerAddress> addresses;
  // The newest membership known at startup (DataDir::remembered_membership). It may be newer than
  // the membership in the log.
  raft::Membership remembered;
  NodeSetOptions node_set;
  size_t voters_max = 0;  // Automatic promotion stops at this many voters; 0 means no limit.
};

// Builds the options of class Cluster from the configuration. Fails if raft.size-file is unusable.
Result<ClusterOptions> MakeClusterOptions(const MemberOptions& o, const raft::Member& self);

// Makes the node announce the host name that its cluster already knows it by, because a name stays
// valid when the machine's IP address changes. The name comes from raft.initial-members or from the
// stored membership.
void KeepHostName(const raft::Membership& stored, ClusterOptions* cluster);

// Logs a warning for each host that this node announces but does not listen on. `client_binds`
// holds the addresses from the `bind` option. DNS lookups are asynchronous, so warnings may be
// logged after this returns, for as long as `resolver` exists.
void WarnIfNotListening(const ClusterOptions& cluster, const std::vector<std::string>& client_binds,
                        net::Resolver* resolver);

}  // namespace kiwi::membership

// The running servers from which an import reads.
#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/client.h"
#include "ctl/import/report.h"
#include "ctl/member.h"
#include "ctl/queries.h"
#include "shard/core/slots.h"

namespace kiwi::ctl {

// The connections of an import have this name, which tells them from those of applications.
inline constexpr char kImportClientName[] = "kiwi-ctl-import";

// redis[s]://[[user]:password@]host[:port][/0]
struct SourceAddress {
  Address address;
  client::ConnectOptions connect;
  ServerIdentity identity = {};  // Verified by each connection.
};
inline bool IsTlsUrl(std::string_view url) { return url.starts_with("rediss://"); }
// `connect` must have a TLS context exactly if IsTlsUrl(url). The URL or KIWI_IMPORT_AUTH adds the login.
// Errors repeat no part of the URL.
Result<SourceAddress> ParseSource(const std::string& url, client::ConnectOptions connect);

// Returns true if the host refuses connections to the port. Unlike a timeout, that proves that the server is
// not running. Blocks for up to a second for each of the host's addresses.
bool NobodyListens(const Address& address);

// Returns the value of `name` in a line such as "a=1 b=2", or an empty string.
std::string NamedValue(const std::string& line, char separator, const std::string& name);
// Returns the replicas in a reply to INFO. Skips those without a port, such as imports: they serve no clients,
// and cannot be promoted.
std::vector<Member> ListReplicas(const std::string& info);

// One running server of the source: Redis, Valkey, Kvrocks or a node of Kiwi. Not thread-safe.
class SourceServer final : public Queryable {
 public:
  explicit SourceServer(SourceAddress source) : source_(std::move(source)) {}

  // Connects if necessary. Returns kNetwork if the server cannot be reached, and kUnavailable if it keeps
  // loading, running a script or waiting for a leader.
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Returns a connection for the caller's own use. Hands over that of AskAll if there is one, so that
  // a plain import needs only one connection.
  Result<std::unique_ptr<client::Client>> TakeConnection();
  // Opens an additional connection.
  Result<std::unique_ptr<client::Client>> Connect() const;
  const SourceAddress& address() const { return source_; }

  // Call this first if the source is a node of Kiwi. Returns its ClusterFingerprint. Later
  // connections must reach the same node.
  Result<std::string> RecognizeKiwi();
  bool is_kiwi() const { return members_ > 0; }
  // Makes a node of Kiwi apply all that its cluster has acknowledged. Returns kUnavailable if it cannot.
  Status AwaitCluster();
  // Returns true if this reply to INFO shows a replica. Every node of Kiwi takes writes, so none is a replica.
  bool IsReplica(const std::string& info) const;
  // Returns kAborted if this reply to INFO shows a replica that has lost its master.
  Status CheckLink(const std::string& info) const;
  // Returns true if other nodes can take writes while this server is down.
  bool has_peers() const { return members_ > 1 || assumes_peers_ || !replicas_.empty(); }
  void AssumePeers() { assumes_peers_ = true; }
  // Remembers the peers that this reply to INFO shows. MasterOffset does so, too.
  void NotePeers(const std::string& info);
  void NoteReplica(const Address& replica) { replicas_.insert(replica); }
  // Asks each remembered replica that the server no longer lists, and returns those that are still replicas.
  // Warns of those that do not answer. Returns kAborted if one has become a master, or refuses
  // to tell.
  Result<std::vector<SourceAddress>> FindFormerReplicas(ImportReport* report);

  // Returns the server's replication offset. Fails as AskAll and CheckLink do, or with kInvalidArgument if the
  // server does not report it.
  Result<uint64_t> MasterOffset();

 private:
  Result<Replies> AskOnce(uint64_t db, const std::vector<Command>& commands);

  SourceAddress source_;
  std::unique_ptr<client::Client> client_;
  uint64_t selected_db_ = 0;
  size_t members_ = 0;  // Size of Kiwi's cluster at the start; 0 for other servers.
  bool assumes_peers_ = false;
  std::set<Address> replicas_;  // All that were ever seen.
};

// A line of CLUSTER NODES.
struct ListedNode {
  std::string id;
  std::string endpoint;  // ip:port[@bus-port[,host name[,...]]]
  std::string master;
  bool myself = false;
  bool connected = false;
  bool migrating = false;
  shard::SlotSet slots;

  Member AsMember(bool tls) const;
};

// Parses a reply to CLUSTER NODES. Returns kInvalidArgument for malformed slots.
Result<std::vector<ListedNode>> ParseClusterNodes(const std::string& text);

// The server that the operator has named, or all masters of its cluster. Commands without keys go to the
// first server. Not thread-safe.
class SourceCluster final : public Queryable {
 public:
  explicit SourceCluster(const SourceAddress& named) { servers_.emplace_back(named); }

  // Replaces the named server by the masters that have slots, unless it has all keys itself. Call this once,
  // for a server in cluster mode.
  Status FindMasters(bool is_kiwi);
  // Fails if a slot is migrating, is not served, or has another master than at first. The streams of two masters have no
  // common order, so a key that has moved may be missing.
  Status CheckUnchanged();

  std::deque<SourceServer>& servers() { return servers_; }
  SourceServer& first() { return servers_.front(); }
  bool several() const { return servers_.size() > 1; }

  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  Status ForEachPart(const PartVisitor& visit) override;

 private:
  std::deque<SourceServer> servers_;
  std::vector<shard::SlotSet> slots_;  // By server; empty before FindMasters.
  bool is_kiwi_ = false;
};

}  // namespace kiwi::ctl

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

#include "base/function_ref.h"
#include "cluster/shards/core/slots.h"
#include "ctl/import/report.h"
#include "ctl/member.h"
#include "ctl/queries.h"
#include "net/client/client.h"

namespace kiwi::ctl {

// Returns the client name of this process's connections, which tells them from those of
// applications and of other imports. It begins with kImportClientPrefix.
inline constexpr char kImportClientPrefix[] = "kiwi-ctl-import-";
const std::string& ImportClientName();
// Returns true if this line of CLIENT LIST shows a connection of another import.
bool IsOtherImport(const std::string& client);

struct SourceAddress {
  Address address;
  client::ConnectOptions connect;
  ServerIdentity identity = {};  // Verified by each connection.
};
// Parses a source URL (ctl/url.h). `connect` must have a TLS context if and only if IsTlsUrl(url).
// The credentials come from the URL or from KIWI_IMPORT_AUTH. Error messages never quote the URL,
// which may contain a password.
Result<SourceAddress> ParseSource(const std::string& url, client::ConnectOptions connect);

// Returns the options for connections to Sentinels. KIWI_IMPORT_SENTINEL_AUTH holds their password,
// and they use TLS if the source does.
client::ConnectOptions SentinelLogin(client::ConnectOptions source_login);
// If a Sentinel answers at the address, returns its master, and otherwise `source` itself.
// `master_name` may be empty if the Sentinel watches only one master.
Result<SourceAddress> FindMasterOfSentinel(SourceAddress source, const std::string& master_name);

// Returns true if the host refuses connections to the port. Unlike a timeout, that proves that the
// server is not running. Blocks for up to a second for each of the host's addresses.
bool NobodyListens(const Address& address);

// Returns the value of `name` in a line such as "a=1 b=2", or an empty string.
std::string NamedValue(const std::string& line, char separator, const std::string& name);

// One running server of the source: Redis, Valkey, Kvrocks or a node of Kiwi. Not thread-safe.
class SourceServer final : public Queryable {
 public:
  explicit SourceServer(SourceAddress source) : source_(std::move(source)) {}

  // Connects if necessary. Returns kNetwork if the server is unreachable. Returns kUnavailable if,
  // after retries, it is still loading, running a script or waiting for a leader.
  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  // Works like AskAll, with up to `attempts` attempts. Calls `on_refusal` before each retry, and
  // gives up if it returns an error.
  Result<Replies> AskWithRetries(uint64_t db, const std::vector<Command>& commands, int attempts,
                                 FunctionRef<Status(const Status& refusal)> on_refusal);
  // Returns a connection for the caller's own use. Hands over the connection that AskAll uses if
  // there is one, so that a plain import needs only one connection.
  Result<std::unique_ptr<client::Client>> TakeConnection();
  // Drops the connection if the server has closed it because of its idle `timeout`, so that the
  // next call reconnects. Do not call this during a scan, because the new connection may reach a
  // different process.
  void DropClosedConnection();
  // Opens an additional connection.
  Result<std::unique_ptr<client::Client>> Connect() const;
  const SourceAddress& address() const { return source_; }

  // Marks this server as a Kiwi node, and returns its ClusterFingerprint. Later connections must
  // reach the same node. If the source is Kiwi, call this before other methods.
  Result<std::string> RecognizeKiwi();
  bool is_kiwi() const { return is_kiwi_; }
  // Waits until this Kiwi node has applied every write that its cluster has acknowledged. Returns
  // kUnavailable if it cannot.
  Status AwaitCluster();
  // Returns true if this INFO reply comes from a replica. A Kiwi node never counts as one, because
  // followers accept writes too.
  bool IsReplica(const std::string& info) const;
  // Returns kAborted if this reply to INFO shows a replica that has lost its master.
  Status CheckLink(const std::string& info) const;

  // Returns the server's replication offset. Fails as AskAll and CheckLink do, or with
  // kInvalidArgument if the server does not report it. With `stream_id`, returns kUnavailable if
  // the offset belongs to another replication stream.
  Result<uint64_t> MasterOffset(std::string_view stream_id = {});

 private:
  Result<Replies> AskOnce(uint64_t db, const std::vector<Command>& commands);

  SourceAddress source_;
  std::unique_ptr<client::Client> client_;
  uint64_t selected_db_ = 0;
  bool is_kiwi_ = false;
};

// Remembers every server that is ever seen in the source's replication tree, because a promoted
// replica could take writes that the import would miss. The master's replica list is not enough: it
// omits replicas of replicas, forgets a replica that disconnects, and keeps one whose link has died
// silently.
//
// Not thread-safe.
class ReplicaTracker {
 public:
  // Starts tracking the replication tree below `root`, which must outlive the tracker. `info` is
  // the root's INFO reply.
  void Track(SourceServer* root, const std::string& info);
  // Remembers the replicas that the roots list now. Asks no replica, so one that hangs delays
  // nothing.
  void Poll();
  // Queries every remembered server, and returns those that are still replicas in the tree. Returns
  // kAborted if a server has left the tree, or if it is no longer listed as a replica and refuses
  // to answer. Warns about other servers that cannot be queried; with `needs_listed`, fails instead
  // if such a server is still listed.
  Result<std::vector<SourceAddress>> Verify(bool needs_listed, ImportReport* report);

 private:
  // Remembers and returns the replicas in a server's reply to INFO. Returns none if the server is
  // outside the tree.
  std::vector<Address> Note(const std::string& info, bool is_root);

  std::vector<SourceServer*> roots_;
  std::set<std::string> streams_;  // Each master_replid that a root has had.
  std::vector<Address> replicas_;  // Append-only.
};

// A line of CLUSTER NODES.
struct ListedNode {
  std::string id;
  std::string endpoint;  // ip:port[@bus-port[,host name[,...]]]
  std::string master;
  std::string epoch;
  bool myself = false;
  bool connected = false;
  bool migrating = false;
  shards::SlotSet slots;

  Member AsMember(bool tls) const;
};

// Parses a reply to CLUSTER NODES. Returns kInvalidArgument for malformed slots.
Result<std::vector<ListedNode>> ParseClusterNodes(const std::string& text);

// The server that the operator has named, or all masters of its cluster. Commands without keys go
// to the first server. Not thread-safe.
class SourceCluster final : public Queryable {
 public:
  explicit SourceCluster(const SourceAddress& named) { servers_.emplace_back(named); }

  // Replaces the server given on the command line with all masters that own slots, unless that
  // server holds all keys itself. Call this once, and only for a server in cluster mode.
  Status FindMasters(bool is_kiwi);
  // Fails if a slot is migrating, is not served, or has changed its master or epoch since the first
  // call. The replication streams of two masters are not ordered relative to each other, so a key
  // that moved between them could be missing in Kiwi.
  Status CheckUnchanged();

  std::deque<SourceServer>& servers() { return servers_; }
  SourceServer& first() { return servers_.front(); }
  // Returns the slots of servers()[index]. Requires FindMasters.
  const shards::SlotSet& SlotsOf(size_t index) const { return slots_[index]; }
  bool several() const { return servers_.size() > 1; }

  Result<Replies> AskAll(uint64_t db, const std::vector<Command>& commands) override;
  Status ForEachPart(const PartVisitor& visit) override;

 private:
  std::deque<SourceServer> servers_;
  std::vector<shards::SlotSet> slots_;  // By server; empty before FindMasters.
  std::vector<std::string> epochs_;     // By server; set by the first CheckUnchanged.
  bool is_kiwi_ = false;
};

}  // namespace kiwi::ctl

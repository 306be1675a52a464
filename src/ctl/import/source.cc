#include "ctl/import/source.h"

#include <netdb.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <map>
#include <optional>
#include <sstream>
#include <utility>

#include "base/numbers.h"
#include "base/process.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "ctl/import/pipeline.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"
#include "ctl/url.h"

namespace kiwi::ctl {

// --- SourceServer ---

namespace {

using client::Client;
using client::Value;

constexpr int64_t kSourceReplyMs = 10'000;
constexpr int64_t kDumpReplyMs = 600'000;  // The source is silent while it encodes a large value.

bool RefusesConnection(const addrinfo& address) {
  const int fd = socket(address.ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
  if (fd < 0) return false;
  const timeval timeout = {.tv_sec = 1, .tv_usec = 0};  // Also limits connect().
  setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout));
  const bool refused =
      connect(fd, address.ai_addr, address.ai_addrlen) != 0 && errno == ECONNREFUSED;
  close(fd);
  return refused;
}

}  // namespace

Result<SourceAddress> ParseSource(const std::string& url, client::ConnectOptions connect) {
  const std::optional<ServerUrl> parsed = ParseServerUrl(url);
  if (!parsed) {
    return Status(StatusCode::kInvalidArgument,
                  "the source is neither a file nor redis[s]://[user:password@]host[:port]");
  }
  if (parsed->selects_database) {
    return Status(StatusCode::kInvalidArgument,
                  "an import copies all databases, so end the URL after the port");
  }
  connect.user = parsed->user;
  connect.password =
      parsed->password.empty() ? ReadSecretVariable("KIWI_IMPORT_AUTH") : parsed->password;
  return SourceAddress{.address = parsed->address, .connect = std::move(connect)};
}

std::string NamedValue(const std::string& line, char separator, const std::string& name) {
  std::istringstream fields(line);
  for (std::string field; std::getline(fields, field, separator);) {
    if (field.starts_with(name + "=")) return field.substr(name.size() + 1);
  }
  return {};
}

const std::string& ImportClientName() {
  static const std::string name = kImportClientPrefix + std::to_string(EntropySeed());
  return name;
}

bool IsOtherImport(const std::string& client) {
  const std::string name = NamedValue(client, ' ', "name");
  // A master may list the link of a replica that has exited, until it next writes to it.
  return name.starts_with(kImportClientPrefix) && name != ImportClientName() &&
         NamedValue(client, ' ', "flags").find('S') == std::string::npos;
}

client::ConnectOptions SentinelLogin(client::ConnectOptions source_login) {
  source_login.user.clear();
  source_login.password = ReadSecretVariable("KIWI_IMPORT_SENTINEL_AUTH");
  return source_login;
}

Result<SourceAddress> FindMasterOfSentinel(SourceAddress source, const std::string& master_name) {
  Result<Value> info = SourceServer(source).Ask(0, {"INFO", "sentinel"});
  if (info.ok() ? info->error : info.status().code() == StatusCode::kInvalidArgument) {
    info =
        SourceServer({source.address, SentinelLogin(source.connect)}).Ask(0, {"INFO", "sentinel"});
  }
  if (!info.ok() || InfoField(info->text, "sentinel_masters").empty()) return source;
  std::set<std::string> addresses;
  std::string names;
  for (uint64_t i = 0; i < InfoNumber(info->text, "sentinel_masters"); ++i) {
    const std::string master = InfoField(info->text, "master" + std::to_string(i));
    const std::string name = NamedValue(master, ',', "name");
    if (master_name.empty() || name == master_name)
      addresses.insert(NamedValue(master, ',', "address"));
    names += " " + name;
  }
  if (addresses.size() != 1) {
    return Status(StatusCode::kInvalidArgument,
                  "the source is a Sentinel; choose one of its masters with --master:" + names);
  }
  KIWI_ASSIGN_OR_RETURN(source.address, ParseAddress(*addresses.begin()));
  PrintNote("the source is a Sentinel, whose master is " + source.address.ToString());
  return source;
}

bool NobodyListens(const Address& address) {
  addrinfo hints = {};
  hints.ai_socktype = SOCK_STREAM;
  addrinfo* list = nullptr;
  if (getaddrinfo(address.host.c_str(), std::to_string(address.port).c_str(), &hints, &list) != 0) {
    return false;
  }
  bool refused = true;
  for (const addrinfo* at = list; at != nullptr && refused; at = at->ai_next) {
    refused = RefusesConnection(*at);
  }
  freeaddrinfo(list);
  return refused;
}

Result<std::unique_ptr<Client>> SourceServer::Connect() const {
  KIWI_ASSIGN_OR_RETURN(
      MemberConnection connection,
      ConnectToMember({source_.address, source_.identity}, source_.connect, kSourceReplyMs));
  KIWI_RETURN_IF_ERROR(
      connection.client->Command({"CLIENT", "SETNAME", ImportClientName()}).status());
  return std::move(connection.client);
}

// No reply is outstanding between calls, so a readable socket means that the server has closed the
// connection.
void SourceServer::DropClosedConnection() {
  if (client_ == nullptr) return;
  if (pollfd ready = {client_->fd(), POLLIN, 0}; poll(&ready, 1, 0) > 0) client_ = nullptr;
}

Result<std::unique_ptr<Client>> SourceServer::TakeConnection() {
  if (client_ == nullptr) return Connect();
  client_->SetTimeout(kSourceReplyMs);
  return std::move(client_);
}

Result<std::string> SourceServer::RecognizeKiwi() {
  KIWI_ASSIGN_OR_RETURN(const Value status, Ask(0, {"RAFT.STATUS"}));
  if (status.error) {
    return Status(StatusCode::kInvalidArgument, "the source refused RAFT.STATUS: " + status.text);
  }
  is_kiwi_ = true;
  source_.identity = KiwiIdentity(status);
  return ClusterFingerprint(status);
}

Result<Replies> SourceServer::AskAll(uint64_t db, const std::vector<Command>& commands) {
  // A Kiwi node waits for a leader before it refuses a command, which lengthens each attempt.
  constexpr int kAttempts = 20;
  return AskWithRetries(db, commands, kAttempts, [](const Status&) { return Status(); });
}

Result<Replies> SourceServer::AskWithRetries(uint64_t db, const std::vector<Command>& commands,
                                             int attempts,
                                             FunctionRef<Status(const Status&)> on_refusal) {
  for (int attempt = 1;; ++attempt) {
    KIWI_ASSIGN_OR_RETURN(Replies replies, AskOnce(db, commands));
    const auto refused = std::ranges::find_if(replies, client::IsTransientError);
    if (refused == replies.end()) return replies;
    Status refusal(StatusCode::kUnavailable, "the source does not serve: " + refused->text);
    if (attempt == attempts) return refusal;
    KIWI_RETURN_IF_ERROR(on_refusal(refusal));
    runtime::Pause(200ms);
  }
}

Result<Replies> SourceServer::AskOnce(uint64_t db, const std::vector<Command>& commands) {
  if (client_ == nullptr) {
    KIWI_ASSIGN_OR_RETURN(client_, Connect());
    selected_db_ = 0;
  }
  const bool dumps = !commands.empty() && commands.back().front() == "DUMP";
  client_->SetTimeout(dumps ? kDumpReplyMs : kSourceReplyMs);
  Result<Replies> replies = AskInDatabase(client_.get(), &selected_db_, db, commands);
  if (!replies.ok()) client_ = nullptr;
  return replies;
}

// LINEARIZABLE stays set on the connection, so the later comparison does not read stale data
// either.
Status SourceServer::AwaitCluster() {
  KIWI_ASSIGN_OR_RETURN(const Replies replies,
                        AskAll(0, {{"CLIENT", "CONSISTENCY", "LINEARIZABLE"}, {"DBSIZE"}}));
  const auto refused = std::ranges::find_if(replies, &Value::error);
  if (refused == replies.end()) return {};
  return {StatusCode::kUnavailable, "the source refuses a linearizable read: " + refused->text};
}

bool SourceServer::IsReplica(const std::string& info) const {
  return !is_kiwi() && InfoField(info, "role") == "slave";
}

Status SourceServer::CheckLink(const std::string& info) const {
  if (!IsReplica(info) || InfoField(info, "master_link_status") == "up") return {};
  return {StatusCode::kAborted,
          "the source is a replica that has lost its master, so it may lack writes"};
}

Result<uint64_t> SourceServer::MasterOffset(std::string_view stream_id) {
  if (is_kiwi()) KIWI_RETURN_IF_ERROR(AwaitCluster());
  KIWI_ASSIGN_OR_RETURN(const Value info, Ask(0, {"INFO", "replication"}));
  KIWI_RETURN_IF_ERROR(CheckLink(info.text));
  if (const std::string id = InfoField(info.text, "master_replid");
      !stream_id.empty() && !id.empty() && id != stream_id) {
    return Status(StatusCode::kUnavailable, "the source has begun another replication stream");
  }
  uint64_t offset = 0;
  if (!ParseUint64(InfoField(info.text, "master_repl_offset"), &offset)) {
    return Status(StatusCode::kInvalidArgument,
                  "cannot read the replication offset of the source: " + info.text.substr(0, 100));
  }
  return offset;
}

// --- ReplicaTracker ---

void ReplicaTracker::Track(SourceServer* root, const std::string& info) {
  roots_.push_back(root);
  Note(info, /*is_root=*/true);
}

void ReplicaTracker::Poll() {
  for (SourceServer* const root : roots_) {
    const Result<Value> info = root->Ask(0, {"INFO", "replication"});
    if (info.ok()) Note(info->text, /*is_root=*/true);
  }
}

std::vector<Address> ReplicaTracker::Note(const std::string& info, bool is_root) {
  const std::string stream = InfoField(info, "master_replid");
  if (is_root && !InfoField(info, "role").empty()) streams_.insert(stream);
  if (!streams_.contains(stream)) return {};
  std::vector<Address> listed;
  for (uint64_t i = 0; i < InfoNumber(info, "connected_slaves"); ++i) {
    const std::string line = InfoField(info, "slave" + std::to_string(i));
    const Result<Address> replica =
        ParseAddress(NamedValue(line, ',', "ip") + ":" + NamedValue(line, ',', "port"));
    // A replica without a port, such as an import, serves no clients and cannot be promoted.
    if (!replica.ok()) continue;
    listed.push_back(*replica);
    if (std::ranges::count(replicas_, *replica) == 0) replicas_.push_back(*replica);
  }
  return listed;
}

Result<std::vector<SourceAddress>> ReplicaTracker::Verify(bool needs_listed, ImportReport* report) {
  std::multiset<Address> listed;
  std::set<std::string> root_ids;
  for (SourceServer* root : roots_) {
    KIWI_ASSIGN_OR_RETURN(const Value info, root->Ask(0, {"INFO"}));
    root_ids.insert(ProcessIdIn(info.text));
    for (const Address& address : Note(info.text, /*is_root=*/true)) listed.insert(address);
  }
  root_ids.erase("");

  std::vector<SourceAddress> found;
  std::vector<Address> refusing;
  std::map<Address, std::string> run_ids;
  for (size_t next = 0; next < replicas_.size();) {  // Note may append to replicas_.
    const SourceAddress replica = {replicas_[next++], roots_.front()->address().connect};
    const std::string name = replica.address.ToString();
    const Result<Value> reply = SourceServer(replica).Ask(0, {"INFO"});
    const std::string info = reply.ok() ? reply->text : "";
    const std::string role = InfoField(info, "role");
    const std::string stream = InfoField(info, "master_replid");
    if (role.empty() && (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument)) {
      refusing.push_back(replica.address);
    }
    // Behind NAT, the address that a replica announces can lead to its master.
    if (role.empty() || (role != "slave" && root_ids.contains(ProcessIdIn(info)))) {
      report->Warn(
          "cannot query the replica " + name +
          "; if it was promoted, Kiwi lacks its writes. If it is stopped, keep it stopped");
      continue;
    }
    if (role != "slave" || !streams_.contains(stream)) {
      return Status(StatusCode::kAborted,
                    (role != "slave" ? "a failover has promoted " + name
                                     : name + " has the data of another master") +
                        ", which may take writes that Kiwi lacks");
    }
    for (const Address& address : Note(info, /*is_root=*/false)) listed.insert(address);
    found.push_back(replica);
    run_ids[replica.address] = ProcessIdIn(info);
  }
  for (const Address& address : refusing) {
    if (listed.contains(address)) continue;
    return Status(StatusCode::kAborted, "cannot check whether a failover has promoted " +
                                            address.ToString() +
                                            ", which may take writes that Kiwi lacks");
  }
  if (!needs_listed) return found;
  std::set<std::string> reached;
  for (const Address& address : listed) {
    if (run_ids.contains(address) && reached.insert(run_ids[address]).second) continue;
    return Status(StatusCode::kMismatch,
                  "a replica announces the address " + address.ToString() +
                      ", where it does not accept the source's login, or another server answers");
  }
  return found;
}

// --- SourceCluster ---

namespace {

Result<ListedNode> ParseListedNode(const std::string& line) {
  std::istringstream words(line);
  ListedNode node;
  std::string flags;
  std::string word;
  words >> node.id >> node.endpoint >> flags >> node.master >> word >> word >> node.epoch >> word;
  node.myself = flags.find("myself") != std::string::npos;
  node.connected = word == "connected" && flags.find("fail") == std::string::npos;
  while (words >> word) {
    if (word.starts_with('[')) {
      node.migrating = true;
      continue;
    }
    const bool single = word.find('-') == std::string::npos;
    KIWI_ASSIGN_OR_RETURN(const shards::SlotSet range,
                          ParseSlots(single ? word + "-" + word : word));
    node.slots = node.slots | range;
  }
  return node;
}

Result<std::vector<ListedNode>> ListNodes(SourceServer* server) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, server->Ask(0, {"CLUSTER", "NODES"}));
  if (reply.error) {
    return Status(StatusCode::kInvalidArgument, "the source refuses CLUSTER NODES: " + reply.text);
  }
  return ParseClusterNodes(reply.text);
}

// Returns a text that changes if slots move away from the server and back. `owner` is the server's
// master, or the server itself if it is a master.
Result<std::string> ReadSlotEpoch(SourceServer* server, const ListedNode& owner, bool is_kiwi) {
  if (!is_kiwi) return owner.epoch;
  // Kiwi reports its Raft term as the config epoch, which does not track slot moves. Use the name
  // of its newest slot migration instead.
  KIWI_RETURN_IF_ERROR(server->AwaitCluster());
  KIWI_ASSIGN_OR_RETURN(const Value list, server->Ask(0, {"CLUSTER", "GETSLOTMIGRATIONS"}));
  if (list.error) {
    return Status(StatusCode::kInvalidArgument,
                  "the source refuses CLUSTER GETSLOTMIGRATIONS: " + list.text);
  }
  return list.items.empty() ? std::string() : list.items.front()["name"].text;
}

}  // namespace

// With TLS, prefers the node's host name to its IP address, because a certificate usually names the
// host.
Member ListedNode::AsMember(bool tls) const {
  const std::string plain = endpoint.substr(0, endpoint.find_first_of("@,"));
  const size_t colon = std::min(plain.rfind(':'), plain.size());
  uint64_t port = 0;
  if (colon < plain.size()) ParseUint64(plain.substr(colon + 1), &port);
  std::istringstream fields(endpoint);
  std::string name;
  const bool named = std::getline(fields, name, ',') && std::getline(fields, name, ',');
  return {.address = {tls && named && !name.empty() ? name : plain.substr(0, colon),
                      static_cast<int>(port)},
          .identity = {ServerIdentity::Kind::kClusterNode, id},
          .connected = connected};
}

Result<std::vector<ListedNode>> ParseClusterNodes(const std::string& text) {
  std::vector<ListedNode> nodes;
  std::istringstream lines(text);
  for (std::string line; std::getline(lines, line);) {
    KIWI_ASSIGN_OR_RETURN(ListedNode node, ParseListedNode(line));
    nodes.push_back(std::move(node));
  }
  return nodes;
}

Status SourceCluster::FindMasters(bool is_kiwi) {
  is_kiwi_ = is_kiwi;
  KIWI_ASSIGN_OR_RETURN(std::vector<ListedNode> nodes, ListNodes(&first()));
  const auto self = std::ranges::find_if(nodes, &ListedNode::myself);
  const std::string own_master = self == nodes.end() ? "" : self->master;
  std::erase_if(nodes, [](const ListedNode& node) { return node.slots.empty(); });
  if (nodes.empty()) {
    return {StatusCode::kInvalidArgument, "the source knows no node that serves slots"};
  }
  if (nodes.size() == 1 && (nodes[0].myself || nodes[0].id == own_master)) {
    slots_ = {nodes[0].slots};
    return CheckUnchanged();
  }
  std::ranges::stable_partition(nodes, &ListedNode::myself);
  const SourceAddress named = first().address();
  servers_.clear();
  for (const ListedNode& node : nodes) {
    const Member master = node.AsMember(named.connect.tls != nullptr);
    const Address& address = node.myself ? named.address : master.address;
    servers_.emplace_back(SourceAddress{address, named.connect, master.identity});
    slots_.push_back(node.slots);
  }
  return CheckUnchanged();
}

Status SourceCluster::CheckUnchanged() {
  for (size_t i = 0; i < slots_.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<ListedNode> nodes, ListNodes(&servers_[i]));
    // Require each server to be the master of its slots, with two exceptions: a node of Kiwi keeps
    // streaming its shard's writes after it has lost the leadership, and a single source server may
    // be a replica.
    const bool must_lead = !is_kiwi_ && several();
    const auto is_right = [&](const ListedNode& node) {
      if (node.slots.empty()) return true;
      const auto known = std::ranges::find(slots_, node.slots);
      const bool own = known == slots_.begin() + static_cast<ptrdiff_t>(i);
      return known != slots_.end() && (!must_lead || node.myself == own);
    };
    // Check that the server's slots still have one owner, because a master may hide the keys of
    // slots that it no longer serves.
    const auto owner = std::ranges::find(nodes, slots_[i], &ListedNode::slots);
    std::string epoch;
    if (owner != nodes.end()) {
      KIWI_ASSIGN_OR_RETURN(epoch, ReadSlotEpoch(&servers_[i], *owner, is_kiwi_));
    }
    if (i == epochs_.size()) epochs_.push_back(epoch);
    if (owner == nodes.end() || epoch != epochs_[i] ||
        std::ranges::any_of(nodes, &ListedNode::migrating) ||
        !std::ranges::all_of(nodes, is_right)) {
      return {StatusCode::kInvalidArgument,
              "the source is migrating slots, or has lost or replaced a master, as " +
                  servers_[i].address().address.ToString() +
                  " reports; wait until it is stable, and import it with --flush"};
    }
  }
  return {};
}

Result<Replies> SourceCluster::AskAll(uint64_t db, const std::vector<Command>& commands) {
  if (!several()) return first().AskAll(db, commands);
  return AskBySlot(db, commands, [this](int slot) -> Queryable* {
    for (size_t i = 0; slot >= 0 && i < slots_.size(); ++i) {
      if (slots_[i].Contains(static_cast<uint16_t>(slot))) return &servers_[i];
    }
    return &first();
  });
}

Status SourceCluster::ForEachPart(const PartVisitor& visit) {
  for (SourceServer& server : servers_) KIWI_RETURN_IF_ERROR(visit(&server));
  return {};
}

}  // namespace kiwi::ctl

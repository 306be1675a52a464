#include "ctl/import/source.h"

#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <chrono>
#include <sstream>
#include <thread>
#include <utility>

#include "base/numbers.h"
#include "base/process.h"
#include "ctl/import/pipeline.h"
#include "ctl/shards/topology.h"

namespace kiwi::ctl {

// --- SourceServer ---

namespace {

using client::Client;
using client::Value;

constexpr int64_t kSourceReplyMs = 10'000;

// Decodes the escapes of a URL, such as "%40" for "@".
std::string DecodePercent(std::string_view text) {
  std::string out;
  for (size_t i = 0; i < text.size(); ++i) {
    int code = 0;
    if (text[i] == '%' && i + 2 < text.size() &&
        std::from_chars(text.data() + i + 1, text.data() + i + 3, code, 16).ptr ==
            text.data() + i + 3) {
      out += static_cast<char>(code);
      i += 2;
    } else {
      out += text[i];
    }
  }
  return out;
}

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
  const Status malformed(StatusCode::kInvalidArgument,
                         "the source is neither a file nor redis[s]://[user:password@]host[:port]");
  const std::string scheme = connect.tls != nullptr ? "rediss://" : "redis://";
  if (!url.starts_with(scheme)) return malformed;
  std::string rest = url.substr(scheme.size());
  SourceAddress source{.address = {}, .connect = std::move(connect)};
  if (const size_t at = rest.rfind('@'); at != std::string::npos) {
    const size_t colon = std::min(rest.find(':'), at);
    source.connect.user = DecodePercent(std::string_view(rest).substr(0, colon));
    if (colon < at)
      source.connect.password =
          DecodePercent(std::string_view(rest).substr(colon + 1, at - colon - 1));
    rest.erase(0, at + 1);
  }
  if (source.connect.password.empty()) {
    source.connect.password = ReadSecretVariable("KIWI_IMPORT_AUTH");
  }
  if (const size_t slash = rest.find('/'); slash != std::string::npos) {
    if (rest.substr(slash) != "/" && rest.substr(slash) != "/0") {
      return Status(StatusCode::kInvalidArgument,
                    "an import copies all databases, so end the URL after the port");
    }
    rest.erase(slash);
  }
  const size_t host_end = rest.starts_with('[') ? rest.find(']') : 0;
  if (rest.find(':', host_end) == std::string::npos) rest += ":6379";
  const Result<Address> address = ParseAddress(rest);
  if (!address.ok() || rest.find(':', host_end) != rest.rfind(':') ||
      rest.find_first_of("?#") != std::string::npos) {
    return malformed;
  }
  source.address = *address;
  return source;
}

std::string NamedValue(const std::string& line, char separator, const std::string& name) {
  std::istringstream fields(line);
  for (std::string field; std::getline(fields, field, separator);) {
    if (field.starts_with(name + "=")) return field.substr(name.size() + 1);
  }
  return {};
}

std::vector<Member> ListReplicas(const std::string& info) {
  const ServerIdentity stream = {ServerIdentity::Kind::kStream, InfoField(info, "master_replid")};
  std::vector<Member> replicas;
  for (uint64_t i = 0; i < InfoNumber(info, "connected_slaves"); ++i) {
    const std::string line = InfoField(info, "slave" + std::to_string(i));
    const Result<Address> address =
        ParseAddress(NamedValue(line, ',', "ip") + ":" + NamedValue(line, ',', "port"));
    if (address.ok()) replicas.push_back({*address, stream});
  }
  return replicas;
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
      connection.client->Command({"CLIENT", "SETNAME", kImportClientName}).status());
  return std::move(connection.client);
}

Result<std::unique_ptr<Client>> SourceServer::TakeConnection() {
  if (client_ == nullptr) return Connect();
  return std::move(client_);
}

Result<std::string> SourceServer::RecognizeKiwi() {
  KIWI_ASSIGN_OR_RETURN(const Value status, Ask(0, {"RAFT.STATUS"}));
  if (status.error) {
    return Status(StatusCode::kInvalidArgument, "the source refused RAFT.STATUS: " + status.text);
  }
  members_ = std::max<size_t>(status["members"].items.size(), 1);
  source_.identity = KiwiIdentity(status);
  return ClusterFingerprint(status);
}

Result<Replies> SourceServer::AskAll(uint64_t db, const std::vector<Command>& commands) {
  constexpr int kAttempts = 20;  // Before each refusal, a node of Kiwi waits for a leader.
  for (int attempt = 1;; ++attempt) {
    KIWI_ASSIGN_OR_RETURN(Replies replies, AskOnce(db, commands));
    const auto refused = std::ranges::find_if(replies, client::IsTransientError);
    if (refused == replies.end()) return replies;
    if (attempt == kAttempts) {
      return Status(StatusCode::kUnavailable, "the source does not serve: " + refused->text);
    }
    std::this_thread::sleep_for(std::chrono::milliseconds(200));
  }
}

Result<Replies> SourceServer::AskOnce(uint64_t db, const std::vector<Command>& commands) {
  if (client_ == nullptr) {
    KIWI_ASSIGN_OR_RETURN(client_, Connect());
    selected_db_ = 0;
  }
  Result<Replies> replies = AskInDatabase(client_.get(), &selected_db_, db, commands);
  if (!replies.ok()) client_ = nullptr;
  return replies;
}

// The connection keeps its consistency, so the comparison does not read stale data either.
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

void SourceServer::NotePeers(const std::string& info) {
  if (IsReplica(info)) AssumePeers();
  for (const Member& replica : ListReplicas(info)) NoteReplica(replica.address);
}

Result<std::vector<SourceAddress>> SourceServer::FindFormerReplicas(ImportReport* report) {
  std::vector<SourceAddress> found;
  if (is_kiwi() || replicas_.empty()) return found;  // No replica can replace a node of Kiwi.
  KIWI_ASSIGN_OR_RETURN(const Value info, Ask(0, {"INFO", "replication"}));
  std::set<Address> unlisted = replicas_;
  for (const Member& replica : ListReplicas(info.text)) unlisted.erase(replica.address);
  for (const Address& address : unlisted) {
    const SourceAddress replica{.address = address, .connect = source_.connect};
    const Result<Value> reply = SourceServer(replica).Ask(0, {"INFO", "replication"});
    const std::string role = reply.ok() ? InfoField(reply->text, "role") : "";
    if (role == "slave") {
      found.push_back(replica);
    } else if (reply.ok() || reply.status().code() == StatusCode::kInvalidArgument) {
      return Status(StatusCode::kAborted, std::string(role.empty() ? "cannot ask whether " : "") +
                                              "a failover has promoted " + address.ToString() +
                                              ", which may take writes that Kiwi lacks");
    } else {
      report->Warn("the replica " + address.ToString() + " is away; keep it stopped");
    }
  }
  return found;
}

Result<uint64_t> SourceServer::MasterOffset() {
  if (is_kiwi()) KIWI_RETURN_IF_ERROR(AwaitCluster());
  KIWI_ASSIGN_OR_RETURN(const Value info, Ask(0, {"INFO", "replication"}));
  NotePeers(info.text);
  KIWI_RETURN_IF_ERROR(CheckLink(info.text));
  uint64_t offset = 0;
  if (!ParseUint64(InfoField(info.text, "master_repl_offset"), &offset)) {
    return Status(StatusCode::kInvalidArgument,
                  "cannot read the replication offset of the source: " + info.text.substr(0, 100));
  }
  return offset;
}

// --- SourceCluster ---

namespace {

Result<ListedNode> ParseListedNode(const std::string& line) {
  std::istringstream words(line);
  ListedNode node;
  std::string flags;
  std::string word;
  words >> node.id >> node.endpoint >> flags >> node.master >> word >> word >> word >> word;
  node.myself = flags.find("myself") != std::string::npos;
  node.connected = word == "connected" && flags.find("fail") == std::string::npos;
  while (words >> word) {
    if (word.starts_with('[')) {
      node.migrating = true;
      continue;
    }
    const bool single = word.find('-') == std::string::npos;
    KIWI_ASSIGN_OR_RETURN(const shard::SlotSet range,
                          ParseSlots(single ? word + "-" + word : word));
    node.slots = node.slots | range;
  }
  return node;
}

Result<std::vector<ListedNode>> ListNodes(SourceServer* server) {
  KIWI_ASSIGN_OR_RETURN(const Value reply, server->Ask(0, {"CLUSTER", "NODES"}));
  if (reply.error) {
    return Status(StatusCode::kInvalidArgument,
                  "the source refuses CLUSTER NODES (see --only-this-node): " + reply.text);
  }
  return ParseClusterNodes(reply.text);
}

}  // namespace

// A certificate usually names the host, and not its IP address.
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
    return {StatusCode::kInvalidArgument,
            "the source knows no node that serves slots (see --only-this-node)"};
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
    servers_.emplace_back(SourceAddress{address, named.connect, master.identity}).AssumePeers();
    slots_.push_back(node.slots);
  }
  return CheckUnchanged();
}

Status SourceCluster::CheckUnchanged() {
  for (size_t i = 0; i < slots_.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const std::vector<ListedNode> nodes, ListNodes(&servers_[i]));
    // A node of Kiwi keeps streaming its shard's writes after it has lost the leadership, and a single server
    // may be a replica.
    const bool must_lead = !is_kiwi_ && several();
    const auto is_right = [&](const ListedNode& node) {
      if (node.slots.empty()) return true;
      const auto known = std::ranges::find(slots_, node.slots);
      const bool own = known == slots_.begin() + static_cast<ptrdiff_t>(i);
      return known != slots_.end() && (!must_lead || node.myself == own);
    };
    // A master that no longer serves its slots may hide their keys.
    const bool lists_own = std::ranges::count(nodes, slots_[i], &ListedNode::slots) > 0;
    if (!lists_own || std::ranges::any_of(nodes, &ListedNode::migrating) ||
        !std::ranges::all_of(nodes, is_right)) {
      return {StatusCode::kInvalidArgument,
              "the source moves slots, or has lost or replaced a master, as " +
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

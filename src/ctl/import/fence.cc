#include "ctl/import/fence.h"

#include <poll.h>

#include <algorithm>
#include <chrono>
#include <set>
#include <sstream>
#include <thread>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/numbers.h"
#include "base/process.h"
#include "ctl/import/source.h"

namespace kiwi::ctl {

// --- Sentinels ---

namespace {

constexpr int64_t kSentinelReplyMs = 3000;
constexpr auto kHelloPatience = std::chrono::seconds(10);
constexpr uint64_t kFailoverDelayMs = uint64_t{24} * 3600 * 1000;
// Must exceed kHoldMs, for which a killed import can leave a Sentinel without replies.
constexpr uint64_t kDownAfterMsMin = 5000;

uint64_t DownAfterMs(const client::Value& master) {
  uint64_t ms = 0;
  return ParseUint64(master["down-after-milliseconds"].text, &ms) ? ms : 0;
}

}  // namespace

Status Sentinels::Find(const SourceAddress& master, size_t count) {
  connect_ = master.connect;
  connect_.user.clear();
  connect_.password = ReadSecretVariable("KIWI_IMPORT_SENTINEL_AUTH");
  KIWI_ASSIGN_OR_RETURN(
      const MemberConnection listener,
      ConnectToMember({master.address, master.identity}, master.connect, kSentinelReplyMs));
  KIWI_ASSIGN_OR_RETURN(const client::Value subscribed,
                        listener.client->Command({"SUBSCRIBE", "__sentinel__:hello"}));
  if (subscribed.error) {
    return {StatusCode::kInvalidArgument, "cannot find the Sentinels: " + subscribed.text};
  }
  const auto deadline = std::chrono::steady_clock::now() + kHelloPatience;
  while (sentinels_.size() < count) {
    if (std::chrono::steady_clock::now() > deadline) {
      return {StatusCode::kUnavailable,
              "a Sentinel of the source does not announce itself; if an earlier cutover has "
              "paused the source, see --unpause"};
    }
    pollfd ready = {listener.client->fd(), POLLIN, 0};
    poll(&ready, 1, 100);
    Replies messages;
    KIWI_RETURN_IF_ERROR(listener.client->ReadReplies(&messages));
    for (const client::Value& message : messages) {
      if (message.items.size() == 3) NoteHello(message.items[2].text);
    }
  }
  for (const auto& [id, sentinel] : sentinels_) {
    KIWI_RETURN_IF_ERROR(Visit(sentinel, [](auto&&...) { return Status(); }));
  }
  return {};
}

// A hello reads: host, port, id, epoch, and the master's name, host, port and epoch.
void Sentinels::NoteHello(const std::string& hello) {
  std::vector<std::string> fields;
  std::istringstream text(hello);
  for (std::string field; std::getline(text, field, ',');) fields.push_back(field);
  if (fields.size() != 8) return;
  const Result<Address> address = ParseAddress(fields[0] + ":" + fields[1]);
  if (!address.ok()) return;
  sentinels_[fields[2]] = {.member = {*address, {ServerIdentity::Kind::kSentinel, fields[2]}},
                           .master_name = fields[4]};
}

Status Sentinels::Visit(const Sentinel& sentinel, const Visitor& visit) const {
  const Result<MemberConnection> connection =
      ConnectToMember(sentinel.member, connect_, kSentinelReplyMs);
  const bool refused = connection.status().code() == StatusCode::kInvalidArgument;
  KIWI_RETURN_IF_ERROR(connection.status().WithContext(
      refused ? "cannot log in to a Sentinel (KIWI_IMPORT_SENTINEL_AUTH)"
              : "cannot reach a Sentinel"));
  client::Client* const client = connection->client.get();
  KIWI_ASSIGN_OR_RETURN(const client::Value master,
                        client->Command({"SENTINEL", "MASTER", sentinel.master_name}));
  const Status status = master.error ? Status(StatusCode::kInvalidArgument, master.text)
                                     : visit(sentinel, client, master);
  return status.WithContext("the Sentinel at " + sentinel.member.address.ToString());
}

Status Sentinels::VisitAll(const Visitor& visit) {
  Status first;
  size_t gone = 0;
  for (const auto& [id, sentinel] : sentinels_) {
    const Status status = Visit(sentinel, visit);
    if (status.code() == StatusCode::kNetwork && ++gone < sentinels_.size()) {
      report_->Warn(std::string(status.message()));
    } else if (first.ok()) {
      first = status;
    }
  }
  return first;
}

Status Sentinels::Check(const std::string& run_id) {
  return VisitAll([&run_id](const Sentinel& sentinel, client::Client*,
                            const client::Value& master) -> Status {
    if (master["runid"].text != run_id ||
        master["flags"].text.find("failover_in_progress") != std::string::npos) {
      return {StatusCode::kAborted, "a failover has begun; import from the new master"};
    }
    if (DownAfterMs(master) >= kDownAfterMsMin) return {};
    return {StatusCode::kInvalidArgument, "a pause could start a failover; run SENTINEL SET " +
                                              sentinel.master_name + " down-after-milliseconds " +
                                              std::to_string(kDownAfterMsMin) +
                                              " on each Sentinel"};
  });
}

Status Sentinels::DelayFailover(bool delay) {
  return VisitAll([delay](const Sentinel& sentinel, client::Client* client,
                          const client::Value& master) -> Status {
    uint64_t ms = DownAfterMs(master);
    if (ms > kFailoverDelayMs) ms -= kFailoverDelayMs;
    if (delay) ms += kFailoverDelayMs;
    KIWI_ASSIGN_OR_RETURN(const client::Value reply,
                          client->Command({"SENTINEL", "SET", sentinel.master_name,
                                           "down-after-milliseconds", std::to_string(ms)}));
    if (!reply.error) return {};
    return {StatusCode::kInvalidArgument, "SENTINEL SET fails: " + reply.text};
  });
}

// --- SourceFence ---

namespace {

using client::Value;

constexpr auto kRenewPeriod = std::chrono::milliseconds(500);
constexpr int64_t kCommitMs = int64_t{24} * 3600 * 1000;

// Returns the value of `name` in a line such as "a=1 b=2", or an empty string.
std::string NamedValue(const std::string& line, char separator, const std::string& name) {
  std::istringstream fields(line);
  for (std::string field; std::getline(fields, field, separator);) {
    if (field.starts_with(name + "=")) return field.substr(name.size() + 1);
  }
  return {};
}

Address AddressOfFields(const std::string& host, const std::string& port) {
  uint64_t number = 0;
  return {host, ParseUint64(port, &number) ? static_cast<int>(number) : 0};
}

// Skips replicas without a port, such as imports: they serve no clients, and cannot be promoted.
std::vector<Member> ListReplicas(const std::string& info) {
  const ServerIdentity stream = {ServerIdentity::Kind::kStream, InfoField(info, "master_replid")};
  std::vector<Member> replicas;
  for (uint64_t i = 0; i < InfoNumber(info, "connected_slaves"); ++i) {
    const std::string line = InfoField(info, "slave" + std::to_string(i));
    Address address = AddressOfFields(NamedValue(line, ',', "ip"), NamedValue(line, ',', "port"));
    if (address.port != 0) replicas.push_back({std::move(address), stream});
  }
  return replicas;
}

// A Sentinel has two connections. The subscribed one reveals it even while the other one is closed.
bool IsSentinelConnection(const std::string& name) {
  return name.starts_with("sentinel-") && (name.ends_with("-cmd") || name.ends_with("-pubsub"));
}

// All replicas of a master have the same identity.
std::string MemberKey(const Member& member) {
  const bool shared = member.identity.kind == ServerIdentity::Kind::kStream;
  return shared ? member.address.ToString() : member.identity.id;
}

void KeepFirstError(Status* first, const Status& next) {
  if (first->ok()) *first = next;
}

}  // namespace

// Keeps one process paused. Any thread may call the methods.
class SourceFence::Guard {
 public:
  // `address` names a run_id, and `info` is that process's reply to INFO.
  Guard(const SourceFence* fence, const SourceAddress& address, const std::string& info,
        bool streamed)
      : fence_(fence),
        address_(address),
        streamed_(streamed),
        was_replica_(IsReplica(info)),
        server_(address),
        state_{.address = address.address},
        info_(info),
        thread_([this] { RenewUntilEnd(); }) {}

  ~Guard() {
    {
      const MutexLock lock(mu_);
      ending_ = true;
    }
    ended_.NotifyAll();
    thread_.join();
  }

  Status Renew() {
    const MutexLock lock(mu_);
    return RenewLocked();
  }

  // An error reply is kInvalidArgument.
  Result<Value> Ask(const Command& command) {
    const MutexLock lock(mu_);
    return AskLocked(command);
  }

  const SourceAddress& address() const { return address_; }
  const std::string& run_id() const { return address_.identity.id; }
  bool streamed() const { return streamed_; }
  bool was_replica() const { return was_replica_; }

  // These accessors return the state at the last renewal.
  bool is_replica() const { return IsReplica(info()); }
  std::string info() const {
    const MutexLock lock(mu_);
    return info_;
  }
  ServerState state() const {
    const MutexLock lock(mu_);
    return state_;
  }
  std::set<std::string> sentinels() const {
    const MutexLock lock(mu_);
    return sentinels_;
  }

 private:
  // Every node of Kiwi takes writes.
  bool IsReplica(const std::string& info) const {
    return !fence_->options_.is_kiwi && InfoField(info, "role") == "slave";
  }

  void RenewUntilEnd() {
    const std::atomic<bool>* const stop = fence_->options_.stop;
    const MutexLock lock(mu_);
    while (!ending_) {
      ended_.WaitFor(mu_, kRenewPeriod);
      // state_ keeps an error, and Check repeats the renewal.
      if (!ending_ && fence_->pause_ms_ != 0 && (stop == nullptr || !*stop)) (void)RenewLocked();
    }
  }

  Result<Value> AskLocked(const Command& command) KIWI_REQUIRES(mu_) {
    KIWI_ASSIGN_OR_RETURN(Value reply, server_.Ask(0, command));
    if (!reply.error) return reply;
    return Status(StatusCode::kInvalidArgument,
                  address_.address.ToString() + " refuses " + command[0] +
                      (command.size() > 1 ? " " + command[1] : "") + ": " + reply.text);
  }

  Status RenewLocked() KIWI_REQUIRES(mu_) {
    state_.status = Pause();
    if (!state_.status.ok()) return state_.status;
    // A comparison works without the permission to list clients.
    if (const Status read = ReadClients(); fence_->options_.whole) state_.status = read;
    return state_.status;
  }

  Status Pause() KIWI_REQUIRES(mu_) {
    int64_t ms = fence_->pause_ms_;
    const bool committed = ms == kCommitMs;
    // A paused replica stops applying its master's stream, so it gets until Commit to catch up.
    if (was_replica_ && !streamed_ && !committed) ms = 0;
    KIWI_RETURN_IF_ERROR(AskLocked({"CLIENT", "PAUSE", std::to_string(ms), "WRITE"}).status());
    KIWI_ASSIGN_OR_RETURN(Value info, AskLocked({"INFO"}));
    if (committed && !streamed_ && !fence_->options_.is_kiwi && !IsReplica(info.text)) {
      const uint64_t before = InfoNumber(info_, "rdb_changes_since_last_save");
      const uint64_t now = InfoNumber(info.text, "rdb_changes_since_last_save");
      state_.changes += now - std::min(before, now);
    }
    info_ = std::move(info.text);
    return {};
  }

  // A Sentinel sends PUBLISH and PING over one connection. The pause holds back the first, so the second gets
  // no reply, and the Sentinel would start a failover. It connects again within a second after we have closed
  // that connection, and begins with a PING.
  Status ReadClients() KIWI_REQUIRES(mu_) {
    KIWI_ASSIGN_OR_RETURN(const Value list, AskLocked({"CLIENT", "LIST"}));
    state_.clients.clear();
    sentinels_.clear();
    std::istringstream lines(list.text);
    for (std::string line; std::getline(lines, line);) {
      const std::string name = NamedValue(line, ' ', "name");
      const std::string flags = NamedValue(line, ' ', "flags");
      if (name == kImportClientName || flags.find_first_of("SM") != std::string::npos) continue;
      if (!IsSentinelConnection(name)) {
        state_.clients.push_back(NamedValue(line, ' ', "addr"));
        continue;
      }
      sentinels_.insert(name.substr(0, name.rfind('-')));
      if (flags.find('b') == std::string::npos) continue;
      KIWI_RETURN_IF_ERROR(
          AskLocked({"CLIENT", "KILL", "ID", NamedValue(line, ' ', "id")}).status());
    }
    return {};
  }

  const SourceFence* const fence_;
  const SourceAddress address_;
  const bool streamed_;  // The import reads this server's data.
  const bool was_replica_;

  mutable Mutex mu_;
  CondVar ended_;
  SourceServer server_ KIWI_GUARDED_BY(mu_);
  ServerState state_ KIWI_GUARDED_BY(mu_);
  std::string info_ KIWI_GUARDED_BY(mu_);
  std::set<std::string> sentinels_ KIWI_GUARDED_BY(mu_);  // Connection names, without the suffix.
  bool ending_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

SourceFence::SourceFence(const Options& options, ImportReport* report)
    : options_(options), report_(report), sentinels_(report) {}

SourceFence::~SourceFence() = default;

Status SourceFence::Survey(std::deque<SourceServer>& sources) {
  // A promoted replica is no longer listed by its master, so only its old guard can tell.
  for (const std::unique_ptr<Guard>& guard : guards_) {
    if (guard->was_replica() && guard->Renew().ok() && !guard->is_replica()) {
      return {StatusCode::kAborted,
              "a failover has promoted " + guard->address().address.ToString()};
    }
  }
  guards_.clear();
  run_ids_.clear();
  for (SourceServer& source : sources) {
    // Behind a load balancer, another connection could reach another server.
    KIWI_ASSIGN_OR_RETURN(const Value info, source.Ask(0, {"INFO", "server"}));
    SourceAddress address = source.address();
    address.identity = {ServerIdentity::Kind::kProcess, InfoField(info.text, "run_id")};
    KIWI_RETURN_IF_ERROR(AddGuard(address, /*streamed=*/true).status());
  }
  return Renew();
}

Status SourceFence::SurveySentinels() {
  Guard& master = *guards_.front();
  const size_t count = master.sentinels().size();
  if (count == 0) return {};
  // No client has this id, so this only proves the permission.
  KIWI_RETURN_IF_ERROR(master.Ask({"CLIENT", "KILL", "ID", std::to_string(INT64_MAX)}).status());
  KIWI_RETURN_IF_ERROR(sentinels_.Find(master.address(), count));
  KIWI_RETURN_IF_ERROR(sentinels_.DelayFailover(false));
  return sentinels_.Check(master.run_id());
}

Result<std::string> SourceFence::AddGuard(const SourceAddress& address, bool streamed) {
  KIWI_ASSIGN_OR_RETURN(const Value info, SourceServer(address).Ask(0, {"INFO"}));
  SourceAddress process = address;
  process.identity = {ServerIdentity::Kind::kProcess, InfoField(info.text, "run_id")};
  std::string run_id = process.identity.id;
  if (run_id.empty()) {
    return Status(StatusCode::kInvalidArgument,
                  address.address.ToString() +
                      (info.error ? " refuses INFO: " + info.text : " reports no run_id"));
  }
  if (std::ranges::count(guards_, run_id, &Guard::run_id) == 0) {
    guards_.push_back(std::make_unique<Guard>(this, process, info.text, streamed));
  }
  return run_id;
}

// Also records the guarded server's own ids, because the address under which others list it may be wrong.
Result<std::vector<Member>> SourceFence::Neighbours(Guard* guard) {
  std::vector<Member> members;
  if (options_.is_kiwi) {
    KIWI_ASSIGN_OR_RETURN(const Value status, guard->Ask({"RAFT.STATUS"}));
    run_ids_[KiwiIdentity(status).id] = guard->run_id();
    members = OtherMembers(status);
  }
  if (options_.whole_cluster) {
    KIWI_ASSIGN_OR_RETURN(const Value list, guard->Ask({"CLUSTER", "NODES"}));
    KIWI_ASSIGN_OR_RETURN(const std::vector<ListedNode> nodes, ParseClusterNodes(list.text));
    for (const ListedNode& node : nodes) {
      if (node.myself) run_ids_[node.id] = guard->run_id();
      members.push_back(node.AsMember(guard->address().connect.tls != nullptr));
    }
  } else if (options_.whole && !options_.is_kiwi) {
    members = ListReplicas(guard->info());
  }
  return members;
}

Status SourceFence::AddNeighbours(Guard* guard) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<Member> members, Neighbours(guard));
  Status first;
  std::set<std::string> replicas;
  for (const Member& member : members) {
    const std::string key = MemberKey(member);
    if (!run_ids_.contains(key)) {
      const Result<std::string> run_id =
          AddGuard({member.address, guard->address().connect, member.identity}, /*streamed=*/false);
      if (run_id.status().code() == StatusCode::kNetwork && !member.connected) {
        report_->Warn(member.identity.ToString() +
                      " is down and cannot be paused; do not start it again");
        continue;
      }
      KeepFirstError(&first, run_id.status());
      if (!run_id.ok()) continue;
      run_ids_[key] = *run_id;
    }
    if (member.identity.kind == ServerIdentity::Kind::kStream &&
        (run_ids_[key] == guard->run_id() || !replicas.insert(run_ids_[key]).second)) {
      KeepFirstError(&first, {StatusCode::kConfig, "a replica announces the address " + key +
                                                       ", where another server answers"});
    }
  }
  return first;
}

Status SourceFence::Renew() {
  Status first;
  for (size_t begin = 0; begin < guards_.size();) {
    // Finding servers takes longer than pausing them, so it comes second.
    const size_t end = guards_.size();
    for (size_t i = begin; i < end; ++i) KeepFirstError(&first, guards_[i]->Renew());
    for (size_t i = begin; i < end; ++i) {
      if (guards_[i]->state().status.ok()) KeepFirstError(&first, AddNeighbours(guards_[i].get()));
    }
    begin = end;
  }
  return first;
}

Status SourceFence::Hold() {
  pause_ms_ = kHoldMs;
  return Renew();
}

Status SourceFence::Check() {
  KIWI_RETURN_IF_ERROR(Renew());
  for (const std::unique_ptr<Guard>& guard : guards_) {
    if (guard->is_replica() != (guard->was_replica() && !guard->streamed())) {
      return {StatusCode::kAborted,
              "a failover has changed the role of " + guard->address().address.ToString()};
    }
  }
  return sentinels_.Check(guards_.front()->run_id());
}

Status SourceFence::Commit() {
  pause_ms_ = kCommitMs;
  KIWI_RETURN_IF_ERROR(Renew());
  return sentinels_.DelayFailover(true);
}

void SourceFence::Release() { pause_ms_ = 0; }

Status SourceFence::Lift() {
  Release();
  Status first;
  for (const std::unique_ptr<Guard>& guard : guards_) {
    KeepFirstError(&first, guard->Ask({"CLIENT", "UNPAUSE"}).status());
  }
  KeepFirstError(&first, sentinels_.DelayFailover(false));
  return first;
}

std::vector<SourceFence::ServerState> SourceFence::States() const {
  std::vector<ServerState> states;
  states.reserve(guards_.size());
  for (const std::unique_ptr<Guard>& guard : guards_) states.push_back(guard->state());
  return states;
}

}  // namespace kiwi::ctl

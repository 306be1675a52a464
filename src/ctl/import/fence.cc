#include "ctl/import/fence.h"

#include <poll.h>

#include <algorithm>
#include <chrono>
#include <optional>
#include <set>
#include <sstream>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/runtime/service.h"
#include "ctl/import/source.h"
#include "engine/errors.h"

namespace kiwi::ctl {

// --- Sentinels ---

namespace {

constexpr int64_t kSentinelReplyMs = 3000;
constexpr auto kHelloTimeout = std::chrono::seconds(10);
constexpr auto kRoleTimeout = std::chrono::seconds(15);  // A Sentinel reads INFO every 10 seconds.
constexpr uint64_t kFailoverDelayMs = uint64_t{24} * 3600 * 1000;
// The lowest safe down-after-milliseconds. It must exceed kHoldMs, because a killed import can
// leave a Sentinel without replies for that long.
constexpr uint64_t kDownAfterMsMin = 5000;

uint64_t DownAfterMs(const client::Value& master) {
  return static_cast<uint64_t>(master["down-after-milliseconds"].number());
}

// Returns the address of a server that is listed in a reply to SENTINEL.
Address AddressOfEntry(const client::Value& entry) {
  return {entry["ip"].text, static_cast<int>(entry["port"].number())};
}

// Waits until the Sentinel's down-after-milliseconds can be lowered to `down_after_ms` without the
// Sentinel declaring a running master down. The Sentinel compares that setting with two durations:
// the age of its oldest unanswered PING, which may be as old as the pause, and how long the master
// has been reporting itself as a replica, as it does while it replicates from Kiwi. Any flag
// besides "master" indicates another problem, such as a lost connection or a failover.
Status AwaitHealthyMaster(client::Client* sentinel, const std::string& name,
                          uint64_t down_after_ms) {
  const auto begin = std::chrono::steady_clock::now();
  while (true) {
    KIWI_ASSIGN_OR_RETURN(const client::Value master,
                          sentinel->Command({"SENTINEL", "MASTER", name}));
    if (master.error) return {StatusCode::kInvalidArgument, master.text};
    const std::string& flags = master["flags"].text;
    const auto silent_ms = static_cast<uint64_t>(
        std::max(master["last-ping-sent"].number(), master["last-ok-ping-reply"].number()));
    if (flags == "master" && master["role-reported"].text == "master" &&
        silent_ms < down_after_ms / 4) {
      return {};
    }
    if (std::chrono::steady_clock::now() - begin > kRoleTimeout) {
      return {StatusCode::kUnavailable,
              "it sees no healthy master, so down-after-milliseconds stays raised and no "
              "failover starts. Repeat --unpause or, if the master is gone, run SENTINEL SET " +
                  name + " down-after-milliseconds " + std::to_string(down_after_ms)};
    }
    runtime::Pause(50ms);
  }
}

void KeepFirstError(Status* first, const Status& next) {
  if (first->ok()) *first = next;
}

}  // namespace

Status Sentinels::Find(const SourceAddress& master, size_t count) {
  if (CountProcesses() >= count) return {};
  const size_t known = sentinels_.size();
  KIWI_ASSIGN_OR_RETURN(
      const MemberConnection listener,
      ConnectToMember({master.address, master.identity}, master.connect, kSentinelReplyMs));
  KIWI_ASSIGN_OR_RETURN(const client::Value subscribed,
                        listener.client->Command({"SUBSCRIBE", "__sentinel__:hello"}));
  if (subscribed.error) {
    return {StatusCode::kInvalidArgument, "cannot find the Sentinels: " + subscribed.text};
  }
  const auto deadline = std::chrono::steady_clock::now() + kHelloTimeout;
  while (CountProcesses() < count) {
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
  for (size_t i = known; i < sentinels_.size(); ++i) {
    KIWI_RETURN_IF_ERROR(Visit(sentinels_[i], [](auto&&...) { return Status(); }));
  }
  return {};
}

void Sentinels::Add(const Member& member, const std::string& master_name) {
  const auto is_same = [&](const Sentinel& known) {
    return known.member.identity == member.identity && known.master_name == master_name;
  };
  if (std::ranges::none_of(sentinels_, is_same)) sentinels_.push_back({member, master_name});
}

size_t Sentinels::CountProcesses() const {
  std::set<std::string> ids;
  for (const Sentinel& sentinel : sentinels_) ids.insert(sentinel.member.identity.id);
  return ids.size();
}

// Adds the Sentinel that sent this __sentinel__:hello message. The fields are host, port, id,
// epoch, and the master's name, host, port and epoch.
void Sentinels::NoteHello(const std::string& hello) {
  std::vector<std::string> fields;
  std::istringstream text(hello);
  for (std::string field; std::getline(text, field, ',');) fields.push_back(field);
  if (fields.size() != 8) return;
  const Result<Address> address = ParseAddress(fields[0] + ":" + fields[1]);
  if (address.ok()) Add({*address, {ServerIdentity::Kind::kSentinel, fields[2]}}, fields[4]);
}

Status Sentinels::AddPeers(const Sentinel& sentinel, client::Client* client,
                           const client::Value& master) {
  KIWI_ASSIGN_OR_RETURN(
      const Replies lists,
      client->Commands({{"SENTINEL", "MASTERS"}, {"SENTINEL", "SENTINELS", sentinel.master_name}}));
  for (const client::Value& list : lists) {
    if (list.error) return {StatusCode::kInvalidArgument, list.text};
  }
  const std::string& run_id = master["runid"].text;
  for (const client::Value& other : lists[0].items) {
    if (AddressOfEntry(other) == AddressOfEntry(master) ||
        (!run_id.empty() && other["runid"].text == run_id)) {
      Add(sentinel.member, other["name"].text);
    }
  }
  for (const client::Value& peer : lists[1].items) {
    Add({AddressOfEntry(peer), {ServerIdentity::Kind::kSentinel, peer["runid"].text}},
        sentinel.master_name);
  }
  return {};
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
  std::map<std::string, int64_t> quorums;  // By the master's name.
  const Visitor explore = [&](const Sentinel& sentinel, client::Client* client,
                              const client::Value& master) {
    quorums[sentinel.master_name] = master["quorum"].number();
    KIWI_RETURN_IF_ERROR(AddPeers(sentinel, client, master));
    return visit(sentinel, client, master);
  };
  Status first;
  std::map<std::string, int64_t> unreachable;
  for (size_t next = 0; next < sentinels_.size();) {  // `explore` may append to sentinels_.
    const Sentinel& sentinel = sentinels_[next++];
    const Status status = Visit(sentinel, explore);
    if (status.code() == StatusCode::kNetwork || status.code() == StatusCode::kMismatch) {
      report_->Warn(std::string(status.message()));
      ++unreachable[sentinel.master_name];
    } else {
      KeepFirstError(&first, status);
    }
  }
  for (const auto& [name, count] : unreachable) {
    if (count < quorums[name]) continue;
    KeepFirstError(&first,
                   {StatusCode::kUnavailable,
                    std::to_string(count) + " Sentinels of " + name +
                        " are unreachable, which is a quorum; start them, or run SENTINEL RESET " +
                        "on the others if they are gone for good"});
  }
  return first;
}

Status Sentinels::Check(const std::string& run_id, const std::set<std::string>& fenced,
                        bool delayed) {
  return VisitAll([&](const Sentinel& sentinel, client::Client* client,
                      const client::Value& master) -> Status {
    if (master["runid"].text != run_id ||
        master["flags"].text.find("failover_in_progress") != std::string::npos) {
      return {StatusCode::kAborted, "a failover has begun; import from the new master"};
    }
    KIWI_ASSIGN_OR_RETURN(const client::Value replicas,
                          client->Command({"SENTINEL", "REPLICAS", sentinel.master_name}));
    if (replicas.error) return {StatusCode::kInvalidArgument, replicas.text};
    for (const client::Value& replica : replicas.items) {
      const bool is_import = replica["port"].text == "0";
      if (is_import || fenced.contains(replica["runid"].text)) continue;
      report_->Warn("the replica " + AddressOfEntry(replica).ToString() +
                    " is unreachable and cannot be paused; keep it stopped");
    }
    if (delayed) {
      if (DownAfterMs(master) > kFailoverDelayMs) return {};
      return {StatusCode::kAborted, "it came back online during the cutover; repeat the cutover"};
    }
    // Refuse a value above 24 hours, which DelayFailover would mistake for its own delay.
    if (DownAfterMs(master) > kFailoverDelayMs) {
      return {StatusCode::kInvalidArgument,
              "down-after-milliseconds exceeds 24 hours; lower it, or undo an earlier cutover with "
              "--unpause"};
    }
    if (DownAfterMs(master) >= kDownAfterMsMin) return {};
    return {StatusCode::kInvalidArgument, "a pause could start a failover; run SENTINEL SET " +
                                              sentinel.master_name + " down-after-milliseconds " +
                                              std::to_string(kDownAfterMsMin) +
                                              " on each Sentinel"};
  });
}

Status Sentinels::DelayFailover(bool delay) {
  return VisitAll(
      [&](const Sentinel& sentinel, client::Client* client, const client::Value& master) -> Status {
        uint64_t ms = DownAfterMs(master);
        if (ms > kFailoverDelayMs) {
          ms -= kFailoverDelayMs;
          if (!delay) KIWI_RETURN_IF_ERROR(AwaitHealthyMaster(client, sentinel.master_name, ms));
        }
        if (delay) ms += kFailoverDelayMs;
        KIWI_ASSIGN_OR_RETURN(const client::Value reply,
                              client->Command({"SENTINEL", "SET", sentinel.master_name,
                                               "down-after-milliseconds", std::to_string(ms)}));
        if (!reply.error) return {};
        return {StatusCode::kInvalidArgument, "SENTINEL SET failed: " + reply.text};
      });
}

// --- SourceFence ---

namespace {

using client::Value;

constexpr auto kRenewPeriod = std::chrono::milliseconds(500);
constexpr int64_t kCommitMs = int64_t{24} * 3600 * 1000;

// Returns true for the names of a Sentinel's command and Pub/Sub connections. Both count, so that
// the Sentinel is still seen while its command connection is closed.
bool IsSentinelConnection(const std::string& name) {
  return name.starts_with("sentinel-") && (name.ends_with("-cmd") || name.ends_with("-pubsub"));
}

}  // namespace

// Keeps one server process paused. Thread-safe.
class SourceFence::Guard {
 public:
  // `address` identifies a process, and `info` is that process's reply to INFO.
  Guard(const SourceFence* fence, const SourceAddress& address, const std::string& info,
        bool streamed)
      : fence_(fence),
        address_(address),
        streamed_(streamed),
        was_replica_(IsReplica(info)),
        server_(address),
        state_{.address = address.address},
        info_(info) {
    // Without the thread, the pause runs out, which Check reports.
    (void)thread_.StartLoop([this] { RenewUntilEnd(); });
  }

  Status Renew() {
    const MutexLock lock(mu_);
    return RenewLocked();
  }

  // Sends a command to the guarded server. An error reply becomes kInvalidArgument.
  Result<Value> Ask(const Command& command) {
    const MutexLock lock(mu_);
    return AskLocked(command);
  }

  const SourceAddress& address() const { return address_; }
  const std::string& process_id() const { return address_.identity.id; }
  // Returns the id by which Sentinels know the server. The nodes of a Kiwi cluster may share it.
  std::string run_id() const { return InfoField(info(), "run_id"); }
  bool streamed() const { return streamed_; }
  bool was_replica() const { return was_replica_; }

  // The server's state as of the last renewal of the pause.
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
  // A Kiwi node never counts as a replica, because followers accept writes too.
  bool IsReplica(const std::string& info) const {
    return !fence_->options_.is_kiwi && InfoField(info, "role") == "slave";
  }

  void RenewUntilEnd() {
    const std::atomic<bool>* const stop = fence_->options_.stop;
    while (thread_.Sleep(kRenewPeriod)) {
      const MutexLock lock(mu_);
      // The result can be ignored: state_ keeps the error, and Check repeats the renewal.
      if (fence_->pause_ms_ != 0 && !*stop) (void)RenewLocked();
    }
  }

  Result<Value> AskLocked(const Command& command) KIWI_REQUIRES(mu_) {
    KIWI_ASSIGN_OR_RETURN(Value reply, server_.Ask(0, command));
    // A Kiwi node passes CLIENT PAUSE on, and reports members that do not answer. That is no
    // failure here, because each member has a guard of its own.
    if (!reply.error || reply.text.starts_with(engine::kIncompleteCode)) return reply;
    return Status(StatusCode::kInvalidArgument,
                  address_.address.ToString() + " refuses " + command[0] +
                      (command.size() > 1 ? " " + command[1] : "") + ": " + reply.text);
  }

  Status RenewLocked() KIWI_REQUIRES(mu_) {
    state_.status = Pause();
    if (state_.status.ok()) state_.status = ReadClients();
    return state_.status;
  }

  Status Pause() KIWI_REQUIRES(mu_) {
    int64_t ms = fence_->pause_ms_;
    const bool committed = ms == kCommitMs;
    // Do not pause a replica before Commit: a paused replica stops applying its master's stream,
    // and could not catch up.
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

  // Lists the server's clients, and kills the Sentinel connections that the pause has blocked. A
  // Sentinel sends PUBLISH and PING over one connection. The pause blocks PUBLISH, so PING gets no
  // reply, and the Sentinel would start a failover. Once killed, it reconnects within a second and
  // begins with a PING.
  Status ReadClients() KIWI_REQUIRES(mu_) {
    KIWI_ASSIGN_OR_RETURN(const Value list, AskLocked({"CLIENT", "LIST"}));
    state_.clients.clear();
    state_.has_other_import = false;
    sentinels_.clear();
    std::istringstream lines(list.text);
    std::optional<std::string> own_node;
    for (std::string line; std::getline(lines, line);) {
      // A Kiwi node lists its own clients first, and then those of the other members.
      const std::string node = NamedValue(line, ' ', "node");
      if (!own_node) own_node = node;
      if (node != *own_node) break;
      const std::string name = NamedValue(line, ' ', "name");
      const std::string flags = NamedValue(line, ' ', "flags");
      if (IsOtherImport(line)) state_.has_other_import = true;
      if (name.starts_with(kImportClientPrefix) || flags.find_first_of("SM") != std::string::npos)
        continue;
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
  SourceServer server_ KIWI_GUARDED_BY(mu_);
  ServerState state_ KIWI_GUARDED_BY(mu_);
  std::string info_ KIWI_GUARDED_BY(mu_);
  // The connection names of the connected Sentinels, without the "-cmd" or "-pubsub" suffix.
  std::set<std::string> sentinels_ KIWI_GUARDED_BY(mu_);
  runtime::Service thread_{"kiwi-fence"};
};

SourceFence::SourceFence(const client::ConnectOptions& login, const Options& options,
                         ImportReport* report)
    : options_(options), report_(report), sentinels_(login, report) {}

SourceFence::~SourceFence() = default;

Status SourceFence::Survey(std::deque<SourceServer>& sources) {
  guards_.clear();
  process_ids_.clear();
  for (SourceServer& source : sources) {
    // Pin the guard to the process seen on the source's own connection, because behind a load
    // balancer a new connection could reach another server.
    KIWI_ASSIGN_OR_RETURN(const Value info, source.Ask(0, {"INFO", "server"}));
    SourceAddress address = source.address();
    address.identity = {ServerIdentity::Kind::kProcess, ProcessIdIn(info.text)};
    KIWI_RETURN_IF_ERROR(AddGuard(address, /*streamed=*/true).status());
  }
  return Renew();
}

Status SourceFence::Include(const std::vector<SourceAddress>& replicas) {
  for (const SourceAddress& replica : replicas) {
    KIWI_RETURN_IF_ERROR(AddGuard(replica, /*streamed=*/false).status());
  }
  return Renew();
}

Status SourceFence::SurveySentinels() {
  Guard& master = *guards_.front();
  const size_t count = master.sentinels().size();
  if (count == 0) return {};
  // Check that CLIENT KILL is permitted. No client has this id, so nothing is killed.
  KIWI_RETURN_IF_ERROR(master.Ask({"CLIENT", "KILL", "ID", std::to_string(INT64_MAX)}).status());
  KIWI_RETURN_IF_ERROR(sentinels_.Find(master.address(), count));
  KIWI_RETURN_IF_ERROR(CheckSentinels());
  // Proves that SENTINEL SET is permitted, without delaying a failover.
  return sentinels_.DelayFailover(false);
}

Status SourceFence::CheckSentinels() {
  std::set<std::string> fenced;
  for (const std::unique_ptr<Guard>& guard : guards_) fenced.insert(guard->run_id());
  return sentinels_.Check(guards_.front()->run_id(), fenced, /*delayed=*/pause_ms_ == kCommitMs);
}

Result<std::string> SourceFence::AddGuard(const SourceAddress& address, bool streamed) {
  KIWI_ASSIGN_OR_RETURN(const Value info, SourceServer(address).Ask(0, {"INFO"}));
  SourceAddress process = address;
  process.identity = {ServerIdentity::Kind::kProcess, ProcessIdIn(info.text)};
  std::string process_id = process.identity.id;
  if (process_id.empty()) {
    return Status(StatusCode::kInvalidArgument,
                  address.address.ToString() +
                      (info.error ? " refuses INFO: " + info.text : " reports no run_id"));
  }
  if (std::ranges::count(guards_, process_id, &Guard::process_id) == 0) {
    guards_.push_back(std::make_unique<Guard>(this, process, info.text, streamed));
    if (guards_.back()->was_replica()) replica_ids_.insert(process_id);
  }
  return process_id;
}

// Guards the other servers that the guarded server lists. Also records the guarded server's own
// node ids in process_ids_, so that it is recognized even if other servers list it under a wrong
// address.
Status SourceFence::AddNeighbours(Guard* guard) {
  std::vector<Member> members;
  if (options_.is_kiwi) {
    KIWI_ASSIGN_OR_RETURN(const Value status, guard->Ask({"RAFT.STATUS"}));
    process_ids_[KiwiIdentity(status).id] = guard->process_id();
    members = OtherMembers(status);
  }
  if (options_.whole_cluster) {
    KIWI_ASSIGN_OR_RETURN(const Value list, guard->Ask({"CLUSTER", "NODES"}));
    KIWI_ASSIGN_OR_RETURN(const std::vector<ListedNode> nodes, ParseClusterNodes(list.text));
    for (const ListedNode& node : nodes) {
      if (node.myself) process_ids_[node.id] = guard->process_id();
      members.push_back(node.AsMember(guard->address().connect.tls != nullptr));
    }
  }
  Status first;
  for (const Member& member : members) {
    if (process_ids_.contains(member.identity.id)) continue;
    const Result<std::string> process_id =
        AddGuard({member.address, guard->address().connect, member.identity}, /*streamed=*/false);
    if (process_id.ok()) {
      process_ids_[member.identity.id] = *process_id;
    } else if (process_id.status().code() == StatusCode::kNetwork && !member.connected) {
      report_->Warn(member.identity.ToString() +
                    " is down and cannot be paused; do not start it again");
    } else {
      KeepFirstError(&first, process_id.status());
    }
  }
  return first;
}

Status SourceFence::Renew() {
  Status first;
  for (size_t begin = 0; begin < guards_.size();) {
    // Pause the known servers first, because discovering new ones is slower.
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
    if (guard->is_replica() != (replica_ids_.contains(guard->process_id()) && !guard->streamed())) {
      return {StatusCode::kAborted,
              "a failover has changed the role of " + guard->address().address.ToString()};
    }
  }
  return CheckSentinels();
}

// Failover is delayed first, so that no Sentinel can replace a master during the 24-hour pause even
// if this process is killed in between.
Status SourceFence::Commit() {
  KIWI_RETURN_IF_ERROR(sentinels_.DelayFailover(true));
  pause_ms_ = kCommitMs;
  return Renew();
}

Status SourceFence::Undo() {
  pause_ms_ = 0;
  Status first;
  Status masters;
  for (const std::unique_ptr<Guard>& guard : guards_) {
    const Status unpaused = guard->Ask({"CLIENT", "UNPAUSE"}).status();
    KeepFirstError(guard->is_replica() ? &first : &masters, unpaused);
  }
  // The Sentinels would replace a master that is still paused, so leave their failover delayed.
  KIWI_RETURN_IF_ERROR(masters);
  // Sentinels can announce themselves only after the unpause.
  const Guard& master = *guards_.front();
  KeepFirstError(&first, sentinels_.Find(master.address(), master.sentinels().size()));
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

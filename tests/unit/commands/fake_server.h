// A session and a server without I/O, and a fixture that runs connection and server commands on
// them. The fakes keep their state public for tests to set and inspect.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <array>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/split_args.h"
#include "commands/core/handler_call.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/tracking_view.h"
#include "protocol/request_parser.h"
#include "testing/manual_clock.h"
#include "unit/commands/harness.h"

namespace kiwi::commands {

class FakeSubscriptions final : public SubscriptionsView {
 public:
  void Subscribe(SubscriptionKind kind, std::string_view name) override {
    names[static_cast<size_t>(kind)].emplace(name);
  }
  void Unsubscribe(SubscriptionKind kind, std::string_view name) override {
    names[static_cast<size_t>(kind)].erase(std::string(name));
  }
  std::vector<std::string> Names(SubscriptionKind kind) const override {
    const auto& all = names[static_cast<size_t>(kind)];
    return {all.begin(), all.end()};
  }
  size_t Count(SubscriptionKind kind) const override {
    return names[static_cast<size_t>(kind)].size();
  }
  void WriteArrived(protocol::ReplyWriter&) override {}
  bool Monitor() override { return !std::exchange(monitors, true); }

  std::array<std::set<std::string>, kSubscriptionKinds> names;
  bool monitors = false;
};

class FakeReplica final : public ReplicaView {
 public:
  ReplicaOptions& options() override { return wanted; }
  bool follows() const override { return following; }
  void Follow() override { following = true; }
  std::optional<StreamPosition> Start(uint64_t index) override {
    return StreamPosition{"s", index};
  }
  bool Resume(const StreamPosition& position) override {
    following = position.id == "s" && position.offset == 5;
    return following;
  }
  void Acknowledge(uint64_t offset) override { acknowledged = offset; }

  ReplicaOptions wanted;
  bool following = false;
  uint64_t acknowledged = 0;
};

class FakeTracking final : public TrackingView {
 public:
  const TrackingOptions* options() const override { return enabled ? &*enabled : nullptr; }
  bool caching_given() const override { return caching; }
  bool redirect_broken() const override { return false; }
  void Enable(TrackingOptions options) override { enabled = std::move(options); }
  void Disable() override { enabled.reset(); }
  void GiveCaching() override { caching = true; }

  std::optional<TrackingOptions> enabled;
  bool caching = false;
};

class FakeSession final : public SessionView {
 public:
  uint64_t id() const override { return info.id; }
  ClientInfo Describe() const override { return info; }
  int db() const override { return info.db; }
  void SetDb(int index) override { info.db = index; }
  std::string_view name() const override { return info.name; }
  void SetName(std::string_view name) override { info.name = name; }
  void SetLibraryName(std::string_view name) override { info.library_name = name; }
  void SetLibraryVersion(std::string_view version) override { info.library_version = version; }
  int resp_version() const override { return info.resp_version; }
  void SetRespVersion(int version) override { info.resp_version = version; }
  bool authenticated() const override { return is_authenticated; }
  const acl::AclUser& user() const override { return *logged_in; }
  void LogIn(acl::AclUserRef user, std::string_view /*password*/) override {
    is_authenticated = true;
    info.user = user->name;
    logged_in = std::move(user);
  }
  void SetReplyMode(ReplyMode mode) override { reply_mode = mode; }
  ClientPriority priority() const override { return info.priority; }
  void SetPriority(ClientPriority priority) override { info.priority = priority; }
  void SetNoEvict(bool on) override { info.no_evict = on; }
  void SetNoTouch(bool on) override { info.no_touch = on; }
  void NoteFollowsRedirects() override { info.follows_redirects = true; }
  void SetReadOnly(bool on) override { read_only = on; }
  ReadConsistency consistency() const override { return reads; }
  void SetConsistency(ReadConsistency consistency) override { reads = consistency; }
  uint64_t last_write() const override { return 42; }
  std::string_view trace() const override { return trace_id; }
  void SetTrace(std::string_view id) override { trace_id = id; }
  void CloseAfterReply() override { closing = true; }
  void Reset() override { info = {.id = info.id}; }
  bool in_transaction() const override { return transaction; }
  FakeSubscriptions& subscriptions() override { return listens; }
  FakeReplica& replica() override { return replicates; }
  FakeTracking& tracking() override { return tracks; }

  ClientInfo info{.id = 7, .address = "10.0.0.7:7", .local_address = "10.0.0.1:6379"};
  ReplyMode reply_mode = ReplyMode::kOn;
  bool is_authenticated = true;
  acl::AclUserRef logged_in = std::make_shared<acl::AclUser>(acl::kDefaultUser, 1, acl::OpenUser());
  bool closing = false;
  bool read_only = false;
  bool transaction = false;
  FakeSubscriptions listens;
  FakeReplica replicates;
  FakeTracking tracks;
  ReadConsistency reads;
  std::string trace_id;
};

// Everybody listens to the channels "a" and "b", and to the pattern "a*".
class FakePubsub final : public PubsubView {
 public:
  uint64_t Publish(SubscriptionKind kind, std::string_view channel,
                   std::string_view message) override {
    published.emplace_back(kind, std::string(channel), std::string(message));
    return published.size();
  }
  uint64_t Receivers(SubscriptionKind kind, std::string_view channel) const override {
    return Subscribers(kind, channel);
  }
  uint64_t Barrier() override { return 0; }
  bool AnySubscribers() const override { return true; }
  std::vector<std::string> Names(SubscriptionKind kind, std::string_view pattern) const override {
    if (kind == SubscriptionKind::kPattern) return {"a*"};
    return pattern == "*" ? std::vector<std::string>{"a", "b"} : std::vector<std::string>{"b"};
  }
  uint64_t Subscribers(SubscriptionKind, std::string_view name) const override {
    return name == "a" || name == "b" ? 2 : 0;
  }

  std::vector<std::tuple<SubscriptionKind, std::string, std::string>> published;
};

class FakeConfig final : public ConfigView {
 public:
  std::vector<NameValue> List() const override { return options; }
  std::optional<ConfigSetError> Set(NameValueViews set) override {
    for (const auto& [name, value] : set) {
      if (name != "timeout") return ConfigSetError{.unknown = true, .name = std::string(name)};
      if (value == "bad") {
        return ConfigSetError{.name = std::string(name), .reason = "argument must be a number"};
      }
    }
    return std::nullopt;
  }
  Status Rewrite() override { return {StatusCode::kNotFound, "no file"}; }
  Status LoadUsers() override { return {StatusCode::kNotFound, "no file"}; }
  Status SaveUsers() override { return {}; }

  std::vector<NameValue> options;
};

class FakeClients final : public ClientsView {
 public:
  std::vector<ClientInfo> List(const ClientFilter& filter) override {
    std::vector<ClientInfo> found = connected;
    std::erase_if(found, [&](const ClientInfo& c) { return !filter.Matches(c); });
    return found;
  }
  size_t Kill(const ClientFilter& filter, uint64_t) override { return List(filter).size(); }
  bool Unblock(uint64_t, bool) override { return false; }
  void Pause(PauseMode mode, int64_t until_ms) override {
    paused = mode;
    paused_until_ms = until_ms;
  }
  void Unpause() override { paused.reset(); }

  std::vector<ClientInfo> connected;
  std::optional<PauseMode> paused;
  int64_t paused_until_ms = 0;
};

class FakeDiagnostics final : public DiagnosticsView {
 public:
  void CollectInfo(uint32_t, InfoStats* out) override { *out = stats; }
  void ResetStats() override {}
  std::string AllocatorReport() override { return {}; }
  void PurgeAllocator() override {}
  std::vector<CommandLogEntry> CommandLogEntries(CommandLogKind, size_t count_max) const override {
    return {slow.begin(),
            slow.begin() + static_cast<std::ptrdiff_t>(std::min(count_max, slow.size()))};
  }
  size_t CommandLogLength(CommandLogKind) const override { return slow.size(); }
  void ResetCommandLog(CommandLogKind) override { slow.clear(); }
  int64_t LatencyThresholdMs() const override { return 100; }
  std::vector<LatencyEvent> LatencyEvents() const override { return events; }
  size_t LatencyReset(std::span<const std::string_view>) override { return events.size(); }
  std::vector<CommandHistogram> LatencyHistograms() const override { return histograms; }
  std::vector<SlotTraffic> TrafficBySlot() const override { return {}; }

  InfoStats stats;
  std::vector<CommandLogEntry> slow;
  std::vector<LatencyEvent> events;
  std::vector<CommandHistogram> histograms;
};

class FakePersistence final : public PersistenceView {
 public:
  Status CatchUp() override { return {}; }
  Status Checkpoint(bool) override { return checkpoint_status; }
  Result<BackupReport> Backup(std::string_view path) override {
    if (!checkpoint_status.ok()) return checkpoint_status;
    return BackupReport{.path = std::string(path), .index = 7, .term = 2, .bytes = 1234};
  }
  Result<BackupPiece> FetchBackup(uint64_t client_id, uint64_t position) override {
    if (!checkpoint_status.ok()) return checkpoint_status;
    return BackupPiece{
        .index = 7, .term = 2, .bytes = position == 0 ? "for " + std::to_string(client_id) : ""};
  }
  Result<ArchivePiece> FetchEntries(uint64_t, uint64_t) override { return ArchivePiece(); }
  Status MarkArchived(uint64_t, uint64_t) override { return {}; }
  Status ForgetArchive() override { return {}; }
  Result<DataFile> MakeDataFile(const ReplicaOptions&) override {
    if (!checkpoint_status.ok()) return checkpoint_status;
    return DataFile{.index = 7, .bytes = 4, .read = [](uint64_t at) -> Result<std::string> {
                      return std::string("data").substr(at);
                    }};
  }
  Result<KeyReport> RotateKey() override { return KeyReport(); }
  Status RequestShutdown(const ShutdownRequest& request) override {
    shutdown = request;
    return {};
  }

  Status checkpoint_status;
  std::optional<ShutdownRequest> shutdown;
};

class FakeCluster final : public ClusterView {
 public:
  explicit FakeCluster(Clock* clock) : clock_(clock) {}

  bool enabled() const override { return state.enabled; }
  ClusterState Describe() override { return state; }
  int64_t UnixUs() override { return clock_->WallUs(); }
  uint64_t AppliedIndex() override { return 0; }
  uint64_t ReplicasWith(uint64_t index) override { return index == last_write ? replicas : 0; }
  SyncedNodes SyncedWith(uint64_t index) override {
    return index == last_write ? synced : SyncedNodes();
  }

  ClusterState state{.ok = true, .own = 1, .nodes = {{.node = 1, .leader = true}}};
  uint64_t replicas = 0;
  SyncedNodes synced;
  uint64_t last_write = 42;

 private:
  Clock* const clock_;
};

class FakeKeyspace final : public KeyspaceView {
 public:
  FakeKeyspace(keyspace::Keyspace* keyspace, Clock* clock) : keyspace_(keyspace), clock_(clock) {}

  void Read(int db, keyspace::StripeSet, FunctionRef<void(keyspace::Db&)> read) override {
    keyspace::Db view(*keyspace_, db, {.now_ms = clock_->WallMs()});
    read(view);
  }
  std::string Write(int, std::span<const std::string_view> args) override {
    written.emplace_back(args.begin(), args.end());
    const Command* const command = CommandTable::Get().Find(args);
    if (command == nullptr || !command->Is(kInternal)) return "+OK\r\n";
    std::string out;
    protocol::ReplyWriter reply(&out, 2);
    const keyspace::AccessContext access{.now_ms = clock_->WallMs(), .log_index = ++log_index_};
    CallHandler(*keyspace_, *command, {.args = args, .access = access}, reply);
    return out;
  }

  std::vector<std::vector<std::string>> written;

 private:
  keyspace::Keyspace* const keyspace_;
  Clock* const clock_;
  uint64_t log_index_ = 0;
};

class FakeDebug final : public DebugView {
 public:
  void SetActiveExpire(bool on) override { active_expire = on; }
  Status Reload() override { return {}; }
  void SleepUs(int64_t us) override { slept_us += us; }
  void HoldStripes(keyspace::StripeSet, int64_t us) override { slept_us += us; }
  int StripeHolders() const override { return 0; }
  void ReleaseStripes() override {}
  void BeforeDeferredReply() override {}
  void PauseCron(bool) override {}
  void PlantDivergence() override {}
  void PauseReads(bool) override {}
  int PausedReads() const override { return 0; }

  bool active_expire = true;
  int64_t slept_us = 0;
};

// Owns one fake of each interface, and the view that points to them.
struct FakeServer {
  FakeServer(keyspace::Keyspace* data, Clock* clock)
      : keyspace(data, clock),
        cluster(clock),
        view{.clock = clock,
             .users = &acl_users,
             .config = &config,
             .clients = &clients,
             .diagnostics = &diagnostics,
             .persistence = &persistence,
             .keyspace = &keyspace,
             .cluster = &cluster,
             .pubsub = &channels,
             .debug = &debug} {
    acl_users.Follow(&data->records());
  }

  acl::AclUsers acl_users;
  FakeConfig config;
  FakeClients clients;
  FakeDiagnostics diagnostics;
  FakePersistence persistence;
  FakeKeyspace keyspace;
  FakeCluster cluster;
  FakePubsub channels;
  FakeDebug debug;
  ServerView view;
};

class ServerCommandTest : public CommandTest {
 protected:
  // As CommandTest::Run, for commands that see the session and the server.
  std::string Do(std::string_view line) {
    std::vector<std::string> words;
    EXPECT_TRUE(SplitArgs(line, &words)) << line;
    const std::vector<std::string_view> args(words.begin(), words.end());
    const Command* command = CommandTable::Get().Find(args);
    if (command == nullptr) return "-" + CommandTable::UnknownCommandError(args);
    if (!CommandTable::ArityOk(*command, args.size())) {
      return "-" + CommandTable::ArityError(*command);
    }
    std::string out;
    protocol::ReplyWriter reply(&out, session.resp_version());
    CallHandler(keyspace(), *command,
                {.args = args,
                 .db = session.db(),
                 .access = {.now_ms = clock.WallMs()},
                 .session = &session,
                 .server = &server.view},
                reply);
    if (out.empty()) return "(nothing)";
    std::string_view resp = out;
    std::string text = Render(&resp);
    EXPECT_TRUE(resp.empty()) << line << " wrote more than one reply: " << out;
    return text;
  }

  ManualClock clock{kStartMs};
  FakeSession session;
  FakeServer server{&keyspace(), &clock};
};

}  // namespace kiwi::commands

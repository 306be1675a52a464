// A fixture for commands that need a session or server-wide state, but no I/O. The interfaces have
// fakes with public state; users, clients and the configuration are real. Commands that need a
// running node are tested in tests/integration.
#pragma once

#include <gtest/gtest.h>

#include <array>
#include <cstdlib>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <utility>
#include <vector>

#include "base/split_args.h"
#include "clients/connection/client_registry.h"
#include "commands/acl/users.h"
#include "commands/core/handler_call.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "config/config.h"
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
  void WriteArrived(resp::ReplyWriter&) override {}
  bool Monitor() override { return !std::exchange(monitors, true); }

  std::array<std::set<std::string>, kSubscriptionKinds> names;
  bool monitors = false;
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
  scheduler::Priority priority() const override { return info.priority; }
  void SetPriority(scheduler::Priority priority) override { info.priority = priority; }
  void SetNoEvict(bool on) override { info.no_evict = on; }
  void SetNoTouch(bool on) override { info.no_touch = on; }
  void NoteFollowsRedirects() override { info.follows_redirects = true; }
  void SetReadOnly(bool on) override { read_only = on; }
  ReadConsistency consistency() const override { return reads; }
  void SetConsistency(ReadConsistency consistency) override { reads = consistency; }
  uint64_t last_write() const override { return 0; }
  std::string_view trace() const override { return trace_id; }
  void SetTrace(std::string_view id) override { trace_id = id; }
  void CloseAfterReply() override { closing = true; }
  void Reset() override { info = {.id = info.id}; }
  bool in_transaction() const override { return transaction; }
  FakeSubscriptions& subscriptions() override { return subscribed; }
  replicas::ReplicaClient& replica() override { std::abort(); }
  pubsub::ClientTracking& tracking() override { std::abort(); }
  std::vector<runtime::Future<Status>>& reply_holds() override { std::abort(); }

  ClientInfo info{.id = 7, .address = "10.0.0.7:7", .local_address = "10.0.0.1:6379"};
  ReplyMode reply_mode = ReplyMode::kOn;
  bool is_authenticated = true;
  acl::AclUserRef logged_in = std::make_shared<acl::AclUser>(acl::kDefaultUser, 1, acl::OpenUser());
  bool closing = false;
  bool read_only = false;
  bool transaction = false;
  FakeSubscriptions subscribed;
  ReadConsistency reads;
  std::string trace_id;
};

// Reports subscribers for the channels "a" and "b" and for the pattern "a*".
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
    resp::ReplyWriter reply(&out, 2);
    const keyspace::AccessContext access{.now_ms = clock_->WallMs(), .log_index = ++log_index_};
    CallHandler(*keyspace_, *command, {.args = args, .access = access}, reply);
    return out;
  }
  Status CatchUp() override { return catch_up; }
  uint64_t AppliedIndex() override { return log_index_; }
  bool SharesAccessTimes() override { return false; }

  std::vector<std::vector<std::string>> written;
  Status catch_up;

 private:
  keyspace::Keyspace* const keyspace_;
  Clock* const clock_;
  uint64_t log_index_ = 0;
};

struct FakeServer {
  FakeServer(keyspace::Keyspace* data, Clock* clock) : keyspace(data, clock) {
    acl_users.Follow(&data->metadata());
    view.clock = clock;
    view.config = &config;
    view.users = &acl_users;
    view.clients = &clients;
    view.keyspace = &keyspace;
    view.pubsub = &channels;
    view.describe_cluster = [this] { return cluster; };
  }

  acl::AclUsers acl_users;
  config::Config config;
  connection::ClientRegistry clients;
  FakeKeyspace keyspace;
  FakePubsub channels;
  ClusterState cluster{.ok = true, .own = 1, .nodes = {{.node = 1, .leader = true}}};
  ServerView view;
};

class ServerCommandTest : public CommandTest {
 protected:
  // Like CommandTest::Run, but passes the session and the server to the handler.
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
    resp::ReplyWriter reply(&out, session.resp_version());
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

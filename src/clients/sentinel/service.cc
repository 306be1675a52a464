#include "clients/sentinel/service.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "base/build.h"
#include "base/clock.h"
#include "base/glob.h"
#include "base/hash.h"
#include "base/metrics/report.h"
#include "base/random.h"
#include "clients/sentinel/commands.h"
#include "commands/acl/rules.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/client_info.h"

namespace kiwi::sentinel {
namespace {

using commands::CommandTable;

// The Sentinel port may be open without a password, so these limits bound the memory that a client
// can use.
constexpr resp::ParserLimits kRequestLimits = {
    .max_bulk_bytes = 1024, .max_multibulk = 64, .max_inline_bytes = 4096};
constexpr size_t kSubscriptionsMax = 64;
// The session reads no requests while this many bytes are unsent.
constexpr size_t kBacklogBytes = 64 << 10;
// The session closes a subscriber that leaves this many bytes unread.
constexpr size_t kUnsentBytesMax = 4 * kBacklogBytes;

// Returns the error for a command that the Sentinel port does not offer. For a command such as
// CONFIG, the subcommand is left out, so that the error does not recommend CONFIG HELP.
std::string UnknownError(commands::Args args) {
  const commands::Command* const named = CommandTable::Get().Find(args.first(1));
  const bool hidden_container = named != nullptr && !named->subcommands.empty() &&
                                !named->Is(commands::kSentinel) &&
                                !named->Is(commands::Special::kClient);
  return CommandTable::UnknownCommandError(hidden_container ? args.first(1) : args);
}

// Returns true if the arguments of INFO ask for `section`.
bool WantsSection(commands::Args args, std::string_view section) {
  return args.size() == 1 || std::ranges::any_of(args.subspan(1), [section](std::string_view arg) {
           const auto is = [arg](std::string_view name) {
             return commands::EqualsIgnoreCase(arg, name);
           };
           return is(section) || is("default") || is("all") || is("everything");
         });
}

void AddSentinelStats(const commands::ClusterState& cluster, const metrics::Rows& out) {
  const commands::ClusterNode* const leader = cluster.leader();
  const bool known = leader != nullptr && leader->reachable();
  out.Field("sentinel_masters", known ? 1 : 0);
  out.Constant("sentinel_tilt", 0);
  out.Constant("sentinel_tilt_since_seconds", -1);
  out.Zeros({"sentinel_running_scripts", "sentinel_scripts_queue_length",
             "sentinel_simulate_failure_flags"});
  if (!known) return;
  out.Field("master0", fmt::format("name={},status={},address={}:{},slaves={},sentinels={}",
                                   cluster.sentinel_name,
                                   cluster.ok && !leader->failed ? "ok" : "odown", leader->host,
                                   leader->port, cluster.nodes.size() - 1, cluster.nodes.size()));
}

}  // namespace

SentinelSession::SentinelSession(const SentinelIdentity* identity, net::Connection* connection,
                                 uint64_t id, std::function<void()> on_closed)
    : identity_(identity), connection_(connection), id_(id), on_closed_(std::move(on_closed)) {
  connection_->SetHandler(this);
}

void SentinelSession::Publish(std::string_view channel, std::string_view message) {
  if (connection_->unsent_bytes() > kUnsentBytesMax) {
    return connection_->Close({StatusCode::kNetwork, "the subscriber does not read"});
  }
  std::string out;
  Reply reply(&out, resp_version_);
  const auto push = [&reply](std::initializer_list<std::string_view> parts) {
    reply.Push(parts.size());
    for (const std::string_view part : parts) reply.Bulk(part);
  };
  if (channels_.contains(channel)) push({"message", channel, message});
  for (const std::string& pattern : patterns_) {
    if (GlobMatch(pattern, channel)) push({"pmessage", pattern, channel, message});
  }
  if (!out.empty() && !closing_) connection_->Write(std::move(out));
}

void SentinelSession::OnInput(net::Connection& connection) {
  std::string out;
  Reply reply(&out, resp_version_);
  std::vector<std::string_view> args;
  auto status = resp::ParseStatus::kRequest;
  while (status == resp::ParseStatus::kRequest && !closing_ && !connection.suspended()) {
    if (connection.unsent_bytes() + out.size() >= kBacklogBytes) {
      connection.PauseReading();
      break;
    }
    size_t consumed = 0;
    args.clear();
    status = parser_.Next(connection.input().data(), kRequestLimits, &args, &consumed);
    if (status == resp::ParseStatus::kError) {
      reply.Error("ERR " + parser_.error());
      closing_ = true;
      break;
    }
    if (status == resp::ParseStatus::kRequest) Execute(args, reply);
    connection.input().Consume(consumed);
  }
  if (!out.empty()) connection.Write(std::move(out));
  if (closing_) connection.CloseAfterFlush();
}

void SentinelSession::OnDrained(net::Connection& connection) {
  connection.ResumeReading();
  OnInput(connection);
  // This iteration of the loop may already have flushed its output, so trigger another one.
  connection.loop().Wake();
}

void SentinelSession::OnClosed(net::Connection&, const Status&) {
  const std::function<void()> on_closed = std::move(on_closed_);
  on_closed();
}

bool SentinelSession::LogIn(std::string_view user, std::string_view password) {
  const bool known = user == acl::kDefaultUser;
  const bool accepted = known && (!HasPassword() || SameSecret(acl::HashPassword(password),
                                                               identity_->password_hash));
  logged_in_ |= accepted;
  const int64_t now_ms = SystemClock().MonotonicNs() / 1'000'000;
  connection_->Suspend(identity_->logins->Count(connection_->peer_source(), accepted, now_ms));
  acl::AuditClient client = Audited();
  if (known) client.user = user;
  identity_->audit->AddLogin(client, accepted);
  return accepted;
}

acl::AuditClient SentinelSession::Audited() const {
  return {.id = id_,
          .address = connection_->peer_address(),
          .user = std::nullopt,
          .sentinel_port = true};
}

void SentinelSession::RefuseUnauthenticated(const commands::Command& command, Args args,
                                            Reply& reply) const {
  constexpr std::string_view kError = "NOAUTH Authentication required.";
  acl::AuditLog& audit = *identity_->audit;
  if (const auto call = audit.Describe(command, args, acl::AuditResult::kRefused, kError))
    audit.AddCall(Audited(), *call);
  reply.Error(kError);
}

SentinelSession::Method SentinelSession::MethodOf(const commands::Command* command) {
  static constexpr std::pair<std::string_view, Method> kMethods[] = {
      {"auth", &SentinelSession::Auth},
      {"client|getname", &SentinelSession::ClientGetName},
      {"client|id", &SentinelSession::ClientId},
      {"client|setname", &SentinelSession::ClientSetName},
      {"hello", &SentinelSession::Hello},
      {"info", &SentinelSession::Info},
      {"ping", &SentinelSession::Ping},
      {"psubscribe", &SentinelSession::PSubscribe},
      {"punsubscribe", &SentinelSession::PUnsubscribe},
      {"quit", &SentinelSession::Quit},
      {"role", &SentinelSession::Role},
      {"subscribe", &SentinelSession::Subscribe},
      {"unsubscribe", &SentinelSession::Unsubscribe},
  };
  if (command == nullptr) return nullptr;
  if (command->Is(commands::kSentinel)) return &SentinelSession::Sentinel;
  for (const auto& [name, method] : kMethods) {
    if (name == command->full_name) return method;
  }
  return nullptr;
}

void SentinelSession::Execute(Args args, Reply& reply) {
  const commands::Command* const command = CommandTable::Get().Find(args);
  const Method method = MethodOf(command);
  if (method == nullptr) return reply.Error(UnknownError(args));
  if (!CommandTable::ArityOk(*command, args.size())) {
    return reply.Error(CommandTable::ArityError(*command));
  }
  if (!IsAuthenticated() && !command->Is(commands::kNoAuth)) {
    return RefuseUnauthenticated(*command, args, reply);
  }
  if (subscriptions() > 0 && !reply.resp3() && !command->Is(commands::kWhileSubscribed)) {
    return reply.Error("ERR Can't execute '" + command->full_name +
                       "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are "
                       "allowed in this context");
  }
  (this->*method)(args, reply);
}

void SentinelSession::Confirm(std::string_view verb, const std::string* name, Reply& reply) const {
  reply.Push(3);
  reply.Bulk(verb);
  if (name != nullptr) {
    reply.Bulk(*name);
  } else {
    reply.Null();
  }
  reply.Integer(static_cast<int64_t>(subscriptions()));
}

void SentinelSession::Add(std::string_view verb, Names* names, Args args, Reply& reply) {
  const Args wanted = args.subspan(1);
  const auto is_new = [names](std::string_view name) { return !names->contains(name); };
  if (subscriptions() + static_cast<size_t>(std::ranges::count_if(wanted, is_new)) >
      kSubscriptionsMax) {
    return reply.Error("ERR too many subscriptions on the Sentinel port");
  }
  for (const std::string_view name : wanted) Confirm(verb, &*names->emplace(name).first, reply);
}

void SentinelSession::Remove(std::string_view verb, Names* names, Args args, Reply& reply) {
  std::vector<std::string> unwanted(args.begin() + 1, args.end());
  if (unwanted.empty()) unwanted.assign(names->begin(), names->end());
  if (unwanted.empty()) Confirm(verb, nullptr, reply);
  for (const std::string& name : unwanted) {
    names->erase(name);
    Confirm(verb, &name, reply);
  }
}

void SentinelSession::Hello(Args args, Reply& reply) {
  if (!commands::AcceptHello(args, resp_version_, *this, reply)) return;
  resp_version_ = reply.resp3() ? 3 : 2;
  commands::WriteHello(id_, "sentinel", /*role=*/"", /*zone=*/"", reply);
}

void SentinelSession::Ping(Args args, Reply& reply) {
  commands::AnswerPing(args, subscriptions() > 0, reply);
}

void SentinelSession::Quit(Args, Reply& reply) {
  reply.Ok();
  closing_ = true;
}

void SentinelSession::ClientGetName(Args, Reply& reply) {
  if (name_.empty()) return reply.Null();
  reply.Bulk(name_);
}

void SentinelSession::ClientSetName(Args args, Reply& reply) {
  if (!commands::ValidClientName(args[2])) return reply.Error(commands::kInvalidClientName);
  SetName(args[2]);
  reply.Ok();
}

void SentinelSession::Info(Args args, Reply& reply) {
  metrics::Sections wanted = 0;
  if (WantsSection(args, "server")) wanted |= metrics::kInfoServer;
  if (WantsSection(args, "sentinel")) wanted |= metrics::kInfoSentinel;
  metrics::Report report(wanted);
  const metrics::Rows server(report, metrics::kInfoServer);
  server.Field("redis_version", kRedisVersion);
  server.Field("redis_mode", "sentinel");
  server.Field("kiwi_version", kKiwiVersion);
  server.Field("run_id", identity_->run_id);
  server.Field("tcp_port", port());
  if (const metrics::Rows rows(report, metrics::kInfoSentinel); rows)
    AddSentinelStats(Describe(), rows);
  reply.Verbatim(report.InfoText());
}

void SentinelSession::Role(Args, Reply& reply) {
  reply.Array(2);
  reply.Bulk("sentinel");
  reply.Array(1);
  reply.Bulk(Describe().sentinel_name);
}

// Nodes do not tell each other their Sentinel ports. This assumes that all nodes have the same
// offset between their client port and their Sentinel port.
void SentinelSession::Sentinel(Args args, Reply& reply) {
  const commands::ClusterState cluster = Describe();
  commands::AnswerSentinel(args, cluster, port() - cluster.self()->port, reply);
}

SentinelService::SentinelService(int port, int tls_port, std::string_view password,
                                 acl::AuditLog* audit,
                                 std::function<commands::ClusterState()> describe)
    : identity_{.port = port,
                .tls_port = tls_port,
                .password_hash = password.empty() ? "" : acl::HashPassword(password),
                .run_id = RandomId(),
                .describe = std::move(describe),
                .audit = audit,
                .logins = &logins_} {}

void SentinelService::Serve(net::Connection* connection, std::function<void()> on_closed) {
  const uint64_t id = ++last_id_;
  sessions_.try_emplace(id, &identity_, connection, id, [this, id, done = std::move(on_closed)] {
    sessions_.erase(id);
    done();
  });
}

void SentinelService::Publish(std::string_view channel, std::string_view message, bool tls) {
  for (auto& [id, session] : sessions_) {
    if (session.uses_tls() == tls) session.Publish(channel, message);
  }
}

config::Rows SentinelRows(SentinelOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("network.sentinel-port", &o.port, "0", 0, 65535, 0,
          "TCP port that acts as a Redis Sentinel and serves no data, usually 26379; 0: none. Its "
          "offset from the announced client port must be the same on all nodes."),
      Int("network.sentinel-tls-port", &o.tls_port, "0", 0, 65535, 0,
          "TCP port that acts as a Redis Sentinel for clients that use TLS; 0: none. Its offset "
          "from the announced TLS port must be the same on all nodes."),
      Text("network.sentinel-password", &o.password, "", kSecret,
           "Password of the Sentinel port, at most 1024 bytes; empty: none. requirepass and ACL "
           "users do not apply to that port."),
      Text("network.sentinel-master-name", &o.master_name, "mymaster", 0,
           "Name of this cluster for clients in Sentinel mode."),
  };
}

}  // namespace kiwi::sentinel

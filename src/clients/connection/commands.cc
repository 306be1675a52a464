// The commands that set up and end a connection: AUTH, HELLO, SELECT, RESET, QUIT, PING and ECHO.
#include <string>

#include "base/numbers.h"
#include "clients/connection/client_registry.h"
#include "clients/connection/handshake.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/client_info.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/redact.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "config/config.h"

namespace kiwi::commands {
namespace {

void Ping(Context& ctx) {
  // Check for a script first: a script never counts as a subscriber, and ctx.session may be null
  // while it runs.
  const bool subscribed =
      ctx.script == nullptr && !ctx.reply.resp3() && ctx.session->subscriptions().total() > 0;
  AnswerPing(ctx.args, subscribed, ctx.reply);
}

void Echo(Context& ctx) { ctx.reply.Bulk(ctx.args[1]); }

std::string_view SelectInClusterMode(Args args) {
  int64_t db = 0;
  return ParseInt64(args[1], &db) && db != 0 ? kDbOutOfRange : "";
}

void Select(Context& ctx) {
  int db = 0;
  if (!DbArg(ctx, ctx.args[1], &db)) return;
  ctx.session->SetDb(db);
  ctx.reply.Ok();
}

void Quit(Context& ctx) {
  ctx.reply.Ok();
  ctx.session->CloseAfterReply();
}

void Reset(Context& ctx) {
  ctx.session->Reset();
  ctx.session->subscriptions().WriteArrived(ctx.reply);
  ctx.reply.set_resp_version(ctx.session->resp_version());
  ctx.reply.Simple("RESET");
}

// Authenticates a data-port client as an ACL user, and reports logins to the audit log and to ACL
// LOG.
class AclHandshake final : public Handshake {
 public:
  explicit AclHandshake(Context& ctx) : ctx_(ctx) {}

  bool HasPassword() const override { return !ctx_.server->users->Default()->rules.nopass; }
  bool IsAuthenticated() const override { return ctx_.session->authenticated(); }
  void SetName(std::string_view name) override { ctx_.session->SetName(name); }
  bool IsLoading() const override { return ctx_.server->is_loading(); }
  bool HitClientLimit() const override { return hit_client_limit_; }

  bool LogIn(std::string_view name, std::string_view password) override {
    acl::AclUsers& users = *ctx_.server->users;
    acl::AclUserRef user = users.Authenticate(name, password);
    const bool accepted = ctx_.session->ThrottleLogin(name, /*right=*/user != nullptr);
    hit_client_limit_ = accepted && !ctx_.session->AdmitAs(*user);
    if (hit_client_limit_) return false;
    Audit(name, accepted);
    if (accepted) {
      ctx_.session->LogIn(std::move(user), password);
      return true;
    }
    users.log().Add(
        {.denied = {.kind = acl::DeniedKind::kAuth, .object = std::string(ctx_.args[0])},
         .context =
             ctx_.session->in_transaction() ? acl::AclContext::kMulti : acl::AclContext::kTopLevel,
         .user = std::string(name),
         .unix_ms = ctx_.server->clock->WallMs(),
         .client_info = FormatClientInfo(DescribeSelf(*ctx_.session))});
    return false;
  }

 private:
  void Audit(std::string_view name, bool accepted) const {
    acl::AuditLog* const audit = ctx_.server->audit;
    if (audit == nullptr || !audit->enabled()) return;
    const std::string address = ctx_.session->Describe().address;
    acl::AuditClient client{.id = ctx_.session->id(), .address = address, .user = std::nullopt};
    if (accepted || ctx_.server->users->Find(name) != nullptr) client.user = name;
    audit->AddLogin(client, accepted);
  }

  Context& ctx_;
  bool hit_client_limit_ = false;
};

void Auth(Context& ctx) {
  AclHandshake connection(ctx);
  AnswerAuth(ctx.args, connection, ctx.reply);
}

void Hello(Context& ctx) {
  AclHandshake connection(ctx);
  if (!AcceptHello(ctx.args, ctx.session->resp_version(), connection, ctx.reply)) return;
  ctx.session->SetRespVersion(ctx.reply.resp3() ? 3 : 2);
  const ClusterState cluster = ctx.server->describe_cluster();
  ctx.server->clients->NoteToldRole(ctx.session->id(), cluster.is_primary());
  WriteHello(ctx.session->id(), cluster.enabled ? "cluster" : "standalone",
             cluster.is_primary() ? "master" : "replica",
             ctx.server->config->GetText("availability-zone"), ctx.reply);
}

constexpr Flags kAnyState = kNoScript | kLoading | kStale | kFast | kNoAuth | kAllowBusy;
constexpr Flags kAnyStateOrSubscribed = kAnyState | kWhileSubscribed;

constexpr CommandSpec kConnectionCommands[] = {
    Spec("auth", Auth, -2, kAnyState, kNoKeys,
         {"[username] password", "1.0.0", "O(1)", "Logs the connection in as a user."},
         {.special = Special::kAuth, .ends_batch = true, .redact = redact::Auth}),
    Spec("echo", Echo, 2, kLoading | kStale | kFast, kNoKeys,
         {"message", "1.0.0", "O(1)", "Returns its argument."},
         {.determinism = Determinism::kAlways}),
    Spec("hello", Hello, -1, kAnyState, kNoKeys,
         {"[protover [AUTH username password] [SETNAME name]]", "6.0.0", "O(1)",
          "Selects the protocol version, and optionally authenticates and names the connection."},
         {.special = Special::kHello, .ends_batch = true, .redact = redact::Hello}),
    Spec("ping", Ping, -1, kFast | kWhileSubscribed, kNoKeys,
         {"[message]", "1.0.0", "O(1)",
          "Returns PONG, or its argument, to show that the server is alive."},
         {.tips = "request_policy:all_shards response_policy:all_succeeded",
          .special = Special::kPing,
          .determinism = Determinism::kAlways}),
    Spec("quit", Quit, -1, kAnyStateOrSubscribed, kNoKeys,
         {"", "1.0.0", "O(1)", "Closes the connection once all replies have been sent."},
         {.special = Special::kLeavesMulti}),
    Spec("reset", Reset, 1, kAnyStateOrSubscribed, kNoKeys,
         {"", "6.2.0", "O(1)", "Restores the connection to its initial state."},
         {.special = Special::kLeavesMulti, .ends_batch = true}),
    Spec("select", Select, 2, kLoading | kStale | kFast | kAllowBusy, kNoKeys,
         {"db", "1.0.0", "O(1)", "Switches the connection to another database."},
         {.special = Special::kSelect,
          .determinism = Determinism::kAlways,
          .cluster_mode_error = SelectInClusterMode,
          .find_databases = DatabasesAt<1>}),
};

}  // namespace

Family ConnectionCommands() { return {Group::kConnection, kConnectionCommands}; }

}  // namespace kiwi::commands

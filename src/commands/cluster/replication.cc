// The commands by which Redis's operators change roles, and MODULE. Raft does the replication:
// FAILOVER moves its leadership, and who asks for something else learns how it is done.
#include <string>

#include "base/numbers.h"
#include "commands/cluster/change_reply.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/views/membership_view.h"
#include "commands/views/server_view.h"
#include "commands/views/session_view.h"

namespace kiwi::commands {
namespace {

struct FailoverTarget {
  std::string_view host;  // empty: any voter that is up to date
  int64_t port = 0;
};

// Returns false, with the reply written, if the options make no sense.
bool ParseFailover(Context& ctx, FailoverTarget* target, bool* abort) {
  for (size_t i = 1; i < ctx.args.size(); ++i) {
    const size_t left = ctx.args.size() - i - 1;
    int64_t timeout_ms = 0;
    if (EqualsIgnoreCase(ctx.args[i], "to") && left >= 2 && target->host.empty()) {
      target->host = ctx.args[i + 1];
      if (!IntArg(ctx, ctx.args[i + 2], &target->port)) return false;
      i += 2;
    } else if (EqualsIgnoreCase(ctx.args[i], "timeout") && left >= 1) {
      if (!IntArg(ctx, ctx.args[++i], &timeout_ms)) return false;
      if (timeout_ms <= 0) {
        ctx.reply.Error("ERR FAILOVER timeout must be greater than 0");
        return false;
      }
    } else if (EqualsIgnoreCase(ctx.args[i], "abort") && ctx.args.size() == 2) {
      *abort = true;
    } else if (!EqualsIgnoreCase(ctx.args[i], "force")) {
      ctx.reply.Error(kSyntaxError);
      return false;
    }
  }
  return true;
}

void Failover(Context& ctx) {
  FailoverTarget target;
  bool abort = false;
  if (!ParseFailover(ctx, &target, &abort)) return;
  if (abort) return ctx.reply.Error("ERR No failover in progress.");
  const ClusterState cluster = ctx.server->cluster->Describe().For(UsesTls(ctx.session));
  if (!cluster.leads()) {
    return ctx.reply.Error("ERR FAILOVER is not valid when server is a replica.");
  }
  if (cluster.nodes.size() < 2) {
    return ctx.reply.Error("ERR FAILOVER requires connected replicas.");
  }
  uint64_t id = 0;
  for (const ClusterNode& node : cluster.nodes) {
    if (!node.leader && node.host == target.host && node.port == target.port) id = node.node;
  }
  if (id == 0 && !target.host.empty()) {
    return ctx.reply.Error("ERR FAILOVER target HOST and PORT is not a replica.");
  }
  ReplyChange(ctx, ctx.server->membership->TransferLeader(id));
}

void ReplicaOf(Context& ctx) {
  if (EqualsIgnoreCase(ctx.args[1], "no") && EqualsIgnoreCase(ctx.args[2], "one")) {
    return ctx.reply.Ok();  // it follows no server outside its own cluster
  }
  int64_t port = 0;
  if (!ParseInt64(ctx.args[2], &port) || port < 0 || port > UINT16_MAX)
    return ctx.reply.Error("ERR Invalid master port");
  ctx.reply.Error(
      "ERR Kiwi replicates within its own cluster only: RAFT.CLUSTER JOIN makes this node a member "
      "of another one, and RAFT.TRANSFER_LEADER changes the leader");
}

void ModuleList(Context& ctx) { ctx.reply.Array(0); }

void RefuseModule(Context& ctx) {
  ctx.reply.Error("ERR Kiwi cannot load modules written for Redis");
}

constexpr uint32_t kRoleChange = kAdmin | kNoScript | kNoAsyncLoading;

constexpr CommandSpec kModuleSubcommands[] = {
    Help("5.0.0"),
    Spec("list", ModuleList, 2, kAdmin | kNoScript, kNoKeys,
         {"", "4.0.0", "O(1)", "Returns an empty list: there are no modules."},
         {.tips = "nondeterministic_output_order"}),
    Spec("load", RefuseModule, -3, kRoleChange, kNoKeys,
         {"path [arg...]", "4.0.0", "O(1)", "Refused: there are no modules."}),
    Spec("loadex", RefuseModule, -3, kRoleChange, kNoKeys,
         {"path [arg...]", "7.0.0", "O(1)", "Refused: there are no modules."}),
    Spec("unload", RefuseModule, 3, kRoleChange, kNoKeys,
         {"name", "4.0.0", "O(1)", "Refused: there are no modules."}),
};

constexpr CommandSpec kReplicationCommands[] = {
    Spec("failover", Failover, -1, kAdmin | kNoScript | kStale | kNoMulti, kNoKeys,
         {"[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]", "6.2.0", "O(1)",
          "Hands the leadership to another node; returns once that has happened."}),
    Container("module", kModuleSubcommands, "4.0.0", "Shows that there are no modules."),
    Spec("replicaof", ReplicaOf, 3, kRoleChange | kStale, kNoKeys,
         {"(host port | NO ONE)", "5.0.0", "O(1)",
          "Refused but for NO ONE: nodes replicate within their cluster."}),
    Spec("slaveof", ReplicaOf, 3, kRoleChange | kStale, kNoKeys,
         {"(host port | NO ONE)", "1.0.0", "O(1)",
          "Refused but for NO ONE: nodes replicate within their cluster."}),
};

}  // namespace

Family ReplicationCommands() { return {Group::kServer, kReplicationCommands}; }

}  // namespace kiwi::commands

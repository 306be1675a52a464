#include "ctl/forwarder.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <iterator>
#include <memory>
#include <nlohmann/json.hpp>
#include <sstream>

#include "ctl/member.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"
#include "ctl/url.h"

namespace kiwi::ctl {
namespace {

Preview PreviewLoadUsers(const Value& status, const Words& /*args*/) {
  return {.loss = fmt::format(
              "This will replace all users of {} with those in the aclfile of node {}.\n"
              "Users that are not in the file are deleted, and their clients disconnected.",
              NameCluster(status), MemberLabel(status, status["node_id"]))};
}

// Prints a reply that is either a single value or a list of maps.
void PrintReply(const Value& reply) {
  if (!reply.list)
    return Print(reply.text + "\n",
                 {{"reply", reply.integer ? Json(reply.number()) : Json(reply.text)}});
  std::string text;
  Json maps = Json::array();
  for (const Value& map : reply.items) {
    text += (text.empty() ? "" : "\n") + DescribeMap(map);
    maps.push_back(JsonOfMap(map));
  }
  Print(text, {{"reply", maps}});
}

}  // namespace

Status Forward(const ClusterClientOptions& options, const Forwarder& forwarder, const Words& args,
               bool yes) {
  const bool to_leader = forwarder.recipient == Recipient::kLeader;
  if (to_leader) KIWI_RETURN_IF_ERROR(AnnounceShard(options));
  ClusterClient cluster(options, &SystemClock());
  const auto send = [&](const Words& command) -> Result<Value> {
    KIWI_ASSIGN_OR_RETURN(Value reply,
                          to_leader ? cluster.SendToLeader(command) : cluster.SendToAny(command));
    if (reply.error) return ErrorOf(reply);
    return reply;
  };
  if (forwarder.preview != nullptr) {
    const Result<Value> status = send({"RAFT.STATUS"});
    // Never report kUnknownOutcome here, because the command itself has not been sent yet.
    if (!status.ok()) return {StatusCode::kUnavailable, std::string(status.status().message())};
    const Preview preview = forwarder.preview(*status, args);
    if (!preview.done.empty()) {
      Print(preview.done + "\n", {{"reply", "OK"}});
      return {};
    }
    if (!preview.loss.empty()) KIWI_RETURN_IF_ERROR(Confirm(preview.loss, yes));
    cluster.Pin(*status);
  }
  std::istringstream text(forwarder.command);
  Words command(std::istream_iterator<std::string>(text), {});
  for (size_t i = 0; i < args.size(); ++i) {
    const std::optional<Address> address =
        forwarder.client_address_at == i ? ParseClientAddress(args[i]) : std::nullopt;
    command.push_back(address ? address->ToString() : args[i]);
  }
  KIWI_ASSIGN_OR_RETURN(const Value reply, send(command));
  PrintReply(reply);
  return {};
}

Subcommand Forwarding(const Forwarder& forwarder) {
  const auto args = std::make_shared<Words>();
  Subcommand command{.name = forwarder.name, .description = forwarder.description};
  if (forwarder.args_max > 0) {
    const Flag flag = Argument("argument", args.get(), "", forwarder.args_syntax)
                          .Count(std::max(forwarder.args_min, 1), forwarder.args_max);
    command.flags = {forwarder.args_min > 0 ? flag.Required() : flag};
  }
  command.run = [forwarder, args](const Globals& globals) {
    return ExitCode(Forward(globals.cluster, forwarder, *args, globals.yes));
  };
  return command;
}

Subcommand TransferSubcommand() {
  return Forwarding({"transfer", "Transfer leadership to another member", "RAFT.TRANSFER_LEADER",
                     Recipient::kLeader, "[ID]", 0, 1});
}

Subcommand CheckpointSubcommand() {
  return Forwarding({"checkpoint", "Write a checkpoint on --node and compact its log",
                     "RAFT.CHECKPOINT", Recipient::kGivenNode});
}

Subcommand UnbanSubcommand() {
  return Forwarding({"unban", "Lift the ban on the call of a skipped poison record", "RAFT.UNBAN",
                     Recipient::kLeader, "INDEX:RECORD", 1, 1});
}

Subcommand LoadUsersSubcommand() {
  return Forwarding({"load-users", "Replace the users on all nodes with the aclfile of --node",
                     "ACL LOAD", Recipient::kGivenNode, "", 0, 0, PreviewLoadUsers});
}

Subcommand FaultSubcommand() {
  return {
      .name = "fault",
      .description = "Inject faults into any node, by default --node (needs fault.enabled yes)",
      .subcommands =
          {
              Forwarding({"inject", "Inject a fault", "FAULT.INJECT", Recipient::kGivenNode,
                          "KIND [ARGUMENT...] [node ID] [for MS]", 1, kManyArgs}),
              Forwarding({"list", "Show the active faults", "FAULT.LIST", Recipient::kGivenNode,
                          "[node ID]", 0, 2}),
              Forwarding({"clear", "Clear one fault or all faults", "FAULT.CLEAR",
                          Recipient::kGivenNode, "[ID] [node ID|*]", 0, 3}),
              Forwarding({"log", "Show the history of faults", "FAULT.LOG", Recipient::kGivenNode,
                          "[COUNT] [node ID]", 0, 3}),
          },
  };
}

}  // namespace kiwi::ctl

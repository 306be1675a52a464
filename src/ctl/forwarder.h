// The subcommands that send one command to a server, and print its reply.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>

#include "base/status.h"
#include "ctl/cluster_client.h"
#include "ctl/subcommand.h"

namespace kiwi::ctl {

// The expected effect of a command. If both fields are empty, the command is sent without asking.
struct Preview {
  std::string done;  // If set, the work is already done, and this message is printed.
  std::string loss;  // If set, the operator must confirm this text. It names the cluster.
};

enum class Recipient : uint8_t {
  kLeader,  // Sent to the leader of the cluster or shard that --node belongs to.
  kGivenNode,
  kAllShards,  // The server passes the command to the first shard, which decides for all.
};

// A Forwarder is a subcommand that appends its arguments to a server command and prints the reply.
struct Forwarder {
  const char* name;
  const char* description;
  const char* command;
  Recipient recipient;
  const char* args_syntax = "";
  int args_min = 0;
  int args_max = 0;
  // Determines whether the command is still needed, and whether the operator must confirm it. If
  // null, the command is always sent without confirmation.
  Preview (*preview)(const Value& status, const Words& args) = nullptr;
  std::optional<size_t> client_address_at = {};  // The argument whose port may be omitted.
};

// The `args_max` of a Forwarder that takes a list.
inline constexpr int kManyArgs = 64;

// Sends the command of `forwarder`, and prints the reply. With `yes`, it asks for no confirmation.
Status Forward(const ClusterClientOptions& options, const Forwarder& forwarder, const Words& args,
               bool yes);
Subcommand Forwarding(const Forwarder& forwarder);

Subcommand TransferSubcommand();
Subcommand CheckpointSubcommand();
Subcommand UnbanSubcommand();
Subcommand LoadUsersSubcommand();
Subcommand FaultSubcommand();

}  // namespace kiwi::ctl

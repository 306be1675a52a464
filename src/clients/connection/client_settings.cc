#include "clients/connection/client_settings.h"

#include <algorithm>
#include <utility>

namespace kiwi::connection {

using scheduler::Priority;

namespace {

void ToPriority(const config::Value& value, Priority* priority) {
  *priority = value.text == "high"  ? Priority::kHigh
              : value.text == "low" ? Priority::kLow
                                    : Priority::kNormal;
}

}  // namespace

ClientSettings::ClientSettings(DebugAccess debug_access) : debug_access_(debug_access) {
  const auto commands = static_cast<size_t>(commands::CommandTable::Get().id_count());
  for (PriorityTable& table : priorities_)
    table.of_command = std::vector<PriorityTable::Entry>(commands);
  SetDefaultPriorities({});
}

void ClientSettings::AtomicOutputLimit::Set(const OutputLimit& limit) {
  hard_bytes = limit.hard_bytes;
  soft_bytes = limit.soft_bytes;
  soft_seconds = limit.soft_seconds;
}

void ClientSettings::SetOutputLimits(const OutputLimit& normal, const OutputLimit& pubsub,
                                     const OutputLimit& replica) {
  normal_output_.Set(normal);
  pubsub_output_.Set(pubsub);
  replica_output_.Set(replica);
}

void ClientSettings::SetOptions(const ClientOptions& options) {
  timeout_ms_ = options.timeout_s * 1000;
  query_buffer_limit_ = options.query_buffer_limit;
  SetOutputLimits(options.output_limits.normal, options.output_limits.pubsub,
                  options.output_limits.replica);
  reply_backlog_bytes_ = options.reply_backlog_bytes;
  reports_unknown_ = options.reports_unknown;
  commands::ReadConsistency reads = options.reads;
  if (reads.level != commands::ReadLevel::kBounded) reads.max_staleness_ms = 0;
  default_consistency_ = reads;
}

void ClientSettings::SetDefaultPriorities(const PriorityOptions& options) {
  const auto fill = [&](PriorityTable& table, Priority rest, Priority ceiling) {
    const auto grant = [&](Priority wanted) {
      return options.enabled ? std::max(wanted, ceiling) : Priority::kNormal;
    };
    table.fallback = grant(rest);
    for (size_t level = 0; level < scheduler::kPriorityCount; ++level)
      table.granted[level] = grant(static_cast<Priority>(level));
    for (auto& priority : table.of_command) priority = grant(rest);
    const auto set = [&](const std::vector<std::string>& names, Priority priority) {
      for (const std::string& name : names) {
        const auto* command = commands::CommandTable::Get().FindByName(name);
        if (command == nullptr) continue;  // CONFIG SET rejects unknown names.
        table.of_command[static_cast<size_t>(command->id)] = grant(priority);
        for (const auto& subcommand : command->subcommands)
          table.of_command[static_cast<size_t>(subcommand.id)] = grant(priority);
      }
    };
    set(options.high_commands, Priority::kHigh);
    set(options.low_commands, Priority::kLow);
  };
  fill(priorities_[0], options.others, Priority::kHigh);
  for (size_t level = 0; level < scheduler::kPriorityCount; ++level)
    fill(priorities_[1 + level], static_cast<Priority>(level), static_cast<Priority>(level));
}

config::Rows ClientRows(ClientOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Int("network.timeout", &o.timeout_s, "0", 0, kIntMax, kRedis | kMutable,
          "Close clients that are idle for this many seconds; 0: never."),
      Bytes(
          "network.client-query-buffer-limit", &o.query_buffer_limit, "1gb", kMiB, kUnbounded,
          kRedis | kMutable,
          "Close a client whose incomplete request and commands queued for EXEC exceed this size. "
          "It also limits how much is read ahead from a client that does not read its replies."),
      Row(OptionType::kOutputLimits, "network.client-output-buffer-limit", &o.output_limits,
          "normal 0 0 0 slave 256mb 64mb 60 pubsub 32mb 8mb 60", kRedis | kMutable,
          "Close clients with too many unsent replies. For each class (normal, replica, pubsub): "
          "hard limit, soft limit, and seconds allowed above the soft limit; 0: no limit."),
      Bytes("network.reply-backlog-bytes", &o.reply_backlog_bytes, "1mb", 1024, kUnbounded,
            kMutable | kTestOnly,
            "Stop executing commands of a connection while it has more unsent replies than this."),
      Enum("network.unknown-outcome", &o.reports_unknown, "close", "close|error", kMutable,
           "How to answer a client if this node cannot determine whether its write took effect. "
           "close: the connection is closed, as if Redis had crashed; error: the reply is "
           "-UNKNOWN, and a node that cannot serve answers commands on keys with -LOADING instead "
           "of closing their connections."),
      Enum(
          "raft.read-consistency", &o.reads.level, "linearizable", "linearizable|bounded|any",
          kMutable,
          "Consistency of reads on connections that have not set CLIENT CONSISTENCY. linearizable: "
          "reads see all writes acknowledged before them. bounded: they may miss the last "
          "read-max-staleness-ms. any: they see what this node has, even without a leader."),
      Int("raft.read-max-staleness-ms", &o.reads.max_staleness_ms, "1000", 1, 86400000, kMutable,
          "Maximum age of the data that a bounded read sees, in milliseconds. A node that cannot "
          "guarantee it waits for leader-wait-ms and then answers -MASTERDOWN."),
      Enum("network.enable-debug-command", &o.debug_access, "no", "no|yes|local", kRedis,
           "Who may use DEBUG, which can stall the server. no: nobody; yes: every client; local: "
           "clients on this machine."),
      Row(OptionType::kLines, "network.rename-command", &o.renames, "", kRedis | kSecret,
          "Renames a command for the clients of this node and their scripts, as in 'CONFIG "
          "b840fc02'; the name \"\" disables the command. Use one line per command."),
  };
}

config::Rows PriorityRows(PriorityOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Bool("runtime.priority.enabled", &o.enabled, kFromField, kMutable,
           "no: all requests of clients have normal priority, whatever CLIENT PRIORITY, their ACL "
           "user or the options below say."),
      Enum("runtime.priority.default-priority", Via<ToPriority>(&o.others), "normal",
           "high|normal|low", kMutable,
           "Priority of connections that have none from CLIENT PRIORITY or from their ACL user."),
      Words("runtime.priority.high-commands", &o.high_commands, "", kMutable,
            "Commands that run with high priority on connections that have not set one."),
      Words("runtime.priority.low-commands", &o.low_commands, "keys scan", kMutable,
            "Commands that run with low priority on connections that have not set one."),
  };
}

std::vector<config::Conflict> FindConflicts(const PriorityOptions& options) {
  std::vector<config::Conflict> conflicts;
  for (const auto& [option, names] :
       {std::pair("runtime.priority.high-commands", &options.high_commands),
        std::pair("runtime.priority.low-commands", &options.low_commands)}) {
    for (const std::string& name : *names) {
      if (commands::CommandTable::Get().FindByName(name) == nullptr)
        conflicts.push_back({option, "there is no command '" + name + "'"});
    }
  }
  return conflicts;
}

}  // namespace kiwi::connection

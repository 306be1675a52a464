// Kiwi's own administrative commands, each with the commands of Redis that give the same access.
//
// A rule such as "+@all -sync -config" was written without knowing Kiwi's commands. So +@all and
// the categories grant one of them only together with all its counterparts, whereas a rule that
// names it always does (docs/guides/security.md). A script cannot call any of them, so this table
// does not affect the result of a log entry.
#pragma once

#include <string_view>

namespace kiwi::acl {

struct OwnCommands {
  std::string_view prefix;        // The start of their full names. The first matching row counts.
  std::string_view counterparts;  // Full names, separated by spaces.
};

// A backup contains all keys, and the users with their password hashes.
inline constexpr std::string_view kExportCommands = "sync psync acl|list";
// Whoever chooses the members can copy or replace all data and users, and can stop a node.
inline constexpr std::string_view kMembershipCommands =
    "sync psync acl|list acl|setuser config|set replicaof slaveof shutdown cluster|meet "
    "cluster|forget";
inline constexpr std::string_view kRepairCommands = "config|set replicaof slaveof shutdown";
inline constexpr std::string_view kSlotCommands = "config|set cluster|setslot";

inline constexpr OwnCommands kOwnCommands[] = {
    {"events|list", "acl|users"},
    {"events|", "config|set"},
    {"fault.", "debug config|set shutdown"},
    {"import|status", "info"},
    {"import|", "config|set client|pause replicaof slaveof restore"},
    {"raft.archive|", kExportCommands},
    {"raft.checkpoint", "save bgsave bgrewriteaof"},
    {"raft.divergence|", kRepairCommands},
    {"raft.fetch_backup", kExportCommands},
    {"raft.rotate_key", "config|set save bgsave bgrewriteaof"},
    {"raft.skip_poison", kRepairCommands},
    {"raft.status", "info"},
    {"raft.top", "monitor hotkeys|get"},
    {"raft.trace", "monitor"},
    {"raft.transfer_leader", "failover replicaof slaveof cluster|failover"},
    {"raft.unban", kRepairCommands},
    {"raft.call",
     "sync psync acl|list acl|setuser config|set replicaof slaveof shutdown cluster|meet "
     "cluster|forget flushall"},
    {"raft.", kMembershipCommands},
    {"shard|balancer", kSlotCommands},
    {"shard|drain", kSlotCommands},
    {"shard|dump", "info"},
    {"shard|health", "info"},
    {"shard|hold", kSlotCommands},
    {"shard|plan", "info"},
    {"shard|status", ""},
    {"shard|", kMembershipCommands},
};

}  // namespace kiwi::acl

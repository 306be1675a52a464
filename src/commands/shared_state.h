// The internal writes that change ACL users, function libraries and the replicated settings. In a
// sharded cluster these three are the shared state, which must be equal on all shards.
//
// Only the first shard accepts changes, and it raises the state's version with each one. Every
// other shard receives the whole state through its own log (kSharedCopyCommand), and ignores a copy
// that is not newer than its own. So copies may be lost, repeated or reordered without harm.
// cluster/shards/shared/README.md traces a change.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "keyspace/records.h"

namespace kiwi::commands {

// The record with the shard's encoded state (cluster/shards/core/state.h). Absent in a cluster
// without shards.
inline constexpr std::string_view kShardRecord = "shard:state";
// The flags of the internal commands that change the shared state or the state of a shard.
inline constexpr uint32_t kShardWriteFlags = kWrite | kInternal | kAllStripes;
// Replies with OK, with TRYAGAIN for kBusy, or with ERR.
void ReplyShardStatus(resp::ReplyWriter& reply, const Status& status);

// `_shared-copy <version> <state>` replaces a shard's copy of the shared state, unless that copy is
// at least as new.
inline constexpr std::string_view kSharedCopyCommand = "_shared-copy";

// The record with the version of the shared state, in decimal. The first shard has no such record
// until the state first changes.
inline constexpr std::string_view kSharedVersionRecord = "shard:shared";

// Returns the version of this shard's shared state, which never decreases. It is at least 1 on the
// first shard. It is 0 on a shard that has no copy yet, and in a cluster without shards. The caller
// holds a stripe.
uint64_t SharedVersion(const keyspace::Records& records);
// Encodes the users, functions and settings as the <state> of kSharedCopyCommand. The caller holds
// a stripe.
std::string EncodeSharedState(keyspace::Keyspace& keyspace);

std::vector<std::string> MakeSharedCopyCommand(uint64_t version, std::string state);

// `_config name value ...` changes the named settings (keyspace/settings.h) atomically.
inline constexpr std::string_view kConfigCommand = "_config";
// Works like `_config`, but has no effect once any setting has been changed. The first leader of a
// new cluster logs it.
inline constexpr std::string_view kFirstConfigCommand = "_config-first";

// Returns kFirstConfigCommand with the settings in which `wanted` differs from the defaults.
std::vector<std::string> MakeFirstConfigCommand(const keyspace::KeyspaceOptions& wanted);

// Returns true for a well-formed internal write by which a client changes the shared state.
bool IsSharedChange(const std::vector<std::string>& args);
// Encodes the records that hold the ACL users and their version. The caller holds a stripe.
std::string EncodeUsers(const keyspace::Records& records);
// Replaces the users and their version with those in `encoded`, a result of EncodeUsers. With
// `add`, it keeps the users that `encoded` lacks, and never replaces an existing default user with
// one that needs no password.
Status InstallEncodedUsers(keyspace::Records& records, std::string_view encoded, bool add = false);
// Returns the command that gives a recovered cluster the users in `encoded`, as InstallEncodedUsers
// does. The command has no effect on a shard that has a later version.
std::vector<std::string> MakeKeepUsersCommand(std::string encoded, bool add);

// Applies only the users and the version of a `_shared-copy` or `_keep-users` command. Ignores
// other commands.
void CopySharedUsers(keyspace::Records& records, Args args);

// Applies a logged command to `records` if it changes ACL users, and ignores it otherwise.
void ApplyUserChange(Args args, keyspace::Records& records);
void ApplyUserChange(const std::vector<std::string>& command, keyspace::Records& records);

}  // namespace kiwi::commands

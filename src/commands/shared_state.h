// The internal writes that change ACL users, function libraries, the replicated settings, the
// rules for events and the definitions of search indexes. In a sharded cluster these are the shared
// state, which must be equal on all shards.
//
// Only the first shard accepts changes, and it raises the state's version with each one. Every
// other shard receives the whole state through its own log (kSharedCopyCommand), and ignores a copy
// that is not newer than its own. So copies may be lost, repeated or reordered without harm.
// cluster/shards/shared/README.md traces a change.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"

namespace kiwi::commands {

// The name of the metadata item that holds the shard's encoded state (cluster/shards/core/state.h).
// The item does not exist in an unsharded cluster.
inline constexpr std::string_view kShardItem = "shard:state";
// The flags of the internal commands that change the shared state or the state of a shard.
inline constexpr Flags kShardWriteFlags = kWrite | kInternal | kAllStripes;
// Replies with OK, with TRYAGAIN for kBusy, or with ERR.
void ReplyShardStatus(resp::ReplyWriter& reply, const Status& status);

// `_shared-copy <version> <state>` replaces a shard's copy of the shared state, unless the shard
// already has that version or a later one.
inline constexpr std::string_view kSharedCopyCommand = "_shared-copy";

// The name of the metadata item that holds the shared state's version, in decimal. On the first
// shard, the item does not exist until the state first changes.
inline constexpr std::string_view kSharedVersionItem = "shard:shared";

// Returns the version of this shard's shared state, which never decreases. It is at least 1 on the
// first shard. It is 0 on a shard that has no copy yet, and in an unsharded cluster. The caller
// must hold at least one stripe lock.
uint64_t SharedVersion(const keyspace::Metadata& metadata);
// Encodes the shared state as the <state> argument of kSharedCopyCommand. The caller must hold at
// least one stripe lock.
std::string EncodeSharedState(keyspace::Keyspace& keyspace);

std::vector<std::string> MakeSharedCopyCommand(uint64_t version, std::string state);

// The name prefix of the metadata items that define search indexes. Only src/search interprets
// their text.
inline constexpr std::string_view kIndexItems = "index:";
// The forms of this write reply like the commands that send them:
//
//   _index name definition                 FT.CREATE
//   _index name                            FT.DROPINDEX, which also drops the index's aliases
//   _index name definition ALTER previous  FT.ALTER, unless the definition is no longer `previous`
//   _index alias index (ADD | UPDATE)      FT.ALIASADD and FT.ALIASUPDATE
//   _index alias "" DEL                    FT.ALIASDEL
//
// The three words `checksum checksum ""` may follow the first
// name of a drop or an alias change. The write then fails with TRYAGAIN if it names an index whose
// definition has another Checksum64.
inline constexpr std::string_view kIndexCommand = "_index";
// An alias is a metadata item among those of the indexes, and counts as one. Returns nullopt for
// the text of a definition.
std::optional<std::string_view> TargetOfAlias(std::string_view text);
// Returns the name of the index for which an alias stands. Returns any other name as it is.
std::string ResolveIndexName(const keyspace::Metadata& metadata, std::string_view name);
inline constexpr size_t kIndexesMax = 1000;
// The reply to a user who may not access all keys that an index can cover.
inline constexpr std::string_view kIndexDeniedError =
    "NOPERM No permissions to access all keys of the index";

// Returns true if there are no metadata items but those of the configured settings and ACL users.
bool HoldsOnlyConfiguration(const keyspace::Metadata& metadata);

// `_events (ADD | DEL) rule` takes an encoded keyspace::EventRule, and replies like EVENTS.
inline constexpr std::string_view kEventsCommand = "_events";
// `_events-trim stream id` trims a rule's stream as MAXLEN allows, and at least up to `id`.
inline constexpr std::string_view kTrimEventsCommand = "_events-trim";

// `_config name value ...` changes the named settings (keyspace/settings.h) atomically.
inline constexpr std::string_view kConfigCommand = "_config";
// `_config-first name value ...` sets and records a cluster's initial settings. It has no effect
// once any setting has been changed. The first leader of a new cluster proposes it.
inline constexpr std::string_view kFirstConfigCommand = "_config-first";
// `_config-record <settings>` calls RecordConfiguredSettings.
inline constexpr std::string_view kRecordConfigCommand = "_config-record";
// The reason for refusing to combine shards with protected databases, in either order.
inline constexpr std::string_view kShardsEvictEverywhere =
    "shards have only database 0, so maxmemory-evict-databases must be all";

// Returns kFirstConfigCommand with the settings in which `wanted` differs from the defaults.
std::vector<std::string> MakeFirstConfigCommand(const keyspace::KeyspaceOptions& wanted);
std::vector<std::string> MakeRecordConfigCommand(const keyspace::KeyspaceOptions& configured);

// Encodes the settings that differ from the defaults. Decoding skips unknown settings, and returns
// nullopt for malformed input.
std::string EncodeSettings(const keyspace::KeyspaceOptions& options);
std::optional<keyspace::KeyspaceOptions> DecodeSettings(std::string_view encoded);

// These write and read the metadata item with the values on which the configuration files last
// agreed (cluster/settings/cluster_config.h).
void RecordConfiguredSettings(keyspace::Metadata& metadata,
                              const keyspace::KeyspaceOptions& options);
std::optional<keyspace::KeyspaceOptions> RecordedSettings(const keyspace::Metadata& metadata);

// Returns true if `args` is a well-formed internal write that carries a client's change to the
// shared state.
bool IsSharedChange(const std::vector<std::string>& args);
// Encodes the metadata items that hold the ACL users and the shared state's version. The caller
// must hold at least one stripe lock.
std::string EncodeUsers(const keyspace::Metadata& metadata);
// Replaces the ACL users and their version with those in `encoded`, a result of EncodeUsers. If
// `add` is true, existing users that are not in `encoded` are kept, and an existing default user is
// never replaced by one that needs no password.
Status InstallEncodedUsers(keyspace::Metadata& metadata, std::string_view encoded,
                           bool add = false);
// Returns the command that installs the ACL users from `encoded` in a recovered cluster, as
// InstallEncodedUsers does. The command has no effect on a shard whose shared state has a later
// version.
std::vector<std::string> MakeKeepUsersCommand(std::string encoded, bool add);

// Encodes the functions, indexes, rules and settings, or returns an empty string if the keyspace
// has never had settings. The caller must hold at least one stripe lock.
std::string EncodeDefinitions(keyspace::Keyspace& keyspace);
// Returns the command that installs `encoded`, a result of EncodeDefinitions, in an unsharded
// cluster.
std::vector<std::string> MakeKeepDefinitionsCommand(std::string encoded);

// Applies part of a `_shared-copy` or `_keep-users` command to `metadata`: only the ACL users and
// the version. Ignores other commands.
void CopySharedUsers(keyspace::Metadata& metadata, Args args);

// Returns false if ApplyUserChange ignores every command with this name.
bool MayChangeUsers(std::string_view name);
// Returns true if the internal command with this name changes the state of a shard.
inline bool ChangesShard(std::string_view name) { return name.starts_with("_shard-"); }
// Applies a logged command to `metadata` if it changes ACL users, and ignores it otherwise.
void ApplyUserChange(Args args, keyspace::Metadata& metadata, uint64_t feature_level);
void ApplyUserChange(const std::vector<std::string>& command, keyspace::Metadata& metadata);

}  // namespace kiwi::commands

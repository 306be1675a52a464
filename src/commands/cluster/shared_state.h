// ACL users, function libraries and the replicated settings are the shared state of a deployment. The first
// shard holds it, and each other shard's log holds a copy. shard/shared/README.md follows a change.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"
#include "keyspace/records.h"

namespace kiwi::commands {

// <version> <state>: replaces a copy, unless it has this version or a later one. The first shard refuses it.
inline constexpr std::string_view kSharedCopyCommand = "_shared-copy";
// <version>: raises the first shard's version above this one.
inline constexpr std::string_view kSharedRaiseCommand = "_shared-raise";

// The record holds a decimal number. The first shard has none until its first change.
inline constexpr std::string_view kSharedVersionRecord = "shard:shared";

// Returns the version of the shared state that a shard has. It never falls. It is at least 1 on the first
// shard, and 0 on a shard that has no copy yet or in a cluster without shards. The caller holds a stripe.
uint64_t SharedVersion(const keyspace::Records& records);
// Returns Checksum64 of the encoded state that a shard has last copied, or 0. The caller holds a stripe.
uint64_t SharedChecksum(const keyspace::Records& records);
// Marks a shard's copy as outdated, by removing its checksum. The first shard then sends a newer version. The caller
// holds all stripes, and must then call StoreShardState.
void DistrustSharedCopy(keyspace::Records& records);
// Returns true from DistrustSharedCopy until the next copy, except on the first shard. The shard's slots are frozen
// meanwhile, because its users may have been revoked. The caller holds a stripe.
bool AwaitsSharedCopy(const keyspace::Records& records);
// Returns the state for kSharedCopyCommand. The caller holds a stripe.
std::string EncodeSharedState(keyspace::Keyspace& keyspace);

// Returns true for a well-formed internal write by which a client changes the shared state.
bool IsSharedChange(const std::vector<std::string>& args);
// Runs the handler of an internal write that changes users, functions or settings. The first shard raises
// its version if the state changes, and any other shard refuses the write. The caller holds all stripes.
void ChangeSharedState(Context& ctx, Handler change);

// Applies only the users and the version of a kSharedCopyCommand to `records`.
void CopySharedUsers(keyspace::Records& records, Args args);

}  // namespace kiwi::commands

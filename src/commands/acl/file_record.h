// The replicated record of how the configuration files define each ACL user. It lets a cluster tell
// a changed definition, which takes effect, from an unchanged one, which must not undo a command
// (cluster/settings/cluster_config.h). It exists from keyspace::kLevelOfVersion14 on.
//
// For each user, the record holds the definition on which the voters last agreed. If ACL LOAD, ACL
// SAVE or CONFIG REWRITE has since put another one into a file, it holds that too. Neither of the
// two changes the user, so a restarted container may have the file of its image again. Once the
// files of all voters hold the saved definition, it becomes the agreed one.
//
// Only the applier may call the functions that change `metadata`.
#pragma once

#include <cstdint>
#include <map>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "commands/acl/users.h"
#include "keyspace/metadata.h"

namespace kiwi::acl {

inline constexpr std::string_view kFileRecordItem = "users-configured";

// Creates a missing record, calls RecordSavedUsers, or calls ForgetFiles. The mode `password` works
// like `saved`, but only for the default user.
// Arguments: (first | saved | forget | password) [<user> <item>] ...
inline constexpr std::string_view kRecordUsersCommand = "_users-record";
enum class RecordMode : uint8_t { kFirst, kSaved, kForget, kPassword };
std::vector<std::string> MakeRecordUsersCommand(RecordMode mode, const AclUserTable& users);

// Puts changed definitions into effect, unless the record has another serial number by now. An
// empty item stands for a removed user. Arguments: <serial> [<user> <item>] ...
inline constexpr std::string_view kChangeUsersCommand = "_users-change";

// Applies one of the two commands above, and writes its reply.
void ApplyFileRecordCommand(keyspace::Metadata& metadata, commands::Args args,
                            resp::ReplyWriter& reply);

// The definitions in a node's files that differ from the record.
struct FileChanges {
  // The record's serial number, which rises when a command records other users in a file. Files
  // that were read before then are outdated.
  uint64_t serial = 0;
  std::map<std::string, std::string> items;  // By user. Empty for a removed user.
  std::set<std::string> record_only;         // The users whose item would change only the record.
};
// Returns no changes if there is no record.
FileChanges FindFileChanges(const keyspace::Metadata& metadata, const AclUserTable& files);
// Returns true if the record has a saved definition on which the voters have not agreed yet.
bool HasSavedUsers(const keyspace::Metadata& metadata);

// Returns the users with which a cluster that has no record begins it. They differ from `files`
// only where that cannot undo a command: in the users that have left the files, in those that have
// never existed, and in a password for a default user that has none.
AclUserTable InferAgreedUsers(const keyspace::Metadata& metadata, const AclUserTable& files);

// Records that all files define exactly these users.
void RecordAgreedUsers(keyspace::Metadata& metadata, const AclUserTable& users);
// Records that one node's file defines exactly these users, who are in force. A missing default
// user keeps its record. Without a record, only updates kNamesInFile.
void RecordSavedUsers(keyspace::Metadata& metadata, const AclUserTable& users);
// Returns true if kRecordUsersCommand would change nothing. `mode` is kSaved or kPassword.
bool AreRecorded(const keyspace::Metadata& metadata, RecordMode mode, const AclUserTable& users);
// Makes all users count as created by commands, so that files which lack them do not remove them.
void ForgetFiles(keyspace::Metadata& metadata);

// Returns the text of kNamesInFile for these users.
std::string JoinNames(const AclUserTable& users);

}  // namespace kiwi::acl

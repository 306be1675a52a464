#include "ctl/keys.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <functional>
#include <iterator>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <set>
#include <utility>

#include "backup/archive_reader.h"
#include "backup/cluster_archive.h"
#include "ctl/backup.h"
#include "ctl/member.h"
#include "ctl/offline/stored_data.h"
#include "ctl/output.h"
#include "ctl/shards/topology.h"
#include "storage/crypt/key_file.h"

namespace kiwi::ctl {
namespace {

using storage::KeyFile;
using storage::KeyName;
using KeyIds = std::vector<storage::KeyId>;

Status RefuseKeyEdit(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

bool HasKeyNamed(const KeyIds& ids, const std::string& name) {
  return std::ranges::count(ids, name, KeyName) != 0;
}

// Opens a key file, and fails if it is missing or empty. Only `key create` creates a file, so that
// a mistyped path does not look like a successful rotation.
Result<KeyFile> OpenFilledKeyFile(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(KeyFile file, KeyFile::Open(path));
  if (file.ids().empty())
    return RefuseKeyEdit(path + " is missing or has no key: see kiwi-ctl key create");
  return file;
}

Status PrintKeys(const KeyFile& file) {
  const auto print = [](storage::KeyId id, const char* role) {
    Print(fmt::format("{:16}  {}\n", KeyName(id), role),
          Listed("keys", {{"id", KeyName(id)}, {"role", role}}));
  };
  const KeyIds ids = file.ids();
  for (const storage::KeyId id : ids) print(id, id == ids.front() ? "encrypts" : "decrypts");
  for (const storage::KeyId id : file.retired_ids()) {
    if (std::ranges::count(ids, id) == 0) print(id, "retired");
  }
  return {};
}

// The message omits the name, in case the operator has typed a secret key in place of its id.
Status UnknownKey(const KeyFile& file) {
  return RefuseKeyEdit("the file has no key with this id; its keys are " +
                       storage::KeyNames(file.ids()));
}

Result<std::string> KeysToAdd(const KeyOptions& options, const KeyFile& file) {
  if (!options.from.empty()) {
    const storage::KeySource source{.file = options.from};
    KIWI_ASSIGN_OR_RETURN(std::string text, source.Fetch());
    KIWI_RETURN_IF_ERROR(storage::Keyring::Parse(text).status().WithContext(source.Describe()));
    return text;
  }
  if (options.names.empty()) return storage::DrawMasterKey();
  const std::string& name = options.names.front();
  if (name == KeyName(storage::kNoKey)) return name;
  const KeyIds ids = file.ids();
  const auto found = std::ranges::find(ids, name, KeyName);
  if (found == ids.end()) return UnknownKey(file);
  return file.TextOf({*found});
}

// Returns the keys to retire, without those that an earlier run has retired.
Result<KeyIds> KeysToRetire(const KeyOptions& options, const KeyFile& file) {
  KeyIds ids = file.ids();
  for (const std::string& name : options.names) {
    // Never retire the first key: each node encrypts with it after a restart, whichever key it
    // reports now.
    if (name == KeyName(ids.front()))
      return RefuseKeyEdit("the key " + name +
                           " encrypts new data: add another one, and rotate first");
    if (!HasKeyNamed(ids, name) && !HasKeyNamed(file.retired_ids(), name) &&
        name != KeyName(storage::kNoKey))
      return UnknownKey(file);
  }
  ids.erase(ids.begin());
  std::erase_if(ids, [&options](storage::KeyId id) {
    return !options.names.empty() && std::ranges::count(options.names, KeyName(id)) == 0;
  });
  return ids;
}

// Returns the RAFT.STATUS of every node, keyed by address. This covers `options.nodes`, and the
// members of every shard that those nodes know of.
Result<std::map<std::string, Value>> AskAllNodes(const ClusterClientOptions& options,
                                                 Clock* clock) {
  std::vector<Member> wanted;
  wanted.reserve(options.nodes.size());
  for (const Address& node : options.nodes) wanted.push_back({.address = node});
  std::set<std::string> verified;
  std::map<std::string, Value> answers;
  while (!wanted.empty()) {
    const Member node = std::move(wanted.back());
    wanted.pop_back();
    if (!node.identity.id.empty() && !verified.insert(node.identity.id).second) continue;
    KIWI_ASSIGN_OR_RETURN(const MemberConnection connection,
                          ConnectToMember(node, options.connect, options.timeout_ms));
    KIWI_ASSIGN_OR_RETURN(const Value status, connection.client->Command({"RAFT.STATUS"}));
    if (status.error) return RefuseKeyEdit(node.address.ToString() + ": " + status.text);
    if (!answers.try_emplace(node.address.ToString(), status).second) continue;

    verified.insert(KiwiIdentity(status).id);
    std::ranges::move(OtherMembers(status), std::back_inserter(wanted));
    if (status["sharded"].text != "yes") continue;
    ClusterClientOptions one = options;
    one.nodes = {node.address};
    KIWI_ASSIGN_OR_RETURN(const Topology topology, ReadTopology(one, clock));
    for (const Shard& shard : topology.shards) {
      for (const ShardNode& member : shard.nodes)
        wanted.push_back({member.address, {ServerIdentity::Kind::kClusterNode, member.name}});
    }
  }
  return answers;
}

Status CheckNoNodeNeeds(const KeyIds& retired, const KeyFile& file,
                        const ClusterClientOptions& clusters, Clock* clock) {
  const auto answers = AskAllNodes(clusters, clock);
  KIWI_RETURN_IF_ERROR(answers.status().WithContext("cannot ask all nodes which keys they need"));
  bool file_in_use = false;
  for (const auto& [address, status] : *answers) {
    file_in_use |= HasKeyNamed(file.ids(), status["encryption_key"].text);
    for (const storage::KeyId id : retired) {
      if (status["encryption_keys_needed"].text.find(KeyName(id)) == std::string::npos) continue;
      return RefuseKeyEdit(fmt::format("node {} still needs the key {}: run {} rotate-key",
                                       MemberLabel(status, status["node_id"]), KeyName(id),
                                       CtlCommand(clusters, {*ParseAddress(address)})));
    }
  }
  if (file_in_use) return {};
  return RefuseKeyEdit(
      "no node of this cluster uses a key from this file: use --node to name one that does");
}

Status CheckKeysOpenArchive(const std::string& path, const backup::Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const auto generations, backup::ListEarlierArchives(path));
  for (const std::string& earlier : generations)
    KIWI_RETURN_IF_ERROR(CheckKeysOpenArchive(earlier, keys));
  KIWI_ASSIGN_OR_RETURN(const backup::Reader reader, backup::Reader::Open(path, keys));
  for (const backup::Backup& backup : reader.manifest().backups)
    KIWI_RETURN_IF_ERROR(reader.ReadHost(backup).status());
  return reader.ForEachEntry(0, raft::kNoLimit, [](const raft::Entry&) { return Status(); });
}

// Returns an error unless `source.path` can be opened with `source.keys`.
Status CheckKeysOpen(const OfflineSource& source) {
  KIWI_ASSIGN_OR_RETURN(const auto archives, backup::ListShardArchives(source.path));
  for (const std::string& archive : archives)
    KIWI_RETURN_IF_ERROR(CheckKeysOpenArchive(archive, source.keys));
  if (!archives.empty()) return {};
  if (!source.IsDirectory()) return OpenCheckpoint(source.path, source.keys).status();
  if (IsBackupFolder(source.path)) return CheckBackupFolder(source.path, source.keys);
  return StoppedNode::Open(source).status();
}

Status CheckNoPathNeeds(const KeyIds& retired, const KeyFile& file,
                        const std::vector<std::string>& paths) {
  KeyIds rest = file.ids();
  std::erase_if(rest,
                [&retired](storage::KeyId id) { return std::ranges::count(retired, id) != 0; });
  KIWI_ASSIGN_OR_RETURN(const auto keys, storage::Keyring::Parse(file.TextOf(rest)));
  for (const std::string& path : paths) {
    Status opened = CheckKeysOpen({.path = path, .log_dir = {}, .keys = keys});
    // A keyring without a real key advises --key-file, which this command does not take.
    if (opened.code() == StatusCode::kConfig && rest == KeyIds{storage::kNoKey})
      opened = {StatusCode::kConfig, "it is encrypted"};
    KIWI_RETURN_IF_ERROR(opened.WithContext("the remaining keys do not open " + path));
  }
  return {};
}

}  // namespace

Status CreateKeyFile(const KeyOptions& options) {
  KIWI_ASSIGN_OR_RETURN(KeyFile file, KeyFile::Open(options.file));
  if (file.ids().empty()) {
    KIWI_ASSIGN_OR_RETURN(const std::string key, storage::DrawMasterKey());
    KIWI_RETURN_IF_ERROR(file.PutFirst(key));
  } else {
    PrintLine(options.file + " already has keys, and was not changed");
  }
  return PrintKeys(file);
}

Status AddKeys(const KeyOptions& options) {
  KIWI_ASSIGN_OR_RETURN(KeyFile file, OpenFilledKeyFile(options.file));
  KIWI_ASSIGN_OR_RETURN(const std::string keys, KeysToAdd(options, file));
  KIWI_RETURN_IF_ERROR(options.decrypt_only ? file.PutLast(keys) : file.PutFirst(keys));
  return PrintKeys(file);
}

Status RetireKeys(const KeyOptions& options, const ClusterClientOptions& clusters, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(KeyFile file, OpenFilledKeyFile(options.file));
  KIWI_ASSIGN_OR_RETURN(const KeyIds retired, KeysToRetire(options, file));
  if (!retired.empty()) {
    KIWI_RETURN_IF_ERROR(CheckNoPathNeeds(retired, file, options.keep_for));
    KIWI_RETURN_IF_ERROR(CheckNoNodeNeeds(retired, file, clusters, clock));
    KIWI_RETURN_IF_ERROR(file.Retire(retired));
  }
  return PrintKeys(file);
}

Status RotateKey(const ClusterClientOptions& node, Clock* clock) {
  // Refuse several nodes: only one would be rotated, and its report could lead the operator to
  // discard a key that the others still use.
  if (node.nodes.size() > 1)
    return RefuseKeyEdit("rotate-key takes one --node: run it for each node");
  // Passing this to SendToAny makes it wait for the checkpoint.
  std::unique_ptr<Client> connection;
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(node, clock).SendToAny({"RAFT.ROTATE_KEY"}, &connection));
  if (reply.error) return ErrorOf(reply);
  std::string text = "this node's data now needs only the key " + reply["key"].text + "\n";
  if (const std::string& unneeded = reply["unneeded"].text; !unneeded.empty())
    text += "no longer needed, except for older backups: " + unneeded + "\n";
  Print(text, JsonOfMap(reply));
  return {};
}

Status ListKeyFile(const KeyOptions& options) {
  KIWI_ASSIGN_OR_RETURN(const KeyFile file, OpenFilledKeyFile(options.file));
  return PrintKeys(file);
}

// --- the command line ---

namespace {

// Returns a subcommand of `key`. `flags` must point into `options`.
Subcommand OnKeyFile(const char* name, const char* description,
                     const std::shared_ptr<KeyOptions>& options, const std::vector<Flag>& flags,
                     std::function<Status(const Globals&)> edit) {
  Subcommand command{
      .name = name,
      .description = description,
      .flags = {Argument("file", &options->file, "The key file").Required()},
      .footer = "docs/guides/security.md describes the whole procedure.",
      .run = [options, run = std::move(edit)](
                 const Globals& globals) { return RunOffline([&] { return run(globals); }); },
  };
  command.Add(flags);
  return command;
}

}  // namespace

Subcommand KeySubcommand() {
  const auto v = std::make_shared<KeyOptions>();
  const std::vector<Flag> add_flags = {
      Argument("id", &v->names, "Instead of a new key, use the file's key with this id, or none")
          .Count(1, 1),
      Option("--from", &v->from, "FILE", "Add the keys of this file instead of a new key")
          .Excludes({"id"}),
      Switch("--decrypt-only", &v->decrypt_only, "Add the keys last, so that they only decrypt"),
  };
  const std::vector<Flag> retire_flags = {
      Argument("id", &v->names, "The keys to retire (default: all but the first)"),
      Option("--keep-for", &v->keep_for, "PATH...",
             "Refuse if these backups, archives or data directories need the keys"),
  };
  Subcommand command{.name = "key", .description = "Create, add and retire master keys"};
  command.subcommands = {
      OnKeyFile("create", "Create a key file with a new key, unless it already has keys", v, {},
                [v](const Globals&) { return CreateKeyFile(*v); }),
      OnKeyFile("add", "Add a new key as the first key, for use by rotate-key", v, add_flags,
                [v](const Globals&) { return AddKeys(*v); }),
      OnKeyFile(
          "retire", "Move keys that no member needs to FILE.retired", v, retire_flags,
          [v](const Globals& globals) { return RetireKeys(*v, globals.cluster, &SystemClock()); }),
      OnKeyFile("list", "Show the ids of the keys", v, {},
                [v](const Globals&) { return ListKeyFile(*v); }),
  };
  return command;
}

Subcommand RotateKeySubcommand() {
  return {
      .name = "rotate-key",
      .description = "Re-encrypt the data of --node with the first key in its key file",
      .run =
          [](const Globals& globals) {
            return ExitCode(RotateKey(globals.cluster, &SystemClock()));
          },
  };
}

}  // namespace kiwi::ctl

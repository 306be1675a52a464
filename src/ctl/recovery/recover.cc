// A recovery ends one generation of a shard, that is, one Raft group with its log, and starts the
// next (raft/identity/recovery.h). It has five phases: survey the nodes, plan each shard, get the
// operator's consent, stage the data, and commit a job, which the nodes finish
// (raft/identity/job.h). Staging tries every step that can fail while the old generation still
// serves, so an interruption before the commit changes nothing.
//
// A shard that starts from backups or archives gets one file, which Sources builds slot by slot,
// because slots may have moved between shards since the backup. A cluster without shards counts as
// one shard that owns all slots.
#include "ctl/recovery/recover.h"

#include <spdlog/fmt/fmt.h>
#include <spdlog/fmt/ranges.h>

#include <algorithm>
#include <cstdint>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <tuple>
#include <utility>
#include <vector>

#include "backup/cluster_archive.h"
#include "backup/location.h"
#include "backup/manifest.h"
#include "backup/restore.h"
#include "base/hash.h"
#include "base/random.h"
#include "base/runtime/future.h"
#include "base/runtime/runtime.h"
#include "base/thread.h"
#include "cluster/recovery/plan.h"
#include "cluster/recovery/survey.h"
#include "cluster/shards/core/generation.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/acl/users.h"
#include "commands/core/feature_level.h"
#include "commands/scripting/lua/interpreter.h"
#include "ctl/backup.h"
#include "ctl/forwarder.h"
#include "ctl/offline/stored_data.h"
#include "ctl/output.h"
#include "ctl/progress.h"
#include "ctl/recovery/addresses.h"
#include "ctl/recovery/membership.h"
#include "ctl/recovery/watch.h"
#include "ctl/status.h"
#include "keyspace/state_kinds.h"
#include "raft/core/confchange.h"
#include "raft/identity/admission.h"
#include "raft/identity/job.h"
#include "raft/identity/recovery.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- the data of the new generation ---

namespace {

using recovery::ClusterSurvey;
using recovery::Group;
using recovery::SourceFile;

// Where a recovered shard gets the keys of each of its slots from.
struct SlotSources {
  // The slots taken from each file, in the order of Sources::files.
  std::vector<shards::SlotSet> of_file;
  shards::SlotSet kept;   // From the surviving node with the newest data.
  shards::SlotSet later;  // From the end of the shard's archive.
  shards::SlotSet emptied;
};

// The backups and archives of a recovery. Keeps the data of at most one shard in memory. Not
// thread-safe.
class Sources {
 public:
  // Reads and verifies all backups and archives that `options` names. `options` must outlive the
  // result.
  static Result<Sources> Read(const RecoverOptions& options);

  // All files come from the same cluster, and each from a different shard.
  const std::vector<SourceFile>& files() const { return files_; }
  // Returns the size in memory of the largest data that Stage has built.
  uint64_t staged_bytes() const { return staged_bytes_; }
  bool whole() const { return whole_; }

  // Chooses the source of each slot in `owned`. `held` are the slots of the surviving node.
  Result<SlotSources> Assign(const raft::Membership& group, const shards::SlotSet& owned,
                             const shards::SlotSet& held);
  // Returns true if Stage reads the data of the surviving node, which change until it is fenced.
  bool NeedsSurvivor(const SlotSources& slots) const {
    return files_.empty() || !slots.kept.empty();
  }
  // Uploads one backup file with the shard's new data to the donor (the first initial
  // member), and returns the file's name there. Requires a source file or a surviving node.
  Result<std::string> Stage(identity::Nodes& nodes, const SlotSources& slots, bool foreign,
                            const identity::RecoveryPlan& plan);

 private:
  explicit Sources(const RecoverOptions* options) : options_(options) {}
  Result<SourceFile> ReadFile(const std::string& origin, const backup::Target& until);
  // Fails if the files name a shard whose slots none of them holds.
  Status CheckNoShardIsMissing() const;
  // Returns the only source file, opened, if the shard can start from it unchanged. Otherwise
  // returns null.
  Result<std::unique_ptr<storage::FileReader>> OpenIfReady(const SlotSources& slots) const;
  Result<std::unique_ptr<storage::FileReader>> Build(identity::Nodes& nodes,
                                                     const SlotSources& slots, bool foreign,
                                                     const identity::RecoveryPlan& plan);
  Result<backup::Image> Assemble(const raft::Membership& group, const SlotSources& slots,
                                 const std::string& survivor_file) const;

  const RecoverOptions* options_;
  std::unique_ptr<ScratchDir> scratch_;
  std::vector<SourceFile> files_;
  // Each shard's archive, replayed to its end. Filled on demand.
  std::map<shards::ShardId, SourceFile> ends_;
  uint64_t staged_bytes_ = 0;
  bool whole_ = false;  // A backup or an archive of several shards is among the sources.
  int saved_ = 0;       // A counter for naming the files in scratch_.
};

using backup::Image;
using shards::SlotSet;

// Saves the node's applied state as a backup.
Status Download(identity::Nodes& nodes, const Address& node, const std::string& path) {
  KIWI_RETURN_IF_ERROR(nodes.Ask(node, identity::kStageOwn).status());
  storage::NewFile file(path, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  ProgressBar bar;
  for (uint64_t offset = 0;;) {
    KIWI_ASSIGN_OR_RETURN(const std::string piece, nodes.Ask(node, identity::kReadStaged, offset));
    if (piece.empty()) return file.Commit();
    KIWI_RETURN_IF_ERROR(file.Append(piece));
    bar.Show(fmt::format("{} read from {}", DescribeSize(static_cast<int64_t>(offset)),
                         node.ToString()));
    offset += piece.size();
  }
}

// Uploads the file to the node, and returns the name under which the node has stored it.
Result<std::string> Upload(identity::Nodes& nodes, const Address& node,
                           const storage::FileReader& file) {
  ProgressBar bar;
  for (uint64_t offset = 0;;) {
    bar.Show("staging the data at " + node.ToString(), offset, file.size());
    std::string piece(identity::kStagedPieceBytes, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t size, file.Read(offset, piece.size(), piece.data()));
    piece.resize(size);
    Result<std::string> name = nodes.Ask(node, identity::kWriteStaged, {offset, std::move(piece)});
    if (!name.ok()) return name.status().WithContext(node.ToString() + " did not accept the data");
    if (size == 0) return name;
    offset += size;
  }
}

// Verifies a backup without holding more than its largest key in memory.
Result<SourceFile> InspectSourceBackup(const std::string& path, const backup::Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const StoredCheckpoint stored, OpenCheckpoint(path, keys));
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(stored.host.meta.membership.FeatureLevel(),
                                               commands::SupportedFeatureLevel())
                           .WithContext(path));
  KIWI_ASSIGN_OR_RETURN(CheckpointReport report, InspectCheckpoint(path, keys));
  KIWI_RETURN_IF_ERROR(report.Loads().WithContext(path));
  SourceFile file = {.origin = path,
                     .path = path,
                     .name = std::to_string(stored.file->id()),
                     .unix_ms = backup::UnixMs(stored.host.clock),
                     .meta = stored.host.meta,
                     .state = std::move(report.shard),
                     .memory_bytes = report.memory_bytes};
  const auto& databases = stored.file->meta().databases;
  for (size_t db = 1; db < databases.size(); ++db)
    file.has_other_databases |= databases[db].keys != 0;
  return file;
}

Result<Sources> Sources::Read(const RecoverOptions& options) {
  KIWI_ASSIGN_OR_RETURN(const backup::Target until,
                        backup::ParseTarget(options.until_index, options.until_time));
  if (!options.from.empty()) KIWI_RETURN_IF_ERROR(lua::ReserveApplyInterpreter());
  KIWI_ASSIGN_OR_RETURN(const auto paths, ExpandBackupFolders(options.from, options.keys));
  Sources sources(&options);
  sources.whole_ = paths != options.from;  // A backup of all shards has been expanded.
  for (const std::string& from : options.from) {
    KIWI_ASSIGN_OR_RETURN(const auto archives, backup::ListShardArchives(from));
    // Only the archive of a cluster has subfolders, even if just one of them is left.
    if (!archives.empty() && archives.back().size() > from.size()) sources.whole_ = true;
  }
  if (options.empty || !paths.empty()) {
    KIWI_ASSIGN_OR_RETURN(sources.scratch_, ScratchDir::Create());
  }
  const auto read = [&sources](const backup::Origin& origin) -> Result<shards::ShardState> {
    KIWI_ASSIGN_OR_RETURN(SourceFile file, sources.ReadFile(origin.path, origin.until));
    file.ends_early = origin.ends_early;
    for (const SourceFile& other : sources.files_) {
      if (other.meta.membership.cluster_id == file.meta.membership.cluster_id &&
          other.meta.membership.shard != file.meta.membership.shard) {
        continue;
      }
      return Status(StatusCode::kInvalidArgument,
                    other.origin + " and " + origin.path + " are not two shards of one cluster");
    }
    return sources.files_.emplace_back(std::move(file)).state;
  };
  KIWI_RETURN_IF_ERROR(backup::ForEachOrigin(paths, until, read));
  if (sources.whole_ && options.shard == 0) KIWI_RETURN_IF_ERROR(sources.CheckNoShardIsMissing());
  return sources;
}

Status Sources::CheckNoShardIsMissing() const {
  std::vector<shards::ShardState> states;
  std::vector<shards::ShardId> accounted = options_->lost;
  SlotSet held;
  std::string each;
  for (const SourceFile& file : files_) {
    states.push_back(file.state);
    accounted.push_back(file.meta.membership.shard);
    held = held | recovery::SlotsHeld(file.state);
    each += " --from " + (file.origin == options_->from.front() && file.path != file.origin
                              ? backup::ShardArchivePath(file.origin, accounted.back())
                              : file.origin);
  }
  const shards::Directory directory = shards::NewestDirectory(states);
  for (const shards::ShardInfo& shard : directory.shards) {
    if (std::ranges::count(accounted, shard.id) != 0 ||
        held.Contains(directory.slots.SlotsOf(shard.id)))
      continue;
    return {StatusCode::kInvalidArgument,
            fmt::format("{} lacks shard {}: put it back, or restore only the other shards with{}",
                        fmt::join(options_->from, " with "), shard.id, each)};
  }
  return {};
}

Result<SourceFile> Sources::ReadFile(const std::string& origin, const backup::Target& until) {
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(origin));
  if (kind == backup::Kind::kFile && until.empty())
    return InspectSourceBackup(origin, options_->keys);
  KIWI_ASSIGN_OR_RETURN(Image image,
                        Image::Load({.path = origin, .until = until}, options_->keys,
                                    commands::SupportedFeatureLevel(), &SystemClock()));
  SourceFile file = {.origin = origin,
                     .path = fmt::format("{}/replayed-{}", scratch_->path(), ++saved_),
                     .name = image.name(),
                     .unix_ms = image.unix_ms(),
                     .meta = image.host().meta,
                     .state = commands::LoadShardState(image.keyspace().metadata()),
                     .memory_bytes = image.keyspace().memory_bytes()};
  for (int db = 1; db < image.keyspace().databases(); ++db)
    file.has_other_databases |= image.db(db).size() != 0;
  KIWI_RETURN_IF_ERROR(image.Save(file.path, options_->keys));
  return file;
}

Result<SlotSources> Sources::Assign(const raft::Membership& group, const SlotSet& owned,
                                    const SlotSet& held) {
  // The "shard ids" in `copies` are 1-based indexes into files_.
  shards::SlotMap copies;
  for (shards::ShardId at = 1; at <= files_.size(); ++at)
    backup::RankCopy(files_[at - 1].state, at, &copies);
  SlotSources slots = {.emptied = owned};
  const auto take = [&slots](const SlotSet& offered) {
    SlotSet taken = slots.emptied & offered;
    slots.emptied = slots.emptied - taken;
    return taken;
  };
  for (shards::ShardId at = 1; at <= files_.size(); ++at)
    slots.of_file.push_back(take(copies.SlotsOf(at)));
  if (!options_->empty) slots.kept = take(held);
  for (const SourceFile& file : files_) {
    if (slots.emptied.empty() || file.path == file.origin ||
        !identity::SameShard(file.meta.membership, group)) {
      continue;
    }
    if (!ends_.contains(group.shard)) {
      KIWI_ASSIGN_OR_RETURN(ends_[group.shard], ReadFile(file.origin, {}));
    }
    slots.later = take(recovery::SlotsHeld(ends_[group.shard].state));
  }
  return slots;
}

Result<Image> Sources::Assemble(const raft::Membership& group, const SlotSources& slots,
                                const std::string& survivor_file) const {
  struct Part {
    std::string path;
    SlotSet slots;
    bool keep_ttl = false;
  };
  // The first part also supplies the scripts and settings, so the shard's own file goes first.
  std::vector<Part> parts;
  for (size_t i = 0; i < files_.size(); ++i) {
    parts.insert(files_[i].meta.membership.shard == group.shard ? parts.begin() : parts.end(),
                 {files_[i].path, slots.of_file[i], options_->keep_ttl});
  }
  parts.push_back({survivor_file, slots.kept});
  if (!slots.later.empty()) parts.push_back({ends_.at(group.shard).path, slots.later});

  const Part& first = parts.front();
  const uint64_t level = commands::SupportedFeatureLevel();
  KIWI_ASSIGN_OR_RETURN(Image image, Image::Load({.path = first.path, .keep_ttl = first.keep_ttl},
                                                 options_->keys, level, &SystemClock()));
  // Remove the old shard state. A command in the bootstrap record sets the new one.
  image.keyspace().metadata().Remove(commands::kShardItem);
  image.DropSlots([&first](uint16_t slot) { return !first.slots.Contains(slot); });
  for (const Part& part : std::span(parts).subspan(1)) {
    if (part.slots.empty()) continue;
    KIWI_RETURN_IF_ERROR(image.MergeBackup({.path = part.path, .keep_ttl = part.keep_ttl},
                                           part.slots, options_->keys, level, &SystemClock()));
  }
  return image;
}

Result<std::unique_ptr<storage::FileReader>> Sources::OpenIfReady(const SlotSources& slots) const {
  std::unique_ptr<storage::FileReader> file;
  if (files_.size() != 1 || slots.of_file.front() != SlotSet::All() || options_->keep_ttl ||
      Encode(files_.front().state) != Encode(shards::ShardState())) {
    return file;
  }
  KIWI_ASSIGN_OR_RETURN(file, backup::OpenFile(files_.front().path));
  // The nodes may have retired the key of an old backup.
  KIWI_ASSIGN_OR_RETURN(const storage::KeyId key, storage::VerifySealedFile(*file));
  if (key != options_->keys->current()) file.reset();
  return file;
}

Result<std::unique_ptr<storage::FileReader>> Sources::Build(identity::Nodes& nodes,
                                                            const SlotSources& slots, bool foreign,
                                                            const identity::RecoveryPlan& plan) {
  const std::string fetched = scratch_->path() + "/survivor";
  if (NeedsSurvivor(slots)) {
    const identity::Surveyed* const survivor = recovery::FindSurvivor(plan.initial_members).node;
    if (survivor == nullptr)
      return Status(StatusCode::kUnavailable, "no node has its data any more");
    const Address& node = survivor->address;
    KIWI_RETURN_IF_ERROR(
        Download(nodes, node, fetched).WithContext("cannot read the data of " + node.ToString()));
  }
  const std::string built = scratch_->path() + "/built";
  KIWI_ASSIGN_OR_RETURN(Image image, Assemble(plan.record.membership, slots, fetched));
  if (foreign) image.ForgetShard();
  staged_bytes_ = std::max<uint64_t>(staged_bytes_, image.keyspace().memory_bytes());
  KIWI_RETURN_IF_ERROR(image.Save(built, options_->keys));
  return backup::OpenFile(built);
}

Result<std::string> Sources::Stage(identity::Nodes& nodes, const SlotSources& slots, bool foreign,
                                   const identity::RecoveryPlan& plan) {
  const Address& donor = plan.initial_members.front().address;
  std::unique_ptr<storage::FileReader> file;
  if (!foreign) {
    KIWI_ASSIGN_OR_RETURN(file, OpenIfReady(slots));
  }
  if (file == nullptr) {
    KIWI_ASSIGN_OR_RETURN(file, Build(nodes, slots, foreign, plan));
    return Upload(nodes, donor, *file);
  }
  const SourceFile& source = files_.front();
  staged_bytes_ = source.memory_bytes;
  KIWI_ASSIGN_OR_RETURN(std::string name, Upload(nodes, donor, *file));
  if (source.path != source.origin || name == source.name) return name;
  return Status(StatusCode::kInvalidArgument,
                source.origin + " has changed since the plan was made");
}

// --- the recovery ---

using identity::GenerationNumber;
using identity::RecoveryPlan;
using identity::Source;
using shards::ShardId;
using shards::ShardName;

// How long to wait for unresponsive nodes. They may just be restarting, for example after an
// interrupted recovery.
constexpr int64_t kPatienceMs = 2000;
constexpr auto kDrawEntropy = [] { return EntropySeed(); };

Status RefuseRecovery(std::string why) { return {StatusCode::kInvalidArgument, std::move(why)}; }

std::string NameNode(const raft::Member& member) {
  const std::string id =
      member.id == raft::kNoNode ? "the node" : fmt::format("node {}", member.id);
  return member.raft_port == 0 ? id : id + " at " + identity::AddressOf(member).ToString();
}

// Returns text such as "2026-03-01T12:00:00.000Z, 3 h ago".
std::string DescribeMoment(int64_t unix_ms) {
  const int64_t age_s = std::max<int64_t>(0, SystemClock().WallMs() - unix_ms) / 1000;
  return backup::FormatUtc(unix_ms) + (unix_ms == 0 ? "" : ", " + DescribeAge(age_s) + " ago");
}

// Describes the time until which a node is known to have all writes. Returns an empty string if the
// node does not tell.
std::string DescribeAppliedTime(identity::Nodes& nodes, const Address& node) {
  const Result<identity::JobStatus> status = nodes.Ask(node, identity::kReadJob);
  if (!status.ok() || status->applied_unix_ms == 0) return {};
  return " (it has applied the writes until " + DescribeMoment(status->applied_unix_ms) + ")";
}

// The disaster may have hit the archive too, and a bucket or a network mount can hang for minutes.
Result<backup::Manifest> ReadManifestWithin(const std::string& location, int64_t timeout_ms) {
  runtime::Future<Result<backup::Manifest>> manifest;
  const auto read = [location, done = manifest.Completion()] {
    done(backup::ReadManifest(location));
  };
  KIWI_RETURN_IF_ERROR(StartDetachedThread("kiwi-manifest", read));
  return manifest.Wait(runtime::System().After(timeout_ms * 1ms));
}

// Compares the data that a recovery keeps with the archive that the nodes know. Returns an empty
// string if no archive can have anything newer.
std::string DescribeNewerArchive(identity::Nodes& nodes, const identity::RecoveryPlan& plan,
                                 int64_t timeout_ms) {
  std::string location;
  for (const identity::JobStatus& status : ReadJobs(nodes, plan.initial_members)) {
    if (location.empty()) location = status.archive;
  }
  if (location.empty()) {
    return plan.lost_with.empty() ? ""
                                  : "these nodes know of no archive; if one was begun after their "
                                    "last write, recover with --from and that archive";
  }
  const identity::NodeView& donor = *plan.initial_members.front().view;
  const std::string advice = "; to keep them, add --from " + ShellCommand({location});
  const Result<backup::Manifest> manifest = ReadManifestWithin(location, timeout_ms);
  if (!manifest.ok() || manifest->generation != donor.membership.generation)
    return "the archive, which cannot be read from here, may hold newer writes" + advice;
  const uint64_t kept =
      donor.disk == identity::Disk::kIntact ? donor.last_index : donor.applied_index;
  // The log of a deposed leader can be longer than the archive, and still lack its writes.
  const bool may_differ = manifest->last_term == 0 || manifest->last_term > donor.last_term;
  if (manifest->last_index <= (may_differ ? donor.applied_index : kept)) return {};
  return fmt::format("the archive holds newer writes, up to entry {}{}", manifest->last_index,
                     advice);
}

// Fails if there are signs that a member which the plan gives up is running, perhaps with newer
// data: another node hears from it, or the nodes have moved, so that it may have moved as well.
Status CheckAbsentAreGone(identity::Nodes& nodes, const RecoveryPlan& plan) {
  if (plan.absent.empty()) return {};
  const auto uncertain = [&plan](const std::string& why) {
    return RefuseRecovery(fmt::format(
        "it is uncertain which node has the newest data, because {}. Give the present raft "
        "addresses of all nodes, or accept the newest data in reach with --from-node {}",
        why, plan.initial_members.front().view->self.id));
  };
  for (const identity::JobStatus& status : ReadJobs(nodes, plan.initial_members)) {
    for (const raft::Member& member : status.heard) {
      if (std::ranges::count(plan.absent, member.id, &raft::Member::id) != 0)
        return uncertain(NameNode(member) + " is running, but has not answered kiwi-ctl");
    }
  }
  for (const identity::Surveyed& node : plan.initial_members) {
    const raft::Member& self = node.view->self;
    const raft::Member* const stored = node.view->membership.Find(self.id);
    if (stored == nullptr || identity::AddressOf(*stored) == identity::AddressOf(self)) continue;
    return uncertain(fmt::format("{} has moved, and {} may have moved too", NameNode(self),
                                 NameNode(plan.absent.front())));
  }
  return {};
}

// For a shard that needs no recovery, prints advice on how to repair its nodes individually.
void AdviseOnMembers(const Group& group, const ClusterClientOptions& options) {
  const auto advise = [](const std::string& line) { Print(line + "\n", Listed("advice", line)); };
  const auto leader = std::ranges::find_if(group.nodes, [](const identity::Surveyed& node) {
    return node.view && IsInService(*node.view);
  });
  for (const identity::Surveyed& node : group.nodes) {
    if (leader == group.nodes.end()) break;
    const raft::Member* const member = identity::FindMember(leader->view->membership, node.address);
    if (member == nullptr || !node.view) continue;
    if (!node.view->fenced() && node.view->disk != identity::Disk::kDamaged) continue;
    const raft::Member& healthy = leader->view->self;
    const Address at = {healthy.client_host, healthy.ClientPort(options.connect.tls != nullptr)};
    advise(fmt::format("{} is fenced or damaged: {} replace {} repairs it", NameNode(*member),
                       CtlCommand(options, {at}), member->id));
  }
  if (const identity::Condition check = group.CheckedIn();
      check.state != identity::State::kServing) {
    advise(ShardName(group.known.shard) + " does not serve: " + check.reason);
    if (check.state == identity::State::kWaiting)
      advise("start or recover its witness; if that is impossible, see --waive");
  }
}

// Fails if the leader is stuck at a poison record. The error message explains how to skip the
// record.
Status CheckNotStuck(ClusterClientOptions options) {
  options.timeout_ms = std::min(options.timeout_ms, kPatienceMs);
  const Result<Value> status = ClusterClient(options, &SystemClock()).Status(/*any=*/true);
  if (!status.ok() || (*status)["role"].text != "leader" || (*status)["stuck_at"].text.empty())
    return {};
  return RefuseRecovery(fmt::format(
      "{}\n"
      "Skipping the record may undo an acknowledged write: if a node has finished it,\n"
      "its client may have received a reply, and later commands may have used its result.\n"
      "Retry it first, which loses nothing. Start the members that are down. Restart\n"
      "those that cannot prove that they never finished it, with more memory or a fixed\n"
      "build. A node that was killed retries by itself. See "
      "docs/guides/recover.md#poison-records.\n"
      "To skip the record: {} recover --skip-poison {}",
      WriteFault(*status), CtlCommand(options, options.nodes), (*status)["stuck_at"].text));
}

// Returns true if the cluster is already past the generation named by --generation. Without --shard
// it checks shard 1, which is recovered first.
bool HasEnded(const ClusterSurvey& cluster, const RecoverOptions& options) {
  const auto group = cluster.groups.find(std::max(options.shard, shards::kFirstShard));
  return options.generation != 0 && group != cluster.groups.end() &&
         GenerationNumber(group->second.Generation()) > options.generation;
}

// Returns true if an earlier recovery has fenced the shard's disks, and the generation that it
// started may be running on unreachable nodes.
bool MayHaveContinued(const Group& group, const RecoveryPlan& plan) {
  return GenerationNumber(plan.ended) > GenerationNumber(group.Generation()) &&
         !plan.absent.empty();
}

// Describes the recovery that the flags ask for. Equal titles mean that a command is repeated.
std::string TitleOf(const RecoverOptions& options) {
  std::string title = options.from.empty() ? "the recovery" : "the restore";
  if (options.shard != 0) title += " of " + ShardName(options.shard);
  if (!options.from.empty()) title += fmt::format(" from {}", fmt::join(options.from, " and "));
  if (options.from_node != 0) title += fmt::format(" from node {}", options.from_node);
  if (const std::string until = options.until_index + options.until_time; !until.empty())
    title += " until " + until;
  if (options.keep_ttl) title += " with the TTLs of then";
  if (options.empty) title += " without keys";
  if (!options.password_file.empty()) title += " with a new password";
  return title;
}

void PrintRecovered(const identity::Job& job, bool sharded) {
  for (const identity::JobPart& part : job.parts) {
    const ShardId id = part.fence.successor.shard;
    const uint64_t number = GenerationNumber(part.generation());
    Print(
        fmt::format("{}: generation {} serves\n", sharded ? ShardName(id) : "the cluster", number),
        Listed("recovered", {{"shard", id}, {"generation", number}}));
  }
}

// The plan for one shard.
struct ShardPlan {
  identity::RecoveryRequest request;
  RecoveryPlan plan;
  recovery::ShardStart start;  // Valid until the next survey.
  shards::SlotSet owned;
  SlotSources slots;
  shards::SlotSet arriving;  // Slots that were migrating in, and whose incoming copies are dropped.
  // Slots that the shard owns according to its surviving data, but not in the new generation.
  shards::SlotSet ceded;

  const raft::Membership& group() const { return plan.record.membership; }
};

class Recovery {
 public:
  // The objects passed by pointer must outlive this object. `unfinished` is the title of a stored
  // job that this recovery replaces, or empty.
  Recovery(RaftAccessOptions* access_options, const RecoverOptions* options, RaftAccess access,
           Sources sources, std::string password, std::string unfinished)
      : access_options_(*access_options),
        options_(*options),
        access_(std::move(access)),
        nodes_(*access_.nodes),
        sources_(std::move(sources)),
        password_(std::move(password)),
        unfinished_(std::move(unfinished)),
        context_{.contacts = access_.addresses, .files = sources_.files(), .lost = options->lost} {
    const std::vector<SourceFile>& files = context_.files;
    const ShardId of_file = files.size() == 1 ? files.front().meta.membership.shard : 0;
    context_.newcomers_shard = options_.shard != 0 ? options_.shard : of_file;
    if (password_.empty()) return;
    context_.new_users = {acl::MakeRecoverDefaultCommand(password_),
                          acl::MakeUsersCommand(acl::kReplaceUsersCommand, {})};
  }

  Status Run() {
    const Status surveyed = RetryWhileBusy(kPatienceMs, [this]() -> Status {
      KIWI_RETURN_IF_ERROR(Survey());
      const auto serves = [](const auto& group) { return group.second.Serves(); };
      return std::ranges::all_of(cluster_.groups, serves) ? Status()
                                                          : Status(StatusCode::kBusy, "");
    });
    if (surveyed.code() != StatusCode::kBusy || cluster_.groups.empty())
      KIWI_RETURN_IF_ERROR(surveyed);
    KIWI_ASSIGN_OR_RETURN(const std::vector<ShardId> shards, ChooseShards());
    if (shards.empty()) {
      PrintLine("nothing to recover");
      for (const auto& [id, group] : cluster_.groups)
        AdviseOnMembers(group, access_options_.cluster);
      return {};
    }
    if (options_.waive) return Waive(shards.front());
    context_.lost.insert(context_.lost.end(), shards.begin(), shards.end());
    std::vector<ShardPlan> parts(shards.size());
    for (size_t i = 0; i < parts.size(); ++i) {
      KIWI_RETURN_IF_ERROR(
          Plan(cluster_.groups.at(shards[i]), &parts[i]).WithContext(Label(shards[i])));
      Describe(parts[i]);
    }
    for (const ShardPlan& part : parts) planned_ = planned_ | part.owned;
    if (replaces_keys()) facts_ += planned_.ToString();
    DescribeLeftSlots(shards);
    WarnOfLeftShards();
    if (!unfinished_.empty())
      ShowLine("note", "this replaces " + unfinished_ + ", which is unfinished");
    for (const ShardPlan& part : parts) promised_ = promised_ | (part.owned - part.slots.kept);
    promised_ = promised_ - SlotsOfOthers(cluster_, parts);
    KIWI_RETURN_IF_ERROR(AskConsent());
    return CarryOut(parts);
  }

  // Returns true once Run may have changed the cluster.
  bool begun() const { return begun_; }

 private:
  int64_t timeout_ms() const { return access_options_.cluster.timeout_ms; }
  bool replaces_keys() const { return options_.empty || !options_.from.empty(); }
  // Returns true if --from names a backup or an archive of several shards, which covers all slots,
  // even those of shards that were added later.
  bool restores_all() const { return sources_.whole(); }
  std::string Label(ShardId id) const { return cluster_.sharded() ? ShardName(id) : "the cluster"; }

  Status Survey() {
    KIWI_ASSIGN_OR_RETURN(cluster_,
                          recovery::SurveyCluster(nodes_, context_.contacts, context_.files,
                                                  context_.newcomers_shard));
    return {};
  }

  // --- the plan ---

  bool IsWanted(ShardId id, const Group& group) const {
    if (options_.shard != 0 && options_.shard != id) return false;
    if (options_.waive) return group.CheckedIn().state == identity::State::kWaiting;
    if (options_.shard == 0 && std::ranges::count(options_.lost, id) != 0) return false;
    // When setting a new password, restart all shards so that any intruder is disconnected.
    if (!password_.empty()) return true;
    if (options_.from.empty()) return options_.empty || options_.from_node != 0 || !group.Serves();
    return options_.shard != 0 || context_.IsForeign(group.known) || restores_all() ||
           std::ranges::any_of(sources_.files(), [id](const SourceFile& file) {
             return file.meta.membership.shard == id;
           });
  }

  Result<std::vector<ShardId>> ChooseShards() const {
    std::vector<ShardId> named = options_.lost;
    named.push_back(options_.shard);
    for (const ShardId id : named) {
      if (id == shards::kNoShard || cluster_.groups.contains(id)) continue;
      return RefuseRecovery("no node that answers knows of " + ShardName(id) +
                            ": name a node of another shard, or a backup of the cluster");
    }
    const bool several = options_.shard == 0 && cluster_.groups.size() > 1;
    const bool for_one_shard = !restores_all() && (options_.empty || options_.from_node != 0 ||
                                                   options_.waive || options_.generation != 0);
    if (!password_.empty() && cluster_.groups.size() > 1 &&
        (!several || for_one_shard ||
         std::ranges::count(options_.lost, shards::kFirstShard) != 0)) {
      return RefuseRecovery(
          "a new password needs a recovery of all shards: recover single shards first, "
          "and then give only --set-password-file");
    }
    if (several && for_one_shard)
      return RefuseRecovery("the cluster has several shards: give --shard");
    std::vector<ShardId> shards;
    for (const auto& [id, group] : cluster_.groups) {
      const uint64_t number = GenerationNumber(group.Generation());
      const bool done = group.Serves() || (number <= options_.generation && !AwaitsItsTurn(group));
      if (!IsWanted(id, group) || (HasEnded(cluster_, options_) && done)) continue;
      const bool too_early = number < options_.generation && !several && HasAnyData(group);
      if (too_early || (options_.generation != 0 && number > options_.generation)) {
        return RefuseRecovery(
            fmt::format("{} is in generation {}, not {}", Label(id), number, options_.generation));
      }
      if (group.Serves() && !NamesCluster(group)) {
        return RefuseRecovery(
            "the named nodes are uninitialized, and a running cluster has contacted them: name one "
            "of its nodes to recover it");
      }
      shards.push_back(id);
    }
    return shards;
  }

  // Returns true if the command line names a node or a backup from this shard's cluster.
  bool NamesCluster(const Group& group) const {
    const auto has_disk = [this](const Address& at) { return cluster_.HasDiskAt(at); };
    return std::ranges::any_of(access_.addresses, has_disk) ||
           (!sources_.files().empty() && !context_.IsForeign(group.known));
  }

  // Returns true if an interrupted run may have left this shard unrecovered: one of its disks is
  // fenced, or all of its nodes are uninitialized and a backup is from its latest generation.
  bool AwaitsItsTurn(const Group& group) const {
    const uint64_t generation = group.Generation();
    const auto fenced = [generation](const identity::Surveyed& node) {
      return node.view && node.view->fenced_by > generation;
    };
    const auto uninitialized = [](const identity::Surveyed& node) {
      return node.view && node.view->uninitialized();
    };
    const auto saved = [generation](const SourceFile& file) {
      return file.meta.membership.generation == generation;
    };
    return std::ranges::any_of(group.nodes, fenced) ||
           (std::ranges::all_of(group.nodes, uninitialized) &&
            std::ranges::any_of(sources_.files(), saved));
  }

  static bool HasAnyData(const Group& group) {
    return std::ranges::any_of(group.nodes, [](const identity::Surveyed& node) {
      return node.view && node.view->last_index != 0;
    });
  }

  // Keeps an unattended job from recovering twice. Fails if a node is unreachable, because the
  // job's previous run may have started a new generation on that node. Members listed in a backup
  // may be unreachable if uninitialized nodes at other addresses replace them.
  Status CheckNotRunBefore(const Group& group, const RecoveryPlan& plan) const {
    const auto is_member = [&group](const identity::Surveyed& node) {
      return identity::FindMember(group.known, identity::AddressOf(node.view->self)) != nullptr;
    };
    const bool in_place = HasAnyData(group) || std::ranges::any_of(plan.initial_members, is_member);
    std::string silent = in_place && !plan.absent.empty() ? NameNode(plan.absent.front()) : "";
    for (const identity::Surveyed& node : group.nodes) {
      const bool named = std::ranges::count(access_.addresses, node.address) != 0;
      if (!node.view && (named || identity::FindMember(group.known, node.address) == nullptr))
        silent = node.address.ToString();
    }
    if (silent.empty()) return {};
    return RefuseRecovery("that generation may have ended, and the next may run on " + silent +
                          "; start that node, or read the plan without --yes");
  }

  Status Plan(const Group& group, ShardPlan* part) {
    const bool from_file = !options_.from.empty() || (options_.empty && HasAnyData(group));
    part->request = {.group = group.known,
                     .source = from_file        ? Source::kFile
                               : options_.empty ? Source::kNothing
                                                : Source::kSurvivors,
                     .donor = options_.from_node,
                     .time_s = static_cast<uint32_t>(SystemClock().WallMs() / 1000)};
    // Only an automatic recovery may keep the timestamp (identity::MissedAutomaticRecovery).
    const auto began_s = static_cast<uint32_t>(
        group.Generation() >> (identity::kGenerationRandomBits + identity::kGenerationCounterBits));
    part->request.time_s = std::max(part->request.time_s, began_s + 1);
    // Trust --generation if it is later than any generation found by the survey. After all disks
    // are lost, only the operator may know the latest one.
    if (const uint64_t known = GenerationNumber(group.Generation()); known < options_.generation) {
      part->request.group.generation =
          group.Generation() + ((options_.generation - known) << identity::kGenerationRandomBits);
    }
    KIWI_ASSIGN_OR_RETURN(part->plan,
                          identity::PlanRecovery(part->request, group.nodes, kDrawEntropy));
    if (options_.generation != 0 && options_.yes)
      KIWI_RETURN_IF_ERROR(CheckNotRunBefore(group, part->plan));
    if (!replaces_keys() && options_.from_node == 0)
      KIWI_RETURN_IF_ERROR(CheckAbsentAreGone(nodes_, part->plan));
    std::map<uint64_t, std::string> disks;
    for (const identity::Surveyed& initial_member : part->plan.initial_members) {
      const std::string at = initial_member.address.ToString();
      if (const auto [other, is_new] = disks.emplace(initial_member.view->self.disk_id, at);
          !is_new && initial_member.view->last_index != 0) {
        return RefuseRecovery(at + " and " + other->second + " have copies of one disk: stop one");
      }
      KIWI_RETURN_IF_ERROR(CheckInitialMember(*initial_member.view, part->group()).WithContext(at));
    }
    return PlanSlots(shards::SlotSet::All(), part);
  }

  Status CheckInitialMember(const identity::NodeView& node, const raft::Membership& group) const {
    const bool sharded = group.shard != shards::kFirstShard || cluster_.groups.size() > 1;
    for (const SourceFile& file : sources_.files()) {
      if (sharded && file.has_other_databases)
        return RefuseRecovery(file.origin +
                              " has keys outside of database 0, which shards do not serve");
    }
    if (sharded && (node.peers.bootstrap || !node.peers.cluster_enabled))
      return RefuseRecovery("a node of a shard needs cluster-enabled yes and raft.bootstrap no");
    if (!password_.empty() && !sharded && group.members.size() == 1 && node.peers.sets_users) {
      return RefuseRecovery(
          "a single node takes its users from its configuration at each start, "
          "so set the new password there");
    }
    return {};
  }

  // Decides where the keys of each of the shard's slots come from. Slots outside `replaceable` keep
  // their present keys.
  Status PlanSlots(const shards::SlotSet& replaceable, ShardPlan* part) {
    KIWI_ASSIGN_OR_RETURN(part->start, recovery::PlanStart(nodes_, cluster_, context_,
                                                           part->request.source, part->plan));
    const auto& [owned, held, arriving] = part->start.slots;
    part->owned = owned;
    const shards::SlotSet retained = (owned - replaceable) & held;
    KIWI_ASSIGN_OR_RETURN(part->slots, sources_.Assign(part->group(), owned - retained, held));
    part->slots.kept = part->slots.kept | retained;
    if (replaces_keys()) part->arriving = arriving - owned;
    part->ceded = held - arriving - owned;
    return CheckFeatureLevels(*part);
  }

  // Fails if a node cannot read a file that its shard starts from. Other files do not matter,
  // because the shards are at different feature levels during an upgrade.
  Status CheckFeatureLevels(const ShardPlan& part) const {
    const std::vector<SourceFile>& files = sources_.files();
    const auto is_own = [&part](const SourceFile& file) {
      return file.meta.membership.shard == part.group().shard;
    };
    const bool has_own = std::ranges::any_of(files, is_own);
    for (size_t i = 0; i < files.size(); ++i) {
      if (has_own && !is_own(files[i]) && part.slots.of_file[i].empty()) continue;
      for (const identity::Surveyed& node : part.plan.initial_members) {
        KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(files[i].meta.membership.FeatureLevel(),
                                                     node.view->self.feature_level)
                                 .WithContext(node.address.ToString()));
      }
    }
    return {};
  }

  void BeginPlan(ShardId id) {
    described_ = id;
    PrintLine("plan for " + Label(id));
  }

  // Prints a line of the plan without adding it to the hash that --plan must match.
  void ShowLine(std::string_view label, const std::string& text) const {
    PrintLine(fmt::format("  {:<7}{}", label, text));
    Report(Listed("plan", {{"shard", described_}, {"kind", label}, {"text", text}}));
  }

  // Prints a line of the plan, and adds it to the hash that --plan must match. If `text` can differ
  // between runs of an equivalent plan (one that loses the same data), pass a stable `fact` to be
  // hashed instead.
  void AddLine(std::string_view label, const std::string& text,
               std::optional<std::string> fact = {}) {
    ShowLine(label, text);
    facts_ += fmt::format("{} {}\n", label, fact ? *fact : text);
  }

  void Describe(const ShardPlan& part) {
    const raft::Membership& group = part.group();
    const Group& old = cluster_.groups.at(group.shard);
    BeginPlan(group.shard);
    AddLine("ends",
            fmt::format("generation {} of cluster {}", GenerationNumber(old.Generation()),
                        group.cluster_id),
            fmt::format("{} {}", group.shard, old.Generation()));
    if (old.Generation() == 0)
      AddLine("note",
              "this creates a new cluster, which neither fences the disks nor joins the shards of "
              "the old one");
    DescribeKeys(part);
    if (part.start.generation && group.shard == shards::kFirstShard && !options_.from.empty() &&
        !HasAnyData(old))
      ShowLine("loses",
               "the keys of any shard that was added after the backup and does not answer");
    const uint64_t kept = part.plan.initial_members.front().view->membership.generation;
    if (!replaces_keys() && kept < old.Generation())
      AddLine("loses", fmt::format("all writes after generation {}", GenerationNumber(kept)));
    if (MayHaveContinued(old, part.plan))
      AddLine("loses",
              "all writes of an earlier recovery, if the nodes that do not answer have continued "
              "to serve");
    DescribeUsers(part);
    if (!options_.from.empty() && !context_.IsForeign(group) && part.start.generation &&
        part.start.generation->users.version != 0) {
      using enum keyspace::StateKind;
      ShowLine("note", keyspace::StateKindsExcept({kKeys, kUsers}) +
                           " keep the newest version that a node has");
    }
    for (const identity::MemberReservation& reservation : part.plan.record.reservations)
      ShowLine("uses", NameNode(*group.Find(reservation.node)));
    for (const raft::Member& member : part.plan.absent)
      AddLine("stop",
              NameNode(member) +
                  ", which does not answer; it may keep serving until it contacts the other nodes");
    if (part.plan.record.membership.members.size() > part.plan.initial_members.size())
      ShowLine("note",
               "each node to stop stays a member, perhaps with a new id; if it is gone for good, "
               "run kiwi-ctl remove afterwards with the id that kiwi-ctl status shows");
    for (const ShardId id : options_.lost)
      AddLine("stop",
              ShardName(id) + "; migrations and changes of users that only it knows of are lost");
  }

  void DescribeKeys(const ShardPlan& part) {
    const auto in = [&part](const shards::SlotSet& slots) {
      return slots == part.owned ? "" : " in the slots " + slots.ToString();
    };
    if (!replaces_keys()) {
      const identity::NodeView& donor = *part.plan.initial_members.front().view;
      const bool damaged = donor.disk != identity::Disk::kIntact;
      AddLine(
          "keeps",
          fmt::format("the data of {}, up to entry {}{}", NameNode(donor.self), donor.last_index,
                      DescribeAppliedTime(nodes_, part.plan.initial_members.front().address)),
          damaged ? std::to_string(donor.applied_index) : std::to_string(options_.from_node));
      std::vector<std::string> ahead(part.plan.lost_with.size());
      std::ranges::transform(part.plan.lost_with, ahead.begin(),
                             [&donor](raft::NodeId id) { return donor.membership.NameOf(id); });
      if (donor.distrusted)
        AddLine("note", "this data has diverged; it is the only copy until RAFT.DIVERGENCE ACCEPT");
      if (damaged) AddLine("loses", "all later writes, because its log is damaged");
      if (!damaged && !ahead.empty())
        AddLine("loses", fmt::format("writes that only {} have stored", fmt::join(ahead, " and ")));
      // ShowLine keeps these lines out of the plan's hash, so that --plan still matches after an
      // interrupted run.
      if (const std::string newer = DescribeNewerArchive(nodes_, part.plan, timeout_ms());
          !newer.empty())
        ShowLine("note", newer);
      if (part.plan.ended > donor.membership.generation) {
        ShowLine("loses", fmt::format("all writes of generation {}, if it has begun on other nodes",
                                      GenerationNumber(part.plan.ended)));
      }
      if (cluster_.groups.at(part.group().shard).CheckedIn().state ==
          identity::State::kNeedsRecovery)
        DescribeMissingWrites(part);
    }
    for (size_t i = 0; i < sources_.files().size(); ++i) {
      const SourceFile& file = sources_.files()[i];
      if (part.slots.of_file[i].empty()) continue;
      AddLine(
          "takes",
          fmt::format("{} as of {} (entry {} of generation {}){}", file.origin,
                      DescribeMoment(file.unix_ms), file.meta.index,
                      GenerationNumber(file.meta.membership.generation), in(part.slots.of_file[i])),
          "");
      if (file.ends_early)
        AddLine("note",
                file.origin + " ends there: its shard was idle, or its archiver is lagging");
    }
    for (const SourceFile& file : sources_.files()) facts_ += file.name;
    if (!options_.from.empty() && part.slots.kept != part.owned)
      AddLine("loses", "all later writes", options_.keep_ttl ? "keep-ttl" : "");
    if (context_.IsForeign(part.group())) {
      AddLine("note", fmt::format("the backup comes from another cluster, {}",
                                  sources_.files().front().meta.membership.cluster_id));
    }
    if (replaces_keys() && !part.slots.kept.empty()) {
      const identity::NodeView& survivor =
          *recovery::FindSurvivor(part.plan.initial_members).node->view;
      const Group& old = cluster_.groups.at(part.group().shard);
      AddLine(
          "keeps",
          "the keys of " + NameNode(survivor.self) + in(part.slots.kept) + ", which no backup has",
          "");
      if (old.Serves() && survivor.disk == identity::Disk::kIntact) {
        AddLine("loses", "writes to those keys only if that node is stuck at a record");
      } else {
        AddLine("loses",
                fmt::format("all writes to those keys after entry {}", survivor.last_index),
                "kept keys");
      }
    }
    if (!part.slots.later.empty())
      AddLine("takes", "the end of the archive" + in(part.slots.later));
    if (!part.slots.emptied.empty()) AddLine("loses", "all keys" + in(part.slots.emptied));
    if (!part.ceded.empty())
      AddLine("loses", "its own keys in the slots " + part.ceded.ToString() + ", which others own");
    if (!part.arriving.empty())
      AddLine("loses", "all keys in the slots " + part.arriving.ToString() +
                           ", if their source has handed them over");
  }

  // Prints what will be lost in a shard that lacks acknowledged writes (State::kNeedsRecovery). The
  // usual cause is that its disks are an outdated copy. If the shard has lost slots, the cause may
  // instead be another shard's recovery.
  void DescribeMissingWrites(const ShardPlan& part) const {
    if (part.ceded.empty())
      return ShowLine("loses", "all later writes, because these disks are an older copy");
    ShowLine("note",
             "a recovery of another shard has taken over slots of this one, or these disks lack a "
             "migration");
    ShowLine("loses", "all later writes, if these disks are an older copy");
  }

  void DescribeLeftSlots(const std::vector<ShardId>& shards) {
    shards::SlotSet left;
    for (const SourceFile& file : sources_.files()) {
      const ShardId id = file.meta.membership.shard;
      if (options_.shard == 0 || sources_.files().size() == 1 ||
          std::ranges::count(shards, id) != 0)
        left = left | (recovery::SlotsHeld(file.state) - planned_);
    }
    if (left.empty()) return;
    AddLine("leaves", "the slots " + left.ToString() +
                          ", which other shards own now; --shard restores them there");
  }

  void WarnOfLeftShards() const {
    if (options_.from.empty() || options_.shard != 0) return;
    for (const auto& [id, group] : cluster_.groups) {
      if (IsWanted(id, group) || std::ranges::count(options_.lost, id) != 0) continue;
      PrintWarning(ShardName(id) + " is not restored, because no --from has its data");
    }
  }

  void DescribeUsers(const ShardPlan& part) {
    if (!password_.empty()) {
      AddLine("users", "default gets the new password and all rights; all others are deleted");
    } else if (!replaces_keys() || part.start.users != nullptr ||
               (part.start.generation && part.start.generation->users.version != 0)) {
      AddLine("users", context_.IsForeign(part.group())
                           ? "stay, and those of the backup are added"
                           : "keep the newest version that a node has");
    } else {
      AddLine("users", replaces_keys() && !options_.empty
                           ? "return to the backup, with old passwords; see --set-password-file"
                           : "are lost; the configuration sets them");
    }
  }

  Status AskConsent() const {
    const std::string hash = fmt::format("{:012x}", Checksum64(facts_) >> 16);
    Print("plan " + hash + "\n", {{"plan_hash", hash}});
    if (!options_.plan.empty() && options_.plan != hash)
      return RefuseRecovery(
          "nothing was changed, because the current plan does not have the hash " + options_.plan);
    return Confirm("This will carry out the plan above, with the losses that it lists.",
                   options_.yes || options_.plan == hash,
                   "to carry out the plan, add --yes, or --plan " + hash);
  }

  // --- carrying it out ---

  Status Waive(ShardId id) {
    const Group& group = cluster_.groups.at(id);
    BeginPlan(id);
    AddLine("waives", "the pending check-in: " + group.CheckedIn().reason,
            fmt::format("{} {}", id, group.Generation()));
    AddLine("loses",
            "the writes that it takes from now on, if its disks are an older or a second copy");
    KIWI_RETURN_IF_ERROR(AskConsent());
    begun_ = true;
    // If the shards have moved, they would otherwise serve without ever finding each other.
    IntroduceNodes(nodes_, cluster_);
    for (const identity::Surveyed& node : group.nodes) {
      if (node.view && node.view->leader == node.view->self.id)
        KIWI_RETURN_IF_ERROR(nodes_.Ask(node.address, identity::kWaive).status());
    }
    identity::JobPart part = {.fence = {.successor = group.known}};
    part.fence.successor.generation = group.Generation();
    for (const identity::Surveyed& node : group.nodes) {
      if (node.view) part.nodes.push_back(node.address);
    }
    const identity::Job waived = {.parts = {part}, .title = "the waiver"};
    KIWI_RETURN_IF_ERROR(WatchJob(nodes_, waived, {.timeout_ms = timeout_ms()}));
    PrintRecovered(waived, cluster_.sharded());
    return {};
  }

  // Tries the steps of a part that can fail, so that missing encryption keys, full disks and edited
  // configurations are found while the old cluster still serves. Stages the part's file.
  Status Rehearse(ShardPlan& part) {
    const auto check_restart = [&](const identity::Surveyed& node) -> Status {
      identity::NodeView next = *node.view;
      KIWI_ASSIGN_OR_RETURN(next.peers,
                            identity::SurveyRestart(nodes_, node.address, /*needs_keys=*/true));
      return CheckInitialMember(next, part.group()).WithContext(node.address.ToString());
    };
    for (const identity::Surveyed& node : part.plan.initial_members)
      KIWI_RETURN_IF_ERROR(check_restart(node));
    KIWI_RETURN_IF_ERROR(
        recovery::PlanFirstCommands(nodes_, context_, part.group(), part.start).status());
    if (part.request.source != Source::kFile) return {};
    KIWI_RETURN_IF_ERROR(Stage(part));
    // Without a name, the runner fences its shard and then asks for the file (Restage).
    if (sources_.NeedsSurvivor(part.slots)) part.request.staged.clear();
    // Check the donor again, because the staged file may have filled its disk.
    return check_restart(part.plan.initial_members.front());
  }

  Status Stage(ShardPlan& part) {
    KIWI_ASSIGN_OR_RETURN(
        part.request.staged,
        sources_.Stage(nodes_, part.slots, context_.IsForeign(part.group()), part.plan));
    return {};
  }

  // Plans the slots of a fenced shard again, and stages its file again. Slots that have come from
  // other shards since the plan keep their keys.
  Status Restage(ShardPlan& part) {
    KIWI_RETURN_IF_ERROR(Survey());
    const identity::JobPart agreed_part = identity::MakePart(part.request, part.plan);
    for (identity::Surveyed& node : part.plan.initial_members) {
      node = identity::Survey(nodes_, {&node.address, 1}).front();
      if (!node.view) return {StatusCode::kBusy, node.address.ToString() + ": " + node.error};
      if (identity::IsSuperseded(agreed_part, *node.view))
        return RefuseRecovery(node.address.ToString() + " takes part in another recovery");
    }
    const shards::SlotSet agreed = part.slots.emptied | part.arriving;
    KIWI_RETURN_IF_ERROR(PlanSlots(planned_, &part));
    if (agreed.Contains(part.slots.emptied | part.arriving)) return Stage(part);
    return {StatusCode::kFailedPrecondition, "slots have moved since the plan was made"};
  }

  identity::Job MakeJob(std::span<const ShardPlan> parts, uint64_t revision) {
    identity::Job job = {.revision = revision, .title = TitleOf(options_)};
    context_.staged_bytes = sources_.staged_bytes();
    context_.slots.clear();
    for (const ShardPlan& part : parts) {
      job.parts.push_back(identity::MakePart(part.request, part.plan));
      context_.slots.push_back(part.start.slots);
    }
    job.context = Encode(context_);
    return job;
  }

  static shards::SlotSet SlotsOfOthers(const ClusterSurvey& cluster,
                                       std::span<const ShardPlan> parts) {
    shards::SlotSet slots;
    for (const auto& [id, group] : cluster.groups) {
      const auto is_part = [&id](const ShardPlan& part) { return part.group().shard == id; };
      if (std::ranges::none_of(parts, is_part)) slots = slots | group.LeadersSlots();
    }
    return slots;
  }

  // Fails if slots whose keys the plan replaces have migrated to a shard that it leaves alone.
  Status CheckSlotsStayed(std::span<const ShardPlan> parts) {
    if (!replaces_keys() || !cluster_.sharded() || parts.size() == cluster_.groups.size())
      return {};
    KIWI_ASSIGN_OR_RETURN(const ClusterSurvey now,
                          recovery::SurveyCluster(nodes_, context_.contacts, context_.files,
                                                  context_.newcomers_shard));
    const shards::SlotSet left = promised_ & SlotsOfOthers(now, parts);
    if (left.empty()) return {};
    return RefuseRecovery("the slots " + left.ToString() +
                          " have moved to another shard since the plan was made; run the command "
                          "again to see what it can restore now");
  }

  Status CarryOut(std::vector<ShardPlan>& parts) {
    std::vector<identity::Surveyed> members;
    for (ShardPlan& part : parts) {
      KIWI_RETURN_IF_ERROR(Rehearse(part).WithContext("nothing was changed"));
      std::ranges::copy(part.plan.initial_members, std::back_inserter(members));
    }
    KIWI_RETURN_IF_ERROR(CheckSlotsStayed(parts).WithContext("nothing was changed"));
    identity::Job job = MakeJob(parts, 0);
    begun_ = true;
    KIWI_RETURN_IF_ERROR(CommitJob(nodes_, members, job, 0));
    std::vector<bool> restaged(parts.size());
    client::ConnectOptions other_login = access_options_.cluster.connect;
    other_login.user.clear();
    other_login.password = password_;
    const auto on_obstacle = [&](const Obstacle& obstacle) -> Status {
      // On its client port, a node needs the old password until it restarts, and then the new one.
      if (obstacle.silent && !password_.empty())
        std::swap(access_options_.cluster.connect, other_login);
      if (!obstacle.blocked) return {};
      ShardPlan& part = parts[obstacle.part];
      if (part.request.source != Source::kFile || restaged[obstacle.part])
        return RefuseRecovery("the recovery did not finish, because " + obstacle.text +
                              "; run it again");
      restaged[obstacle.part] = true;
      const Status staged = RetryWhileBusy(timeout_ms(), [&] { return Restage(part); });
      KIWI_RETURN_IF_ERROR(staged.WithContext("the recovery did not finish; run it again"));
      job = MakeJob(parts, job.revision + 1);
      return CommitJob(nodes_, members, job, obstacle.part);
    };
    KIWI_RETURN_IF_ERROR(WatchJob(nodes_, job, {timeout_ms(), on_obstacle}));
    PrintRecovered(job, cluster_.sharded());
    return CheckSlotsStayed(parts).WithContext("the plan may be carried out only in part");
  }

  RaftAccessOptions& access_options_;
  const RecoverOptions& options_;
  const RaftAccess access_;
  identity::Nodes& nodes_;
  Sources sources_;
  // The new password of the default user, or empty to leave it unchanged.
  const std::string password_;
  const std::string unfinished_;
  recovery::JobContext context_;
  ClusterSurvey cluster_;
  shards::SlotSet planned_;               // The slots that the plan covers.
  shards::SlotSet promised_;              // Those of them whose keys it replaces.
  ShardId described_ = shards::kNoShard;  // The shard whose plan is being printed.
  std::string facts_;                     // The input of the plan's hash.
  bool begun_ = false;
};

// If the survey has failed, looks only at the nodes that the operator has named.
std::optional<identity::Job> FindStoredJob(const RaftAccess& access,
                                           const Result<ClusterSurvey>& cluster) {
  if (!cluster.ok())
    return FindJob(*access.nodes, identity::Survey(*access.nodes, access.addresses));
  std::vector<identity::Surveyed> surveyed;
  for (const auto& [id, group] : cluster->groups)
    std::ranges::copy(group.nodes, std::back_inserter(surveyed));
  return FindJob(*access.nodes, surveyed);
}

// Removes the job from the nodes of one part, and prints the state in which that leaves the shard.
// Returns kUnknownOutcome if the part may still be carried out.
Status CancelPart(identity::Nodes& nodes, const identity::Job& job, const identity::JobPart& part) {
  // The other nodes follow their runner, so only its reply matters.
  const Result<bool> has_record =
      nodes.AskEach(part.nodes, identity::kCancelJob, job.parts.front().generation()).front();
  bool begun = false;
  bool fenced = false;
  for (const identity::Surveyed& node : identity::Survey(nodes, part.nodes)) {
    begun = begun || (node.view && identity::HasBegun(part, *node.view));
    fenced = fenced || (node.view && node.view->fenced());
  }
  const ShardId id = part.fence.successor.shard;
  const std::string label =
      job.parts.size() > 1 || id != shards::kFirstShard ? ShardName(id) : "the cluster";
  const std::string state = begun ? "has already begun its new generation; kiwi-ctl replace brings "
                                    "back a node that missed it"
                            : fenced
                                ? "keeps its data, but is fenced until you run kiwi-ctl recover"
                                : "is unchanged";
  Print(label + " " + state + "\n",
        Listed("cancelled", {{"shard", id}, {"begun", begun}, {"fenced", fenced}}));
  if (begun || (has_record.ok() && !*has_record)) return {};
  const std::string why = has_record.ok() ? "has already ordered the new generation"
                                          : fmt::format("has not confirmed the cancellation ({})",
                                                        has_record.status().message());
  return {StatusCode::kUnknownOutcome,
          fmt::format("{} {}, so a node that returns may still continue {}; check kiwi-ctl status "
                      "when it is back",
                      part.nodes.front().ToString(), why, job.title)};
}

Status CancelRecovery(const RaftAccess& access, bool yes) {
  const auto cluster =
      recovery::SurveyCluster(*access.nodes, access.addresses, {}, shards::kNoShard);
  const std::optional<identity::Job> job = FindStoredJob(access, cluster);
  if (!job) {
    if (cluster.ok()) PrintLine("no node that answers has a recovery to cancel");
    return cluster.status();
  }
  KIWI_RETURN_IF_ERROR(Confirm(
      "This will cancel " + job->title + ", but undo none of the steps that it has taken.", yes));
  // The first part goes first, because its runner would store the job on the others again.
  Status outcome;
  for (const identity::JobPart& part : job->parts) {
    Status cancelled = CancelPart(*access.nodes, *job, part);
    if (outcome.ok()) outcome = std::move(cancelled);
  }
  return outcome;
}

// The result of looking for a stored job.
struct Resumed {
  bool done = false;       // The job was the one that the flags ask for, and it has ended.
  std::string unfinished;  // The title of a job that makes no progress, or empty.
};

// Watches the job that an earlier command has left on the nodes, if there is one. Refuses a plain
// recovery in place of an unfinished restore, because it would bring the old data back.
Result<Resumed> Resume(const RaftAccess& access, const RecoverOptions& options,
                       int64_t timeout_ms) {
  identity::Nodes& nodes = *access.nodes;
  const auto cluster = recovery::SurveyCluster(nodes, access.addresses, {}, options.shard);
  const std::optional<identity::Job> job = FindStoredJob(access, cluster);
  if (!job) return Resumed();
  PrintLine("found " + job->title + " on the nodes");
  const bool repeats =
      job->title == TitleOf(options) && options.password_file.empty() && !options.waive;
  const bool revives = options.from.empty() && !options.empty && options.from_node == 0;
  // A silent node may only be loading its data, and a second restore would discard the writes since
  // the first. Any other command need not wait for that node.
  const bool awaits_silent = repeats && !revives && options.lost.empty();
  std::string last;
  const auto on_obstacle = [&](const Obstacle& obstacle) {
    last = obstacle.text;
    const bool stuck =
        obstacle.blocked || (obstacle.silent && !awaits_silent && HasBegunEverywhere(nodes, *job));
    return stuck ? Status(StatusCode::kAborted, last) : Status();
  };
  if (WatchJob(nodes, *job, {.timeout_ms = timeout_ms, .on_obstacle = on_obstacle}).ok()) {
    PrintRecovered(*job, job->parts.size() > 1 || (cluster.ok() && cluster->sharded()));
    return Resumed{.done = repeats};
  }
  if (HasBegunEverywhere(nodes, *job)) return Resumed();
  const auto keeps_keys = [](const identity::JobPart& part) {
    return part.request.source == Source::kSurvivors;
  };
  if (!revives || options.waive || std::ranges::all_of(job->parts, keeps_keys))
    return Resumed{.unfinished = job->title};
  return RefuseRecovery(fmt::format(
      "{} is unfinished: {}. Remove that obstacle, or repeat the command that began it. To "
      "abandon it and keep the present keys, run kiwi-ctl recover --cancel first",
      job->title, last));
}

}  // namespace

Status Recover(RaftAccessOptions access_options, const RecoverOptions& options) {
  Report({{"recovered", Json::array()}});
  const bool plain = options.from.empty() && options.from_node == 0 && !options.empty &&
                     options.password_file.empty() && !options.waive && !options.cancel;
  if (plain && access_options.addresses.empty())
    KIWI_RETURN_IF_ERROR(CheckNotStuck(access_options.cluster));
  std::string password;
  if (!options.password_file.empty()) {
    KIWI_ASSIGN_OR_RETURN(password, FindPassword("", options.password_file));
  }
  KIWI_ASSIGN_OR_RETURN(RaftAccess access, OpenRaftAccess(access_options));
  if (options.cancel) return CancelRecovery(access, options.yes);
  KIWI_ASSIGN_OR_RETURN(Resumed resumed,
                        Resume(access, options, access_options.cluster.timeout_ms));
  if (resumed.done) return {};
  // Check whether the recovery is already done before reading the backups, so that a repeated job
  // succeeds even after its backup has been deleted.
  if (options.generation != 0) {
    const auto cluster =
        recovery::SurveyCluster(*access.nodes, access.addresses, {}, options.shard);
    const auto is_fine = [&options](const auto& group) {
      return (options.shard != 0 && group.first != options.shard) || group.second.Serves();
    };
    if (cluster.ok() && HasEnded(*cluster, options) &&
        std::ranges::all_of(cluster->groups, is_fine)) {
      PrintLine(fmt::format("nothing to recover: generation {} has ended", options.generation));
      return {};
    }
  }
  KIWI_ASSIGN_OR_RETURN(Sources sources, Sources::Read(options));
  Recovery recovery(&access_options, &options, std::move(access), std::move(sources),
                    std::move(password), std::move(resumed.unfinished));
  Status status = recovery.Run();
  // A lost reply to a call that changes nothing leaves nothing in doubt.
  if (status.code() != StatusCode::kUnknownOutcome || recovery.begun()) return status;
  return {StatusCode::kNetwork, std::string(status.message())};
}

// --- the command line ---

namespace {

Preview PreviewSkipPoison(const Value& status, const Words& args) {
  return {.loss = fmt::format("This will skip the record {} on all nodes of {}.\n"
                              "If a node has finished it, an acknowledged write may be undone.\n"
                              "To retry the record instead, restart the nodes; see "
                              "docs/guides/recover.md#poison-records.",
                              args.front(), NameShard(status))};
}

constexpr Forwarder kSkipPoison = {"", "", "RAFT.SKIP_POISON", Recipient::kLeader, "",
                                   1,  1,  PreviewSkipPoison};

struct RecoverFlags : RecoverOptions {
  std::string poison_position;
  storage::KeySource key_source;
};

std::vector<Flag> FlagsForRecover(RecoverFlags* v) {
  return {
      Option("--shard", &v->shard, "N", "Recover only this shard"),
      Option("--lost", &v->lost, "N",
             "Continue although this shard is unreachable; may be repeated")
          .Repeatable(),
      Option("--from", &v->from, "PATH", "Roll back to this backup or archive; may be repeated")
          .Repeatable(),
      Option("--until-index", &v->until_index, "INDEX[:RECORD]", "Stop before this command")
          .Needs({"--from"}),
      Option("--until-time", &v->until_time, "TIME", "Stop before a time like 2026-03-01T12:00:00Z")
          .Needs({"--from"}),
      Switch("--keep-ttl", &v->keep_ttl, "Give keys the TTL that remained at the restore point")
          .Needs({"--from"}),
      Option("--from-node", &v->from_node, "ID", "Recover from the data of this member")
          .Excludes({"--from"}),
      Switch("--empty", &v->empty, "Recover with an empty keyspace")
          .Excludes({"--from", "--from-node"}),
      Option("--set-password-file", &v->password_file, "FILE",
             "Give the default user this password, and delete all other users"),
      Option("--generation", &v->generation, "N",
             "Refuse to recover a generation later than this one")
          .Range(1, 10'000),
      Switch("--waive", &v->waive, "Let a shard serve without its witness")
          .Excludes({"--from", "--from-node", "--empty", "--set-password-file"}),
      Option("--plan", &v->plan, "HASH", "Run the plan only if it has this hash; overrides --yes"),
      Option("--skip-poison", &v->poison_position, "INDEX:RECORD",
             "Skip the record at which the cluster is stuck, even if it was acknowledged")
          .Excludes({"--from", "--from-node", "--empty", "--set-password-file", "--waive",
                     "--shard", "--lost", "--generation", "--plan", "address"}),
      Switch("--cancel", &v->cancel, "Cancel the recovery that the nodes have stored")
          .Excludes({"--from", "--from-node", "--empty", "--set-password-file", "--waive",
                     "--shard", "--lost", "--generation", "--plan", "--skip-poison"}),
      KeyFileFlag(&v->key_source),
      KeyCommandFlag(&v->key_source),
  };
}

}  // namespace

Subcommand RecoverSubcommand() {
  const auto v = std::make_shared<RecoverFlags>();
  Subcommand command =
      OnRaftPorts("recover", "Recover from quorum or data loss, or roll back to a backup",
                  [v](const RaftAccessOptions& access, const Globals& globals) {
                    return WithKeys(v->key_source, [&](const MasterKeys& keys) {
                      if (!v->poison_position.empty())
                        return ExitCode(Forward(globals.cluster, kSkipPoison, {v->poison_position},
                                                globals.yes));
                      v->yes = globals.yes && v->plan.empty();
                      v->keys = keys;
                      VolunteerForOomKiller();
                      return RunOffline([&] { return Recover(access, *v); });
                    });
                  });
  command.Add(FlagsForRecover(v.get()));
  // --skip-poison connects only to a client port.
  command.prepare_tls = [v](const TlsFlags&) -> Result<bool> { return v->poison_position.empty(); };
  return command;
}

}  // namespace kiwi::ctl

// A recovery ends one generation of a shard, that is, one Raft group with its log, and starts the
// next (raft/identity/recovery.h). It has four phases: survey the nodes, plan each shard, get the
// operator's consent, and carry out the plans. The last phase first tries every step that can fail
// while the old generation still serves. Only then does it fence the old disks, which stops them
// from acknowledging writes.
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

#include "backup/location.h"
#include "backup/restore.h"
#include "base/hash.h"
#include "base/random.h"
#include "cluster/shards/core/state.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/acl/users.h"
#include "commands/core/feature_level.h"
#include "commands/keys/dump.h"
#include "commands/scripting/lua/interpreter.h"
#include "commands/shared_state.h"
#include "ctl/backup.h"
#include "ctl/offline/stored_data.h"
#include "ctl/output.h"
#include "ctl/recovery/addresses.h"
#include "ctl/recovery/survey.h"
#include "ctl/status.h"
#include "keyspace/rdb/values/encoder.h"
#include "raft/core/confchange.h"
#include "raft/identity/admission.h"
#include "raft/identity/recovery.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- the data of the new generation ---

namespace {

// Where a recovered shard gets the keys of each of its slots from.
struct SlotSources {
  // The slots taken from each file, in the order of Sources::files.
  std::vector<shards::SlotSet> of_file;
  shards::SlotSet kept;   // From the surviving node with the newest data.
  shards::SlotSet later;  // From the end of the shard's archive.
  shards::SlotSet emptied;
};

// The backups and archives of a recovery. Keeps the data of at most two files in memory. Not
// thread-safe.
class Sources {
 public:
  // Reads and verifies all backups and archives that `options` names. `options` must outlive the
  // result.
  static Result<Sources> Read(const RecoverOptions& options);

  // All files come from the same cluster, and each from a different shard.
  const std::vector<SourceFile>& files() const { return files_; }
  // Returns true if the backups come from a different cluster than the one that `group` belongs to.
  bool IsForeign(const raft::Membership& group) const;

  Result<SlotSources> Assign(const raft::Membership& group, const shards::SlotSet& owned,
                             const Survivor& survivor);
  // Builds one backup file with the shard's new data, uploads it to the donor (the first initial
  // member), and stores the file's name in plan->record. Requires a source file or a surviving
  // node.
  Status Stage(identity::Nodes& nodes, const SlotSources& slots, const Survivor& survivor,
               identity::RecoveryPlan* plan);

 private:
  explicit Sources(const RecoverOptions* options) : options_(options) {}
  Result<SourceFile> ReadFile(const std::string& origin, const backup::Target& until);
  Result<backup::Image> Load(const std::string& path, bool keep_ttl) const;
  Result<backup::Image> Assemble(const raft::Membership& group, const SlotSources& slots,
                                 const std::string& survivor_file) const;

  const RecoverOptions* options_;
  std::unique_ptr<ScratchDir> scratch_;
  std::vector<SourceFile> files_;
  // Each shard's archive, replayed to its end. Filled on demand.
  std::map<shards::ShardId, SourceFile> ends_;
  int saved_ = 0;  // A counter for naming the files in scratch_.
};

using backup::Image;
using shards::SlotSet;

// Saves the node's applied state as a backup.
Status Download(identity::Nodes& nodes, const Address& node, const std::string& path) {
  KIWI_RETURN_IF_ERROR(nodes.Call(node, identity::StageOwn{}).status());
  storage::NewFile file(path, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  for (uint64_t offset = 0;;) {
    KIWI_ASSIGN_OR_RETURN(const std::string piece, nodes.Call(node, identity::ReadStaged{offset}));
    if (piece.empty()) return file.Commit();
    KIWI_RETURN_IF_ERROR(file.Append(piece));
    offset += piece.size();
  }
}

// Uploads the file at `path` to the node, and returns the name under which the node has stored it.
Result<std::string> Upload(identity::Nodes& nodes, const Address& node, const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(storage::ParentPath(path), nullptr));
  KIWI_ASSIGN_OR_RETURN(const auto file, files->Open(storage::FileName(path)));
  for (uint64_t offset = 0;;) {
    std::string piece(identity::kStagedPieceBytes, '\0');
    KIWI_ASSIGN_OR_RETURN(const size_t size, file->Read(offset, piece.size(), piece.data()));
    piece.resize(size);
    Result<std::string> name = nodes.Call(node, identity::WriteStaged{offset, std::move(piece)});
    if (size == 0 || !name.ok()) return name;
    offset += size;
  }
}

Status CopySlots(const keyspace::Db& source, const SlotSet& slots, keyspace::Db target) {
  bool decodes = true;
  slots.ForEach([&](uint16_t slot) {
    source.ForEachInSlot(slot, [&](const keyspace::Object& object) {
      rdb::DecodedValue value;
      decodes = decodes && rdb::DecodeValue(rdb::EncodeValue(object, source.access()), &value);
      const int64_t at_ms =
          object.has_expiry()
              ? target.access().FromUnixMs(source.access().ToUnixMs(object.expire_at_ms()))
              : keyspace::kNoExpiry;
      if (decodes) commands::RestoreValue(target, object.key(), value, at_ms, {});
      return decodes;
    });
  });
  return decodes ? Status() : Status(StatusCode::kCorruption, "a key cannot be copied");
}

Result<Sources> Sources::Read(const RecoverOptions& options) {
  KIWI_ASSIGN_OR_RETURN(const backup::Target until,
                        backup::ParseTarget(options.until_index, options.until_time));
  if (until.position && options.from.size() > 1)
    return Status(StatusCode::kInvalidArgument,
                  "give --until-time, or restore one archive at a time");
  std::vector<std::string> origins;
  for (const std::string& from : options.from) {
    KIWI_RETURN_IF_ERROR(lua::ReserveApplyInterpreter());
    KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, backup::ListFolder(from));
    if (!IsBackupFolder(from)) {
      origins.push_back(from);
      continue;
    }
    KIWI_RETURN_IF_ERROR(CheckBackupFolder(from, options.keys));
    for (const std::string& name : names) {
      if (name.starts_with("shard-")) origins.push_back(from + "/" + name);
    }
  }
  Sources sources(&options);
  if (options.empty || !origins.empty()) {
    KIWI_ASSIGN_OR_RETURN(sources.scratch_, ScratchDir::Create());
  }
  size_t early = 0;
  for (const std::string& origin : origins) {
    // The archive of an idle shard may end before the --until target, and is then replayed to its
    // end. If all archives end early, the target is wrong.
    Result<SourceFile> read = sources.ReadFile(origin, until);
    const bool ends_early =
        read.status().code() == StatusCode::kUnavailable && ++early < origins.size();
    KIWI_ASSIGN_OR_RETURN(SourceFile file,
                          ends_early ? sources.ReadFile(origin, {}) : std::move(read));
    file.ends_early = ends_early;
    for (const SourceFile& other : sources.files_) {
      if (other.meta.membership.cluster_id == file.meta.membership.cluster_id &&
          other.meta.membership.shard != file.meta.membership.shard) {
        continue;
      }
      return Status(StatusCode::kInvalidArgument,
                    other.origin + " and " + origin + " are not two shards of one cluster");
    }
    sources.files_.push_back(std::move(file));
  }
  return sources;
}

Result<SourceFile> Sources::ReadFile(const std::string& origin, const backup::Target& until) {
  KIWI_ASSIGN_OR_RETURN(Image image,
                        Image::Load({.path = origin, .until = until}, options_->keys,
                                    commands::SupportedFeatureLevel(), &SystemClock()));
  SourceFile file = {.origin = origin,
                     .path = origin,
                     .name = image.name(),
                     .unix_ms = image.unix_ms(),
                     .meta = image.host().meta,
                     .state = commands::LoadShardState(image.keyspace().records())};
  for (int db = 1; db < image.keyspace().databases(); ++db)
    file.has_other_databases |= image.db(db).size() != 0;
  KIWI_ASSIGN_OR_RETURN(const backup::Kind kind, backup::KindOf(origin));
  if (kind != backup::Kind::kFolder) return file;
  file.path = fmt::format("{}/replayed-{}", scratch_->path(), ++saved_);
  KIWI_RETURN_IF_ERROR(image.Save(file.path, options_->keys));
  return file;
}

Result<Image> Sources::Load(const std::string& path, bool keep_ttl) const {
  return Image::Load({.path = path, .keep_ttl = keep_ttl}, options_->keys,
                     commands::SupportedFeatureLevel(), &SystemClock());
}

bool Sources::IsForeign(const raft::Membership& group) const {
  return !files_.empty() && files_.front().meta.membership.cluster_id != group.cluster_id;
}

Result<SlotSources> Sources::Assign(const raft::Membership& group, const SlotSet& owned,
                                    const Survivor& survivor) {
  // Take each slot from the file that owns it at the highest epoch. A file in which the slot was
  // still migrating in ranks lowest. The "shard ids" in `copies` are 1-based indexes into files_.
  shards::SlotMap copies;
  for (shards::ShardId at = 1; at <= files_.size(); ++at) {
    const shards::ShardState& state = files_[at - 1].state;
    copies.Assign(SlotsHeld(state), at, 1);
    for (const shards::SlotMap::Run& run : state.directory.slots.runs())
      copies.Assign(SlotSet(run.range) & state.owned, at, run.epoch + 2);
  }
  SlotSources slots = {.emptied = owned};
  const auto take = [&slots](const SlotSet& held) {
    SlotSet taken = slots.emptied & held;
    slots.emptied = slots.emptied - taken;
    return taken;
  };
  for (shards::ShardId at = 1; at <= files_.size(); ++at)
    slots.of_file.push_back(take(copies.SlotsOf(at)));
  if (!options_->empty) slots.kept = take(survivor.slots);
  for (const SourceFile& file : files_) {
    if (slots.emptied.empty() || file.path == file.origin ||
        !identity::SameShard(file.meta.membership, group)) {
      continue;
    }
    if (!ends_.contains(group.shard)) {
      KIWI_ASSIGN_OR_RETURN(ends_[group.shard], ReadFile(file.origin, {}));
    }
    slots.later = take(SlotsHeld(ends_[group.shard].state));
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
  KIWI_ASSIGN_OR_RETURN(Image image, Load(first.path, first.keep_ttl));
  if (IsForeign(group)) image.ForgetShard();
  // Remove the old shard state. A command in the bootstrap record sets the new one.
  image.keyspace().records().Remove(commands::kShardRecord);
  image.DropSlots([&first](uint16_t slot) { return !first.slots.Contains(slot); });
  for (const Part& part : std::span(parts).subspan(1)) {
    if (part.slots.empty()) continue;
    KIWI_ASSIGN_OR_RETURN(Image other, Load(part.path, part.keep_ttl));
    for (int db = 0; db < other.keyspace().databases(); ++db) {
      // Skip empty databases, except database 0, whose size() does not count the keys in slots that
      // are migrating in.
      if (db > 0 && other.db(db).size() == 0) continue;
      if (db >= image.keyspace().databases())
        return Status(StatusCode::kInvalidArgument,
                      part.path + " has more databases than " + first.path);
      KIWI_RETURN_IF_ERROR(
          CopySlots(other.db(db), part.slots, image.db(db)).WithContext(part.path));
    }
  }
  return image;
}

Status Sources::Stage(identity::Nodes& nodes, const SlotSources& slots, const Survivor& survivor,
                      identity::RecoveryPlan* plan) {
  const raft::Membership& group = plan->record.membership;
  const std::string fetched = scratch_->path() + "/survivor";
  if (files_.empty() || !slots.kept.empty()) {
    const Address& node = survivor.node->address;
    KIWI_RETURN_IF_ERROR(
        Download(nodes, node, fetched).WithContext("cannot read the data of " + node.ToString()));
  }
  KIWI_ASSIGN_OR_RETURN(Image image, Assemble(group, slots, fetched));
  const std::string built = scratch_->path() + "/built";
  KIWI_RETURN_IF_ERROR(image.Save(built, options_->keys));
  const Address& donor = plan->initial_members.front().address;
  const Result<std::string> name = Upload(nodes, donor, built);
  if (name.ok()) plan->record.staged = *name;
  return name.status().WithContext(donor.ToString() + " did not accept the data");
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

bool Serves(const Group& group) {
  return identity::CanContinue(group.nodes, group.known) &&
         group.CheckedIn().state != identity::State::kNeedsRecovery;
}

std::string NameNode(const raft::Member& member) {
  const std::string id =
      member.id == raft::kNoNode ? "the node" : fmt::format("node {}", member.id);
  return member.raft_port == 0 ? id : id + " at " + identity::AddressOf(member).ToString();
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
      "build. A node that was killed retries by itself. See docs/guides/poison.md.\n"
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

// The recovery of one shard.
struct Job {
  identity::RecoveryRequest request;
  RecoveryPlan plan;
  std::optional<shards::GenerationStart> start;  // Only with shards.
  shards::SlotSet owned;
  SlotSources slots;
  shards::SlotSet arriving;  // Slots that were migrating in, and whose incoming copies are dropped.
  // Slots that the shard owns according to its surviving data, but not in the new generation.
  shards::SlotSet ceded;

  const raft::Membership& group() const { return plan.record.membership; }
};

class Recovery {
 public:
  // The objects passed by pointer must outlive this object.
  Recovery(RaftAccessOptions* access_options, const RecoverOptions* options, RaftAccess access,
           Sources sources, std::string password)
      : access_options_(*access_options),
        options_(*options),
        access_(std::move(access)),
        nodes_(*access_.nodes),
        sources_(std::move(sources)),
        password_(std::move(password)),
        lost_(options->lost) {}

  Status Run() {
    const Status surveyed = RetryWhileBusy(kPatienceMs, [this]() -> Status {
      KIWI_RETURN_IF_ERROR(Survey());
      const auto serves = [](const auto& group) { return Serves(group.second); };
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
    lost_.insert(lost_.end(), shards.begin(), shards.end());
    std::vector<Job> jobs(shards.size());
    for (size_t i = 0; i < jobs.size(); ++i) {
      KIWI_RETURN_IF_ERROR(
          Plan(cluster_.groups.at(shards[i]), &jobs[i]).WithContext(Label(shards[i])));
      Describe(jobs[i]);
    }
    for (const Job& job : jobs) planned_ = planned_ | job.owned;
    if (replaces_keys()) facts_ += planned_.ToString();
    DescribeLeftSlots(shards);
    KIWI_RETURN_IF_ERROR(AskConsent());
    return CarryOut(jobs);
  }

 private:
  int64_t timeout_ms() const { return access_options_.cluster.timeout_ms; }
  bool replaces_keys() const { return options_.empty || !options_.from.empty(); }
  // Returns true if --from names a backup folder, which covers all slots, even those of shards that
  // were added later.
  bool restores_all() const { return std::ranges::any_of(options_.from, IsBackupFolder); }
  std::string Label(ShardId id) const {
    return cluster_.groups.size() == 1 && id == shards::kFirstShard ? "the cluster" : ShardName(id);
  }

  Status Survey() {
    const std::vector<SourceFile>& files = sources_.files();
    const ShardId of_file = files.size() == 1 ? files.front().meta.membership.shard : 0;
    KIWI_ASSIGN_OR_RETURN(cluster_, SurveyCluster(nodes_, access_.addresses, files,
                                                  options_.shard != 0 ? options_.shard : of_file));
    return {};
  }

  // --- the plan ---

  bool IsWanted(ShardId id, const Group& group) const {
    if (options_.shard != 0 && options_.shard != id) return false;
    if (options_.waive) return group.CheckedIn().state == identity::State::kWaiting;
    if (options_.shard == 0 && std::ranges::count(options_.lost, id) != 0) return false;
    // When setting a new password, restart all shards so that any intruder is disconnected.
    if (!password_.empty()) return true;
    if (options_.from.empty()) return options_.empty || options_.from_node != 0 || !Serves(group);
    return options_.shard != 0 || sources_.IsForeign(group.known) || restores_all() ||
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
      const bool done = Serves(group) || (number <= options_.generation && !AwaitsItsTurn(group));
      if (!IsWanted(id, group) || (HasEnded(cluster_, options_) && done)) continue;
      const bool too_early = number < options_.generation && !several && HasAnyData(group);
      if (too_early || (options_.generation != 0 && number > options_.generation)) {
        return RefuseRecovery(
            fmt::format("{} is in generation {}, not {}", Label(id), number, options_.generation));
      }
      if (Serves(group) && !NamesCluster(group)) {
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
           (!sources_.files().empty() && !sources_.IsForeign(group.known));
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

  Status Plan(const Group& group, Job* job) {
    const bool from_file = !options_.from.empty() || (options_.empty && HasAnyData(group));
    job->request = {.group = group.known,
                    .source = from_file        ? Source::kFile
                              : options_.empty ? Source::kNothing
                                               : Source::kSurvivors,
                    .donor = options_.from_node,
                    .time_s = static_cast<uint32_t>(SystemClock().WallMs() / 1000)};
    // Trust --generation if it is later than any generation found by the survey. After all disks
    // are lost, only the operator may know the latest one.
    if (const uint64_t known = GenerationNumber(group.Generation()); known < options_.generation) {
      job->request.group.generation =
          group.Generation() + ((options_.generation - known) << identity::kGenerationRandomBits);
    }
    KIWI_ASSIGN_OR_RETURN(job->plan,
                          identity::PlanRecovery(job->request, group.nodes, kDrawEntropy));
    if (options_.generation != 0 && options_.yes)
      KIWI_RETURN_IF_ERROR(CheckNotRunBefore(group, job->plan));
    std::map<uint64_t, std::string> disks;
    for (const identity::Surveyed& initial_member : job->plan.initial_members) {
      const std::string at = initial_member.address.ToString();
      if (const auto [other, is_new] = disks.emplace(initial_member.view->self.disk_id, at);
          !is_new && initial_member.view->last_index != 0) {
        return RefuseRecovery(at + " and " + other->second + " have copies of one disk: stop one");
      }
      KIWI_RETURN_IF_ERROR(CheckInitialMember(*initial_member.view, job->group()).WithContext(at));
    }
    return PlanSlots(job->plan, shards::SlotSet::All(), job);
  }

  Status CheckInitialMember(const identity::NodeView& node, const raft::Membership& group) const {
    const bool sharded = group.shard != shards::kFirstShard || cluster_.groups.size() > 1;
    for (const SourceFile& file : sources_.files()) {
      KIWI_RETURN_IF_ERROR(
          raft::CheckFeatureLevel(file.meta.membership.FeatureLevel(), node.self.feature_level));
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

  // Decides where the keys of each of the job's slots come from. Slots outside `replaceable` keep
  // their present keys.
  Status PlanSlots(const RecoveryPlan& plan, const shards::SlotSet& replaceable, Job* job) {
    const raft::Membership& group = plan.record.membership;
    const bool own_log = job->request.source == Source::kSurvivors;
    const Survivor survivor = FindSurvivor(
        std::span(plan.initial_members).first(own_log ? 1 : plan.initial_members.size()));
    KIWI_ASSIGN_OR_RETURN(job->start, PlanShardStart(nodes_, cluster_, group, lost_));
    job->owned =
        job->start ? job->start->directory.slots.SlotsOf(group.shard) : shards::SlotSet::All();
    const shards::SlotSet retained = (job->owned - replaceable) & survivor.slots;
    KIWI_ASSIGN_OR_RETURN(job->slots, sources_.Assign(group, job->owned - retained, survivor));
    job->slots.kept = job->slots.kept | retained;
    if (replaces_keys()) job->arriving = survivor.arriving - job->owned;
    job->ceded = survivor.slots - survivor.arriving - job->owned;
    if (own_log && !job->start) job->slots.emptied = {};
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

  void Describe(const Job& job) {
    const raft::Membership& group = job.group();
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
    DescribeKeys(job);
    if (job.start && group.shard == shards::kFirstShard && !options_.from.empty() &&
        !HasAnyData(old))
      ShowLine("loses",
               "the keys of any shard that was added after the backup and does not answer");
    const uint64_t kept = job.plan.initial_members.front().view->membership.generation;
    if (!replaces_keys() && kept < old.Generation())
      AddLine("loses", fmt::format("all writes after generation {}", GenerationNumber(kept)));
    if (MayHaveContinued(old, job.plan))
      AddLine("loses",
              "all writes of an earlier recovery, if the nodes that do not answer have continued "
              "to serve");
    DescribeUsers(job);
    for (const identity::Reservation& reservation : job.plan.record.reservations)
      ShowLine("uses", NameNode(*group.Find(reservation.node)));
    for (const raft::Member& member : job.plan.absent)
      AddLine("stop",
              NameNode(member) +
                  ", which does not answer; it may keep serving until it contacts the other nodes");
    for (const ShardId id : options_.lost)
      AddLine("stop",
              ShardName(id) + "; migrations and changes of users that only it knows of are lost");
  }

  void DescribeKeys(const Job& job) {
    const auto in = [&job](const shards::SlotSet& slots) {
      return slots == job.owned ? "" : " in the slots " + slots.ToString();
    };
    if (!replaces_keys()) {
      const identity::NodeView& donor = *job.plan.initial_members.front().view;
      const bool damaged = donor.disk != identity::Disk::kIntact;
      AddLine("keeps",
              fmt::format("the data of {}, up to entry {}", NameNode(donor.self), donor.last_index),
              damaged ? std::to_string(donor.applied_index) : std::to_string(options_.from_node));
      const std::string ids = fmt::to_string(fmt::join(job.plan.lost_with, " and node "));
      if (donor.distrusted)
        AddLine("note", "this data has diverged; it is the only copy until RAFT.DIVERGENCE ACCEPT");
      if (damaged) AddLine("loses", "all later writes, because its log is damaged");
      if (!damaged && !ids.empty())
        AddLine("loses", "writes that only node " + ids + " have stored");
      // ShowLine keeps these lines out of the plan's hash, so that --plan still matches after an
      // interrupted run.
      if (job.plan.ended > donor.membership.generation) {
        ShowLine("loses", fmt::format("all writes of generation {}, if it has begun on other nodes",
                                      GenerationNumber(job.plan.ended)));
      }
      if (cluster_.groups.at(job.group().shard).CheckedIn().state ==
          identity::State::kNeedsRecovery)
        DescribeMissingWrites(job);
    }
    for (size_t i = 0; i < sources_.files().size(); ++i) {
      const SourceFile& file = sources_.files()[i];
      if (job.slots.of_file[i].empty()) continue;
      AddLine(
          "takes",
          fmt::format("{} as of {} (entry {} of generation {}){}", file.origin,
                      backup::FormatUtc(file.unix_ms), file.meta.index,
                      GenerationNumber(file.meta.membership.generation), in(job.slots.of_file[i])),
          "");
      if (file.ends_early)
        AddLine("note",
                file.origin + " ends there: its shard was idle, or its archiver is lagging");
    }
    for (const SourceFile& file : sources_.files()) facts_ += file.name;
    if (!options_.from.empty() && job.slots.kept != job.owned)
      AddLine("loses", "all later writes", options_.keep_ttl ? "keep-ttl" : "");
    if (sources_.IsForeign(job.group())) {
      AddLine("note", fmt::format("the backup comes from another cluster, {}",
                                  sources_.files().front().meta.membership.cluster_id));
    }
    if (replaces_keys() && !job.slots.kept.empty()) {
      const identity::NodeView& survivor = *FindSurvivor(job.plan.initial_members).node->view;
      const Group& old = cluster_.groups.at(job.group().shard);
      AddLine(
          "keeps",
          "the keys of " + NameNode(survivor.self) + in(job.slots.kept) + ", which no backup has",
          "");
      if (Serves(old) && survivor.disk == identity::Disk::kIntact) {
        AddLine("loses", "writes to those keys only if that node is stuck at a record");
      } else {
        AddLine("loses",
                fmt::format("all writes to those keys after entry {}", survivor.last_index),
                "kept keys");
      }
    }
    if (!job.slots.later.empty()) AddLine("takes", "the end of the archive" + in(job.slots.later));
    if (!job.slots.emptied.empty()) AddLine("loses", "all keys" + in(job.slots.emptied));
    if (!job.ceded.empty())
      AddLine("loses", "its own keys in the slots " + job.ceded.ToString() + ", which others own");
    if (!job.arriving.empty())
      AddLine("loses", "all keys in the slots " + job.arriving.ToString() +
                           ", if their source has handed them over");
  }

  // Prints what will be lost in a shard that lacks acknowledged writes (State::kNeedsRecovery). The
  // usual cause is that its disks are an outdated copy. If the shard has lost slots, the cause may
  // instead be another shard's recovery.
  void DescribeMissingWrites(const Job& job) const {
    if (job.ceded.empty())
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
        left = left | (SlotsHeld(file.state) - planned_);
    }
    if (left.empty()) return;
    AddLine("leaves", "the slots " + left.ToString() +
                          ", which other shards own now; --shard restores them there");
  }

  // Returns the node from which the recovered shard should copy its ACL users. Returns null if the
  // shard's own data have the newest users, or if no node has any.
  const identity::Surveyed* FindSourceOfUsers(const Job& job) const {
    const bool own_log = job.request.source == Source::kSurvivors;
    const identity::NodeView& donor = *job.plan.initial_members.front().view;
    const identity::Surveyed* const holder =
        FindNewestUsers(cluster_, own_log ? donor.self.id : raft::kNoNode);
    if (holder == nullptr) return nullptr;
    const identity::NodeView& view = *holder->view;
    if (own_log && donor.disk == identity::Disk::kIntact && view.self == donor.self) return nullptr;
    // Skip the version comparison below if the backup is from another cluster, or if the cluster
    // has shards. With shards, the command from MakeKeepUsersCommand compares the ACL versions
    // itself.
    if (job.start || sources_.IsForeign(job.group())) return holder;
    // Keep a backup's ACL users if they are newer than the node's. Raft terms are not compared,
    // because a node that starts from an outdated disk still raises its term.
    const auto is_newer = [&view](const SourceFile& file) {
      return std::tie(file.meta.membership.generation, file.meta.index) >
             std::tie(view.membership.generation, view.users_index);
    };
    return std::ranges::any_of(sources_.files(), is_newer) ? nullptr : holder;
  }

  void DescribeUsers(const Job& job) {
    if (!password_.empty()) {
      AddLine("users", "default gets the new password and all rights; all others are deleted");
    } else if (!replaces_keys() || (job.start && job.start->users.version != 0) ||
               FindSourceOfUsers(job) != nullptr) {
      AddLine("users", sources_.IsForeign(job.group()) ? "stay, and those of the backup are added"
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
    // If the shards have moved, they would otherwise serve without ever finding each other.
    IntroduceNodes(nodes_, cluster_);
    for (const identity::Surveyed& node : group.nodes) {
      if (node.view && node.view->leader == node.view->self.id)
        KIWI_RETURN_IF_ERROR(nodes_.Call(node.address, identity::Waive{}).status());
    }
    return AwaitService(group.nodes, id, group.Generation());
  }

  // Tries the steps of a job that can fail, so that missing encryption keys, full disks and edited
  // configurations are found while the old cluster still serves.
  Status Rehearse(const Job& job) {
    RecoveryPlan plan = job.plan;
    const auto check_restart = [&](const identity::Surveyed& node) -> Status {
      identity::NodeView next = *node.view;
      KIWI_ASSIGN_OR_RETURN(next.peers,
                            identity::SurveyRestart(nodes_, node.address, /*needs_keys=*/true));
      return CheckInitialMember(next, job.group()).WithContext(node.address.ToString());
    };
    for (const identity::Surveyed& node : plan.initial_members)
      KIWI_RETURN_IF_ERROR(check_restart(node));
    KIWI_RETURN_IF_ERROR(Prepare(job, plan));
    // Check the donor again, because the staged file may have filled its disk.
    return check_restart(plan.initial_members.front());
  }

  Status CarryOut(std::vector<Job>& jobs) {
    for (const Job& job : jobs)
      KIWI_RETURN_IF_ERROR(Rehearse(job).WithContext("nothing was changed"));
    // Before recovering the first shard, fence the disks of all the others, so that none of them
    // can migrate a slot to a shard that is already recovered.
    for (const Job& job : std::span(jobs).subspan(1)) {
      for (const identity::Surveyed& node : job.plan.initial_members)
        KIWI_RETURN_IF_ERROR(
            nodes_.Call(node.address, identity::Fence{job.group(), job.plan.ended}).status());
    }
    for (Job& job : jobs) {
      const auto prepare = [&](RecoveryPlan& plan) {
        Job now = job;
        now.plan = plan;
        // ReadUsers is called for its side effect: the surviving node applies its whole log, so
        // that the survey below sees the latest ACL and slot changes.
        const identity::Surveyed* const survivor = FindSurvivor(plan.initial_members).node;
        if (survivor != nullptr && job.request.source == Source::kFile)
          KIWI_RETURN_IF_ERROR(nodes_.Call(survivor->address, identity::ReadUsers{}).status());
        KIWI_RETURN_IF_ERROR(Survey());
        // Plan the slots again, because the balancer may have moved some before the disks were
        // fenced. Slots that have come from other shards keep their keys.
        KIWI_RETURN_IF_ERROR(PlanSlots(plan, planned_, &now));
        if ((job.slots.emptied | job.arriving).Contains(now.slots.emptied | now.arriving))
          return Prepare(now, plan);
        return Status(StatusCode::kBusy, "slots have moved since the plan was made");
      };
      Result<RecoveryPlan> done =
          identity::Recover(nodes_, job.request, job.plan, kDrawEntropy, prepare);
      KIWI_RETURN_IF_ERROR(done.status().WithContext("the recovery did not finish; run it again"));
      job.plan = *std::move(done);
      if (client::ConnectOptions& login = access_options_.cluster.connect; !password_.empty()) {
        login.user.clear();
        login.password = password_;
      }
      // Wait until this shard has its data and a leader, because later shards need its ACL users
      // and shard directory. Do not wait for it to serve until after the loop, because it cannot
      // serve until its witness shard has confirmed it (cluster/shards/core/check_in.h).
      KIWI_RETURN_IF_ERROR(AwaitService(job.plan.initial_members, shards::kNoShard,
                                        job.group().generation, &job.plan.record));
    }
    for (const Job& job : jobs)
      KIWI_RETURN_IF_ERROR(
          AwaitService(job.plan.initial_members, job.group().shard, job.group().generation));
    return {};
  }

  // Completes plan.record, the bootstrap record, with the commands that set the ACL users and the
  // shard state. If the data come from a file, also builds and uploads that file.
  Status Prepare(const Job& job, RecoveryPlan& plan) {
    const bool first = job.group().shard == shards::kFirstShard;
    std::vector<std::vector<std::string>>& logged = plan.record.commands;
    const bool foreign = sources_.IsForeign(job.group());
    logged.clear();
    // Carry over the newest shared state (ACL users, functions and settings), except when shard 1
    // restores a backup of another cluster. In that case the backup's functions are kept, and its
    // users are added to the existing ones.
    if (job.start && job.start->users.version != 0 && !(first && foreign))
      logged.push_back(
          commands::MakeSharedCopyCommand(job.start->users.version, job.start->users.state));
    if (const identity::Surveyed* const holder = FindSourceOfUsers(job);
        holder != nullptr && password_.empty()) {
      Result<std::string> users = nodes_.Call(holder->address, identity::ReadUsers{});
      KIWI_RETURN_IF_ERROR(
          users.status().WithContext("cannot read the users of " + holder->address.ToString()));
      logged.push_back(commands::MakeKeepUsersCommand(*std::move(users), first && foreign));
    }
    if (job.start) logged.push_back(commands::MakeGenerationCommand(*job.start));
    if (first && !password_.empty()) {
      logged.push_back(acl::MakeSetUserCommand(
          acl::kDefaultUser, {}, {"reset", "on", ">" + password_, "~*", "&*", "+@all"}));
      logged.push_back(acl::MakeUsersCommand(acl::kReplaceUsersCommand, {}));
    }
    if (job.request.source != Source::kFile) return {};
    return sources_.Stage(nodes_, job.slots, FindSurvivor(plan.initial_members), &plan);
  }

  // Waits until the nodes have the data and a leader. Unless `id` is kNoShard, also waits until the
  // shard has passed its check-in (cluster/shards/core/check_in.h). If `record` is not null, then
  // once the first initial member has accepted it, it is sent to the others, in case they missed
  // it.
  Status AwaitService(const std::vector<identity::Surveyed>& initial_members, ShardId id,
                      uint64_t generation, const identity::JoinToken* record = nullptr) {
    std::vector<Address> addresses;
    for (const identity::Surveyed& node : initial_members) {
      if (node.view) addresses.push_back(node.address);
    }
    const Status status = RetryWhileBusy(timeout_ms(), [&]() -> Status {
      const Group group = {.nodes = identity::Survey(nodes_, addresses)};
      const auto& donor = group.nodes.front().view;
      if (record != nullptr && donor && identity::HasTaken(*donor, *record) &&
          donor->disk == identity::Disk::kIntact) {
        nodes_.CallEach(std::span(addresses).subspan(1), identity::Adopt{*record});
        record = nullptr;
      }
      for (const identity::Surveyed& node : group.nodes) {
        if (node.view && node.view->membership.generation == generation && IsInService(*node.view))
          continue;
        return {StatusCode::kBusy,
                node.address.ToString() + " has no data or no leader yet " + node.error};
      }
      const identity::Condition check = group.CheckedIn();
      if (id == shards::kNoShard || check.state == identity::State::kServing) return {};
      return {StatusCode::kBusy, check.reason};
    });
    const uint64_t number = GenerationNumber(generation);
    if (status.ok() && id != shards::kNoShard)
      Print(fmt::format("{}: generation {} serves\n", Label(id), number),
            Listed("recovered", {{"shard", id}, {"generation", number}}));
    if (status.ok()) return {};
    return {StatusCode::kUnknownOutcome,
            fmt::format("generation {} has begun, but {}; see kiwi-ctl status", number,
                        status.message())};
  }

  RaftAccessOptions& access_options_;
  const RecoverOptions& options_;
  const RaftAccess access_;
  identity::Nodes& nodes_;
  Sources sources_;
  // The new password of the default user, or empty to leave it unchanged.
  const std::string password_;
  std::vector<ShardId> lost_;  // Shards that are allowed to be unreachable.
  ClusterSurvey cluster_;
  shards::SlotSet planned_;               // The slots that the plan covers.
  ShardId described_ = shards::kNoShard;  // The shard whose plan is being printed.
  std::string facts_;                     // The input of the plan's hash.
};

}  // namespace

Status Recover(RaftAccessOptions access_options, const RecoverOptions& options) {
  Report({{"recovered", Json::array()}});
  const bool plain = options.from.empty() && options.from_node == 0 && !options.empty &&
                     options.password_file.empty() && !options.waive;
  if (plain && access_options.addresses.empty())
    KIWI_RETURN_IF_ERROR(CheckNotStuck(access_options.cluster));
  std::string password;
  if (!options.password_file.empty()) {
    KIWI_ASSIGN_OR_RETURN(password, FindPassword("", options.password_file));
  }
  KIWI_ASSIGN_OR_RETURN(RaftAccess access, OpenRaftAccess(access_options));
  // Check whether the recovery is already done before reading the backups, so that a repeated job
  // succeeds even after its backup has been deleted.
  if (options.generation != 0) {
    const auto cluster = SurveyCluster(*access.nodes, access.addresses, {}, options.shard);
    const auto is_fine = [&options](const auto& group) {
      return (options.shard != 0 && group.first != options.shard) || Serves(group.second);
    };
    if (cluster.ok() && HasEnded(*cluster, options) &&
        std::ranges::all_of(cluster->groups, is_fine)) {
      PrintLine(fmt::format("nothing to recover: generation {} has ended", options.generation));
      return {};
    }
  }
  KIWI_ASSIGN_OR_RETURN(Sources sources, Sources::Read(options));
  return Recovery(&access_options, &options, std::move(access), std::move(sources),
                  std::move(password))
      .Run();
}

}  // namespace kiwi::ctl

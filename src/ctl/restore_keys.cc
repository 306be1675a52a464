// The source is loaded into memory, and then read twice: once to compare its keys with the cluster
// for the plan, and once to send them. The plan binds the second pass. A key that it has found
// missing is sent without REPLACE, so a value that a client writes in between is never lost
// unasked.
#include "ctl/restore_keys.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <span>
#include <string_view>
#include <unordered_set>
#include <utility>

#include "backup/cluster_archive.h"
#include "backup/redis_commands.h"
#include "backup/target.h"
#include "base/display.h"
#include "base/glob.h"
#include "base/hash.h"
#include "commands/core/feature_level.h"
#include "commands/scripting/lua/interpreter.h"
#include "ctl/import/key_state.h"
#include "ctl/import/pipeline.h"
#include "ctl/import/replayer.h"
#include "ctl/import/report.h"
#include "ctl/output.h"
#include "ctl/progress.h"
#include "ctl/queries.h"
#include "ctl/shards/topology.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/state_kinds.h"
#include "keyspace/types/hash_value.h"
#include "net/resp/reply_check.h"
#include "net/resp/request_parser.h"

namespace kiwi::ctl {
namespace {

// Keys are compared in batches, which end at either limit.
constexpr size_t kComparedKeysMax = 512;
constexpr size_t kComparedBytesMax = size_t{4} << 20;
constexpr size_t kNamedKeysMax = 10;

class KeyRestorer {
 public:
  // The pointers must outlive the restorer.
  KeyRestorer(const ClusterClientOptions& cluster, const RestoreKeysOptions* options, Clock* clock)
      : options_(*options),
        clock_(clock),
        pipeline_(
            {.cluster = cluster,
             .on_answer = [this](const Pipeline::Request& request,
                                 const std::string& error) { return OnAnswer(request, error); },
             .on_second = [this] { ShowProgress(); }},
            clock) {}

  Status Run() {
    KIWI_RETURN_IF_ERROR(Connect());
    KIWI_ASSIGN_OR_RETURN(const backup::MergedImage source, Load());
    for (int db = 0; db < source.image.keyspace().databases(); ++db)
      KIWI_RETURN_IF_ERROR(Plan(source.image.db(db), static_cast<uint64_t>(db), source.slots));
    PrintNote("left behind: " + keyspace::StateKindsExcept({keyspace::StateKind::kKeys}));
    KIWI_RETURN_IF_ERROR(AskConsent());
    bar_.emplace();
    const Status sent = Send(source.image);
    bar_.reset();
    if (!sent.ok()) {
      return sent.WithContext(fmt::format("{} of {} keys are restored; run the command again",
                                          restored_, steps_.size()));
    }
    if (appeared_ != 0)
      PrintWarning(fmt::format("{} keys were created meanwhile, and were kept", appeared_));
    Print(fmt::format("restored {} keys\n", restored_),
          {{"restored", restored_}, {"failed", failed_}});
    if (failed_ == 0) return {};
    return {StatusCode::kInvalidArgument,
            fmt::format("{} keys cannot be restored:{}", failed_, failures_)};
  }

 private:
  struct Step {
    const keyspace::Object* object = nullptr;  // Owned by the image.
    uint64_t db = 0;                           // In the image.
    bool overwrites = false;
  };

  uint64_t TargetDb(uint64_t db) const { return options_.to_db ? *options_.to_db : db; }
  std::string TargetKey(const keyspace::Object& object) const {
    return options_.to_prefix + std::string(object.key());
  }

  Status Connect() {
    KIWI_ASSIGN_OR_RETURN(const Value status, pipeline_.Ask(0, {"RAFT.STATUS"}));
    if (status.error) return ErrorOf(status);
    cluster_id_ = status["cluster_id"].text;
    cluster_name_ = NameCluster(status);
    KIWI_ASSIGN_OR_RETURN(const Value info, pipeline_.Ask(0, {"INFO", "cluster"}));
    if (info.error) return ErrorOf(info);
    if (InfoField(info.text, "cluster_enabled") == "1")
      KIWI_RETURN_IF_ERROR(pipeline_.FindShards());
    // Without the permission for CONFIG GET, assume the default.
    KIWI_ASSIGN_OR_RETURN(const Value limit,
                          pipeline_.Ask(0, {"CONFIG", "GET", "proto-max-bulk-len"}));
    if (limit.items.size() == 2) value_bytes_max_ = static_cast<uint64_t>(limit.items[1].number());
    return {};
  }

  bool Matches(std::string_view key) const {
    return std::ranges::any_of(options_.patterns, [key](const std::string& pattern) {
      return GlobMatchesAll(pattern) || GlobMatch(pattern, key);
    });
  }

  Result<backup::MergedImage> Load() {
    backup::MergeRequest request = {
        .keep_ttl = options_.keep_ttl,
        .wanted = [this](std::string_view key) { return Matches(key); }};
    KIWI_ASSIGN_OR_RETURN(request.until,
                          backup::ParseTarget(options_.until_index, options_.until_time));
    KIWI_RETURN_IF_ERROR(lua::ReserveApplyInterpreter());
    KIWI_ASSIGN_OR_RETURN(request.paths, ExpandBackupFolders({options_.source}, options_.keys));
    KIWI_ASSIGN_OR_RETURN(
        backup::MergedImage source,
        backup::LoadMerged(request, options_.keys, commands::SupportedFeatureLevel(), clock_));
    for (const std::string& path : source.ended_early)
      PrintWarning(path + " ends before that time: its shard was idle, or its archiver is lagging");
    if (source.slots != shards::SlotSet::All())
      PrintWarning(options_.source + " holds only the slots " + DescribeSlots(source.slots));
    if (const uint64_t id = source.image.host().meta.membership.cluster_id;
        std::to_string(id) != cluster_id_) {
      PrintWarning(fmt::format("{} comes from another cluster, {}", options_.source, id));
    }
    return source;
  }

  static KeyState StateOf(const keyspace::Db& db, const keyspace::Object& object) {
    const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kNothing);
    return {rdb::SealPayload(rdb::EncodeValue(object, db.access())),
            object.has_expiry() ? db.access().ToUnixMs(object.expire_at_ms()) : 0};
  }

  // Returns the matching keys that are still alive, after removing their fields that have expired
  // since. The plan then compares and counts what RESTORE would really create.
  std::vector<const keyspace::Object*> SelectLive(const keyspace::Db& source,
                                                  const shards::SlotSet& slots) {
    std::vector<std::string> keys;
    slots.ForEach([&](uint16_t slot) {
      source.ForEachInSlot(slot, [&](const keyspace::Object& object) {
        if (Matches(object.key())) keys.emplace_back(object.key());
        return true;
      });
    });
    matched_ += keys.size();
    keyspace::AccessContext now = source.access();
    now.now_ms = std::max(now.now_ms, now.FromUnixMs(clock_->WallMs()));
    keyspace::Db db(source.keyspace(), source.index(), now);
    std::vector<const keyspace::Object*> objects;
    for (const std::string& key : keys) {
      const keyspace::Object* object = db.FindNoTouch(key);
      if (object == nullptr) {
        ++expired_;
        continue;
      }
      if (object->has_expiring_fields()) {
        expired_fields_ += keyspace::HashWriter(db, key).RemoveExpired(SIZE_MAX);
        object = db.FindNoTouch(key);
      }
      objects.push_back(object);
    }
    return objects;
  }

  // Overwriting the stream of one of the cluster's rules would lose events, and repeat others.
  Status SkipEventStreams(uint64_t target_db, std::vector<const keyspace::Object*>* objects) {
    KIWI_ASSIGN_OR_RETURN(const Value rules, pipeline_.Ask(target_db, {"EVENTS", "LIST"}));
    if (rules.error) return ErrorOf(rules);
    for (const Value& rule : rules.items) {
      const std::string& stream = rule["stream"].text;
      const auto is_stream = [&](const auto* object) { return TargetKey(*object) == stream; };
      if (std::erase_if(*objects, is_stream) == 0) continue;
      --matched_;
      PrintWarning("skipping " + ctl::KeyName(target_db, stream) +
                   ", which would rewind the readers of its events; --to-prefix restores a copy");
    }
    return {};
  }

  // Adds the steps for one database.
  Status Plan(const keyspace::Db& db, uint64_t index, const shards::SlotSet& slots) {
    std::vector<const keyspace::Object*> objects = SelectLive(db, slots);
    if (objects.empty()) return {};
    KIWI_RETURN_IF_ERROR(pipeline_.CheckDatabase(TargetDb(index)));
    KIWI_RETURN_IF_ERROR(SkipEventStreams(TargetDb(index), &objects));
    for (const keyspace::Object* const object : objects) {
      if (!options_.to_db || merged_names_.insert(object->key()).second) continue;
      return {StatusCode::kInvalidArgument,
              fmt::format("several databases hold {}, so use --to-prefix instead of --to-db",
                          QuoteText(object->key()))};
    }
    for (std::span<const keyspace::Object* const> rest = objects; !rest.empty();) {
      size_t count = 0;
      for (size_t bytes = 0;
           count < std::min(rest.size(), kComparedKeysMax) && bytes < kComparedBytesMax; ++count) {
        bytes += rest[count]->memory_bytes();
      }
      KIWI_RETURN_IF_ERROR(PlanBatch(db, index, rest.first(count)));
      rest = rest.subspan(count);
    }
    return {};
  }

  Status PlanBatch(const keyspace::Db& db, uint64_t index,
                   std::span<const keyspace::Object* const> objects) {
    std::vector<std::string> keys;
    for (const keyspace::Object* const object : objects) keys.push_back(TargetKey(*object));
    KIWI_ASSIGN_OR_RETURN(const std::vector<KeyState> present,
                          ReadKeyStates(&pipeline_, TargetDb(index), keys));
    for (size_t i = 0; i < objects.size(); ++i) {
      const bool exists = !present[i].payload.empty() || !present[i].unreadable.empty();
      if (exists && (options_.keep_existing ||
                     Difference(StateOf(db, *objects[i]), present[i], /*now_ms=*/0).empty())) {
        ++kept_;
        continue;
      }
      steps_.push_back({.object = objects[i], .db = index, .overwrites = exists});
      if (exists && ++overwritten_ <= kNamedKeysMax)
        examples_ += "\n  " + ctl::KeyName(TargetDb(index), keys[i]);
    }
    return {};
  }

  Status AskConsent() const {
    if (matched_ == 0)
      return {StatusCode::kNotFound,
              "no key in " + options_.source + " that can be restored matches at that point"};
    const uint64_t created = steps_.size() - overwritten_;
    Print(fmt::format("{} keys match: {} to create, {} to overwrite, {} {}, {} expired\n", matched_,
                      created, overwritten_, kept_, options_.keep_existing ? "kept" : "unchanged",
                      expired_),
          {{"matched", matched_},
           {"create", created},
           {"overwrite", overwritten_},
           {"unchanged", kept_},
           {"expired", expired_}});
    if (!options_.to_prefix.empty())
      Print(fmt::format("their names get the prefix {}\n", options_.to_prefix),
            {{"to_prefix", options_.to_prefix}});
    if (options_.to_db)
      Print(fmt::format("they go into database {}\n", *options_.to_db),
            {{"to_db", *options_.to_db}});
    if (expired_ + expired_fields_ != 0) {
      PrintWarning(fmt::format(
          "{} keys and {} hash fields have expired since; to restore them, add --keep-ttl",
          expired_, expired_fields_));
    }
    if (overwritten_ == 0) return {};
    return Confirm(
        fmt::format("This will overwrite {} keys of {}, whose present values are lost:{}{}",
                    overwritten_, cluster_name_, examples_,
                    overwritten_ > kNamedKeysMax ? "\n  ..." : ""),
        options_.yes, "add --yes to continue, or --keep-existing to only create keys");
  }

  Status Send(const backup::Image& image) {
    for (const Step& step : steps_) {
      const std::string key = TargetKey(*step.object);
      const KeyState state = StateOf(image.db(static_cast<int>(step.db)), *step.object);
      if (state.payload.size() > value_bytes_max_) {
        NoteFailure(ctl::KeyName(TargetDb(step.db), key),
                    fmt::format("its {} exceed proto-max-bulk-len; raise that limit, or use "
                                "kiwi-ctl recover --from",
                                DescribeSize(static_cast<int64_t>(state.payload.size()))));
        continue;
      }
      const std::string expiry = std::to_string(state.expires_at_ms);
      std::vector<std::string_view> command = {"RESTORE", key, expiry, state.payload, "ABSTTL"};
      if (step.overwrites) command.emplace_back("REPLACE");
      KIWI_RETURN_IF_ERROR(pipeline_.Send(RequestOf(TargetDb(step.db), key, command)));
    }
    return pipeline_.Flush();
  }

  Status OnAnswer(const Pipeline::Request& request, const std::string& error) {
    if (error.empty()) {
      ++restored_;
    } else if (resp::ErrorCode(error) == "BUSYKEY") {
      ++appeared_;
    } else {
      NoteFailure(ctl::KeyName(request.db, backup::DecodeCommands(request.bytes).front()[1]),
                  error);
    }
    return {};
  }

  void NoteFailure(const std::string& key, const std::string& why) {
    if (++failed_ <= kNamedKeysMax) failures_ += fmt::format("\n  {}: {}", key, why);
  }

  void ShowProgress() {
    if (bar_) bar_->Show(fmt::format("restored {} of {} keys", restored_, steps_.size()));
  }

  const RestoreKeysOptions& options_;
  Clock* const clock_;
  ShardedPipeline pipeline_;
  std::string cluster_id_;
  std::string cluster_name_;
  uint64_t value_bytes_max_ = resp::ParserLimits().max_bulk_bytes;

  // The plan.
  std::vector<Step> steps_;
  std::unordered_set<std::string_view> merged_names_;  // Only with `to_db`.
  uint64_t matched_ = 0;
  uint64_t expired_ = 0;
  uint64_t expired_fields_ = 0;  // In keys that are restored without them.
  uint64_t kept_ = 0;
  uint64_t overwritten_ = 0;
  std::string examples_;  // A line for each of the first keys to overwrite.

  std::optional<ProgressBar> bar_;  // Set while keys are sent.

  // The outcome.
  uint64_t restored_ = 0;
  uint64_t appeared_ = 0;  // Created by a client, or by a request that was resent after a failover.
  uint64_t failed_ = 0;
  std::string failures_;  // A line for each of the first failed keys.
};

}  // namespace

Status RestoreKeys(const ClusterClientOptions& cluster, const RestoreKeysOptions& options,
                   Clock* clock) {
  return KeyRestorer(cluster, &options, clock).Run();
}

// --- the command line ---

namespace {

struct RestoreFlags : RestoreKeysOptions {
  std::string dir;
  storage::KeySource key_source;
};

// Replaces this process with a kiwi-server that restores into the new directory.
int StartClone(const RestoreFlags& flags, const Globals& globals) {
  const storage::KeySource& keys = flags.key_source;
  Words args = {SiblingServer(), "--dir", flags.dir, "--restore-from", flags.source};
  if (!keys.file.empty()) args.insert(args.end(), {"--key-file", keys.file});
  if (!keys.command.empty()) args.insert(args.end(), {"--key-command", keys.command});
  args.insert(args.end(), globals.server_args.begin(), globals.server_args.end());
  if (!flags.until_index.empty()) args.insert(args.end(), {"--until-index", flags.until_index});
  if (!flags.until_time.empty()) args.insert(args.end(), {"--until-time", flags.until_time});
  if (flags.keep_ttl) args.emplace_back("--keep-ttl");
  if (!globals.tier_dir.empty()) {
    args.insert(args.end(), {"--storage.tier-memory", globals.tier_memory, "--storage.tier-dir",
                             globals.tier_dir});
  }
  // Translate the key flags here, because those after DIR have bypassed kiwi-ctl's parser.
  for (std::string& arg : args) {
    const std::string name = arg.substr(0, arg.find('='));
    if (name == "--key-file" || name == "--key-command") arg.insert(2, "storage.encryption-");
  }
  std::vector<char*> argv;
  argv.reserve(args.size() + 1);
  for (std::string& arg : args) argv.push_back(arg.data());
  argv.push_back(nullptr);
  // Emit an event now, because after execv this process can no longer print its JSON result.
  if (JsonEnabled()) PrintEvent("", {{"event", "starting"}, {"dir", flags.dir}});
  execv(argv[0], argv.data());
  return Fail("cannot start " + args[0]);
}

int RunRestore(RestoreFlags flags, const Globals& globals) {
  if (!flags.dir.empty()) return StartClone(flags, globals);
  if (flags.patterns.empty()) {
    return Fail(
        "give --match to restore keys, or a new directory to start a clone; to replace all of a "
        "cluster's keys, run kiwi-ctl recover --from");
  }
  return WithKeys(flags.key_source, [&](const MasterKeys& keys) {
    flags.keys = keys;
    flags.yes = globals.yes;
    return RunOffline([&] { return RestoreKeys(globals.cluster, flags, &SystemClock()); });
  });
}

}  // namespace

Subcommand RestoreSubcommand() {
  const auto v = std::make_shared<RestoreFlags>();
  return {
      .name = "restore",
      .description = "Copy keys back from a backup or an archive, or start a clone",
      .flags =
          {
              Argument("source", &v->source, "The backup or the archive").Required(),
              Argument("dir", &v->dir, "A new data directory for a clone"),
              Option("--match", &v->patterns, "PATTERN",
                     "Copy the matching keys into the running cluster; may be repeated")
                  .Repeatable()
                  .Excludes({"dir"}),
              Switch("--keep-existing", &v->keep_existing, "Only create missing keys")
                  .Needs({"--match"}),
              Option("--to-prefix", &v->to_prefix, "PREFIX", "Put this before the name of each key")
                  .Needs({"--match"}),
              Option("--to-db", &v->to_db, "N", "Restore all keys into this database")
                  .Needs({"--match"}),
              Option("--until-index", &v->until_index, "INDEX[:RECORD]",
                     "Stop before this command"),
              Option("--until-time", &v->until_time, "TIME",
                     "Stop before a time like 2026-03-01T12:00:00Z"),
              Switch("--keep-ttl", &v->keep_ttl,
                     "Give keys the TTL that remained at the restore point"),
              KeyFileFlag(&v->key_source, "The master keys of the backup and the clone"),
              KeyCommandFlag(&v->key_source),
          },
      .footer =
          "With --match, it is safe to interrupt this command and run it again.\n"
          "All arguments after DIR are passed to kiwi-server.",
      .server_args = ServerArgs::kAfterArguments,
      .run = [v](const Globals& globals) { return RunRestore(*v, globals); },
  };
}

}  // namespace kiwi::ctl

#include "ctl/import/target.h"

#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <iterator>
#include <nlohmann/json.hpp>
#include <optional>
#include <utility>

#include "base/hash.h"
#include "base/numbers.h"
#include "base/split_args.h"
#include "ctl/import/held_expiry.h"
#include "ctl/import/replayer.h"
#include "ctl/output.h"
#include "ctl/queries.h"
#include "keyspace/rdb/format/encoding.h"
#include "net/resp/reply_check.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

// --- KeyLoader ---

namespace {

// Existing keys are compared in batches of kBatchBytes. Each key counts as at least kKeyBytesMin.
constexpr size_t kBatchBytes = size_t{4} << 20;
constexpr size_t kKeyBytesMin = size_t{8} << 10;

}  // namespace

std::string EntryName(const rdb::FileEntry& entry) {
  return entry.kind == rdb::FileEntry::Kind::kKey ? KeyName(entry.db, entry.key)
                                                  : "an entry without a key";
}

uint64_t KeyLoader::Counts::AllKeys() const {
  uint64_t all = 0;
  for (const auto& [db, count] : keys) all += count;
  return all;
}

Status KeyLoader::Add(rdb::FileEntry entry) {
  if (IsEmptyHash(entry.value)) {
    report_->Warn(EntryName(entry) + " is left out, because it is a hash without fields");
    return {};
  }
  if (entry.expires_at_ms != 0 && options_.hold_expiry) {
    entry.expires_at_ms = HeldTime(std::max<int64_t>(entry.expires_at_ms, 1));
  } else if (entry.expires_at_ms != 0 && entry.expires_at_ms <= clock_->WallMs()) {
    ++counts_.expired;
    return {};
  }
  entry.value = rdb::SealPayload(std::move(entry.value));
  if (!options_.replace_keys && journal_->MayHaveHad(entry.key)) {
    // Record the key for this source too. It may be listed only in another source's journal, which
    // is deleted when that source's import finishes.
    journal_->Add(ImportJournal::KeyId(entry.key));
    NoteExisting(entry.db, std::move(entry.key),
                 {std::move(entry.value), ReleasedTime(entry.expires_at_ms)});
  } else {
    KIWI_RETURN_IF_ERROR(Restore(std::move(entry)));
  }
  return existing_bytes_ < kBatchBytes ? Status() : Flush();
}

Status KeyLoader::Restore(rdb::FileEntry entry) {
  if (options_.hold_expiry) HoldFieldExpiries(&entry.value);
  const std::string ttl = std::to_string(entry.expires_at_ms);
  const std::string use = std::to_string(std::max(entry.idle_s, entry.frequency));
  std::vector<std::string_view> command = {"RESTORE", entry.key, ttl, entry.value, "ABSTTL"};
  if (options_.replace_keys) command.emplace_back("REPLACE");
  if (entry.idle_s >= 0) command.insert(command.end(), {"IDLETIME", use});
  if (entry.idle_s < 0 && entry.frequency >= 0) command.insert(command.end(), {"FREQ", use});
  Pipeline::Request request{
      .db = entry.db, .db_after = entry.db, .slot = KeySlot(entry.key), .is_key = true};
  AppendCommand(command, &request.bytes);
  request.key_ids = {ImportJournal::KeyId(entry.key)};
  return pipeline_->Send(std::move(request));
}

Status KeyLoader::OnAnswer(const Pipeline::Request& request, const std::string& error) {
  if (error.empty()) {
    ++counts_.keys[request.db];
    return {};
  }
  Command restore = std::move(DecodeCommands(request.bytes).front());
  if (resp::ErrorCode(error) != "BUSYKEY")
    return report_->Refuse(KeyName(request.db, restore[1]), error);
  int64_t at_ms = 0;
  ParseInt64(restore[2], &at_ms);
  NoteExisting(request.db, std::move(restore[1]), {std::move(restore[3]), ReleasedTime(at_ms)});
  return {};
}

void KeyLoader::NoteExisting(uint64_t db, std::string key, KeyState wanted) {
  existing_bytes_ += std::max(kKeyBytesMin, key.size() + wanted.payload.size());
  existing_[db].keys.push_back(std::move(key));
  existing_[db].wanted.push_back(std::move(wanted));
}

Status KeyLoader::Flush() {
  KIWI_RETURN_IF_ERROR(pipeline_->Flush());
  return CompareExisting();
}

// Applies HeldTime to the expiry times of keys that already exist in Kiwi with the same value as in
// the source. Otherwise such a key could expire before a command that extends its TTL arrives
// (held_expiry.h).
Status KeyLoader::HoldEqual(uint64_t db, const Existing& existing) {
  std::vector<std::string> keys;
  std::vector<const KeyState*> wanted;
  bool fields = false;
  for (size_t i = 0; i < existing.keys.size(); ++i) {
    const bool has_fields = HasExpiringFields(existing.wanted[i].payload);
    if (existing.wanted[i].expires_at_ms == 0 && !has_fields) continue;
    fields = fields || has_fields;
    keys.push_back(existing.keys[i]);
    wanted.push_back(&existing.wanted[i]);
  }
  if (keys.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(const auto found, ReadKeyStates(pipeline_, db, keys));
  std::vector<std::string> equal;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (Difference(*wanted[i], found[i], /*now_ms=*/0).empty()) equal.push_back(keys[i]);
  }
  return equal.empty() ? Status() : HoldExpiries(pipeline_, db, equal, fields);
}

Status KeyLoader::CompareExisting() {
  existing_bytes_ = 0;
  for (const auto& [db, existing] : std::exchange(existing_, {})) {
    if (options_.hold_expiry) KIWI_RETURN_IF_ERROR(HoldEqual(db, existing));
    KIWI_ASSIGN_OR_RETURN(const auto found, ReadKeyStates(pipeline_, db, existing.keys));
    // If commands will be replayed, also compare keys that are about to expire, because the source
    // may still extend their TTL.
    const int64_t now_ms = options_.hold_expiry ? 0 : clock_->WallMs();
    for (size_t i = 0; i < found.size(); ++i) {
      const std::string difference = Difference(existing.wanted[i], found[i], now_ms);
      if (difference.empty()) {
        ++counts_.keys[db];
        continue;
      }
      ++counts_.conflicts;
      const char* const why = found[i].payload.empty()
                                  ? "; it was imported earlier, so a client may have deleted it"
                                  : "; Kiwi keeps its own, which may be newer";
      report_->Miss(KeyName(db, existing.keys[i]), difference + why + " (see --replace)");
    }
  }
  return {};
}

// --- ImportTarget ---

namespace {

constexpr int64_t kProgressNs = 2'000'000'000;
constexpr int64_t kNodeReplyMs = 10'000;

// Returns the name and the first argument of each command.
std::string CommandNames(const Pipeline::Request& request) {
  constexpr size_t kShownBytes = 200;
  std::string text;
  for (const Command& command : DecodeCommands(request.bytes)) {
    text += (text.empty() ? "" : ", ") + QuoteArg(command[0]);
    if (command.size() > 1) text += " " + QuoteArg(command[1].substr(0, kShownBytes));
  }
  return text + " in database " + std::to_string(request.db);
}

uint64_t SumOfInfos(const std::vector<std::string>& infos, std::string_view name) {
  uint64_t sum = 0;
  for (const std::string& info : infos) sum += InfoNumber(info, name);
  return sum;
}

bool MayEvict(const std::string& info) {
  return InfoNumber(info, "maxmemory") != 0 && InfoField(info, "maxmemory_policy") != "noeviction";
}

// Identifies each leader's process and term.
std::set<std::string> Leaderships(const std::vector<std::string>& infos) {
  std::set<std::string> all;
  for (const std::string& info : infos) {
    all.insert(InfoField(info, "run_id") + " " + InfoField(info, "raft_term"));
  }
  return all;
}

uint64_t CountKeys(const std::vector<std::string>& infos) {
  uint64_t keys = 0;
  for (const std::string& info : infos) {
    for (const auto& [db, count] : KeysByDatabase(info)) keys += count;
  }
  return keys;
}

}  // namespace

ImportTarget::ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop,
                           ImportReport* report, Clock* clock)
    : options_(options),
      stop_(stop),
      report_(report),
      clock_(clock),
      begin_ns_(clock->MonotonicNs()),
      journal_(report),
      pipeline_({.cluster = options.cluster,
                 .on_answer = [this](const Pipeline::Request& request,
                                     const std::string& error) { return OnAnswer(request, error); },
                 .on_second = [this] { OnSecond(); }},
                clock),
      loader_(&pipeline_, &journal_, report, clock),
      libraries_(&pipeline_, report) {
  AddReplayer();
}

Replayer* ImportTarget::AddReplayer() {
  return &replayers_.emplace_back(
      &pipeline_, std::bind_front(&LibraryCopier::Replay, &libraries_, replayers_.size()), clock_);
}

Status ImportTarget::Connect(const std::string& source_password) {
  Result<Value> info = pipeline_.Ask(0, {"INFO"});
  if (!info.ok() && !source_password.empty() && NeedsPassword(source_password)) {
    pipeline_.SetPassword(source_password);
    info = pipeline_.Ask(0, {"INFO"});
  }
  KIWI_RETURN_IF_ERROR(info.status());
  if (info->error) return {StatusCode::kInvalidArgument, "Kiwi refuses INFO: " + info->text};
  if (InfoField(info->text, "cluster_enabled") == "1") KIWI_RETURN_IF_ERROR(pipeline_.FindShards());
  KIWI_RETURN_IF_ERROR(
      pipeline_.ForEachPart([this](Queryable* part) { return NoteMembers(part); }));
  KIWI_RETURN_IF_ERROR(LockCluster(cluster_id_, &lock_, report_));
  KIWI_ASSIGN_OR_RETURN(infos_, ReadInfos());
  return {};
}

bool ImportTarget::NeedsPassword(const std::string& password) const {
  return std::ranges::any_of(options_.cluster.nodes, [&](const Address& node) {
    const auto client = Client::Connect(node, options_.cluster.connect, kNodeReplyMs);
    if (!client.ok()) return false;
    const Result<Replies> replies = (*client)->Commands({{"PING"}, {"AUTH", password}});
    return replies.ok() && IsError(replies->front(), {"NOAUTH"}) && !replies->back().error;
  });
}

// Records the cluster id, and the shard's fingerprint and followers. ForEachPart may visit a shard
// twice, so a second call for the same shard does nothing.
Status ImportTarget::NoteMembers(Queryable* shard) {
  KIWI_ASSIGN_OR_RETURN(const Value status, shard->Ask(0, {"RAFT.STATUS"}));
  if (status.error)
    return {StatusCode::kInvalidArgument, "Kiwi refuses RAFT.STATUS: " + status.text};
  if (cluster_id_.empty()) cluster_id_ = status["cluster_id"].text;
  if (!shard_fingerprints_.insert(ClusterFingerprint(status)).second) return {};
  std::ranges::move(OtherMembers(status), std::back_inserter(followers_));
  return {};
}

Result<std::vector<std::string>> ImportTarget::ReadInfos() {
  std::map<Queryable*, std::string> latest;  // A map, because a shard may be visited twice.
  KIWI_RETURN_IF_ERROR(pipeline_.ForEachPart([&latest](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Value info, part->Ask(0, {"INFO"}));
    if (info.error) return {StatusCode::kInvalidArgument, "Kiwi refuses INFO: " + info.text};
    latest[part] = info.text;
    return {};
  }));
  std::vector<std::string> infos;
  infos.reserve(latest.size());
  for (auto& [part, info] : latest) infos.push_back(std::move(info));
  return infos;
}

bool ImportTarget::starts_empty() const { return options_.flush || CountKeys(infos_) == 0; }

bool ImportTarget::starts_afresh() const {
  return options_.replace || (starts_empty() && !storage::Exists(MigratedSources().path()));
}

uint64_t ImportTarget::commands() const {
  uint64_t sum = 0;
  for (const Replayer& replayer : replayers_) sum += replayer.commands();
  return sum;
}

bool ImportTarget::LeaderHasStream(const std::string& id) const {
  return !id.empty() && std::ranges::any_of(infos_, [&id](const std::string& info) {
    return InfoField(info, "master_replid") == id;
  });
}

Result<bool> ImportTarget::FollowerHasStream(const std::string& id) const {
  for (const Member& follower : followers_) {
    const Result<MemberConnection> connection =
        ConnectToMember(follower, options_.cluster.connect, kNodeReplyMs);
    if (connection.status().code() == StatusCode::kMismatch) {
      return connection.status().WithContext("cannot tell whether the source replicates Kiwi");
    }
    if (!connection.ok()) continue;
    const Result<Value> info = connection->client->Command({"INFO", "replication"});
    if (info.ok() && !id.empty() && InfoField(info->text, "master_replid") == id) return true;
  }
  return false;
}

// --yes does not override this check, because a command that is rerun by accident, from the shell
// history or by a repeated job, would already have that flag.
Status ImportTarget::CheckNotMigrated(const std::set<std::string>& names) const {
  const StateFile migrated = MigratedSources();
  const auto is_migrated = [&](const std::string& name) { return migrated.lines().contains(name); };
  const bool will_overwrite = options_.flush || options_.replace;
  const bool adds_source = options_.only_this_node && !will_overwrite && !names.empty() &&
                           std::ranges::none_of(names, is_migrated);
  if (adds_source || !storage::Exists(migrated.path())) return {};
  return {StatusCode::kInvalidArgument,
          "a migration to cluster " + cluster_id_ +
              " has finished, and another import could undo what clients have written since.\n"
              "  To see which clients have not moved yet, run CLIENT LIST on the source.\n"
              "  To roll back to the source after a cutover, run kiwi-ctl import --unpause URL.\n"
              "  To add the keys of another server, use --only-this-node.\n"
              "  To start again and lose those writes, delete " +
              migrated.path() + " and use --flush"};
}

void ImportTarget::RecordMigration(const std::set<std::string>& names) {
  StateFile migrated = MigratedSources();
  for (const std::string& name : names) {
    if (!name.empty()) migrated.Add(name);
  }
}

void ImportTarget::Finish() {
  // Keep the journal after a trial run with --only-this-node. The real import cannot use --flush
  // when it merges several sources, so it needs the journal to find the keys that the source has
  // deleted since.
  const bool may_merge_later = options_.only_this_node && needs_.is_server && !needs_.replays;
  if (begun_ && report_->missing() == 0 && !may_merge_later) journal_.Finish();
  lock_.Reset();
}

Status ImportTarget::Check(const ImportNeeds& needs) {
  needs_ = needs;
  libraries_.Open(cluster_id_, needs.source, /*same_source=*/needs.is_server);
  KIWI_RETURN_IF_ERROR(FunctionLibraries(&pipeline_, "Kiwi").status());
  for (const uint64_t db : needs.databases) KIWI_RETURN_IF_ERROR(pipeline_.CheckDatabase(db));
  if (needs.replays) {
    KIWI_ASSIGN_OR_RETURN(const Value reply, pipeline_.Ask(0, {"EVAL", "return 1", "0"}));
    if (reply.error) {
      return {StatusCode::kInvalidArgument, "the import needs EVAL in Kiwi: " + reply.text};
    }
  }
  const uint64_t limit = SumOfInfos(infos_, "maxmemory");
  if (limit != 0 && needs.memory_bytes > limit) {
    PrintNote("the data take " + std::to_string(needs.memory_bytes) +
              " bytes in the source, and maxmemory is " + std::to_string(limit) + " in Kiwi");
    KIWI_RETURN_IF_ERROR(report_->StopUnlessKeepGoing());
  }
  if (!starts_empty())
    report_->Warn("Kiwi already has keys, which will be kept (see --flush and --replace)");
  return ConfirmLoss();
}

Status ImportTarget::ConfirmLoss() {
  if (!options_.flush && !options_.replace) return {};
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> infos, ReadInfos());
  const uint64_t keys = CountKeys(infos);
  KIWI_ASSIGN_OR_RETURN(std::string libraries, libraries_.AllowOverwrite());
  if (keys <= std::exchange(confirmed_keys_, keys) && libraries.empty()) return {};
  if (!libraries.empty()) libraries = " The source may overwrite these libraries:" + libraries;
  return Confirm((options_.flush ? "--flush deletes the " : "--replace may overwrite the ") +
                     std::to_string(keys) + " keys of cluster " + cluster_id_ + " at " +
                     options_.cluster.nodes.front().ToString() + "." + libraries,
                 options_.yes, "add --yes if no client has written there");
}

Status ImportTarget::Begin() {
  KIWI_RETURN_IF_ERROR(CheckStop());
  KIWI_RETURN_IF_ERROR(ConfirmLoss());
  if (options_.flush) KIWI_RETURN_IF_ERROR(pipeline_.TellEachPart({"FLUSHALL"}));
  // Count the keys again, because a client may have written some since Connect.
  KIWI_ASSIGN_OR_RETURN(infos_, ReadInfos());
  journal_.Open(cluster_id_, needs_.source, /*resume=*/!starts_empty(), needs_.keys);
  loader_.Configure({.replace_keys = options_.replace, .hold_expiry = needs_.replays});
  if (starts_afresh()) libraries_.AllowReload();
  begun_ = true;
  shown_ns_ = clock_->MonotonicNs();
  return {};
}

Status ImportTarget::CheckStop() const {
  return *stop_ ? Status(StatusCode::kAborted, "stopped before all data arrived") : Status();
}

Status ImportTarget::Add(rdb::FileEntry entry) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  copying_ = true;
  bytes_ += entry.key.size() + entry.value.size();
  if (!entry.unsupported.empty()) return report_->Refuse(EntryName(entry), entry.unsupported);
  if (!entry.dropped.empty()) report_->Warn(entry.dropped);
  if (entry.kind != rdb::FileEntry::Kind::kLibrary) return loader_.Add(std::move(entry));
  return libraries_.Add(replayers_.size() - 1, entry.value);
}

Status ImportTarget::Add(Command command) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  if (commands() == 0) {
    KIWI_RETURN_IF_ERROR(loader_.Flush());
    KIWI_RETURN_IF_ERROR(libraries_.Copy());
    pipeline_.SetRepeatable(false);
  }
  copying_ = true;
  return replayer().Add(std::move(command));
}

Status ImportTarget::Flush() {
  KIWI_RETURN_IF_ERROR(loader_.Flush());
  copying_ = false;
  return {};
}

Status ImportTarget::End() {
  copying_ = false;
  if (!begun_) return {};
  pipeline_.Abandon();
  // Release the held expiry times. Keys that Kiwi had before may have them too, left by an import
  // that was killed.
  if (needs_.replays || !starts_empty()) KIWI_RETURN_IF_ERROR(ReleaseTimes());
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> infos, ReadInfos());
  const uint64_t before = SumOfInfos(infos_, "evicted_keys");
  const uint64_t after = SumOfInfos(infos, "evicted_keys");
  // Only a leader counts evictions, so the counters are comparable only within one term.
  if (Leaderships(infos) != Leaderships(infos_) || after < before) {
    if (std::ranges::any_of(infos_, MayEvict) || std::ranges::any_of(infos, MayEvict)) {
      report_->Miss("an unknown number of keys",
                    "Kiwi may have evicted them, and has changed its leader or reset its counters "
                    "(see maxmemory-policy)");
    }
  } else if (after > before) {
    report_->Miss(std::to_string(after - before) + " keys",
                  "Kiwi has evicted them (see maxmemory)");
  }
  return {};
}

Status ImportTarget::ReleaseTimes() {
  const Result<uint64_t> released = ReleaseExpiries(&pipeline_);
  if (released.ok()) {
    if (*released > 0) PrintNote(std::to_string(*released) + " expiry times were restored");
    return {};
  }
  PrintNote("keys in Kiwi do not expire until you run `kiwi-ctl import --finish`");
  return released.status();
}

Status ImportTarget::OnAnswer(const Pipeline::Request& request, const std::string& error) {
  if (error.empty() || resp::ErrorCode(error) == "BUSYKEY") {
    for (const ImportJournal::Id id : request.key_ids) journal_.Add(id);
  }
  if (pipeline_.idle()) journal_.Flush();
  if (request.is_key) return loader_.OnAnswer(request, error);
  return error.empty() ? Status() : report_->Refuse(CommandNames(request), error);
}

void ImportTarget::OnSecond() {
  if (keep_alive_) keep_alive_();
  const int64_t now_ns = clock_->MonotonicNs();
  if (!copying_ || now_ns - shown_ns_ < kProgressNs) return;
  shown_ns_ = now_ns;
  const uint64_t keys = loader_.counts().AllKeys();
  std::string line = std::to_string(keys) + " keys";
  if (needs_.keys > 0)
    line += " (" + std::to_string(std::min<uint64_t>(100, keys * 100 / needs_.keys)) + " %)";
  line += ", " + std::to_string(bytes_ >> 20) + " MB";
  if (commands() > 0) line += ", " + std::to_string(commands()) + " commands";
  PrintNote(line);
}

void ImportTarget::Summarize() const {
  const KeyLoader::Counts& counts = loader_.counts();
  std::string details;
  for (const auto& [db, count] : counts.keys) {
    details += (details.empty() ? " (" : ", ") + std::to_string(count) + " in database " +
               std::to_string(db);
  }
  if (!details.empty()) details += ")";
  if (libraries_.count() > 0)
    details += " and " + std::to_string(libraries_.count()) + " function libraries";
  std::string more;
  if (counts.expired > 0) more += "; " + std::to_string(counts.expired) + " had expired";
  if (commands() > 0) more += "; " + std::to_string(commands()) + " commands followed";
  if (report_->missing() > 0) more += "; " + std::to_string(report_->missing()) + " not imported";
  std::printf("%s keys%s imported in %.1f s%s\n", std::to_string(counts.AllKeys()).c_str(),
              details.c_str(), static_cast<double>(clock_->MonotonicNs() - begin_ns_) / 1e9,
              more.c_str());
  std::fflush(stdout);
  Report({{"keys", counts.AllKeys()},
          {"libraries", libraries_.count()},
          {"expired", counts.expired},
          {"commands", commands()},
          {"not_imported", report_->missing()}});
}

}  // namespace kiwi::ctl

#include "ctl/import/import_target.h"

#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <iterator>
#include <nlohmann/json.hpp>

#include "base/split_args.h"
#include "ctl/import/command_reader.h"
#include "ctl/import/held_expiry.h"
#include "ctl/output.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kProgressNs = 2'000'000'000;
constexpr int64_t kFollowerReplyMs = 10'000;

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
      loader_(&pipeline_, &journal_, report, clock) {
  AddReplayer();
}

Status ImportTarget::Connect(const std::string& source_password) {
  Result<Value> info = pipeline_.Ask(0, {"INFO"});
  if (info.status().message().find("NOAUTH") != std::string::npos && !source_password.empty()) {
    pipeline_.SetPassword(source_password);
    if (Result<Value> again = pipeline_.Ask(0, {"INFO"}); again.ok()) info = std::move(again);
  }
  KIWI_RETURN_IF_ERROR(info.status());
  if (info->error) return {StatusCode::kInvalidArgument, "Kiwi refuses INFO: " + info->text};
  infos_ = {info->text};
  if (InfoField(info->text, "cluster_enabled") == "1") KIWI_RETURN_IF_ERROR(pipeline_.FindShards());
  if (pipeline_.sharded()) {
    KIWI_ASSIGN_OR_RETURN(infos_, ReadInfos());
  }
  KIWI_ASSIGN_OR_RETURN(const Value status, pipeline_.Ask(0, {"RAFT.STATUS"}));
  fingerprint_ = ClusterFingerprint(status);
  cluster_id_ = status["cluster_id"].text;
  return pipeline_.ForEachPart([this](Queryable* part) { return NoteMembers(part); });
}

// A shard may be visited twice.
Status ImportTarget::NoteMembers(Queryable* shard) {
  KIWI_ASSIGN_OR_RETURN(const Value status, shard->Ask(0, {"RAFT.STATUS"}));
  if (!shard_fingerprints_.insert(ClusterFingerprint(status)).second) return {};
  std::ranges::move(OtherMembers(status), std::back_inserter(followers_));
  return {};
}

Result<std::vector<std::string>> ImportTarget::ReadInfos() {
  std::map<Queryable*, std::string> latest;  // A shard may be visited twice.
  KIWI_RETURN_IF_ERROR(pipeline_.ForEachPart([&latest](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Value info, part->Ask(0, {"INFO"}));
    latest[part] = info.text;
    return {};
  }));
  std::vector<std::string> infos;
  infos.reserve(latest.size());
  for (auto& [part, info] : latest) infos.push_back(std::move(info));
  return infos;
}

bool ImportTarget::starts_empty() const {
  return options_.flush || std::ranges::all_of(infos_, [](const std::string& info) {
           return KeysByDatabase(info).empty();
         });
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
        ConnectToMember(follower, options_.cluster.connect, kFollowerReplyMs);
    if (connection.status().code() == StatusCode::kConfig) {
      return connection.status().WithContext("cannot tell whether the source replicates Kiwi");
    }
    if (!connection.ok()) continue;
    const Result<Value> info = connection->client->Command({"INFO", "replication"});
    if (info.ok() && !id.empty() && InfoField(info->text, "master_replid") == id) return true;
  }
  return false;
}

Status ImportTarget::Check(const ImportNeeds& needs) {
  needs_ = needs;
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
    report_->Warn("Kiwi holds keys already, which stay (see --flush and --replace)");
  return options_.flush || options_.replace ? ConfirmLoss() : Status();
}

// A command from the shell's history, or a repeated job, has --yes already. So --yes does not count after a cutover.
Status ImportTarget::ConfirmLoss() const {
  uint64_t keys = 0;
  for (const std::string& info : infos_) {
    for (const auto& [db, count] : KeysByDatabase(info)) keys += count;
  }
  if (keys == 0) return {};
  const std::string loss =
      (options_.flush ? "--flush deletes the " : "--replace may overwrite the ") +
      std::to_string(keys) + " keys of cluster " + cluster_id_ + " at " +
      options_.cluster.nodes.front().ToString();
  if (const std::string record = ImportJournal::CutoverPath(cluster_id_); storage::Exists(record)) {
    return {StatusCode::kInvalidArgument,
            loss + ", where clients may have written since an earlier cutover. If those writes " +
                "may be lost, delete " + record};
  }
  return Confirm(loss + ".", options_.yes, "add --yes if no client has written there");
}

Status ImportTarget::Begin() {
  KIWI_RETURN_IF_ERROR(CheckStop());
  if (options_.flush) KIWI_RETURN_IF_ERROR(pipeline_.TellEachPart({"FLUSHALL"}));
  journal_.Open(fingerprint_, /*resume=*/!starts_empty() && !options_.replace, needs_.keys);
  loader_.Configure({.replace_keys = options_.replace,
                     .replace_libraries = options_.replace || options_.flush,
                     .hold_expiry = needs_.replays});
  begun_ = true;
  shown_ns_ = clock_->MonotonicNs();
  return {};
}

Status ImportTarget::CheckStop() const {
  return *stop_ ? Status(StatusCode::kAborted, "stopped before all data came") : Status();
}

Status ImportTarget::Add(rdb::FileEntry entry) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  copying_ = true;
  bytes_ += entry.key.size() + entry.value.size();
  return loader_.Add(std::move(entry));
}

Status ImportTarget::Add(Command command) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  if (commands() == 0) {
    KIWI_RETURN_IF_ERROR(loader_.Flush());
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
  // Keys that were there before may come from an import that was killed.
  if (needs_.replays || !starts_empty()) KIWI_RETURN_IF_ERROR(ReleaseTimes());
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> infos, ReadInfos());
  const uint64_t before = SumOfInfos(infos_, "evicted_keys");
  if (const uint64_t after = SumOfInfos(infos, "evicted_keys"); after > before) {
    report_->Miss(std::to_string(after - before) + " keys",
                  "Kiwi has evicted them (see maxmemory)");
  }
  return {};
}

Status ImportTarget::ReleaseTimes() {
  const Result<uint64_t> released = ReleaseExpiries(&pipeline_);
  if (released.ok()) {
    if (*released > 0) PrintNote(std::to_string(*released) + " expiry times are set");
    return {};
  }
  PrintNote("keys in Kiwi do not expire until you run `kiwi-ctl import --finish`");
  return released.status();
}

void ImportTarget::CloseJournal() {
  if (!journal_.resumed() || report_->missing() == 0) journal_.Remove();
}

Status ImportTarget::OnAnswer(const Pipeline::Request& request, const std::string& error) {
  if (error.empty() || error.starts_with("BUSYKEY")) {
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
  if (counts.libraries > 0)
    details += " and " + std::to_string(counts.libraries) + " function libraries";
  std::string more;
  if (counts.expired > 0) more += "; " + std::to_string(counts.expired) + " had expired";
  if (commands() > 0) more += "; " + std::to_string(commands()) + " commands followed";
  if (report_->missing() > 0) more += "; " + std::to_string(report_->missing()) + " not imported";
  std::printf("%s keys%s imported in %.1f s%s\n", std::to_string(counts.AllKeys()).c_str(),
              details.c_str(), static_cast<double>(clock_->MonotonicNs() - begin_ns_) / 1e9,
              more.c_str());
  std::fflush(stdout);
  Report({{"keys", counts.AllKeys()},
          {"libraries", counts.libraries},
          {"expired", counts.expired},
          {"commands", commands()},
          {"not_imported", report_->missing()}});
}

}  // namespace kiwi::ctl

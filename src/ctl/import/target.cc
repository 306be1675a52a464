#include "ctl/import/target.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <iterator>
#include <nlohmann/json.hpp>
#include <sstream>
#include <utility>

#include "backup/redis_commands.h"
#include "base/display.h"
#include "base/random.h"
#include "base/runtime/runtime.h"
#include "base/text.h"
#include "ctl/import/documents.h"
#include "ctl/import/key_state.h"
#include "ctl/import/source.h"
#include "ctl/output.h"
#include "ctl/queries.h"
#include "keyspace/rdb/format/encoding.h"
#include "net/resp/reply_check.h"

namespace kiwi::ctl {
namespace {

// With its footer, a value of this size fits the lowest proto-max-bulk-len.
constexpr size_t kWholeValueBytesMax = (size_t{1} << 20) - 16;
constexpr int64_t kProgressNs = 2'000'000'000;
constexpr int64_t kNodeReplyMs = 10'000;

// Returns the name and the first argument of each command.
std::string CommandNames(const Pipeline::Request& request) {
  constexpr size_t kShownBytes = 200;
  std::string text;
  for (const Command& command : backup::DecodeCommands(request.bytes)) {
    text += (text.empty() ? "" : ", ") + QuoteText(command[0]);
    if (command.size() > 1) text += " " + QuoteText(command[1].substr(0, kShownBytes));
  }
  return text + " in database " + std::to_string(request.db);
}

// Returns the sum of the shards' limits, or 0 if there is no limit.
uint64_t MemoryLimit(const std::vector<std::string>& infos) {
  uint64_t sum = 0;
  for (const std::string& info : infos) sum += InfoNumber(info, "maxmemory");
  return sum;
}

Pipeline::Request RestoreRequest(const rdb::FileEntry& entry, std::string_view payload) {
  const std::string ttl = std::to_string(entry.expires_at_ms < 0 ? 1 : entry.expires_at_ms);
  const std::string use = std::to_string(std::max(entry.idle_s, entry.frequency));
  std::vector<std::string_view> command = {"RESTORE", entry.key, ttl, payload, "ABSTTL", "REPLACE"};
  if (entry.idle_s >= 0) command.insert(command.end(), {"IDLETIME", use});
  if (entry.idle_s < 0 && entry.frequency >= 0) command.insert(command.end(), {"FREQ", use});
  return RequestOf(entry.db, entry.key, command);
}

Result<bool> ListsOtherImport(Queryable* shard) {
  KIWI_ASSIGN_OR_RETURN(const Value clients, shard->Ask(0, {"CLIENT", "LIST"}));
  std::istringstream lines(clients.text);
  for (std::string line; std::getline(lines, line);) {
    if (IsOtherImport(line)) return true;
  }
  return false;
}

}  // namespace

std::string EntryName(const rdb::FileEntry& entry) {
  return entry.kind == rdb::FileEntry::Kind::kKey ? KeyName(entry.db, entry.key)
                                                  : "an entry without a key";
}

ImportTarget::ImportTarget(const ImportOptions& options, const std::atomic<bool>* stop,
                           ImportReport* report, Clock* clock)
    : options_(options),
      stop_(stop),
      report_(report),
      clock_(clock),
      begin_ns_(clock->MonotonicNs()),
      id_(std::to_string(EntropySeed() / 2 + 1)),
      pipeline_(
          {.cluster = options.cluster,
           .on_answer = [this](const Pipeline::Request& request,
                               const std::string& error) { return OnAnswer(request, error); },
           .on_second = [this] { OnSecond(); },
           .greeting = {{"CLIENT", "SETNAME", ImportClientName()}, {"IMPORT", "ATTACH", id_}}},
          clock) {
  AddReplayer();
}

Replayer* ImportTarget::AddReplayer() {
  return &replayers_.emplace_back(&pipeline_, std::bind_front(&ImportTarget::ChangeFunctions, this),
                                  &changed_);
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
  return pipeline_.ForEachPart([this](Queryable* part) { return NoteShard(part); });
}

bool ImportTarget::NeedsPassword(const std::string& password) const {
  return std::ranges::any_of(options_.cluster.nodes, [&](const Address& node) {
    const auto client = Client::Connect(node, options_.cluster.connect, kNodeReplyMs);
    if (!client.ok()) return false;
    const Result<Replies> replies = (*client)->Commands({{"PING"}, {"AUTH", password}});
    return replies.ok() && IsError(replies->front(), {"NOAUTH"}) && !replies->back().error;
  });
}

// Records the cluster id, and the shard's fingerprint, followers and INFO.
Status ImportTarget::NoteShard(Queryable* shard) {
  KIWI_ASSIGN_OR_RETURN(const Value status, shard->Ask(0, {"RAFT.STATUS"}));
  if (status.error)
    return {StatusCode::kInvalidArgument, "Kiwi refuses RAFT.STATUS: " + status.text};
  cluster_id_ = status["cluster_id"].text;
  shard_fingerprints_.insert(ClusterFingerprint(status));
  std::ranges::move(OtherMembers(status), std::back_inserter(followers_));
  KIWI_ASSIGN_OR_RETURN(const Value info, shard->Ask(0, {"INFO"}));
  infos_.push_back(info.text);
  return {};
}

uint64_t ImportTarget::keys() const {
  uint64_t sum = 0;
  for (const auto& [db, count] : keys_) sum += count;
  return sum;
}

uint64_t ImportTarget::commands() const {
  uint64_t sum = 0;
  for (const Replayer& replayer : replayers_) sum += replayer.commands();
  return sum;
}

Result<bool> ImportTarget::HasStream(const std::string& id) const {
  for (const std::string& info : infos_) {
    if (InfoField(info, "master_replid") == id) return true;
  }
  for (const Member& follower : followers_) {
    const Result<MemberConnection> connection =
        ConnectToMember(follower, options_.cluster.connect, kNodeReplyMs);
    if (connection.status().code() == StatusCode::kMismatch) {
      return connection.status().WithContext("cannot tell whether the source replicates Kiwi");
    }
    if (!connection.ok()) continue;
    const Result<Value> info = connection->client->Command({"INFO", "replication"});
    if (info.ok() && InfoField(info->text, "master_replid") == id) return true;
  }
  return false;
}

// --- Entering and leaving import mode ---

void ImportTarget::PlanMemory(const ImportNeeds& needs) const {
  const auto limit = static_cast<int64_t>(MemoryLimit(infos_));
  report_->Plan("memory needed",
                fmt::format("about {} for {} keys; Kiwi's maxmemory is {}",
                            DescribeSize(static_cast<int64_t>(needs.memory_bytes)), needs.keys,
                            limit == 0 ? "unlimited" : DescribeSize(limit)));
}

Status ImportTarget::Check(const ImportNeeds& needs) {
  needs_ = needs;
  for (const uint64_t db : needs.databases) KIWI_RETURN_IF_ERROR(pipeline_.CheckDatabase(db));
  if (const uint64_t limit = MemoryLimit(infos_); limit != 0 && needs.memory_bytes > limit) {
    PrintNote("the data exceed Kiwi's maxmemory, and nothing is evicted during an import");
    KIWI_RETURN_IF_ERROR(report_->StopUnlessKeepGoing());
  }
  return CheckMayOwn();
}

Result<std::string> ImportTarget::ReadLatestImport(Queryable* shard, std::string* id) const {
  KIWI_ASSIGN_OR_RETURN(const Value latest, shard->Ask(0, {"IMPORT", "STATUS"}));
  if (latest.error) {
    return Status(StatusCode::kInvalidArgument, "Kiwi refuses IMPORT: " + latest.text);
  }
  *id = latest["id"].text;
  if (latest["state"].text != "running") return latest["state"].text;
  // The connection of an import that has just been killed stays while its commands are applied.
  const runtime::Deadline deadline = runtime::System().After(2s);
  do {
    KIWI_ASSIGN_OR_RETURN(const bool connected, ListsOtherImport(shard));
    if (!connected) return latest["state"].text;
  } while (deadline.Pause(100ms));
  return Status(StatusCode::kBusy,
                "another import into this cluster is running; end it first. If its machine is "
                "gone, close its connection with CLIENT KILL");
}

Status ImportTarget::CheckMayOwn() {
  std::set<std::string> states;
  KIWI_RETURN_IF_ERROR(pipeline_.ForEachPart([&](Queryable* shard) -> Status {
    std::string id;
    KIWI_ASSIGN_OR_RETURN(const std::string state, ReadLatestImport(shard, &id));
    states.insert(state);
    return {};
  }));
  KIWI_ASSIGN_OR_RETURN(const uint64_t keys, CountKeys(&pipeline_));
  KIWI_ASSIGN_OR_RETURN(const Libraries libraries, FunctionLibraries(&pipeline_, "Kiwi"));
  // --yes does not override this check, because a command that is rerun by accident, from the shell
  // history or by a repeated job, would already have that flag.
  if (states.contains("migrated") && !states.contains("running") && keys > 0) {
    return {StatusCode::kInvalidArgument,
            "a migration to cluster " + cluster_id_ +
                " has finished, and another import would delete what clients have written since.\n"
                "  To roll back to the source after a cutover, run kiwi-ctl import --unpause URL.\n"
                "  To start again and lose those writes, run FLUSHALL on every shard"};
  }
  const uint64_t items = keys + libraries.size();
  if (items <= std::exchange(confirmed_items_, items)) return {};
  const std::string data =
      fmt::format("the {} keys and {} function libraries of cluster {} at {}", keys,
                  libraries.size(), cluster_id_, options_.cluster.nodes.front().ToString());
  if (!options_.flush) {
    return {StatusCode::kInvalidArgument,
            "an import needs an empty cluster; add --flush to delete " + data};
  }
  return Confirm("--flush deletes " + data + ".", options_.yes || options_.dry_run,
                 "add --yes if no client has written there");
}

Status ImportTarget::Begin() {
  KIWI_RETURN_IF_ERROR(CheckStop());
  KIWI_RETURN_IF_ERROR(CheckMayOwn());
  begun_ = true;  // Set first, because some shards may enter the mode even if the call fails.
  KIWI_RETURN_IF_ERROR(pipeline_.TellEachPart({"IMPORT", "BEGIN", id_}));
  shown_ns_ = clock_->MonotonicNs();
  if (options_.flush) {
    KIWI_RETURN_IF_ERROR(pipeline_.TellEachPart({"FLUSHALL"}));
    return ChangeFunctions({"FUNCTION", "FLUSH"});
  }
  KIWI_ASSIGN_OR_RETURN(const uint64_t keys, CountKeys(&pipeline_));
  if (keys == 0) return {};
  KIWI_RETURN_IF_ERROR(End(/*migrated=*/false));
  return {StatusCode::kInvalidArgument, "a client has just written to Kiwi, which must be empty"};
}

Status ImportTarget::End(bool migrated) {
  KIWI_RETURN_IF_ERROR(Flush());
  Command end = {"IMPORT", "END", id_};
  if (migrated) end.emplace_back("MIGRATED");
  KIWI_RETURN_IF_ERROR(pipeline_.TellEachPart(end));
  ended_ = true;
  return {};
}

Status ImportTarget::EndAbandoned() {
  KIWI_RETURN_IF_ERROR(pipeline_.ForEachPart([this](Queryable* shard) -> Status {
    std::string id;
    KIWI_ASSIGN_OR_RETURN(const std::string state, ReadLatestImport(shard, &id));
    if (state != "running") return {};
    report_->Warn("the import had not finished, so keys may be missing, outdated or incomplete");
    return shard->TellEachPart({"IMPORT", "END", id});
  }));
  PrintLine("Kiwi is not in import mode, and accepts writes");
  return {};
}

// --- Adding data ---

Status ImportTarget::CheckStop() const {
  return *stop_ ? Status(StatusCode::kAborted, "stopped before all data arrived") : Status();
}

Status ImportTarget::Add(rdb::FileEntry entry) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  copying_ = true;
  bytes_ += entry.key.size() + entry.value.size();
  if (!entry.unsupported.empty()) return report_->Refuse(EntryName(entry), entry.unsupported);
  if (!entry.dropped.empty()) report_->Warn(entry.dropped);
  if (entry.kind == rdb::FileEntry::Kind::kModuleData) return {};
  if (entry.kind == rdb::FileEntry::Kind::kLibrary) {
    return ChangeFunctions({"FUNCTION", "LOAD", std::move(entry.value)});
  }
  if (!needs_.replays && entry.expires_at_ms != 0 && entry.expires_at_ms <= clock_->WallMs()) {
    ++expired_;
    return {};
  }
  return Store(std::move(entry), /*counts=*/true);
}

Status ImportTarget::Add(Command command) {
  KIWI_RETURN_IF_ERROR(CheckStop());
  if (pipeline_.repeatable()) {
    KIWI_RETURN_IF_ERROR(pipeline_.Flush());
    pipeline_.SetRepeatable(false);
  }
  copying_ = true;
  return replayer().Add(std::move(command));
}

Status ImportTarget::Replace(rdb::FileEntry entry) {
  if (!entry.value.empty()) return Store(std::move(entry), /*counts=*/false);
  return pipeline_.Send(RequestOf(entry.db, entry.key, {"DEL", entry.key}));
}

Status ImportTarget::Store(rdb::FileEntry entry, bool counts) {
  if (auto converted = backup::ConvertDocument(entry.value)) entry.value = std::move(*converted);
  if (entry.value.size() > kWholeValueBytesMax) return StoreInPieces(std::move(entry), counts);
  Pipeline::Request request = RestoreRequest(entry, rdb::SealPayload(std::move(entry.value)));
  request.is_key = counts;
  return pipeline_.Send(std::move(request));
}

// A piece must not be applied twice, so after a failover the key starts again with its first piece.
Status ImportTarget::StoreInPieces(rdb::FileEntry entry, bool counts) {
  KIWI_RETURN_IF_ERROR(pipeline_.Flush());
  const std::vector<std::string> pieces = SplitIntoPieces(std::exchange(entry.value, {}));
  if (pieces.empty()) return report_->Refuse(EntryName(entry), "its value is malformed");
  const bool repeatable = pipeline_.repeatable();
  pipeline_.SetRepeatable(false);
  Status status = SendPieces(entry, pieces);
  constexpr int kRetries = 3;
  for (int retry = 0; retry < kRetries && status.code() == StatusCode::kUnknownOutcome; ++retry) {
    PrintNote("Kiwi has changed its leader; sending " + EntryName(entry) + " again");
    pipeline_.Abandon();
    status = SendPieces(entry, pieces);
  }
  const std::string error = std::exchange(piece_error_, std::nullopt).value_or("");
  KIWI_RETURN_IF_ERROR(status);
  pipeline_.SetRepeatable(repeatable);
  if (error.empty()) {
    if (counts) ++keys_[entry.db];
    return {};
  }
  KIWI_RETURN_IF_ERROR(pipeline_.Ask(entry.db, {"DEL", entry.key}).status());
  return report_->Refuse(EntryName(entry), error);
}

Status ImportTarget::SendPieces(const rdb::FileEntry& entry,
                                const std::vector<std::string>& pieces) {
  piece_error_.emplace();
  KIWI_RETURN_IF_ERROR(pipeline_.Send(RestoreRequest(entry, pieces.front())));
  for (size_t i = 1; i < pieces.size() && piece_error_ == ""; ++i) {
    KIWI_RETURN_IF_ERROR(
        pipeline_.Send(RequestOf(entry.db, entry.key, {"IMPORT", "APPEND", entry.key, pieces[i]})));
  }
  return pipeline_.Flush();
}

Status ImportTarget::ChangeFunctions(Command command) {
  const std::string action = command.size() > 1 ? AsciiLower(command[1]) : "";
  if (action == "load") command = {"FUNCTION", "LOAD", "REPLACE", command.back()};
  if (action == "restore" && command.size() > 2 && !EqualsLower(command.back(), "flush")) {
    command = {"FUNCTION", "RESTORE", command[2], "REPLACE"};
  }
  KIWI_ASSIGN_OR_RETURN(const Value reply, pipeline_.Ask(0, command));
  if (action == "load" && !reply.error) libraries_.insert(reply.text);
  if (!reply.error || (action == "delete" && reply.text == "ERR Library not found")) return {};
  const std::string& code = command.back();
  return report_->Refuse(
      action == "load" ? "the library " + code.substr(0, code.find('\n')) : "FUNCTION " + action,
      reply.text);
}

Status ImportTarget::Flush() {
  KIWI_RETURN_IF_ERROR(pipeline_.Flush());
  copying_ = false;
  return {};
}

Status ImportTarget::OnAnswer(const Pipeline::Request& request, const std::string& error) {
  if (error.empty()) {
    if (request.is_key) ++keys_[request.db];
    return {};
  }
  // All later writes would fail too, so even --keep-going stops here.
  if (resp::ErrorCode(error) == "READONLY") return {StatusCode::kInvalidArgument, error};
  if (piece_error_) {
    if (piece_error_->empty()) piece_error_ = error;
    return {};
  }
  return report_->Refuse(request.is_key
                             ? KeyName(request.db, backup::DecodeCommands(request.bytes).front()[1])
                             : CommandNames(request),
                         error);
}

void ImportTarget::OnSecond() {
  if (keep_alive_) keep_alive_();
  const int64_t now_ns = clock_->MonotonicNs();
  if (!copying_ || now_ns - shown_ns_ < kProgressNs) return;
  shown_ns_ = now_ns;
  std::string line = std::to_string(keys()) + " keys";
  if (needs_.keys > 0)
    line += " (" + std::to_string(std::min<uint64_t>(100, keys() * 100 / needs_.keys)) + " %)";
  line += ", " + std::to_string(bytes_ >> 20) + " MB";
  if (commands() > 0) line += ", " + std::to_string(commands()) + " commands";
  PrintNote(line);
}

void ImportTarget::Summarize() const {
  std::string details;
  for (const auto& [db, count] : keys_) {
    details += (details.empty() ? " (" : ", ") + std::to_string(count) + " in database " +
               std::to_string(db);
  }
  if (!details.empty()) details += ")";
  if (!libraries_.empty())
    details += " and " + std::to_string(libraries_.size()) + " function libraries";
  std::string more;
  if (expired_ > 0) more += "; " + std::to_string(expired_) + " had expired";
  if (commands() > 0) more += "; " + std::to_string(commands()) + " commands followed";
  if (report_->missing() > 0) more += "; " + std::to_string(report_->missing()) + " not imported";
  PrintLine(fmt::format("{} keys{} imported in {:.1f} s{}", keys(), details,
                        static_cast<double>(clock_->MonotonicNs() - begin_ns_) / 1e9, more));
  Report({{"keys", keys()},
          {"libraries", libraries_.size()},
          {"expired", expired_},
          {"commands", commands()},
          {"not_imported", report_->missing()}});
}

}  // namespace kiwi::ctl

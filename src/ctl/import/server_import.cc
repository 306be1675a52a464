#include "ctl/import/server_import.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <cstdio>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/text.h"
#include "ctl/import/feed.h"
#include "ctl/import/fence.h"
#include "ctl/import/held_expiry.h"
#include "ctl/import/key_state.h"
#include "ctl/import/report.h"
#include "ctl/import/source.h"
#include "ctl/import/user_copier.h"
#include "ctl/output.h"
#include "ctl/queries.h"

namespace kiwi::ctl {

namespace {

// --- Comparison ---

// Compares all keys and function libraries of the source with those of Kiwi.
class Comparison {
 public:
  struct Options {
    // Returns true if a key in Kiwi was imported from the source, in which case it must exist in
    // the source too. If null, keys that exist only in Kiwi are not checked.
    std::function<bool(const std::string& key)> is_imported;
    // Set if Kiwi merges several sources. Keys for which is_imported returns false are then not
    // looked up in the source: they belong to other sources, and a source shard would answer MOVED.
    bool merges = false;
    // If `reads.durations` is set, the source predates Redis 7.0, and replicates relative TTLs
    // instead of absolute times. Keys in Kiwi then expire late by the import's lag, which the
    // comparison corrects.
    KeyReadOptions reads;
    const LibraryCopier* libraries = nullptr;  // Null unless the source lists its libraries.
    // Called before each page of keys. Returning an error ends the comparison.
    std::function<Status(uint64_t compared)> on_page;
    // Used only with `reads.durations`. A key that is missing from the source counts as expired if
    // Kiwi's copy expires within this many milliseconds.
    int64_t lag_ms_max = 0;
  };

  Comparison(Queryable* source, Queryable* kiwi, Options options, ImportReport* report,
             Clock* clock)
      : source_(source),
        kiwi_(kiwi),
        options_(std::move(options)),
        report_(report),
        clock_(clock) {}

  // Compares both sides, and reports each difference. Expiry times in Kiwi must still be held
  // (held_expiry.h). Returns kInvalidArgument if a server refuses a command.
  Status Run();
  uint64_t compared() const { return compared_; }
  // Returns false until the source has answered its first reads. Kiwi is not asked before that.
  bool begun() const { return begun_; }

 private:
  using Keys = std::vector<std::string>;

  Status ForEachPage(Queryable* server, Status (Comparison::*visit)(uint64_t, const Keys&));
  Status CompareKeys(uint64_t db, const Keys& keys);
  Status CompareKeysThatSourceLacks(uint64_t db, const Keys& keys);
  Status CorrectExpiries(uint64_t db, const Keys& keys, const std::vector<KeyState>& theirs,
                         std::vector<KeyState>* ours);
  Status CompareLibraries();

  Queryable* const source_;
  Queryable* const kiwi_;
  const Options options_;
  ImportReport* const report_;
  Clock* const clock_;
  bool begun_ = false;
  uint64_t compared_ = 0;
  // The number of keys that exist only in Kiwi, but do not count as differences.
  uint64_t only_in_kiwi_ = 0;
};

Status Comparison::Run() {
  KIWI_RETURN_IF_ERROR(source_->ForEachPart(
      [this](Queryable* part) { return ForEachPage(part, &Comparison::CompareKeys); }));
  begun_ = true;
  if (options_.is_imported) {
    KIWI_RETURN_IF_ERROR(kiwi_->ForEachPart([this](Queryable* part) {
      return ForEachPage(part, &Comparison::CompareKeysThatSourceLacks);
    }));
  }
  if (only_in_kiwi_ > 0) {
    report_->Warn(fmt::format("Kiwi keeps {} keys that the source lacks", only_in_kiwi_));
  }
  return options_.libraries != nullptr ? CompareLibraries() : Status();
}

Status Comparison::ForEachPage(Queryable* server,
                               Status (Comparison::*visit)(uint64_t, const Keys&)) {
  KIWI_ASSIGN_OR_RETURN(const client::Value info, server->Ask(0, {"INFO", "keyspace"}));
  if (info.error) {
    return {StatusCode::kInvalidArgument, "INFO was refused: " + info.text};
  }
  for (const auto& database : KeysByDatabase(info.text)) {
    const uint64_t db = database.first;
    const auto visit_page = [&](const Keys& keys) {
      KIWI_RETURN_IF_ERROR(options_.on_page(compared_));
      return (this->*visit)(db, keys);
    };
    KIWI_RETURN_IF_ERROR(server->Scan(db, visit_page));
  }
  return {};
}

Status Comparison::CompareKeys(uint64_t db, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const auto theirs, ReadKeyStates(source_, db, keys, options_.reads));
  begun_ = true;
  KIWI_ASSIGN_OR_RETURN(auto ours, ReadKeyStates(kiwi_, db, keys));
  if (options_.reads.durations) KIWI_RETURN_IF_ERROR(CorrectExpiries(db, keys, theirs, &ours));
  for (size_t i = 0; i < keys.size(); ++i) {
    const std::string difference =
        Difference(theirs[i], ours[i], clock_->WallMs(), /*old_source=*/options_.reads.durations);
    if (!difference.empty()) report_->Miss(KeyName(db, keys[i]), difference);
    if (!theirs[i].payload.empty()) ++compared_;
  }
  return {};
}

Status Comparison::CompareKeysThatSourceLacks(uint64_t db, const Keys& keys) {
  std::vector<Command> commands;
  for (const std::string& key : keys) {
    if (!options_.merges || options_.is_imported(key)) commands.push_back({"EXISTS", key});
  }
  if (commands.empty()) return {};
  KIWI_ASSIGN_OR_RETURN(const Replies exists, source_->AskAll(db, commands));
  Keys lacking;
  for (size_t i = 0; i < commands.size(); ++i) {
    if (exists[i].error)
      return {StatusCode::kInvalidArgument, "EXISTS was refused: " + exists[i].text};
    if (exists[i].number() != 0) continue;
    if (const std::string& key = commands[i][1]; options_.is_imported(key)) {
      lacking.push_back(key);
    } else {
      ++only_in_kiwi_;
    }
  }
  return lacking.empty() ? Status() : CompareKeys(db, lacking);
}

Status Comparison::CorrectExpiries(uint64_t db, const Keys& keys,
                                   const std::vector<KeyState>& theirs,
                                   std::vector<KeyState>* ours) {
  std::vector<Command> commands;
  // For each command, the index of its key and the corrected expiry time.
  std::vector<std::pair<size_t, int64_t>> corrections;
  const int64_t due_ms = clock_->WallMs() + options_.lag_ms_max + kExpiryToleranceMs;
  for (size_t i = 0; i < keys.size(); ++i) {
    // Treat a key that is missing from the source as expired, because a paused source hides expired
    // keys without sending a DEL. However, Kiwi's expiry time is late by at most the import's lag,
    // so a key that is due after `due_ms` cannot have expired.
    if (theirs[i].payload.empty() && (*ours)[i].expires_at_ms > due_ms) continue;
    const int64_t wanted_ms = theirs[i].payload.empty() ? 1 : theirs[i].expires_at_ms;
    if (wanted_ms == 0 || (*ours)[i].expires_at_ms - kExpiryToleranceMs / 2 <= wanted_ms) continue;
    corrections.emplace_back(i, wanted_ms);
    commands.push_back(ChangeHeldTime(keys[i], wanted_ms));
  }
  KIWI_ASSIGN_OR_RETURN(const Replies replies, kiwi_->AskAll(db, commands));
  for (size_t i = 0; i < replies.size(); ++i) {
    const auto [index, at_ms] = corrections[i];
    if (replies[i].error) report_->Miss(KeyName(db, keys[index]), replies[i].text);
    if (replies[i].integer && replies[i].number() == 1) (*ours)[index].expires_at_ms = at_ms;
  }
  return {};
}

Status Comparison::CompareLibraries() {
  KIWI_ASSIGN_OR_RETURN(Libraries ours, FunctionLibraries(kiwi_, "Kiwi"));
  Libraries extra = ours;
  KIWI_RETURN_IF_ERROR(source_->ForEachPart([&](Queryable* part) -> Status {
    KIWI_ASSIGN_OR_RETURN(const Libraries theirs, FunctionLibraries(part, "the source"));
    for (const auto& [name, code] : theirs) {
      if (ours[name] != code) report_->Miss("the library " + name, "Kiwi lacks this version of it");
      extra.erase(name);
    }
    return {};
  }));
  for (const auto& [name, code] : extra) {
    if (options_.libraries->IsOurs(code)) report_->Miss("the library " + name, "only Kiwi has it");
  }
  return {};
}

// --- CutoverWatch ---

using Feeds = std::vector<std::unique_ptr<Feed>>;

// Watches the paused source after a cutover, while its clients move to Kiwi. If the source still
// takes a write, the write is reported instead of forwarded, because Kiwi may have a newer value.
class CutoverWatch {
 public:
  // `fence` must be committed, and all changes that `feeds` and `users` have found so far must
  // already be in Kiwi. `users` may be null. `feeds` has one feed for each server of `source`.
  CutoverWatch(SourceCluster* source, const Feeds* feeds, UserCopier* users, SourceFence* fence,
               ImportReport* report, Clock* clock)
      : source_(source),
        feeds_(feeds),
        users_(users),
        fence_(fence),
        report_(report),
        clock_(clock) {}

  // Returns once no application is connected to the source. If `stop` becomes set, returns after
  // one last check. If `wait` is false, checks only once. Returns kAborted if the source may have
  // taken writes that cannot be listed.
  Status Run(bool wait, const std::atomic<bool>& stop);

 private:
  // Checks all servers once. Returns a description of the clients that have not moved yet, or an
  // empty string.
  Result<std::string> Look();
  // Handles the result of checking one server. A transient failure is stored in unwatched_, and any
  // other failure is returned, normally as kAborted.
  Status NoteLook(const Address& server, const Status& status);

  SourceCluster* const source_;
  const Feeds* const feeds_;
  UserCopier* const users_;
  SourceFence* const fence_;
  ImportReport* const report_;
  Clock* const clock_;
  std::map<Address, uint64_t> reported_changes_;
  Status unwatched_;  // Why the last Look was incomplete.
};

constexpr auto kLookPeriod = std::chrono::milliseconds(250);
// The source must be without clients for this long, because a single check would usually miss a
// client that connects for each request.
constexpr int64_t kNoClientsNs = 1'000'000'000;
constexpr int64_t kRemindNs = 10'000'000'000;

Status CutoverWatch::Run(bool wait, const std::atomic<bool>& stop) {
  int64_t seen_ns = clock_->MonotonicNs();
  int64_t remind_ns = seen_ns;
  while (true) {
    const bool last = !wait || stop;
    KIWI_ASSIGN_OR_RETURN(std::string remaining, Look());
    if (last) KIWI_RETURN_IF_ERROR(unwatched_);
    if (remaining.empty()) remaining = unwatched_.message();
    const int64_t now_ns = clock_->MonotonicNs();
    if (remaining.empty() && (last || now_ns - seen_ns >= kNoClientsNs)) {
      PrintLine("No client is left on the source");
      return {};
    }
    if (last) {
      PrintNote("the source stays paused, and is no longer watched: " + remaining);
      PrintNote(
          "move these clients to Kiwi. To roll back instead, use kiwi-ctl import --unpause URL");
      return {};
    }
    if (!remaining.empty()) seen_ns = now_ns;
    if (!remaining.empty() && now_ns >= remind_ns) {
      remind_ns = now_ns + kRemindNs;
      PrintNote("waiting for the clients to move: " + remaining);
    }
    std::this_thread::sleep_for(kLookPeriod);
  }
}

Status CutoverWatch::NoteLook(const Address& server, const Status& status) {
  if (status.ok() || status.code() == StatusCode::kAborted ||
      status.code() == StatusCode::kUnknownOutcome) {
    return status;
  }
  const Status unknown =
      WritesUnknown(server, "cannot be watched (" + std::string(status.message()) + ")");
  if (status.code() != StatusCode::kNetwork && status.code() != StatusCode::kUnavailable)
    return unknown;
  // Stopping the source is one way to move its clients, so a closed port is no error.
  if (NobodyListens(server)) {
    report_->Warn(server.ToString() +
                  " refuses connections and counts as stopped; keep it stopped. Its last writes "
                  "and changes of users are unknown");
  } else {
    unwatched_ = unknown;
  }
  return {};
}

Result<std::string> CutoverWatch::Look() {
  unwatched_ = {};
  if (const Status renewed = fence_->Renew();
      !renewed.ok() && renewed.code() != StatusCode::kNetwork) {
    report_->Warn(std::string(renewed.message()));
  }
  for (size_t i = 0; i < feeds_->size(); ++i) {
    KIWI_RETURN_IF_ERROR(
        NoteLook(source_->servers()[i].address().address, (*feeds_)[i]->ReportLateWrites()));
  }
  std::string remaining;
  for (const SourceFence::ServerState& server : fence_->States()) {
    const std::string name = server.address.ToString();
    if (const uint64_t before = std::exchange(reported_changes_[server.address], server.changes);
        server.changes > before) {
      report_->Miss(std::to_string(server.changes - before) + " changes on " + name,
                    "the source made them after the cutover");
    }
    if (server.status.code() == StatusCode::kMismatch) {
      return WritesUnknown(server.address, "has restarted without its pause");
    }
    KIWI_RETURN_IF_ERROR(NoteLook(server.address, server.status));
    if (!server.status.ok() || server.clients.empty()) continue;
    remaining += fmt::format("{}{} has {} clients, such as {}", remaining.empty() ? "" : "; ", name,
                             server.clients.size(), server.clients.front());
  }
  if (users_ != nullptr) {
    KIWI_RETURN_IF_ERROR(NoteLook(source_->first().address().address, users_->ReportLateChanges()));
  }
  return remaining;
}

// --- ServerImport ---

std::string AdviceWhenClose(const ImportOptions& options) {
  if (options.cutover) {
    return options.follow ? fmt::format(": kill -USR1 {} starts the cutover", getpid()) : "";
  }
  return ": stop the writers of the source, press Ctrl-C, and move the clients if the exit code is "
         "0";
}

Status CannotFence(const Status& why) {
  // Add no advice for kAborted: it means that the source has changed, not that it is misconfigured.
  if (why.ok() || why.code() == StatusCode::kAborted) return why;
  return {why.code(),
          fmt::format("cannot stop all writes to the source: {}. Correct that, or stop its "
                      "writers yourself and use --follow instead of --cutover",
                      why.message())};
}

class ServerImport {
 public:
  ServerImport(const ImportOptions& options, const SourceAddress& address,
               const ImportSignals* signals, ImportTarget* target, ImportReport* report,
               Clock* clock)
      : options_(options),
        address_(address),
        signals_(signals),
        target_(target),
        report_(report),
        clock_(clock),
        source_(address) {}

  Status Run();
  // Undoes the pause of an earlier cutover. Does not use the target.
  Status Unpause();

 private:
  // Sets info_ and in_cluster_.
  Status ReadSourceInfo();
  void MakeFence(bool whole_cluster);
  // Checks the source and the target before the import, without modifying either.
  Status Check();
  // Refuses a source that cannot be imported in the requested way.
  Status CheckSource(SourceServer* source, const std::string& info);
  // Fails if this INFO reply comes from a replica and the import is to pause or unpause the source.
  Status CheckIsMaster(const std::string& info) const;
  // Refuses a cutover unless the whole source can be fenced.
  Status CheckFence();
  // Fails if a replica has left the source's replication tree. For a cutover, it also adds the
  // remaining replicas to the fence.
  Status CheckReplicas();
  Status CheckUsers(const std::string& default_password);
  // ACL users are copied only from the first master, so this reports the users that exist only on
  // other masters.
  Status CheckOtherUsers();

  // Appends a replica feed to feeds_, or a scan feed if the server refuses PSYNC.
  Status OpenFeed(SourceServer* server);
  Status CopyData(SourceServer* server);
  Status Follow();
  Status CatchUp();
  Status CatchUpFully();
  // Copies ACL user changes from the source. If its users cannot be read, fails when `last` is
  // true, and otherwise only warns.
  Status UpdateUsers(bool last);
  // Keeps the feeds' connections alive while the import is busy elsewhere.
  void KeepAlive();

  // Fails if a signal has cancelled the cutover.
  Status CheckNotStopped() const;
  // Checks that Kiwi has all data of the source, and that the source takes no more writes.
  Status Verify();
  // Pause and ObserveQuiet each perform the final catch-up, and then set final_changes_.
  Status Pause();
  Status ObserveQuiet();
  Status Compare();
  // Fails if the source has taken a write since final_changes_ was set.
  Status CheckNoWrites();
  // Fails if the source has taken a write, failed over or moved a slot since Pause.
  Status CheckPauseHeld();
  // Pauses the source for 24 hours. If the preceding short pause has lapsed, fails and lets the
  // source take writes again.
  Status Commit();

  uint64_t Changes() const;
  KeyReadOptions SourceReads() const;
  bool Arrived() const { return report_->missing() == 0 || options_.keep_going; }
  bool follows() const { return options_.forwards_changes(); }
  bool SourceIsBefore(int major, int minor) const;
  bool SourceIsKiwi() const { return !InfoField(info_, "kiwi_version").empty(); }
  bool SourceIsKvrocks() const { return !InfoField(info_, "kvrocks_version").empty(); }
  // Returns true if the import leaves out other masters of the source.
  bool SourceIsShard() const { return in_cluster_ && options_.only_this_node; }
  // Returns true if all keys in Kiwi come from this import.
  bool OwnsAllKeys() const { return target_->starts_empty() && !SourceIsShard(); }

  const ImportOptions& options_;
  const SourceAddress address_;
  const ImportSignals* const signals_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  SourceCluster source_;
  ReplicaTracker replicas_;
  Feeds feeds_;  // One for each server whose copy has begun.
  size_t scan_feeds_ = 0;
  std::optional<SourceFence> fence_;  // Only for --cutover and --unpause.
  std::unique_ptr<UserCopier> users_;
  // The addresses and ids by which a later import recognises the source.
  std::set<std::string> source_names_;
  bool lists_libraries_ = false;
  std::string info_;  // The INFO reply of the server on the command line, from before the import.
  bool in_cluster_ = false;
  bool paused_ = false;
  int64_t began_ns_ = 0;
  uint64_t final_changes_ = 0;
};

Status ServerImport::Run() {
  began_ns_ = clock_->MonotonicNs();
  KIWI_RETURN_IF_ERROR(Check());
  target_->SetKeepAlive([this] { KeepAlive(); });
  Status status;
  for (SourceServer& server : source_.servers()) {
    if (status.ok()) status = CopyData(&server);
    for (SourceServer& idle : source_.servers()) idle.DropClosedConnection();
  }
  if (status.ok()) status = target_->libraries().Copy();
  if (status.ok() && follows()) status = Follow();
  if (status.ok() && follows()) status = Verify();
  if (status.ok()) status = source_.CheckUnchanged();
  if (status.ok() && !follows()) {
    report_->Warn(
        std::string("nothing was compared, and later writes to the source are missing") +
        (source_.several() ? ". Keys of slots that moved meanwhile can be missing too" : "") +
        "; only --follow and --cutover compare");
  }
  // Unless the cutover can still succeed, let the source's pause expire now rather than after
  // ImportTarget::End, which can take minutes.
  if (paused_ && (!status.ok() || !Arrived())) fence_->Release();
  if (const Status ended = target_->End(); status.ok()) status = ended;
  // Copy the ACL users once more, because CLIENT PAUSE does not block ACL changes.
  if (status.ok() && follows()) status = UpdateUsers(/*last=*/true);
  if (status.ok() && users_) status = users_->CopyAll();
  if (status.ok() && follows() && !options_.cutover) status = CheckReplicas();
  if (status.ok() && options_.cutover && Arrived()) status = Commit();
  target_->SetKeepAlive({});
  const bool finished = status.ok() && follows() && Arrived();
  if (finished) {
    // Collect the source's names again: replicas may have attached since Check, and the first PSYNC
    // changes a master's replication id.
    source_names_.merge(replicas_.Names());
    if (fence_) source_names_.merge(fence_->Names());
    target_->RecordMigration(source_names_);
  }
  if (status.ok()) target_->Finish();
  if (!paused_) return status;
  if (!finished) {
    fence_->Release();
    PrintNote(
        fmt::format("no cutover: this import's short pause of the source ends within {} seconds",
                    kHoldMs / 1000));
    return status;
  }
  Report({{"cutover", true}});
  PrintEvent("Writes on the source are paused for 24 hours: clients can move to Kiwi",
             {{"event", "clients_can_move"}});
  return CutoverWatch(&source_, &feeds_, users_.get(), &*fence_, report_, clock_)
      .Run(!options_.no_watch, signals_->stop);
}

Status ServerImport::Unpause() {
  Status found = ReadSourceInfo();
  if (!in_cluster_ || SourceIsShard()) KIWI_RETURN_IF_ERROR(CheckIsMaster(info_));
  MakeFence(/*whole_cluster=*/false);
  if (!fence_->recorded()) {
    KIWI_RETURN_IF_ERROR(found);
    report_->Warn(
        "this machine has no record of a cutover from this address, so servers that are not "
        "connected to the source now may stay paused");
  }
  if (found.ok()) found = fence_->Survey(source_.servers());
  if (in_cluster_ && !SourceIsShard() && !fence_->States().empty())
    found = fence_->IncludeCluster();
  // Ignore unreachable servers here. Recall, below, fails if one of them is recorded as paused.
  if (fence_->recorded() && found.code() == StatusCode::kNetwork) found = {};
  if (const Status recalled = fence_->Recall(); found.ok()) found = recalled;
  // If no server can be unpaused, return without touching the Sentinels. Otherwise they would fail
  // over from a master that is still paused.
  if (fence_->States().empty())
    KIWI_RETURN_IF_ERROR(found.WithContext("the source may still be paused"));
  // With --only-this-node, do not unpause other shards. They may have had their own cutovers, so
  // their clients may already be writing to Kiwi.
  if (options_.only_this_node && fence_->HasOutsiders()) {
    fence_->DropOutsiders();
    if (fence_->States().empty()) {
      return {StatusCode::kUnavailable,
              "cannot tell which servers belong to this one; name a running master"};
    }
  }
  std::string plan = "--unpause releases these servers:";
  for (const auto& server : fence_->States()) plan += " " + server.address.ToString();
  KIWI_RETURN_IF_ERROR(Confirm(plan, options_.yes || !fence_->HasOutsiders(),
                               "add --yes, or --only-this-node for one master and its replicas"));
  if (signals_->stop) return {StatusCode::kAborted, "stopped; the source stays paused"};
  const Status undone = fence_->Undo();
  KIWI_RETURN_IF_ERROR(
      (found.ok() ? undone : found).WithContext("a part of the source may still be paused"));
  PrintLine("The source is no longer paused");
  report_->Warn(
      "the source is missing everything that clients have written to Kiwi since the cutover");
  return {};
}

Status ServerImport::ReadSourceInfo() {
  KIWI_ASSIGN_OR_RETURN(const Value info, source_.Ask(0, {"INFO"}));
  if (IsError(info, {"NOAUTH"})) {
    return {StatusCode::kInvalidArgument,
            "the source needs a password (KIWI_IMPORT_AUTH): " + info.text};
  }
  info_ = info.text;
  in_cluster_ = InfoField(info_, "cluster_enabled") == "1";
  if (InfoField(info_, "redis_version").empty()) {
    report_->Warn("the source was not checked, because it refuses INFO: " + info_.substr(0, 200));
    KIWI_ASSIGN_OR_RETURN(const Value nodes, source_.Ask(0, {"CLUSTER", "NODES"}));
    in_cluster_ = !nodes.error;
  }
  return {};
}

void ServerImport::MakeFence(bool whole_cluster) {
  fence_.emplace(
      address_,
      SourceFence::Options{
          .is_kiwi = SourceIsKiwi(), .whole_cluster = whole_cluster, .stop = &signals_->stop},
      report_);
}

Status ServerImport::Check() {
  KIWI_RETURN_IF_ERROR(ReadSourceInfo());
  const client::ConnectOptions& login = address_.connect;
  const bool as_default = login.user.empty() || login.user == "default";
  const std::string password = as_default ? login.password : "";
  KIWI_RETURN_IF_ERROR(target_->Connect(password));
  if (in_cluster_ && !SourceIsShard()) KIWI_RETURN_IF_ERROR(source_.FindMasters(SourceIsKiwi()));
  ImportNeeds needs{.source = address_.address.ToString(), .is_server = true, .replays = follows()};
  for (SourceServer& server : source_.servers()) {
    KIWI_ASSIGN_OR_RETURN(const Value own, in_cluster_ ? server.Ask(0, {"INFO"})
                                                       : Result<Value>(Value{.text = info_}));
    KIWI_RETURN_IF_ERROR(CheckSource(&server, own.text));
    needs.memory_bytes += InfoNumber(own.text, "used_memory_dataset");
    for (const auto& [db, keys] : KeysByDatabase(own.text)) {
      needs.databases.insert(db);
      needs.keys += keys;
    }
  }
  std::set<std::string> names = source_names_;
  // Also check master_replid2, where a promoted or restarted server keeps its previous replication
  // id.
  names.insert(InfoField(info_, "master_replid2"));
  KIWI_RETURN_IF_ERROR(target_->CheckNotMigrated(names));
  if (options_.cutover) {
    MakeFence(/*whole_cluster=*/in_cluster_ && !SourceIsShard());
    KIWI_RETURN_IF_ERROR(CheckFence());
  } else if (follows()) {
    KIWI_RETURN_IF_ERROR(CheckReplicas());
  }
  KIWI_RETURN_IF_ERROR(target_->Check(needs));
  if (SourceIsShard()) {
    report_->Warn(
        "the source belongs to a cluster; each master needs an import of its own, and "
        "a slot that moves before the last one ends can lose its keys");
  }
  if (SourceIsKvrocks()) {
    report_->Warn(
        "Kvrocks orders the bits of bitmaps differently, so BITFIELD returns different values in "
        "Kiwi");
  }
  if (!options_.skip_users) KIWI_RETURN_IF_ERROR(CheckUsers(password));
  const Status listed = FunctionLibraries(&source_, "the source").status();
  if (listed.code() != StatusCode::kInvalidArgument) KIWI_RETURN_IF_ERROR(listed);
  lists_libraries_ = listed.ok();
  PrintNote("waiting for the source to send about " + std::to_string(needs.keys) + " keys");
  return {};
}

Status ServerImport::CheckSource(SourceServer* source, const std::string& info) {
  const std::string stream = InfoField(info, "master_replid");
  source_names_.insert({source->address().address.ToString(), InfoField(info, "run_id"), stream});
  source_names_.erase("");
  bool is_target = target_->LeaderHasStream(stream);
  if (SourceIsKiwi()) {
    KIWI_ASSIGN_OR_RETURN(const std::string fingerprint, source->RecognizeKiwi());
    source_names_.insert(fingerprint);
    is_target = target_->HasFingerprint(fingerprint);
  } else if (!is_target && InfoField(info, "role") == "slave") {
    KIWI_ASSIGN_OR_RETURN(is_target, target_->FollowerHasStream(stream));
  }
  if (is_target) {
    return {StatusCode::kInvalidArgument, "the source is this cluster itself, or a replica of it"};
  }
  if (follows() && !InfoField(info, "min_slaves_good_slaves").empty()) {
    report_->Warn(
        "the source may count this import as a replica; raise min-replicas-to-write by one while "
        "it follows");
  }
  // Replicas of a Kiwi source are not tracked, because none of them can be promoted in its place.
  if (follows() && !SourceIsKiwi()) replicas_.Track(source, info);
  if (SourceIsKiwi() && follows()) KIWI_RETURN_IF_ERROR(source->MasterOffset().status());
  KIWI_RETURN_IF_ERROR(CheckIsMaster(info));
  if (source->IsReplica(info)) {
    report_->Warn("the source is a replica: the import reads and compares only it, not its master");
  }
  return {};
}

Status ServerImport::CheckFence() {
  KIWI_RETURN_IF_ERROR(CannotFence(fence_->Survey(source_.servers())));
  KIWI_RETURN_IF_ERROR(CannotFence(CheckReplicas()));
  return CannotFence(fence_->SurveySentinels());
}

Status ServerImport::CheckReplicas() {
  KIWI_ASSIGN_OR_RETURN(const auto replicas, replicas_.Verify(report_));
  return fence_ ? fence_->Include(replicas) : Status();
}

Status ServerImport::CheckUsers(const std::string& default_password) {
  users_ = std::make_unique<UserCopier>(
      &source_, &target_->pipeline(), OpenUserRecord(target_->cluster_id(), report_),
      UserCopier::Options{.source_name = address_.address.ToString(),
                          .default_password = default_password,
                          .channels_are_open = SourceIsBefore(6, 2)},
      report_);
  KIWI_RETURN_IF_ERROR(users_->Check());
  return source_.several() ? CheckOtherUsers() : Status();
}

Status ServerImport::CheckOtherUsers() {
  std::set<std::string> known;
  for (SourceServer& server : source_.servers()) {
    KIWI_ASSIGN_OR_RETURN(const Value users, server.Ask(0, {"ACL", "LIST"}));
    if (users.error && !known.empty()) {
      KIWI_RETURN_IF_ERROR(report_->Refuse(
          "the users of " + server.address().address.ToString() + " (see --skip-users)",
          users.text));
    }
    for (const Value& line : users.items) {
      const std::string user = line.text.substr(0, line.text.find(' ', line.text.find(' ') + 1));
      if (!known.insert(user).second || &server == &source_.first()) continue;
      KIWI_RETURN_IF_ERROR(report_->Refuse(
          "the " + user, "users are copied from " + source_.first().address().address.ToString() +
                             ", which lacks it (see --skip-users)"));
    }
  }
  return {};
}

Status ServerImport::CheckIsMaster(const std::string& info) const {
  if ((options_.cutover || options_.unpause) && !SourceIsKiwi() &&
      InfoField(info, "role") == "slave") {
    return {StatusCode::kInvalidArgument, "the source is a replica; name its master"};
  }
  return {};
}

bool ServerImport::SourceIsBefore(int major, int minor) const {
  std::pair<int, int> version;
  const std::string text = InfoField(info_, "redis_version");
  return std::sscanf(text.c_str(), "%d.%d", &version.first, &version.second) == 2 &&
         version < std::pair(major, minor);
}

// Kvrocks only emulates DUMP, and not for all types.
KeyReadOptions ServerImport::SourceReads() const {
  return {.durations = SourceIsBefore(7, 0),
          .dump = !SourceIsKvrocks(),
          .plain_reads = scan_feeds_ > 0,
          .clock = clock_};
}

Status ServerImport::OpenFeed(SourceServer* server) {
  Replayer* const replayer = feeds_.empty() ? &target_->replayer() : target_->AddReplayer();
  if (source_.several() || options_.only_this_node) replayer->ProtectDatabases();
  FeedContext context{.options = &options_,
                      .stop = &signals_->stop,
                      .server = server,
                      .index = feeds_.size(),
                      .target = target_,
                      .replayer = replayer,
                      .report = report_,
                      .clock = clock_,
                      .lists_libraries = lists_libraries_,
                      .keep_alive = [this] { KeepAlive(); }};
  if (in_cluster_ && !SourceIsKiwi()) {
    KIWI_ASSIGN_OR_RETURN(context.slots, ReadServedSlots(server));
  }
  if (source_.several()) context.label = server->address().address.ToString() + ": ";
  if (!source_.several()) context.advice = AdviceWhenClose(options_);
  std::string refusal;
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Feed> feed, OpenReplicaFeed(context, &refusal));
  if (feed == nullptr) {
    if (++scan_feeds_ == 1) {
      PrintNote("the source refuses PSYNC, so the import scans its keys: " + refusal);
      report_->Warn(
          "a scan is not a point-in-time copy. While the source takes writes, Kiwi can lack keys "
          "and hold parts of transactions; only the end of --cutover or --follow makes the copy "
          "exact");
    }
    feed = MakeScanFeed(context, SourceReads());
  }
  feeds_.push_back(std::move(feed));
  return {};
}

Status ServerImport::CopyData(SourceServer* server) {
  KIWI_RETURN_IF_ERROR(OpenFeed(server));
  return feeds_.back()->Copy([this] {
    if (target_->begun()) return Status();
    KIWI_RETURN_IF_ERROR(target_->Begin());
    if (!OwnsAllKeys()) target_->replayer().ProtectDatabases();
    if (users_ && target_->starts_afresh()) users_->AllowOverwrite();
    return users_ ? users_->Copy() : Status();
  });
}

Status ServerImport::Follow() {
  constexpr int64_t kUsersIntervalNs = 1'000'000'000;
  if (target_->conflicts() > 0 && !options_.keep_going) {
    return {StatusCode::kInvalidArgument,
            "the source's changes cannot be applied, because some existing keys in Kiwi differ "
            "from the source. If no client writes to Kiwi yet, start again with --flush"};
  }
  target_->Summarize();
  // Requests may be repeated only if all feeds are scan feeds. These write whole keys, which is
  // idempotent, whereas replicated commands are not.
  target_->pipeline().SetRepeatable(scan_feeds_ == feeds_.size());
  // Feed::Step waits only for its own server, so keep the wait short if several feeds take turns.
  const int64_t wait_ms = source_.several() ? 2 : 200;
  const auto cutover_is_due = [this] {
    return options_.cutover && (!options_.follow || signals_->cut_over);
  };
  int64_t users_due_ns = 0;
  for (bool was_close = false; !signals_->stop && !(was_close && cutover_is_due());) {
    if (const int64_t now_ns = clock_->MonotonicNs(); now_ns >= users_due_ns) {
      users_due_ns = now_ns + kUsersIntervalNs;
      KIWI_RETURN_IF_ERROR(UpdateUsers(/*last=*/false));
    }
    for (const auto& feed : feeds_) KIWI_RETURN_IF_ERROR(feed->Step(wait_ms));
    const bool close = std::ranges::all_of(feeds_, &Feed::close);
    if (close && !was_close && source_.several()) {
      PrintLine("all masters have caught up" + AdviceWhenClose(options_));
    }
    if (close && !was_close && JsonEnabled()) PrintEvent("", {{"event", "caught_up"}});
    was_close = close;
  }
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  return CatchUp();  // Catching up now keeps a cutover's pause short.
}

Status ServerImport::CatchUp() {
  for (const auto& feed : feeds_) KIWI_RETURN_IF_ERROR(feed->CatchUp());
  return {};
}

Status ServerImport::CatchUpFully() {
  for (const auto& feed : feeds_) KIWI_RETURN_IF_ERROR(feed->CatchUpFully());
  return {};
}

uint64_t ServerImport::Changes() const {
  uint64_t sum = 0;
  for (const auto& feed : feeds_) sum += feed->changes();
  return sum;
}

Status ServerImport::CheckNotStopped() const {
  if (!options_.cutover || !signals_->stop) return {};
  return {StatusCode::kAborted, "stopped before the cutover"};
}

Status ServerImport::Verify() {
  KIWI_RETURN_IF_ERROR(options_.cutover ? Pause() : ObserveQuiet());
  KIWI_RETURN_IF_ERROR(Compare());
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  return CheckNoWrites();
}

Status ServerImport::Pause() {
  KIWI_RETURN_IF_ERROR(CheckFence());
  // Catch up on the writes that arrived during CheckFence, so that they do not lengthen the pause.
  KIWI_RETURN_IF_ERROR(CatchUp());
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  paused_ = true;  // Set before Hold, which may pause some servers even if it fails.
  KIWI_RETURN_IF_ERROR(CannotFence(fence_->Hold()));
  PrintNote("writes on the source are paused");
  KIWI_RETURN_IF_ERROR(CatchUpFully());
  // A Kiwi source still commits the writes that it accepted before the pause, so wait until they
  // stop arriving. CheckNoWrites notices any that come after this loop.
  constexpr int kRoundsMax = 20;
  for (int round = 0; SourceIsKiwi() && round < kRoundsMax; ++round) {
    const uint64_t before = Changes();
    std::this_thread::sleep_for(std::chrono::milliseconds(250));
    KIWI_RETURN_IF_ERROR(CatchUpFully());
    if (Changes() == before) break;
  }
  final_changes_ = Changes();
  return {};
}

// Fails if the source takes a write within one second. The comparison alone may be too short to
// reveal a writer.
Status ServerImport::ObserveQuiet() {
  KIWI_RETURN_IF_ERROR(CatchUpFully());
  final_changes_ = Changes();
  std::this_thread::sleep_for(std::chrono::seconds(1));
  return CheckNoWrites();
}

Status ServerImport::CheckNoWrites() {
  KIWI_RETURN_IF_ERROR(CatchUpFully());
  if (Changes() == final_changes_) return {};
  return {StatusCode::kAborted,
          paused_
              ? "the source took writes during its pause, so it may take more"
              : "the source still takes writes, which Kiwi will lack. Start again, with --flush "
                "unless clients write to Kiwi, and stop the writers before you press Ctrl-C"};
}

Status ServerImport::CheckPauseHeld() {
  Status fenced = CheckReplicas();
  if (fenced.ok()) fenced = fence_->Check();
  KIWI_RETURN_IF_ERROR(CheckNoWrites());
  KIWI_RETURN_IF_ERROR(CannotFence(fenced));
  return source_.CheckUnchanged();
}

Status ServerImport::Commit() {
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  Status status = CheckPauseHeld();
  if (status.ok()) status = CheckNotStopped();
  if (status.ok()) {
    // Announce the 24-hour pause before starting it, so that the operator knows about it even if
    // this process is killed.
    PrintNote(
        "pausing the source for 24 hours, and the failover of its Sentinels, if any; kiwi-ctl "
        "import --unpause URL undoes that");
    // If an earlier cutover has paused the source, Undo must not be called, because it would lift
    // that pause too.
    const bool paused_before = fence_->HasEarlierCommit();
    status = CannotFence(fence_->Commit());
    // Check again after Commit, because until then the short pause could have lapsed, or a Sentinel
    // could have promoted a replica.
    if (status.ok()) status = CheckPauseHeld();
    if (!status.ok() && (paused_before || !fence_->Undo().ok()))
      PrintNote("a part of the source may stay paused: see --unpause");
  }
  if (status.ok()) return status;
  fence_->Release();
  // Late writes may have set held expiry times, so release them again.
  if (Changes() != final_changes_) (void)target_->End();
  return status;
}

Status ServerImport::Compare() {
  if (options_.skip_compare) {
    report_->Warn("nothing was compared: --skip-compare was given");
    return {};
  }
  constexpr int64_t kShowNs = 2'000'000'000;
  int64_t shown_ns = clock_->MonotonicNs();
  const auto show = [&](uint64_t compared) {
    if (clock_->MonotonicNs() - shown_ns >= kShowNs) {
      shown_ns = clock_->MonotonicNs();
      PrintNote(std::to_string(compared) + " keys compared so far");
    }
    return CheckNotStopped();
  };
  Comparison::Options options{.is_imported = nullptr,
                              .merges = options_.only_this_node && !OwnsAllKeys(),
                              .reads = SourceReads(),
                              .libraries = lists_libraries_ ? &target_->libraries() : nullptr,
                              .on_page = show};
  // Allow for the import's lag only if Kiwi started empty. Otherwise a key may hold a client's
  // write, and the comparison must not expire it early.
  if (target_->starts_empty()) options.lag_ms_max = (clock_->MonotonicNs() - began_ns_) / 1'000'000;
  const ImportJournal& journal = target_->journal();
  if (!options.merges) {
    options.is_imported = [&](const std::string& key) {
      return OwnsAllKeys() || journal.MayHaveHad(key);
    };
  } else if (journal.resumes()) {
    options.is_imported = [&](const std::string& key) { return journal.MayHaveHadFromSource(key); };
  }
  if (options.merges && !target_->starts_empty()) {
    report_->Warn(
        "Kiwi keeps the keys that the source lacks, and lists only those that an import with "
        "--only-this-node has copied from this address");
  }
  Comparison comparison(&source_, &target_->pipeline(), std::move(options), report_, clock_);
  const uint64_t missing = report_->missing();
  const Status status = comparison.Run();
  // Only warn if the source forbids the reads altogether. After any other error, it is unknown
  // whether the data match.
  if (status.code() == StatusCode::kInvalidArgument && !comparison.begun()) {
    report_->Warn("nothing was compared: " + std::string(status.message()));
    return {};
  }
  if (!status.ok()) {
    return {StatusCode::kAborted,
            "the comparison did not finish: " + std::string(status.message())};
  }
  PrintLine(fmt::format("{} keys compared, {} differences", comparison.compared(),
                        report_->missing() - missing));
  return {};
}

Status ServerImport::UpdateUsers(bool last) {
  if (!users_) return {};
  if (const Status read = users_->Refresh(); !read.ok()) {
    const std::string text =
        "cannot read the users of the source, so Kiwi may keep revoked rights: " +
        std::string(read.message());
    if (last) return {StatusCode::kAborted, text};
    report_->Warn(text);
  }
  return users_->Copy();
}

void ServerImport::KeepAlive() {
  for (const auto& feed : feeds_) feed->KeepAlive();
}

}  // namespace

Status ImportServer(const ImportOptions& options, const SourceAddress& address,
                    const ImportSignals* signals, ImportTarget* target, ImportReport* report,
                    Clock* clock) {
  ServerImport import(options, address, signals, target, report, clock);
  if (options.unpause) return import.Unpause();
  Report({{"cutover", false}});
  return import.Run();
}

}  // namespace kiwi::ctl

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
    // Returns true if a key in Kiwi stems from the source, which must then have it too. If null, the
    // comparison does not look at the keys that only Kiwi has.
    std::function<bool(uint64_t db, const std::string& key)> is_imported;
    // With `durations`, the source is older than Redis 7.0 and also replicates durations. Keys in Kiwi then
    // expire later by the import's lag, which the comparison corrects.
    KeyReadOptions reads;
    // Runs before each page of keys. Its error ends the comparison.
    std::function<Status(uint64_t compared)> on_page;
  };

  Comparison(Queryable* source, Queryable* kiwi, Options options, ImportReport* report,
             Clock* clock)
      : source_(source),
        kiwi_(kiwi),
        options_(std::move(options)),
        report_(report),
        clock_(clock) {}

  // Reports each difference. Expiry times in Kiwi must still be held. kNetwork means that the source
  // has ended, and kInvalidArgument that a server has refused a command.
  Status Run();
  uint64_t compared() const { return compared_; }

 private:
  using Keys = std::vector<std::string>;

  Status ForEachPage(Queryable* server, Status (Comparison::*visit)(uint64_t, const Keys&));
  Status CompareKeys(uint64_t db, const Keys& keys);
  Status CompareKeysThatSourceLacks(uint64_t db, const Keys& keys);
  Status CorrectExpiries(uint64_t db, const Keys& keys, const std::vector<KeyState>& theirs,
                         std::vector<KeyState>* ours);
  Status CompareLibraries(Queryable* source);

  Queryable* const source_;
  Queryable* const kiwi_;
  const Options options_;
  ImportReport* const report_;
  Clock* const clock_;
  uint64_t compared_ = 0;
  uint64_t only_in_kiwi_ = 0;  // Keys that do not count as differences.
};

Status Comparison::Run() {
  KIWI_RETURN_IF_ERROR(source_->ForEachPart(
      [this](Queryable* part) { return ForEachPage(part, &Comparison::CompareKeys); }));
  if (options_.is_imported) {
    KIWI_RETURN_IF_ERROR(kiwi_->ForEachPart([this](Queryable* part) {
      return ForEachPage(part, &Comparison::CompareKeysThatSourceLacks);
    }));
  }
  if (only_in_kiwi_ > 0) {
    report_->Warn(fmt::format("Kiwi keeps {} keys that the source lacks", only_in_kiwi_));
  }
  return source_->ForEachPart([this](Queryable* part) { return CompareLibraries(part); });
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
  KIWI_ASSIGN_OR_RETURN(const auto theirs,
                        ReadKeyStates(source_, db, keys, options_.reads, clock_->WallMs()));
  KIWI_ASSIGN_OR_RETURN(auto ours, ReadKeyStates(kiwi_, db, keys, {}, 0));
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
  for (const std::string& key : keys) commands.push_back({"EXISTS", key});
  KIWI_ASSIGN_OR_RETURN(const Replies exists, source_->AskAll(db, commands));
  Keys lacking;
  for (size_t i = 0; i < keys.size(); ++i) {
    if (!exists[i].integer || exists[i].number() != 0) continue;
    if (options_.is_imported(db, keys[i])) {
      lacking.push_back(keys[i]);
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
  std::vector<std::pair<size_t, int64_t>> corrections;  // Each command's key index and time.
  for (size_t i = 0; i < keys.size(); ++i) {
    // A paused source hides the keys that have expired, and sends no DEL for them.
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

Status Comparison::CompareLibraries(Queryable* source) {
  KIWI_ASSIGN_OR_RETURN(const auto theirs, FunctionLibraries(source));
  KIWI_ASSIGN_OR_RETURN(auto ours, FunctionLibraries(kiwi_));
  for (const auto& [name, code] : theirs) {
    if (ours[name] != code) report_->Miss("the library " + name, "Kiwi lacks this version of it");
  }
  return {};
}

// --- CutoverWatch ---

using Feeds = std::vector<std::unique_ptr<Feed>>;

// Watches the paused source of a cutover while its clients move. A late write is reported and not forwarded,
// because Kiwi may have a newer value.
class CutoverWatch {
 public:
  // `fence` must be committed, and Kiwi must have all that `feeds` and `users` have found so far. `users` may be null.
  CutoverWatch(const Feeds* feeds, UserCopier* users, SourceFence* fence, ImportReport* report,
               Clock* clock)
      : feeds_(feeds), users_(users), fence_(fence), report_(report), clock_(clock) {}

  // Returns once no application is connected to the source, or after one last look once `stop` is set. Without
  // `wait`, it looks only once. Returns kAborted if the source may have taken writes that it cannot list.
  Status Run(bool wait, const std::atomic<bool>& stop);

 private:
  // Describes the clients that have not moved yet, or returns an empty string.
  Result<std::string> Look();

  const Feeds* const feeds_;
  UserCopier* const users_;
  SourceFence* const fence_;
  ImportReport* const report_;
  Clock* const clock_;
  std::map<Address, uint64_t> reported_changes_;
};

constexpr auto kLookPeriod = std::chrono::milliseconds(250);
// Required time without clients. A client that connects for each request is missed by most looks.
constexpr int64_t kNoClientsNs = 1'000'000'000;
constexpr int64_t kRemindNs = 10'000'000'000;

Status CutoverWatch::Run(bool wait, const std::atomic<bool>& stop) {
  int64_t seen_ns = clock_->MonotonicNs();
  int64_t remind_ns = seen_ns;
  while (true) {
    const bool last = !wait || stop;
    KIWI_ASSIGN_OR_RETURN(const std::string remaining, Look());
    const int64_t now_ns = clock_->MonotonicNs();
    if (remaining.empty() && (last || now_ns - seen_ns >= kNoClientsNs)) {
      PrintLine("No client is left on the source");
      return {};
    }
    if (last) {
      PrintNote("the source stays paused, and is no longer watched: " + remaining);
      PrintNote("move these clients to Kiwi. To go back instead, use kiwi-ctl import --unpause");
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

Result<std::string> CutoverWatch::Look() {
  // Stopping the source is one way to move its clients, so a server that is away is no error.
  if (const Status renewed = fence_->Renew();
      !renewed.ok() && renewed.code() != StatusCode::kNetwork) {
    report_->Warn(std::string(renewed.message()));
  }
  for (const auto& feed : *feeds_) KIWI_RETURN_IF_ERROR(feed->ReportLateWrites());
  std::string remaining;
  const auto add = [&remaining](const std::string& text) {
    remaining += (remaining.empty() ? "" : "; ") + text;
  };
  for (const SourceFence::ServerState& server : fence_->States()) {
    const std::string name = server.address.ToString();
    if (const uint64_t before = std::exchange(reported_changes_[server.address], server.changes);
        server.changes > before) {
      report_->Miss(std::to_string(server.changes - before) + " changes on " + name,
                    "the source has made them after the cutover");
    }
    if (server.status.code() == StatusCode::kConfig) {
      return WritesUnknown(server.address, "has restarted without its pause");
    }
    if (server.status.code() == StatusCode::kNetwork && NobodyListens(server.address)) continue;
    if (!server.status.ok()) {
      add(std::string(server.status.message()));
    } else if (!server.clients.empty()) {
      add(name + " has " + std::to_string(server.clients.size()) + " clients, such as " +
          server.clients.front());
    }
  }
  if (users_ != nullptr) users_->ReportLateChanges();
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
  if (why.ok()) return why;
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
  void MakeFence();
  // Checks both sides, and changes neither.
  Status Check();
  // Refuses a source that cannot be imported in the requested way.
  Status CheckSource(SourceServer* source, const std::string& info);
  // Refuses to pause or unpause a server whose reply to INFO shows a replica.
  Status CheckIsMaster(const std::string& info) const;
  // Refuses a cutover unless the whole source can be fenced.
  Status CheckFence();
  Status CheckUsers(const std::string& default_password);
  // Reports the users that the first master lacks and another one has.
  Status CheckOtherUsers();

  // Appends a replica feed to feeds_, or a scan feed if the server refuses PSYNC.
  Status OpenFeed(SourceServer* server);
  Status CopyData(SourceServer* server);
  // Deletes the libraries that an earlier import has copied and the source has deleted since.
  Status DeleteStaleLibraries();
  Status Follow();
  Status CatchUp();
  Status CatchUpFully();
  Status UpdateUsers();
  // Keeps the feeds' connections alive while the import is busy elsewhere.
  void KeepAlive();

  // Fails if another import has finished, or if a signal or the end of the source has cancelled the cutover.
  Status CheckNotStopped() const;
  // Proves that Kiwi has everything, and that the source takes no more writes.
  Status Verify();
  // Pause and ObserveQuiet catch up for the last time, and set final_changes_.
  Status Pause();
  Status ObserveQuiet();
  Status Compare();
  // Fails if the source has taken a write since final_changes_ was set.
  Status CheckNoWrites();
  // Starts the long pause, after proving that the short one had no gap and that Kiwi has everything.
  Status Commit();

  // Returns the list of the users or libraries that imports have copied from this source to this cluster.
  StateFile CopiedFrom(const char* kind) const {
    return {fmt::format("{}-{}-{}", kind, target_->cluster_id(), address_.address.ToString()),
            report_};
  }
  uint64_t Changes() const;
  KeyReadOptions SourceReads() const;
  bool Arrived() const { return report_->missing() == 0 || options_.keep_going; }
  bool follows() const { return options_.forwards_changes(); }
  bool SourceIsBefore(int major, int minor) const;
  bool SourceIsKiwi() const { return !InfoField(info_, "kiwi_version").empty(); }
  bool SourceIsKvrocks() const { return !InfoField(info_, "kvrocks_version").empty(); }
  // Returns true if the import leaves out other masters of the source.
  bool SourceIsShard() const { return in_cluster_ && options_.only_this_node; }
  // The end of one of several masters is an error, so only a single source can have ended.
  bool SourceEnded() const { return !feeds_.empty() && feeds_.front()->source_ended(); }
  // Returns true if all keys in Kiwi come from this import.
  bool OwnsAllKeys() const { return target_->starts_empty() && !SourceIsShard(); }

  const ImportOptions& options_;
  const SourceAddress address_;
  const ImportSignals* const signals_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  SourceCluster source_;
  Feeds feeds_;  // One for each server whose copy has begun.
  size_t scan_feeds_ = 0;
  std::optional<SourceFence> fence_;  // Only for --cutover and --unpause.
  std::optional<StateFile> copied_users_;
  std::unique_ptr<UserCopier> users_;
  std::set<std::string>
      source_names_;  // The addresses and ids by which a later import recognises the source.
  std::optional<std::map<std::string, std::string>> libraries_;  // The source's, if it lists them.
  std::string info_;  // The named server's INFO before the import.
  bool in_cluster_ = false;
  bool paused_ = false;
  uint64_t final_changes_ = 0;
};

Status ServerImport::Run() {
  KIWI_RETURN_IF_ERROR(Check());
  target_->SetKeepAlive([this] { KeepAlive(); });
  Status status;
  for (SourceServer& server : source_.servers()) {
    if (status.ok()) status = CopyData(&server);
  }
  if (status.ok() && follows()) status = Follow();
  if (status.ok() && follows()) status = Verify();
  if (status.ok() && !SourceEnded()) status = source_.CheckUnchanged();
  if (status.ok() && !follows()) {
    report_->Warn(
        "nothing was compared, and later writes to the source are missing (see --cutover)");
  }
  // Ending the target can take minutes, and only a cutover that may still succeed needs the pause meanwhile.
  if (paused_ && (!status.ok() || !Arrived())) fence_->Release();
  if (const Status ended = target_->End(); status.ok()) status = ended;
  if (status.ok() && follows()) status = UpdateUsers();  // A pause does not stop ACL changes.
  if (status.ok() && users_) status = users_->CopyAll();
  if (status.ok() && options_.cutover && Arrived()) status = Commit();
  target_->SetKeepAlive({});
  const bool finished = status.ok() && follows() && Arrived();
  if (finished) target_->RecordMigration(source_names_);
  if (!paused_) return status;
  if (!finished) {
    fence_->Release();
    PrintNote(fmt::format("no cutover: this import's pause of the source ends within {} seconds",
                          kHoldMs / 1000));
    return status;
  }
  Report({{"cutover", true}});
  PrintEvent("The source holds back writes for 24 hours: clients can move to Kiwi",
             {{"event", "clients_can_move"}});
  return CutoverWatch(&feeds_, users_.get(), &*fence_, report_, clock_)
      .Run(!options_.no_watch, signals_->stop);
}

Status ServerImport::Unpause() {
  Status found = ReadSourceInfo();
  MakeFence();
  if (!fence_->recorded()) {
    KIWI_RETURN_IF_ERROR(found);
    KIWI_RETURN_IF_ERROR(CheckIsMaster(info_));
    report_->Warn(
        "this machine has no record of a cutover from this address, so servers that are not "
        "connected to the source now may stay paused");
  }
  if (found.ok()) found = fence_->Survey(source_.servers());
  // The record tells whether a server that cannot be reached was paused.
  if (fence_->recorded() && found.code() == StatusCode::kNetwork) found = {};
  const Status undone = fence_->Undo();
  KIWI_RETURN_IF_ERROR(
      (found.ok() ? undone : found).WithContext("a part of the source may still be paused"));
  PrintLine("The source is no longer paused");
  report_->Warn("the source lacks all that clients have written to Kiwi since the cutover");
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

void ServerImport::MakeFence() {
  fence_.emplace(address_,
                 SourceFence::Options{.is_kiwi = SourceIsKiwi(),
                                      .whole_cluster = in_cluster_ && !SourceIsShard(),
                                      .stop = &signals_->stop},
                 report_);
}

Status ServerImport::Check() {
  KIWI_RETURN_IF_ERROR(ReadSourceInfo());
  const client::ConnectOptions& login = address_.connect;
  const bool as_default = login.user.empty() || login.user == "default";
  const std::string password = as_default ? login.password : "";
  KIWI_RETURN_IF_ERROR(target_->Connect(password));
  if (in_cluster_ && !SourceIsShard()) KIWI_RETURN_IF_ERROR(source_.FindMasters(SourceIsKiwi()));
  ImportNeeds needs{.replays = follows()};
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
  KIWI_RETURN_IF_ERROR(target_->CheckNotMigrated(source_names_));
  if (options_.cutover) {
    MakeFence();
    KIWI_RETURN_IF_ERROR(CheckFence());
  }
  KIWI_RETURN_IF_ERROR(target_->Check(needs));
  if (SourceIsShard()) {
    report_->Warn("the source belongs to a cluster; each master needs an import of its own");
  }
  if (SourceIsKvrocks()) {
    report_->Warn(
        "Kvrocks orders the bits of bitmaps differently, so BITFIELD reads other numbers in Kiwi");
  }
  if (!options_.skip_users) KIWI_RETURN_IF_ERROR(CheckUsers(password));
  KIWI_ASSIGN_OR_RETURN(const Value listed, source_.Ask(0, {"FUNCTION", "LIST"}));
  if (listed.list) {
    KIWI_ASSIGN_OR_RETURN(libraries_, FunctionLibraries(&source_));
  }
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
  source->NotePeers(info);
  if (SourceIsKiwi() && follows()) KIWI_RETURN_IF_ERROR(source->MasterOffset().status());
  KIWI_RETURN_IF_ERROR(CheckIsMaster(info));
  if (source->IsReplica(info)) {
    report_->Warn("the source is a replica: the import reads and compares only it, not its master");
  }
  return {};
}

Status ServerImport::CheckFence() {
  KIWI_RETURN_IF_ERROR(CannotFence(fence_->Survey(source_.servers())));
  return CannotFence(fence_->SurveySentinels());
}

Status ServerImport::CheckUsers(const std::string& default_password) {
  copied_users_.emplace(CopiedFrom("users"));
  users_ = std::make_unique<UserCopier>(
      &source_, &target_->pipeline(), &target_->journal(), &*copied_users_,
      UserCopier::Options{.default_password = default_password,
                          .channels_are_open = SourceIsBefore(6, 2),
                          .replace = options_.replace},
      report_);
  KIWI_RETURN_IF_ERROR(users_->Check());
  return source_.several() ? CheckOtherUsers() : Status();
}

Status ServerImport::CheckOtherUsers() {
  std::set<std::string> known;
  for (SourceServer& server : source_.servers()) {
    KIWI_ASSIGN_OR_RETURN(const Value users, server.Ask(0, {"ACL", "LIST"}));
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
          .plain_reads = scan_feeds_ > 0};
}

Status ServerImport::OpenFeed(SourceServer* server) {
  Replayer* const replayer = feeds_.empty() ? &target_->replayer() : target_->AddReplayer();
  if (!feeds_.empty()) replayer->SkipFunctions();
  if (!OwnsAllKeys() || source_.several()) replayer->ProtectDatabases();
  FeedContext context{.options = &options_,
                      .stop = &signals_->stop,
                      .server = server,
                      .target = target_,
                      .replayer = replayer,
                      .report = report_,
                      .clock = clock_,
                      .keep_alive = [this] { KeepAlive(); }};
  if (source_.several()) context.label = server->address().address.ToString() + ": ";
  if (!source_.several()) context.advice = AdviceWhenClose(options_);
  std::string refusal;
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Feed> feed, OpenReplicaFeed(context, &refusal));
  if (feed == nullptr) {
    if (++scan_feeds_ == 1) {
      PrintNote("the source refuses PSYNC, so the import scans its keys: " + refusal);
      report_->Warn(
          "a scan is no snapshot. While the source takes writes, Kiwi can lack keys and hold parts "
          "of transactions; only the end of --cutover or --follow makes the copy exact");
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
    KIWI_RETURN_IF_ERROR(target_->CheckNotMigrated(source_names_));
    KIWI_RETURN_IF_ERROR(target_->Begin());
    KIWI_RETURN_IF_ERROR(DeleteStaleLibraries());
    return users_ ? users_->Copy() : Status();
  });
}

// The record identifies a library by its code, so a version that was loaded into Kiwi itself stays.
Status ServerImport::DeleteStaleLibraries() {
  if (!libraries_) return {};
  const auto id_of = [](const std::string& code) {
    return std::to_string(ImportJournal::LibraryId(code));
  };
  StateFile copied = CopiedFrom("libraries");
  KIWI_ASSIGN_OR_RETURN(const auto in_kiwi, FunctionLibraries(&target_->pipeline()));
  for (const auto& [name, code] : in_kiwi) {
    if (libraries_->contains(name)) continue;
    if (!copied.lines().contains(id_of(code))) {
      report_->Warn("Kiwi keeps its library " + name + ", which the source lacks");
      continue;
    }
    KIWI_ASSIGN_OR_RETURN(const Value reply,
                          target_->pipeline().Ask(0, {"FUNCTION", "DELETE", name}));
    if (reply.error) return report_->Refuse("the removal of the library " + name, reply.text);
    copied.Erase(id_of(code));
  }
  for (const auto& [name, code] : *libraries_) copied.Add(id_of(code));
  return {};
}

Status ServerImport::Follow() {
  constexpr int64_t kUsersIntervalNs = 1'000'000'000;
  if (target_->conflicts() > 0 && !options_.keep_going) {
    return {
        StatusCode::kInvalidArgument,
        "the source's changes do not fit the keys that Kiwi has kept. If no client writes to Kiwi "
        "yet, start again with --flush"};
  }
  target_->Summarize();
  // A scan writes whole keys, which is idempotent. Replicated commands are not.
  target_->pipeline().SetRepeatable(scan_feeds_ == feeds_.size());
  // A feed waits only for its own server, so several must take turns quickly.
  const int64_t wait_ms = source_.several() ? 2 : 200;
  const auto cutover_is_due = [this] {
    return options_.cutover && (!options_.follow || signals_->cut_over);
  };
  int64_t users_due_ns = 0;
  for (bool was_close = false;
       !signals_->stop && !SourceEnded() && !(was_close && cutover_is_due());) {
    KIWI_RETURN_IF_ERROR(target_->CheckNotMigrated(source_names_));
    if (const int64_t now_ns = clock_->MonotonicNs(); now_ns >= users_due_ns) {
      users_due_ns = now_ns + kUsersIntervalNs;
      KIWI_RETURN_IF_ERROR(UpdateUsers());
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
  return CatchUp();  // Keeps the pause short.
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
  KIWI_RETURN_IF_ERROR(target_->CheckNotMigrated(source_names_));
  if (!options_.cutover) return {};
  if (signals_->stop) return {StatusCode::kAborted, "stopped before the cutover"};
  if (!SourceEnded()) return {};
  return {StatusCode::kAborted,
          "the source has ended before the cutover, and takes writes if it starts again"};
}

Status ServerImport::Verify() {
  KIWI_RETURN_IF_ERROR(options_.cutover ? Pause() : ObserveQuiet());
  const Status compared = Compare();
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  if (compared.code() == StatusCode::kUnavailable) return compared;
  if (!compared.ok()) report_->Warn("nothing was compared: " + std::string(compared.message()));
  for (SourceServer& server : source_.servers()) {
    // The fence has made this check for a cutover.
    if (!paused_ && !SourceEnded())
      KIWI_RETURN_IF_ERROR(server.FindFormerReplicas(report_).status());
  }
  return CheckNoWrites();
}

Status ServerImport::Pause() {
  KIWI_RETURN_IF_ERROR(CheckFence());
  KIWI_RETURN_IF_ERROR(CatchUp());  // The check takes time, which must not lengthen the pause.
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  KIWI_RETURN_IF_ERROR(CannotFence(fence_->Hold()));
  paused_ = true;
  PrintNote("the source holds back writes now");
  KIWI_RETURN_IF_ERROR(CatchUpFully());
  // Kiwi still commits the writes that it has admitted before its pause. If one takes longer than this
  // waits, CheckNoWrites notices it.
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

// The comparison of a small source is too short to reveal a writer.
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

Status ServerImport::Commit() {
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  const Status fenced = fence_->Check();
  if (const Status held = CheckNoWrites(); !held.ok()) {
    fence_->Release();
    (void)target_->End();  // The late writes may have brought held times.
    return held;
  }
  KIWI_RETURN_IF_ERROR(CannotFence(fenced));
  KIWI_RETURN_IF_ERROR(source_.CheckUnchanged());
  KIWI_RETURN_IF_ERROR(CheckNotStopped());

  // Announce the long pause first, so that even kill -9 cannot leave one that the operator does not know of.
  PrintNote("pausing the source for 24 hours; kiwi-ctl import --unpause undoes that");
  if (const Status committed = fence_->Commit(); !committed.ok()) {
    if (!fence_->Undo().ok()) PrintNote("a part of the source may stay paused: see --unpause");
    return CannotFence(committed);
  }
  return {};
}

Status ServerImport::Compare() {
  if (SourceEnded()) return {StatusCode::kNetwork, "the source has ended"};
  if (options_.skip_compare) return {StatusCode::kInvalidArgument, "--skip-compare was given"};
  constexpr int64_t kShowNs = 2'000'000'000;
  int64_t shown_ns = clock_->MonotonicNs();
  const auto show = [&](uint64_t compared) {
    if (clock_->MonotonicNs() - shown_ns >= kShowNs) {
      shown_ns = clock_->MonotonicNs();
      PrintNote(std::to_string(compared) + " keys compared so far");
    }
    return CheckNotStopped();
  };
  Comparison::Options options{.is_imported = nullptr, .reads = SourceReads(), .on_page = show};
  // Imports of several nodes share the journal, so it cannot tell whose key it lists.
  if (OwnsAllKeys() || !options_.only_this_node) {
    options.is_imported = [this](uint64_t db, const std::string& key) {
      return OwnsAllKeys() || target_->journal().MayHaveHad(db, key);
    };
  }
  Comparison comparison(&source_, &target_->pipeline(), std::move(options), report_, clock_);
  const uint64_t missing = report_->missing();
  KIWI_RETURN_IF_ERROR(comparison.Run());
  PrintLine(fmt::format("{} keys compared, {} differences", comparison.compared(),
                        report_->missing() - missing));
  return {};
}

Status ServerImport::UpdateUsers() {
  if (!users_) return {};
  users_->Refresh();
  return users_->Copy();
}

void ServerImport::KeepAlive() {
  if (SourceEnded()) return;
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

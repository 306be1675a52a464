#include "ctl/import/server_import.h"

#include <spdlog/fmt/fmt.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <cstdio>
#include <map>
#include <memory>
#include <nlohmann/json.hpp>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/runtime/runtime.h"
#include "ctl/import/comparison.h"
#include "ctl/import/feed.h"
#include "ctl/import/fence.h"
#include "ctl/import/key_state.h"
#include "ctl/import/plan.h"
#include "ctl/import/report.h"
#include "ctl/import/source.h"
#include "ctl/import/user_copier.h"
#include "ctl/output.h"
#include "ctl/queries.h"
#include "keyspace/state_kinds.h"
#include "search/import/index_copier.h"

namespace kiwi::ctl {

namespace {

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
    runtime::Pause(kLookPeriod);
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
        source_(address),
        plan_(options, &source_, &target->pipeline(), report, clock),
        indexes_([this](const Command& command) { return source_.Ask(0, command); },
                 [target](const Command& command) { return target->pipeline().Ask(0, command); },
                 [this](const std::string& what, const std::string& why) {
                   if (!options_.dry_run || !options_.keep_going) report_->Miss(what, why);
                 }) {}
  // Stops renewing a short pause, so that it expires.
  ~ServerImport();

  Status Run();
  // Undoes the pause of an earlier cutover. Does not use the target.
  Status Unpause();

 private:
  // Sets info_ and in_cluster_.
  Status ReadSourceInfo();
  void MakeFence();
  // Checks the source and the target, and prints the plan, without modifying either.
  Status Check();
  // Refuses a source that cannot be imported in the requested way.
  Status CheckSource(SourceServer* source, const std::string& info);
  // Fails if the source is a replica, whose pause would stop no writes.
  Status CheckIsMaster() const;
  // Fails unless the whole source can be fenced.
  Status CheckFence();
  // Adds the lines about the pause to the plan. Fails if a cutover is wanted and not possible.
  Status PlanCutover();
  // Fails if a replica has left the source's replication tree. For a cutover, it also adds the
  // remaining replicas to the fence.
  Status CheckReplicas();
  Status CheckUsers(const std::string& default_password);
  // ACL users are copied only from the first master, so this reports the users that exist only on
  // other masters.
  Status CheckOtherUsers();
  // Returns the database and the EVENTS ADD of each of the source's event rules.
  Result<std::vector<std::pair<uint64_t, Command>>> ReadEventRules();
  // Call this after the comparison, because a rule creates and changes its stream.
  Status CopyEventRules();

  // Appends a replica feed to feeds_, or a scan feed if the server refuses PSYNC.
  Status OpenFeed(SourceServer* server);
  Status CopyData(SourceServer* server);
  // Forwards and compares changes until the operator or the options end that.
  Status Follow();
  // Tells the operator that only the last changes are left, and keeps it so until a signal arrives.
  Status AwaitSignal();
  // Repeats the comparison until a round is short, or the rounds stop getting shorter.
  Status Converge();
  // Forwards some changes of keys and ACL users, and waits up to wait_ms for more.
  Status Step(int64_t wait_ms);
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
  Status AwaitSource();
  // Pause and ObserveQuiet each perform the final catch-up, and then set final_changes_.
  Status Pause();
  Status ObserveQuiet();
  // Fails if the source has taken a write since final_changes_ was set.
  Status CheckNoWrites();
  // Fails if the source has taken a write, failed over or moved a slot since Pause.
  Status CheckPauseHeld();
  // Pauses the source for 24 hours, and ends import mode. If that fails, or the preceding short
  // pause has lapsed, lets the source take writes again.
  Status Commit();

  uint64_t Changes() const;
  KeyReadOptions SourceReads() const;
  // Fails if something is missing in Kiwi, unless the operator accepts that.
  Status CheckComplete() const {
    return report_->missing() == 0 ? Status() : report_->StopUnlessKeepGoing();
  }
  bool AllClose() const { return std::ranges::all_of(feeds_, &Feed::close); }
  // Feed::Step waits only for its own server, so the wait is short if several feeds take turns.
  int64_t IdleWaitMs() const { return source_.several() ? 2 : 200; }
  bool follows() const { return options_.forwards_changes(); }
  bool SourceIsBefore(int major, int minor) const;
  bool SourceIsKiwi() const { return !InfoField(info_, "kiwi_version").empty(); }
  bool SourceIsKvrocks() const { return !InfoField(info_, "kvrocks_version").empty(); }

  const ImportOptions& options_;
  const SourceAddress address_;
  const ImportSignals* const signals_;
  ImportTarget* const target_;
  ImportReport* const report_;
  Clock* const clock_;
  SourceCluster source_;
  ImportPlan plan_;
  search::IndexCopier indexes_;
  ReplicaTracker replicas_;
  Feeds feeds_;  // One for each server whose copy has begun.
  size_t scan_feeds_ = 0;
  std::optional<SourceFence> fence_;      // Only for --cutover, --dry-run and --unpause.
  std::optional<Comparison> comparison_;  // Unset with --skip-compare.
  std::unique_ptr<UserCopier> users_;
  bool lists_libraries_ = false;
  std::string info_;  // The INFO reply of the server on the command line, from before the import.
  bool in_cluster_ = false;
  bool paused_ = false;
  int64_t poll_due_ns_ = 0;
  uint64_t final_changes_ = 0;
};

Status ServerImport::Run() {
  KIWI_RETURN_IF_ERROR(Check());
  if (options_.dry_run) return {};
  PrintNote("waiting for the source to send its data");
  target_->SetKeepAlive([this] { KeepAlive(); });
  for (SourceServer& server : source_.servers()) {
    KIWI_RETURN_IF_ERROR(CopyData(&server));
    for (SourceServer& idle : source_.servers()) idle.DropClosedConnection();
  }
  if (follows()) {
    KIWI_RETURN_IF_ERROR(Follow());
    KIWI_RETURN_IF_ERROR(Verify());
  } else {
    KIWI_RETURN_IF_ERROR(CopyEventRules());
    report_->Warn(
        std::string("nothing was compared, and later writes to the source are missing") +
        (source_.several() ? ". Keys of slots that moved meanwhile can be missing too" : "") +
        "; only --follow and --cutover compare");
  }
  KIWI_RETURN_IF_ERROR(source_.CheckUnchanged());
  KIWI_RETURN_IF_ERROR(options_.cutover ? Commit() : target_->End(/*migrated=*/follows()));
  // The cutover stands even if this fails, so that only adds to the report.
  if (const Status copied = users_ ? users_->CopyAll() : Status(); !copied.ok()) {
    report_->Miss("the user that the import logs in as", std::string(copied.message()));
  }
  if (!options_.cutover) return {};
  Report({{"cutover", true}});
  PrintEvent("Writes on the source are paused for 24 hours: clients can move to Kiwi",
             {{"event", "clients_can_move"}});
  return CutoverWatch(&source_, &feeds_, users_.get(), &*fence_, report_, clock_)
      .Run(!options_.no_watch, signals_->stop);
}

ServerImport::~ServerImport() {
  target_->SetKeepAlive({});
  if (!paused_ || !target_->running()) return;
  PrintNote(
      fmt::format("no cutover: this import's short pause of the source ends within {} seconds",
                  kHoldMs / 1000));
}

Status ServerImport::Unpause() {
  Status found = ReadSourceInfo();
  if (!in_cluster_) KIWI_RETURN_IF_ERROR(CheckIsMaster());
  MakeFence();
  if (found.ok()) found = fence_->Survey(source_.servers());
  if (fence_->States().empty()) {
    return found.WithContext(
        "the source may still be paused. If its master is gone, run CLIENT UNPAUSE on the other "
        "servers, and set down-after-milliseconds back on each Sentinel");
  }
  if (found.ok() && !SourceIsKiwi()) {
    replicas_.Track(&source_.first(), info_);
    found = CheckReplicas();
  }
  if (std::ranges::any_of(fence_->States(), &SourceFence::ServerState::has_other_import)) {
    return {StatusCode::kBusy,
            "another import, or its watch, would pause the source again; end it first"};
  }
  if (signals_->stop) return {StatusCode::kAborted, "stopped; the source stays paused"};
  const Status undone = fence_->Undo();
  KIWI_RETURN_IF_ERROR(
      (found.ok() ? undone : found).WithContext("a part of the source may still be paused"));
  for (const auto& server : fence_->States()) PrintLine("unpaused " + server.address.ToString());
  PrintLine("The source is no longer paused, except for servers that it does not list");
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

void ServerImport::MakeFence() {
  fence_.emplace(
      address_.connect,
      SourceFence::Options{
          .is_kiwi = SourceIsKiwi(), .whole_cluster = in_cluster_, .stop = &signals_->stop},
      report_);
}

Status ServerImport::Check() {
  KIWI_RETURN_IF_ERROR(ReadSourceInfo());
  const client::ConnectOptions& login = address_.connect;
  const bool as_default = login.user.empty() || login.user == "default";
  const std::string password = as_default ? login.password : "";
  KIWI_RETURN_IF_ERROR(target_->Connect(password));
  if (in_cluster_) KIWI_RETURN_IF_ERROR(source_.FindMasters(SourceIsKiwi()));
  ImportNeeds needs{.replays = follows()};
  for (SourceServer& server : source_.servers()) {
    KIWI_ASSIGN_OR_RETURN(const Value own, in_cluster_ ? server.Ask(0, {"INFO"})
                                                       : Result<Value>(Value{.text = info_}));
    KIWI_RETURN_IF_ERROR(CheckSource(&server, own.text));
    needs.memory_bytes += InfoNumber(own.text, "used_memory_dataset");
    // Other servers count their indexes as a part of the data set.
    if (SourceIsKiwi()) needs.memory_bytes += InfoNumber(own.text, "search_used_memory_indexes");
    for (const auto& [db, keys] : KeysByDatabase(own.text)) {
      needs.databases.insert(db);
      needs.keys += keys;
    }
  }
  target_->PlanMemory(needs);
  KIWI_RETURN_IF_ERROR(plan_.PlanTypes(info_, signals_->stop));
  KIWI_RETURN_IF_ERROR(plan_.PlanSettings(info_));
  KIWI_RETURN_IF_ERROR(indexes_.Read());
  if (!options_.keep_going) KIWI_RETURN_IF_ERROR(ReadEventRules().status());
  using enum keyspace::StateKind;
  report_->Plan("left behind", keyspace::StateKindsExcept(
                                   {kKeys, kFunctions, kUsers, kOptions, kIndexes, kEventRules}) +
                                   ", if the source has any");
  if (options_.cutover || options_.dry_run) {
    KIWI_RETURN_IF_ERROR(PlanCutover());
  } else if (follows()) {
    KIWI_RETURN_IF_ERROR(CheckReplicas());
  }
  KIWI_RETURN_IF_ERROR(CheckComplete());
  KIWI_RETURN_IF_ERROR(target_->Check(needs));
  if (SourceIsKvrocks()) {
    report_->Warn(
        "Kvrocks orders the bits of bitmaps differently, so BITFIELD returns different values in "
        "Kiwi");
  }
  if (!options_.skip_users) KIWI_RETURN_IF_ERROR(CheckUsers(password));
  const Status listed = FunctionLibraries(&source_, "the source").status();
  if (listed.code() != StatusCode::kInvalidArgument) KIWI_RETURN_IF_ERROR(listed);
  lists_libraries_ = listed.ok();
  return follows() ? CheckComplete() : Status();
}

Status ServerImport::CheckSource(SourceServer* source, const std::string& info) {
  bool is_target = false;
  if (SourceIsKiwi()) {
    KIWI_ASSIGN_OR_RETURN(const std::string fingerprint, source->RecognizeKiwi());
    is_target = target_->HasFingerprint(fingerprint);
    KIWI_ASSIGN_OR_RETURN(const Value latest, source->Ask(0, {"IMPORT", "STATUS"}));
    if (!is_target && latest["state"].text == "running") {
      report_->Miss("a part of the data", "the source is itself in import mode");
    }
  } else if (source->IsReplica(info)) {
    KIWI_ASSIGN_OR_RETURN(is_target, target_->HasStream(InfoField(info, "master_replid")));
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
  if ((follows() || options_.dry_run) && !SourceIsKiwi()) replicas_.Track(source, info);
  if (SourceIsKiwi() && follows()) KIWI_RETURN_IF_ERROR(source->MasterOffset().status());
  if (source->IsReplica(info)) {
    report_->Warn("the source is a replica: the import reads and compares only it, not its master");
  }
  return {};
}

Status ServerImport::CheckFence() {
  KIWI_RETURN_IF_ERROR(fence_->Survey(source_.servers()));
  KIWI_RETURN_IF_ERROR(CheckReplicas());
  return fence_->SurveySentinels();
}

Status ServerImport::PlanCutover() {
  MakeFence();
  Status fenced = source_.several() ? Status() : CheckIsMaster();
  if (fenced.ok()) fenced = CheckFence();
  report_->Plan("cannot be paused", fenced.ok() ? "nothing" : std::string(fenced.message()));
  if (fenced.ok()) return plan_.PlanPause();
  return options_.cutover ? CannotFence(fenced) : Status();
}

// In a cluster, the fence itself makes sure that it reaches each node that CLUSTER NODES lists.
Status ServerImport::CheckReplicas() {
  KIWI_ASSIGN_OR_RETURN(const auto replicas,
                        replicas_.Verify(/*needs_listed=*/fence_ && !in_cluster_, report_));
  return fence_ ? fence_->Include(replicas) : Status();
}

Status ServerImport::CheckUsers(const std::string& default_password) {
  users_ =
      std::make_unique<UserCopier>(&source_, &target_->pipeline(),
                                   UserCopier::Options{.default_password = default_password,
                                                       .channels_are_open = SourceIsBefore(6, 2),
                                                       .may_widen = options_.widen_users},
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

Result<std::vector<std::pair<uint64_t, Command>>> ServerImport::ReadEventRules() {
  std::vector<std::pair<uint64_t, Command>> rules;
  for (uint64_t db = 0; SourceIsKiwi(); ++db) {
    KIWI_ASSIGN_OR_RETURN(const Value list, source_.first().Ask(db, {"EVENTS", "LIST"}));
    // ERR follows the last database, and comes from versions without events.
    if (list.error && list.error_code() != "ERR") report_->Miss("the event rules", list.text);
    if (list.error) break;
    for (const Value& rule : list.items) {
      // A copy would have the import's user as its author, and so would run again.
      if (rule["stopped"].number() != 0) {
        report_->Miss("the event rule of " + KeyName(db, rule["stream"].text),
                      "it is stopped in the source; repair or delete it there");
        continue;
      }
      Command add = {
          "EVENTS",        "ADD",    rule["stream"].text, "PREFIX", rule["prefix"].text, "ON",
          rule["on"].text, "MAXLEN", rule["maxlen"].text};
      if (rule["values"].number() != 0) add.emplace_back("VALUES");
      rules.emplace_back(db, std::move(add));
    }
  }
  return rules;
}

Status ServerImport::CopyEventRules() {
  KIWI_ASSIGN_OR_RETURN(const auto rules, ReadEventRules());
  for (const auto& [db, add] : rules) {
    KIWI_ASSIGN_OR_RETURN(const Value reply, target_->pipeline().Ask(db, add));
    if (reply.error) report_->Miss("the event rule of " + KeyName(db, add[2]), reply.text);
  }
  return {};
}

Status ServerImport::CheckIsMaster() const {
  if (SourceIsKiwi() || InfoField(info_, "role") != "slave") return {};
  return {StatusCode::kInvalidArgument, "the source is a replica; name its master"};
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
  if (source_.several()) replayer->ProtectDatabases();
  FeedContext context{.options = &options_,
                      .stop = &signals_->stop,
                      .server = server,
                      .target = target_,
                      .replayer = replayer,
                      .report = report_,
                      .clock = clock_,
                      .lists_libraries = lists_libraries_,
                      .keep_alive = [this] { KeepAlive(); }};
  if (in_cluster_ && !SourceIsKiwi()) context.slots = source_.SlotsOf(feeds_.size());
  if (source_.several()) context.label = server->address().address.ToString() + ": ";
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
    KIWI_RETURN_IF_ERROR(plan_.CopySettings());
    // Indexes are created before the keys arrive, so that they are built when the clients move.
    KIWI_RETURN_IF_ERROR(indexes_.Copy());
    return users_ ? users_->Copy() : Status();
  });
}

Status ServerImport::Follow() {
  target_->Summarize();
  // Requests may be repeated only if all feeds are scan feeds. These write whole keys, which is
  // idempotent, whereas replicated commands are not.
  target_->pipeline().SetRepeatable(scan_feeds_ == feeds_.size());
  while (!signals_->stop && !AllClose()) KIWI_RETURN_IF_ERROR(Step(IdleWaitMs()));
  if (options_.skip_compare) {
    report_->Warn("nothing was compared: --skip-compare was given");
  } else {
    comparison_.emplace(&source_, &target_->pipeline(), &target_->changed(),
                        Comparison::Options{.reads = SourceReads(),
                                            .lists_libraries = lists_libraries_,
                                            .notes_all_writes = scan_feeds_ == 0,
                                            .catch_up = [this] { return CatchUp(); },
                                            .step = [this] { return Step(/*wait_ms=*/0); }},
                        report_, clock_);
  }
  KIWI_RETURN_IF_ERROR(Converge());
  if (JsonEnabled()) PrintEvent("", {{"event", "caught_up"}});
  return options_.follow ? AwaitSignal() : Status();
}

Status ServerImport::AwaitSignal() {
  constexpr int64_t kRestNs = 1'000'000'000;
  PrintLine(options_.cutover
                ? fmt::format("Kiwi has caught up: kill -USR1 {} starts the cutover", getpid())
                : "Kiwi has caught up: stop the writers of the source, press Ctrl-C, and move the "
                  "clients if the exit code is 0");
  int64_t round_due_ns = 0;
  while (!signals_->stop && !(options_.cutover && signals_->cut_over && AllClose())) {
    KIWI_RETURN_IF_ERROR(Step(IdleWaitMs()));
    if (!comparison_ || target_->changed().empty() || !AllClose() ||
        clock_->MonotonicNs() < round_due_ns) {
      continue;
    }
    if (const Status round = comparison_->RunRound(); round.code() != StatusCode::kNetwork) {
      KIWI_RETURN_IF_ERROR(round);
    }
    KIWI_RETURN_IF_ERROR(CheckComplete());
    round_due_ns = clock_->MonotonicNs() + kRestNs;
  }
  return CheckNotStopped();
}

Status ServerImport::Converge() {
  constexpr int64_t kShortRoundNs = 200'000'000;
  constexpr int kSetbacksMax = 3;
  int64_t shortest_ns = INT64_MAX;
  for (int setbacks = 0;;) {
    KIWI_RETURN_IF_ERROR(CheckNotStopped());
    const int64_t begin_ns = clock_->MonotonicNs();
    const Status round = comparison_ ? comparison_->RunRound() : CatchUp();
    const int64_t took_ns = clock_->MonotonicNs() - begin_ns;
    if (!round.ok() && (round.code() != StatusCode::kNetwork || ++setbacks >= kSetbacksMax))
      return round;
    KIWI_RETURN_IF_ERROR(CheckComplete());
    if (!round.ok()) continue;
    if (took_ns < kShortRoundNs) return {};
    if (took_ns > shortest_ns / 10 * 9 && ++setbacks >= kSetbacksMax) {
      PrintNote(fmt::format("the source changes so many keys that the last round may take {:.1f} s",
                            static_cast<double>(took_ns) / 1e9));
      return {};
    }
    shortest_ns = std::min(shortest_ns, took_ns);
  }
}

Status ServerImport::Step(int64_t wait_ms) {
  constexpr int64_t kPollIntervalNs = 1'000'000'000;
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  if (const int64_t now_ns = clock_->MonotonicNs(); now_ns >= poll_due_ns_) {
    poll_due_ns_ = now_ns + kPollIntervalNs;
    replicas_.Poll();
    KIWI_RETURN_IF_ERROR(UpdateUsers(/*last=*/false));
  }
  for (const auto& feed : feeds_) KIWI_RETURN_IF_ERROR(feed->Step(wait_ms));
  return {};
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
  if (comparison_) KIWI_RETURN_IF_ERROR(comparison_->RunLastRound());
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  KIWI_RETURN_IF_ERROR(CheckNoWrites());
  KIWI_RETURN_IF_ERROR(indexes_.Read());
  KIWI_RETURN_IF_ERROR(indexes_.Copy());
  KIWI_RETURN_IF_ERROR(CopyEventRules());
  // Copy the ACL users once more, because CLIENT PAUSE does not block ACL changes.
  KIWI_RETURN_IF_ERROR(UpdateUsers(/*last=*/true));
  if (!options_.cutover) KIWI_RETURN_IF_ERROR(CheckReplicas());
  return CheckComplete();
}

// Gives a source that runs a long script some time, because a failed cutover costs the whole
// import.
Status ServerImport::AwaitSource() {
  constexpr int kAttempts = 200;
  const auto on_refusal = [this](const Status& refusal) {
    report_->Warn("the cutover waits, because " + std::string(refusal.message()));
    return CheckNotStopped();
  };
  // If the source still fails, the fence reports that.
  for (SourceServer& server : source_.servers())
    (void)server.AskWithRetries(0, {{"PING"}}, kAttempts, on_refusal);
  return CheckNotStopped();
}

Status ServerImport::Pause() {
  KIWI_RETURN_IF_ERROR(AwaitSource());
  KIWI_RETURN_IF_ERROR(CannotFence(CheckFence()));
  // Deal with the writes that arrived during CheckFence, so that they do not lengthen the pause.
  KIWI_RETURN_IF_ERROR(Converge());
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
    runtime::Pause(250ms);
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
  runtime::Pause(1s);
  return CheckNoWrites();
}

Status ServerImport::CheckNoWrites() {
  KIWI_RETURN_IF_ERROR(CatchUpFully());
  if (Changes() == final_changes_) return {};
  return {StatusCode::kAborted,
          paused_
              ? "the source took writes during its pause, so it may take more"
              : "the source still takes writes, which Kiwi will lack. Start again with --flush, "
                "and stop the writers before you press Ctrl-C"};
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
  KIWI_RETURN_IF_ERROR(CheckPauseHeld());
  KIWI_RETURN_IF_ERROR(CheckNotStopped());
  // Announce the 24-hour pause before starting it, so that the operator knows about it even if this
  // process is killed.
  PrintNote(
      "pausing the source for 24 hours, and the failover of its Sentinels, if any; kiwi-ctl "
      "import --unpause URL undoes that");
  Status status = CannotFence(fence_->Commit());
  // Check again after Commit, because until then the short pause could have lapsed, or a Sentinel
  // could have promoted a replica.
  if (status.ok()) status = CheckPauseHeld();
  if (status.ok()) status = target_->End(/*migrated=*/true);
  if (!status.ok() && !fence_->Undo().ok())
    PrintNote("a part of the source may stay paused: see --unpause");
  return status;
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

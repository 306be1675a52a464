#include "ctl/import_server.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <chrono>
#include <cstdio>
#include <set>
#include <thread>
#include <utility>

#include "ctl/comparison.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

// The import renews a short pause each second, so that the source resumes if the import is killed.
// A source keeps the later of two ends, so a longer pause by the operator stays.
constexpr int64_t kPauseToCompareMs = 3000;
constexpr int64_t kPauseToCutOverMs = 30'000;
constexpr int64_t kPauseAfterCutoverMs = int64_t{24} * 3600 * 1000;

const char* AdviceWhenClose(const ImportOptions& options) {
  if (!options.cutover) return ": clients can move to Kiwi";
  return options.follow ? ": Ctrl-C starts the cutover" : "";
}

}  // namespace

ServerImport::ServerImport(const ImportOptions& options, const SourceAddress& address,
                           const std::atomic<bool>* stop, ImportTarget* target,
                           ImportReport* report, Clock* clock)
    : options_(options),
      address_(address),
      stop_(stop),
      target_(target),
      report_(report),
      clock_(clock),
      source_(address) {}

Status ServerImport::Run() {
  KIWI_RETURN_IF_ERROR(Check());
  target_->SetKeepAlive([this] { KeepAlive(); });
  Status status;
  for (const Link& link : links_) {
    if (status.ok()) status = CopyData(link.source);
  }
  if (status.ok() && follows()) status = Follow();
  if (status.ok() && follows()) status = PauseAndCompare();
  if (status.ok() && !SourceEnded()) status = source_.CheckUnchanged();
  if (status.ok() && !follows()) {
    report_->Warn(
        "nothing was compared, and later writes to the source are missing (see --cutover)");
  }
  if (const Status ended = target_->End(); status.ok()) status = ended;
  const bool cuts_over = paused_ && options_.cutover;
  if (status.ok() && cuts_over && Arrived()) status = ProlongPause();
  if (status.ok() && users_) status = users_->CopyAll();
  target_->SetKeepAlive({});
  if (cuts_over) SettlePause(status.ok() && Arrived());
  return status;
}

Status ServerImport::Check() {
  KIWI_ASSIGN_OR_RETURN(const Value info, source_.Ask(0, {"INFO"}));
  if (info.text.starts_with("NOAUTH")) {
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
  const client::ConnectOptions& login = address_.connect;
  const bool as_default = login.user.empty() || login.user == "default";
  const std::string password = as_default ? login.password : "";
  KIWI_RETURN_IF_ERROR(target_->Connect(password));
  KIWI_RETURN_IF_ERROR(LinkSources());
  ImportNeeds needs{.replays = follows()};
  for (const Link& link : links_) {
    KIWI_ASSIGN_OR_RETURN(
        const Value own, SourceIsInCluster() ? link.source->Ask(0, {"INFO"}) : Result<Value>(info));
    KIWI_RETURN_IF_ERROR(CheckSource(link.source, own.text));
    needs.memory_bytes += InfoNumber(own.text, "used_memory_dataset");
    for (const auto& [db, keys] : KeysByDatabase(own.text)) {
      needs.databases.insert(db);
      needs.keys += keys;
    }
  }
  KIWI_RETURN_IF_ERROR(target_->Check(needs));
  if (SourceIsShard()) {
    report_->Warn("the source belongs to a cluster; each master needs an import of its own");
  }
  if (!options_.skip_users) {
    users_.emplace(&source_, &target_->pipeline(), &target_->journal(),
                   UserCopier::Options{.default_password = password,
                                       .channels_are_open = SourceIsBefore(6, 2)},
                   report_);
    KIWI_RETURN_IF_ERROR(users_->Check());
    if (source_.several()) KIWI_RETURN_IF_ERROR(CheckOtherUsers());
  }
  PrintNote("waiting for the source to send about " + std::to_string(needs.keys) + " keys");
  return {};
}

Status ServerImport::LinkSources() {
  if (SourceIsInCluster() && !SourceIsShard())
    KIWI_RETURN_IF_ERROR(source_.FindMasters(SourceIsKiwi()));
  for (RedisSource& server : source_.servers()) {
    Replayer* const replayer = links_.empty() ? &target_->replayer() : target_->AddReplayer();
    if (!links_.empty()) replayer->SkipFunctions();
    Follower::Options following{.until_stopped = options_.until_stopped, .stop = stop_};
    following.on_second = [this, first = links_.empty()] {
      return first ? UpdateUsers() : Status();
    };
    if (source_.several()) {
      following.label = server.address().address.ToString() + ": ";
      server.SetOnWait([this] { KeepAlive(); });
    } else {
      following.when_close = AdviceWhenClose(options_);
    }
    links_.push_back(
        {&server, replayer, SourcePause(&server, report_),
         Follower(&server, &target_->pipeline(), replayer, std::move(following), clock_)});
  }
  return {};
}

Status ServerImport::CheckSource(RedisSource* source, const std::string& info) {
  const std::string stream = InfoField(info, "master_replid");
  bool is_target = target_->LeaderHasStream(stream);
  if (SourceIsKiwi()) {
    KIWI_ASSIGN_OR_RETURN(const std::string fingerprint, source->RecognizeKiwi());
    is_target = target_->HasFingerprint(fingerprint);
  } else if (!is_target && InfoField(info, "role") == "slave") {
    is_target = target_->FollowerHasStream(stream);
  }
  if (is_target) {
    return {StatusCode::kInvalidArgument, "the source is this cluster itself, or a replica of it"};
  }
  if (SourceIsKiwi() && follows()) KIWI_RETURN_IF_ERROR(source->MasterOffset().status());
  return CheckIsMaster(info);
}

Status ServerImport::CheckOtherUsers() {
  std::set<std::string> known;
  for (const Link& link : links_) {
    KIWI_ASSIGN_OR_RETURN(const Value users, link.source->Ask(0, {"ACL", "LIST"}));
    for (const Value& line : users.items) {
      const std::string user = line.text.substr(0, line.text.find(' ', line.text.find(' ') + 1));
      if (!known.insert(user).second || &link == &links_.front()) continue;
      KIWI_RETURN_IF_ERROR(report_->Refuse(
          "the " + user, "users are copied from " + source_.first().address().address.ToString() +
                             ", which lacks it (see --skip-users)"));
    }
  }
  return {};
}

Status ServerImport::CheckIsMaster(const std::string& info) const {
  if (options_.cutover && !SourceIsKiwi() && InfoField(info, "role") == "slave") {
    return {StatusCode::kInvalidArgument,
            "the source is a replica, so pausing it would stop no writes; name its master"};
  }
  return {};
}

int64_t ServerImport::pause_ms() const {
  return options_.cutover ? kPauseToCutOverMs : kPauseToCompareMs;
}

bool ServerImport::SourceIsBefore(int major, int minor) const {
  std::pair<int, int> version;
  const std::string text = InfoField(info_, "redis_version");
  return std::sscanf(text.c_str(), "%d.%d", &version.first, &version.second) == 2 &&
         version < std::pair(major, minor);
}

Status ServerImport::CopyData(RedisSource* source) {
  KIWI_RETURN_IF_ERROR(source->Synchronize(/*only_data=*/!follows()));
  rdb::FileReader reader([source](char* out, size_t size) { return source->Read(out, size); });
  rdb::FileEntry entry;
  Result<bool> more = reader.Next(&entry);
  if (more.ok() && !target_->begun()) {  // Nothing changes before there is something to import.
    KIWI_RETURN_IF_ERROR(target_->Begin());
    if (users_) KIWI_RETURN_IF_ERROR(users_->Copy());
  }
  for (; more.ok() && *more; more = reader.Next(&entry)) {
    KIWI_RETURN_IF_ERROR(target_->Add(std::exchange(entry, {})));
  }
  KIWI_RETURN_IF_ERROR(target_->Flush());
  KIWI_RETURN_IF_ERROR(more.status().WithContext("the data of the source"));
  return source->EndFile(reader.offset(), reader.rest());
}

Status ServerImport::Follow() {
  if (target_->conflicts() > 0 && !options_.keep_going) {
    return {
        StatusCode::kInvalidArgument,
        "the source's changes do not fit the keys that Kiwi has kept. If no client writes to Kiwi "
        "yet, start again with --flush"};
  }
  target_->Summarize();
  for (const Link& link : links_) {
    if (!OwnsAllKeys() || source_.several()) link.replayer->ProtectDatabases();
  }
  target_->pipeline().SetRepeatable(false);
  // A follower waits only for its own source, so several must take turns quickly.
  const int64_t wait_ms = source_.several() ? 2 : 200;
  for (bool was_close = false; !*stop_ && !SourceEnded() && (options_.follow || !was_close);) {
    for (Link& link : links_) KIWI_RETURN_IF_ERROR(link.follower.Step(wait_ms));
    const bool close =
        std::ranges::all_of(links_, [](const Link& link) { return link.follower.close(); });
    if (close && !was_close && source_.several()) {
      PrintLine(std::string("all masters are followed within a second") +
                AdviceWhenClose(options_));
    }
    was_close = close;
  }
  if (*stop_ && !options_.follow) return {StatusCode::kAborted, "stopped before the cutover"};
  return CatchUp();  // This keeps the pause short.
}

Status ServerImport::CatchUp() {
  for (Link& link : links_) KIWI_RETURN_IF_ERROR(link.follower.CatchUp());
  return {};
}

Status ServerImport::BeginPause(int64_t ms) {
  for (Link& link : links_) KIWI_RETURN_IF_ERROR(link.pause.Begin(ms));
  return {};
}

bool ServerImport::EndPause() {
  bool ended = true;
  for (Link& link : links_) ended &= link.pause.End();
  return ended;
}

Status ServerImport::PauseAndCompare() {
  Status possible(StatusCode::kInvalidArgument, "--skip-compare was given");
  if (options_.cutover || !options_.skip_compare) {
    const Status pause = BeginPause(pause_ms());
    paused_ = pause.ok();
    if (!options_.skip_compare) possible = pause;
    if (paused_) PrintNote("the source holds back writes now");
    if (!paused_) KIWI_RETURN_IF_ERROR(TolerateNoPause(pause));
  }
  KIWI_RETURN_IF_ERROR(CatchUpUnderPause());
  KIWI_RETURN_IF_ERROR(UpdateUsers());
  commands_at_pause_ = target_->commands();
  if (SourceEnded()) possible = {StatusCode::kNetwork, "the source has ended"};
  if (possible.ok()) possible = Compare();
  if (possible.code() == StatusCode::kUnavailable) return possible;
  if (!possible.ok()) report_->Warn("nothing was compared: " + std::string(possible.message()));
  return paused_ ? CheckPauseHeld() : Status();
}

// Only a source that refuses the command, or has ended, may go without a pause.
Status ServerImport::TolerateNoPause(const Status& why) {
  if (!options_.cutover) return {};
  if (why.code() == StatusCode::kNetwork && !source_.first().has_peers()) {
    KIWI_RETURN_IF_ERROR(CatchUp());
  }
  if (SourceEnded()) return {};
  if (source_.first().has_peers() || why.code() != StatusCode::kInvalidArgument) {
    EndPause();
    return why.WithContext("the source could not be paused");
  }
  report_->Warn(
      "the source could not be paused, so Kiwi lacks what clients write to it from now on");
  return {};
}

Status ServerImport::CheckPauseHeld() {
  KIWI_RETURN_IF_ERROR(CatchUp());
  if (target_->commands() == commands_at_pause_) return {};
  return {StatusCode::kAborted, "the source took writes during its pause, so it may take more"};
}

// Releasing the expiry times can take minutes. A member of the source may have started meanwhile.
Status ServerImport::ProlongPause() {
  if (SourceEnded()) return {};
  const Status prolonged = BeginPause(kPauseAfterCutoverMs);
  if (const Status held = CheckPauseHeld(); !held.ok()) {
    (void)target_->End();  // The late writes may have brought held times.
    return held;
  }
  if (SourceEnded()) return {};
  KIWI_RETURN_IF_ERROR(prolonged);
  KIWI_RETURN_IF_ERROR(source_.CheckUnchanged());
  KIWI_ASSIGN_OR_RETURN(const Value info, source_.Ask(0, {"INFO", "replication"}));
  return CheckIsMaster(info.text);  // A failover may have demoted the source.
}

// Kiwi still commits the writes that it has admitted before its pause. If one takes longer than this
// waits, CheckPauseHeld notices it.
Status ServerImport::CatchUpUnderPause() {
  constexpr int kRoundsMax = 20;
  KIWI_RETURN_IF_ERROR(CatchUp());
  for (int round = 0; paused_ && SourceIsKiwi() && round < kRoundsMax; ++round) {
    const uint64_t commands = target_->commands();
    std::this_thread::sleep_for(std::chrono::milliseconds(250));
    KIWI_RETURN_IF_ERROR(CatchUp());
    if (target_->commands() == commands) break;
  }
  return {};
}

Status ServerImport::Compare() {
  constexpr int64_t kShowNs = 2'000'000'000;
  int64_t shown_ns = clock_->MonotonicNs();
  const auto show = [&](uint64_t compared) {
    if (clock_->MonotonicNs() - shown_ns < kShowNs) return;
    shown_ns = clock_->MonotonicNs();
    PrintNote(std::to_string(compared) + " keys compared so far");
  };
  Comparison comparison(
      &source_, &target_->pipeline(),
      {.only_source = OwnsAllKeys(), .durations = SourceIsBefore(7, 0), .on_page = show}, report_,
      clock_);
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
  for (Link& link : links_) {
    link.source->SendNewline();
    // If the pause lapses, the last catch-up of the import notices it.
    if (paused_) (void)link.pause.Renew(pause_ms());
  }
}

void ServerImport::SettlePause(bool arrived) {
  if (SourceEnded()) return;
  if (arrived) {
    std::puts(
        "The source holds back writes for 24 hours, or until CLIENT UNPAUSE: clients can move to "
        "Kiwi");
  } else if (EndPause()) {
    PrintNote("no cutover: the source takes writes again");
  } else {
    PrintNote("no cutover, but the source may still be paused: run CLIENT UNPAUSE there");
  }
}

}  // namespace kiwi::ctl

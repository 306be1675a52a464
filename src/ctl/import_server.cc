#include "ctl/import_server.h"

#include <chrono>
#include <cstdio>
#include <thread>
#include <utility>

#include "ctl/comparison.h"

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
      source_(address),
      pause_(&source_, report),
      follower_(&source_, &target->pipeline(), &target->replayer(),
                {.until_stopped = options.until_stopped,
                 .until_close = !options.follow,
                 .when_close = AdviceWhenClose(options),
                 .stop = stop,
                 .on_second = [this] { return UpdateUsers(); }},
                clock) {}

Status ServerImport::Run() {
  KIWI_RETURN_IF_ERROR(Check());
  KIWI_RETURN_IF_ERROR(source_.Synchronize(/*only_data=*/!follows()));
  target_->SetKeepAlive([this] { KeepAlive(); });
  Status status = CopyData();
  if (status.ok() && follows()) status = Follow();
  if (status.ok() && follows()) status = PauseAndCompare();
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
  if (InfoField(info_, "redis_version").empty()) {
    report_->Warn("the source was not checked, because it refuses INFO: " + info_.substr(0, 200));
  }
  const client::ConnectOptions& login = address_.connect;
  const bool as_default = login.user.empty() || login.user == "default";
  const std::string password = as_default ? login.password : "";
  KIWI_RETURN_IF_ERROR(target_->Connect(password));
  KIWI_RETURN_IF_ERROR(CheckSource());
  ImportNeeds needs{.memory_bytes = InfoNumber(info_, "used_memory_dataset"), .replays = follows()};
  for (const auto& [db, keys] : KeysByDatabase(info_)) {
    needs.databases.insert(db);
    needs.keys += keys;
  }
  KIWI_RETURN_IF_ERROR(target_->Check(needs));
  if (SourceIsShard()) {
    report_->Warn("the source belongs to a Redis Cluster; each master needs an import of its own");
  }
  if (!options_.skip_users) {
    users_.emplace(&source_, &target_->pipeline(), &target_->journal(),
                   UserCopier::Options{.default_password = password,
                                       .channels_are_open = SourceIsBefore(6, 2)},
                   report_);
    KIWI_RETURN_IF_ERROR(users_->Check());
  }
  ImportReport::Say("waiting for the source to send about " + std::to_string(needs.keys) + " keys");
  return {};
}

Status ServerImport::CheckSource() {
  const std::string stream = InfoField(info_, "master_replid");
  bool is_target = !stream.empty() && stream == InfoField(target_->info(), "master_replid");
  if (!InfoField(info_, "kiwi_version").empty()) {
    KIWI_ASSIGN_OR_RETURN(const std::string fingerprint, source_.RecognizeKiwi());
    is_target = fingerprint == target_->fingerprint();
  } else if (!is_target && InfoField(info_, "role") == "slave") {
    is_target = target_->FollowerHasStream(stream);
  }
  if (is_target) {
    return {StatusCode::kInvalidArgument, "the source is this cluster itself, or a replica of it"};
  }
  if (source_.is_kiwi() && follows()) KIWI_RETURN_IF_ERROR(source_.MasterOffset().status());
  return CheckIsMaster(info_);
}

Status ServerImport::CheckIsMaster(const std::string& info) const {
  if (options_.cutover && !source_.is_kiwi() && InfoField(info, "role") == "slave") {
    return {StatusCode::kInvalidArgument,
            "the source is a replica, so pausing it would stop no writes; name its master"};
  }
  return {};
}

bool ServerImport::SourceIsShard() const {
  return InfoField(info_, "cluster_enabled") == "1" && !source_.is_kiwi();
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

Status ServerImport::CopyData() {
  rdb::FileReader reader([this](char* out, size_t size) { return source_.Read(out, size); });
  rdb::FileEntry entry;
  Result<bool> more = reader.Next(&entry);
  if (more.ok()) {  // Nothing changes before there is something to import.
    KIWI_RETURN_IF_ERROR(target_->Begin());
    if (users_) KIWI_RETURN_IF_ERROR(users_->Copy());
  }
  for (; more.ok() && *more; more = reader.Next(&entry)) {
    KIWI_RETURN_IF_ERROR(target_->Add(std::exchange(entry, {})));
  }
  KIWI_RETURN_IF_ERROR(target_->Flush());
  KIWI_RETURN_IF_ERROR(more.status().WithContext("the data of the source"));
  return source_.EndFile(reader.offset(), reader.rest());
}

Status ServerImport::Follow() {
  if (target_->conflicts() > 0 && !options_.keep_going) {
    return {
        StatusCode::kInvalidArgument,
        "the source's changes do not fit the keys that Kiwi has kept. If no client writes to Kiwi "
        "yet, start again with --flush"};
  }
  target_->Summarize();
  if (!OwnsAllKeys()) target_->replayer().ProtectDatabases();
  KIWI_RETURN_IF_ERROR(follower_.Follow());
  if (*stop_ && !options_.follow) return {StatusCode::kAborted, "stopped before the cutover"};
  return follower_.CatchUp();  // This keeps the pause short.
}

Status ServerImport::PauseAndCompare() {
  Status possible(StatusCode::kInvalidArgument, "--skip-compare was given");
  if (options_.cutover || !options_.skip_compare) {
    const Status pause = pause_.Begin(pause_ms());
    paused_ = pause.ok();
    if (!options_.skip_compare) possible = pause;
    if (paused_) ImportReport::Say("the source holds back writes now");
    if (!paused_) KIWI_RETURN_IF_ERROR(TolerateNoPause(pause));
  }
  KIWI_RETURN_IF_ERROR(CatchUpUnderPause());
  KIWI_RETURN_IF_ERROR(UpdateUsers());
  commands_at_pause_ = target_->replayer().commands();
  if (follower_.source_ended()) possible = {StatusCode::kNetwork, "the source has ended"};
  if (possible.ok()) possible = Compare();
  if (possible.code() == StatusCode::kUnavailable) return possible;
  if (!possible.ok()) report_->Warn("nothing was compared: " + std::string(possible.message()));
  return paused_ ? CheckPauseHeld() : Status();
}

// Only a source that refuses the command, or has ended, may go without a pause.
Status ServerImport::TolerateNoPause(const Status& why) {
  if (!options_.cutover) return {};
  if (why.code() == StatusCode::kNetwork && !source_.has_peers()) {
    KIWI_RETURN_IF_ERROR(follower_.CatchUp());
  }
  if (follower_.source_ended()) return {};
  if (source_.has_peers() || why.code() != StatusCode::kInvalidArgument) {
    pause_.End();
    return why.WithContext("the source could not be paused");
  }
  report_->Warn(
      "the source could not be paused, so Kiwi lacks what clients write to it from now on");
  return {};
}

Status ServerImport::CheckPauseHeld() {
  KIWI_RETURN_IF_ERROR(follower_.CatchUp());
  if (target_->replayer().commands() == commands_at_pause_) return {};
  return {StatusCode::kAborted, "the source took writes during its pause, so it may take more"};
}

// Releasing the expiry times can take minutes. A member of the source may have started meanwhile.
Status ServerImport::ProlongPause() {
  if (follower_.source_ended()) return {};
  const Status prolonged = pause_.Begin(kPauseAfterCutoverMs);
  if (const Status held = CheckPauseHeld(); !held.ok()) {
    (void)target_->End();  // The late writes may have brought held times.
    return held;
  }
  if (follower_.source_ended()) return {};
  KIWI_RETURN_IF_ERROR(prolonged);
  KIWI_ASSIGN_OR_RETURN(const Value info, source_.Ask(0, {"INFO", "replication"}));
  return CheckIsMaster(info.text);  // A failover may have demoted the source.
}

// Kiwi still commits the writes that it has admitted before its pause. If one takes longer than this
// waits, CheckPauseHeld notices it.
Status ServerImport::CatchUpUnderPause() {
  constexpr int kRoundsMax = 20;
  KIWI_RETURN_IF_ERROR(follower_.CatchUp());
  for (int round = 0; paused_ && source_.is_kiwi() && round < kRoundsMax; ++round) {
    const uint64_t commands = target_->replayer().commands();
    std::this_thread::sleep_for(std::chrono::milliseconds(250));
    KIWI_RETURN_IF_ERROR(follower_.CatchUp());
    if (target_->replayer().commands() == commands) break;
  }
  return {};
}

Status ServerImport::Compare() {
  constexpr int64_t kShowNs = 2'000'000'000;
  int64_t shown_ns = clock_->MonotonicNs();
  const auto show = [&](uint64_t compared) {
    if (clock_->MonotonicNs() - shown_ns < kShowNs) return;
    shown_ns = clock_->MonotonicNs();
    ImportReport::Say(std::to_string(compared) + " keys compared so far");
  };
  Comparison comparison(
      &source_, &target_->pipeline(),
      {.only_source = OwnsAllKeys(), .durations = SourceIsBefore(7, 0), .on_page = show}, report_,
      clock_);
  const uint64_t missing = report_->missing();
  KIWI_RETURN_IF_ERROR(comparison.Run());
  std::printf("%s keys compared, %s differences\n", std::to_string(comparison.compared()).c_str(),
              std::to_string(report_->missing() - missing).c_str());
  std::fflush(stdout);
  return {};
}

Status ServerImport::UpdateUsers() {
  if (!users_) return {};
  users_->Refresh();
  return users_->Copy();
}

void ServerImport::KeepAlive() {
  if (follower_.source_ended()) return;
  source_.SendNewline();
  // A lapse shows when the import catches up for the last time.
  if (paused_) (void)pause_.Renew(pause_ms());
}

void ServerImport::SettlePause(bool arrived) {
  if (follower_.source_ended()) return;
  if (arrived) {
    std::puts(
        "The source holds back writes for 24 hours, or until CLIENT UNPAUSE: clients can move to "
        "Kiwi");
  } else if (pause_.End()) {
    ImportReport::Say("no cutover: the source takes writes again");
  } else {
    ImportReport::Say("no cutover, but the source may still be paused: run CLIENT UNPAUSE there");
  }
}

}  // namespace kiwi::ctl

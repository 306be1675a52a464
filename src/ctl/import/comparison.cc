#include "ctl/import/comparison.h"

#include "ctl/import/held_expiry.h"

namespace kiwi::ctl {

Status Comparison::Run() {
  KIWI_RETURN_IF_ERROR(source_->ForEachPart(
      [this](Queryable* part) { return ForEachPage(part, &Comparison::CompareKeys); }));
  if (options_.only_source) {
    KIWI_RETURN_IF_ERROR(kiwi_->ForEachPart([this](Queryable* part) {
      return ForEachPage(part, &Comparison::CompareKeysThatSourceLacks);
    }));
  }
  return source_->ForEachPart([this](Queryable* part) { return CompareLibraries(part); });
}

Status Comparison::ForEachPage(Queryable* server,
                               Status (Comparison::*visit)(uint64_t, const Keys&)) {
  KIWI_ASSIGN_OR_RETURN(const client::Value info, server->Ask(0, {"INFO", "keyspace"}));
  if (!info.text.starts_with("# Keyspace")) {
    return {StatusCode::kInvalidArgument, "INFO was refused: " + info.text};
  }
  for (const auto& database : KeysByDatabase(info.text)) {
    const uint64_t db = database.first;
    KIWI_RETURN_IF_ERROR(server->Scan(db, [&](const Keys& keys) {
      const Status goes_on = options_.on_page(compared_);
      return goes_on.ok() ? (this->*visit)(db, keys) : goes_on;
    }));
  }
  return {};
}

Status Comparison::CompareKeys(uint64_t db, const Keys& keys) {
  KIWI_ASSIGN_OR_RETURN(const auto theirs,
                        ReadKeyStates(source_, db, keys, options_.durations, clock_->WallMs()));
  KIWI_ASSIGN_OR_RETURN(auto ours, ReadKeyStates(kiwi_, db, keys, /*durations=*/false, 0));
  if (options_.durations) KIWI_RETURN_IF_ERROR(CorrectExpiries(db, keys, theirs, &ours));
  for (size_t i = 0; i < keys.size(); ++i) {
    const std::string difference = Difference(theirs[i], ours[i], clock_->WallMs());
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
    if (exists[i].integer && exists[i].number() == 0) lacking.push_back(keys[i]);
  }
  return lacking.empty() ? Status() : CompareKeys(db, lacking);
}

Status Comparison::CorrectExpiries(uint64_t db, const Keys& keys,
                                   const std::vector<KeyState>& theirs,
                                   std::vector<KeyState>* ours) {
  std::vector<Command> commands;
  for (size_t i = 0; i < keys.size(); ++i) {
    // A paused source hides the keys that have expired, and sends no DEL for them.
    const int64_t wanted_ms = theirs[i].payload.empty() ? 1 : theirs[i].expires_at_ms;
    int64_t& at_ms = (*ours)[i].expires_at_ms;
    if (wanted_ms == 0 || at_ms - kExpiryToleranceMs / 2 <= wanted_ms) continue;
    at_ms = wanted_ms;
    commands.push_back({"PEXPIREAT", keys[i], std::to_string(HeldTime(wanted_ms))});
  }
  KIWI_ASSIGN_OR_RETURN(const Replies replies, kiwi_->AskAll(db, commands));
  for (size_t i = 0; i < replies.size(); ++i) {
    if (replies[i].error) report_->Miss(KeyName(db, commands[i][1]), replies[i].text);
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

}  // namespace kiwi::ctl

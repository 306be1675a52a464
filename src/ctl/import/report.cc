#include "ctl/import/report.h"

#include <unistd.h>

#include <algorithm>
#include <cstdlib>

#include "base/hash.h"
#include "base/split_args.h"
#include "ctl/output.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {

std::string KeyName(uint64_t db, std::string_view key) {
  constexpr size_t kShownBytes = 1000;
  return "the key " + QuoteArg(key.substr(0, kShownBytes)) +
         (key.size() > kShownBytes ? "..." : "") + " in database " + std::to_string(db);
}

void ImportReport::Warn(const std::string& text) {
  if (warnings_.insert(text).second) PrintNote("warning: " + text);
}

void ImportReport::Miss(const std::string& what, const std::string& why) {
  ++missing_;
  PrintNote("not imported: " + what + ": " + why);
}

Status ImportReport::Refuse(const std::string& what, const std::string& why) {
  Miss(what, why);
  return StopUnlessKeepGoing();
}

Status ImportReport::StopUnlessKeepGoing() const {
  if (keep_going_) return {};
  return {StatusCode::kInvalidArgument,
          "stopped because of the above; --keep-going leaves out what cannot be imported"};
}

namespace {

// An import can follow for weeks. After this many ids beyond the expected keys (256 MB), the journal
// ends with kEverything. All data have been copied by then.
constexpr uint64_t kSpareIds = uint64_t{32} << 20;
constexpr ImportJournal::Id kEverything = 0;

// Hash seeds that differ from every database number.
constexpr uint64_t kLibrarySeed = UINT64_MAX;
constexpr uint64_t kUserSeed = UINT64_MAX - 1;

ImportJournal::Id UserId(std::string_view name, std::span<const std::string> rules = {}) {
  ImportJournal::Id id = Hash64(name, kUserSeed);
  for (const std::string& rule : rules) id = Hash64(rule, id);
  return id;
}

// Returns an empty path if the environment names no folder.
std::string StatePath(const std::string& name) {
  const char* const state = std::getenv("XDG_STATE_HOME");
  if (state != nullptr && *state != '\0') return std::string(state) + "/kiwi-ctl/" + name;
  const char* const home = std::getenv("HOME");
  if (home == nullptr || *home == '\0') return {};
  return std::string(home) + "/.local/state/kiwi-ctl/" + name;
}

}  // namespace

StateFile::StateFile(const std::string& name, ImportReport* report)
    : report_(report), path_(StatePath(name)) {
  std::ifstream in(path_);
  for (std::string line; std::getline(in, line);) lines_.insert(line);
}

void StateFile::Add(const std::string& line) {
  if (lines_.insert(line).second) Write(line + "\n", std::ios::app);
}

void StateFile::Erase(const std::string& line) {
  if (lines_.erase(line) == 0) return;
  std::string text;
  for (const std::string& kept : lines_) text += kept + "\n";
  text.empty() ? (void)storage::RemoveAll(path_) : Write(text, std::ios::trunc);
}

void StateFile::Write(const std::string& text, std::ios::openmode mode) {
  (void)storage::CreateDirectories(storage::ParentPath(path_));
  if (std::ofstream(path_, mode) << text << std::flush) return;
  report_->Warn(
      "cannot record this import (see XDG_STATE_HOME), so a repeated one may undo newer writes, "
      "and --unpause may miss servers");
}

ImportJournal::Id ImportJournal::KeyId(uint64_t db, std::string_view key) {
  return Hash64(key, db);
}

ImportJournal::Id ImportJournal::LibraryId(std::string_view code) {
  return Hash64(code, kLibrarySeed);
}

void ImportJournal::Open(const std::string& fingerprint, bool resume, uint64_t expected_keys) {
  ids_left_ = expected_keys + kSpareIds;
  path_ = StatePath("import-" + fingerprint);
  (void)storage::CreateDirectories(storage::ParentPath(path_));
  resume ? Load() : Remove();
  if (!earlier_.empty()) PrintNote("continuing the import that " + path_ + " records");
  file_.open(path_, std::ios::binary | std::ios::app);
  Flush();
}

void ImportJournal::Load() {
  std::ifstream in(path_, std::ios::binary | std::ios::ate);
  if (!in || !storage::IsRegularFile(path_)) return;
  earlier_.resize(static_cast<size_t>(in.tellg()) / sizeof(Id));
  const auto bytes = static_cast<off_t>(earlier_.size() * sizeof(Id));
  // A full disk can leave a part of an id.
  if (truncate(path_.c_str(), bytes) != 0 ||
      !in.seekg(0).read(reinterpret_cast<char*>(earlier_.data()), bytes)) {
    earlier_.clear();
  }
  std::ranges::sort(earlier_);
}

bool ImportJournal::Had(Id id) const { return std::ranges::binary_search(earlier_, id); }

bool ImportJournal::MayHaveHad(uint64_t db, std::string_view key) const {
  return Had(kEverything) || Had(KeyId(db, key));
}

// Each version of a user adds two ids: that of its name, and that of its rules plus the version's number.
uint64_t ImportJournal::UserVersion(std::string_view name) const {
  const Id id = UserId(name);
  return std::ranges::equal_range(earlier_, id).size() + added_users_.count(id);
}

bool ImportJournal::HadUser(std::string_view name, std::span<const std::string> rules) const {
  return Had(UserId(name, rules) + UserVersion(name));
}

void ImportJournal::AddUser(std::string_view name, std::span<const std::string> rules) {
  added_users_.insert(UserId(name));
  Add(UserId(name));
  Add(UserId(name, rules) + UserVersion(name));
  Flush();
}

void ImportJournal::Add(Id id) {
  if (ids_left_ == 0) return;
  if (--ids_left_ == 0) id = kEverything;
  file_.write(reinterpret_cast<const char*>(&id), sizeof(id));
}

void ImportJournal::Flush() {
  if (file_.flush()) return;
  report_->Warn(
      "cannot record what has arrived (see XDG_STATE_HOME). If this import is interrupted, the "
      "next one brings back the keys that clients have deleted in Kiwi");
}

void ImportJournal::Remove() { (void)storage::RemoveAll(path_); }

}  // namespace kiwi::ctl

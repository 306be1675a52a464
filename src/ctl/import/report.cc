#include "ctl/import/report.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>

#include "base/hash.h"
#include "base/split_args.h"
#include "ctl/output.h"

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

// Limits the journal to this many ids (256 MB) beyond the expected keys, because an import can
// follow for weeks. A full journal ends with kEverything, which stands for all keys; the initial
// copy is complete by then.
constexpr uint64_t kSpareIds = uint64_t{32} << 20;
constexpr ImportJournal::Id kEverything = 0;

constexpr uint64_t kKeySeed = 0;

bool Covers(const std::vector<ImportJournal::Id>& sorted, ImportJournal::Id id) {
  return std::ranges::binary_search(sorted, kEverything) || std::ranges::binary_search(sorted, id);
}

// Returns the path of the state file `name`, or an empty string if the environment defines no
// folder for state files.
std::string StatePath(const std::string& name) {
  const char* const state = std::getenv("XDG_STATE_HOME");
  if (state != nullptr && *state != '\0') return std::string(state) + "/kiwi-ctl/" + name;
  const char* const home = std::getenv("HOME");
  if (home == nullptr || *home == '\0') return {};
  return std::string(home) + "/.local/state/kiwi-ctl/" + name;
}

}  // namespace

Status LockCluster(const std::string& cluster_id, storage::Descriptor* lock, ImportReport* report) {
  const std::string path = StatePath("lock-" + cluster_id);
  (void)storage::CreateDirectories(storage::ParentPath(path));
  lock->Reset(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
  if (flock(lock->get(), LOCK_EX | LOCK_NB) == 0) return {};
  if (errno == EWOULDBLOCK) {
    return {StatusCode::kBusy, "another import into this cluster holds " + path + "; end it first"};
  }
  report->Warn("cannot lock out other imports (see XDG_STATE_HOME); run only one at a time");
  return {};
}

ServerLocks::ServerLocks(ImportReport* report) : report_(report) {
  const std::string path = StatePath("lock-sources");
  (void)storage::CreateDirectories(storage::ParentPath(path));
  file_.Reset(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC, 0600));
}

// Locks one byte of an empty file, at an offset derived from the run_id. The lock is therefore the
// same whichever address is used to reach the server.
Status ServerLocks::Lock(const std::string& run_id, Purpose purpose) {
  struct flock range = {};
  range.l_type = purpose == Purpose::kPause ? F_RDLCK : F_WRLCK;
  range.l_whence = SEEK_SET;
  range.l_start = static_cast<off_t>(Checksum64(run_id) >> 2);
  range.l_len = 1;
  if (fcntl(file_.get(), F_SETLK, &range) == 0) return {};
  if (errno == EAGAIN || errno == EACCES) {
    return {StatusCode::kBusy,
            "another import, or its watch, controls the source's pause; end it first"};
  }
  report_->Warn("cannot tell whether another import watches the source (see XDG_STATE_HOME)");
  return {};
}

StateFile::StateFile(const std::string& name, ImportReport* report)
    : report_(report), path_(StatePath(name)) {
  std::ifstream in(path_);
  for (std::string line; std::getline(in, line);) lines_.insert(line);
  if (!in.eof() && storage::Exists(path_)) {
    report_->Warn("cannot read " + path_ + ", the record of an earlier import");
  }
}

void StateFile::AddAll(const std::vector<std::string>& lines) {
  std::string text;
  for (const std::string& line : lines) {
    if (lines_.insert(line).second) text += line + "\n";
  }
  if (text.empty()) return;
  (void)storage::CreateDirectories(storage::ParentPath(path_));
  const bool written = (std::ofstream(path_, std::ios::app) << text << std::flush).good();
  if (!written || !storage::SyncForeignFile(path_).ok()) WarnUnrecorded();
}

void StateFile::Erase(const std::string& line) {
  if (lines_.erase(line) == 0) return;
  std::string text;
  for (const std::string& kept : lines_) text += kept + "\n";
  if (!(text.empty() ? storage::RemoveAll(path_) : storage::ReplaceFile(path_, text)).ok())
    WarnUnrecorded();
}

void StateFile::EraseEverywhere(std::string_view prefix, std::string_view suffix) {
  const auto erase_in = [suffix](StateFile* file) {
    for (const std::string& line : std::set(file->lines())) {
      if (line.ends_with(suffix)) file->Erase(line);
    }
  };
  erase_in(this);
  for (const std::string& name : storage::NamesIn(StatePath(""))) {
    if (!name.starts_with(prefix)) continue;
    StateFile other(name, report_);
    erase_in(&other);
  }
}

void StateFile::WarnUnrecorded() {
  report_->Warn(
      "cannot record this import (see XDG_STATE_HOME), so a repeated one may undo newer writes, "
      "and --unpause may miss servers");
}

ImportJournal::Id ImportJournal::KeyId(std::string_view key) { return Hash64(key, kKeySeed); }

void ImportJournal::Open(const std::string& cluster_id, const std::string& source, bool resume,
                         uint64_t expected_keys) {
  ids_left_ = expected_keys + kSpareIds;
  const std::string prefix = "import-" + cluster_id + "-";
  path_ = StatePath(prefix + std::to_string(Checksum64(source)));
  for (const std::string& name : storage::NamesIn(StatePath(""))) {
    if (!name.starts_with(prefix)) continue;
    const std::string path = StatePath(name);
    if (resume) {
      Load(path, path == path_ ? &own_ : &others_);
    } else if (unlink(path.c_str()) == 0) {
      PrintNote("Kiwi is empty, so the import starts afresh and forgets what " + path +
                " recorded");
    }
  }
  std::ranges::sort(own_);
  std::ranges::sort(others_);
  if (resumes()) PrintNote("continuing the import that " + path_ + " records");
  file_.open(path_, std::ios::binary | std::ios::app);
  Flush();
}

void ImportJournal::Load(const std::string& path, std::vector<Id>* ids) {
  if (!storage::IsRegularFile(path)) return;
  std::ifstream in(path, std::ios::binary | std::ios::ate);
  const size_t known = ids->size();
  if (in) ids->resize(known + static_cast<size_t>(in.tellg()) / sizeof(Id));
  const auto bytes = static_cast<off_t>((ids->size() - known) * sizeof(Id));
  // Cut off a partial id at the end, which a full disk can leave.
  if (!in.seekg(0).read(reinterpret_cast<char*>(ids->data() + known), bytes) ||
      truncate(path.c_str(), bytes) != 0) {
    ids->resize(known);
    report_->Warn("cannot use " + path + ", so keys that were deleted in Kiwi come back");
  }
}

bool ImportJournal::MayHaveHad(std::string_view key) const {
  return MayHaveHadFromSource(key) || Covers(others_, KeyId(key));
}

bool ImportJournal::MayHaveHadFromSource(std::string_view key) const {
  return Covers(own_, KeyId(key));
}

void ImportJournal::Add(Id id) {
  if (ids_left_ == 0 || Covers(own_, id)) return;
  if (--ids_left_ == 0) id = kEverything;
  file_.write(reinterpret_cast<const char*>(&id), sizeof(id));
}

void ImportJournal::Flush() {
  if (file_.flush()) return;
  report_->Warn(
      "cannot record what has arrived (see XDG_STATE_HOME). If this import is interrupted, the "
      "next one brings back the keys that clients have deleted in Kiwi");
}

void ImportJournal::Finish() { (void)storage::RemoveAll(path_); }

}  // namespace kiwi::ctl

#include "ctl/import_journal.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>

#include "base/hash.h"

namespace kiwi::ctl {
namespace {

namespace fs = std::filesystem;

// An import can follow for weeks. After this many ids beyond the expected keys (256 MB), the journal
// ends with kEverything. All data have been copied by then.
constexpr uint64_t kSpareIds = uint64_t{32} << 20;
constexpr ImportJournal::Id kEverything = 0;

// No database has these numbers.
constexpr uint64_t kLibrarySeed = UINT64_MAX;
constexpr uint64_t kUserSeed = UINT64_MAX - 1;

// Returns an empty path if the environment names no folder.
fs::path StateFolder() {
  const char* const state = std::getenv("XDG_STATE_HOME");
  if (state != nullptr && *state != '\0') return fs::path(state) / "kiwi-ctl";
  const char* const home = std::getenv("HOME");
  return home != nullptr && *home != '\0' ? fs::path(home) / ".local/state/kiwi-ctl" : fs::path();
}

}  // namespace

ImportJournal::Id ImportJournal::KeyId(uint64_t db, std::string_view key) {
  return Hash64(key, db);
}

ImportJournal::Id ImportJournal::LibraryId(std::string_view code) {
  return Hash64(code, kLibrarySeed);
}

ImportJournal::Id ImportJournal::UserId(std::string_view name, std::span<const std::string> rules) {
  Id id = Hash64(name, kUserSeed);
  for (const std::string& rule : rules) id = Hash64(rule, id);
  return id;
}

void ImportJournal::Open(const std::string& fingerprint, bool resume, uint64_t expected_keys) {
  room_ = expected_keys + kSpareIds;
  if (const fs::path folder = StateFolder(); !folder.empty()) {
    std::error_code ignored;
    fs::create_directories(folder, ignored);
    path_ = folder / ("import-" + fingerprint);
  }
  resume ? Load() : Remove();
  if (resumed()) ImportReport::Say("continuing the import that " + path_ + " records");
  file_.open(path_, std::ios::binary | std::ios::app);
  Flush();
}

void ImportJournal::Load() {
  std::error_code error;
  const uint64_t count = fs::file_size(path_, error) / sizeof(Id);
  if (error) return;
  const uint64_t bytes = count * sizeof(Id);
  fs::resize_file(path_, bytes, error);  // A full disk can leave a part of an id.
  earlier_.resize(count);
  std::ifstream in(path_, std::ios::binary);
  if (!in.read(reinterpret_cast<char*>(earlier_.data()), static_cast<std::streamsize>(bytes))) {
    earlier_.clear();
  }
  std::ranges::sort(earlier_);
}

bool ImportJournal::Had(Id id) const { return std::ranges::binary_search(earlier_, id); }

bool ImportJournal::MayHaveHad(uint64_t db, std::string_view key) const {
  return Had(kEverything) || Had(KeyId(db, key));
}

void ImportJournal::Add(Id id) {
  if (room_ == 0) return;
  if (--room_ == 0) id = kEverything;
  file_.write(reinterpret_cast<const char*>(&id), sizeof(id));
}

void ImportJournal::Flush() {
  if (file_.flush()) return;
  report_->Warn(
      "cannot record what has arrived (see XDG_STATE_HOME). If this import is interrupted, the "
      "next "
      "one brings back the keys that clients have deleted in Kiwi");
}

void ImportJournal::Remove() {
  std::error_code ignored;
  fs::remove(path_, ignored);
}

}  // namespace kiwi::ctl

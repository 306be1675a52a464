#include "backup/manifest.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>

#include "datadir/small_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::backup {
namespace {

constexpr datadir::SmallFileFormat kManifestFormat = {.name = "archive manifest",
                                                      .magic = "KIWI-ARCHIVE"};
constexpr std::string_view kBackupPrefix = "backup-";
constexpr std::string_view kLogPrefix = "log-";
constexpr size_t kIndexDigits = 20;

std::string ManifestPath(const std::string& dir) { return dir + "/manifest"; }

bool IsNumbered(std::string_view name, std::string_view prefix) {
  return name.starts_with(prefix) && name.size() >= prefix.size() + kIndexDigits &&
         name.find_first_not_of("0123456789-", prefix.size()) == std::string_view::npos;
}

}  // namespace

std::string Backup::FileName() const {
  return fmt::format("{}{:0{}}-{}", kBackupPrefix, index, kIndexDigits, unix_ms);
}

std::string LogFile::FileName() const {
  return fmt::format("{}{:0{}}", kLogPrefix, first, kIndexDigits);
}

Status Gap::ToStatus() const {
  return {StatusCode::kCorruption,
          fmt::format("the archive has a gap: it lacks the entries {} to {}", first, last)};
}

std::vector<Gap> Manifest::Gaps() const {
  if (backups.empty()) return {};
  std::vector<Gap> gaps;
  raft::LogIndex reached = backups.front().index;
  for (const LogFile& log : logs) {
    if (log.first - 1 > reached) gaps.push_back({.first = reached + 1, .last = log.first - 1});
    reached = std::max(reached, log.last);
  }
  if (last_index > reached) gaps.push_back({.first = reached + 1, .last = last_index});
  return gaps;
}

bool Manifest::Restorable() const {
  if (backups.empty()) return false;
  const std::vector<Gap> gaps = Gaps();
  return gaps.empty() || gaps.back().last <= backups.back().index;
}

bool Manifest::Valid() const {
  raft::LogIndex reached = 0;
  for (const LogFile& log : logs) {
    if (log.first <= reached || log.last < log.first) return false;
    reached = log.last;
  }
  return reached <= last_index;
}

std::string EncodeManifest(const Manifest& manifest) { return kManifestFormat.Pack(manifest); }

Result<Manifest> DecodeManifest(std::string_view bytes) {
  return kManifestFormat.Unpack<Manifest>(bytes);
}

Result<Manifest> ReadManifest(const std::string& dir) {
  KIWI_ASSIGN_OR_RETURN(const std::optional<std::string> bytes,
                        datadir::ReadMirrored(ManifestPath(dir)));
  if (bytes) return DecodeManifest(*bytes);
  if (ListArchiveFiles(dir).empty()) return Status(StatusCode::kNotFound, dir + " is no archive");
  return Status(StatusCode::kCorruption, "the archive " + dir + " has lost its manifest");
}

Status WriteManifest(const std::string& dir, const Manifest& manifest) {
  return datadir::WriteMirrored(ManifestPath(dir), EncodeManifest(manifest));
}

std::vector<std::string> ListArchiveFiles(const std::string& dir) {
  std::vector<std::string> names;
  for (const std::string& name : storage::NamesIn(dir)) {
    if (IsNumbered(name, kBackupPrefix) || IsNumbered(name, kLogPrefix)) names.push_back(name);
  }
  return names;
}

std::vector<std::string> ListEarlierArchives(const std::string& dir) {
  std::vector<std::string> paths;
  for (const std::string& name : storage::NamesIn(dir)) {
    if (name.starts_with(kEarlierPrefix)) paths.push_back(dir + "/" + name);
  }
  return paths;
}

bool IsArchive(const std::string& dir) {
  return storage::Exists(ManifestPath(dir)) || !ListArchiveFiles(dir).empty();
}

}  // namespace kiwi::backup

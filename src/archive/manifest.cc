#include "archive/manifest.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>

#include "base/coding.h"
#include "datadir/small_file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::archive {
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

bool GetBackups(std::string_view* in, std::vector<Backup>* backups) {
  uint64_t count = 0;
  if (!GetVarint(in, &count)) return false;
  for (; count > 0; --count) {
    Backup& backup = backups->emplace_back();
    std::string_view stamp;
    if (!GetVarint(in, &backup.index) || !GetVarint(in, &backup.term) ||
        !GetFixed(in, &backup.unix_ms) || !GetLengthPrefixed(in, &stamp)) {
      return false;
    }
    backup.stamp = stamp;
  }
  return true;
}

bool GetLogs(std::string_view* in, Manifest* manifest) {
  for (raft::LogIndex reached = 0; !in->empty();) {
    LogFile& log = manifest->logs.emplace_back();
    if (!GetVarint(in, &log.first) || !GetVarint(in, &log.last) || !GetVarint(in, &log.bytes) ||
        log.first <= reached || log.last < log.first || log.last > manifest->last_index) {
      return false;
    }
    reached = log.last;
  }
  return true;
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

std::string EncodeManifest(const Manifest& manifest) {
  std::string body;
  PutFixed(&body, manifest.cluster_id);
  PutVarint(&body, manifest.last_index);
  PutVarint(&body, manifest.last_term);
  PutVarint(&body, manifest.last_fingerprint);
  PutVarint(&body, manifest.backups.size());
  for (const Backup& backup : manifest.backups) {
    PutVarint(&body, backup.index);
    PutVarint(&body, backup.term);
    PutFixed(&body, backup.unix_ms);
    PutLengthPrefixed(&body, backup.stamp);
  }
  for (const LogFile& log : manifest.logs) {
    for (const uint64_t n : {log.first, log.last, log.bytes}) PutVarint(&body, n);
  }
  return kManifestFormat.Wrap(body);
}

Result<Manifest> DecodeManifest(std::string_view bytes) {
  KIWI_ASSIGN_OR_RETURN(std::string_view in, kManifestFormat.Unwrap(bytes));
  Manifest manifest;
  if (!GetFixed(&in, &manifest.cluster_id) || !GetVarint(&in, &manifest.last_index) ||
      !GetVarint(&in, &manifest.last_term) || !GetVarint(&in, &manifest.last_fingerprint) ||
      !GetBackups(&in, &manifest.backups) || !GetLogs(&in, &manifest)) {
    return kManifestFormat.Damaged();
  }
  return manifest;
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

bool IsArchive(const std::string& dir) {
  return storage::Exists(ManifestPath(dir)) || !ListArchiveFiles(dir).empty();
}

}  // namespace kiwi::archive

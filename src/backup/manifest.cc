#include "backup/manifest.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "backup/location.h"
#include "backup/s3.h"
#include "datadir/small_file.h"
#include "raft/identity/view.h"

namespace kiwi::backup {
namespace {

constexpr datadir::SmallFileFormat kManifestFormat = {
    .name = "archive manifest", .magic = "KIWI-ARCHIVE", .version = 2};
constexpr std::string_view kBackupPrefix = "backup-";
constexpr std::string_view kLogPrefix = "log-";
constexpr char kManifestName[] = "manifest";
constexpr size_t kIndexDigits = 20;

std::string ManifestPath(const std::string& dir) { return dir + "/" + kManifestName; }

bool IsNumbered(std::string_view name, std::string_view prefix) {
  return name.starts_with(prefix) && name.size() >= prefix.size() + kIndexDigits &&
         name.find_first_not_of("0123456789-", prefix.size()) == std::string_view::npos;
}

bool IsArchiveFile(std::string_view name) {
  return IsNumbered(name, kBackupPrefix) || IsNumbered(name, kLogPrefix);
}

// The id is part of the name, because two independent recoveries can produce the same number.
std::string ObjectFolderName(uint64_t generation) {
  return fmt::format("{}{}.{:016x}", kEarlierPrefix, identity::GenerationNumber(generation),
                     generation);
}

// Returns true for a name that exists only beside a manifest, in either layout.
bool IsArchiveContent(std::string_view name) {
  return IsArchiveFile(name) ||
         (name.starts_with(kEarlierPrefix) && name.find('.') != std::string_view::npos);
}

Result<std::optional<std::string>> ReadManifestBytes(const std::string& dir, std::string* etag) {
  if (!InBucket(dir)) return datadir::ReadMirrored(ManifestPath(dir));
  Result<s3::Download> object = s3::Get(ManifestPath(dir));
  if (object.status().code() == StatusCode::kNotFound) return std::optional<std::string>();
  KIWI_RETURN_IF_ERROR(object.status());
  if (etag != nullptr) *etag = object->etag;
  return std::optional(std::move(object->bytes));
}

}  // namespace

std::string Backup::FileName() const {
  return fmt::format("{}{:0{}}-{}", kBackupPrefix, index, kIndexDigits, unix_ms);
}

std::string Backup::ObjectName() const {
  return fmt::format("{}{:0{}}", kBackupPrefix, unix_ms, kIndexDigits);
}

std::string LogFile::ObjectName() const { return fmt::format("{}-{}", FileName(), last); }

std::string LogFile::FileName() const {
  return fmt::format("{}{:0{}}", kLogPrefix, first, kIndexDigits);
}

Status Gap::ToStatus() const {
  return {StatusCode::kCorruption,
          fmt::format("the archive has a gap: it lacks the entries {} to {}", first, last)};
}

raft::LogIndex Manifest::EndOfPeriod(size_t i) const {
  return std::max(backups[i].index, i + 1 < backups.size() ? backups[i + 1].index : last_index);
}

int64_t Manifest::VerifiedUntilUnixMs() const {
  int64_t until_unix_ms = 0;
  for (size_t i = 0; i < backups.size(); ++i) {
    const DrillOutcome& drill = backups[i].drill;
    if (drill.unix_ms == 0 || !drill.fault.empty()) break;
    until_unix_ms = drill.until_unix_ms;
    if (drill.last_index < EndOfPeriod(i)) break;
  }
  return until_unix_ms;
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

Result<Manifest> ReadManifest(const std::string& dir, std::string* etag) {
  KIWI_ASSIGN_OR_RETURN(const std::optional<std::string> bytes, ReadManifestBytes(dir, etag));
  if (bytes) {
    Result<Manifest> manifest = DecodeManifest(*bytes);
    if (!manifest.ok()) return manifest.status().WithContext(ManifestPath(dir));
    return manifest;
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListFolder(dir));
  if (std::ranges::none_of(names, IsArchiveContent))
    return Status(StatusCode::kNotFound, dir + " is no archive");
  return Status(StatusCode::kCorruption, "the archive " + dir + " has lost its manifest");
}

Status WriteManifest(const std::string& dir, const Manifest& manifest, std::string* etag) {
  if (!InBucket(dir)) return datadir::WriteMirrored(ManifestPath(dir), EncodeManifest(manifest));
  if (etag == nullptr) return s3::Put(ManifestPath(dir), EncodeManifest(manifest)).status();
  KIWI_ASSIGN_OR_RETURN(*etag, s3::Put(ManifestPath(dir), EncodeManifest(manifest), *etag));
  return {};
}

Layout Layout::ForWriting(const std::string& dir, uint64_t generation) {
  if (!InBucket(dir)) return {.folder = dir};
  return {.folder = dir + "/" + ObjectFolderName(generation), .objects = true};
}

Result<Layout> Layout::Find(const std::string& dir, const Manifest& manifest) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListFolder(dir));
  const std::string subfolder = ObjectFolderName(manifest.generation);
  if (std::ranges::binary_search(names, subfolder))
    return Layout{.folder = dir + "/" + subfolder, .objects = true};
  const auto is_object = [&names](const auto& file) {
    return std::ranges::binary_search(names, file.ObjectName());
  };
  return Layout{.folder = dir,
                .objects = std::ranges::any_of(manifest.backups, is_object) ||
                           std::ranges::any_of(manifest.logs, is_object)};
}

Result<std::vector<std::string>> ListArchiveFiles(const std::string& dir) {
  KIWI_ASSIGN_OR_RETURN(std::vector<std::string> names, ListFolder(dir));
  std::erase_if(names, [](const std::string& name) { return !IsArchiveFile(name); });
  return names;
}

Result<std::vector<std::string>> ListEarlierArchives(const std::string& dir) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, ListFolder(dir));
  const Result<Manifest> current = ReadManifest(dir);
  if (IsStoreFailure(current.status())) return current.status();
  std::vector<std::string> paths;
  for (const std::string& name : names) {
    if (current.ok() && name == ObjectFolderName(current->generation)) continue;
    if (name.starts_with(kEarlierPrefix)) paths.push_back(dir + "/" + name);
  }
  return paths;
}

bool IsArchive(const std::string& dir) {
  const Result<std::vector<std::string>> names = ListFolder(dir);
  return names.ok() && (std::ranges::binary_search(*names, kManifestName) ||
                        std::ranges::any_of(*names, IsArchiveContent));
}

}  // namespace kiwi::backup

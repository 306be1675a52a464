#include "storage/kv/recovery_check.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <map>
#include <string_view>

#include "base/coding.h"
#include "base/log.h"
#include "storage/fs/disk_files.h"
#include "storage/kv/log_scan.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {
namespace {

Status Damaged(const std::string& path, std::string_view what) {
  return {StatusCode::kCorruption, fmt::format("{}: {}", path, what)};
}

bool IsTable(std::string_view name) { return name.ends_with(".sst") || name.ends_with(".ldb"); }

// Checks that the sequence numbers of the logged batches have no gaps.
class SequenceCheck {
 public:
  // Writes up to `covered` need not be in the logs.
  explicit SequenceCheck(uint64_t covered) : covered_(covered) {}

  static constexpr size_t kBatchHeader = 12;  // sequence number u64, count u32
  void Take(std::string_view batch) {
    uint64_t sequence = 0;
    uint32_t count = 0;
    if (!GetFixed(&batch, &sequence) || !GetFixed(&batch, &count)) return;
    if (sequence > std::max(covered_ + 1, next_) && missing_.empty()) {
      missing_ =
          fmt::format("writes {} to {} are missing", std::max(covered_ + 1, next_), sequence - 1);
    }
    next_ = std::max(next_, sequence + count);
  }
  bool any() const { return next_ != 0; }
  const std::string& missing() const { return missing_; }

 private:
  const uint64_t covered_;
  uint64_t next_ = 0;
  std::string missing_;
};

Status CheckWal(const DiskFiles& files, const std::string& name, bool is_last,
                SequenceCheck* sequences) {
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, files.Read(name));
  const LogScan scan = ScanLog(bytes, SequenceCheck::kBatchHeader,
                               [&](std::string_view batch) { sequences->Take(batch); });
  const bool torn_out_of_order =
      is_last && scan.gap && NotedSyncedBytes(WalNumber(name), bytes) <= *scan.gap;
  if (scan.verdict == LogScan::Verdict::kDamaged && !torn_out_of_order) {
    return Damaged(files.Path(name),
                   fmt::format("damaged at offset {}: {}", scan.offset, scan.what));
  }
  if (!sequences->missing().empty()) {
    return Damaged(files.Path(name),
                   fmt::format("{} before it: a log file or the end of the MANIFEST was lost",
                               sequences->missing()));
  }
  if (scan.verdict == LogScan::Verdict::kWhole) return {};
  if (!is_last) {
    return Damaged(
        files.Path(name),
        fmt::format(
            "its last write is incomplete at offset {} ({}), although newer log files follow",
            scan.offset, scan.what));
  }
  KIWI_LOG(kWarn,
           "removed an incomplete write from the end of a log file, as expected after a crash "
           "file={} offset={} "
           "bytes={} why=\"{}\"",
           files.Path(name), scan.valid_end, bytes.size() - scan.valid_end, scan.what);
  return files.Cut(name, scan.valid_end);
}

// Returns true if the logs hold any write.
Result<bool> CheckWals(const DiskFiles& files, const std::vector<std::string>& names,
                       const ManifestSummary& manifest) {
  std::map<uint64_t, std::string> wals;
  for (const std::string& name : names) {
    const uint64_t number = WalNumber(name);
    // A crash can bring back an obsolete log in any condition. The engines do not read it.
    if (number < manifest.log_number) continue;
    // An empty log does not count as the last one.
    KIWI_ASSIGN_OR_RETURN(const uint64_t size, files.Size(name));
    if (size > 0) wals.emplace(number, name);
  }
  SequenceCheck sequences(manifest.last_sequence);
  for (const auto& [number, name] : wals) {
    KIWI_RETURN_IF_ERROR(CheckWal(files, name, number == wals.rbegin()->first, &sequences));
  }
  return sequences.any();
}

Status CheckDatabase(const DiskFiles& files, const std::vector<std::string>& names,
                     const std::vector<std::string>& wals, ManifestSummary* summary) {
  KIWI_ASSIGN_OR_RETURN(std::string current, files.Read("CURRENT"));
  if (!current.starts_with("MANIFEST-") || !current.ends_with('\n')) {
    return Damaged(files.Path("CURRENT"), "damaged: does not name a MANIFEST");
  }
  current.pop_back();
  if (std::find(names.begin(), names.end(), current) == names.end()) {
    return Damaged(
        files.Path("CURRENT"),
        fmt::format("names {}, which does not exist: one of them is damaged or lost", current));
  }
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, files.Read(current));
  const LogScan scan =
      ScanLog(bytes, std::string::npos, [&](std::string_view record) { summary->Take(record); });
  // Edits before a gap suffice if the logs hold all writes since. The engine checks their tables.
  if (scan.gap && scan.valid_end != 0) {
    const Result<bool> logged = CheckWals(files, wals, *summary);
    if (logged.ok() && *logged) return files.Cut(current, scan.valid_end);
  }
  if (scan.verdict == LogScan::Verdict::kDamaged) {
    return Damaged(files.Path(current),
                   fmt::format("damaged at offset {}: {}", scan.offset, scan.what));
  }
  if (scan.valid_end == 0) return Damaged(files.Path(current), "is empty");
  return CheckWals(files, wals, *summary).status();
}

}  // namespace

Result<RecoveryCheck> CheckBeforeRecovery(const std::string& directory,
                                          FaultInjectionFs* fault_fs) {
  const DiskFiles files(directory, fault_fs);
  RecoveryCheck check;
  KIWI_ASSIGN_OR_RETURN(check.files, files.List());
  std::vector<std::string> wals;
  bool has_tables = false;
  for (const std::string& name : check.files) {
    if (IsWalPath(name)) wals.push_back(name);
    has_tables = has_tables || IsTable(name);
    if (name == "CURRENT") check.is_new = false;
  }
  if (!check.is_new) {
    KIWI_RETURN_IF_ERROR(CheckDatabase(files, check.files, wals, &check.manifest));
  } else if (has_tables || !wals.empty()) {
    // An engine would take this for a new database, and delete what is there.
    return Damaged(files.Path("CURRENT"), "is missing, although there are data files");
  }
  return check;
}

}  // namespace kiwi::storage

#include "storage/kv/recovery_check.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstring>
#include <map>
#include <string_view>

#include "base/coding.h"
#include "base/hash.h"
#include "base/log.h"
#include "storage/fs/files.h"
#include "storage/kv/wal_order.h"

namespace kiwi::storage {

// --- log files ---

namespace {

constexpr size_t kBlock = 32768;
constexpr size_t kHeader = 7;
constexpr size_t kSector = 512;

enum RecordType : unsigned char { kFull = 1, kFirst = 2, kMiddle = 3, kLast = 4 };

uint32_t Unmask(uint32_t masked) {
  const uint32_t rotated = masked - 0xa282ead8u;
  return (rotated >> 17) | (rotated << 15);
}

bool AllZeros(std::string_view bytes) {
  return std::all_of(bytes.begin(), bytes.end(), [](char c) { return c == 0; });
}

struct WalRecordHeader {
  uint32_t crc;
  size_t length;
  unsigned char type;
};

// Requires a complete header at `at`.
WalRecordHeader HeaderAt(std::string_view file, size_t at) {
  WalRecordHeader record;
  std::memcpy(&record.crc, file.data() + at, sizeof(record.crc));
  const auto* p = reinterpret_cast<const unsigned char*>(file.data()) + at;
  record.length = p[4] | (size_t{p[5]} << 8);
  record.type = p[6];
  return record;
}

bool ChecksumHolds(std::string_view file, size_t at, const WalRecordHeader& record, size_t length) {
  return Unmask(record.crc) ==
         // The checksum covers the type and the payload.
         ExtendCrc32c(0, file.substr(at + kHeader - 1, 1 + length));
}

size_t BlockEnd(size_t at) { return (at / kBlock + 1) * kBlock; }

// Returns true if a complete record with a correct checksum begins at `at`.
bool ValidAt(std::string_view file, size_t at) {
  const size_t end = std::min(BlockEnd(at), file.size());
  if (at + kHeader > end) return false;
  const WalRecordHeader record = HeaderAt(file, at);
  return record.type >= kFull && record.type <= kLast && record.length <= end - at - kHeader &&
         ChecksumHolds(file, at, record, record.length);
}

// Returns true if a valid record follows the damage. Payload bytes could look like a valid record
// only if they were crafted to; see storage/README.md.
bool ValidRecordFollows(std::string_view file, size_t damage) {
  for (size_t at = BlockEnd(damage); at < file.size(); at += kBlock) {
    if (ValidAt(file, at)) return true;
  }
  const size_t end = std::min(BlockEnd(damage), file.size());
  for (size_t at = damage + 1; at + kHeader <= end; ++at) {
    if (ValidAt(file, at)) return true;
  }
  return false;
}

// Returns true if any sector after `from` is all zeros, which suggests that a crash kept it from
// being written.
bool HasUnwrittenSectors(std::string_view file, size_t from) {
  const size_t first = (from + kSector - 1) / kSector * kSector;
  for (size_t at = first; at < file.size(); at += kSector) {
    if (AllZeros(file.substr(at, kSector))) return true;
  }
  return AllZeros(file.substr(from));
}

// Returns the end offset of the invalid record at `at`. The header itself may be damaged, so the
// length field is trusted only if the record type is valid, and only up to the next valid record.
size_t EndOfInvalid(std::string_view file, size_t at) {
  const WalRecordHeader record = HeaderAt(file, at);
  size_t end = at + kHeader;
  if (record.type < kFull || record.type > kLast) return end;
  const size_t claimed = std::min({end + record.length, BlockEnd(at), file.size()});
  while (end < claimed && !ValidAt(file, end)) ++end;
  return end;
}

// Looks in the record at `at` for a run of zeros that extends to the end of a sector or of the
// record, and returns its offset. Such a run suggests that a power failure kept the sector from
// reaching the disk.
std::optional<uint64_t> FindGap(std::string_view file, size_t at) {
  if (at + kHeader > file.size()) return std::nullopt;
  const size_t end = EndOfInvalid(file, at);
  const auto unwritten = [&](size_t from) {
    return from < end &&
           AllZeros(file.substr(from, std::min(kSector - from % kSector, end - from)));
  };
  for (const size_t from : {at, at + kHeader}) {
    if (unwritten(from)) return from;
  }
  for (size_t from = (at / kSector + 1) * kSector; from < end; from += kSector) {
    if (unwritten(from)) return from;
  }
  return std::nullopt;
}

// Classifies an invalid record at `at` as a torn tail or as damage.
LogScan ClassifyInvalid(std::string_view file, size_t at, size_t valid_end, std::string what) {
  LogScan scan;
  scan.valid_end = valid_end;
  scan.offset = at;
  scan.what = std::move(what);
  scan.gap = FindGap(file, at);
  scan.verdict = LogScan::Verdict::kDamaged;
  if (ValidRecordFollows(file, at)) {
    scan.what += ", with valid records after it";
    return scan;
  }
  const size_t rest = file.size() - at;
  if (rest < kHeader || HasUnwrittenSectors(file, at)) {
    scan.verdict = LogScan::Verdict::kTornTail;
    return scan;
  }
  const WalRecordHeader record = HeaderAt(file, at);
  const bool fits_block = record.length <= BlockEnd(at) - at - kHeader;
  const bool type_known = record.type >= kFull && record.type <= kLast;
  if (!type_known || !fits_block || record.length <= rest - kHeader) return scan;
  if (ChecksumHolds(file, at, record, rest - kHeader)) {
    scan.what += ": its length is damaged";
    return scan;
  }
  scan.verdict = LogScan::Verdict::kTornTail;
  return scan;
}

}  // namespace

LogScan ScanLog(std::string_view file, size_t prefix, FunctionRef<void(std::string_view)> visit) {
  size_t at = 0;
  size_t valid_end = 0;
  bool in_pieces = false;
  std::string pieces;
  while (at < file.size()) {
    const size_t block_end = BlockEnd(at);
    if (block_end - at < kHeader) {
      const std::string_view trailer = file.substr(at, block_end - at);
      if (!AllZeros(trailer))
        return ClassifyInvalid(file, at, valid_end, "a block's end is not zeros");
      at += trailer.size();
      continue;
    }
    if (at + kHeader > file.size()) {
      return ClassifyInvalid(file, at, valid_end, "a record's header is cut short");
    }
    const WalRecordHeader record = HeaderAt(file, at);
    if (at + kHeader + record.length > std::min(block_end, file.size())) {
      return ClassifyInvalid(file, at, valid_end, "a record is cut short or its length is damaged");
    }
    if (!ChecksumHolds(file, at, record, record.length)) {
      return ClassifyInvalid(file, at, valid_end, "a record fails its checksum");
    }
    const bool begins = record.type == kFull || record.type == kFirst;
    if (record.type < kFull || record.type > kLast || begins == in_pieces) {
      return ClassifyInvalid(file, at, valid_end,
                             "a record is of a kind that does not belong here");
    }
    if (begins) pieces.clear();
    pieces.append(file.substr(at + kHeader, std::min(record.length, prefix - pieces.size())));
    if (record.type == kFull || record.type == kLast) visit(pieces);
    at += kHeader + record.length;
    in_pieces = record.type == kFirst || record.type == kMiddle;
    if (!in_pieces) valid_end = at;
  }
  LogScan scan;
  scan.valid_end = scan.offset = valid_end;
  if (in_pieces) {
    scan.verdict = LogScan::Verdict::kTornTail;
    scan.what = "the last record lacks its last piece";
  }
  return scan;
}

// --- the MANIFEST ---

void ManifestSummary::Take(std::string_view record) {
  uint64_t tag = 0;
  uint64_t number = 0;
  std::string_view text;
  bool more = true;
  while (more && GetVarint(&record, &tag)) {
    switch (tag) {
      case kTagComparator:
        more = GetLengthPrefixed(&record, &text);
        break;
      case kTagLogNumber:
        more = GetVarint(&record, &log_number);
        break;
      case kTagLastSequence:
        more = GetVarint(&record, &last_sequence);
        break;
      case kTagNextFileNumber:
      case kTagPrevLogNumber:
      case kTagMinLogNumberToKeep:
      case kTagMaxColumnFamily:
        more = GetVarint(&record, &number);
        break;
      // Stop at an unknown field that cannot be skipped. Such fields, for example table lists, come
      // last in an edit, and the summary does not need them.
      default:
        more = (tag & kTagSafeToIgnore) != 0 && GetLengthPrefixed(&record, &text);
    }
  }
}

// --- the check ---

namespace {

Status Damaged(const std::string& path, std::string_view what) {
  return {StatusCode::kCorruption, fmt::format("{}: {}", path, what)};
}

bool IsTable(std::string_view name) { return name.ends_with(".sst") || name.ends_with(".ldb"); }

// Checks that the sequence numbers of the logged batches have no gaps.
class SequenceCheck {
 public:
  // Writes up to sequence number `covered` are allowed to be absent from the logs.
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

// Checks the write-ahead logs. On success, returns whether they contain any writes.
Result<bool> CheckWals(const DiskFiles& files, const std::vector<std::string>& names,
                       const ManifestSummary& manifest) {
  std::map<uint64_t, std::string> wals;
  for (const std::string& name : names) {
    const uint64_t number = WalNumber(name);
    // Skip obsolete logs, as the engines do. A deleted log can reappear after a crash, possibly
    // damaged.
    if (number < manifest.log_number) continue;
    // Skip empty logs, so that the last non-empty log counts as the final one and may have a torn
    // tail.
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
  // If the MANIFEST has an unwritten sector, truncate it to the last complete edit, provided that
  // the write-ahead logs contain every write made after that edit. The engine itself checks that
  // the tables exist.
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
    // Without CURRENT, the engine would treat this as a new database and delete the existing files.
    return Damaged(files.Path("CURRENT"), "is missing, although there are data files");
  }
  return check;
}

}  // namespace kiwi::storage

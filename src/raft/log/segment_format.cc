#include "raft/log/segment_format.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"
#include "raft/log/log_record.h"

namespace kiwi::raft {

// --- Headers and frames ---

namespace {

constexpr std::string_view kSegmentMagic = "KIWISEGM";
// Length of an entry's key.
constexpr size_t kEntryKeyBytes = kEntriesBegin.size() + sizeof(LogIndex);

}  // namespace

std::string EncodeSegmentHeader(const SegmentHeader& header) {
  std::string out(kSegmentMagic);
  PutFixed(&out, kSegmentFormatVersion);
  PutFixed(&out, header.number);
  PutFixed(&out, header.epoch);
  PutFixed(&out, header.previous);
  PutFixed(&out, header.previous_end);
  PutFixed(&out, header.last_index);
  PutFixed(&out, header.last_term);
  PutFixed(&out, Checksum64(out));
  PutFixed(&out, header.file_bytes);
  PutFixed<uint8_t>(&out, header.sealed ? 1 : 0);
  out.resize(storage::kSectorContentBytes);
  std::string block;
  while (block.size() < kFramesBegin) block += out;
  return block;
}

Result<SegmentHeader> DecodeSegmentHeader(std::string_view bytes) {
  const std::string_view all = bytes;
  SegmentHeader header;
  uint8_t version = 0;
  uint64_t checksum = 0;
  if (!bytes.starts_with(kSegmentMagic)) return CorruptLog("this is no segment of a log");
  bytes.remove_prefix(kSegmentMagic.size());
  if (GetFixed(&bytes, &version) && version != kSegmentFormatVersion) {
    return Status(StatusCode::kSerialization,
                  fmt::format("the segment has format version {}, this release reads {}", version,
                              kSegmentFormatVersion));
  }
  const bool decoded = GetFixed(&bytes, &header.number) && GetFixed(&bytes, &header.epoch) &&
                       GetFixed(&bytes, &header.previous) &&
                       GetFixed(&bytes, &header.previous_end) &&
                       GetFixed(&bytes, &header.last_index) && GetFixed(&bytes, &header.last_term);
  const std::string_view covered = all.substr(0, all.size() - bytes.size());
  uint8_t sealed = 0;
  if (!decoded || !GetFixed(&bytes, &checksum) || checksum != Checksum64(covered) ||
      !GetFixed(&bytes, &header.file_bytes) || !GetFixed(&bytes, &sealed)) {
    return CorruptLog("the segment's header fails its checksum");
  }
  header.sealed = sealed != 0;
  return header;
}

Status WriteSegmentHeader(const std::shared_ptr<storage::BlockFile>& file,
                          const SegmentHeader& header, bool sync) {
  storage::SectorWriter writer(file, header.mark(), 0);
  writer.Append(EncodeSegmentHeader(header));
  return writer.Write(sync);
}

Status CheckSegmentSize(const Segment& segment) {
  if (segment.file->size() >= segment.header.file_bytes) return {};
  return CorruptLog(fmt::format("{} is cut short at offset {}: it had {} bytes", segment.name,
                                segment.file->size(), segment.header.file_bytes));
}

std::string EncodeFrameHead(const FrameHead& head, uint64_t epoch, uint64_t position) {
  std::string out;
  PutFixed(&out, head.bytes);
  PutFixed(&out, head.durable);
  PutFixed(&out, head.flags);
  PutFixed(&out, Hash64(out, epoch ^ position));
  return out;
}

bool DecodeFrameHead(std::string_view bytes, uint64_t epoch, uint64_t position, FrameHead* head) {
  const std::string_view covered = bytes.substr(0, FrameHead::kBytes - sizeof(uint64_t));
  uint64_t checksum = 0;
  return GetFixed(&bytes, &head->bytes) && GetFixed(&bytes, &head->durable) &&
         GetFixed(&bytes, &head->flags) && GetFixed(&bytes, &checksum) &&
         checksum == Hash64(covered, epoch ^ position);
}

void PutItemHead(std::string_view key, uint64_t value_bytes, std::string* out) {
  out->append(key);
  PutVarint(out, value_bytes);
}

bool GetItem(std::string_view* in, std::string_view* key, std::string_view* value) {
  const size_t key_bytes = in->starts_with(kEntriesBegin) ? kEntryKeyBytes : 1;
  if (in->size() < key_bytes) return false;
  *key = in->substr(0, key_bytes);
  in->remove_prefix(key_bytes);
  return GetLengthPrefixed(in, value);
}

// --- FrameReader ---

using Found = storage::SectorReader::Found;

namespace {

constexpr size_t kSearchWindowBytes = size_t{1} << 20;

}  // namespace

FrameReader::FrameReader(SegmentRef segment, uint64_t position, size_t window_bytes)
    : segment_(std::move(segment)),
      sectors_(segment_->file, segment_->header.mark(), window_bytes),
      begin_(position),
      end_(position) {}

Status FrameReader::Damage(uint64_t position, const std::string& what) const {
  return CorruptLog(
      fmt::format("{} at offset {}: {}", segment_->name, storage::FileOffset(position), what));
}

Status FrameReader::SectorDamage() const {
  return CorruptLog(fmt::format("{} is damaged at offset {}: the sector fails its checksum",
                                segment_->name, sectors_.failed_offset()));
}

Result<bool> FrameReader::Next() {
  // After an unsynced frame, a bad sector checksum need not be damage: a power failure can tear a
  // sector that is being rewritten during writeback.
  const bool may_be_torn = head_.Has(FrameHead::kUnsynced);
  const auto none = [&](Found found) {
    if (found == Found::kDamage && !may_be_torn) return Result<bool>(SectorDamage());
    return Result<bool>(false);
  };
  KIWI_ASSIGN_OR_RETURN(Found found, sectors_.Read(end_, FrameHead::kBytes, &buffer_));
  if (found != Found::kAll) return none(found);
  FrameHead head;
  if (!DecodeFrameHead(buffer_, segment_->header.epoch, end_, &head)) return false;
  KIWI_ASSIGN_OR_RETURN(found, sectors_.Read(end_ + FrameHead::kBytes, head.bytes, &items_));
  if (found != Found::kAll) return none(found);
  head_ = head;
  begin_ = end_;
  end_ += FrameHead::kBytes + head.bytes;
  return true;
}

template <typename Fits>
Result<uint64_t> FrameReader::FindHead(const Fits& fits) {
  // A frame head may span two sectors, so search whole runs of consecutive valid sectors.
  std::string run;
  uint64_t run_begin = end_;
  const auto search = [&]() -> uint64_t {
    for (size_t at = 0; at + FrameHead::kBytes <= run.size(); ++at) {
      const uint64_t position = run_begin + at;
      FrameHead head;
      if (DecodeFrameHead(std::string_view(run).substr(at, FrameHead::kBytes),
                          segment_->header.epoch, position, &head) &&
          fits(head)) {
        return position;
      }
    }
    return 0;
  };
  for (uint64_t position = end_; position < sectors_.capacity();) {
    const uint64_t next =
        std::min((position / storage::kSectorContentBytes + 1) * storage::kSectorContentBytes,
                 sectors_.capacity());
    KIWI_ASSIGN_OR_RETURN(const Found found, sectors_.Read(position, next - position, &buffer_));
    if (found == Found::kAll) {
      if (run.empty()) run_begin = position;
      run += buffer_;
    } else if (!run.empty()) {
      if (const uint64_t at = search(); at != 0) return at;
      run.clear();
    }
    position = next;
  }
  return search();
}

Status FrameReader::CheckNothingFollows() {
  KIWI_ASSIGN_OR_RETURN(const uint64_t position,
                        FindHead([this](const FrameHead& head) { return head.durable > end_; }));
  if (position == 0) return {};
  return Damage(end_,
                fmt::format("data are missing that were on the disk before the write at offset {}",
                            storage::FileOffset(position)));
}

Result<bool> FrameReader::AnyProvesOlderDurable(const SegmentRef& segment) {
  FrameReader frames(segment, kFramesBegin, kSearchWindowBytes);
  for (Result<bool> more = frames.Next(); more.ok() && *more; more = frames.Next()) {
    if (frames.head().ProvesOlderDurable()) return true;
  }
  KIWI_ASSIGN_OR_RETURN(const uint64_t position, frames.FindHead([](const FrameHead& head) {
    return head.ProvesOlderDurable();
  }));
  return position != 0;
}

// --- EntryPlaces ---

namespace {

constexpr uint64_t kRegionBytes = uint64_t{64} << 10;

}  // namespace

void EntryPlaces::Add(LogIndex first, const SegmentRef& segment, uint64_t begin, uint64_t end) {
  const bool joins = !regions_.empty() && !cut_ && regions_.back().segment == segment &&
                     end - regions_.back().begin <= kRegionBytes;
  if (joins) {
    regions_.back().end = end;
  } else {
    regions_.push_back({first, segment, begin, end});
  }
  cut_ = false;
}

void EntryPlaces::Truncate(LogIndex from) {
  while (!regions_.empty() && regions_.back().first >= from) regions_.pop_back();
  cut_ = true;
}

void EntryPlaces::Compact(LogIndex index, LogIndex last) {
  while (regions_.size() > 1 && regions_[1].first <= index + 1) regions_.pop_front();
  if (last <= index) regions_.clear();
}

std::vector<LogRegion> EntryPlaces::Find(LogIndex lo, LogIndex end) const {
  const auto begin = std::upper_bound(
      regions_.begin(), regions_.end(), lo,
      [](LogIndex wanted, const LogRegion& region) { return wanted < region.first; });
  std::vector<LogRegion> found;
  for (auto it = begin == regions_.begin() ? begin : std::prev(begin);
       it != regions_.end() && it->first < end; ++it) {
    found.push_back(*it);
  }
  return found;
}

// --- Items ---

namespace {

// ReadRegion reads at most this many bytes of the file at a time.
constexpr uint64_t kReadWindowBytes = uint64_t{1} << 20;

LogIndex IndexInKey(std::string_view key) {
  LogIndex index = 0;
  key.remove_prefix(kEntriesBegin.size());
  return GetBigEndian(&key, &index) ? index : 0;
}

}  // namespace

uint64_t EntryItemBytes(const Entry& entry) {
  const uint64_t value_bytes = EntryHeader::kBytes + entry.bytes().size();
  return EntryKey(entry.index).view().size() + VarintLength(value_bytes) + value_bytes;
}

void AppendEntryItem(const Entry& entry, storage::SectorWriter* writer) {
  const EntryHeader header(entry);
  std::string head;
  PutItemHead(EntryKey(entry.index).view(), EntryHeader::kBytes + entry.bytes().size(), &head);
  writer->Append(head);
  writer->Append(header.view());
  writer->Append(entry.bytes());
}

std::string StateItems(const LogState& state) {
  std::string items;
  const auto put = [&](std::string_view key, const auto& record) {
    const std::string value = EncodeRecord(key, record);
    PutItemHead(key, value.size(), &items);
    items += value;
  };
  const InitialState initial = state.initial();
  put(kBaseKey, LogBase{state.base_index(), state.base_term()});
  put(kSnapshotKey, state.snapshot());
  put(kMembershipKey, initial.membership);
  put(kStateDirKey, initial.state_dir);
  put(kDiskIdKey, initial.disk_id);
  put(kHardStateKey, initial.hard_state);
  return items;
}

Status ReadRegion(const LogRegion& region, LogIndex lo, LogIndex end, std::vector<Entry>* entries) {
  const uint64_t bytes = storage::FileBytes(region.end - region.begin) + storage::kBlockBytes;
  FrameReader frames(region.segment, region.begin, std::min(bytes, kReadWindowBytes));
  while (lo < end && frames.end() < region.end) {
    KIWI_ASSIGN_OR_RETURN(const bool more, frames.Next());
    if (!more) break;
    std::string_view rest = frames.items();
    std::string_view key;
    std::string_view value;
    while (lo < end && !rest.empty() && GetItem(&rest, &key, &value)) {
      if (!key.starts_with(kEntriesBegin) || IndexInKey(key) != lo) continue;
      KIWI_ASSIGN_OR_RETURN(Entry entry, DecodeEntry(key, value));
      entries->push_back(std::move(entry));
      ++lo;
    }
  }
  if (lo == end) return {};
  return frames.Damage(frames.end(), fmt::format("entry {} is missing", lo));
}

}  // namespace kiwi::raft

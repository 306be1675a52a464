// Recovery of a SegmentLog, at startup and after a disk error. It has three steps.
//
// FindSegments reads the header of every file. Files are recycled, so their names say nothing about
// their order. Each header names its predecessor, and the chain is followed back from the newest
// one.
//
// Replay applies the frames of the chain, oldest first. Where a segment's frames end early, it must
// tell a crash from damage: a crash may drop writes that were never synced, but a loss of synced
// writes must be reported. Each frame records what was durable when it was written. So the gap is
// damage if any later frame proves that the missing data were durable. Otherwise the log ends
// there.
//
// Rewrite copies the segments that are not proven durable, always including the newest, into a new
// file. It syncs the frames before it writes the header, so a crash during the copy leaves the old
// chain in effect. Afterwards the whole log is durable, and no write ever follows a torn one.

#include "raft/log/segment_recovery.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>
#include <cstdint>
#include <optional>
#include <span>
#include <utility>

#include "base/random.h"
#include "raft/log/segment_format.h"
#include "raft/log/segment_log.h"

namespace kiwi::raft {

// --- SegmentReplay ---

namespace {

constexpr size_t kReplayWindowBytes = size_t{1} << 20;

}  // namespace

Status SegmentReplay::Add(const SegmentRef& segment, std::optional<uint64_t> end) {
  ended_early_ = false;
  KIWI_RETURN_IF_ERROR(CheckSegmentSize(*segment));
  FrameReader frames(segment, kFramesBegin, kReplayWindowBytes);
  KIWI_ASSIGN_OR_RETURN(bool more, frames.Next());
  if (!begun_ && (!more || !frames.head().Has(FrameHead::kState))) {
    return frames.Damage(kFramesBegin,
                         "the records at the begin of the oldest segment are missing");
  }
  KIWI_RETURN_IF_ERROR(BeginSegment(segment, &frames));
  proves_older_ = false;
  while (more) {
    proves_older_ = proves_older_ || frames.head().ProvesOlderDurable();
    KIWI_RETURN_IF_ERROR(AddFrame(segment, frames));
    if (end && frames.end() >= *end) break;
    KIWI_ASSIGN_OR_RETURN(more, frames.Next());
  }
  end_ = frames.end();
  if (end && end_ == *end) return {};
  KIWI_RETURN_IF_ERROR(frames.CheckNothingFollows());
  if (!end) return {};
  ended_early_ = end_ < *end;
  return frames.Damage(end_, fmt::format("writes are missing: the next segment says that this one "
                                         "ends at offset {}",
                                         storage::FileOffset(*end)));
}

Status SegmentReplay::BeginSegment(const SegmentRef& segment, FrameReader* frames) {
  const SegmentHeader& header = segment->header;
  // No log gets this far, and the arithmetic on such an index could wrap around.
  if (header.last_index > uint64_t{INT64_MAX}) {
    return frames->Damage(
        0, fmt::format("the header names the impossible index {}", header.last_index));
  }
  if (!begun_) {
    state_->Restore(header.last_index, header.last_term);
    begun_ = true;
    return {};
  }
  if (header.last_index > state_->last_index()) {
    return frames->Damage(0, fmt::format("entries {} to {} are missing before this segment",
                                         state_->last_index() + 1, header.last_index));
  }
  // Truncate the log to header.last_index. If this segment was created by SegmentLog::Rewrite, it
  // holds its own copies of any later entries that are still part of the log.
  if (header.last_index < state_->base_index()) {
    state_->Restore(header.last_index, header.last_term);
    places_->Clear();
  } else {
    state_->DropEntries(header.last_index + 1);
    places_->Truncate(header.last_index + 1);
  }
  return {};
}

Status SegmentReplay::AddFrame(const SegmentRef& segment, const FrameReader& frames) {
  frame_first_ = 0;
  std::string_view rest = frames.items();
  while (!rest.empty()) {
    std::string_view key;
    std::string_view value;
    if (!GetItem(&rest, &key, &value)) {
      return frames.Damage(frames.begin(), "the frame does not decode");
    }
    const Status added = AddItem(key, value, frames.head().Has(FrameHead::kReplacesLog));
    if (added.ok()) continue;
    if (added.code() != StatusCode::kCorruption) return added.WithContext(segment->name);
    return frames.Damage(frames.begin(), std::string(added.message()));
  }
  if (frame_first_ != 0) places_->Add(frame_first_, segment, frames.begin(), frames.end());
  return {};
}

Status SegmentReplay::AddItem(std::string_view key, std::string_view value, bool replaces_log) {
  if (key.starts_with(kEntriesBegin)) {
    KIWI_ASSIGN_OR_RETURN(const Entry entry, DecodeEntry(key, value));
    return AddEntry(entry);
  }
  if (key != kBaseKey) return state_->SetRecord(key, value);
  KIWI_RETURN_IF_ERROR(DecodeRecord(key, value, &base_));
  if (replaces_log) {
    state_->Restore(base_.index, base_.term);
    places_->Clear();
  }
  return {};
}

Status SegmentReplay::AddEntry(const Entry& entry) {
  if (entry.index == 0) return CorruptLog("there is an entry 0");
  if (frame_first_ == 0) {
    frame_first_ = entry.index;
    if (entry.index <= state_->base_index()) {
      // This entry overwrote entries in a segment that has since been compacted, so restart the log
      // just before this entry. The base term is unknown for now; Finish sets the base from the
      // last LogBase record.
      state_->Restore(entry.index - 1, 0);
      places_->Clear();
    } else if (entry.index <= state_->last_index()) {
      state_->DropEntries(entry.index);
      places_->Truncate(entry.index);
    }
  }
  return state_->AppendStored(entry);
}

Status SegmentReplay::Finish() {
  if (base_.index < state_->base_index()) {
    return CorruptLog(
        fmt::format("entries {} to {} are missing", base_.index + 1, state_->base_index()));
  }
  if (base_.index > state_->last_index()) {
    return CorruptLog(fmt::format("entries up to {} are compacted, but the last one is {}",
                                  base_.index, state_->last_index()));
  }
  if (base_.index == state_->base_index()) {
    state_->SetBaseTerm(base_.term);
  } else if (const Term term = *state_->TermAt(base_.index); term != base_.term) {
    return CorruptLog(fmt::format("the log's base at {} has term {}, the entry there {}",
                                  base_.index, base_.term, term));
  } else {
    state_->Compact(base_.index);
    places_->Compact(base_.index, state_->last_index());
  }
  return state_->CheckRecovered();
}

// --- Reading and rewriting the folder ---

namespace {

// Entries are copied in writes of about this size.
constexpr uint64_t kCopyBytes = uint64_t{1} << 20;

// Returns the number in a segment file's name, or 0 for any other file.
uint64_t FileNumber(std::string_view name) {
  if (!name.ends_with(kSegmentSuffix)) return 0;
  name.remove_suffix(std::string_view(kSegmentSuffix).size());
  uint64_t number = 0;
  const auto parsed = std::from_chars(name.data(), name.data() + name.size(), number);
  return parsed.ptr == name.data() + name.size() ? number : 0;
}

// Returns a writer for the frames of a rewritten segment, with the records already in its buffer.
std::shared_ptr<storage::SectorWriter> BeginFrames(const Segment& segment,
                                                   const std::string& state_items) {
  auto writer =
      std::make_shared<storage::SectorWriter>(segment.file, segment.header.mark(), kFramesBegin);
  const FrameHead head{.bytes = state_items.size(), .flags = FrameHead::kState};
  writer->Append(EncodeFrameHead(head, segment.header.epoch, kFramesBegin));
  writer->Append(state_items);
  return writer;
}

// Appends the entries, which start at index `first`, to a rewritten segment as one frame.
Status CopyFrame(std::span<const Entry> entries, LogIndex first, const SegmentRef& to,
                 storage::SectorWriter* writer, EntryPlaces* places) {
  FrameHead head{.durable = writer->durable()};
  for (const Entry& entry : entries) head.bytes += EntryItemBytes(entry);
  const uint64_t begin = writer->position();
  writer->Append(EncodeFrameHead(head, to->header.epoch, begin));
  for (const Entry& entry : entries) AppendEntryItem(entry, writer);
  places->Add(first, to, begin, writer->position());
  return writer->pending() >= kCopyBytes ? writer->Write(false) : Status();
}

}  // namespace

struct SegmentLog::Found {
  std::deque<SegmentRef> chain;     // oldest first
  std::vector<SegmentFile> unused;  // valid segments that the chain does not need
  std::vector<SegmentFile> free;    // ready for reuse
  uint64_t last_file = 0;           // highest number in a file's name
  uint64_t last_number = 0;         // highest number of a segment

  // Drops the segments at and after position `from` in `chain`. Returns false, and drops nothing,
  // if one of them proves that all older segments were durable.
  Result<bool> DropUnsyncedFrom(size_t from);
};

Result<bool> SegmentLog::Found::DropUnsyncedFrom(size_t from) {
  for (size_t i = from; i < chain.size(); ++i) {
    KIWI_ASSIGN_OR_RETURN(const bool proves_older_durable,
                          FrameReader::AnyProvesOlderDurable(chain[i]));
    if (proves_older_durable) return false;
  }
  for (; chain.size() > from; chain.pop_back()) {
    unused.push_back({chain.back()->name, chain.back()->file});
  }
  return true;
}

Result<SegmentLog::Found> SegmentLog::FindSegments() const {
  Found found;
  std::vector<SegmentRef> segments;
  KIWI_ASSIGN_OR_RETURN(const std::vector<std::string> names, folder_->List());
  for (const std::string& name : names) {
    const uint64_t number = FileNumber(name);
    if (number == 0) continue;
    found.last_file = std::max(found.last_file, number);
    Segment segment{.name = name};
    KIWI_ASSIGN_OR_RETURN(segment.file, folder_->Open(name));
    const Result<std::string> first = storage::ReadFirstBlock(*segment.file);
    if (!first.ok()) return first.status().WithContext("raft log: " + name);
    if (first->empty()) {
      const bool usual = segment.file->size() == storage::RoundUpToBlock(options_.segment_bytes);
      (usual ? found.free : found.unused).push_back({name, segment.file});
      continue;
    }
    const Result<SegmentHeader> header = DecodeSegmentHeader(*first);
    if (!header.ok()) return header.status().WithContext(name);
    segment.header = *header;
    segments.push_back(std::make_shared<const Segment>(std::move(segment)));
  }
  std::sort(segments.begin(), segments.end(), [](const SegmentRef& a, const SegmentRef& b) {
    return a->header.number > b->header.number;
  });
  if (!segments.empty() && segments.front()->header.sealed) {
    return CorruptLog(fmt::format("the segment after {} is missing, or has lost its header",
                                  segments.front()->name));
  }
  // Follow the chain back from the newest segment, until a predecessor is not needed or is gone.
  for (const SegmentRef& segment : segments) {
    const uint64_t number = segment->header.number;
    found.last_number = std::max(found.last_number, number);
    const uint64_t wanted = found.chain.empty() ? number : found.chain.front()->header.previous;
    bool belongs = number == wanted;
    if (number < wanted) {
      // The predecessor of the chain's oldest segment is missing. Either it was compacted away, and
      // the chain is complete, or it was lost in a power failure before any sync. In the second
      // case, drop the unsynced chain and begin a new chain with this segment.
      KIWI_ASSIGN_OR_RETURN(belongs, found.DropUnsyncedFrom(0));
    }
    if (belongs) {
      found.chain.push_front(segment);
    } else {
      found.unused.push_back({segment->name, segment->file});
    }
  }
  return found;
}

Status SegmentLog::ResumeDisk() { return watch_.Check().WithContext("cannot resume"); }

Status SegmentLog::Recover(LogState* state) {
  if (segments_.empty() && !failure_.ok()) return ReadOnly(state).WithContext(options_.path);
  const Status status = ReadFolder(state).WithContext(options_.path);
  if (status.ok()) {
    failure_.Reset();
  } else {
    (void)failure_.Record(status);
  }
  return status;
}

Status SegmentLog::ReadOnly(LogState* state) {
  KIWI_ASSIGN_OR_RETURN(Found found, FindSegments());
  if (found.chain.empty()) return failure_.Get();
  KIWI_RETURN_IF_ERROR(Replay(&found, state).status());
  MutexLock lock(places_mu_);
  // The log accepts no writes now, but GetStats still needs a writer.
  writer_ = std::make_shared<storage::SectorWriter>(segments_.back()->file,
                                                    segments_.back()->header.mark(), 0);
  for (const SegmentRef& live : segments_) segment_bytes_ += live->file->size();
  return {};
}

Status SegmentLog::ReadFolder(LogState* state) {
  pool_.Stop();
  // Sync the folder before writing entries to any spare file: an interrupted BlockFolder::Create
  // may have left a file whose directory entry is not durable.
  KIWI_RETURN_IF_ERROR(folder_->Sync());
  KIWI_ASSIGN_OR_RETURN(Found found, FindSegments());
  const bool resumes = !segments_.empty();
  if (found.chain.empty() && (resumes || options_.must_exist)) {
    return CorruptLog("all segments are missing, or have lost their headers");
  }
  const auto take_file = [&]() -> Result<SegmentFile> {
    KIWI_RETURN_IF_ERROR(pool_.Start(std::move(found.free), found.last_file));
    return pool_.Take(0);
  };
  // Rewrite needs a free file. Resume takes it before the replay, to fail early on a full disk.
  // Open takes it afterwards, so that the folder of a damaged log stays unchanged.
  SegmentFile file;
  if (resumes) {
    KIWI_ASSIGN_OR_RETURN(file, take_file());
  }
  KIWI_ASSIGN_OR_RETURN(const size_t durable, Replay(&found, state));
  if (!resumes) {
    KIWI_ASSIGN_OR_RETURN(file, take_file());
  }
  KIWI_RETURN_IF_ERROR(Rewrite(durable, *state, std::move(file), found.last_number + 1));
  for (SegmentFile& unused : found.unused) pool_.Give(std::move(unused));
  return {};
}

Result<size_t> SegmentLog::Replay(Found* found, LogState* state) {
  EntryPlaces places;
  size_t durable = 0;
  SegmentReplay replay(state, &places);
  for (size_t i = 0; i < found->chain.size(); ++i) {
    // After a start, the applier reads the same entries again, and should find them in memory. A
    // page that is only in the cache is harmless, because Rewrite copies whatever is not proven
    // durable.
    if (segments_.empty()) found->chain[i]->file->CacheReads();
    std::optional<uint64_t> end;
    if (i + 1 < found->chain.size()) end = found->chain[i + 1]->header.previous_end;
    if (const Status added = replay.Add(found->chain[i], end); !added.ok()) {
      if (!replay.ended_early()) return added;
      KIWI_ASSIGN_OR_RETURN(const bool unsynced, found->DropUnsyncedFrom(i + 1));
      if (!unsynced) return added;
    }
    if (replay.proves_older_durable()) durable = i;
  }
  if (!found->chain.empty()) KIWI_RETURN_IF_ERROR(replay.Finish());
  MutexLock lock(places_mu_);
  segments_ = std::move(found->chain);
  places_ = std::move(places);
  full_.clear();
  return durable;
}

Status SegmentLog::Rewrite(size_t kept, const LogState& state, SegmentFile file, uint64_t number) {
  EntryPlaces places;
  {
    MutexLock lock(places_mu_);
    places = places_;
  }
  // Find the first entry to copy, and the total size.
  const SegmentRef oldest = segments_.empty() ? nullptr : segments_[kept];
  const uint64_t from = oldest == nullptr ? 0 : oldest->header.number;
  const std::string state_items = StateItems(state);
  LogIndex first = state.last_index() + 1;
  uint64_t content = kFramesBegin + FrameHead::kBytes + state_items.size();
  for (const LogRegion& region : places.regions()) {
    if (region.segment->header.number < from) continue;
    first = std::min(first, std::max(region.first, state.first_index()));
    content += FrameHead::kBytes + region.end - region.begin;
  }
  if (storage::FileBytes(content) > file.file->size()) {
    pool_.Give(std::move(file));
    KIWI_ASSIGN_OR_RETURN(file, pool_.Take(storage::FileBytes(content)));
  }

  Segment segment{.name = file.name, .file = file.file};
  segment.header = {.number = number,
                    .epoch = EntropySeed(),
                    .last_index = first - 1,
                    .last_term = *state.TermAt(first - 1),
                    .file_bytes = file.file->size()};
  if (!places.regions().empty() && places.regions().front().segment->header.number < from) {
    segment.header.previous = oldest->header.previous;
    segment.header.previous_end = oldest->header.previous_end;
  }
  const auto next = std::make_shared<const Segment>(std::move(segment));
  const auto writer = BeginFrames(*next, state_items);
  KIWI_RETURN_IF_ERROR(CopyEntries(from, next, first, state.last_index(), writer.get(), &places));
  KIWI_ASSIGN_OR_RETURN(const std::vector<SegmentRef> replaced,
                        Publish(kept, next, writer, std::move(places)));
  for (const SegmentRef& old : replaced) pool_.Give({old->name, old->file});
  FreeSegments();
  return SealPrevious(true);
}

Result<std::vector<SegmentRef>> SegmentLog::Publish(
    size_t kept, const SegmentRef& next, const std::shared_ptr<storage::SectorWriter>& writer,
    EntryPlaces places) {
  KIWI_RETURN_IF_ERROR(writer->Write(true));
  // Write the header last: recovery ignores a file without one, so the segment appears only once
  // its frames are durable.
  KIWI_RETURN_IF_ERROR(WriteSegmentHeader(next->file, next->header, true));
  std::vector<SegmentRef> replaced;
  MutexLock lock(places_mu_);
  for (; segments_.size() > kept; segments_.pop_back()) replaced.push_back(segments_.back());
  segments_.push_back(next);
  places_ = std::move(places);
  writer_ = writer;
  full_.clear();
  segment_bytes_ = 0;
  for (const SegmentRef& live : segments_) segment_bytes_ += live->file->size();
  return replaced;
}

Status SegmentLog::StoreAnew(const LogState& state, const std::vector<Entry>& entries,
                             LogIndex /*first*/) {
  KIWI_RETURN_IF_ERROR(watch_.Check());
  uint64_t content = kFramesBegin + FrameHead::kBytes + StateItems(state).size();
  for (const Entry& entry : entries) content += FrameHead::kBytes + EntryItemBytes(entry);
  const Result<SegmentFile> file = pool_.TakeNew(storage::FileBytes(content));
  // Running out of space here is not a failure of the log: nothing has changed yet, so it continues
  // in its current files.
  if (file.status().code() == StatusCode::kNoSpace) return file.status();
  KIWI_RETURN_IF_ERROR(
      failure_.Record(file.ok() ? ReplaceFiles(state, entries, *file) : file.status()));
  failure_.Reset();
  return {};
}

// Rewrites the log into `file`. No old file is reused, not even a free one, because it may have
// been deleted or truncated, or be unreadable.
Status SegmentLog::ReplaceFiles(const LogState& state, const std::vector<Entry>& entries,
                                const SegmentFile& file) {
  pool_.Stop();
  KIWI_ASSIGN_OR_RETURN(std::vector<std::string> old_files, folder_->List());
  std::erase_if(old_files, [&file](const std::string& name) {
    return FileNumber(name) == 0 || name == file.name;
  });

  const auto next = std::make_shared<const Segment>(
      Segment{.name = file.name,
              .file = file.file,
              .header = {.number = segments_.back()->header.number + 1,
                         .epoch = EntropySeed(),
                         .last_index = state.base_index(),
                         .last_term = state.base_term(),
                         .file_bytes = file.file->size()}});
  const auto writer = BeginFrames(*next, StateItems(state));
  EntryPlaces places;
  for (const Entry& entry : entries) {
    KIWI_RETURN_IF_ERROR(CopyFrame({&entry, 1}, entry.index, next, writer.get(), &places));
  }
  KIWI_RETURN_IF_ERROR(Publish(0, next, writer, std::move(places)).status());
  for (const std::string& name : old_files) KIWI_RETURN_IF_ERROR(folder_->Remove(name));
  KIWI_RETURN_IF_ERROR(folder_->Sync());
  // Restart the pool last, because a new spare file may need the disk space that the old files
  // used.
  return pool_.Start({}, 0);
}

Status SegmentLog::CopyEntries(uint64_t from, const SegmentRef& to, LogIndex first, LogIndex last,
                               storage::SectorWriter* writer, EntryPlaces* places) const {
  std::vector<LogRegion> regions;
  for (const LogRegion& region : places->regions()) {
    if (region.segment->header.number >= from) regions.push_back(region);
  }
  if (!regions.empty()) places->Truncate(regions.front().first);
  for (size_t i = 0; i < regions.size(); ++i) {
    const LogRegion& region = regions[i];
    const LogIndex lo = std::max(first, region.first);
    const LogIndex end = i + 1 < regions.size() ? regions[i + 1].first : last + 1;
    std::vector<Entry> entries;
    KIWI_RETURN_IF_ERROR(ReadRegion(region, lo, end, &entries));
    KIWI_RETURN_IF_ERROR(CopyFrame(entries, lo, to, writer, places));
  }
  return {};
}

}  // namespace kiwi::raft

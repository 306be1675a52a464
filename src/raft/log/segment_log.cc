#include "raft/log/segment_log.h"

#include <algorithm>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/random.h"
#include "raft/log/segment_format.h"
#include "storage/fs/files.h"

namespace kiwi::raft {
namespace {

// How many times a failed read of entries is attempted. A block may look damaged while it is being
// rewritten.
constexpr int kReadTries = 20;
// Once this many full segments are waiting for a background sync, the next write syncs them itself.
constexpr size_t kFullMax = 4;
constexpr int kVerifyTries = 3;
constexpr size_t kVerifyWindowBytes = size_t{256} << 10;

}  // namespace

SegmentLog::SegmentLog(const SegmentLogOptions& options,
                       std::unique_ptr<storage::DirectoryLock> lock,
                       std::unique_ptr<storage::BlockFolder> folder)
    : DurableLog(options.cache_bytes, options.keys),
      options_(options),
      lock_(std::move(lock)),
      watch_(options.path),
      folder_(std::move(folder)),
      pool_(folder_.get(), storage::RoundUpToBlock(options.segment_bytes), &failure_) {}

// Appends an empty frame, which records that everything before it is durable. Without it, recovery
// would mistake a loss of the last synced writes for a torn write.
SegmentLog::~SegmentLog() {
  const std::shared_ptr<storage::SectorWriter> last = writer();
  if (!last || !last->synced() || !watch_.Check().ok()) return;
  records_.clear();
  (void)WriteFrame(nullptr, 0, 0, true);
}

Result<std::unique_ptr<SegmentLog>> SegmentLog::Open(const SegmentLogOptions& options) {
  Result<std::unique_ptr<SegmentLog>> log = OpenAs(options, {});
  if (log.status().code() != StatusCode::kNoSpace) return log;
  KIWI_RETURN_IF_ERROR(storage::DiskFiles(options.path, options.fault_fs).SyncAll());
  return OpenAs(options, log.status());
}

Result<std::unique_ptr<SegmentLog>> SegmentLog::OpenAs(const SegmentLogOptions& options,
                                                       const Status& failure) {
  KIWI_ASSIGN_OR_RETURN(auto lock, storage::DirectoryLock::Take(options.path));
  KIWI_ASSIGN_OR_RETURN(auto folder, storage::OpenBlockFolder(options.path, options.fault_fs));
  std::unique_ptr<SegmentLog> log(new SegmentLog(options, std::move(lock), std::move(folder)));
  (void)log->failure_.Record(failure);
  KIWI_RETURN_IF_ERROR(log->Load(options.visit));
  KIWI_LOG(kInfo, "raft log opened path={} engine={} entries={} sync=\"{}\"", options.path,
           kSegmentsEngine, log->LastIndex() + 1 - log->FirstIndex(), log->folder_->SyncMethod());
  return log;
}

std::shared_ptr<storage::SectorWriter> SegmentLog::writer() const {
  MutexLock lock(places_mu_);
  return writer_;
}

bool SegmentLog::WriteMayWait(uint64_t bytes) const {
  bytes += storage::kBlockBytes;  // The frame's head and its records.
  {
    MutexLock lock(places_mu_);
    if (full_.size() >= kFullMax) return true;
    if (bytes <= writer_->capacity() - writer_->position()) return false;
  }
  return 2 * bytes > options_.segment_bytes || pool_.free_bytes() == 0;
}

Status SegmentLog::Sync() {
  if (!failure_.ok()) return failure_.Get();
  Writers unsynced;
  {
    MutexLock lock(places_mu_);
    unsynced = full_;
    unsynced.push_back(writer_);
  }
  return failure_.Record(meter_.Measure(true, 0, [&] { return SyncAll(unsynced); }));
}

Status SegmentLog::ReleaseAllSpace() {
  pool_.Trim();
  (void)pool_.Settle();  // Ignore errors: the log also works without a spare file.
  return {};
}

Status SegmentLog::SyncAll(const Writers& writers) {
  for (const auto& writer : writers) KIWI_RETURN_IF_ERROR(writer->Sync());
  MutexLock lock(places_mu_);
  std::erase_if(full_, [](const auto& writer) { return writer->synced(); });
  return {};
}

storage::Stats SegmentLog::GetStats() const {
  storage::Stats stats;
  stats.disk_bytes = pool_.free_bytes();
  {
    MutexLock lock(places_mu_);
    stats.wal_bytes = segment_bytes_;
    stats.memory_bytes = writer_->memory_bytes() + places_.regions().size() * sizeof(LogRegion);
  }
  stats.disk_bytes += stats.wal_bytes;
  meter_.FillIn(&stats);
  return stats;
}

template <typename Record>
void SegmentLog::AddRecord(std::string_view key, const Record& record) {
  const std::string value = EncodeRecord(key, record);
  PutItemHead(key, value.size(), &records_);
  records_ += value;
}

Status SegmentLog::Store(const LogBatch& batch, const LogState::Plan& plan, LogIndex /*first*/,
                         LogIndex /*last*/) {
  records_.clear();
  ForEachRecord(batch,
                [this](std::string_view key, const auto& record) { AddRecord(key, record); });
  if (records_.empty() && !plan.has_new_entries) return batch.sync ? Sync() : Status();
  const bool replaces = batch.snapshot != nullptr;
  // Always sync a frame that replaces the log with a snapshot, because the older segments are
  // reused right afterwards.
  KIWI_RETURN_IF_ERROR(WriteFrame(plan.has_new_entries ? &batch : nullptr, plan.skip,
                                  replaces ? FrameHead::kReplacesLog : 0, batch.sync || replaces));
  {
    MutexLock lock(places_mu_);
    if (replaces) places_.Clear();
    if (plan.truncate_from != 0) places_.Truncate(plan.truncate_from);
    if (plan.has_new_entries) {
      places_.Add((*batch.entries)[plan.skip].index, segments_.back(), frame_begin_,
                  writer_->position());
    }
  }
  if (replaces) FreeSegments();
  return {};
}

Status SegmentLog::StoreSnapshot(const SnapshotMeta& meta) {
  records_.clear();
  AddRecord(kSnapshotKey, meta);
  return WriteFrame(nullptr, 0, 0, true);
}

Status SegmentLog::StoreBase(const LogBase& base, LogIndex /*first*/) {
  records_.clear();
  AddRecord(kBaseKey, base);
  // Sync, because the compacted segments will be reused.
  KIWI_RETURN_IF_ERROR(WriteFrame(nullptr, 0, 0, true));
  const LogIndex last = LastIndex();
  {
    MutexLock lock(places_mu_);
    places_.Compact(base.index, last);
  }
  FreeSegments();
  pool_.Shrink();
  return {};
}

Status SegmentLog::WriteFrame(const LogBatch* batch, size_t skip, uint8_t flags, bool sync) {
  if (!failure_.ok()) return failure_.Get();
  uint64_t bytes = records_.size();
  if (batch != nullptr) {
    for (size_t i = skip; i < batch->entries->size(); ++i) {
      bytes += EntryItemBytes((*batch->entries)[i]);
    }
  }
  if (!sync) flags |= FrameHead::kUnsynced;
  return failure_.Record(meter_.Measure(sync, bytes, [&] {
    return AppendFrame(batch, skip, bytes, {.bytes = bytes, .flags = flags}, sync);
  }));
}

Status SegmentLog::AppendFrame(const LogBatch* batch, size_t skip, uint64_t item_bytes,
                               FrameHead head, bool sync) {
  const uint64_t frame_bytes = FrameHead::kBytes + item_bytes;
  std::shared_ptr<storage::SectorWriter> current;
  Writers full;
  {
    MutexLock lock(places_mu_);
    current = writer_;
    std::erase_if(full_, [](const auto& writer) { return writer->synced(); });
    full = full_;
  }
  if (!full.empty() && (sync || full.size() >= kFullMax)) KIWI_RETURN_IF_ERROR(SyncAll(full));
  if (frame_bytes > current->capacity() - current->position()) {
    KIWI_RETURN_IF_ERROR(BeginSegment(frame_bytes, head.flags & FrameHead::kUnsynced));
    current = writer();
  } else if (full.empty()) {
    head.flags |= FrameHead::kOlderDurable;
  }
  frame_begin_ = current->position();
  head.durable = current->durable();
  current->Reserve(frame_bytes);
  current->Append(EncodeFrameHead(head, segments_.back()->header.epoch, frame_begin_));
  current->Append(records_);
  if (batch != nullptr) {
    for (size_t i = skip; i < batch->entries->size(); ++i) {
      AppendEntryItem((*batch->entries)[i], current.get());
    }
  }
  KIWI_RETURN_IF_ERROR(current->Write(sync));
  return seal_due_ && current->durable() > 0 ? SealPrevious(sync) : Status();
}

Status SegmentLog::SealPrevious(bool sync) {
  seal_due_ = false;
  if (segments_.size() < 2) return {};
  const Segment& previous = *segments_[segments_.size() - 2];
  SegmentHeader header = previous.header;
  header.sealed = true;
  return WriteSegmentHeader(previous.file, header, sync);
}

// Switches to a new segment. Its header and its kState frame are only buffered, and are written
// together with the caller's frame.
Status SegmentLog::BeginSegment(uint64_t frame_bytes, uint8_t unsynced) {
  const std::shared_ptr<storage::SectorWriter> old = writer();
  if (unsynced == 0) KIWI_RETURN_IF_ERROR(old->Sync());
  std::string state_items;
  Segment segment;
  SegmentHeader& header = segment.header;
  WithState([&](const LogState& state) {
    state_items = StateItems(state);
    header.last_index = state.last_index();
    header.last_term = *state.TermAt(state.last_index());
  });
  const uint64_t content = kFramesBegin + FrameHead::kBytes + state_items.size() + frame_bytes;
  KIWI_ASSIGN_OR_RETURN(SegmentFile file, pool_.Take(storage::FileBytes(content)));
  segment.name = std::move(file.name);
  segment.file = std::move(file.file);
  header.number = segments_.back()->header.number + 1;
  header.epoch = EntropySeed();
  header.previous = segments_.back()->header.number;
  header.previous_end = old->position();
  header.file_bytes = segment.file->size();

  const auto next = std::make_shared<storage::SectorWriter>(segment.file, header.mark(), 0);
  next->Append(EncodeSegmentHeader(header));
  const FrameHead head{.bytes = state_items.size(),
                       .flags = static_cast<uint8_t>(FrameHead::kState | unsynced)};
  next->Append(EncodeFrameHead(head, header.epoch, next->position()));
  next->Append(state_items);
  seal_due_ = true;
  MutexLock lock(places_mu_);
  segments_.push_back(std::make_shared<const Segment>(std::move(segment)));
  segment_bytes_ += segments_.back()->file->size();
  writer_ = next;
  if (old->synced()) return {};
  full_.push_back(old);
  pool_.SyncSoon(old);  // Sync the old segment in the background, so that no write waits.
  return {};
}

void SegmentLog::FreeSegments() {
  MutexLock lock(places_mu_);
  const SegmentRef oldest =
      places_.regions().empty() ? segments_.back() : places_.regions().front().segment;
  while (segments_.front() != oldest) {
    KIWI_DCHECK(segments_.size() > 1, "the segment that is being written is never recycled");
    segment_bytes_ -= segments_.front()->file->size();
    pool_.Give({segments_.front()->name, segments_.front()->file});
    segments_.pop_front();
  }
}

Status SegmentLog::ReadStored(LogIndex lo, LogIndex end, std::vector<Entry>* entries) const {
  if (lo == end) return {};
  std::vector<LogRegion> regions;
  {
    MutexLock lock(places_mu_);
    regions = places_.Find(lo, end);
  }
  for (size_t i = 0; i < regions.size(); ++i) {
    const LogIndex until = i + 1 < regions.size() ? std::min(end, regions[i + 1].first) : end;
    const size_t before = entries->size();
    Status status;
    // A block that is being rewritten may be read half old and half new, so retry.
    for (int tries = 0; tries < kReadTries; ++tries) {
      entries->resize(before);
      status = ReadRegion(regions[i], lo, until, entries);
      if (status.code() != StatusCode::kCorruption) break;
    }
    KIWI_RETURN_IF_ERROR(status);
    lo = until;
  }
  return lo == end ? Status() : CorruptLog("an entry has no place in the segments");
}

Status SegmentLog::Verify(Pace pace) const {
  std::deque<SegmentRef> segments;
  uint64_t durable = 0;
  {
    MutexLock lock(places_mu_);
    segments = segments_;
    durable = writer_->durable();
  }
  for (size_t i = 0; i < segments.size(); ++i) {
    const uint64_t end = i + 1 < segments.size() ? segments[i + 1]->header.previous_end : durable;
    if (end == 0) continue;  // The header may not be written yet.
    Status status = VerifySegment(*segments[i], end, pace);
    // A block that is being rewritten may be read half old and half new, so retry.
    for (int tries = 1; tries < kVerifyTries && status.code() == StatusCode::kCorruption; ++tries) {
      status = VerifySegment(*segments[i], end, pace);
    }
    if (status.ok()) continue;
    MutexLock lock(places_mu_);
    const bool in_use = std::ranges::find(segments_, segments[i]) != segments_.end();
    if (in_use || status.code() != StatusCode::kCorruption) return status;
  }
  return {};
}

Status SegmentLog::VerifySegment(const Segment& segment, uint64_t end, Pace pace) const {
  Result<std::unique_ptr<storage::BlockFile>> file = folder_->Open(segment.name);
  if (file.status().code() == StatusCode::kNotFound)
    return CorruptLog(segment.name + " is missing");
  KIWI_RETURN_IF_ERROR(file.status());
  const auto stored = std::make_shared<const Segment>(
      Segment{.name = segment.name, .file = *std::move(file), .header = segment.header});
  KIWI_RETURN_IF_ERROR(CheckSegmentSize(*stored));
  const Result<std::string> first = storage::ReadFirstBlock(*stored->file);
  KIWI_RETURN_IF_ERROR(first.status().WithContext(segment.name));
  FrameReader frames(stored, kFramesBegin, kVerifyWindowBytes);
  if (!DecodeSegmentHeader(*first).ok()) return frames.Damage(0, "the header is missing");
  while (frames.end() < end) {
    KIWI_ASSIGN_OR_RETURN(const bool more, frames.Next());
    if (!more) return frames.Damage(frames.end(), "writes are missing");
    KIWI_RETURN_IF_ERROR(pace(frames.end() - frames.begin()));
  }
  return {};
}

}  // namespace kiwi::raft

#include "raft/storage/frame_reader.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "raft/storage/log_record.h"

namespace kiwi::raft {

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
  // A sector may be torn internally if the power fails while it is being rewritten during
  // writeback. That can happen only after an unsynced write.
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
  // A head may span two sectors, so search runs of consecutive valid sectors.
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

}  // namespace kiwi::raft

#include "raft/storage/segment_replay.h"

#include <spdlog/fmt/fmt.h>

namespace kiwi::raft {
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
  if (!begun_) {
    state_->Restore(header.last_index, header.last_term);
    begun_ = true;
    return {};
  }
  if (header.last_index > state_->last_index()) {
    return frames->Damage(0, fmt::format("entries {} to {} are missing before this segment",
                                         state_->last_index() + 1, header.last_index));
  }
  // A segment that was rewritten at a start holds no trace of replaced entries.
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
      // This entry replaced entries of a segment that is gone. The final base will be at or after
      // it.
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

}  // namespace kiwi::raft

// Any bytes in a segment of the Raft log are read or refused with a reason, be they raw, or frames
// with right checksums whose items are anything; and what was read is written and read back the
// same.
#include <algorithm>
#include <cstdint>
#include <cstdlib>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "raft/log/segment_format.h"
#include "raft/log/segment_recovery.h"
#include "storage/fs/sectors.h"
#include "testing/memory_blocks.h"

namespace {

using kiwi::Status;
using kiwi::StatusCode;
using kiwi::raft::Entry;
using kiwi::raft::EntryPlaces;
using kiwi::raft::FrameHead;
using kiwi::raft::LogState;
using kiwi::raft::Segment;
using kiwi::raft::SegmentHeader;
using kiwi::raft::SegmentRef;
using kiwi::storage::SectorWriter;
using kiwi::testing::MemoryBlocks;

void Require(bool condition) {
  if (!condition) std::abort();
}

void Refused(const Status& status) {
  const bool other_version = status.code() == StatusCode::kSerialization;
  Require((status.code() == StatusCode::kCorruption || other_version) && !status.message().empty());
}

bool Replay(const SegmentRef& segment, LogState* state) {
  EntryPlaces places;
  kiwi::raft::SegmentReplay replay(state, &places);
  Status status = replay.Add(segment, {});
  if (status.ok()) status = replay.Finish();
  if (!status.ok()) {
    Refused(status);
    return false;
  }
  // Every entry is found at its place.
  const auto end = state->last_index() + 1;
  const std::vector<kiwi::raft::LogRegion> regions = places.Find(state->first_index(), end);
  std::vector<Entry> entries;
  for (size_t i = 0; i < regions.size(); ++i) {
    const auto lo = std::max(regions[i].first, state->first_index());
    const auto until = i + 1 < regions.size() ? regions[i + 1].first : end;
    Require(kiwi::raft::ReadRegion(regions[i], lo, until, &entries).ok());
  }
  Require(entries.size() == end - state->first_index());
  for (const Entry& entry : entries) {
    Require(entry.bytes() == state->cached(entry.index).bytes());
  }
  return true;
}

void AddFrame(std::string_view items, uint8_t flags, uint64_t epoch, SectorWriter* writer) {
  writer->Append(kiwi::raft::EncodeFrameHead({.bytes = items.size(), .flags = flags}, epoch,
                                             writer->position()));
  writer->Append(items);
}

// The input, cut into frames: flags, length, items.
SegmentRef WithFrames(std::string_view input) {
  const auto file = std::make_shared<MemoryBlocks>(std::string(input.size() + 16384, '\0'));
  const SegmentHeader header{.number = 1, .epoch = 7};
  SectorWriter writer(file, header.mark(), kiwi::raft::kFramesBegin);
  AddFrame(StateItems(LogState(0)), FrameHead::kState, header.epoch, &writer);
  while (input.size() >= 2 && writer.position() + input.size() + 64 < writer.capacity()) {
    const auto flags = static_cast<uint8_t>(input[0]);
    const size_t bytes = std::min<size_t>(static_cast<uint8_t>(input[1]) * 2, input.size() - 2);
    AddFrame(input.substr(2, bytes), flags, header.epoch, &writer);
    input.remove_prefix(2 + bytes);
  }
  Require(writer.Write(true).ok());
  return std::make_shared<const Segment>(Segment{"frames", file, header});
}

void ReadRaw(std::string_view input) {
  const auto file = std::make_shared<MemoryBlocks>(std::string(input));
  const auto first = kiwi::storage::ReadFirstBlock(*file);
  if (!first.ok()) return Refused(first.status());
  if (first->empty()) return;
  const auto header = kiwi::raft::DecodeSegmentHeader(*first);
  if (!header.ok()) return Refused(header.status());
  LogState state(kiwi::raft::kNoLimit);
  (void)Replay(std::make_shared<const Segment>(Segment{"raw", file, *header}), &state);
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view input(reinterpret_cast<const char*>(data), size);
  ReadRaw(input);
  LogState state(kiwi::raft::kNoLimit);
  if (!Replay(WithFrames(input), &state)) return 0;

  // The same state, written as a start writes it.
  const auto file = std::make_shared<MemoryBlocks>(std::string(4 * size + 65536, '\0'));
  const SegmentHeader header{
      .number = 2, .epoch = 8, .last_index = state.base_index(), .last_term = state.base_term()};
  SectorWriter writer(file, header.mark(), kiwi::raft::kFramesBegin);
  AddFrame(StateItems(state), FrameHead::kState, header.epoch, &writer);
  for (auto index = state.first_index(); index <= state.last_index(); ++index) {
    const Entry& entry = state.cached(index);
    const FrameHead head{.bytes = EntryItemBytes(entry)};
    writer.Append(kiwi::raft::EncodeFrameHead(head, header.epoch, writer.position()));
    AppendEntryItem(entry, &writer);
  }
  if (writer.position() > writer.capacity()) return 0;
  Require(writer.Write(true).ok());
  LogState again(kiwi::raft::kNoLimit);
  Require(Replay(std::make_shared<const Segment>(Segment{"again", file, header}), &again));
  Require(StateItems(again) == StateItems(state) && again.last_index() == state.last_index() &&
          again.size_bytes() == state.size_bytes());
  return 0;
}

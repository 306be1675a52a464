#include "raft/storage/segment_items.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/coding.h"
#include "raft/storage/frame_reader.h"
#include "raft/storage/log_record.h"
#include "raft/storage/segment_format.h"

namespace kiwi::raft {
namespace {

// Reads through a window of at most this size.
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
  put(kIncarnationKey, initial.incarnation);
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

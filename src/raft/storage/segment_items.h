#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "raft/storage/entry_places.h"
#include "raft/storage/log_state.h"
#include "storage/fs/sectors.h"

namespace kiwi::raft {

uint64_t EntryItemBytes(const Entry& entry);
void AppendEntryItem(const Entry& entry, storage::SectorWriter* writer);
// Returns all records of the state as items, for the first frame of a segment.
std::string StateItems(const LogState& state);

// Appends the entries in [lo, end), which must lie in the region. Returns kCorruption if one is
// missing.
Status ReadRegion(const LogRegion& region, LogIndex lo, LogIndex end, std::vector<Entry>* entries);

}  // namespace kiwi::raft

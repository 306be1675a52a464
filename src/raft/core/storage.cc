#include "raft/core/storage.h"

#include <algorithm>
#include <iterator>

namespace kiwi::raft {

Result<std::vector<Entry>> LogReader::ConfChanges(LogIndex from) const {
  constexpr uint64_t kReadBytes = 1 << 20;
  std::vector<Entry> changes;
  const LogIndex last = LastIndex();
  while (from <= last) {
    KIWI_ASSIGN_OR_RETURN(std::vector<Entry> entries, Entries(from, last + 1, kReadBytes));
    if (entries.empty()) return Status(StatusCode::kCorruption, "an entry of the log is missing");
    from = entries.back().index + 1;
    std::erase_if(entries, [](const Entry& e) { return e.type != EntryType::kConfChange; });
    std::move(entries.begin(), entries.end(), std::back_inserter(changes));
  }
  return changes;
}

}  // namespace kiwi::raft

#include "datadir/apply_mark.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string_view>

#include "base/coding.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

std::string StoredMark::Describe() const {
  return fmt::format("position={}:{} command={}", mark.position.index, mark.position.record,
                     command);
}

StoredMark ReadApplyMark(const std::string& dir, uint64_t disk_id) {
  const auto bytes = ReadSmallFile(dir + "/" + kApplyMarkFileName);
  if (!bytes.ok() || !bytes->has_value()) return {};
  Result<std::string_view> body = kApplyMarkFormat.Unwrap(**bytes);
  StoredMark stored;
  raft::ApplyMark& mark = stored.mark;
  uint64_t owner = 0;
  uint8_t flags = 0;
  MarkedCommandName name{};
  const auto get = [&body](auto*... fields) { return (GetFixed(&*body, fields) && ...); };
  if (!body.ok() ||
      !get(&owner, &mark.position.index, &mark.position.record, &mark.term, &mark.poison_skip_index,
           &mark.poison_skip_term, &mark.failures, &flags, &name) ||
      owner != disk_id) {
    return {};
  }
  if (!get(&mark.kills, &mark.bound.index, &mark.bound.record)) {
    // A mark of version 0.9 ends here. A flag says that no run has finished the record.
    constexpr uint8_t kProof = 2, kReplaying = 4;
    mark.bound = (flags & kProof) != 0 ? mark.position : raft::kNoBound;
    flags = (flags & kMarkStuck) | ((flags & kReplaying) != 0 ? kMarkReplaying : 0);
  }
  mark.stuck = (flags & kMarkStuck) != 0;
  stored.replaying = (flags & kMarkReplaying) != 0;
  stored.command.assign(name.begin(), std::ranges::find(name, '\0'));
  return stored;
}

Status RemoveApplyMark(const std::string& dir) {
  return storage::RemoveAll(dir + "/" + kApplyMarkFileName);
}

}  // namespace kiwi::datadir

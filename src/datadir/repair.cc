#include "datadir/repair.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <charconv>
#include <functional>
#include <vector>

#include "base/log.h"
#include "datadir/log_summary.h"
#include "datadir/state_store.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr size_t kProbeBytes = size_t{1} << 20;
constexpr char kCannotMoveAside[] = "cannot move damaged data aside";

std::vector<std::string> DataFilesIn(const std::string& folder) {
  std::vector<std::string> names = storage::NamesIn(folder);
  std::erase_if(names, std::not_fn(IsDataFile));
  return names;
}

// Returns the numbers of the quarantine folders, in ascending order.
std::vector<uint64_t> QuarantineNumbers(const std::string& dir) {
  std::vector<uint64_t> numbers;
  for (const std::string& name : storage::NamesIn(dir + "/" + kQuarantineDir)) {
    uint64_t number = 0;
    std::from_chars(name.data(), name.data() + name.size(), number);
    if (name == std::to_string(number)) numbers.push_back(number);
  }
  std::ranges::sort(numbers);
  return numbers;
}

std::string QuarantinePath(const std::string& dir, uint64_t number) {
  return fmt::format("{}/{}/{}", dir, kQuarantineDir, number);
}

// Removes the earlier quarantine folders, and creates a new one. Set `keep_oldest` while a repair
// is unfinished, because the oldest folder then holds the only local copy of the writes that the
// node acknowledged before the damage.
Status CreateQuarantine(const std::string& dir, bool keep_oldest, std::string_view reason) {
  const std::vector<uint64_t> numbers = QuarantineNumbers(dir);
  for (size_t i = keep_oldest ? 1 : 0; i < numbers.size(); ++i) {
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(QuarantinePath(dir, numbers[i])));
  }
  const std::string next = QuarantinePath(dir, numbers.empty() ? 1 : numbers.back() + 1);
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(next).WithContext(kCannotMoveAside));
  return storage::ReplaceFile(next + "/reason", std::string(reason) + "\n");
}

std::string NewestQuarantine(const std::string& dir) {
  const std::vector<uint64_t> numbers = QuarantineNumbers(dir);
  return QuarantinePath(dir, numbers.empty() ? 1 : numbers.back());
}

Status MoveAside(const std::string& from, const std::vector<std::string>& names,
                 const std::string& to) {
  if (names.empty()) return {};
  Status status = storage::CreateDirectories(to);
  for (const std::string& name : names) {
    if (status.ok()) status = storage::Move(from + "/" + name, to + "/" + name);
  }
  return status.WithContext(kCannotMoveAside);
}

Status ReadThrough(const storage::Files& files, const std::string& name) {
  KIWI_ASSIGN_OR_RETURN(const auto file, files.Open(name));
  std::string buffer(kProbeBytes, '\0');
  for (uint64_t at = 0; at < file->size(); at += buffer.size()) {
    const Result<size_t> read = file->Read(at, buffer.size(), buffer.data());
    KIWI_RETURN_IF_ERROR(read.status());
  }
  return {};
}

// Returns true if another member can become leader, and could then repair `self`.
bool OthersMayLead(const raft::Membership& membership, raft::NodeId self) {
  if (membership.Find(self) == nullptr) return false;
  // A node that waits for its first snapshot knows the members, but not their roles.
  if (membership.voters.empty()) return membership.members.size() > 1;
  const auto other = [self](raft::NodeId id) { return id != self; };
  return std::ranges::any_of(membership.voters, other) ||
         std::ranges::any_of(membership.voters_outgoing, other);
}

}  // namespace

Result<bool> BeginRepair(const DataPlace& place, const Damage& damage) {
  Result<std::optional<DataLabel>> read = ReadDataLabel(place.dir);
  if (!read.ok() || !*read) return false;
  DataLabel& label = **read;
  if (label.phase != DataLabel::Phase::kComplete && !label.repairing) return false;
  // Never touch the files in a log folder that was configured by mistake.
  KIWI_RETURN_IF_ERROR(CheckLogPath(place, label).WithContext(damage.error.message()));
  if (!OthersMayLead(damage.membership, place.node_id)) return false;
  KIWI_LOG(kError,
           "found damage, moving the log and the checkpoint aside to repair this node from its "
           "peers to={}/{} error=\"{}\"",
           place.dir, kQuarantineDir, damage.error.message());
  KIWI_RETURN_IF_ERROR(BeginQuarantine(place, damage.error.message(), &label));
  KIWI_ASSIGN_OR_RETURN(LogSummary summary, ReadLogSummary(place.dir, label.disk_id));
  summary.durable = 0;
  summary.membership = damage.membership;
  KIWI_RETURN_IF_ERROR(WriteLogSummary(place.dir, summary));
  return true;
}

raft::Membership WithoutRoles(const raft::Membership& membership) {
  return {.cluster_id = membership.cluster_id,
          .shard = membership.shard,
          .generation = membership.generation,
          .last_id = membership.last_id,
          .members = membership.members};
}

Status BeginQuarantine(const DataPlace& place, std::string_view reason, DataLabel* label) {
  const bool incomplete = label->repairing || label->phase != DataLabel::Phase::kComplete;
  KIWI_RETURN_IF_ERROR(CreateQuarantine(place.dir, /*keep_oldest=*/incomplete, reason));
  // Give the quarantine folder a label, which makes it a data directory that kiwi-ctl can check and
  // salvage.
  DataLabel kept = *label;
  kept.log_path.clear();
  KIWI_RETURN_IF_ERROR(WriteDataLabel(NewestQuarantine(place.dir), kept));
  label->phase = DataLabel::Phase::kQuarantining;
  label->repairing = true;
  return WriteDataLabel(place.dir, *label);
}

Status MoveToQuarantine(const DataPlace& place) {
  const std::string to = NewestQuarantine(place.dir);
  KIWI_RETURN_IF_ERROR(MoveAside(place.log_path, ListLogFiles(place), to + "/log"));
  return MoveAside(place.dir, ListStateDirs(place.dir), to);
}

Status FinishQuarantine(const DataPlace& place, DataLabel* label) {
  if (label->phase != DataLabel::Phase::kQuarantining) return {};
  KIWI_RETURN_IF_ERROR(MoveToQuarantine(place));
  label->phase = DataLabel::Phase::kBeginning;
  return WriteDataLabel(place.dir, *label);
}

std::string OldestQuarantine(const std::string& dir) {
  const std::vector<uint64_t> numbers = QuarantineNumbers(dir);
  return QuarantinePath(dir, numbers.empty() ? 1 : numbers.front());
}

Status FindUnreadableFile(const std::string& folder) {
  for (const std::string& name : DataFilesIn(folder)) {
    KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(folder, nullptr));
    Status read = ReadThrough(*files, name);
    if (read.code() == StatusCode::kCorruption) return read;
  }
  return {};
}

}  // namespace kiwi::datadir

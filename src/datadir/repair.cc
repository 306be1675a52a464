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

// Returns the numbers of the generations, ascending.
std::vector<uint64_t> Generations(const std::string& dir) {
  std::vector<uint64_t> numbers;
  for (const std::string& name : storage::NamesIn(dir + "/" + kQuarantineDir)) {
    uint64_t number = 0;
    std::from_chars(name.data(), name.data() + name.size(), number);
    if (name == std::to_string(number)) numbers.push_back(number);
  }
  std::ranges::sort(numbers);
  return numbers;
}

std::string GenerationPath(const std::string& dir, uint64_t number) {
  return fmt::format("{}/{}/{}", dir, kQuarantineDir, number);
}

// Removes the earlier generations and creates the next. During a repair the oldest one stays, because
// it holds what the node had acknowledged before.
Status NewGeneration(const std::string& dir, bool keep_oldest, std::string_view reason) {
  const std::vector<uint64_t> numbers = Generations(dir);
  for (size_t i = keep_oldest ? 1 : 0; i < numbers.size(); ++i) {
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(GenerationPath(dir, numbers[i])));
  }
  const std::string next = GenerationPath(dir, numbers.empty() ? 1 : numbers.back() + 1);
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(next).WithContext(kCannotMoveAside));
  return storage::ReplaceFile(next + "/reason", std::string(reason) + "\n");
}

std::string NewestGeneration(const std::string& dir) {
  const std::vector<uint64_t> numbers = Generations(dir);
  return GenerationPath(dir, numbers.empty() ? 1 : numbers.back());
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

Status MoveLogAside(const DataPlace& place) {
  return MoveAside(place.log_path, DataFilesIn(place.log_path),
                   NewestGeneration(place.dir) + "/log");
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

// Returns true if another member may lead this cluster, and so can repair `self`.
bool OthersMayLead(const raft::Membership& membership, raft::NodeId self) {
  if (membership.Find(self) == nullptr) return false;
  // A node that waits for its first snapshot knows the members, but not their roles.
  if (membership.voters.empty()) return membership.members.size() > 1;
  const auto other = [self](raft::NodeId id) { return id != self; };
  return std::ranges::any_of(membership.voters, other) ||
         std::ranges::any_of(membership.voters_outgoing, other);
}

Status RefuseDamage(const Damage& damage, const DataLabel& label) {
  const std::string advice =
      damage.in_log
          ? fmt::format(
                "The writes since the last checkpoint may be lost. Restore a backup, or continue "
                "from that checkpoint: start once with --accept-lost-log {:016x}",
                label.incarnation)
          : "The log cannot be used without this checkpoint, so all data are affected. Move the "
            "data "
            "directory away, and then restore a backup with --restore-from, or start empty";
  return {StatusCode::kCorruption, fmt::format("{}. No other node can repair this damage. {}",
                                               damage.error.message(), advice)};
}

}  // namespace

Status HandleDamage(const DataPlace& place, const Damage& damage) {
  KIWI_ASSIGN_OR_RETURN(std::optional<DataLabel> label, ReadDataLabel(place.dir));
  if (!label || (label->phase != DataLabel::Phase::kComplete && !label->repairing)) {
    return damage.error;
  }
  // The files in a folder that was named by mistake may be anybody's.
  KIWI_RETURN_IF_ERROR(CheckLogPath(place, *label).WithContext(damage.error.message()));
  if (damage.in_log && place.accepted_loss == label->incarnation) {
    KIWI_RETURN_IF_ERROR(NewGeneration(place.dir, label->repairing, damage.error.message()));
    return MoveLogAside(place);
  }
  if (!OthersMayLead(damage.membership, place.node_id)) return RefuseDamage(damage, *label);
  KIWI_LOG(kError,
           "found damage, moving the log and the checkpoint aside to repair this node from its "
           "peers to={}/{} error=\"{}\"",
           place.dir, kQuarantineDir, damage.error.message());
  return BeginRepair(place, damage.membership, damage.error.message(), &*label);
}

raft::Membership WithoutRoles(const raft::Membership& membership) {
  raft::Membership known;
  known.cluster_id = membership.cluster_id;
  known.last_id = membership.last_id;
  known.members = membership.members;
  return known;
}

Status BeginRepair(const DataPlace& place, const raft::Membership& membership,
                   std::string_view reason, DataLabel* label) {
  KIWI_RETURN_IF_ERROR(NewGeneration(place.dir, /*keep_oldest=*/label->repairing, reason));
  label->phase = DataLabel::Phase::kQuarantining;
  label->repairing = true;
  KIWI_RETURN_IF_ERROR(WriteDataLabel(place.dir, *label));
  KIWI_ASSIGN_OR_RETURN(LogSummary summary, ReadLogSummary(place.dir, label->incarnation));
  summary.durable = 0;
  summary.membership = membership;
  return WriteLogSummary(place.dir, summary);
}

Status FinishQuarantine(const DataPlace& place, DataLabel* label) {
  if (label->phase != DataLabel::Phase::kQuarantining) return {};
  KIWI_RETURN_IF_ERROR(MoveLogAside(place));
  KIWI_RETURN_IF_ERROR(MoveAside(place.dir, ListStateDirs(place.dir), NewestGeneration(place.dir)));
  label->phase = DataLabel::Phase::kBeginning;
  return WriteDataLabel(place.dir, *label);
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

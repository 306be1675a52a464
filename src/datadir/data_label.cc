#include "datadir/data_label.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <vector>

#include "base/function_ref.h"
#include "base/log.h"
#include "base/random.h"
#include "datadir/log_summary.h"
#include "datadir/small_file.h"
#include "datadir/state_store.h"
#include "storage/fs/filesystem.h"
#include "storage/kv/wal_order.h"

namespace kiwi::datadir {
namespace {

using Phase = DataLabel::Phase;

// The label's version stands for the whole directory.
constexpr SmallFileFormat kLabelFormat{.name = "data label", .magic = "KIWI-DATA", .version = 2};

Status Refuse(std::string why) { return {StatusCode::kConfig, std::move(why)}; }

std::string DefaultLogPath(const std::string& dir) { return dir + "/log"; }

// Returns the log path in the form that the label stores. The default path is stored as an empty
// string, so that the data directory can be moved.
std::string LabelledLogPath(const DataPlace& place) {
  if (place.log_path == DefaultLogPath(place.dir)) return {};
  return storage::AbsolutePath(place.log_path);
}

Status RefuseUnlabelled(const DataPlace& place, bool has_states) {
  if (has_states) {
    return Refuse(fmt::format(
        "{} holds data, but not the file {} that says which node they belong to: the folder was "
        "copied incompletely. Copy the whole folder, or restore a backup into an empty one",
        place.dir, kDataLabelFileName));
  }
  const std::vector<std::string> files = ListLogFiles(place);
  return Refuse(fmt::format(
      "{} is empty, but {} holds a log{}, which belongs to another data directory. If {} is a "
      "mount point, mount it; to start without data, empty the log's folder or set raft.log-dir",
      place.dir, place.log_path, files.empty() ? "" : " with the file " + files.front(),
      place.dir));
}

Status CheckLabel(const DataPlace& place, const DataLabel& label) {
  if (label.log_engine != place.log_engine) {
    return Refuse(fmt::format(
        "the data in {} were written by the engine {}, and storage.backend is {}: set it to {}. To "
        "change the engine, take a backup (kiwi-ctl backup) and restore it into an empty folder",
        place.dir, label.log_engine, place.log_engine, label.log_engine));
  }
  if (label.node_id != place.node_id) {
    return Refuse(fmt::format(
        "{} holds the data of node {}, and this is node {}: correct dir or raft.node-id", place.dir,
        label.node_id, place.node_id));
  }
  return CheckKeys(place, label);
}

constexpr char kNewKeyAdvice[] =
    "cannot begin to use the new key; to start without it, put the previous key first";

// Adds `key` to the label's keys. Returns false if it was already listed.
bool AddKey(storage::KeyId key, DataLabel* label) {
  if (std::ranges::find(label->keys, key) != label->keys.end()) return false;
  label->keys.push_back(key);
  return true;
}

// Returns true if the folder contains a file whose name matches, or if the folder cannot be read.
bool HoldsFileNamed(const std::string& path, FunctionRef<bool(const std::string& name)> matches) {
  const Result<std::vector<std::string>> names = storage::ListDirectory(path);
  if (!names.ok()) return names.status().code() != StatusCode::kNotFound;
  return std::ranges::any_of(*names, matches);
}

bool IsBuiltInEngine(std::string_view engine) {
  return engine == "segments" || engine == "memory" || engine == "rocksdb" || engine == "leveldb";
}

// Returns true for the files in which any built-in engine keeps entries, and for CURRENT.
bool IsLogFile(std::string_view name, std::string_view engine) {
  const size_t dot = name.find_first_not_of("0123456789");
  if (dot == 0 || dot == std::string_view::npos) return name == "CURRENT";
  const std::string_view suffix = name.substr(dot);
  // A text log may be named after a date, as in 20270105.log, but these two engines reach such
  // numbers too.
  if (storage::IsWalPath(name))
    return name.front() == '0' || engine == "rocksdb" || engine == "leveldb";
  return suffix == ".segment" || suffix == ".sst" || suffix == ".ldb" || suffix == ".blob";
}

// Returns true if `log_path` looks like an unmounted volume: a folder without the log's lock file,
// or a dangling symlink.
bool MayBeUnmounted(const std::string& log_path) {
  return storage::Exists(log_path) &&
         !storage::Exists(log_path + "/" + storage::DirectoryLock::kFileName);
}

Status RefuseLostLog(const DataPlace& place, const DataLabel& label) {
  std::string where =
      fmt::format("the log of the data in {} is missing: {} is empty", place.dir, place.log_path);
  // The default log folder cannot be misconfigured, so a log that is missing from it counts as
  // damage.
  if (label.log_path.empty() && LabelledLogPath(place).empty() && !MayBeUnmounted(place.log_path)) {
    return {StatusCode::kCorruption, std::move(where)};
  }
  if (label.log_path != LabelledLogPath(place)) {
    where += fmt::format(", and the log was last in {}",
                         label.log_path.empty() ? DefaultLogPath(place.dir) : label.log_path);
  }
  return {StatusCode::kNotFound,
          where + ". Unless it is lost, mount that folder or correct raft.log-dir, and restart"};
}

// Returns true for the directory of a development build from before 0.9, which would otherwise look
// damaged or incomplete. The earliest of them had no label, and a database directly in the state
// directory. The later ones wrote a label of format 1 whose body is no struct.
bool PredatesFirstRelease(const std::string& dir) {
  const Result<std::optional<std::string>> bytes = ReadMirrored(dir + "/" + kDataLabelFileName);
  if (!bytes.ok()) return false;
  if (!*bytes) {
    return std::ranges::any_of(ListStateDirs(dir), [&dir](const std::string& name) {
      return storage::Exists(dir + "/" + name + "/CURRENT");
    });
  }
  constexpr SmallFileFormat kFirstFormat{.name = kLabelFormat.name, .magic = kLabelFormat.magic};
  const Result<std::string_view> body = kFirstFormat.Unwrap(**bytes);
  return body.ok() && !Decode<DataLabel>(*body);
}

}  // namespace

Result<std::unique_ptr<storage::DirectoryLock>> LockDataDir(const std::string& dir) {
  // Taking the lock writes a file, so check the format first. Other errors are left to ClaimData.
  if (const Status label = ReadDataLabel(dir).status(); label.code() == StatusCode::kSerialization)
    return label;
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(dir));
  return storage::DirectoryLock::Take(dir);
}

Result<std::optional<DataLabel>> ReadDataLabel(const std::string& dir) {
  Result<std::optional<DataLabel>> label =
      kLabelFormat.Read<DataLabel>(dir + "/" + kDataLabelFileName, &ReadMirrored);
  if ((label.ok() && *label) || !PredatesFirstRelease(dir)) return label;
  return Status(StatusCode::kSerialization,
                fmt::format("a development build from before 0.9 wrote {}, and this version cannot "
                            "read it. The data are unchanged. To move them, start that build on "
                            "them and this version on an empty directory, and run kiwi-ctl --node "
                            "NEW:PORT import redis://OLD:PORT (docs/guides/operate.md)",
                            dir));
}

Status WriteDataLabel(const std::string& dir, const DataLabel& label) {
  return WriteMirrored(dir + "/" + kDataLabelFileName, kLabelFormat.Pack(label));
}

DataLabel NewDataLabel(const DataPlace& place) {
  return {.disk_id = place.disk_id != 0 ? place.disk_id : EntropySeed() | 1,
          .node_id = place.node_id,
          .log_engine = place.log_engine,
          .log_path = LabelledLogPath(place),
          .keys = {place.keys->current()}};
}

Result<DataLabel> ClaimData(const DataPlace& place) {
  KIWI_ASSIGN_OR_RETURN(std::optional<DataLabel> label, ReadDataLabel(place.dir));
  if (label) {
    KIWI_RETURN_IF_ERROR(CheckLabel(place, *label));
    if (label->phase == Phase::kComplete && !HoldsLog(place)) return RefuseLostLog(place, *label);
    if (AddKey(place.keys->current(), &*label))
      KIWI_RETURN_IF_ERROR(WriteDataLabel(place.dir, *label).WithContext(kNewKeyAdvice));
    return *std::move(label);
  }
  const bool has_states = !ListStateDirs(place.dir).empty();
  if (has_states || HoldsLog(place)) return RefuseUnlabelled(place, has_states);
  label = NewDataLabel(place);
  if (place.log_engine != "memory") KIWI_RETURN_IF_ERROR(WriteDataLabel(place.dir, *label));
  return *std::move(label);
}

Status CheckKeys(const DataPlace& place, const DataLabel& label) {
  return place.keys->CheckHas(label.keys).WithContext("cannot open " + place.dir);
}

Status CheckLogPath(const DataPlace& place, const DataLabel& label) {
  if (label.log_path == LabelledLogPath(place)) return {};
  return Refuse(fmt::format("the log was last in {}: correct raft.log-dir",
                            label.log_path.empty() ? DefaultLogPath(place.dir) : label.log_path));
}

Status CheckDiskId(const DataPlace& place, const DataLabel& label, uint64_t disk_id) {
  if (disk_id == label.disk_id) return {};
  if (disk_id == 0) {
    return {StatusCode::kCorruption, "the log in " + place.log_path + " has lost its contents"};
  }
  return Refuse(fmt::format(
      "{} holds a log that does not belong to the data in {}: correct raft.log-dir or dir",
      place.log_path, place.dir));
}

Status CompleteDataLabel(const DataPlace& place, DataLabel* label) {
  DataLabel complete = *label;
  complete.phase = Phase::kComplete;
  complete.log_path = LabelledLogPath(place);
  if (place.log_engine == "memory" || complete == *label) return {};
  const Status written = WriteDataLabel(place.dir, complete);
  if (!written.ok() && label->phase != Phase::kComplete) return written;
  // The label was already complete, so only warn: a full disk must not keep the node from reading
  // its data.
  if (!written.ok()) {
    KIWI_LOG(kWarn, "cannot record the path of the log in the data directory error=\"{}\"",
             written.ToString());
  }
  *label = std::move(complete);
  return {};
}

bool IsDataFile(const std::string& name) {
  return name != storage::DirectoryLock::kFileName && name != "LOCK" && name != "lost+found" &&
         !name.ends_with(storage::kPartialSuffix);
}

bool HoldsFiles(const std::string& path) {
  return HoldsFileNamed(path, [&path](const std::string& name) {
    const std::string child = path + "/" + name;
    return IsDataFile(name) && (!storage::IsDirectory(child) || HoldsFiles(child));
  });
}

bool HoldsLog(const DataPlace& place) {
  if (!IsBuiltInEngine(place.log_engine)) return HoldsFiles(place.log_path);
  return HoldsFileNamed(place.log_path,
                        [&](const std::string& name) { return IsLogFile(name, place.log_engine); });
}

std::vector<std::string> ListLogFiles(const DataPlace& place) {
  std::vector<std::string> names = storage::NamesIn(place.log_path);
  std::erase_if(names, [&place](const std::string& name) {
    if (!IsBuiltInEngine(place.log_engine)) return !IsDataFile(name);
    return !(IsLogFile(name, place.log_engine) || name == "IDENTITY" ||
             name.starts_with("MANIFEST-") || name.starts_with("OPTIONS-"));
  });
  return names;
}

Status RemoveData(const DataPlace& place) {
  const std::string& dir = place.dir;
  for (const std::string& name : ListStateDirs(dir)) {
    KIWI_RETURN_IF_ERROR(RemoveStateDir(dir, name));
  }
  for (const std::string& name : ListLogFiles(place)) {
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(place.log_path + "/" + name));
  }
  for (const char* name : {kPoisonRecordFileName, kLogSummaryFileName, kShutdownMarkerFileName}) {
    KIWI_RETURN_IF_ERROR(storage::RemoveAll(dir + "/" + name));
  }
  return RemoveMirrored(dir + "/" + kDataLabelFileName);
}

}  // namespace kiwi::datadir

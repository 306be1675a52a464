// The label is a small file that records which node owns the data in a directory (docs/formats.md).
// It is written before the log and the state are created. This keeps Kiwi from mistaking missing
// data for a first start when the log's folder is not mounted, the log engine was changed, or the
// folder belongs to another node.
//
// At startup, ClaimData applies this table before the log or a state is opened:
//
//   label                  log folder   states   decision
//   none                   empty        none     new data: write the label, create log and state
//   none                   not empty    none     refuse: the log is another data directory's
//   none                   any          present  refuse: an incomplete copy
//   other engine or node   any          any      refuse
//   needs a missing key    any          any      refuse
//   beginning              any          any      continue to create what is missing
//   quarantining           any          any      continue to move the damaged data aside
//   complete               empty        any      the log is lost
//   complete               not empty    any      open
//
// Then the log is opened. It must have the label's disk id, and the state directory that it names
// must exist.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "raft/core/types.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/directory_lock.h"

namespace kiwi::datadir {

inline constexpr char kDataLabelFileName[] = "data-label";
// Holds the last skipped poison record.
inline constexpr char kPoisonRecordFileName[] = "poison-record";

struct DataLabel {
  enum class Phase : uint8_t {
    kBeginning = 1,  // The log and state are being created. Nothing is acknowledged yet.
    kComplete = 2,
    kQuarantining = 3,  // The data are being moved to quarantine (repair.h).
  };
  Phase phase = Phase::kBeginning;
  // The disk id. Encrypted files and entries are bound to it, so a forged label cannot pair a log
  // with the files of another directory.
  uint64_t disk_id = 0;
  raft::NodeId node_id = raft::kNoNode;
  std::string log_engine;
  std::string log_path;  // An absolute path, or empty for the default, <dir>/log.
  // True if the node has lost data, and must not vote until it has caught up with a leader.
  bool repairing = false;
  // The ids of the master keys that may be needed to decrypt the log, the checkpoint and the log
  // summary. A key is added here before it is first used.
  std::vector<storage::KeyId> keys = {storage::kNoKey};

  bool Valid() const { return phase >= Phase::kBeginning && phase <= Phase::kQuarantining; }
  static auto Fields(auto& l) {
    return std::tie(l.phase, l.disk_id, l.node_id, l.log_engine, l.log_path, l.repairing, l.keys);
  }
  bool operator==(const DataLabel&) const = default;
};

// Location of a node's data according to the configuration.
struct DataPlace {
  std::string dir;
  std::string log_path;
  std::string log_engine;
  raft::NodeId node_id = raft::kNoNode;
  uint64_t disk_id = 0;  // The disk id for new data. 0 picks a random one.
  std::shared_ptr<const storage::Keyring> keys = storage::Keyring::Plain();
};

// Locks the data directory for this server, creating the directory if it is missing. Returns kBusy
// if another server is using it, and kSerialization, without writing anything, if its label has
// a newer format version.
Result<std::unique_ptr<storage::DirectoryLock>> LockDataDir(const std::string& dir);

// Returns nullopt if there is no label. A kCorruption error names the file.
Result<std::optional<DataLabel>> ReadDataLabel(const std::string& dir);
// Durable on return. After a crash, either the old or the new label exists.
Status WriteDataLabel(const std::string& dir, const DataLabel& label);
DataLabel NewDataLabel(const DataPlace& place);

// Decides whether this node may open the data at `place`, using the table at the top of this file.
// Writes a label for new data, and adds the current encryption key's id to the label. With the
// `memory` engine, no label file is written. The caller must hold the directory's lock. Errors:
// - kConfig: the message says what is wrong, and what to do;
// - kCorruption: the label or the default log folder is lost;
// - kNotFound: the log folder is empty, but may just be unmounted.
Result<DataLabel> ClaimData(const DataPlace& place);
// Returns kConfig if place.keys lacks a master key that is needed to decrypt the data.
Status CheckKeys(const DataPlace& place, const DataLabel& label);
// Returns kConfig if the configured log folder differs from the one that was last used.
Status CheckLogPath(const DataPlace& place, const DataLabel& label);
// Returns an error unless `disk_id`, which was read from the opened log, equals the label's.
Status CheckDiskId(const DataPlace& place, const DataLabel& label, uint64_t disk_id);
// Sets the label's phase to kComplete, after which a missing log or state directory is an error and
// is not recreated. Also stores the log's path.
Status CompleteDataLabel(const DataPlace& place, DataLabel* label);

// Returns false for lock files, partially written files and the file system's own lost+found.
bool IsDataFile(const std::string& name);
// Returns true if the folder contains a data file at any depth, or cannot be read.
bool HoldsFiles(const std::string& path);
// The log's folder may also hold unrelated files, such as a text log, which Kiwi must leave alone.
// Only with a third-party engine does every data file there count as a part of the log.
// HoldsLog also returns true if the folder cannot be read.
bool HoldsLog(const DataPlace& place);
std::vector<std::string> ListLogFiles(const DataPlace& place);
// Removes the label, all state directories and the log. Safe to repeat after an interruption.
Status RemoveData(const DataPlace& place);

}  // namespace kiwi::datadir

// The options for opening a data directory, and for the keyspace and the Raft node that run on it.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/status.h"
#include "config/option.h"
#include "keyspace/settings.h"
#include "raft/core/types.h"
#include "raft/node/node_options.h"
#include "storage/crypt/keyring.h"

namespace kiwi::keyspace {
class Keyspace;
struct AccessContext;
}  // namespace kiwi::keyspace
namespace kiwi::raft {
struct OpenLogOptions;
}
namespace kiwi::storage {
class FaultInjectionFs;
}

namespace kiwi::datadir {

struct DataPlace;
struct StateOptions;

struct ScrubOptions {
  uint64_t bytes_per_second = 4 << 20;  // The scrubber's read rate. 0 disables periodic scrubbing.
  int64_t interval_ms = 60'000;         // The pause before each pass.
};

struct DataDirOptions {
  // This node's entry in the membership. A node without data and without a raft port bootstraps a
  // cluster of its own.
  raft::Member self;
  // A clone does not bootstrap by itself, because the cluster clients of its original could be
  // routed to it.
  bool clone_waits = false;
  std::string dir = "data";
  std::string log_dir;  // The default is <dir>/log.
  // The storage engine of the log and the checkpoints. "memory" selects the cache mode.
  std::string log_engine = "segments";
  // The write buffer of the storage backend, if the log engine uses one.
  size_t log_buffer_bytes = 32 << 20;
  uint64_t log_cache_bytes = 4 << 20;  // The cache of the newest entries.
  ScrubOptions scrub;
  std::shared_ptr<storage::Keyring> keys = storage::Keyring::Plain();
  int max_open_files = 256;  // Per storage backend. The server lowers it if `ulimit -n` is low.
  // The id of the machine's current boot. If empty, it is read from the operating system.
  std::string boot_id;
  storage::FaultInjectionFs* fault_fs = nullptr;  // For tests. Must outlive the DataDir.
  std::function<void()> restart_now;              // See SnapshotKeeperOptions::restart_now.
  // If set, a node without a raft port bootstraps a new cluster with the data that this function
  // stores, and moves its earlier files to quarantine. See DataDir::ConfirmAdoption.
  std::function<Status(keyspace::Keyspace*, const keyspace::AccessContext&)> adopt;
  keyspace::KeyspaceOptions keyspace;
  raft::NodeOptions node;

  // Returns true if the node stores nothing on disk, and does not need `dir` (decision 092).
  bool cache_mode() const { return log_engine == "memory"; }
};

// Returns the configuration table rows for DataDirOptions. The `keyspace` and `node` members are
// not included, because they define their own rows.
config::Rows DataDirRows(DataDirOptions& o);
config::Rows KeySourceRows(storage::KeySource& o);

// These functions derive the options for the log, the state store and the data label from
// DataDirOptions.
raft::OpenLogOptions LogOptionsOf(const DataDirOptions& options);
StateOptions StateOptionsOf(const DataDirOptions& options, uint64_t disk_id);
DataPlace PlaceOf(const DataDirOptions& options);
uint64_t ReserveBytesOf(const DataDirOptions& options);

}  // namespace kiwi::datadir

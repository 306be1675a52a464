#pragma once

#include <cstddef>
#include <string>

namespace kiwi::storage {

class FaultInjectionFs;

// Selects how the engine is tuned.
enum class Profile {
  kLog,    // the Raft log: little memory, writes are synced soon, and entries are deleted soon
  kState,  // checkpoints of the keyspace: rows that are compressed already, written in order
};

struct BackendOptions {
  std::string name = "rocksdb";  // a name from Backends()
  std::string path;              // its directory, created if missing; not used by memory
  Profile profile = Profile::kState;

  // Maximum memory for unflushed writes. A log stays cheap while it holds less than a third of
  // this: most of its entries are then deleted before they are written to a table.
  size_t write_buffer_bytes = size_t{64} << 20;
  size_t block_cache_bytes = size_t{16} << 20;
  int max_open_files = 256;
  int background_threads = 2;

  // Not owned; must outlive the backend. Null: use the operating system's files directly.
  FaultInjectionFs* fault_fs = nullptr;
};

}  // namespace kiwi::storage

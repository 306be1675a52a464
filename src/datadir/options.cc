#include "datadir/options.h"

#include <algorithm>

#include "datadir/data_label.h"
#include "datadir/disk_reserve.h"
#include "datadir/state_store.h"
#include "raft/log/open_log.h"
#include "raft/log/segment_log.h"
#include "storage/kv/backend_names.h"

namespace kiwi::datadir {
namespace {

// The log is compacted in whole segments, so each checkpoint interval should span a few of them.
constexpr uint64_t kSegmentBytesMin = 1 << 20;
constexpr uint64_t kSegmentBytesMax = 16 << 20;
constexpr uint64_t kSegmentsPerCheckpoint = 4;
// The size of the disk reserve, in log segments. After the disk has filled up, the log needs two of
// them to resume, and a checkpoint uses the rest.
constexpr uint64_t kSegmentsPerReserve = 4;
// Checkpoints are written and read sequentially, so the database that stores them needs little
// memory.
constexpr size_t kStateBufferBytes = 16 << 20;
constexpr size_t kStateCacheBytes = 4 << 20;

}  // namespace

uint64_t ReserveBytesOf(const DataDirOptions& options) {
  return ReserveBytes(options.log_dir.empty() ? options.dir : options.log_dir,
                      options.log_buffer_bytes);
}

raft::OpenLogOptions LogOptionsOf(const DataDirOptions& options) {
  raft::OpenLogOptions log;
  log.backend.name = options.log_engine;
  log.backend.path = options.log_dir.empty() ? options.dir + "/log" : options.log_dir;
  log.backend.profile = storage::Profile::kLog;
  const uint64_t reserve_bytes = ReserveBytesOf(options);
  log.backend.write_buffer_bytes = std::min<uint64_t>(options.log_buffer_bytes, reserve_bytes);
  log.backend.block_cache_bytes = 1 << 20;  // Entries are read only once, at startup.
  log.backend.max_open_files = options.max_open_files;
  log.backend.fault_fs = options.fault_fs;
  log.cache_bytes = options.log_cache_bytes;
  log.scratch_dir = options.dir;
  log.keys = options.keys;
  log.segment_bytes =
      std::clamp(std::min(options.node.checkpoints.growth_bytes / kSegmentsPerCheckpoint,
                          reserve_bytes / kSegmentsPerReserve),
                 kSegmentBytesMin, kSegmentBytesMax);
  return log;
}

StateOptions StateOptionsOf(const DataDirOptions& options, uint64_t disk_id) {
  StateOptions state{.data_dir = options.dir,
                     .scratch = options.cache_mode(),
                     .fault_fs = options.fault_fs,
                     .keys = options.keys,
                     .owner = disk_id};
  if (state.scratch || options.log_engine == raft::kSegmentsEngine) return state;
  storage::BackendOptions& backend = state.backend.emplace();
  backend.name = options.log_engine;
  backend.write_buffer_bytes = kStateBufferBytes;
  backend.block_cache_bytes = kStateCacheBytes;
  // Use half the limit, because a state directory sometimes holds two checkpoints.
  backend.max_open_files = options.max_open_files / 2;
  return state;
}

DataPlace PlaceOf(const DataDirOptions& options) {
  return {.dir = options.dir,
          .log_path = LogOptionsOf(options).backend.path,
          .log_engine = options.log_engine,
          .node_id = options.node.core.id,
          .keys = options.keys};
}

config::Rows DataDirRows(DataDirOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("storage.dir", &o.dir, "./data", kRedis | kBasic,
           "Data directory. It is created if missing, and locked against a second server. With "
           "storage.backend memory it may be missing or read-only."),
      Enum("storage.backend", &o.log_engine, kFromField, "segments|memory", 0,
           "Engine that stores the Raft log and the checkpoints. segments: Kiwi's own file format, "
           "with the fastest durable writes. With any engine, tier-memory lets the data exceed the "
           "memory. "
           "Existing data can only be opened with the engine that wrote them. memory: the "
           "cache mode, which needs no disk, and evicts keys by default (docs/guides/cache.md).",
           "raft.log-engine", storage::BackendNames),
      Text("raft.log-dir", &o.log_dir, "", 0,
           "Directory of the Raft log, for example on another disk; empty: the subdirectory log of "
           "dir. The server refuses to start if it has data but finds no log there."),
      Bytes("raft.log-cache-bytes", &o.log_cache_bytes, kFromField, 64 * kKiB, kUnbounded,
            kTestOnly,
            "Memory for the newest entries of the log. With storage.backend memory, a member that "
            "was absent needs a snapshot if it has missed more than this."),
      Bytes("raft.log-write-buffer-bytes", &o.log_buffer_bytes, "64mb", kMiB, kUnbounded, kTestOnly,
            "Memory that the log engines rocksdb and leveldb use to buffer writes."),
      Bytes("storage.scrub-bytes-per-second", &o.scrub.bytes_per_second, kFromField, 0, kUnbounded,
            0,
            "Rate at which the log and the checkpoint are read in the background to find damage; "
            "0: never."),
      Int("storage.scrub-interval-ms", &o.scrub.interval_ms, kFromField, 100, 2592000000, kTestOnly,
          "Milliseconds between the end of one scrub pass and the start of the next."),
  };
}

config::Rows KeySourceRows(storage::KeySource& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("storage.encryption-key-file", &o.file, "", kReread,
           "File with the master keys that encrypt the log, checkpoints and backups, one per line "
           "(see kiwi-ctl key create). The first key encrypts new data, and any of them can "
           "decrypt. A line with the word none stands for unencrypted data. Run kiwi-ctl "
           "rotate-key after changing the file."),
      Text("storage.encryption-key-command", &o.command, "", kSecret,
           "Shell command that prints the master keys, as an alternative to encryption-key-file, "
           "for example from a key management "
           "service. CONFIG GET never shows it."),
      Int("storage.encryption-key-timeout-ms", &o.timeout_ms, kFromField, 1, 600000, kTestOnly,
          "Milliseconds after which the key command is killed and counts as failed."),
  };
}

}  // namespace kiwi::datadir

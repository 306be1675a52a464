// Runs the tier of a server (keyspace/tier/README.md): spills in the background, refuses writes
// that the tier cannot take, and reports its state.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/health/conditions.h"
#include "base/metrics/report.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "config/option.h"
#include "datadir/options.h"
#include "keyspace/tier/tier.h"
#include "request/memory/pressure.h"
#include "storage/fs/filesystem.h"

namespace kiwi::request {
class Engine;
}

namespace kiwi::memory {

struct TierSettings {
  uint64_t memory_bytes = 0;  // 0 turns tiering off.
  std::string dir;            // Empty: the directory cold in the data directory.
  keyspace::SpillMode mode = keyspace::SpillMode::kIdlest;
  int max_open_files = 256;  // No option: the server derives it from `ulimit -n`.
};

config::Rows TierRows(TierSettings& o);
std::vector<config::Conflict> FindConflicts(const TierSettings& settings);

// Opens the tier of this process, before any data are loaded. Returns null if tiering is off.
// `disk` supplies the engine and the default directory, and restarts the process.
Result<keyspace::Tier::Handle> OpenTier(const TierSettings& settings,
                                        const datadir::DataDirOptions& disk);

// Does nothing while tiering is off. Thread-safe.
class TierControl {
 public:
  // The collaborators must outlive every call.
  TierControl(request::Engine* engine, Pressure* pressure);

  Status Start();
  // `evicts` says that keys are evicted when the tier is full, so that no write is refused.
  void CheckConditions(bool evicts, health::ConditionList& out) const;
  void AddStats(metrics::Report& out) const;

 private:
  void Tick();
  // Releases reserve_ if the store needs it, or else takes it. Returns false while it is missing.
  bool KeepReserve();
  void WatchReads();

  keyspace::Tier* const tier_ = keyspace::Tier::Get();
  request::Engine& engine_;
  Pressure& pressure_;
  // For a cold store that cannot share the log's reserve. Used only by spiller_thread_.
  std::optional<storage::ReservedSpace> reserve_;
  runtime::Service spiller_thread_;
  runtime::Service watchdog_thread_;  // Any other thread may be the one that hangs.
};

}  // namespace kiwi::memory

// Runs the tier of a server (keyspace/tier/README.md): spills in the background, refuses writes
// that the tier cannot take, and reports its state.
#pragma once

#include <optional>

#include "base/health/conditions.h"
#include "base/metrics/report.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "keyspace/tier/tier.h"
#include "request/memory/pressure.h"
#include "storage/fs/filesystem.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::upkeep {

// Does nothing while tiering is off. Thread-safe.
class TierControl {
 public:
  // The collaborators must outlive every call.
  TierControl(engine::Engine* engine, memory::Pressure* pressure);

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
  engine::Engine& engine_;
  memory::Pressure& pressure_;
  // For a cold store that cannot share the log's reserve. Used only by spiller_thread_.
  std::optional<storage::ReservedSpace> reserve_;
  runtime::Service spiller_thread_;
  runtime::Service watchdog_thread_;  // Any other thread may be the one that hangs.
};

}  // namespace kiwi::upkeep

// The options of tiering, and the opening of the tier that they describe (keyspace/tier/README.md).
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/status.h"
#include "config/option.h"
#include "datadir/options.h"
#include "keyspace/tier/tier.h"

namespace kiwi::engine {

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

}  // namespace kiwi::engine

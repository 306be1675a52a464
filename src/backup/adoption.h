// Lets the first start of a single node adopt the data that Redis or Valkey has left in its folder
// (docs/decisions/108-adoption.md). The originals are only read.
#pragma once

#include <optional>
#include <string>

#include "base/clock.h"
#include "base/status.h"
#include "config/config.h"
#include "datadir/options.h"

namespace kiwi::backup {

struct Adoption {
  std::string path;  // An RDB file, an AOF, or the manifest of an AOF.
  bool allows_torn_tail = false;
};

// Returns what Redis would load with this configuration, unless Kiwi has written or adopted it.
// Only the first start of a node with a disk and without raft.port adopts anything. A later one
// logs a warning if Redis has changed the adopted files since.
std::optional<Adoption> FindAdoption(const config::Config& config,
                                     const datadir::DataDirOptions& options);

// Loads the files into memory, and stages the result as StageClone does. Fails, and leaves the
// directory uninitialized, unless they can be loaded whole. May be repeated after a crash. Leaves a
// mark beside the original, so that it is not adopted again if the node's own files are removed.
Status StageAdoption(const Adoption& adoption, const datadir::DataDirOptions& options,
                     Clock* clock);

}  // namespace kiwi::backup

// A restore drill proves that an archive restores, by doing so in memory (docs/guides/backup.md).
// It works on periods: a period is a backup and the entries up to the next one. The manifest keeps
// each period's outcome.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "backup/frame.h"
#include "backup/manifest.h"

namespace kiwi::ctl {

struct DrillResult {
  std::vector<backup::Backup> drilled;  // The periods with their new outcomes, oldest first.
  // Why the drill has learned nothing about a period: it lacked memory, keys or the bucket.
  std::string obstacle;
};

// Returns the keys that the source of `keys` has now, as a restore would get them. Returns `keys`
// if it cannot be read again, as is the case for a pipe.
backup::Keys RereadKeys(const backup::Keys& keys);

// Chooses the periods for a drill that begins at `unix_ms`: the newest one, those with a finding or
// with entries that no drill has replayed, and some others in turn. Each has the outcome that it
// gets if it passes. `manifest` has a backup, and all writes until `complete_unix_ms`.
std::vector<backup::Backup> PlanDrill(const backup::Manifest& manifest, int64_t unix_ms,
                                      int64_t complete_unix_ms);

// Loads the backup of each period in `plan` and replays its entries, which compares their effects
// with the checksums that the cluster has logged.
// Thread-safe. Drills run one at a time, so that those of several shards share their memory.
DrillResult RunDrill(const std::string& dir, const backup::Keys& keys,
                     std::vector<backup::Backup> plan);

}  // namespace kiwi::ctl

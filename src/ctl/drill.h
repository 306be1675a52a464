// A restore drill proves that an archive restores, by doing so in memory (docs/guides/restore.md).
#pragma once

#include <cstdint>
#include <string>

#include "backup/frame.h"
#include "base/clock.h"
#include "base/status.h"

namespace kiwi::ctl {

struct DrillResult {
  enum class Verdict : uint8_t {
    kPassed,
    kFailed,
    kSkipped,  // The drill has learned nothing, for lack of memory, keys or the bucket.
  };
  Verdict verdict = Verdict::kPassed;
  std::string reason = {};
};

// Returns the keys that the source of `keys` has now, as a restore would get them. Returns `keys`
// if it cannot be read again, as is the case for a pipe.
backup::Keys RereadKeys(const backup::Keys& keys);

// Loads the newest backup of the archive in `dir`, and replays all later entries, which compares
// their effects with the checksums that the cluster has logged. `data_bytes` is the memory that the
// data take in a node.
// Thread-safe. Drills run one at a time, so that those of several shards share their memory.
DrillResult RunDrill(const std::string& dir, const backup::Keys& keys, uint64_t data_bytes,
                     Clock* clock);

}  // namespace kiwi::ctl

// Checks, at the first start after an upgrade, that this build replays the log as the old one did.
//
// A start rewrites the end of the log, and soon raises the feature level, after which the old
// release can no longer open the directory. So the check comes first, and works on a copy of the
// log, which it keeps on the same volume meanwhile. It replays up to the last checksum of writes
// that an older release has logged, and then discards the result.
#pragma once

#include "base/status.h"
#include "datadir/options.h"

namespace kiwi::engine {

// Returns kMismatch if a checksum differs, and kNoSpace if the copy does not fit. Both messages say
// what to do. Damage and a wrong setup are left to DataDir::Open. Changes none of the node's
// files, and is safe to interrupt. Blocks about as long as a start.
Status CheckUpgrade(const datadir::DataDirOptions& options);

}  // namespace kiwi::engine

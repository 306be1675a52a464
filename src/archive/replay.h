// Brings the data of an archived backup forward to a target, with the applier that a running node uses.
#pragma once

#include "archive/reader.h"
#include "archive/target.h"
#include "base/function_ref.h"
#include "base/status.h"
#include "datadir/checkpoint_host.h"
#include "keyspace/checkpoint.h"
#include "keyspace/keyspace.h"

namespace kiwi::archive {

// Calls `take` with the path of the newest backup before the target. If that backup is unreadable or `take` fails, it
// logs a warning and tries the next older one. Returns the first error if none is left.
Status ChooseBackup(const Reader& archive, const Target& target,
                    FunctionRef<Status(const std::string& path)> take);

// Applies the entries behind `host` up to the target, and advances `host` to that point. It fails unless it reaches the
// target, no entry needs more than `feature_level`, and all checksums of writes in the entries match. The caller must
// have called script::ReserveApplyInterpreter.
Status Replay(const Reader& archive, const Target& target, uint64_t feature_level,
              keyspace::Keyspace* keyspace, keyspace::Checkpointer* checkpointer,
              datadir::CheckpointHost* host);

}  // namespace kiwi::archive

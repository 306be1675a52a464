#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>

#include "base/status.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/types.h"
#include "raft/node/entry_codec.h"
#include "raft/node/snapshot.h"

namespace kiwi::datadir {

// The Raft part of a checkpoint: its log position, the membership and the replicated clock. Stored
// in CheckpointMeta::host (docs/formats.md).
struct CheckpointHost {
  raft::SnapshotMeta meta;  // The index is stored in CheckpointMeta itself.
  raft::EntryTime clock;    // the replicated clock at that index

  static auto Fields(auto& h) {
    return std::tie(h.meta.term, h.clock.now_ms, h.clock.unix_offset_ms, h.meta.membership);
  }
};

std::string EncodeCheckpointHost(const CheckpointHost& host);
Result<CheckpointHost> DecodeCheckpointHost(uint64_t applied_index, std::string_view bytes);
// Returns the encoded keyspace::Records in the file, or an empty string.
Result<std::string> ReadRecords(const keyspace::CheckpointFile& file);

}  // namespace kiwi::datadir

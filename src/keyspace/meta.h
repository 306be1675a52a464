#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "keyspace/settings.h"
#include "keyspace/write_checksum.h"

namespace kiwi::keyspace {

inline constexpr uint8_t kCheckpointFormatVersion = 1;

struct StoredMeta {
  struct StoredDatabase {
    uint64_t keys = 0;
    uint64_t flushed_floor = 0;  // see ModifiedFloors (impl.h)
    uint64_t swapped_floor = 0;
    static auto Fields(auto& d) { return std::tie(d.keys, d.flushed_floor, d.swapped_floor); }
  };

  uint64_t id = 0;  // random; shared by all copies of the checkpoint
  uint64_t applied_index = 0;
  KeyspaceOptions options;
  std::vector<StoredDatabase> databases;  // by logical index
  std::string host;                       // opaque to the keyspace
  ChecksumSample checksum = {};
  bool has_expiring_fields = false;  // A field of some hash has a time to live.

  // EncodeMeta writes the id and the settings before these.
  static auto Fields(auto& m) {
    return std::tie(m.applied_index, m.options.hash_seed, m.options.settled, m.databases, m.host,
                    m.checksum, m.has_expiring_fields);
  }
};

std::string EncodeMeta(const StoredMeta& meta);
// Returns kCorruption, or kSerialization if a newer release wrote it.
Status DecodeMeta(std::string_view in, StoredMeta* meta);

}  // namespace kiwi::keyspace

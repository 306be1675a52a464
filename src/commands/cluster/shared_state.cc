#include "commands/cluster/shared_state.h"

#include <string_view>

#include "base/numbers.h"
#include "commands/cluster/shard_state.h"

namespace kiwi::commands {
namespace {

// The record holds a decimal number. The first shard has none until its first change.
constexpr std::string_view kSharedVersionRecord = "shard:shared";

}  // namespace

uint64_t SharedVersion(const keyspace::Records& records) {
  uint64_t version = 0;
  const keyspace::Records::Text text = records.Find(kSharedVersionRecord);
  if (text != nullptr && ParseUint64(*text, &version)) return version;
  return LoadShardState(records).id == shard::kFirstShard ? 1 : 0;
}

}  // namespace kiwi::commands

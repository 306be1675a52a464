#include "ctl/shards/shard_dump.h"

#include <optional>
#include <utility>

#include "shard/core/codec.h"

namespace kiwi::ctl {

Result<shard::ShardDump> DumpShard(const ClusterClientOptions& options, Clock* clock) {
  KIWI_ASSIGN_OR_RETURN(const Value reply,
                        ClusterClient(options, clock).TellLeader({"SHARD", "DUMP"}));
  if (reply.error) return Status(StatusCode::kInvalidArgument, reply.text);
  std::optional<shard::ShardDump> dump = shard::Decode<shard::ShardDump>(reply.text);
  if (!dump || !dump->state.sharded()) {
    return Status(StatusCode::kInvalidArgument, "this cluster is no shard");
  }
  return *std::move(dump);
}

}  // namespace kiwi::ctl

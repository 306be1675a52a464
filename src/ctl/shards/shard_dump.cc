#include "ctl/shards/shard_dump.h"

#include <optional>
#include <string>
#include <utility>

#include "shard/core/codec.h"

namespace kiwi::ctl {

Result<shard::ShardDump> DumpShard(const ClusterClientOptions& options, Clock* clock) {
  const Result<Value> reply = ClusterClient(options, clock).TellLeader({"SHARD", "DUMP"});
  // An empty cluster refuses clients while other shards take it for a shard.
  if (reply.status().message().ends_with("lacks the data of its shard"))
    return Status(StatusCode::kNotFound, std::string(reply.status().message()));
  KIWI_RETURN_IF_ERROR(reply.status());
  if (reply->error) return Status(StatusCode::kInvalidArgument, reply->text);
  std::optional<shard::ShardDump> dump = shard::Decode<shard::ShardDump>(reply->text);
  if (!dump) return Status(StatusCode::kSerialization, "the reply to SHARD DUMP is malformed");
  if (!dump->state.sharded()) return Status(StatusCode::kNotFound, "this cluster is no shard");
  return *std::move(dump);
}

}  // namespace kiwi::ctl

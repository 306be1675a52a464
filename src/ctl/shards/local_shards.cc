#include "ctl/shards/local_shards.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <fstream>

#include "base/hash.h"
#include "base/random_id.h"
#include "ctl/shards/slot_mover.h"
#include "ctl/shards/topology.h"
#include "shard/core/slots.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

shard::SlotSet EqualShare(size_t index, size_t count) {
  return shard::SlotSet({.first = static_cast<uint16_t>(kSlotCount * index / count),
                         .last = static_cast<uint16_t>((kSlotCount * (index + 1) / count) - 1)});
}

}  // namespace

std::optional<LocalLayout> ReadLocalLayout(const std::string& dir) {
  std::ifstream file(dir + "/shards");
  LocalLayout layout;
  std::string word;
  if (file >> word >> layout.shards >> word >> layout.nodes) return layout;
  return std::nullopt;
}

Status WriteLocalLayout(const std::string& dir, const LocalLayout& layout) {
  return storage::CreateFile(dir + "/shards",
                             fmt::format("shards {}\nnodes {}\n", layout.shards, layout.nodes));
}

Result<std::string> ProvideLocalSecret(const std::string& dir, bool create) {
  std::string path = dir + "/secret";
  if (storage::Exists(path)) return path;
  if (!create) {
    return Status(StatusCode::kNotFound,
                  dir + " has no cluster with shards; create one with --shards first");
  }
  KIWI_RETURN_IF_ERROR(storage::CreateDirectories(dir));
  KIWI_RETURN_IF_ERROR(storage::CreateFile(path, RandomId() + "\n"));
  return path;
}

Status JoinLocalShards(DeploymentClient* deployment, const std::vector<std::string>& others) {
  KIWI_RETURN_IF_ERROR(deployment->Tell({"SHARD", "INIT"}).status());
  // The balancer would give the empty shards slots of its own choice.
  KIWI_RETURN_IF_ERROR(deployment->Tell({"SHARD", "BALANCER", "OFF"}).status());
  std::vector<shard::ShardId> ids;
  for (const std::string& address : others) {
    KIWI_ASSIGN_OR_RETURN(const Value id, deployment->Tell({"SHARD", "ADD", address}));
    ids.push_back(static_cast<shard::ShardId>(id.number()));
  }
  const auto all_up = [](const Topology& now) {
    return std::ranges::all_of(now.shards, &Shard::ok);
  };
  KIWI_RETURN_IF_ERROR(deployment->Await(all_up).status());
  for (size_t i = 0; i < ids.size(); ++i) {
    const SlotMove move = {
        .source = shard::kFirstShard, .target = ids[i], .slots = EqualShare(i + 1, ids.size() + 1)};
    KIWI_RETURN_IF_ERROR(MoveSlots(deployment, move, [](const std::string&) {}));
  }
  return deployment->Tell({"SHARD", "BALANCER", "ON"}).status();
}

}  // namespace kiwi::ctl

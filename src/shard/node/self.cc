#include "shard/node/self.h"

#include "raft/node/node.h"
#include "shard/node/store.h"

namespace kiwi::shard {

std::shared_ptr<const ShardState> RaftSelf::state() const { return store_.state(); }

uint64_t RaftSelf::id() const { return node_.id(); }

uint64_t RaftSelf::leader() const { return node_.leader(); }

Group RaftSelf::group() const {
  Group group;
  node_.driver().Inspect([&](const raft::Core& /*core*/, const raft::Membership& membership) {
    group = {membership.cluster_id, membership.shard, membership.generation};
  });
  return group;
}

Leadership RaftSelf::leadership() const {
  Leadership leadership;
  node_.driver().Inspect([&](const raft::Core& core, const raft::Membership& /*membership*/) {
    leadership.node = node_.leader();
    leadership.term = core.term();
  });
  if (const auto member = node_.FindMember(leadership.node))
    leadership.address = {member->raft_host, member->raft_port};
  return leadership;
}

std::vector<Address> RaftSelf::peers() const {
  std::vector<Address> peers;
  for (const raft::Member& member : node_.membership().members) {
    if (member.id != id()) peers.push_back({member.raft_host, member.raft_port});
  }
  return peers;
}

}  // namespace kiwi::shard

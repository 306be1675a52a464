// Runs the real services of several shards on the test's thread, by a manual clock.
//
// Each shard is a sole voter with a real engine, whose tick and log threads stay real. They cannot
// change a test's outcome: only the test's thread applies entries, and neither does a message
// arrive nor a service run until every node has applied all its proposals.
#pragma once

#include <gtest/gtest.h>

#include <cstddef>
#include <filesystem>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <thread>
#include <vector>

#include "base/check.h"
#include "base/hash.h"
#include "base/random.h"
#include "cluster/shards/log/shard_state.h"
#include "cluster/shards/node/local_shard.h"
#include "commands/acl/users.h"
#include "datadir/identity.h"
#include "engine/engine.h"
#include "engine/internal_write.h"
#include "keyspace/types/string_value.h"
#include "raft/identity/admission.h"
#include "testing/memory_network.h"
#include "testing/simulation.h"
#include "testing/start_node.h"
#include "testing/temp_dir.h"

namespace kiwi::testing {

// The parts of a node that all shard services use. A test derives from it, and adds the services
// that it needs as fields, along with `kOnDisk` and a method Start that starts them.
struct ShardNode {
  struct Place {
    Simulation* simulation = nullptr;
    MemoryNetwork* network = nullptr;
    datadir::DataDirOptions options;
  };

  explicit ShardNode(const Place& place)
      : clock(place.simulation->clock()),
        engine(engine::Engine::Open(place.options, clock).value()),
        calls(place.network, identity::AddressOf(place.options.self)) {}

  raft::Node& node() { return engine->node(); }
  shards::ShardState state() const { return *store.state(); }
  // Applies a write, and returns its reply in RESP2.
  std::string Write(const std::vector<std::string>& args) {
    return engine::ToResp(engine::ExecuteInternalWrite(node(), 0, args));
  }
  // Returns the strings in a slot, even if this shard does not own it.
  std::map<std::string, std::string> ReadSlot(uint16_t slot) {
    const keyspace::StripeLock lock(engine->keyspace(), keyspace::StripeSet::OfSlot(slot),
                                    keyspace::LockMode::kShared);
    std::map<std::string, std::string> strings;
    keyspace::Db(engine->keyspace(), 0, {}).ForEachInSlot(slot, [&](const keyspace::Object& key) {
      keyspace::StringScratch scratch;
      strings.emplace(key.key(), keyspace::StringBytes(key, scratch));
      return true;
    });
    return strings;
  }

  // Applies the node's proposals, and returns true if there were any. A retired node commits none.
  bool ApplyProposals() {
    const raft::LogIndex before = node().applied_index();
    while (!node().driver().retired() && !IsQuiet()) {
      node().persister().Flush();
      node().ApplyCommitted(MayBlock::kYes);
      if (node().log_writer().owned()) std::this_thread::yield();
    }
    return node().applied_index() != before;
  }
  // Looks for a proposal in the order in which it moves, so that the log thread cannot hide one.
  bool IsQuiet() {
    if (!node().proposer().queue().empty() || node().log_writer().owned()) return false;
    raft::LogIndex last = 0;
    node().driver().Inspect([&](const raft::Core& core, const auto&) { last = core.last_index(); });
    return node().applied_index() == last;
  }

  Clock* const clock;
  const std::unique_ptr<engine::Engine> engine;
  MemoryNetwork::Endpoint calls;
  const std::atomic<bool> serving{true};
  shards::Store store{&engine->keyspace().metadata(), &node()};
  const shards::RaftSelf self{&store, &node(), [this] { return node().driver().retired(); }};
  shards::Bus bus{&calls, &self, [] { return Status(); }};
  shards::Router router{&self, &bus, clock};
  const shards::LocalShard local{.node = &node(),
                                 .keyspace = &engine->keyspace(),
                                 .clock = clock,
                                 .store = &store,
                                 .bus = &bus,
                                 .router = &router,
                                 .self = &self,
                                 .serving = &serving};
};

// A cluster whose shards have equal ranges of slots, and the same users. `Node` derives from
// ShardNode.
template <typename Node>
class SimulatedShards {
 public:
  explicit SimulatedShards(shards::ShardId count) {
    simulation.settle = [this] {
      bool any = false;
      for (const auto& [id, node] : nodes_) any |= node->ApplyProposals();
      return any || network.DeliverOne();
    };
    shards::Directory directory = {.version = 1, .last_id = count};
    for (shards::ShardId id = 1; id <= count; ++id) {
      directory.Put(shards::DescribeShard(Bootstrap(id)));
      const shards::SlotRange range = {static_cast<uint16_t>(kSlotCount * (id - 1) / count),
                                       static_cast<uint16_t>(kSlotCount * id / count - 1)};
      directory.slots.Assign(shards::SlotSet(range), id, /*epoch=*/1);
      Open(id, AddressOf(id));
    }
    Require(1, acl::MakeSetUserCommand(acl::kDefaultUser, {}, {"on", "nopass", "+@all", "~*"}));
    Require(1, commands::MakeGenerationCommand({.id = 1, .directory = directory}));
    const shards::SharedCopy users = shard(1).local.ReadShared();
    for (shards::ShardId id = 2; id <= count; ++id) {
      Require(id, commands::MakeSharedCopyCommand(users.version, users.state));
      Require(id, commands::MakeGenerationCommand({.id = id, .directory = directory}));
    }
    for (const auto& [id, node] : nodes_) node->Start();
  }
  ~SimulatedShards() {
    while (!nodes_.empty()) Stop(nodes_.begin()->first);
  }

  static Address AddressOf(shards::ShardId id) { return {"127.0.0.1", static_cast<int>(id)}; }
  Node& shard(shards::ShardId id) { return *nodes_.at(id); }
  // Restarts the shard's node from its disk. No service may be waiting, so do not call this from
  // within a step.
  void Restart(shards::ShardId id, const Address& address) {
    Stop(id);
    Open(id, address);
    shard(id).Start();
  }

  Simulation simulation;
  MemoryNetwork network{&simulation};

 private:
  static constexpr uint64_t kClusterId = 5;

  datadir::DataDirOptions OptionsOf(shards::ShardId id, const Address& address) const {
    datadir::DataDirOptions options;
    options.self = {.id = 1,
                    .raft_host = address.host,
                    .raft_port = address.port,
                    .feature_level = raft::kBaseFeatureLevel};
    options.dir = dir_.Child(std::to_string(id));
    options.log_engine = Node::kOnDisk ? "segments" : "memory";
    options.node.core.id = 1;
    return options;
  }

  // Gives the shard's disk a bootstrap record, and returns the membership in it.
  raft::Membership Bootstrap(shards::ShardId id) {
    const datadir::DataDirOptions options = OptionsOf(id, AddressOf(id));
    identity::NodeView view = {.self = options.self};
    view.self.disk_id = id;
    const identity::Surveyed alone[] = {{.view = view}};
    const identity::JoinToken record =
        identity::PlanBootstrap(alone, kClusterId, id, [] { return EntropySeed(); }).value();
    const datadir::Identity pending = datadir::IdentityFor(view, 1, record);
    std::filesystem::create_directory(options.dir);
    const Status written = Node::kOnDisk ? datadir::WriteIdentity(options.dir, pending)
                                         : datadir::WriteProcessIdentity(options.dir, pending);
    KIWI_CHECK(written.ok(), "cannot write the identity of a simulated node");
    return record.membership;
  }

  void Open(shards::ShardId id, const Address& address) {
    nodes_[id] =
        std::make_unique<Node>(ShardNode::Place{&simulation, &network, OptionsOf(id, address)});
    raft::Node& node = shard(id).node();
    simulation.Add(&node.runtime());
    node.SetScheduler([](bool) {});
    KIWI_CHECK(StartNode(node).ok(), "cannot start a simulated node");
  }

  // Stopping the Raft node completes its proposals, whose callbacks use the services.
  void Stop(shards::ShardId id) {
    shard(id).node().Stop();
    simulation.Remove(&shard(id).node().runtime());
    nodes_.erase(id);
  }

  void Require(shards::ShardId id, const std::vector<std::string>& write) {
    EXPECT_EQ(shard(id).Write(write), "+OK\r\n") << write.front();
  }

  const TempDir dir_;
  std::map<shards::ShardId, std::unique_ptr<Node>> nodes_;
};

// Runs `scenario` on a new `Cluster` without a loss, and then once for each request and each reply
// of that run, which the network then loses. The constructor's calls do not count. Stops at the
// first failure.
template <typename Cluster>
void LoseEachMessage(const std::function<void(Cluster&)>& scenario) {
  const auto run = [&scenario](Loss loss) {
    Cluster cluster;
    cluster.network.Lose(loss);
    scenario(cluster);
    EXPECT_LT(loss.call, cluster.network.methods().size()) << "the scenario made too few calls";
    return cluster.network.methods();
  };
  const std::vector<std::string> methods = run({});
  for (size_t call = 0; call < methods.size(); ++call) {
    for (const Loss::Message message : {Loss::kRequest, Loss::kReply}) {
      if (::testing::Test::HasFailure()) return;
      SCOPED_TRACE(::testing::Message()
                   << "lost the " << (message == Loss::kReply ? "reply" : "request") << " of call "
                   << call << ", " << methods[call]);
      run({message, call});
    }
  }
}

}  // namespace kiwi::testing

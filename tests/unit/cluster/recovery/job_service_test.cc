#include "cluster/recovery/job_service.h"

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdint>
#include <functional>
#include <map>
#include <string>

#include "cluster/membership/remote_nodes.h"
#include "cluster/recovery/plan.h"
#include "cluster/shards/core/check_in.h"
#include "request/stages/admission.h"
#include "testing/simulated_shards.h"

namespace kiwi::recovery {
namespace {

struct RecoveringNode : testing::ShardNode {
  static constexpr bool kOnDisk = true;

  explicit RecoveringNode(const Place& place)
      : ShardNode(place),
        identity(parts, &calls, place.options.self, {.cluster_enabled = true}, &audit) {
    identity.SetRestartHandler([this] { wants_restart = true; });
    identity.SetShardView([this](bool /*intact*/) {
      return Encode(shards::ShardView{.state = state(), .users_version = store.users_version()});
    });
    identity.Serve(shards::kReadShared, [this] { return local.ReadShared(); });
  }
  void Start() {
    jobs.Load();
    identity.Start();
    ASSERT_TRUE(jobs.Start().ok());
  }

  // A call to the node's own address is served at once, and is no message.
  template <typename Request, typename Reply>
  Result<Reply> AskSelf(const rpc::Method<Request, Reply>& method, const Request& request = {}) {
    return identity.nodes().Ask(identity::AddressOf(identity.self()), method, request);
  }
  bool HasJobFile() { return engine->disk().ReadNote(datadir::kJobFileName).value().has_value(); }

  bool wants_restart = false;
  engine::ClientGate gate;
  acl::AuditLog audit{{}, clock};
  const membership::LocalNode parts{.engine = engine.get(), .gate = &gate, .clock = clock};
  membership::IdentityService identity;
  JobService jobs{parts, &identity};
};

// Two shards, and the job that recovers both from their surviving data.
class RecoveringCluster : public testing::SimulatedShards<RecoveringNode> {
 public:
  static constexpr shards::ShardId kShards[] = {1, 2};

  RecoveringCluster() : SimulatedShards(2) {
    identity::Nodes& nodes = shard(1).identity.nodes();
    JobContext context = {.contacts = {AddressOf(1)}, .lost = {1, 2}};
    const ClusterSurvey survey =
        SurveyCluster(nodes, context.contacts, {}, shards::kNoShard).value();
    for (const auto& [id, group] : survey.groups) {
      const identity::RecoveryRequest request = {.group = group.known};
      const identity::RecoveryPlan plan =
          identity::PlanRecovery(request, group.nodes, [] { return EntropySeed(); }).value();
      context.slots.push_back(
          PlanStart(nodes, survey, context, request.source, plan).value().slots);
      job.parts.push_back(identity::MakePart(request, plan));
      EXPECT_EQ(shard(id).Write({"set", KeyOf(id), "kept"}), "+OK\r\n");
    }
    job.context = Encode(context);
  }

  void StoreJobOn(shards::ShardId id) {
    ASSERT_TRUE(shard(id).AskSelf(identity::kStoreJob, job).ok());
  }

  // Runs the nodes, and restarts those that ask for it. Returns false if `done` does not hold in
  // time.
  bool RunUntil(const std::function<bool()>& done, runtime::Duration limit = 60s) {
    const auto restart_and_check = [&] {
      for (const shards::ShardId id : kShards) {
        if (shard(id).wants_restart) Restart(id, identity::AddressOf(shard(id).identity.self()));
      }
      return done();
    };
    return simulation.RunUntil(restart_and_check, limit);
  }

  // Runs until no node has a job, and checks that each shard serves its data in the generation that
  // the job begins, or else in the one that it would have ended.
  void ExpectEnd(bool recovered) {
    ASSERT_TRUE(RunUntil([this] { return !shard(1).HasJobFile() && !shard(2).HasJobFile(); }))
        << shard(1).AskSelf(identity::kReadJob)->activity;
    for (const shards::ShardId id : kShards) {
      SCOPED_TRACE(shards::ShardName(id));
      const identity::JobPart& part = job.parts[id - 1];
      const identity::NodeView view = shard(id).identity.View();
      EXPECT_TRUE(identity::IsInService(view));
      EXPECT_EQ(view.membership.generation, recovered ? part.generation() : part.fence.ended);
      EXPECT_EQ(shard(id).state().generation(), view.membership.generation);
      EXPECT_EQ(shard(id).state().owned.size(), kSlotCount / 2u);
      EXPECT_EQ(shard(id).ReadSlot(KeySlot(KeyOf(id)))[KeyOf(id)], "kept");
    }
  }

  identity::Job job = {.title = "the recovery"};

 private:
  // Returns a key in the shard's slots.
  static std::string KeyOf(shards::ShardId id) { return id == 1 ? "b" : "a"; }
};

TEST(JobService, RecoversEveryShardWhicheverMessageIsLost) {
  testing::LoseEachMessage<RecoveringCluster>([](RecoveringCluster& cluster) {
    cluster.StoreJobOn(1);
    cluster.ExpectEnd(/*recovered=*/true);
  });
}

// The other shard has served on without a sign of the job, which must not undo those writes.
TEST(JobService, RestartedRunnerDropsAJobThatHasNotSpread) {
  testing::LoseEachMessage<RecoveringCluster>([](RecoveringCluster& cluster) {
    cluster.StoreJobOn(1);
    cluster.Restart(1, cluster.AddressOf(1));
    cluster.ExpectEnd(/*recovered=*/false);
  });
}

TEST(JobService, RestartedRunnerFinishesAJobThatHasSpread) {
  for (const auto message :
       {testing::Loss::kNothing, testing::Loss::kRequest, testing::Loss::kReply}) {
    RecoveringCluster cluster;
    cluster.StoreJobOn(1);
    cluster.StoreJobOn(2);
    for (const shards::ShardId id : cluster.kShards) cluster.Restart(id, cluster.AddressOf(id));
    // The first call asks whether the job has spread. Silence must not count as a denial.
    cluster.network.Lose({message, /*call=*/0});
    cluster.ExpectEnd(/*recovered=*/true);
    EXPECT_EQ(cluster.network.methods().front(), identity::kReadJob.name);
  }
}

TEST(JobService, NodeThatHasMovedKeepsItsJobUntilItIsBack) {
  RecoveringCluster cluster;
  cluster.StoreJobOn(1);
  cluster.StoreJobOn(2);
  cluster.Restart(2, {"127.0.0.1", 99});
  ASSERT_FALSE(cluster.RunUntil([&] { return !cluster.shard(2).HasJobFile(); }, 1s));
  const identity::JobStatus status = cluster.shard(2).AskSelf(identity::kReadJob).value();
  EXPECT_TRUE(status.blocked);
  EXPECT_THAT(status.activity, ::testing::HasSubstr("address has changed"));

  cluster.Restart(2, cluster.AddressOf(2));
  cluster.ExpectEnd(/*recovered=*/true);
}

}  // namespace
}  // namespace kiwi::recovery

#include "server/server.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/runtime/runtime.h"
#include "cluster/shards/node/bus.h"
#include "cluster/shards/sharding.h"
#include "config/secret.h"
#include "engine/engine.h"
#include "net/listener.h"
#include "search/shards/sharded_search.h"

namespace kiwi::server {
namespace {

constexpr int64_t kCheckInPatienceNs = 3'000'000'000;
constexpr int64_t kRedirectNsMax = 3'000'000'000;
constexpr int64_t kSlotMapRefreshNs = 500'000'000;
// The part of the shutdown timeout that is left for removing an unfinished checkpoint and exiting.
constexpr int64_t kExitingMs = 1000;
constexpr int64_t kStopPollMs = 20;

bool HasOtherVoters(Components& parts) {
  return parts.engine->node().membership().voters.size() > 1;
}

Status MeetPeers(Components& parts) {
  parts.recovery_job.Load();
  parts.membership.identity.Start();
  return parts.cluster ? parts.cluster->Start() : Status();
}

// Returns false while clients should wait in the listen backlog instead of getting errors. That is
// the case just before a restart, and for up to three seconds after startup, while the node waits
// for confirmation that its shard is up to date. A short replay is waited out in the same way.
bool AcceptsClients(Components& parts, int64_t started_ns) {
  const engine::ClientGate& gate = parts.client_gate;
  // After the check-in, PING fails until the next health check, and libraries would back off.
  const bool waits = (!gate.checked_in() && gate.state() == identity::State::kWaiting) ||
                     (parts.options.cluster_enabled && gate.open() && !gate.PingError().empty());
  const bool awaits_check_in = waits &&
                               parts.clock->MonotonicNs() - started_ns < kCheckInPatienceNs &&
                               HasOtherVoters(parts);
  return !awaits_check_in && !parts.membership.health.pauses_clients() &&
         !parts.membership.identity.ExpectsRestart();
}

// Called after stepping down as leader. Redis Cluster clients learn of a new leader only through
// MOVED, and fail commands if their connection closes before that. So this waits until each client
// has been redirected or has left, and has had time to fetch the new slot map.
void AwaitRedirects(Components& parts, int64_t deadline_ns) {
  if (!parts.options.cluster_enabled || !HasOtherVoters(parts)) return;
  raft::Node& node = parts.engine->node();
  // Half of the time is left for the requests that are running.
  const int64_t wait_ns = std::min(kRedirectNsMax, (deadline_ns - parts.clock->MonotonicNs()) / 2);
  const auto done = [&] {
    if (node.is_leader() || !parts.client_gate.serves()) return true;  // There is no target.
    bool uninformed = false;
    parts.registry.ForEach([&](const connection::ClientRecord& client) {
      using enum connection::ClientRecord::Flag;
      uninformed |= client.Has(kNeedsRedirect) && !client.subscribed() && !client.Has(kReplica) &&
                    !client.Has(kMonitor);
    });
    return !uninformed &&
           node.runtime().NowNs() - parts.path.admission.redirected_ns() > kSlotMapRefreshNs;
  };
  runtime::System().After(wait_ns * 1ns).Poll(done, {kStopPollMs * 1ms, kStopPollMs * 1ms});
  // Step down again, because the balancer may have made this node the leader meanwhile.
  node.handover().StepDown(parts.options.step_down_timeout_ms);
}

// A password that a command has set, or that has come with a backup, is in no configuration.
Status CheckStoredPasswordProtects(const Components& parts) {
  const acl::AclUserRef user = parts.users.Default();
  const auto text_of = [&parts](std::string_view name) { return parts.view.config->GetText(name); };
  if ((user->rules.on && user->rules.nopass) || !config::RaftPortAdmitsAnyone(text_of)) return {};
  return {StatusCode::kConfig,
          "the stored data have a password, and " + std::string(config::kPasswordNeedsSecret)};
}

}  // namespace

Server::Server(const ServerOptions& options, std::unique_ptr<engine::Engine> engine,
               config::Config* config, Clock* clock, const ProcessHooks& hooks)
    : parts_(options, std::move(engine), config, clock, hooks) {
  if (options.cluster_enabled && parts_.cluster) {
    sharding_ = std::make_unique<shards::Sharding>(parts_.local_node(), &parts_.view);
    sharded_search_ = std::make_unique<search::ShardedSearch>(
        sharding_->local(), &sharding_->change_forwarder(), &parts_.view, &parts_.channel);
    parts_.monitoring.profiler.JoinShards(sharding_->local());
    parts_.recovery_job.healer().WatchShards([this] { return sharding_->MissesShard(); });
  } else if (parts_.cluster) {
    no_sharding_ = std::make_unique<shards::RefusingBus>(
        &parts_.cluster->transport().calls(), [this](const shards::Group& caller) {
          if (caller.cluster_id == parts_.engine->node().membership().cluster_id)
            parts_.membership.cluster_watch.RefuseAsShard();
        });
  }
  parts_.membership.identity.SetRestartHandler(hooks.request_restart);
  FollowUsers();
}

Server::~Server() {
  Stop();
  parts_.engine->node().Stop();
}

void Server::FollowUsers() {
  parts_.users.SetOnChanged([this](const acl::AclUser& user, const acl::AclUser* now) {
    const int64_t now_ms = parts_.clock->MonotonicNs() / 1'000'000;
    // The ACL user has changed, so close those of its connections whose login has not been
    // confirmed against the cluster's current ACL users. The check cannot wait for their next
    // command, because a subscriber may never send one.
    if (now != nullptr && now->digest != user.digest && !now->open()) {
      const auto confirmed = [](uint64_t, const connection::ClientRecord& client) {
        return !client.Has(connection::ClientRecord::kUnconfirmedAccess);
      };
      parts_.registry.CloseUser(user.name, confirmed, now_ms);
    }
    if (now != nullptr && now->permissions.unrestricted()) return;
    // Close all connections of a deleted user. For a changed user, close those with a forbidden
    // subscription.
    pubsub::Channels::Queues forbidden;
    if (now != nullptr) {
      forbidden =
          parts_.pubsub.channels().FindSubscribers([now](std::string_view name, bool is_pattern) {
            return !now->permissions.AllowsChannel(name, is_pattern);
          });
      if (forbidden.empty()) return;
    }
    const auto exempt = [&](uint64_t id, const connection::ClientRecord& client) {
      return now == nullptr ? parts_.users.IsExempt(id) : !forbidden.contains(client.push_queue());
    };
    parts_.registry.CloseUser(user.name, exempt, now_ms);
  });
  parts_.users.Follow(&parts_.engine->keyspace().metadata());
}

Status Server::Start() {
  Status status = StartComponents();
  if (!status.ok()) Stop();
  return status;
}

Status Server::StartComponents() {
  KIWI_RETURN_IF_ERROR(parts_.audit.Open());
  parts_.started_unix_ms = parts_.clock->WallMs();
  parts_.started_ns = parts_.clock->MonotonicNs();
  parts_.engine->keyspace().SetChangeListener(&parts_.keyspace_events);
  parts_.engine->node().SetScheduler([this](bool fast) { parts_.apply_dispatcher.Schedule(fast); });
  parts_.engine->node().SetListenerCheck([this] {
    return !parts_.blocked.empty() || parts_.pubsub.channels().any() || parts_.tracking.any();
  });

  net::Loop& first = parts_.loops.Prepare();
  parts_.cron.Attach(first);
  if (parts_.cluster) parts_.cluster->transport().SetDataLoop(&first);
  // Bind the ports first, so that a port conflict is reported before the log is replayed. Clients
  // are not accepted until the loops start.
  KIWI_RETURN_IF_ERROR(parts_.acceptor.Listen(&first, parts_.options.acceptor, parts_.options.ports,
                                              [this, since_ns = int64_t{0}]() mutable {
                                                // The first call comes once the loops run, so the
                                                // wait is measured from here.
                                                if (since_ns == 0)
                                                  since_ns = parts_.clock->MonotonicNs();
                                                return AcceptsClients(parts_, since_ns);
                                              }));
  net::CloseInheritedListeners();
  const scheduler::ScalerOptions pools = parts_.autoscaler.options().scaler;
  parts_.workers.Resize(pools.storage.min);
  if (parts_.workers.alive() == 0) {
    return {StatusCode::kUnavailable, "cannot start any worker thread (see ulimit -u)"};
  }
  KIWI_RETURN_IF_ERROR(parts_.cluster_config.Prepare());
  KIWI_RETURN_IF_ERROR(CheckStoredPasswordProtects(parts_));
  // Start the span exporter before replaying the Raft log. Otherwise the replay would trace each
  // sampled request to the server log.
  KIWI_RETURN_IF_ERROR(parts_.span_exporter.Start(parts_.options.engine.node.core.id));
  KIWI_RETURN_IF_ERROR(parts_.tier_control.Start());
  raft::Node& node = parts_.engine->node();
  KIWI_RETURN_IF_ERROR(node.runtime().StartTimers());
  if (parts_.cluster) node.driver().Hold();
  KIWI_RETURN_IF_ERROR(node.Open());
  // A sole voter meets its peers before it leads, and every other node after its replay.
  const bool listens = parts_.membership.identity.MustListen();
  if (listens) {
    KIWI_RETURN_IF_ERROR(MeetPeers(parts_));
    parts_.membership.identity.Listen();
  }
  if (parts_.cluster) node.driver().Resume();
  KIWI_ASSIGN_OR_RETURN(const bool replayed, node.ServeAlone(membership::kLoadingPauseMs));
  if (!replayed) {
    KIWI_ASSIGN_OR_RETURN(const bool finished, ReplayWhileServing());
    if (!finished) return {};
  }
  if (parts_.path.admission.lacks_shard_options()) {
    return {StatusCode::kInvalidArgument,
            "the data directory belongs to a shard; set cluster-enabled yes and raft.port"};
  }
  parts_.search.Start();
  if (!listens) KIWI_RETURN_IF_ERROR(MeetPeers(parts_));
  if (sharding_) KIWI_RETURN_IF_ERROR(sharding_->Start());
  KIWI_RETURN_IF_ERROR(parts_.recovery_job.Start());
  KIWI_RETURN_IF_ERROR(parts_.engine->StartScrubber(parts_.hooks.request_restart));
  KIWI_RETURN_IF_ERROR(parts_.backups.key_watch.Start());
  KIWI_RETURN_IF_ERROR(
      parts_.backups.saver.Start([this] { return parts_.view.keyspace->CatchUp(); },
                                 datadir::ReserveBytesOf(parts_.options.engine)));
  parts_.membership.cluster_watch.UpdateGate();
  parts_.membership.SetOptions(parts_.options.member);
  parts_.membership.divergence_watch.Tick();
  parts_.cluster_config.ApplyIfAlone();
  parts_.membership.health.SetReplayingAlone(false);
  return replayed ? ServeClients() : Status();
}

// The components that act on the data still wait for the replay.
Result<bool> Server::ReplayWhileServing() {
  parts_.membership.health.SetReplayingAlone(true);
  parts_.cluster_config.PresumeConfiguredUsers();
  parts_.backups.saver.ReadSaveTime();
  KIWI_RETURN_IF_ERROR(ServeClients());
  while (!parts_.hooks.stop_requested()) {
    Result<bool> replayed = parts_.engine->node().ServeAlone(kStopPollMs);
    if (!replayed.ok() || *replayed) return replayed;
  }
  return false;
}

Status Server::ServeClients() {
  KIWI_RETURN_IF_ERROR(parts_.conditions.Start());
  KIWI_RETURN_IF_ERROR(parts_.membership.health.Start());
  KIWI_RETURN_IF_ERROR(parts_.hooks.before_clients());
  // Start the metrics endpoint before any client gets a reply.
  KIWI_RETURN_IF_ERROR(parts_.monitoring.metrics.Start());
  KIWI_RETURN_IF_ERROR(parts_.loops.Start(parts_.autoscaler.options().scaler.network.min));
  return parts_.autoscaler.Start();
}

void Server::StepDown() {
  if (stop_deadline_ns_) return;
  parts_.membership.health.NoteShutdown();
  (void)parts_.engine->node().StopLeasing();
  const int64_t clients_ms = std::max<int64_t>(0, shutdown_timeout_ms_ - kClosingMs);
  stop_deadline_ns_ = parts_.clock->MonotonicNs() + clients_ms * 1'000'000;
  // A client may have this node in its slot map without having sent it a key yet.
  if (parts_.engine->node().is_leader()) {
    parts_.registry.ForEach([](connection::ClientRecord& client) {
      client.SetFlag(connection::ClientRecord::kNeedsRedirect, true);
    });
  }
  parts_.engine->node().handover().StepDown(parts_.options.step_down_timeout_ms);
}

void Server::Stop() {
  if (std::exchange(stopped_, true)) return;
  StepDown();
  const int64_t deadline_ns = stop_deadline_ns_.value_or(0);
  AwaitRedirects(parts_, deadline_ns);
  // The ports close first, so that a load balancer sends reconnecting clients to another node.
  parts_.acceptor.Close();
  parts_.dispatcher.Drain();
  const int64_t now_ms = parts_.clock->MonotonicNs() / kNsPerMs;
  parts_.loops.ForEachLoop([now_ms](net::Loop& loop) {  // This tick closes the idle connections.
    loop.PostFunction([&loop, now_ms] { request::LoopState::Of(loop).Tick(now_ms); });
  });
  runtime::Runtime& runtime = parts_.engine->node().runtime();
  runtime.Stop(runtime::Phase::kBeforeDrain);
  runtime::System().After((deadline_ns - parts_.clock->MonotonicNs()) * 1ns).Poll([this] {
    return parts_.dispatcher.under_way() == 0;
  });
  runtime.Stop(runtime::Phase::kAfterDrain);
  if (const int64_t ns = parts_.engine->node().StopLeasing() - parts_.clock->MonotonicNs(); ns > 0)
    runtime::Pause(ns * 1ns);
  if (parts_.cluster) parts_.cluster->Stop();
  // Closing the Raft node fails all remaining requests, which would otherwise never be answered.
  parts_.engine->node().Close();
  runtime.Stop(runtime::Phase::kAfterClose);
  parts_.workers.Stop();
  parts_.loops.Stop();
  parts_.audit.Close();
  parts_.span_exporter.Stop();
}

// Clients and peers are disconnected by now, so none of them waits for this node. The clean
// shutdown is recorded first, so that a supervisor may kill the process at any time.
void Server::WriteLastCheckpoint(FunctionRef<bool()> hurried) {
  parts_.engine->Close();
  const int64_t left_ms = (stop_deadline_ns_.value_or(0) - parts_.clock->MonotonicNs()) / kNsPerMs;
  parts_.engine->node().StopWithCheckpoint(left_ms + kClosingMs - kExitingMs, hurried);
}

}  // namespace kiwi::server

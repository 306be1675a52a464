// Owns and connects the stages that a request passes between its session and the log. The batch
// runner drives a batch through them. Each stage gets only the collaborators that it uses.
#pragma once

#include <functional>
#include <utility>

#include "raft/node/node.h"
#include "request/batch/dispatcher.h"
#include "request/batch/parked_batches.h"
#include "request/memory/maxmemory.h"
#include "request/stages/admission.h"
#include "request/stages/blocking.h"
#include "request/stages/command_recorder.h"
#include "request/stages/fetcher.h"
#include "request/stages/peer_requests.h"
#include "request/stages/queue_users.h"
#include "request/stages/read_path.h"
#include "request/stages/script_runner.h"
#include "request/stages/transaction_runner.h"
#include "request/user_shares.h"

namespace kiwi::request {

// All members are thread-safe.
struct RequestPath {
  // All pointed-to objects must outlive every call.
  struct Dependencies {
    keyspace::Keyspace* keyspace;
    raft::Node* node;
    Clock* clock;
    commands::ServerView* server;
    acl::AclUsers* users;
    acl::AuditLog* audit;
    const connection::ClientRegistry* clients;
    peers::PeerCalls* peers;
    pubsub::Pubsub* pubsub;
    pubsub::Monitors* monitors;
    pubsub::KeyspaceEvents* events;
    const engine::ClientGate* gate;
    Breaker* breaker;
    Dispatcher* dispatcher;
    BlockedClients* blocked;
    Backpressure* backpressure;
    memory::Pressure* pressure;
    Stats* stats;
    bool cluster_enabled;
    CommandRecorder::OnSlow on_slow;
    std::function<void()> near_memory_limit;  // See MemoryLimiter.
    TransactionRunner::SettingsWriteOf settings_write_of;
  };

  explicit RequestPath(Dependencies in)
      : keyspace(*in.keyspace),
        node(*in.node),
        server(*in.server),
        peers(*in.peers),
        pubsub(*in.pubsub),
        gate(*in.gate),
        breaker(*in.breaker),
        dispatcher(*in.dispatcher),
        blocked(*in.blocked),
        backpressure(*in.backpressure),
        accounts(in.users),
        shares({accounts, *in.users, node, peers, breaker, dispatcher}),
        recorder(in.stats, in.monitors, &in.users->log(), in.audit, in.clock,
                 std::move(in.on_slow)),
        memory(&keyspace, &node, in.pressure, in.stats, std::move(in.near_memory_limit)),
        redirect(&node, &keyspace.slots()),
        authorizer(&node, &keyspace, in.users, &gate, &recorder),
        queue_users(&peers, &node.runtime()),
        admission(&node, &authorizer, &gate, &keyspace, in.cluster_enabled ? &redirect : nullptr,
                  &breaker, &queue_users, &memory, &recorder),
        reads(&keyspace, &node, in.server, &dispatcher, &admission, in.events, &recorder),
        access(&keyspace, &node, &reads),
        fetcher(&keyspace, &node),
        scripts(&keyspace, &node, &pubsub, &admission, &memory, &reads, &recorder),
        transactions(&keyspace, &node, &admission, &memory, &reads, &scripts, &recorder,
                     in.settings_write_of),
        lookups(&peers, &keyspace, in.clients, &admission, &server),
        parked(&node.runtime(), &dispatcher),
        blocking(&keyspace, &blocked, &node, &dispatcher, &reads, &recorder, &queue_users) {}

  // Ends the wait of a client that has been marked as closed or unblocked.
  void EndWait(uint64_t client_id, WaitEnd end) {
    blocked.End(client_id, end);
    parked.Interrupt(client_id);
  }
  void AddStats(const net::LoopPool& loops, metrics::Report& out);

  keyspace::Keyspace& keyspace;
  raft::Node& node;
  const commands::ServerView& server;
  peers::PeerCalls& peers;
  pubsub::Pubsub& pubsub;
  const engine::ClientGate& gate;
  Breaker& breaker;
  Dispatcher& dispatcher;
  BlockedClients& blocked;
  Backpressure& backpressure;

  UserAccounts accounts;
  UserShares shares;
  CommandRecorder recorder;
  MemoryLimiter memory;
  Redirect redirect;
  Authorizer authorizer;
  QueueUsers queue_users;
  Admission admission;
  ReadPath reads;
  KeyspaceAccess access;
  Fetcher fetcher;
  ScriptRunner scripts;
  TransactionRunner transactions;
  PeerLookups lookups;
  ParkedBatches parked;
  BlockingController blocking;
};

}  // namespace kiwi::request

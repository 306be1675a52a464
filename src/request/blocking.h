// Lets commands wait without a thread. BLPOP, XREAD BLOCK and similar commands wait for a key, WAIT
// and WAITAOF for other nodes, and any command for a slot that is being handed over. The waiting
// batch is parked in one of the classes below, which later returns it to the dispatcher. The
// command then runs like any other.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "base/scheduler/priority.h"
#include "commands/core/blocking.h"
#include "keyspace/change.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"
#include "request/batch.h"
#include "request/command_recorder.h"
#include "request/dispatcher.h"
#include "request/read_path.h"

namespace kiwi::request {

// --- waiting for keys ---
//
// Tracks the clients that wait for a key with BLPOP, XREAD BLOCK and similar commands. Only a
// client's own node knows that it waits. Waiting needs no log entry, no thread and no polling.
//
// The batch runner adds a client while it holds the stripes of the client's keys, so that no change
// is missed. After each record, the applier takes the clients that can now be served, in order of
// arrival, and proposes their commands as ordinary writes. If such a command finds nothing after
// all, its client returns to its old position in the queue.

// The clients that wait for one key and are served in order. BlockedClients owns the queue.
struct BlockedQueue {
  const commands::Blocking* blocking;  // All clients in the queue share its `type` and `servable`.
  std::string name;                    // The result of Blocking::queue.
  int db;
  std::string key;
  std::map<uint64_t, uint64_t> clients;  // Client ids, keyed by order of arrival.
  size_t in_flight = 0;                  // Woken clients whose commands are in flight.
  size_t servable = 0;   // How many clients the key can serve, as of its last change.
  uint64_t version = 0;  // Blocking::version of the key when last seen.
  bool recheck = false;  // All clients must check their keys again.
  bool woken = false;    // The next TakeServable will visit the queue.
};

// The class is thread-safe.
class BlockedClients final : public keyspace::ChangeListener {
 public:
  // The arguments must outlive this object.
  BlockedClients(keyspace::Keyspace* keyspace, Clock* clock, Dispatcher* dispatcher);
  ~BlockedClients() override;  // Calls Stop().

  // Blocks the batch's next command and takes ownership of `batch`. A non-null `db` means that the
  // command has just found nothing in that database; the caller must still hold the stripe locks
  // for the command's keys. Pass null if a woken command found nothing when it was applied, and
  // must wait again.
  void Add(Batch& batch, const keyspace::Db* db = nullptr) KIWI_EXCLUDES(mu_);
  // Ends the client's wait and resumes its batch. BlockedWait::end() then returns `end`. Does
  // nothing if the client is not waiting.
  void End(uint64_t client_id, WaitEnd end) KIWI_EXCLUDES(mu_);
  // Removes the client without resuming its batch, which the caller then owns. Returns false if the
  // client is not waiting.
  bool Withdraw(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // Resumes the batches for which `selects` returns true, in order of arrival. `selects` runs under
  // the lock.
  void ResumeIf(FunctionRef<bool(const Batch&)> selects) KIWI_EXCLUDES(mu_);
  // Call this when CLIENT PAUSE ends. If the pause kept any client from being served, makes all
  // clients check their keys again.
  void ResumeAfterPause() KIWI_EXCLUDES(mu_);
  // Ends all waits. Later waits end immediately.
  void Stop() KIWI_EXCLUDES(mu_);
  bool empty() const { return count_.load(std::memory_order_relaxed) == 0; }
  // Returns true if a client waits for this key in any database.
  bool WaitsFor(std::string_view key) KIWI_EXCLUDES(mu_);
  struct KeyCounts {
    uint64_t awaited = 0;
    uint64_t needed = 0;  // Keys whose deletion would unblock a client.
  };
  // Counts the keys that clients wait for.
  KeyCounts CountKeys() KIWI_EXCLUDES(mu_);

  // --- for the applier, while it holds no stripe ---
  // Returns true if changes since the last TakeServable may serve a client.
  bool woken() const { return woken_.load(std::memory_order_relaxed); }
  // Returns the batches of woken clients that can be served. The caller takes ownership of them,
  // and must propose their commands in that order. Batches that only need to check their keys again
  // are resumed instead of returned.
  std::vector<Batch*> TakeServable() KIWI_EXCLUDES(mu_);
  // The result of running a woken client's command, for a batch from TakeServable.
  enum class Outcome : uint8_t {
    kAnswered,      // The command took an element, perhaps from another key, or returned an error.
    kFoundNothing,  // The client waits again.
    kFailed,        // The key's state is unknown, so the next client must check it.
  };
  // Reports the result of a batch from TakeServable, so that the next client can be served. Does
  // nothing for other batches. Unless the outcome is kFailed, the applier must then call
  // TakeServable.
  void CommandDone(Batch& batch, Outcome outcome) KIWI_EXCLUDES(mu_);

  // Makes clients check their keys again if the state of their slot has changed. The caller must
  // hold every stripe's lock.
  void OnSlotsChanged(const keyspace::SlotStates::Table& before, const keyspace::SlotStates& now)
      KIWI_EXCLUDES(mu_);

  // --- keyspace::ChangeListener ---
  void OnKeyChanged(const keyspace::KeyChange& change) override KIWI_EXCLUDES(mu_);
  void OnKeyExpired(int db, std::string_view key) override { OnKeyChanged({.db = db, .key = key}); }
  void OnDatabaseChanged(int db) override KIWI_EXCLUDES(mu_);

 private:
  struct Waiter {
    Batch* batch = nullptr;
    std::vector<BlockedQueue*> queues;
  };
  using Queues =
      std::unordered_map<std::string, std::list<BlockedQueue>, StringHash, std::equal_to<>>;

  BlockedQueue& QueueOf(int db, std::string_view key, const commands::Blocking& blocking,
                        const std::string& name) KIWI_REQUIRES(mu_);
  // Stops counting a woken batch as in flight. Returns the queue that woke the batch; that queue
  // may now be idle.
  BlockedQueue& EndTurn(Batch& batch) KIWI_REQUIRES(mu_);
  void DropIfIdle(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void Wake(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  // Wakes the queue if the key's new value, which may be null, concerns its clients.
  void OnNewValue(BlockedQueue& queue, const keyspace::Object* object) KIWI_REQUIRES(mu_);
  Batch* Take(uint64_t client_id) KIWI_REQUIRES(mu_);
  // Returns the batch of the first client in the queue, or null. Clients that are being killed are
  // skipped and moved to `killed`, and the caller must resume them. The queue must have `woken` or
  // `in_flight` set; otherwise removing its last client would free it.
  Batch* First(BlockedQueue& queue, std::vector<Batch*>* killed) KIWI_REQUIRES(mu_);
  void Thread();

  keyspace::Keyspace* const keyspace_;
  Clock* const clock_;
  Dispatcher* const dispatcher_;
  // The size of waiters_, for reading without the lock.
  std::atomic<size_t> count_{0};
  std::atomic<bool> woken_{false};

  Mutex mu_;
  CondVar changed_;
  // The wait queues, by database and key.
  std::map<int, Queues> queues_ KIWI_GUARDED_BY(mu_);
  // The waiting clients, by client id.
  std::unordered_map<uint64_t, Waiter> waiters_ KIWI_GUARDED_BY(mu_);
  // Pairs of a monotonic deadline in nanoseconds and a client id.
  std::set<std::pair<int64_t, uint64_t>> deadlines_ KIWI_GUARDED_BY(mu_);
  std::vector<BlockedQueue*> woken_queues_ KIWI_GUARDED_BY(mu_);
  uint64_t last_place_ KIWI_GUARDED_BY(mu_) = 0;
  bool any_paused_ KIWI_GUARDED_BY(mu_) = false;
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  // Ends the waits that time out. Started by the first wait with a timeout.
  std::thread thread_ KIWI_GUARDED_BY(mu_);
};

// --- waiting for other nodes ---
//
// Holds the batches of WAIT and WAITAOF until enough nodes have the connection's last write, or the
// timeout expires. One thread polls the replication progress while any batch waits. Each connection
// has at most one wait. The class is thread-safe.

// The condition that ends a WAIT or WAITAOF: how many nodes must have the log up to `index`.
struct AwaitedNodes {
  raft::LogIndex index = 0;
  uint64_t replicas = 0;  // The number of other nodes.
  bool synced = false;  // If true, the nodes must have synced the log to disk, not just written it.
  bool own = false;     // If true and `synced` is set, this node must have synced the log too.
};

class ReplicaWaits {
 public:
  // The arguments must outlive this object.
  ReplicaWaits(raft::Node* node, Clock* clock, Dispatcher* dispatcher);
  ~ReplicaWaits();  // Calls Stop().

  // Returns true if enough nodes have the log up to awaited.index.
  bool IsOver(const AwaitedNodes& awaited) const { return Progress(*node_).IsOver(awaited); }
  // Takes ownership of `batch`, and resumes it when IsOver holds, the deadline passes or its client
  // leaves. `deadline_ns` is monotonic time, or 0 for no timeout.
  void Add(Batch* batch, const AwaitedNodes& awaited, int64_t deadline_ns) KIWI_EXCLUDES(mu_);
  // Resumes all waiting batches. Batches added later are resumed immediately.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Waiting {
    Batch* batch;
    AwaitedNodes awaited;
    int64_t deadline_ns;
  };
  // A copy of the replication progress, shared by all checks of one poll.
  class Progress {
   public:
    explicit Progress(raft::Node& node);
    bool IsOver(const AwaitedNodes& awaited) const;

   private:
    raft::Node& node_;
    const raft::Replicas written_;
    const raft::Replicas synced_;
  };

  void Thread();
  std::vector<Waiting> TakeEnded() KIWI_EXCLUDES(mu_);
  void Ask(const AwaitedNodes& awaited) const;
  void AskAgain(int64_t now_ns) KIWI_EXCLUDES(mu_);
  void Resume(const std::vector<Waiting>& over);

  raft::Node* const node_;
  Clock* const clock_;
  Dispatcher* const dispatcher_;
  // When the polling thread last asked the other nodes for their progress.
  int64_t asked_ns_ = 0;

  Mutex mu_;
  CondVar changed_;
  std::vector<Waiting> waiting_ KIWI_GUARDED_BY(mu_);
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_ KIWI_GUARDED_BY(mu_);  // Started by the first wait.
};

// --- waiting for a slot ---
//
// Holds batches, without a thread, while a slot that they need is being handed over between shards
// (keyspace/slot_states.h). Each connection has at most one wait.

// The class is thread-safe.
class SlotWaits {
 public:
  // `slots` must not change after this object is destroyed. The other arguments must outlive it.
  SlotWaits(keyspace::SlotStates* slots, Clock* clock, Dispatcher* dispatcher);

  // Takes ownership of `batch`, and resumes it once the slot states have changed from the version
  // that its pass saw. If the wait ends for another reason, Pass::gave_up_on_slots() is true
  // afterwards.
  void Add(Batch& batch) KIWI_EXCLUDES(mu_);
  // Ends the waits that have timed out or whose client has disconnected. Call this several times a
  // second.
  void EndOverdue() KIWI_EXCLUDES(mu_);
  // Ends all waits. Later waits end immediately.
  void Stop() KIWI_EXCLUDES(mu_);

 private:
  struct Waiting {
    Batch* batch;
    int64_t deadline_ns;  // Monotonic.
  };

  void ResumeAll() KIWI_EXCLUDES(mu_);
  void GiveUp(Batch& batch);

  const keyspace::SlotStates& slots_;
  Clock* const clock_;
  Dispatcher* const dispatcher_;

  Mutex mu_;
  std::vector<Waiting> waiting_ KIWI_GUARDED_BY(mu_);  // In order of arrival.
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
};

// --- blocking commands ---

// The class is thread-safe, but a batch may be passed in only by the thread that owns it.
class BlockingController {
 public:
  // How a write may wake a blocked client. kByUnnamedKey is for scripts and SWAPDB, which can fill
  // keys that are not among their arguments.
  enum class Wakes : uint8_t { kNobody, kByUnnamedKey, kByNamedKey };

  // The collaborators must outlive every call.
  BlockingController(keyspace::Keyspace* keyspace, BlockedClients* blocked,
                     ReplicaWaits* replica_waits, const Dispatcher* dispatcher, ReadPath* reads,
                     CommandRecorder* recorder, Clock* clock)
      : keyspace_(keyspace),
        blocked_(blocked),
        replica_waits_(replica_waits),
        dispatcher_(dispatcher),
        reads_(reads),
        recorder_(recorder),
        clock_(clock) {}

  // These methods make the command wait for its keys, or for other nodes. They return nullopt if it
  // can run now. Step::kBlocked transfers ownership of `batch`.
  std::optional<Step> AwaitKeys(Batch& batch, Request& request);
  std::optional<Step> AwaitReplicas(Batch& batch, Request& request);

  // Handles the reply of a blocking command that was applied. Returns true if the command must wait
  // again.
  bool FinishAttempt(Batch& batch, std::string_view reply);
  // Puts a woken client back at its old position in the queue, after its command has found nothing.
  // Takes ownership of `batch`.
  void WaitAgain(Batch& batch);
  // Ends the request's wait. If the client was woken but its command did not run, its turn passes
  // to the next client.
  void EndWait(Batch& batch);

  // Returns whether and how the request's pending write may wake a blocked client.
  Wakes MayWake(const Batch& batch, const Request& request) const;
  // Returns true if the request must wait for the next pass. That is the case if an earlier write
  // in this pass may wake a blocked client, and the request could see an element before that client
  // takes it. `wakes` is the highest result of MayWake in the pass.
  bool MaySeeElements(const Batch& batch, const Request& request, Wakes wakes) const;

 private:
  Wakes MayWake(const commands::Command& command, commands::Args args) const;
  Step AnswerEndedWait(Batch& batch, Request& request, WaitEnd end);
  Step AnswerUnserved(Batch& batch, Request& request, std::string_view error);
  bool NamesAwaitedKey(const commands::Command& command, commands::Args args) const;
  int64_t DeadlineNs(int64_t timeout_ms) const;

  keyspace::Keyspace* const keyspace_;
  BlockedClients* const blocked_;
  ReplicaWaits* const replica_waits_;
  const Dispatcher* const dispatcher_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
  Clock* const clock_;
};

}  // namespace kiwi::request

// Suspends blocking commands without occupying a thread. BLPOP, XREAD BLOCK and similar commands
// wait for a key to change, and WAIT and WAITAOF wait for other nodes. When the wait ends, the
// client's batch is resumed, and the command runs like any other.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "base/runtime/runtime.h"
#include "base/scheduler/priority.h"
#include "commands/core/blocking.h"
#include "keyspace/change.h"
#include "keyspace/keyspace.h"
#include "keyspace/slot_states.h"
#include "raft/node/entry_codec.h"
#include "request/batch/batch.h"
#include "request/batch/dispatcher.h"
#include "request/stages/command_recorder.h"
#include "request/stages/queue_users.h"
#include "request/stages/read_path.h"

namespace kiwi::request {

// --- waiting for keys ---
//
// Tracks the clients that wait for a key with BLPOP, XREAD BLOCK and similar commands. Only a
// client's own node knows that it waits. Waiting needs no log entry, no thread and no polling.
//
// The batch runner adds a client while it holds the stripes of the client's keys, so that no change
// is missed. After each record, the applier takes the clients that can now be served, in order of
// arrival, and proposes their commands as ordinary writes. If another write takes the element
// first, the command finds nothing, and its client returns to its old position in the queue.
//
// If clients of several nodes wait for one key, each node proposes a pop for a new element. The
// leader's proposal reaches the log first, so the clients of followers could starve. To prevent
// this, each node that applies a pop which finds nothing stores a turn for that pop's client, and
// proposes no other client's pop for the next element. Turns affect only which pops are proposed,
// never the result of a record. They expire if the elements are not popped in time, for example
// because the client's node has crashed.

// A call of a blocking command. The caller holds the stripes of its keys.
struct BlockingCall {
  const commands::Command& command;
  commands::Args args;
  const keyspace::Db& db;
};

// The clients that wait for one key and are served in order. BlockedClients owns the queue.
// Amounts are in elements.
struct BlockedQueue {
  struct Turn {
    uint64_t client_id = 0;
    size_t demand = 0;
    int64_t end_ms = 0;  // on the replicated clock
  };

  const commands::Blocking* blocking;  // All clients in the queue share its `type` and `servable`.
  std::string name;                    // The result of Blocking::queue.
  int db;
  std::string key;
  std::vector<Turn> turns = {};               // The turns of all nodes' clients, in log order.
  std::map<uint64_t, uint64_t> clients = {};  // Client ids, keyed by order of arrival.
  size_t in_flight = 0;                       // Elements that the woken clients may take.
  size_t servable = 0;                        // Elements in the key, as of its last change.
  uint64_t version = 0;                       // Blocking::version of the key when last seen.
  // Monotonic time since which a client has left elements to others and none was taken, or 0.
  int64_t yielding_since_ns = 0;
  bool has_timer = false;
  bool recheck = false;  // All clients must check their keys again.
  bool woken = false;    // The next TakeServable will visit the queue.
};

// The class is thread-safe.
class BlockedClients final : public keyspace::ChangeListener {
 public:
  // The arguments must outlive this object.
  BlockedClients(keyspace::Keyspace* keyspace, runtime::Runtime* runtime, Dispatcher* dispatcher);

  // Blocks the batch's next command and takes ownership of `batch`. A non-null `db` means that the
  // command has just found nothing in that database; the caller must still hold the stripe locks
  // for the command's keys. Pass null if a woken command found nothing when it was applied, and
  // must wait again.
  void Add(Batch& batch, const keyspace::Db* db = nullptr) KIWI_EXCLUDES(mu_);
  // Returns true if the batch's call must wait although its keys have elements, because all of
  // those are due to others.
  bool MustYield(Batch& batch, const BlockingCall& call) KIWI_EXCLUDES(mu_);
  // Ends the client's wait and resumes its batch. BlockedWait::end() then returns `end`. Does
  // nothing if the client is not waiting.
  void End(uint64_t client_id, WaitEnd end) KIWI_EXCLUDES(mu_);
  // Gives the client's batch to the caller, who must submit it again at once. Until then,
  // the clients after it are not served. Returns false if it is not waiting.
  bool Withdraw(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // Resumes the batches for which `selects` returns true, in order of arrival. `selects` runs under
  // the lock.
  void ResumeIf(FunctionRef<bool(const Batch&)> selects) KIWI_EXCLUDES(mu_);
  // Call this when CLIENT PAUSE ends. If the pause kept any client from being served, makes all
  // clients check their keys again.
  void ResumeAfterPause() KIWI_EXCLUDES(mu_);
  bool empty() const { return count_.load(std::memory_order_relaxed) == 0; }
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
  std::vector<Batch*> TakeServable(int64_t now_ms) KIWI_EXCLUDES(mu_);
  // Notes an applied pop of any node's client, while its stripes are held. `batch` is null unless
  // the client is this node's. The applier must then call TakeServable.
  void OnPop(const BlockingCall& call, const raft::Waiter& waiter, Batch* batch, bool found_nothing)
      KIWI_EXCLUDES(mu_);

  // Notes that the client has stopped waiting. If it was woken but its command did not run, the
  // next client checks the key. Any thread that owns the batch may call this.
  void Leave(Batch& batch) KIWI_EXCLUDES(mu_);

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
    Batch* batch = nullptr;  // Null after Withdraw.
    uint64_t place = 0;
    size_t demand = 0;
    std::vector<BlockedQueue*> queues;
    runtime::Timer alarm;
  };
  // The queues of one key, by Blocking::type and Blocking::queue.
  using KeyQueues = std::map<std::pair<keyspace::Type, std::string>, BlockedQueue>;
  using Queues = std::unordered_map<std::string, KeyQueues, StringHash, std::equal_to<>>;

  BlockedQueue& QueueOf(int db, std::string_view key, const commands::Blocking& blocking,
                        const std::string& name) KIWI_REQUIRES(mu_);
  BlockedQueue* FindQueue(int db, std::string_view key, const commands::Blocking& blocking,
                          const std::string& name) KIWI_REQUIRES(mu_);
  // Returns the elements that are due to others before the batch's client.
  size_t DueBefore(const BlockedQueue& queue, const Batch& batch, int64_t now_ms)
      KIWI_REQUIRES(mu_);
  // Returns true if the queue's first client is withdrawn, and will take elements when it returns.
  bool AwaitsWithdrawn(const BlockedQueue& queue) KIWI_REQUIRES(mu_);
  // Takes a waiting client out of its queues, and counts its demand as in flight from `queue`.
  Batch* Serve(BlockedQueue& queue, uint64_t client_id) KIWI_REQUIRES(mu_);
  void ServeInOrder(BlockedQueue& queue, int64_t now_ms, std::vector<Batch*>* served,
                    std::vector<Batch*>* looking) KIWI_REQUIRES(mu_);
  // Stops counting a woken batch as in flight. Returns the queue that woke the batch; that queue
  // may now be idle.
  BlockedQueue& Land(Batch& batch) KIWI_REQUIRES(mu_);
  // Removes the client's turns, and returns their queues, which may now be idle.
  std::vector<BlockedQueue*> EndTurns(uint64_t client_id) KIWI_REQUIRES(mu_);
  // Ends the turns of the queue's clients in all queues. `queue` itself is not freed.
  void DropTurns(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void DropAllTurns() KIWI_REQUIRES(mu_);
  // Call when a client of the queue waits although the key has elements.
  void NoteYielding(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void OnYieldTimer(const BlockedQueue& like) KIWI_EXCLUDES(mu_);
  void DropIfIdle(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void Wake(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  // Wakes the queue if the key's new value, which may be null, concerns its clients.
  void OnNewValue(BlockedQueue& queue, const keyspace::Object* object) KIWI_REQUIRES(mu_);
  Batch* Take(uint64_t client_id) KIWI_REQUIRES(mu_);
  // Returns the ids of the queue's clients whose batches are here, in order, up to `count`.
  std::vector<uint64_t> FirstClients(const BlockedQueue& queue, size_t count) KIWI_REQUIRES(mu_);
  void OnAlarm(uint64_t client_id) KIWI_EXCLUDES(mu_);
  void EndAll() KIWI_EXCLUDES(mu_);

  keyspace::Keyspace* const keyspace_;
  runtime::Runtime& runtime_;
  Dispatcher* const dispatcher_;
  // The size of waiters_, for reading without the lock.
  std::atomic<size_t> count_{0};
  std::atomic<bool> woken_{false};

  Mutex mu_;
  // The wait queues, by database and key.
  std::map<int, Queues> queues_ KIWI_GUARDED_BY(mu_);
  // The waiting clients, by client id.
  std::unordered_map<uint64_t, Waiter> waiters_ KIWI_GUARDED_BY(mu_);
  // The queues in which a client has a turn, by client id.
  std::unordered_map<uint64_t, std::vector<BlockedQueue*>> turns_ KIWI_GUARDED_BY(mu_);
  std::vector<BlockedQueue*> woken_queues_ KIWI_GUARDED_BY(mu_);
  uint64_t last_place_ KIWI_GUARDED_BY(mu_) = 0;
  bool any_paused_ KIWI_GUARDED_BY(mu_) = false;
  bool database_changed_ KIWI_GUARDED_BY(mu_) = false;  // Since the last TakeServable.
};

// --- blocking commands ---

// The class is thread-safe, but a batch may be passed in only by the thread that owns it.
class BlockingController {
 public:
  // The collaborators must outlive every call.
  BlockingController(keyspace::Keyspace* keyspace, BlockedClients* blocked, raft::Node* node,
                     const Dispatcher* dispatcher, ReadPath* reads, CommandRecorder* recorder,
                     QueueUsers* queue_users)
      : keyspace_(keyspace),
        blocked_(blocked),
        node_(node),
        dispatcher_(dispatcher),
        reads_(reads),
        recorder_(recorder),
        queue_users_(queue_users) {}

  // Makes a command such as BLPOP wait for its keys, and WAIT for other nodes. Returns nullopt if
  // the command can run now. Step::kBlocked transfers ownership of `batch`.
  std::optional<Step> Await(Batch& batch, Request& request) {
    if (request.command->Is(commands::kBlocking)) return AwaitKeys(batch, request);
    if (request.command->Is(commands::kAwaitsReplicas)) return AwaitReplicas(batch, request);
    return std::nullopt;
  }

  // Handles a pop that the applier has just run, and whose stripes it still holds. `batch` is null
  // unless the client is this node's. Returns true if that client must wait again.
  bool OnPopApplied(const BlockingCall& call, const raft::Waiter& waiter, Batch* batch,
                    std::string_view reply);
  // Ends the request's wait.
  void EndWait(Batch& batch);

 private:
  std::optional<Step> AwaitKeys(Batch& batch, Request& request);
  std::optional<Step> AwaitReplicas(Batch& batch, Request& request);
  Step AnswerEndedWait(Batch& batch, Request& request, WaitEnd end);
  int64_t DeadlineNs(int64_t timeout_ms) const;

  keyspace::Keyspace* const keyspace_;
  BlockedClients* const blocked_;
  raft::Node* const node_;
  const Dispatcher* const dispatcher_;
  ReadPath* const reads_;
  CommandRecorder* const recorder_;
  QueueUsers* const queue_users_;
};

}  // namespace kiwi::request

// Tracks the clients that wait for a key with BLPOP, XREAD BLOCK and similar commands. Only a
// client's own node knows that it waits. Waiting needs no log entry, no thread and no polling.
//
// The batch runner adds a client while it holds the stripes of the client's keys, so that no change
// is missed. After each record, the applier takes the clients that can now be served, in order of
// arrival, and proposes their commands as ordinary writes. If such a command finds nothing after
// all, its client returns to its old position in the queue.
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
#include <thread>
#include <unordered_map>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/hash.h"
#include "base/mutex.h"
#include "commands/core/blocking.h"
#include "keyspace/change.h"
#include "keyspace/slot_states.h"
#include "request/blocking/blocked_wait.h"
#include "runtime/priority.h"

namespace kiwi::request {

class Batch;

// The clients that wait for one key and are served in order. BlockedClients owns the queue.
struct BlockedQueue {
  const commands::Blocking* blocking;  // All clients have the same `type` and `servable`.
  std::string name;                    // The result of Blocking::queue.
  int db;
  std::string key;
  std::map<uint64_t, uint64_t> clients;  // Client ids by position.
  size_t under_way = 0;                  // Woken clients whose commands are in flight.
  size_t servable = 0;                   // How many clients the key's last change can serve.
  uint64_t version = 0;                  // Blocking::version at that change.
  bool look_again = false;               // All clients must check the key again themselves.
  bool woken = false;                    // The next TakeServable will visit the queue.
};

// The class is thread-safe.
class BlockedClients final : public keyspace::ChangeListener {
 public:
  // `resume` returns a batch to the batch runner, and may be called on any thread. `clock` must
  // outlive this object.
  BlockedClients(Clock* clock, std::function<void(Batch&)> resume);
  ~BlockedClients() override;  // Calls Stop().

  // Blocks the batch's next command and takes ownership of `batch`. `db` is the database in which
  // the command found nothing, and the caller still holds its stripes. `db` is null if the applier
  // tried the command.
  void Add(Batch& batch, const keyspace::Db* db = nullptr) KIWI_EXCLUDES(mu_);
  // Resumes the client's batch with `end` as BlockedWait::end(). Does nothing if the client does
  // not wait.
  void End(uint64_t client_id, WaitEnd end) KIWI_EXCLUDES(mu_);
  // Removes the client without resuming its batch, which the caller then owns. Returns false if the
  // client does not wait.
  bool Withdraw(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // Resumes the batches for which `selects` returns true, in order of arrival. `selects` runs under
  // the lock.
  void ResumeIf(FunctionRef<bool(const Batch&)> selects) KIWI_EXCLUDES(mu_);
  // Makes all clients check their keys again if CLIENT PAUSE has kept one from being served.
  void ResumeAfterPause() KIWI_EXCLUDES(mu_);
  // Ends all waits. Later waits end immediately.
  void Stop() KIWI_EXCLUDES(mu_);
  bool empty() const { return count_.load(std::memory_order_relaxed) == 0; }
  // Returns true if a client waits for this key in any database.
  bool WaitsFor(std::string_view key) KIWI_EXCLUDES(mu_);
  struct KeyCounts {
    uint64_t awaited = 0;
    uint64_t needed = 0;  // Keys whose deletion ends a wait.
  };
  // Counts the keys that clients wait for.
  KeyCounts CountKeys() KIWI_EXCLUDES(mu_);

  // --- for the applier, while it holds no stripe ---
  // Returns true if changes since the last TakeServable may serve a client.
  bool woken() const { return woken_.load(std::memory_order_relaxed); }
  // Returns the batches whose commands the caller must propose, in that order, and transfers their
  // ownership. Resumes the batches that only need to check their keys again.
  std::vector<Batch*> TakeServable() KIWI_EXCLUDES(mu_);
  // The result of a command that TakeServable returned.
  enum class Outcome : uint8_t {
    kAnswered,      // The command took an element, perhaps from another key, or replied an error.
    kFoundNothing,  // The client waits again.
    kFailed,        // The key's state is unknown, so the next client checks it itself.
  };
  // Ends the batch's turn, if it has one. Unless the outcome is kFailed, the applier must call
  // TakeServable next.
  void CommandDone(Batch& batch, Outcome outcome) KIWI_EXCLUDES(mu_);

  // Makes the clients whose slots have changed their state check their keys again. The caller holds
  // all stripes.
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
  // Ends the batch's turn and returns the queue that it was taken from, which may now be idle.
  BlockedQueue& EndTurn(Batch& batch) KIWI_REQUIRES(mu_);
  void DropIfIdle(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void Wake(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  Batch* Take(uint64_t client_id) KIWI_REQUIRES(mu_);
  // Returns the batch of the first client, or null. Clients ahead of it whose connections are
  // closing move to `killed`, and the caller must resume them. The queue must be woken or have a
  // command in flight, so that it is not dropped.
  Batch* First(BlockedQueue& queue, std::vector<Batch*>* killed) KIWI_REQUIRES(mu_);
  void Thread();

  Clock* const clock_;
  const std::function<void(Batch&)> resume_;
  // The size of waiters_, for reading without the lock.
  std::atomic<size_t> count_{0};
  std::atomic<bool> woken_{false};

  Mutex mu_;
  CondVar changed_;
  // By database.
  std::map<int, Queues> queues_ KIWI_GUARDED_BY(mu_);
  // By client id.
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

}  // namespace kiwi::request

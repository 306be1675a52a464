// Clients that wait for a key with BLPOP, XREAD BLOCK and similar commands. Only their own node knows that
// they wait. A waiting client needs no log entry, no thread and no polling.
//
// The batch runner adds a client while it holds the stripes of the client's keys, so that no change is missed. After
// each applied record the applier takes the clients that the record's changes can serve, first come, first
// served, and proposes their commands as ordinary writes. If such a command finds nothing after all, the
// applier adds its client again, at its old place.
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
#include "base/mutex.h"
#include "base/string_hash.h"
#include "commands/core/blocking.h"
#include "keyspace/change.h"
#include "request/blocking/blocked_wait.h"
#include "runtime/priority.h"

namespace kiwi::request {

class Batch;

// The clients that wait for one key and are served one after the other. BlockedClients owns it.
struct BlockedQueue {
  const commands::Blocking* blocking;  // of one of them: type and `servable` are the same for all
  std::string name;                    // Blocking::queue
  int db;
  std::string key;
  std::map<uint64_t, uint64_t> clients;  // ids by place
  size_t under_way = 0;                  // commands of clients that were taken
  size_t servable = 0;                   // clients, by the last change of the key
  uint64_t version = 0;                  // Blocking::version at that change
  bool look_again = false;               // all of its clients are to look at the key themselves
  bool woken = false;                    // TakeServable will come to it
};

// Thread-safe.
class BlockedClients final : public keyspace::ChangeListener {
 public:
  // resume(batch): puts it back on the way to the batch runner; on any thread. All outlive this.
  BlockedClients(Clock* clock, std::function<void(Batch&)> resume);
  ~BlockedClients() override;  // Stop()

  // The batch's next command waits from now on; the caller must not touch the batch any more. db: in which it has
  // looked, with the stripes still held; null if it was tried by the applier.
  void Add(Batch& batch, const keyspace::Db* db = nullptr) KIWI_EXCLUDES(mu_);
  // Resumes the client's batch, with the reason in BlockedWait::end(). Without effect if it does not wait.
  void End(uint64_t client_id, WaitEnd end) KIWI_EXCLUDES(mu_);
  // Takes the client's batch out and leaves it to the caller. False: it does not wait.
  bool Withdraw(uint64_t client_id) KIWI_EXCLUDES(mu_);
  // Lets all clients look at their keys again if CLIENT PAUSE has kept one from being served.
  void ResumeAfterPause() KIWI_EXCLUDES(mu_);
  // Ends all waits, and from now on each one at once.
  void Stop() KIWI_EXCLUDES(mu_);
  bool empty() const { return count_.load(std::memory_order_relaxed) == 0; }
  // Returns true if somebody waits for this key in any database.
  bool WaitsFor(std::string_view key) KIWI_EXCLUDES(mu_);

  // --- the applier; no stripe is held ---
  // Changes since the last TakeServable may serve somebody.
  bool woken() const { return woken_.load(std::memory_order_relaxed); }
  // Returns the batches whose commands are to be proposed, in this order. Resumes those that only look
  // whether they find something now.
  std::vector<Batch*> TakeServable() KIWI_EXCLUDES(mu_);
  // The result of a command that TakeServable returned.
  enum class Outcome : uint8_t {
    kAnswered,      // it took something, perhaps of another key, or has told an error
    kFoundNothing,  // the client waits again
    kFailed,        // nothing is known of what is there: the next client looks itself
  };
  // The applier calls TakeServable next, unless the command has failed.
  void CommandDone(Batch& batch, Outcome outcome) KIWI_EXCLUDES(mu_);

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
  // The batch was taken from a queue, which may be idle now.
  BlockedQueue& EndTurn(Batch& batch) KIWI_REQUIRES(mu_);
  void DropIfIdle(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  void Wake(BlockedQueue& queue) KIWI_REQUIRES(mu_);
  Batch* Take(uint64_t client_id) KIWI_REQUIRES(mu_);
  // Returns the client that comes first, or null. Takes those before it whose connection is about to be closed: they
  // must be resumed. The queue must be in use.
  Batch* First(BlockedQueue& queue, std::vector<Batch*>* killed) KIWI_REQUIRES(mu_);
  void Thread();

  Clock* const clock_;
  const std::function<void(Batch&)> resume_;
  // The size of waiters_ can be read here without the lock.
  std::atomic<size_t> count_{0};
  std::atomic<bool> woken_{false};

  Mutex mu_;
  CondVar changed_;
  std::map<int, Queues> queues_ KIWI_GUARDED_BY(mu_);                      // by database
  std::unordered_map<uint64_t, Waiter> waiters_ KIWI_GUARDED_BY(mu_);      // by client
  std::set<std::pair<int64_t, uint64_t>> deadlines_ KIWI_GUARDED_BY(mu_);  // with the client
  std::vector<BlockedQueue*> woken_queues_ KIWI_GUARDED_BY(mu_);
  uint64_t last_place_ KIWI_GUARDED_BY(mu_) = 0;
  bool any_paused_ KIWI_GUARDED_BY(mu_) = false;
  bool stopping_ KIWI_GUARDED_BY(mu_) = false;
  std::thread thread_
      KIWI_GUARDED_BY(mu_);  // ends waits whose time is up; from the first such one on
};

}  // namespace kiwi::request

#include "request/blocking/blocked_clients.h"

#include <algorithm>
#include <chrono>

#include "base/check.h"
#include "base/hash.h"
#include "base/thread.h"
#include "request/batch.h"
#include "request/session/session_state.h"

namespace kiwi::request {

BlockedClients::BlockedClients(Clock* clock, std::function<void(Batch&)> resume)
    : clock_(clock), resume_(std::move(resume)) {}

BlockedClients::~BlockedClients() { Stop(); }

// --- waiting ---

void BlockedClients::Add(Batch& batch, const keyspace::Db* db) {
  const Request& request = batch.requests[batch.pass.next];
  const commands::Args args = batch.ArgsOf(request);
  const commands::Blocking& blocking = *request.command->spec->blocking;
  std::vector<int> positions;
  KIWI_CHECK(commands::CommandTable::KeyPositions(*request.command, args, &positions),
             "a command waits for keys that it does not name");
  if (blocking.first_key_only) positions.resize(1);
  const std::string name = blocking.queue == nullptr ? std::string() : blocking.queue(args);
  const uint64_t id = batch.session().id();
  WaitEnd end = WaitEnd::kNone;
  {
    MutexLock lock(mu_);
    // A thread that ends a wait sets one of these flags before it looks for the client here, so the
    // signal cannot be missed.
    if (stopping_) end = WaitEnd::kShutdown;
    const SessionState& session = batch.session();
    if (session.closed() || session.input_ended() || session.killed()) end = WaitEnd::kClosed;
    if (session.unblocked()) end = WaitEnd::kUnblocked;
    if (batch.wait.deadline_ns != 0 && !thread_.joinable() &&
        !StartThread("kiwi-blocked", &thread_, [this] { Thread(); }).ok()) {
      end = WaitEnd::kTimeout;
    }
    if (batch.wait.queue_ != nullptr) {
      DropIfIdle(EndTurn(batch));  // It found nothing, so the next client would not either.
    }
    if (end == WaitEnd::kNone) {
      if (batch.wait.place_ == 0) batch.wait.place_ = ++last_place_;
      Waiter& waiter = waiters_[id];
      waiter.batch = &batch;
      for (const int i : positions) {
        BlockedQueue& queue = QueueOf(request.db, args[static_cast<size_t>(i)], blocking, name);
        if (queue.clients.emplace(batch.wait.place_, id).second) waiter.queues.push_back(&queue);
        if (blocking.version == nullptr || db == nullptr) continue;
        // All clients of the queue have seen the current version.
        const keyspace::Object* const object = db->FindNoTouch(queue.key);
        if (object != nullptr && object->type() == blocking.type) {
          queue.version = blocking.version(*object);
        }
      }
      if (batch.wait.deadline_ns != 0) {
        const auto added = deadlines_.emplace(batch.wait.deadline_ns, id).first;
        if (added == deadlines_.begin()) changed_.NotifyAll();
      }
      any_paused_ |= batch.wait.paused;
      ++count_;
      return;
    }
  }
  batch.wait.end_ = end;
  resume_(batch);
}

BlockedQueue& BlockedClients::QueueOf(int db, std::string_view key,
                                      const commands::Blocking& blocking, const std::string& name) {
  std::list<BlockedQueue>& of_key = queues_[db].try_emplace(std::string(key)).first->second;
  for (BlockedQueue& queue : of_key) {
    const bool named = queue.blocking->queue != nullptr;  // The name itself may be empty.
    if (queue.blocking->type == blocking.type && queue.name == name &&
        named == (blocking.queue != nullptr)) {
      return queue;
    }
  }
  return of_key.emplace_back(
      BlockedQueue{.blocking = &blocking, .name = name, .db = db, .key = std::string(key)});
}

BlockedQueue& BlockedClients::EndTurn(Batch& batch) {
  BlockedQueue& queue = *std::exchange(batch.wait.queue_, nullptr);
  --queue.under_way;
  return queue;
}

void BlockedClients::DropIfIdle(BlockedQueue& queue) {
  if (!queue.clients.empty() || queue.under_way != 0 || queue.woken) return;
  Queues& queues = queues_[queue.db];
  const auto of_key = queues.find(queue.key);
  of_key->second.remove_if([&](const BlockedQueue& other) { return &other == &queue; });
  if (of_key->second.empty()) queues.erase(of_key);
}

// Removes the client from all queues and returns its batch, or null if it does not wait.
Batch* BlockedClients::Take(uint64_t client_id) {
  const auto found = waiters_.find(client_id);
  if (found == waiters_.end()) return nullptr;
  Batch* const batch = found->second.batch;
  const std::vector<BlockedQueue*> queues = std::move(found->second.queues);
  waiters_.erase(found);
  deadlines_.erase({batch->wait.deadline_ns, client_id});
  for (BlockedQueue* const queue : queues) {
    queue->clients.erase(batch->wait.place_);
    DropIfIdle(*queue);
  }
  --count_;
  return batch;
}

void BlockedClients::End(uint64_t client_id, WaitEnd end) {
  Batch* batch = nullptr;
  {
    MutexLock lock(mu_);
    batch = Take(client_id);
  }
  if (batch == nullptr) return;
  batch->wait.end_ = end;
  resume_(*batch);
}

bool BlockedClients::Withdraw(uint64_t client_id) {
  MutexLock lock(mu_);
  return Take(client_id) != nullptr;
}

Batch* BlockedClients::First(BlockedQueue& queue, std::vector<Batch*>* killed) {
  while (!queue.clients.empty()) {
    const uint64_t id = queue.clients.begin()->second;
    Batch* const batch = waiters_.at(id).batch;
    if (!batch->session().killed()) return batch;
    batch->wait.end_ = WaitEnd::kClosed;
    killed->push_back(Take(id));
  }
  return nullptr;
}

bool BlockedClients::WaitsFor(std::string_view key) {
  MutexLock lock(mu_);
  return std::any_of(queues_.begin(), queues_.end(),
                     [key](const auto& of_db) { return of_db.second.contains(key); });
}

BlockedClients::KeyCounts BlockedClients::CountKeys() {
  const auto awaits = [](const BlockedQueue& queue) { return !queue.clients.empty(); };
  const auto needs = [&](const BlockedQueue& queue) {
    return awaits(queue) && queue.blocking->needs_key;
  };
  KeyCounts counts;
  MutexLock lock(mu_);
  for (const auto& [db, of_db] : queues_) {
    for (const auto& [key, queues] : of_db) {
      counts.awaited += std::ranges::any_of(queues, awaits) ? 1 : 0;
      counts.needed += std::ranges::any_of(queues, needs) ? 1 : 0;
    }
  }
  return counts;
}

void BlockedClients::ResumeIf(FunctionRef<bool(const Batch&)> selects) {
  std::map<uint64_t, uint64_t> ids_by_place;
  {
    MutexLock lock(mu_);
    for (const auto& [id, waiter] : waiters_) {
      if (selects(*waiter.batch)) ids_by_place[waiter.batch->wait.place_] = id;
    }
  }
  for (const auto& [place, id] : ids_by_place) End(id, WaitEnd::kNone);
}

void BlockedClients::ResumeAfterPause() {
  if (MutexLock lock(mu_); !std::exchange(any_paused_, false)) return;
  ResumeIf([](const Batch&) { return true; });
}

void BlockedClients::Stop() {
  std::vector<uint64_t> left;
  std::thread thread;
  {
    MutexLock lock(mu_);
    stopping_ = true;
    for (const auto& [id, waiter] : waiters_) left.push_back(id);
    thread.swap(thread_);
    changed_.NotifyAll();
  }
  for (const uint64_t id : left) End(id, WaitEnd::kShutdown);
  if (thread.joinable()) thread.join();
}

// Ends each wait when its deadline arrives.
void BlockedClients::Thread() {
  for (;;) {
    Batch* batch = nullptr;
    {
      MutexLock lock(mu_);
      while (!stopping_ && batch == nullptr) {
        if (deadlines_.empty()) {
          changed_.Wait(mu_);
          continue;
        }
        const int64_t left_ns = deadlines_.begin()->first - clock_->MonotonicNs();
        if (left_ns <= 0) {
          batch = Take(deadlines_.begin()->second);
        } else {
          changed_.WaitFor(mu_, std::chrono::nanoseconds(left_ns));
        }
      }
      if (batch == nullptr) return;
    }
    batch->wait.end_ = WaitEnd::kTimeout;
    resume_(*batch);
  }
}

// --- changes ---

void BlockedClients::Wake(BlockedQueue& queue) {
  if (queue.woken) return;
  queue.woken = true;
  woken_queues_.push_back(&queue);
  woken_.store(true, std::memory_order_relaxed);
}

// The stripe locks order this call with the Add of any client that has checked the key.
void BlockedClients::OnKeyChanged(const keyspace::KeyChange& change) {
  if (count_.load(std::memory_order_relaxed) == 0) return;
  MutexLock lock(mu_);
  const auto of_db = queues_.find(change.db);
  if (of_db == queues_.end()) return;
  const auto of_key = of_db->second.find(change.key);
  if (of_key == of_db->second.end()) return;
  for (BlockedQueue& queue : of_key->second) {
    const commands::Blocking& blocking = *queue.blocking;
    const bool fits = change.object != nullptr && change.object->type() == blocking.type;
    queue.servable = fits ? blocking.servable(*change.object, queue.name) : 0;
    // Clients that depend on the key or on one of its consumer groups must learn that it is gone.
    const bool gone = blocking.needs_key && (!fits || queue.servable == commands::Blocking::kGone);
    queue.look_again = queue.look_again || gone;
    const uint64_t version =
        fits && blocking.version != nullptr ? blocking.version(*change.object) : 0;
    const bool anything_new =
        blocking.version == nullptr || std::exchange(queue.version, version) != version;
    if ((queue.servable > 0 && anything_new) || queue.look_again) Wake(queue);
  }
}

void BlockedClients::OnDatabaseChanged(int db) {
  if (count_.load(std::memory_order_relaxed) == 0) return;
  MutexLock lock(mu_);
  const auto of_db = queues_.find(db);
  if (of_db == queues_.end()) return;
  for (auto& [key, queues] : of_db->second) {
    for (BlockedQueue& queue : queues) {
      queue.look_again = true;
      Wake(queue);
    }
  }
}

void BlockedClients::OnSlotsChanged(const keyspace::SlotStates::Table& before,
                                    const keyspace::SlotStates& now) {
  MutexLock lock(mu_);
  for (auto& [db, of_db] : queues_) {
    for (auto& [key, queues] : of_db) {
      if (const uint16_t slot = KeySlot(key); now.of(slot) == before[slot]) continue;
      for (BlockedQueue& queue : queues) {
        queue.look_again = true;
        Wake(queue);
      }
    }
  }
}

std::vector<Batch*> BlockedClients::TakeServable() {
  std::vector<Batch*> served;
  std::vector<Batch*> looking;
  {
    MutexLock lock(mu_);
    woken_.store(false, std::memory_order_relaxed);
    for (BlockedQueue* const queue : std::exchange(woken_queues_, {})) {
      const bool all = std::exchange(queue->look_again, false);
      while (all || queue->servable > queue->under_way) {
        Batch* const batch = First(*queue, &looking);  // `woken` keeps the queue alive.
        if (batch == nullptr) break;
        Take(batch->session().id());
        const bool proposes =
            !all && batch->requests[batch->pass.next].command->Is(commands::kWrite);
        (proposes ? served : looking).push_back(batch);
        if (!proposes) continue;
        batch->wait.queue_ = queue;
        ++queue->under_way;
      }
      queue->woken = false;
      DropIfIdle(*queue);
    }
  }
  for (Batch* const batch : looking) resume_(*batch);
  return served;
}

void BlockedClients::CommandDone(Batch& batch, Outcome outcome) {
  if (batch.wait.queue_ == nullptr) return;
  std::vector<Batch*> resumed;
  {
    MutexLock lock(mu_);
    BlockedQueue& queue = EndTurn(batch);
    const bool waits = !queue.clients.empty();
    if (waits && outcome == Outcome::kAnswered && queue.servable > queue.under_way) Wake(queue);
    if (waits && outcome == Outcome::kFailed) {
      // The next client gets the turn, and passes it on if it cannot use it.
      ++queue.under_way;
      if (Batch* const next = First(queue, &resumed); next != nullptr) {
        resumed.push_back(Take(next->session().id()));
        next->wait.queue_ = &queue;
      } else {
        --queue.under_way;
      }
    }
    DropIfIdle(queue);
  }
  for (Batch* const each : resumed) resume_(*each);
}

}  // namespace kiwi::request

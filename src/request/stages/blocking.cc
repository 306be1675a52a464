#include "request/stages/blocking.h"

#include <algorithm>
#include <optional>
#include <ranges>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"
#include "commands/core/cluster_mode.h"
#include "engine/thread_state.h"
#include "keyspace/slot_states.h"
#include "request/batch/batch.h"
#include "request/batch/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using resp::ReplyWriter;

// --- waiting for keys ---

namespace {

// Turns are dropped once their elements have lain untaken for this long.
constexpr int64_t kYieldNs = 100 * kNsPerMs;
// Limits for the turns of clients that have gone, which other nodes cannot tell.
constexpr size_t kTurnsMax = 4096;
constexpr size_t kTurnBytesMax = 4096;
constexpr uint64_t kTurnMsMax = 60'000;
// Stands for all elements. Sums of it do not overflow.
constexpr size_t kDemandMax = size_t{1} << 32;

// Returns the keys for which the call waits.
std::vector<std::string_view> AwaitedKeys(const Command& command, Args args) {
  std::vector<int> positions;
  commands::CommandTable::KeyPositions(command, args, &positions);
  if (command.spec->blocking->first_key_only && !positions.empty()) positions.resize(1);
  std::vector<std::string_view> keys;
  keys.reserve(positions.size());
  for (const int i : positions) keys.push_back(args[static_cast<size_t>(i)]);
  return keys;
}

std::string QueueName(const commands::Blocking& blocking, Args args) {
  return blocking.queue == nullptr ? std::string() : blocking.queue(args);
}

// Returns 0 for a call that only reads.
size_t DemandOf(const Command& command, Args args) {
  if (!command.Is(commands::kWrite)) return 0;
  const auto demand = command.spec->blocking->demand;
  const size_t count = demand == nullptr ? 1 : demand(args);
  return count == 0 ? kDemandMax : std::min(count, kDemandMax);
}

size_t ServableOf(const commands::Blocking& blocking, const keyspace::Object* object,
                  std::string_view name) {
  return object != nullptr && object->type() == blocking.type ? blocking.servable(*object, name)
                                                              : 0;
}

}  // namespace

BlockedClients::BlockedClients(keyspace::Keyspace* keyspace, runtime::Runtime* runtime,
                               Dispatcher* dispatcher)
    : keyspace_(keyspace), runtime_(*runtime), dispatcher_(dispatcher) {
  runtime_.OnStop(runtime::Phase::kBeforeDrain, [this] { EndAll(); });
}

// --- waiting ---

void BlockedClients::Add(Batch& batch, const keyspace::Db* db) {
  const Request& request = batch.requests[batch.pass.next];
  const commands::Args args = batch.ArgsOf(request);
  const commands::Blocking& blocking = *request.command->spec->blocking;
  const std::vector<std::string_view> keys = AwaitedKeys(*request.command, args);
  KIWI_CHECK(!keys.empty(), "a command waits for keys that it does not name");
  const std::string name = QueueName(blocking, args);
  const uint64_t id = batch.session().id();
  WaitEnd end = WaitEnd::kNone;
  {
    MutexLock lock(mu_);
    // Under the lock, so that a client that has seen this one blocked is queued behind it.
    batch.session().SetBlocked(true);
    // Check whether another thread has already ended the wait. That thread sets one of these flags
    // before it looks in waiters_, so either it finds the client there or we see the flag here.
    if (*runtime_.stopping()) end = WaitEnd::kShutdown;
    const SessionState& session = batch.session();
    if (session.closed() || session.input_ended() || session.record->killed())
      end = WaitEnd::kClosed;
    if (session.record->unblocked()) end = WaitEnd::kUnblocked;
    // The next client could not use the key now either, so do not wake it.
    if (batch.wait.queue_ != nullptr) DropIfIdle(Land(batch));
    if (std::exchange(batch.wait.withdrawn_, false)) Take(id);
    if (end == WaitEnd::kNone) {
      if (batch.wait.place_ == 0) batch.wait.place_ = ++last_place_;
      Waiter& waiter = waiters_[id];
      waiter.batch = &batch;
      waiter.place = batch.wait.place_;
      waiter.demand = DemandOf(*request.command, args);
      for (const std::string_view key : keys) {
        BlockedQueue& queue = QueueOf(request.db, key, blocking, name);
        if (queue.clients.emplace(waiter.place, id).second) waiter.queues.push_back(&queue);
        if (db == nullptr) continue;
        const keyspace::Object* const object = db->FindNoTouch(key);
        queue.servable = ServableOf(blocking, object, name);
        if (queue.servable != 0 && waiter.demand != 0 && !batch.wait.paused) NoteYielding(queue);
        // Remember the key's current version, so that only a later change to the key wakes the
        // queue.
        if (blocking.version != nullptr && queue.servable != 0)
          queue.version = blocking.version(*object);
      }
      if (batch.wait.alarm_ns != 0)
        waiter.alarm = runtime_.At(batch.wait.alarm_ns, [this, id] { OnAlarm(id); });
      any_paused_ |= batch.wait.paused;
      ++count_;
      return;
    }
  }
  batch.wait.end_ = end;
  dispatcher_->Resume(batch);
}

bool BlockedClients::MustYield(Batch& batch, const BlockingCall& call) {
  const commands::Blocking& blocking = *call.command.spec->blocking;
  MutexLock lock(mu_);
  const auto of_db = queues_.find(call.db.index());
  if (of_db == queues_.end() || of_db->second.empty() || !call.command.Is(commands::kWrite) ||
      batch.wait.queue_ != nullptr || !batch.WantsRetry() ||
      (blocking.demand != nullptr && blocking.demand(call.args) == 0)) {
    return false;
  }
  const std::string name = QueueName(blocking, call.args);
  bool any = false;
  for (const std::string_view key : AwaitedKeys(call.command, call.args)) {
    // A call that is going to fail does not wait.
    const keyspace::Object* const object = call.db.FindNoTouch(key);
    if (object == nullptr ? blocking.needs_key : object->type() != blocking.type) return false;
    const size_t servable = ServableOf(blocking, object, name);
    if (servable == 0) continue;
    const BlockedQueue* const queue = FindQueue(call.db.index(), key, blocking, name);
    if (queue == nullptr || servable > DueBefore(*queue, batch, call.db.access().now_ms))
      return false;
    any = true;
  }
  return any;
}

size_t BlockedClients::DueBefore(const BlockedQueue& queue, const Batch& batch, int64_t now_ms) {
  size_t due = queue.in_flight;
  for (const BlockedQueue::Turn& turn : queue.turns) {
    if (turn.client_id == batch.session().id()) return due;
    if (turn.end_ms > now_ms) due += turn.demand;
  }
  // Only the first matters: while it waits, others are due whatever the key has.
  const bool behind = !queue.clients.empty() &&
                      (!batch.wait.waited() || queue.clients.begin()->first < batch.wait.place_);
  // Withdrawn clients return on different threads, so only one at a time may propose its own pop.
  if (batch.wait.withdrawn_ ? behind || queue.in_flight != 0 : behind && AwaitsWithdrawn(queue))
    return kDemandMax;
  return behind ? due + waiters_.at(queue.clients.begin()->second).demand : due;
}

bool BlockedClients::AwaitsWithdrawn(const BlockedQueue& queue) {
  if (queue.clients.empty()) return false;
  const Waiter& first = waiters_.at(queue.clients.begin()->second);
  return first.batch == nullptr && first.demand != 0;
}

BlockedQueue* BlockedClients::FindQueue(int db, std::string_view key,
                                        const commands::Blocking& blocking,
                                        const std::string& name) {
  const auto of_db = queues_.find(db);
  if (of_db == queues_.end()) return nullptr;
  const auto of_key = of_db->second.find(key);
  if (of_key == of_db->second.end()) return nullptr;
  const auto found = of_key->second.find({blocking.type, name});
  return found == of_key->second.end() ? nullptr : &found->second;
}

BlockedQueue& BlockedClients::QueueOf(int db, std::string_view key,
                                      const commands::Blocking& blocking, const std::string& name) {
  if (BlockedQueue* const queue = FindQueue(db, key, blocking, name)) return *queue;
  return queues_[db][std::string(key)][{blocking.type, name}] = {
             .blocking = &blocking, .name = name, .db = db, .key = std::string(key)};
}

BlockedQueue& BlockedClients::Land(Batch& batch) {
  BlockedQueue& queue = *std::exchange(batch.wait.queue_, nullptr);
  queue.in_flight -= batch.wait.demand_;
  return queue;
}

void BlockedClients::DropIfIdle(BlockedQueue& queue) {
  if (!queue.clients.empty() || !queue.turns.empty() || queue.in_flight != 0 || queue.woken) return;
  Queues& queues = queues_[queue.db];
  const auto of_key = queues.find(queue.key);
  of_key->second.erase({queue.blocking->type, queue.name});
  if (of_key->second.empty()) queues.erase(of_key);
}

// Removes the client from all queues and returns its batch, or null if that is not here.
Batch* BlockedClients::Take(uint64_t client_id) {
  const auto found = waiters_.extract(client_id);
  if (found.empty()) return nullptr;
  const Waiter& waiter = found.mapped();
  if (waiter.alarm.at_ns != 0) runtime_.Cancel(waiter.alarm);
  for (BlockedQueue* const queue : waiter.queues) {
    queue->clients.erase(waiter.place);
    DropIfIdle(*queue);
  }
  --count_;
  return waiter.batch;
}

void BlockedClients::End(uint64_t client_id, WaitEnd end) {
  Batch* batch = nullptr;
  {
    MutexLock lock(mu_);
    batch = Take(client_id);
  }
  if (batch == nullptr) return;
  batch->wait.end_ = end;
  dispatcher_->Resume(*batch);
}

bool BlockedClients::Withdraw(uint64_t client_id) {
  MutexLock lock(mu_);
  const auto found = waiters_.find(client_id);
  if (found == waiters_.end() || found->second.batch == nullptr) return false;
  std::exchange(found->second.batch, nullptr)->wait.withdrawn_ = true;
  return true;
}

std::vector<uint64_t> BlockedClients::FirstClients(const BlockedQueue& queue, size_t count) {
  std::vector<uint64_t> ids;
  for (const auto& [place, id] : queue.clients) {
    if (ids.size() == count) break;
    if (waiters_.at(id).batch != nullptr) ids.push_back(id);
  }
  return ids;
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
      counts.awaited += std::ranges::any_of(std::views::values(queues), awaits) ? 1 : 0;
      counts.needed += std::ranges::any_of(std::views::values(queues), needs) ? 1 : 0;
    }
  }
  return counts;
}

void BlockedClients::ResumeIf(FunctionRef<bool(const Batch&)> selects) {
  std::map<uint64_t, uint64_t> ids_by_place;
  {
    MutexLock lock(mu_);
    for (const auto& [id, waiter] : waiters_) {
      if (waiter.batch != nullptr && selects(*waiter.batch)) ids_by_place[waiter.place] = id;
    }
  }
  for (const auto& [place, id] : ids_by_place) End(id, WaitEnd::kNone);
}

void BlockedClients::ResumeAfterPause() {
  if (MutexLock lock(mu_); !std::exchange(any_paused_, false)) return;
  ResumeIf([](const Batch&) { return true; });
}

void BlockedClients::EndAll() {
  std::vector<uint64_t> left;
  {
    MutexLock lock(mu_);
    for (const auto& [id, waiter] : waiters_) left.push_back(id);
  }
  for (const uint64_t id : left) End(id, WaitEnd::kShutdown);
}

void BlockedClients::OnAlarm(uint64_t client_id) {
  Batch* batch = nullptr;
  {
    MutexLock lock(mu_);
    // The client may have been served since the alarm went off, and may wait again.
    const auto found = waiters_.find(client_id);
    const int64_t alarm_ns = found != waiters_.end() ? found->second.alarm.at_ns : 0;
    if (alarm_ns == 0 || alarm_ns > runtime_.NowNs()) return;
    batch = Take(client_id);
  }
  if (batch == nullptr) return;
  if (batch->wait.alarm_ns == batch->wait.deadline_ns) batch->wait.end_ = WaitEnd::kTimeout;
  dispatcher_->Resume(*batch);
}

// --- waking ---

void BlockedClients::Wake(BlockedQueue& queue) {
  if (queue.woken) return;
  queue.woken = true;
  woken_queues_.push_back(&queue);
  woken_.store(true, std::memory_order_relaxed);
}

void BlockedClients::OnNewValue(BlockedQueue& queue, const keyspace::Object* object) {
  const commands::Blocking& blocking = *queue.blocking;
  const bool fits = object != nullptr && object->type() == blocking.type;
  queue.servable = ServableOf(blocking, object, queue.name);
  if (queue.servable == 0) queue.yielding_since_ns = 0;
  // If the command needs the key or one of its consumer groups to exist, and it is gone, wake the
  // clients so that they find out.
  const bool gone = blocking.needs_key && (!fits || queue.servable == commands::Blocking::kGone);
  queue.recheck = queue.recheck || gone;
  const uint64_t version = fits && blocking.version != nullptr ? blocking.version(*object) : 0;
  const bool anything_new =
      blocking.version == nullptr || std::exchange(queue.version, version) != version;
  if ((queue.servable > 0 && anything_new) || queue.recheck) Wake(queue);
}

// Wakes the queues of the changed key. Both this method and Add run under the key's stripe lock, so
// a client cannot miss a change between finding the key empty and joining the queue.
void BlockedClients::OnKeyChanged(const keyspace::KeyChange& change) {
  if (count_.load(std::memory_order_relaxed) == 0) return;
  MutexLock lock(mu_);
  const auto of_db = queues_.find(change.db);
  if (of_db == queues_.end()) return;
  const auto of_key = of_db->second.find(change.key);
  if (of_key == of_db->second.end()) return;
  KeyQueues& queues = of_key->second;
  if (change.cause == nullptr || !change.cause->group || change.created) {
    for (auto& [id, queue] : queues) OnNewValue(queue, change.object);
    return;
  }
  // One entry makes every group of a stream read, so visiting all groups each time is quadratic.
  const std::string prefix = commands::GroupQueuePrefix(*change.cause->group);
  for (auto at = queues.lower_bound({keyspace::Type::kStream, prefix});
       at != queues.end() && at->second.name.starts_with(prefix); ++at) {
    OnNewValue(at->second, change.object);
  }
}

void BlockedClients::OnDatabaseChanged(int db) {
  MutexLock lock(mu_);
  DropAllTurns();  // A snapshot may have skipped the pops that ended them.
  const auto of_db = queues_.find(db);
  if (of_db == queues_.end()) return;
  // All stripes are held. An expired key counts as live here, and its client then waits again.
  const keyspace::Db contents(*keyspace_, db, {});
  for (auto& [key, queues] : of_db->second) {
    for (auto& [id, queue] : queues) {
      OnNewValue(queue, contents.FindNoTouch(key));
      // The stream may have been replaced, so its readers must check their ids again. They do so in
      // any order, so a consumer group that has entries is served instead.
      if (queue.blocking->type == keyspace::Type::kStream &&
          (queue.blocking->queue == nullptr || queue.servable == 0)) {
        queue.recheck = true;
        Wake(queue);
      }
      database_changed_ |= queue.woken;
    }
  }
}

void BlockedClients::OnSlotsChanged(const keyspace::SlotStates::Table& before,
                                    const keyspace::SlotStates& now) {
  MutexLock lock(mu_);
  for (auto& [db, of_db] : queues_) {
    for (auto& [key, queues] : of_db) {
      if (const uint16_t slot = KeySlot(key); now.of(slot) == before[slot]) continue;
      for (auto& [id, queue] : queues) {
        queue.recheck = true;
        Wake(queue);
      }
    }
  }
}

std::vector<Batch*> BlockedClients::TakeServable(int64_t now_ms) {
  std::vector<Batch*> served;
  std::vector<Batch*> looking;
  {
    MutexLock lock(mu_);
    // `woken` keeps a queue from being freed during its visit. A visit may wake other queues.
    for (size_t i = 0; i < woken_queues_.size(); ++i) {
      BlockedQueue& queue = *woken_queues_[i];
      if (std::exchange(queue.recheck, false)) {
        for (const uint64_t id : FirstClients(queue, SIZE_MAX)) looking.push_back(Take(id));
      } else {
        ServeInOrder(queue, now_ms, &served, &looking);
      }
      queue.woken = false;
      DropIfIdle(queue);
    }
    // All keys have changed at once, and a client may pop another key than the one that woke it.
    if (std::exchange(database_changed_, false))
      std::ranges::sort(served, {}, [](const Batch* batch) { return batch->wait.place_; });
    woken_queues_.clear();
    woken_.store(false, std::memory_order_relaxed);
  }
  for (Batch* const batch : looking) dispatcher_->Resume(*batch);
  return served;
}

void BlockedClients::ServeInOrder(BlockedQueue& queue, int64_t now_ms, std::vector<Batch*>* served,
                                  std::vector<Batch*>* looking) {
  size_t reserved = 0;
  const auto any_left = [&] { return queue.servable > queue.in_flight + reserved; };
  const auto offer = [&](uint64_t id, size_t demand) KIWI_REQUIRES(mu_) {
    const auto found = waiters_.find(id);
    Batch* const batch =
        found != waiters_.end() && std::ranges::count(found->second.queues, &queue) != 0
            ? found->second.batch
            : nullptr;
    if (batch == nullptr) {
      reserved += demand;
    } else if (batch->session().record->killed()) {
      batch->wait.end_ = WaitEnd::kClosed;
      looking->push_back(Take(id));
    } else {
      demand == 0 ? looking->push_back(Take(id)) : served->push_back(Serve(queue, id));
    }
  };
  if (queue.clients.empty()) return;
  for (const BlockedQueue::Turn& turn : std::vector(queue.turns)) {
    if (turn.end_ms <= now_ms) {
      for (BlockedQueue* const other : EndTurns(turn.client_id)) DropIfIdle(*other);
    } else if (any_left()) {
      offer(turn.client_id, turn.demand);
    }
  }
  for (auto next = queue.clients.begin(); next != queue.clients.end() && any_left();) {
    if (AwaitsWithdrawn(queue)) return NoteYielding(queue);  // Its pop wakes the queue again.
    const uint64_t id = next++->second;
    offer(id, waiters_.at(id).demand);
  }
  if (reserved != 0 && !queue.clients.empty()) NoteYielding(queue);
}

Batch* BlockedClients::Serve(BlockedQueue& queue, uint64_t client_id) {
  const size_t demand = std::max<size_t>(1, waiters_.at(client_id).demand);
  queue.in_flight += demand;
  Batch* const batch = Take(client_id);
  batch->wait.queue_ = &queue;
  batch->wait.demand_ = demand;
  // Its demand now counts as in flight. The other nodes end its turns when they apply its pop.
  for (BlockedQueue* const other : EndTurns(client_id)) Wake(*other);
  return batch;
}

void BlockedClients::OnPop(const BlockingCall& call, const raft::Waiter& waiter, Batch* batch,
                           bool found_nothing) {
  MutexLock lock(mu_);
  if (queues_.empty() && !found_nothing) return;
  if (batch != nullptr && batch->wait.queue_ != nullptr) Wake(Land(*batch));
  if (batch != nullptr && std::exchange(batch->wait.withdrawn_, false)) Take(waiter.id);
  for (BlockedQueue* const queue : EndTurns(waiter.id)) Wake(*queue);
  if (turns_.size() >= kTurnsMax) DropAllTurns();

  const commands::Blocking& blocking = *call.command.spec->blocking;
  const std::string name = QueueName(blocking, call.args);
  const uint64_t turn_ms =
      waiter.timeout_ms == 0 ? kTurnMsMax : std::min(waiter.timeout_ms, kTurnMsMax);
  const std::vector<std::string_view> keys = AwaitedKeys(call.command, call.args);
  // A turn costs memory for each of its keys, on every node.
  size_t turn_bytes = 0;
  for (const std::string_view key : keys)
    turn_bytes += sizeof(BlockedQueue) + key.size() + name.size();
  const bool gets_turn = found_nothing && waiter.id != 0 && turn_bytes <= kTurnBytesMax;
  for (const std::string_view key : keys) {
    BlockedQueue* const queue = gets_turn ? &QueueOf(call.db.index(), key, blocking, name)
                                          : FindQueue(call.db.index(), key, blocking, name);
    if (queue == nullptr) continue;
    queue->servable = ServableOf(blocking, call.db.FindNoTouch(key), name);
    if (!found_nothing) queue->yielding_since_ns = 0;
    if (!found_nothing && queue->servable != 0) Wake(*queue);
    if (!gets_turn || (!queue->turns.empty() && queue->turns.back().client_id == waiter.id))
      continue;
    queue->turns.push_back({.client_id = waiter.id,
                            .demand = DemandOf(call.command, call.args),
                            .end_ms = call.db.access().now_ms + static_cast<int64_t>(turn_ms)});
    turns_[waiter.id].push_back(queue);
  }
}

void BlockedClients::Leave(Batch& batch) {
  if (!batch.wait.waited()) return;
  std::vector<Batch*> resumed;
  {
    MutexLock lock(mu_);
    const uint64_t id = batch.session().id();
    if (std::exchange(batch.wait.withdrawn_, false)) Take(id);
    for (BlockedQueue* const queue : EndTurns(id)) DropIfIdle(*queue);
    if (batch.wait.queue_ == nullptr) return;
    // Wake the next client. If that one cannot use the key either, it wakes its own successor.
    BlockedQueue& queue = Land(batch);
    for (const uint64_t next : FirstClients(queue, 1)) resumed.push_back(Serve(queue, next));
    DropIfIdle(queue);
  }
  for (Batch* const each : resumed) dispatcher_->Resume(*each);
}

// --- turns ---

std::vector<BlockedQueue*> BlockedClients::EndTurns(uint64_t client_id) {
  const auto found = turns_.extract(client_id);
  if (found.empty()) return {};
  for (BlockedQueue* const queue : found.mapped())
    std::erase_if(queue->turns,
                  [client_id](const auto& turn) { return turn.client_id == client_id; });
  return std::move(found.mapped());
}

void BlockedClients::DropTurns(BlockedQueue& queue) {
  while (!queue.turns.empty()) {
    for (BlockedQueue* const other : EndTurns(queue.turns.back().client_id)) {
      if (other != &queue) DropIfIdle(*other);
    }
  }
}

void BlockedClients::DropAllTurns() {
  while (!turns_.empty()) {
    for (BlockedQueue* const queue : EndTurns(turns_.begin()->first)) DropIfIdle(*queue);
  }
}

void BlockedClients::NoteYielding(BlockedQueue& queue) {
  if (queue.yielding_since_ns == 0) queue.yielding_since_ns = runtime_.NowNs();
  if (std::exchange(queue.has_timer, true)) return;
  // The queue may be freed before the timer fires.
  runtime_.At(queue.yielding_since_ns + kYieldNs,
              [this, like = BlockedQueue{queue.blocking, queue.name, queue.db, queue.key}] {
                OnYieldTimer(like);
              });
}

void BlockedClients::OnYieldTimer(const BlockedQueue& like) {
  std::vector<Batch*> resumed;
  {
    MutexLock lock(mu_);
    BlockedQueue* const queue = FindQueue(like.db, like.key, *like.blocking, like.name);
    if (queue == nullptr || !std::exchange(queue->has_timer, false) ||
        queue->yielding_since_ns == 0)
      return;
    if (runtime_.NowNs() < queue->yielding_since_ns + kYieldNs) return NoteYielding(*queue);
    queue->yielding_since_ns = 0;
    // This node's own clients are only slow, and must not be overtaken.
    if (queue->woken || queue->in_flight != 0 || AwaitsWithdrawn(*queue))
      return NoteYielding(*queue);
    DropTurns(*queue);
    const size_t free = queue->servable - std::min(queue->servable, queue->in_flight);
    const std::vector<uint64_t> ids = FirstClients(*queue, free);
    if (ids.empty()) DropIfIdle(*queue);
    for (const uint64_t id : ids) resumed.push_back(Serve(*queue, id));
  }
  for (Batch* const batch : resumed) dispatcher_->Resume(*batch);
}

// --- blocking commands ---

namespace {

constexpr std::string_view kUnblockedError = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

keyspace::SlotState StateOfSlot(const keyspace::SlotStates& slots, const Command& command,
                                Args args) {
  int slot = commands::kNoSlot;
  if (slots.sharded()) commands::MergeSlots(command, args, &slot);
  return slot == commands::kNoSlot ? keyspace::SlotState::kServed
                                   : slots.of(static_cast<uint16_t>(slot));
}

// Returns true if the blocking command can be answered now. Once the client has `waited`, only a
// key of the expected type ends the wait. As in Valkey, the command then fails if a key earlier in
// its argument list has a different type.
bool HasResult(const BlockingCall& call, bool waited) {
  const commands::Blocking& blocking = *call.command.spec->blocking;
  if (!waited || blocking.type == keyspace::Type::kStream)
    return blocking.ready(call.args, call.db);
  return std::ranges::any_of(AwaitedKeys(call.command, call.args), [&](std::string_view key) {
    const keyspace::Object* const object = call.db.FindNoTouch(key);
    return object != nullptr && object->type() == blocking.type;
  });
}

bool HasElements(const BlockingCall& call) {
  const commands::Blocking& blocking = *call.command.spec->blocking;
  const std::string name = QueueName(blocking, call.args);
  return std::ranges::any_of(AwaitedKeys(call.command, call.args), [&](std::string_view key) {
    return ServableOf(blocking, call.db.FindNoTouch(key), name) != 0;
  });
}

// Returns why the wait has ended, or kNone. Also checks directly for a disconnect or a timeout.
// That is needed because BlockedClients stops watching a client once it wakes it, and the client's
// pop may then be lost in a leader change.
WaitEnd EndOfWait(const Batch& batch, const Request& request, int64_t now_ns) {
  const BlockedWait& wait = batch.wait;
  if (batch.session().closed()) return WaitEnd::kClosed;
  if (wait.end() != WaitEnd::kNone || !wait.waited()) return wait.end();
  if (!batch.WantsRetry()) return WaitEnd::kClosed;
  const bool attempted = request.state == RequestState::kWrite;
  const bool overdue = wait.deadline_ns != 0 && now_ns >= wait.deadline_ns;
  return attempted && overdue ? WaitEnd::kTimeout : WaitEnd::kNone;
}

// Limits a timeout to about 34 years, so that its deadline cannot overflow.
runtime::Duration Capped(int64_t timeout_ms) {
  return std::min(timeout_ms, int64_t{1} << 40) * 1ms;
}

struct WaitArgs {
  raft::ReplicaGoal goal;
  int64_t timeout_ms = 0;
};

// Parses "WAIT replicas timeout" or "WAITAOF local replicas timeout". Returns nullopt for invalid
// arguments, which the handler reports.
std::optional<WaitArgs> ParseWait(Args args, raft::LogIndex index) {
  const bool synced = args.size() == 4;
  int64_t local = 0;
  int64_t replicas = 0;
  int64_t timeout_ms = 0;
  if ((synced && !ParseInt64(args[1], &local)) || !ParseInt64(args[args.size() - 2], &replicas) ||
      !ParseInt64(args.back(), &timeout_ms)) {
    return std::nullopt;
  }
  if (local < 0 || local > 1 || timeout_ms < 0 || (synced && replicas < 0)) return std::nullopt;
  return WaitArgs{.goal = {.index = index,
                           .replicas = static_cast<uint64_t>(std::max<int64_t>(replicas, 0)),
                           .synced = synced,
                           .own = local == 1},
                  .timeout_ms = timeout_ms};
}

}  // namespace

std::optional<Step> BlockingController::AwaitKeys(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const commands::Blocking& blocking = *request.command->spec->blocking;
  const Args args = batch.ArgsOf(request);
  const std::optional<int64_t> timeout_ms = blocking.timeout_ms(args);
  if (!timeout_ms) return std::nullopt;
  // Give the blocking command a pass of its own, so that earlier replies are sent before it starts
  // to wait.
  if (batch.pass.next != batch.pass.begin || batch.has_pending_writes() ||
      !batch.outcome.replies.empty())
    return Step::kEndPass;
  queue_users_->Note(session.user().name);
  if (!batch.next_blocks()) {
    // Workers exit at an error, so an ordinary number of queues is never refused.
    if (args.size() > kMaxKeysAtOnce && !session.ReserveFor(*request.command, args))
      return batch.Reject(memory::kNoRoomError);
    batch.wait = {};
    batch.wait.request = batch.pass.next;
    batch.wait.deadline_ns = DeadlineNs(*timeout_ms);
    // Discard any CLIENT UNBLOCK that arrived after the previous wait had ended.
    session.record->TakeUnblocked();
  }
  // A client that may have left elements to others tries once more at its timeout.
  const int64_t now_ns = node_->runtime().NowNs();
  const WaitEnd end = EndOfWait(batch, request, now_ns);
  const bool last_try = batch.wait.end() == WaitEnd::kTimeout && end == WaitEnd::kTimeout &&
                        !batch.wait.tried_late && request.command->Is(commands::kWrite) &&
                        batch.WantsRetry() && !session.record->unblocked();
  if (end != WaitEnd::kNone && !last_try) return AnswerEndedWait(batch, request, end);

  // Check the keys. The stripe locks are held until the client is queued, so no change is missed.
  keyspace::DueKeys due = reads_->NewDueKeys();
  const keyspace::StripeLock lock(*keyspace_,
                                  commands::CommandTable::Stripes(*request.command, args),
                                  keyspace::LockMode::kSharedBriefly, engine::ThreadMayBlock());
  if (!lock.held()) return Step::kMoveToWorker;
  if (reads_->SlotsChanged(batch)) return Step::kEndPass;
  // A resumed client reaches this point before Admission::Admit has run. If its slot has moved to
  // another shard, stop waiting, so that Admit redirects the client.
  const keyspace::SlotState slot = StateOfSlot(keyspace_->slots(), *request.command, args);
  if (slot == keyspace::SlotState::kForeign) return std::nullopt;
  const keyspace::Db db(*keyspace_, request.db, reads_->Now(&due));
  const BlockingCall call{*request.command, args, db};
  const bool has_result =
      slot == keyspace::SlotState::kServed && HasResult(call, batch.wait.waited());
  // During CLIENT PAUSE, the dispatcher pauses only new writes. A write command that blocked
  // before the pause must be paused here, even if its key now has an element.
  batch.wait.paused = has_result && batch.wait.waited() && request.command->Is(commands::kWrite) &&
                      dispatcher_->paused();
  const bool ready =
      has_result && !batch.wait.paused && (last_try || !blocked_->MustYield(batch, call));
  if (last_try && !ready) return AnswerEndedWait(batch, request, end);
  if (ready ? reads_->MustExpireFirst(batch, request, due)
            : reads_->MayExpire(batch, request, due)) {
    return reads_->ExpireFirst(batch, request, due);
  }
  request.expiry_proposed = false;
  // Show the command to MONITOR now, so that it appears before any INFO that counts the client as
  // blocked.
  if (!ready && !batch.wait.waited()) recorder_->Show(batch, Call::Of(batch, request));
  if (ready) session.SetBlocked(false);
  // Set the alarm even if the command is ready. It may still find nothing when it is applied, and
  // must then wait.
  BlockedWait& wait = batch.wait;
  const int64_t recheck_ns = DeadlineNs(blocking.recheck_ms ? blocking.recheck_ms(args, db) : 0);
  const bool rechecks = recheck_ns != 0 && (wait.deadline_ns == 0 || recheck_ns < wait.deadline_ns);
  wait.alarm_ns = rechecks ? recheck_ns : wait.deadline_ns;
  // An XREADGROUP that enters the log only to update its consumer races for nothing. It stays
  // anonymous there, or it would get a turn and overtake the clients that wait already.
  if (ready && HasElements(call)) wait.logged.id = session.id();
  if (ready) return std::nullopt;

  // Resolve arguments such as XREAD's "$" now, so that later writes do not change their meaning.
  if (!batch.wait.waited() && blocking.resolve != nullptr) {
    size_t i = 0;
    for (std::string& arg : blocking.resolve(args, db)) {
      batch.requests.ReplaceArg(request, i++, batch.requests.Keep(std::move(arg)));
    }
  }
  blocked_->Add(batch, &db);
  return Step::kBlocked;
}

std::optional<Step> BlockingController::AwaitReplicas(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  if (batch.has_pending_writes()) return Step::kEndPass;  // The goal is the client's last write.
  const bool unblocked_by_error = session.record->TakeUnblocked();
  if (batch.wait.awaited_replicas) {
    if (unblocked_by_error) return batch.Reject(kUnblockedError);
    return std::nullopt;
  }
  const std::optional<WaitArgs> wait = ParseWait(batch.ArgsOf(request), session.last_write());
  if (!wait || node_->replicas().Reached(wait->goal)) return std::nullopt;
  // Push messages may be sent to the client during the wait, and must not overtake its replies.
  return batch.AwaitAfterReplies([this, &batch, wait = *wait] {
    batch.session().SetBlocked(true);
    batch.wait.awaited_replicas = true;
    const runtime::Runtime& runtime = node_->runtime();
    return Event{node_->replicas().WhenReached(wait.goal),
                 wait.timeout_ms == 0 ? runtime.Never() : runtime.After(Capped(wait.timeout_ms))};
  });
}

// Returns the monotonic time at which a wait ends, or 0 for a wait without a timeout.
int64_t BlockingController::DeadlineNs(int64_t timeout_ms) const {
  return timeout_ms == 0 ? 0 : node_->runtime().NowNs() + Capped(timeout_ms).count();
}

Step BlockingController::AnswerEndedWait(Batch& batch, Request& request, WaitEnd end) {
  const bool unblocked_by_error = batch.session().record->TakeUnblocked();
  if (end == WaitEnd::kClosed || end == WaitEnd::kShutdown) {
    batch.session().CloseAfterReply();
    return batch.Answer(request, [](ReplyWriter&) {});
  }
  if (unblocked_by_error) return batch.Reject(kUnblockedError);
  return batch.Answer(request, [&](ReplyWriter& reply) {
    CommandRecorder::Scope scope(recorder_, batch, Call::Of(batch, request), reply.buffer());
    reply.NullArray();
    scope.Finish();
  });
}

// The client goes on waiting after a null reply, and after an error if its key has changed its type
// since the wakeup. The command has then changed nothing, so the other nodes need not know.
bool BlockingController::OnPopApplied(const BlockingCall& call, const raft::Waiter& waiter,
                                      Batch* batch, std::string_view reply) {
  const bool null = ReplyWriter::IsNull(reply);
  const bool waits = null || (batch != nullptr && reply.starts_with('-') && batch->wait.waited() &&
                              !HasResult(call, /*waited=*/true));
  blocked_->OnPop(call, waiter, batch, null);
  return waits;
}

void BlockingController::EndWait(Batch& batch) {
  batch.wait.awaited_replicas = false;
  batch.session().SetBlocked(false);
  blocked_->Leave(batch);
}

}  // namespace kiwi::request

#include "request/blocking.h"

#include <algorithm>
#include <chrono>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/check.h"
#include "base/hash.h"
#include "base/numbers.h"
#include "base/thread.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/once_call.h"
#include "keyspace/slot_states.h"
#include "request/batch.h"
#include "request/session_state.h"
#include "request/thread_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::Group;
using resp::ReplyWriter;

// --- waiting for keys ---

BlockedClients::BlockedClients(keyspace::Keyspace* keyspace, Clock* clock, Dispatcher* dispatcher)
    : keyspace_(keyspace), clock_(clock), dispatcher_(dispatcher) {}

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
    // Under the lock, so that a client that has seen this one blocked is queued behind it.
    batch.session().SetBlocked(true);
    // Check whether another thread has already ended the wait. That thread sets one of these flags
    // before it looks in waiters_, so either it finds the client there or we see the flag here.
    if (stopping_) end = WaitEnd::kShutdown;
    const SessionState& session = batch.session();
    if (session.closed() || session.input_ended() || session.record->killed())
      end = WaitEnd::kClosed;
    if (session.record->unblocked()) end = WaitEnd::kUnblocked;
    if (batch.wait.alarm_ns != 0 && !thread_.joinable() &&
        !StartThread("kiwi-blocked", &thread_, [this] { Thread(); }).ok()) {
      end = WaitEnd::kTimeout;
    }
    if (batch.wait.queue_ != nullptr) {
      DropIfIdle(EndTurn(batch));  // The key had nothing, so do not wake the next client.
    }
    if (end == WaitEnd::kNone) {
      if (batch.wait.place_ == 0) batch.wait.place_ = ++last_place_;
      Waiter& waiter = waiters_[id];
      waiter.batch = &batch;
      for (const int i : positions) {
        BlockedQueue& queue = QueueOf(request.db, args[static_cast<size_t>(i)], blocking, name);
        if (queue.clients.emplace(batch.wait.place_, id).second) waiter.queues.push_back(&queue);
        if (blocking.version == nullptr || db == nullptr) continue;
        // Remember the key's current version, so that only a later change to the key wakes the
        // queue.
        const keyspace::Object* const object = db->FindNoTouch(queue.key);
        if (object != nullptr && object->type() == blocking.type) {
          queue.version = blocking.version(*object);
        }
      }
      if (batch.wait.alarm_ns != 0) {
        const auto added = deadlines_.emplace(batch.wait.alarm_ns, id).first;
        if (added == deadlines_.begin()) changed_.NotifyAll();
      }
      any_paused_ |= batch.wait.paused;
      ++count_;
      return;
    }
  }
  batch.wait.end_ = end;
  dispatcher_->Resume(batch);
}

BlockedQueue& BlockedClients::QueueOf(int db, std::string_view key,
                                      const commands::Blocking& blocking, const std::string& name) {
  std::list<BlockedQueue>& of_key = queues_[db].try_emplace(std::string(key)).first->second;
  for (BlockedQueue& queue : of_key) {
    // Test `queue` rather than the name, because a named queue may have an empty name.
    const bool named = queue.blocking->queue != nullptr;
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
  --queue.in_flight;
  return queue;
}

void BlockedClients::DropIfIdle(BlockedQueue& queue) {
  if (!queue.clients.empty() || queue.in_flight != 0 || queue.woken) return;
  Queues& queues = queues_[queue.db];
  const auto of_key = queues.find(queue.key);
  of_key->second.remove_if([&](const BlockedQueue& other) { return &other == &queue; });
  if (of_key->second.empty()) queues.erase(of_key);
}

// Removes the client from all queues and returns its batch, or null if the client is not waiting.
Batch* BlockedClients::Take(uint64_t client_id) {
  const auto found = waiters_.find(client_id);
  if (found == waiters_.end()) return nullptr;
  Batch* const batch = found->second.batch;
  const std::vector<BlockedQueue*> queues = std::move(found->second.queues);
  waiters_.erase(found);
  deadlines_.erase({batch->wait.alarm_ns, client_id});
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
  dispatcher_->Resume(*batch);
}

bool BlockedClients::Withdraw(uint64_t client_id) {
  MutexLock lock(mu_);
  return Take(client_id) != nullptr;
}

Batch* BlockedClients::First(BlockedQueue& queue, std::vector<Batch*>* killed) {
  while (!queue.clients.empty()) {
    const uint64_t id = queue.clients.begin()->second;
    Batch* const batch = waiters_.at(id).batch;
    if (!batch->session().record->killed()) return batch;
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
    if (batch->wait.alarm_ns == batch->wait.deadline_ns) batch->wait.end_ = WaitEnd::kTimeout;
    dispatcher_->Resume(*batch);
  }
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
  queue.servable = fits ? blocking.servable(*object, queue.name) : 0;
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
  for (BlockedQueue& queue : of_key->second) OnNewValue(queue, change.object);
}

void BlockedClients::OnDatabaseChanged(int db) {
  if (count_.load(std::memory_order_relaxed) == 0) return;
  MutexLock lock(mu_);
  const auto of_db = queues_.find(db);
  if (of_db == queues_.end()) return;
  // All stripes are held. An expired key counts as live here, and its client then waits again.
  const keyspace::Db contents(*keyspace_, db, {});
  for (auto& [key, queues] : of_db->second) {
    for (BlockedQueue& queue : queues) {
      // The stream may have been replaced, so its readers must check their ids and groups again.
      if (queue.blocking->type == keyspace::Type::kStream) queue.recheck = true;
      OnNewValue(queue, contents.FindNoTouch(key));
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
        queue.recheck = true;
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
      const bool all = std::exchange(queue->recheck, false);
      while (all || queue->servable > queue->in_flight) {
        // `woken` is still set, so First cannot free the queue.
        Batch* const batch = First(*queue, &looking);
        if (batch == nullptr) break;
        Take(batch->session().id());
        const bool proposes =
            !all && batch->requests[batch->pass.next].command->Is(commands::kWrite);
        (proposes ? served : looking).push_back(batch);
        if (!proposes) continue;
        batch->wait.queue_ = queue;
        ++queue->in_flight;
      }
      queue->woken = false;
      DropIfIdle(*queue);
    }
  }
  for (Batch* const batch : looking) dispatcher_->Resume(*batch);
  return served;
}

void BlockedClients::CommandDone(Batch& batch, Outcome outcome) {
  if (batch.wait.queue_ == nullptr) return;
  std::vector<Batch*> resumed;
  {
    MutexLock lock(mu_);
    BlockedQueue& queue = EndTurn(batch);
    const bool waits = !queue.clients.empty();
    if (waits && outcome == Outcome::kAnswered && queue.servable > queue.in_flight) Wake(queue);
    if (waits && outcome == Outcome::kFailed) {
      // Wake the next client. If that one cannot use the key either, it wakes its own successor.
      ++queue.in_flight;
      if (Batch* const next = First(queue, &resumed); next != nullptr) {
        resumed.push_back(Take(next->session().id()));
        next->wait.queue_ = &queue;
      } else {
        --queue.in_flight;
      }
    }
    DropIfIdle(queue);
  }
  for (Batch* const each : resumed) dispatcher_->Resume(*each);
}

// --- waiting for other nodes ---

namespace {

// The polling interval. Followers usually answer within a few intervals.
constexpr auto kPollInterval = std::chrono::milliseconds(2);
// How often to ask the other nodes for their progress. With raft.fsync everysec, they may take up
// to a second to sync.
constexpr int64_t kAskAgainNs = 20'000'000;

}  // namespace

ReplicaWaits::Progress::Progress(raft::Node& node)
    : node_(node), written_(node.replicas().Acknowledged()), synced_(node.replicas().Synced()) {}

bool ReplicaWaits::Progress::IsOver(const AwaitedNodes& awaited) const {
  if (!awaited.synced) return written_.With(awaited.index) >= awaited.replicas;
  // Without an on-disk log, do not wait: the WAITAOF handler will reply with an error.
  if (awaited.own && !node_.replicas().log_on_disk()) return true;
  if (awaited.own && node_.replicas().OwnSyncedIndex(awaited.index) < awaited.index) return false;
  return synced_.With(awaited.index) >= awaited.replicas;
}

ReplicaWaits::ReplicaWaits(raft::Node* node, Clock* clock, Dispatcher* dispatcher)
    : node_(node), clock_(clock), dispatcher_(dispatcher) {}

ReplicaWaits::~ReplicaWaits() { Stop(); }

void ReplicaWaits::Add(Batch* batch, const AwaitedNodes& awaited, int64_t deadline_ns) {
  Ask(awaited);
  {
    MutexLock lock(mu_);
    const bool started = thread_.joinable() || stopping_ ||
                         StartThread("kiwi-wait", &thread_, [this] { Thread(); }).ok();
    // Wait only if the polling thread is running. Otherwise the batch is resumed at once, and the
    // command replies with the current count.
    if (!stopping_ && started) {
      waiting_.push_back({batch, awaited, deadline_ns});
      // Only the first waiter needs to wake the thread; with other waiters, it is already polling.
      if (waiting_.size() == 1) changed_.NotifyAll();
      return;
    }
  }
  Resume({{batch, awaited, deadline_ns}});
}

void ReplicaWaits::Stop() {
  std::vector<Waiting> left;
  std::thread thread;
  {
    MutexLock lock(mu_);
    stopping_ = true;
    left.swap(waiting_);
    thread.swap(thread_);
    changed_.NotifyAll();
  }
  Resume(left);
  if (thread.joinable()) thread.join();
}

void ReplicaWaits::Resume(const std::vector<Waiting>& over) {
  for (const Waiting& waiting : over) {
    dispatcher_->Resume(*waiting.batch);
  }
}

// Removes and returns the waits that have ended. Reads the replication progress once for all waits,
// and does so before taking mu_, so that Add is not held up.
std::vector<ReplicaWaits::Waiting> ReplicaWaits::TakeEnded() {
  const Progress progress(*node_);
  const int64_t now_ns = clock_->MonotonicNs();
  std::vector<Waiting> over;
  MutexLock lock(mu_);
  std::erase_if(waiting_, [&](const Waiting& waiting) {
    const bool is_over = (waiting.deadline_ns != 0 && now_ns >= waiting.deadline_ns) ||
                         waiting.batch->session().closing() ||
                         waiting.batch->session().record->unblocked() ||
                         progress.IsOver(waiting.awaited);
    if (is_over) over.push_back(waiting);
    return is_over;
  });
  return over;
}

void ReplicaWaits::Ask(const AwaitedNodes& awaited) const {
  if (awaited.replicas == 0) return;
  if (awaited.synced) return node_->replicas().AskSynced(awaited.index);
  if (!node_->is_leader()) node_->replicas().AskWritten(awaited.index);
}

// Asks the other nodes for their progress, once for all clients in WAIT and once for all in
// WAITAOF.
void ReplicaWaits::AskAgain(int64_t now_ns) {
  if (now_ns - asked_ns_ < kAskAgainNs) return;
  asked_ns_ = now_ns;
  AwaitedNodes written;
  AwaitedNodes synced = {.synced = true};
  {
    MutexLock lock(mu_);
    for (const auto& [batch, awaited, deadline_ns] : waiting_) {
      AwaitedNodes& latest = awaited.synced ? synced : written;
      if (awaited.replicas > 0 && awaited.index >= latest.index) latest = awaited;
    }
  }
  Ask(written);
  Ask(synced);
}

void ReplicaWaits::Thread() {
  for (;;) {
    {
      MutexLock lock(mu_);
      while (!stopping_ && waiting_.empty()) changed_.Wait(mu_);
      if (!stopping_) changed_.WaitFor(mu_, kPollInterval);
      if (stopping_) return;
    }
    Resume(TakeEnded());
    AskAgain(clock_->MonotonicNs());
  }
}

// --- waiting for a slot ---

namespace {

// A slot handover normally takes milliseconds. The limit is high enough to cover an election in
// either shard.
constexpr int64_t kSlotWaitNsMax = 5'000'000'000;

}  // namespace

SlotWaits::SlotWaits(keyspace::SlotStates* slots, Clock* clock, Dispatcher* dispatcher)
    : slots_(*slots), clock_(clock), dispatcher_(dispatcher) {
  slots->Subscribe([this](const keyspace::SlotStates::Table&) { ResumeAll(); });
}

void SlotWaits::Add(Batch& batch) {
  {
    MutexLock lock(mu_);
    // No slot change can be missed here, because the version is incremented before ResumeAll takes
    // the lock.
    if (!stopping_ && slots_.version() == batch.pass.slots_version) {
      waiting_.push_back({.batch = &batch, .deadline_ns = clock_->MonotonicNs() + kSlotWaitNsMax});
      return;
    }
  }
  // If the slot states have already changed, giving up is harmless: it applies only to their old
  // version.
  GiveUp(batch);
}

void SlotWaits::ResumeAll() {
  std::vector<Waiting> all;
  {
    MutexLock lock(mu_);
    all.swap(waiting_);
  }
  for (const Waiting& each : all) dispatcher_->Resume(*each.batch);
}

void SlotWaits::EndOverdue() {
  const int64_t now_ns = clock_->MonotonicNs();
  std::vector<Batch*> overdue;
  {
    MutexLock lock(mu_);
    const bool all = stopping_;
    std::erase_if(waiting_, [&](const Waiting& each) {
      const SessionState& session = each.batch->session();
      const bool ends =
          all || now_ns >= each.deadline_ns || session.closed() || session.record->killed();
      if (ends) overdue.push_back(each.batch);
      return ends;
    });
  }
  for (Batch* const batch : overdue) GiveUp(*batch);
}

void SlotWaits::Stop() {
  {
    MutexLock lock(mu_);
    stopping_ = true;
  }
  EndOverdue();
}

void SlotWaits::GiveUp(Batch& batch) {
  batch.pass.given_up_slots_version = batch.pass.slots_version;
  dispatcher_->Resume(batch);
}

// --- blocking commands ---

namespace {

constexpr std::string_view kUnblockedError = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

std::vector<size_t> KeyPositions(const Command& command, Args args) {
  std::vector<int> positions;
  commands::CommandTable::KeyPositions(command, args, &positions);
  return {positions.begin(), positions.end()};
}

keyspace::SlotState StateOfSlot(const keyspace::SlotStates& slots, const Command& command,
                                Args args) {
  int slot = commands::kNoSlot;
  if (slots.sharded()) commands::MergeSlots(command, args, &slot);
  return slot == commands::kNoSlot ? keyspace::SlotState::kServed
                                   : slots.of(static_cast<uint16_t>(slot));
}

// Returns true for commands that pop from the first of several keys that has an element.
bool PopsFromAnyKey(const Request& request) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  return blocking.type != keyspace::Type::kStream && !blocking.first_key_only;
}

enum class Found : uint8_t { kNothing, kResult, kWrongTypeFirst };

// Checks whether the blocking command can be answered now. Once the client has blocked, only a key
// of the expected type ends the wait. As in Valkey, the command then fails if a key earlier in its
// argument list has a different type.
Found FindResult(const Batch& batch, const Request& request, const keyspace::Db& db) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  const Args args = batch.ArgsOf(request);
  if (!batch.wait.waited() || blocking.type == keyspace::Type::kStream)
    return blocking.ready(args, db) ? Found::kResult : Found::kNothing;
  Found found = Found::kResult;
  for (const size_t i : KeyPositions(*request.command, args)) {
    if (const keyspace::Object* const object = db.FindNoTouch(args[i]); object != nullptr) {
      if (object->type() == blocking.type) return found;
      found = Found::kWrongTypeFirst;
    }
    if (blocking.first_key_only) break;
  }
  return Found::kNothing;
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

// Returns false for commands on strings, sets, hashes and other types that no blocking command
// waits for.
bool MayUseAwaitedTypes(const Command& command) {
  const Group group = command.spec->group;
  return group != Group::kString && group != Group::kSet && group != Group::kHash &&
         group != Group::kHyperloglog && group != Group::kBitmap && group != Group::kJson &&
         group != Group::kSearch;
}

// Returns true for LPUSH, ZADD and similar commands.
bool IsPush(const Command& command) {
  return command.Is(commands::kFast) && command.Is(commands::kDenyOom) &&
         (command.spec->group == Group::kList || command.spec->group == Group::kSortedSet);
}

struct WaitArgs {
  AwaitedNodes awaited;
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
  return WaitArgs{.awaited = {.index = index,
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
  if (!batch.next_blocks()) {
    batch.wait = {};
    batch.wait.request = batch.pass.next;
    batch.wait.deadline_ns = DeadlineNs(*timeout_ms);
    // Discard any CLIENT UNBLOCK that arrived after the previous wait had ended.
    session.record->TakeUnblocked();
  }
  if (const WaitEnd end = EndOfWait(batch, request, clock_->MonotonicNs()); end != WaitEnd::kNone)
    return AnswerEndedWait(batch, request, end);

  // Check the keys. The stripe locks are held until the client is queued, so no change is missed.
  keyspace::DueKeys due = reads_->NewDueKeys();
  const keyspace::StripeLock lock(*keyspace_,
                                  commands::CommandTable::Stripes(*request.command, args),
                                  keyspace::LockMode::kSharedBriefly, ThreadMayBlock());
  if (!lock.held()) return batch.MoveToWorker();
  if (reads_->SlotsChanged(batch)) return Step::kEndPass;
  // A resumed client reaches this point before Admission::Admit has run. If its slot has moved to
  // another shard, stop waiting, so that Admit redirects the client.
  const keyspace::SlotState slot = StateOfSlot(keyspace_->slots(), *request.command, args);
  if (slot == keyspace::SlotState::kForeign) return std::nullopt;
  const keyspace::Db db(*keyspace_, request.db, reads_->Now(&due));
  const Found found =
      slot == keyspace::SlotState::kServed ? FindResult(batch, request, db) : Found::kNothing;
  const bool has_result = found != Found::kNothing;
  // During CLIENT PAUSE, the dispatcher pauses only new writes. A write command that blocked
  // before the pause must be paused here, even if its key now has an element.
  batch.wait.paused = has_result && batch.wait.waited() && request.command->Is(commands::kWrite) &&
                      dispatcher_->paused();
  const bool ready = has_result && !batch.wait.paused;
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
  if (ready && found == Found::kWrongTypeFirst)
    return AnswerUnserved(batch, request, commands::kWrongType);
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
  if (batch.has_pending_writes()) return Step::kEndPass;
  const bool unblocked_by_error = session.record->TakeUnblocked();
  if (batch.pass.awaited_replicas) {
    if (unblocked_by_error) return recorder_->Reject(batch, request, kUnblockedError);
    return std::nullopt;
  }
  const std::optional<WaitArgs> wait = ParseWait(batch.ArgsOf(request), session.last_write());
  if (!wait || replica_waits_->IsOver(wait->awaited)) return std::nullopt;
  // Send the earlier replies before waiting, because push messages may be sent to the client during
  // the wait.
  if (!batch.outcome.replies.empty()) return Step::kEndPass;
  session.SetBlocked(true);
  batch.pass.awaited_replicas = true;
  replica_waits_->Add(&batch, wait->awaited, DeadlineNs(wait->timeout_ms));
  return Step::kBlocked;
}

// Returns the monotonic time at which a wait ends, or 0 for a wait without a timeout.
int64_t BlockingController::DeadlineNs(int64_t timeout_ms) const {
  // about 34 years; fits in int64_t as nanoseconds
  constexpr int64_t kTimeoutMsMax = int64_t{1} << 40;
  return timeout_ms == 0 ? 0
                         : clock_->MonotonicNs() + std::min(timeout_ms, kTimeoutMsMax) * 1'000'000;
}

Step BlockingController::AnswerEndedWait(Batch& batch, Request& request, WaitEnd end) {
  const bool unblocked_by_error = batch.session().record->TakeUnblocked();
  if (end == WaitEnd::kClosed || end == WaitEnd::kShutdown) {
    batch.session().CloseAfterReply();
    return batch.Answer(request, [](ReplyWriter&) {});
  }
  if (unblocked_by_error) return recorder_->Reject(batch, request, kUnblockedError);
  return AnswerUnserved(batch, request, {});
}

// Answers a blocking command that was not served, and records the call. The reply is `error`, or
// the command's timeout reply if `error` is empty.
Step BlockingController::AnswerUnserved(Batch& batch, Request& request, std::string_view error) {
  return batch.Answer(request, [&](ReplyWriter& reply) {
    CommandRecorder::Scope scope(recorder_, batch, Call::Of(batch, request), reply.buffer());
    error.empty() ? reply.NullArray() : reply.Error(error);
    scope.Finish();
  });
}

bool BlockingController::FinishAttempt(Batch& batch, std::string_view reply) {
  Pass& pass = batch.pass;
  // An error may mean that a key has changed its type since the wakeup. Retry, so that FindResult
  // checks the keys.
  pass.retry_keys = reply.starts_with('-') && batch.wait.waited() &&
                    PopsFromAnyKey(batch.requests[batch.wait.request]);
  const bool null = ReplyWriter::IsNull(reply);
  pass.found_nothing = pass.retry_keys || null;
  blocked_->CommandDone(
      batch, null ? BlockedClients::Outcome::kFoundNothing : BlockedClients::Outcome::kAnswered);
  return pass.found_nothing;
}

void BlockingController::WaitAgain(Batch& batch) { blocked_->Add(batch); }

void BlockingController::EndWait(Batch& batch) {
  batch.pass.awaited_replicas = false;
  batch.session().SetBlocked(false);
  blocked_->CommandDone(batch, BlockedClients::Outcome::kFailed);
}

BlockingController::Wakes BlockingController::MayWake(const Batch& batch,
                                                      const Request& request) const {
  if (blocked_->empty()) return Wakes::kNobody;
  if (request.state == RequestState::kWrite)
    return MayWake(*request.command, batch.ArgsOf(request));
  Wakes wakes = Wakes::kNobody;
  if (request.state != RequestState::kExec) return wakes;
  for (const QueuedCommands::Queued& queued : request.transaction->queue.commands())
    wakes = std::max(wakes, MayWake(*queued.command, queued.Args()));
  return wakes;
}

BlockingController::Wakes BlockingController::MayWake(const Command& command, Args args) const {
  if (const auto inner = commands::FindInnerCall(command, args))
    return MayWake(inner->command, inner->args);
  if (!command.Is(commands::kWrite) || !MayUseAwaitedTypes(command)) return Wakes::kNobody;
  if (NamesAwaitedKey(command, args)) return Wakes::kByNamedKey;
  return command.Is(commands::kAllStripes) ? Wakes::kByUnnamedKey : Wakes::kNobody;
}

// Push commands such as LPUSH never have to wait for the next pass, so that a pipeline of them
// needs only one disk sync.
bool BlockingController::MaySeeElements(const Batch& batch, const Request& request,
                                        Wakes wakes) const {
  if (wakes == Wakes::kNobody || request.command == nullptr || IsPush(*request.command))
    return false;
  // Scripts are judged by the keys that they name, so that a pipeline of them can share a pass.
  if (request.command->Is(commands::kAllStripes) && !request.command->Is(commands::kScript))
    return true;
  return (wakes == Wakes::kByNamedKey && MayUseAwaitedTypes(*request.command)) ||
         NamesAwaitedKey(*request.command, batch.ArgsOf(request));
}

// Returns true if a client waits for one of the call's keys. Checks all databases, because MOVE and
// COPY can write to another one.
bool BlockingController::NamesAwaitedKey(const Command& command, Args args) const {
  return std::ranges::any_of(KeyPositions(command, args),
                             [&](size_t i) { return blocked_->WaitsFor(args[i]); });
}

}  // namespace kiwi::request

// BLPOP and its kin: a command that finds nothing to take waits in BlockedClients, without a thread, and
// becomes an ordinary write when there is something.
#include <algorithm>
#include <utility>

#include "commands/core/blocking.h"
#include "keyspace/due_keys.h"
#include "request/blocking/blocked_clients.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::server {

using commands::Args;
using keyspace::LockMode;
using keyspace::ShardLock;
using protocol::ReplyWriter;

namespace {

std::vector<int> KeysOf(const commands::Command& command, Args args) {
  std::vector<int> positions;
  commands::CommandTable::KeyPositions(command, args, &positions);
  return positions;
}

// Why a client that reads for a group of a stream waits in vain. Empty: it does not.
std::string_view WhyGone(const Item& item, Args args, const keyspace::Db& db) {
  const commands::Blocking& blocking = *item.command->row->blocking;
  const std::string queue = blocking.queue(args);
  for (const int i : KeysOf(*item.command, args)) {
    const keyspace::Object* const object = db.FindNoTouch(args[static_cast<size_t>(i)]);
    if (object == nullptr || object->type() != blocking.type) {
      return "UNBLOCKED the stream key no longer exists";
    }
    if (blocking.servable(*object, queue) == commands::Blocking::kGone) {
      return "NOGROUP the consumer group this client was blocked on no longer exists";
    }
  }
  return {};
}

// Commands of these groups create nothing that a client could wait for.
bool MayAddElements(const commands::Command& command) {
  switch (command.row->group) {
    case commands::Group::kString:
    case commands::Group::kSet:
    case commands::Group::kHash:
    case commands::Group::kHyperloglog:
    case commands::Group::kBitmap:
      return false;
    default:
      return true;
  }
}

// LPUSH, ZADD and their kin.
std::optional<keyspace::Type> AddsElementsTo(const commands::Command& command) {
  if (!command.Is(commands::kFast) || !command.Is(commands::kDenyOom)) return std::nullopt;
  if (command.row->group == commands::Group::kList) return keyspace::Type::kList;
  if (command.row->group == commands::Group::kSortedSet) return keyspace::Type::kZset;
  return std::nullopt;
}

}  // namespace

// True if the request could show that an element is still there which a waiting client is to get. Others stay in one pass
// with the push: one sync is enough for a pipeline of pushes.
bool Executor::MayNoticeElements(const Item& item, Args args) const {
  if (item.command == nullptr || AddsElementsTo(*item.command)) return false;
  return MayAddElements(*item.command) || NamesAwaitedKey(*item.command, args);
}

// In any database: MOVE and COPY write into another one.
bool Executor::NamesAwaitedKey(const commands::Command& command, Args args) const {
  const std::vector<int> keys = KeysOf(command, args);
  return std::any_of(keys.begin(), keys.end(),
                     [&](int i) { return blocked_->WaitsFor(args[static_cast<size_t>(i)]); });
}

std::optional<Executor::Step> Executor::Block(Batch& batch, Item& item) {
  const commands::Blocking& blocking = *item.command->row->blocking;
  Args args = batch.ArgsOf(item);
  const std::optional<int64_t> timeout_ms = blocking.timeout_ms(args);
  if (!timeout_ms) return std::nullopt;
  // A pass of its own: the replies before it leave, however long it waits.
  if (batch.has_pending_writes() || batch.pass.next != batch.pass.begin) return Step::kEndPass;
  SessionState& session = batch.session();
  if (batch.wait.item != batch.pass.next) {
    constexpr int64_t kNsPerMs = 1'000'000;
    constexpr int64_t kForeverMs = int64_t{1} << 40;  // as good as: 34 years
    batch.wait = {};
    batch.wait.item = batch.pass.next;
    if (*timeout_ms != 0) {
      batch.wait.deadline_ns = clock_->MonotonicNs() + std::min(*timeout_ms, kForeverMs) * kNsPerMs;
    }
    (void)session.TakeUnblocked();  // of an earlier wait
  }
  const WaitEnd end = session.closed() ? WaitEnd::kClosed : batch.wait.end();
  if (end != WaitEnd::kNone) return EndBlocking(batch, item, end);

  keyspace::DueKeys due(clock_);
  const ShardLock lock(*keyspace_, commands::CommandTable::Shards(*item.command, args),
                       LockMode::kSharedBriefly, ThreadMayBlock());
  if (!lock.held()) return HandOver(batch, item);
  const keyspace::Db db(*keyspace_, item.db, ReadMoment(&due));
  RestoreKeys(batch, item);
  const bool ready = batch.wait.waited() && blocking.type != keyspace::Type::kStream
                         ? FindServingKey(batch, item, db)
                         : blocking.ready(args, db);
  // As a write it deletes all that is past its time, and each time that it looks.
  if (MustExpireFirst(batch, item, due) || (!ready && MayExpire(batch, item, due))) {
    return ExpireFirst(batch, item, due);
  }
  item.expiry_proposed = false;
  if (ready) {
    session.SetBlocked(false);
    if (!blocking.needs_key || !batch.wait.waited()) return std::nullopt;
    const std::string_view why = WhyGone(item, args, db);
    if (why.empty()) return std::nullopt;
    AnswerWaiting(batch, item, [why](ReplyWriter& reply) { reply.Error(why); });
    return Step::kDone;
  }
  if (!batch.wait.waited() && blocking.resolve != nullptr) {
    size_t i = 0;
    for (std::string& arg : blocking.resolve(args, db)) {
      batch.requests.ReplaceArg(item, i++, batch.requests.Keep(std::move(arg)));
    }
  }
  session.SetBlocked(true);
  blocked_->Add(batch, &db);  // with the shards held: no change is missed
  return Step::kBlocked;
}

// A client that waits is served from the key that got the element. So that key comes first in its command, whatever the
// keys before it hold by now: a value of another type would be an error.
void Executor::ServeFrom(Batch& batch, Item& item, std::string_view key) {
  const commands::Blocking& blocking = *item.command->row->blocking;
  if (blocking.type == keyspace::Type::kStream || blocking.first_key_only) return;
  const Args args = batch.ArgsOf(item);
  const std::vector<int> keys = KeysOf(*item.command, args);
  while (batch.wait.keys_passed < keys.size() &&
         args[static_cast<size_t>(keys[batch.wait.keys_passed])] != key) {
    ++batch.wait.keys_passed;
  }
  for (size_t i = batch.wait.keys_passed; i > 0; --i) SwapKeys(batch, item, keys[i - 1], keys[i]);
}

void Executor::RestoreKeys(Batch& batch, Item& item) {
  const size_t passed = std::exchange(batch.wait.keys_passed, 0);
  if (passed == 0) return;
  const std::vector<int> keys = KeysOf(*item.command, batch.ArgsOf(item));
  for (size_t i = 0; i < passed; ++i) SwapKeys(batch, item, keys[i], keys[i + 1]);
}

void Executor::SwapKeys(Batch& batch, const Item& item, int a, int b) {
  const Args args = batch.ArgsOf(item);
  const auto first = static_cast<size_t>(a);
  const auto second = static_cast<size_t>(b);
  const std::string_view key = args[first];
  batch.requests.ReplaceArg(item, first, args[second]);
  batch.requests.ReplaceArg(item, second, key);
}

// For a client that has waited: a key of another type is not what it waits for.
bool Executor::FindServingKey(Batch& batch, Item& item, const keyspace::Db& db) {
  const commands::Blocking& blocking = *item.command->row->blocking;
  const Args args = batch.ArgsOf(item);
  std::vector<int> keys = KeysOf(*item.command, args);
  if (blocking.first_key_only) keys.resize(1);
  for (const int i : keys) {
    const std::string_view key = args[static_cast<size_t>(i)];
    const keyspace::Object* const object = db.FindNoTouch(key);
    if (object == nullptr || object->type() != blocking.type) continue;
    ServeFrom(batch, item, key);
    return true;
  }
  return false;
}

// True if the write may serve a client that waits. Scripts count by the keys that they declare.
bool Executor::ServesWaiters(const Item& item, Args args) const {
  const auto serves = [this](const commands::Command& command, Args of) {
    return command.Is(commands::kWrite) && MayAddElements(command) && NamesAwaitedKey(command, of);
  };
  if (item.state == ItemState::kWrite) return serves(*item.command, args);
  if (item.state != ItemState::kExec) return false;
  const auto& queued = item.transaction->queue.commands();
  return std::any_of(queued.begin(), queued.end(), [&](const QueuedCommands::Queued& each) {
    return serves(*each.command, std::vector<std::string_view>(each.args.begin(), each.args.end()));
  });
}

Executor::Step Executor::EndBlocking(Batch& batch, Item& item, WaitEnd end) {
  SessionState& session = batch.session();
  const bool by_error = session.TakeUnblocked();
  item.suppressed = batch.wait.suppressed.value_or(false);  // decided by a try that found nothing
  if (end == WaitEnd::kClosed || end == WaitEnd::kShutdown) {
    session.CloseAfterReply();
    Answer(batch, item, [](ReplyWriter&) {});
    return Step::kDone;
  }
  if (by_error) return Refuse(batch, item, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
  AnswerWaiting(batch, item, [](ReplyWriter& reply) { reply.NullArray(); });
  return Step::kDone;
}

// Counts as a call.
void Executor::AnswerWaiting(Batch& batch, Item& item, FunctionRef<void(ReplyWriter&)> write) {
  Answer(batch, item, [&](ReplyWriter& reply) {
    Timed(*item.command, batch, batch.ArgsOf(item), reply, [&] {
      write(reply);
      return true;
    });
  });
}

// The client does not wait any more, and has taken nothing.
void Executor::LeaveQueue(Batch& batch) {
  batch.session().SetBlocked(false);
  blocked_->CommandDone(batch, BlockedClients::Outcome::kFailed);
}

// Clients that wait for what the pass is about to add have their commands proposed with it, so that one sync makes both
// durable. Without this, the applier would propose them after the first sync, and all would wait for a second one.
void Executor::ProposeWithWaiters(Batch& batch) {
  constexpr int64_t kQuickSyncNs =
      50'000'000;  // else clients would wait for the disk, and not until their time is up
  std::vector<raft::Proposal*> proposals = {&batch};
  const bool soon = node_->ReadAllowed() && node_->sync_age_ns() < kQuickSyncNs;
  for (size_t i = batch.pass.begin; soon && i < batch.pass.next; ++i) {
    const Item& item = batch.requests[i];
    if (item.state != ItemState::kWrite) continue;
    const std::optional<keyspace::Type> type = AddsElementsTo(*item.command);
    Batch* const waiter =
        type ? blocked_->TakeAhead(item.db, batch.ArgsOf(item)[1], *type, batch.priority())
             : nullptr;
    if (waiter == nullptr) continue;
    if (batch.pass.held_reply == nullptr) {
      batch.pass.held_reply = std::make_shared<HeldReply>(this, &batch);
    }
    waiter->pass.held_reply = batch.pass.held_reply;
    if (PrepareWoken(*waiter)) proposals.push_back(waiter);
  }
  node_->Propose(proposals);
}

void Executor::ProposeWoken(Batch& batch) {
  if (!PrepareWoken(batch)) return;
  net::Loop& home = batch.session().loop();
  const net::LoopHold hold(home);
  node_->Propose(&batch);
  home.Wake();  // its iteration writes the log
}

// False: there is nothing to propose, and somebody else has the batch.
bool Executor::PrepareWoken(Batch& batch) {
  batch.session().SetBlocked(false);
  batch.BeginPass();
  Item& item = batch.requests[batch.pass.next];
  RestoreKeys(batch, item);
  if (batch.wait.queue() != nullptr) ServeFrom(batch, item, batch.wait.queue()->key);
  if (!batch.session().closed()) (void)ExecuteWrite(batch, item);
  if (batch.has_pending_writes()) return true;
  const std::shared_ptr<HeldReply> held = std::move(batch.pass.held_reply);
  if (batch.requests[batch.pass.next].state != ItemState::kAnswered) {
    Resume(batch);  // it has to look for itself, and keeps its turn until then
    return false;
  }
  LeaveQueue(batch);  // it was refused
  ++batch.pass.next;
  Complete(batch);
  return false;
}

void Executor::WaitAgain(Batch& batch) {
  if (!batch.pass.room.empty()) ReturnRoom(batch);
  --batch.pass.next;
  RestoreKeys(batch, batch.requests[batch.pass.next]);
  batch.session().SetBlocked(true);
  if (std::exchange(batch.pass.retry_keys, false)) return Resume(batch);
  blocked_->Add(batch);
}

}  // namespace kiwi::server

// BLPOP and its kin: a command that finds nothing to take waits in BlockedClients, without a thread, and
// becomes an ordinary write when there is something.
#include <algorithm>
#include <utility>

#include "commands/core/blocking.h"
#include "keyspace/due_keys.h"
#include "request/blocking/blocked_clients.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;
using keyspace::LockMode;
using keyspace::StripeLock;
using protocol::ReplyWriter;

namespace {

std::vector<int> KeysOf(const commands::Command& command, Args args) {
  std::vector<int> positions;
  commands::CommandTable::KeyPositions(command, args, &positions);
  return positions;
}

// Why a client that reads for a group of a stream waits in vain. Empty: it does not.
std::string_view WhyGone(const Request& request, Args args, const keyspace::Db& db) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  const std::string queue = blocking.queue(args);
  for (const int i : KeysOf(*request.command, args)) {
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
  switch (command.spec->group) {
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
  if (command.spec->group == commands::Group::kList) return keyspace::Type::kList;
  if (command.spec->group == commands::Group::kSortedSet) return keyspace::Type::kZset;
  return std::nullopt;
}

}  // namespace

// True if the request could show that an element is still there which a waiting client is to get. Others stay in one pass
// with the push: one sync is enough for a pipeline of pushes.
bool Executor::MayNoticeElements(const Request& request, Args args) const {
  if (request.command == nullptr || AddsElementsTo(*request.command)) return false;
  return MayAddElements(*request.command) || NamesAwaitedKey(*request.command, args);
}

// In any database: MOVE and COPY write into another one.
bool Executor::NamesAwaitedKey(const commands::Command& command, Args args) const {
  const std::vector<int> keys = KeysOf(command, args);
  return std::any_of(keys.begin(), keys.end(),
                     [&](int i) { return blocked_->WaitsFor(args[static_cast<size_t>(i)]); });
}

std::optional<Executor::Step> Executor::Block(Batch& batch, Request& request) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  Args args = batch.ArgsOf(request);
  const std::optional<int64_t> timeout_ms = blocking.timeout_ms(args);
  if (!timeout_ms) return std::nullopt;
  // A pass of its own: the replies before it leave, however long it waits.
  if (batch.has_pending_writes() || batch.pass.next != batch.pass.begin) return Step::kEndPass;
  SessionState& session = batch.session();
  if (batch.wait.request != batch.pass.next) {
    constexpr int64_t kNsPerMs = 1'000'000;
    constexpr int64_t kForeverMs = int64_t{1} << 40;  // as good as: 34 years
    batch.wait = {};
    batch.wait.request = batch.pass.next;
    if (*timeout_ms != 0) {
      batch.wait.deadline_ns = clock_->MonotonicNs() + std::min(*timeout_ms, kForeverMs) * kNsPerMs;
    }
    (void)session.TakeUnblocked();  // of an earlier wait
  }
  const WaitEnd end = session.closed() ? WaitEnd::kClosed : batch.wait.end();
  if (end != WaitEnd::kNone) return EndBlocking(batch, request, end);

  keyspace::DueKeys due(clock_);
  const StripeLock lock(*keyspace_, commands::CommandTable::Stripes(*request.command, args),
                        LockMode::kSharedBriefly, ThreadMayBlock());
  if (!lock.held()) return HandOver(batch, request);
  const keyspace::Db db(*keyspace_, request.db, ReadAccess(&due));
  RestoreKeys(batch, request);
  const bool ready = batch.wait.waited() && blocking.type != keyspace::Type::kStream
                         ? FindServingKey(batch, request, db)
                         : blocking.ready(args, db);
  // As a write it deletes all that is past its time, and each time that it looks.
  if (MustExpireFirst(batch, request, due) || (!ready && MayExpire(batch, request, due))) {
    return ExpireFirst(batch, request, due);
  }
  request.expiry_proposed = false;
  if (ready) {
    session.SetBlocked(false);
    if (!blocking.needs_key || !batch.wait.waited()) return std::nullopt;
    const std::string_view why = WhyGone(request, args, db);
    if (why.empty()) return std::nullopt;
    AnswerWaiting(batch, request, [why](ReplyWriter& reply) { reply.Error(why); });
    return Step::kDone;
  }
  if (!batch.wait.waited() && blocking.resolve != nullptr) {
    size_t i = 0;
    for (std::string& arg : blocking.resolve(args, db)) {
      batch.requests.ReplaceArg(request, i++, batch.requests.Keep(std::move(arg)));
    }
  }
  session.SetBlocked(true);
  blocked_->Add(batch, &db);  // with the stripes held: no change is missed
  return Step::kBlocked;
}

// A client that waits is served from the key that got the element. So that key comes first in its command, whatever the
// keys before it hold by now: a value of another type would be an error.
void Executor::ServeFrom(Batch& batch, Request& request, std::string_view key) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  if (blocking.type == keyspace::Type::kStream || blocking.first_key_only) return;
  const Args args = batch.ArgsOf(request);
  const std::vector<int> keys = KeysOf(*request.command, args);
  while (batch.wait.keys_passed < keys.size() &&
         args[static_cast<size_t>(keys[batch.wait.keys_passed])] != key) {
    ++batch.wait.keys_passed;
  }
  for (size_t i = batch.wait.keys_passed; i > 0; --i)
    SwapKeys(batch, request, keys[i - 1], keys[i]);
}

void Executor::RestoreKeys(Batch& batch, Request& request) {
  const size_t passed = std::exchange(batch.wait.keys_passed, 0);
  if (passed == 0) return;
  const std::vector<int> keys = KeysOf(*request.command, batch.ArgsOf(request));
  for (size_t i = 0; i < passed; ++i) SwapKeys(batch, request, keys[i], keys[i + 1]);
}

void Executor::SwapKeys(Batch& batch, const Request& request, int a, int b) {
  const Args args = batch.ArgsOf(request);
  const auto first = static_cast<size_t>(a);
  const auto second = static_cast<size_t>(b);
  const std::string_view key = args[first];
  batch.requests.ReplaceArg(request, first, args[second]);
  batch.requests.ReplaceArg(request, second, key);
}

// For a client that has waited: a key of another type is not what it waits for.
bool Executor::FindServingKey(Batch& batch, Request& request, const keyspace::Db& db) {
  const commands::Blocking& blocking = *request.command->spec->blocking;
  const Args args = batch.ArgsOf(request);
  std::vector<int> keys = KeysOf(*request.command, args);
  if (blocking.first_key_only) keys.resize(1);
  for (const int i : keys) {
    const std::string_view key = args[static_cast<size_t>(i)];
    const keyspace::Object* const object = db.FindNoTouch(key);
    if (object == nullptr || object->type() != blocking.type) continue;
    ServeFrom(batch, request, key);
    return true;
  }
  return false;
}

// True if the write may serve a client that waits. Scripts count by the keys that they declare.
bool Executor::ServesWaiters(const Request& request, Args args) const {
  const auto serves = [this](const commands::Command& command, Args of) {
    return command.Is(commands::kWrite) && MayAddElements(command) && NamesAwaitedKey(command, of);
  };
  if (request.state == RequestState::kWrite) return serves(*request.command, args);
  if (request.state != RequestState::kExec) return false;
  const auto& queued = request.transaction->queue.commands();
  return std::any_of(queued.begin(), queued.end(), [&](const QueuedCommands::Queued& each) {
    return serves(*each.command, std::vector<std::string_view>(each.args.begin(), each.args.end()));
  });
}

Executor::Step Executor::EndBlocking(Batch& batch, Request& request, WaitEnd end) {
  SessionState& session = batch.session();
  const bool by_error = session.TakeUnblocked();
  request.suppressed =
      batch.wait.suppressed.value_or(false);  // decided by a try that found nothing
  if (end == WaitEnd::kClosed || end == WaitEnd::kShutdown) {
    session.CloseAfterReply();
    Answer(batch, request, [](ReplyWriter&) {});
    return Step::kDone;
  }
  if (by_error) return Refuse(batch, request, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
  AnswerWaiting(batch, request, [](ReplyWriter& reply) { reply.NullArray(); });
  return Step::kDone;
}

// Counts as a call.
void Executor::AnswerWaiting(Batch& batch, Request& request,
                             FunctionRef<void(ReplyWriter&)> write) {
  Answer(batch, request, [&](ReplyWriter& reply) {
    Timed(*request.command, batch, batch.ArgsOf(request), reply, [&] {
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
    const Request& request = batch.requests[i];
    if (request.state != RequestState::kWrite) continue;
    const std::optional<keyspace::Type> type = AddsElementsTo(*request.command);
    Batch* const waiter =
        type ? blocked_->TakeAhead(request.db, batch.ArgsOf(request)[1], *type, batch.priority())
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
  Request& request = batch.requests[batch.pass.next];
  RestoreKeys(batch, request);
  if (batch.wait.queue() != nullptr) ServeFrom(batch, request, batch.wait.queue()->key);
  if (!batch.session().closed()) (void)ExecuteWrite(batch, request);
  if (batch.has_pending_writes()) return true;
  const std::shared_ptr<HeldReply> held = std::move(batch.pass.held_reply);
  if (batch.requests[batch.pass.next].state != RequestState::kAnswered) {
    Resume(batch);  // it has to look for itself, and keeps its turn until then
    return false;
  }
  LeaveQueue(batch);  // it was refused
  ++batch.pass.next;
  Complete(batch);
  return false;
}

void Executor::WaitAgain(Batch& batch) {
  if (!batch.pass.reservation.empty()) ReleaseMemory(batch);
  --batch.pass.next;
  RestoreKeys(batch, batch.requests[batch.pass.next]);
  batch.session().SetBlocked(true);
  if (std::exchange(batch.pass.retry_keys, false)) return Resume(batch);
  blocked_->Add(batch);
}

}  // namespace kiwi::request

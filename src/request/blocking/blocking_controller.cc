#include "request/blocking/blocking_controller.h"

#include <algorithm>
#include <string>
#include <utility>
#include <vector>

#include "base/numbers.h"
#include "commands/core/args.h"
#include "commands/core/blocking.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/once_call.h"
#include "keyspace/slot_states.h"
#include "request/thread_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::Group;
using protocol::ReplyWriter;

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

// Once a command has waited, only a key of its type ends the wait. As in Valkey, it then fails if an
// earlier key holds another type.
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

// BlockedClients ends only the waits that it holds. A woken client whose pop was lost with a leader
// is not among them, and may have left or timed out meanwhile.
WaitEnd EndOfWait(const Batch& batch, const Request& request, int64_t now_ns) {
  const BlockedWait& wait = batch.wait;
  if (batch.session().closed()) return WaitEnd::kClosed;
  if (wait.end() != WaitEnd::kNone || !wait.waited()) return wait.end();
  if (!batch.WantsRetry()) return WaitEnd::kClosed;
  const bool attempted = request.state == RequestState::kWrite;
  const bool overdue = wait.deadline_ns != 0 && now_ns >= wait.deadline_ns;
  return attempted && overdue ? WaitEnd::kTimeout : WaitEnd::kNone;
}

// Returns false for the commands of types that no client can wait for.
bool MayUseAwaitedTypes(const Command& command) {
  const Group group = command.spec->group;
  return group != Group::kString && group != Group::kSet && group != Group::kHash &&
         group != Group::kHyperloglog && group != Group::kBitmap;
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

// Parses "WAIT replicas timeout" or "WAITAOF local replicas timeout". The handler reports any
// error.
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
  // The command gets a pass of its own, so that earlier replies are sent however long it waits.
  if (batch.pass.next != batch.pass.begin || batch.has_pending_writes() ||
      !batch.outcome.replies.empty())
    return Step::kEndPass;
  if (!batch.next_blocks()) {
    batch.wait = {};
    batch.wait.request = batch.pass.next;
    batch.wait.deadline_ns = DeadlineNs(*timeout_ms);
    session.TakeUnblocked();  // Forget a CLIENT UNBLOCK that came too late for the previous wait.
  }
  if (const WaitEnd end = EndOfWait(batch, request, clock_->MonotonicNs()); end != WaitEnd::kNone)
    return AnswerEndedWait(batch, request, end);

  // Check the keys. The stripes stay locked until the client is queued, so no change is missed.
  keyspace::DueKeys due = reads_->NewDueKeys();
  const keyspace::StripeLock lock(*keyspace_,
                                  commands::CommandTable::Stripes(*request.command, args),
                                  keyspace::LockMode::kSharedBriefly, ThreadMayBlock());
  if (!lock.held()) return batch.MoveToWorker();
  if (reads_->SlotsChanged(batch)) return Step::kEndPass;
  // A client that has waited comes here before admission, which redirects it if its slot has left.
  const keyspace::SlotState slot = StateOfSlot(keyspace_->slots(), *request.command, args);
  if (slot == keyspace::SlotState::kForeign) return std::nullopt;
  const keyspace::Db db(*keyspace_, request.db, reads_->Now(&due));
  const Found found =
      slot == keyspace::SlotState::kServed ? FindResult(batch, request, db) : Found::kNothing;
  const bool has_result = found != Found::kNothing;
  // The dispatcher holds back new writes during CLIENT PAUSE. A client that blocked before the
  // pause keeps waiting here.
  batch.wait.paused = has_result && batch.wait.waited() && request.command->Is(commands::kWrite) &&
                      dispatcher_->paused();
  const bool ready = has_result && !batch.wait.paused;
  if (ready ? reads_->MustExpireFirst(batch, request, due)
            : reads_->MayExpire(batch, request, due)) {
    return reads_->ExpireFirst(batch, request, due);
  }
  request.expiry_proposed = false;
  // A monitor sees the command before any INFO that counts its client as blocked.
  if (!ready && !batch.wait.waited()) recorder_->Show(batch, Call::Of(batch, request));
  session.SetBlocked(!ready);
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
  const bool unblocked_by_error = session.TakeUnblocked();
  if (batch.pass.awaited_replicas) {
    if (unblocked_by_error) return recorder_->Reject(batch, request, kUnblockedError);
    return std::nullopt;
  }
  const std::optional<WaitArgs> wait = ParseWait(batch.ArgsOf(request), session.last_write());
  if (!wait || replica_waits_->IsOver(wait->awaited)) return std::nullopt;
  // Earlier replies are sent first, because a waiting client may receive push messages.
  if (!batch.outcome.replies.empty()) return Step::kEndPass;
  session.SetBlocked(true);
  batch.pass.awaited_replicas = true;
  replica_waits_->Add(&batch, wait->awaited, DeadlineNs(wait->timeout_ms));
  return Step::kBlocked;
}

// Returns the monotonic time at which a wait ends, or 0 for a wait without a timeout.
int64_t BlockingController::DeadlineNs(int64_t timeout_ms) const {
  constexpr int64_t kTimeoutMsMax = int64_t{1} << 40;  // 34 years in nanoseconds do not overflow.
  return timeout_ms == 0 ? 0
                         : clock_->MonotonicNs() + std::min(timeout_ms, kTimeoutMsMax) * 1'000'000;
}

Step BlockingController::AnswerEndedWait(Batch& batch, Request& request, WaitEnd end) {
  const bool unblocked_by_error = batch.session().TakeUnblocked();
  if (end == WaitEnd::kClosed || end == WaitEnd::kShutdown) {
    batch.session().CloseAfterReply();
    return batch.Answer(request, [](ReplyWriter&) {});
  }
  if (unblocked_by_error) return recorder_->Reject(batch, request, kUnblockedError);
  return AnswerUnserved(batch, request, {});
}

// Answers and reports a call with `error`, or with the reply for a timeout if that is empty.
Step BlockingController::AnswerUnserved(Batch& batch, Request& request, std::string_view error) {
  return batch.Answer(request, [&](ReplyWriter& reply) {
    CommandRecorder::Scope scope(recorder_, batch, Call::Of(batch, request), reply.buffer());
    error.empty() ? reply.NullArray() : reply.Error(error);
    scope.Finish();
  });
}

bool BlockingController::FinishAttempt(Batch& batch, std::string_view reply) {
  Pass& pass = batch.pass;
  // A key has changed its type, perhaps the one that woke the client. FindResult decides again.
  pass.retry_keys = reply.starts_with('-') && batch.wait.waited() &&
                    PopsFromAnyKey(batch.requests[batch.wait.request]);
  const bool null = ReplyWriter::IsNull(reply);
  pass.found_nothing = pass.retry_keys || null;
  blocked_->CommandDone(
      batch, null ? BlockedClients::Outcome::kFoundNothing : BlockedClients::Outcome::kAnswered);
  return pass.found_nothing;
}

void BlockingController::WaitAgain(Batch& batch) {
  batch.session().SetBlocked(true);
  blocked_->Add(batch);
}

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

// Further pushes stay in the pass, so that a pipeline of them needs only one sync.
bool BlockingController::MaySeeElements(const Batch& batch, const Request& request,
                                        Wakes wakes) const {
  if (wakes == Wakes::kNobody || request.command == nullptr || IsPush(*request.command))
    return false;
  return (wakes == Wakes::kByNamedKey && MayUseAwaitedTypes(*request.command)) ||
         NamesAwaitedKey(*request.command, batch.ArgsOf(request));
}

// Ignores the database, because MOVE and COPY write into another one.
bool BlockingController::NamesAwaitedKey(const Command& command, Args args) const {
  return std::ranges::any_of(KeyPositions(command, args),
                             [&](size_t i) { return blocked_->WaitsFor(args[i]); });
}

}  // namespace kiwi::request

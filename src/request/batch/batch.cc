#include "request/batch/batch.h"

#include <algorithm>
#include <array>
#include <memory>
#include <utility>

#include "base/thresholds.h"
#include "engine/applier.h"
#include "engine/command_kind.h"
#include "engine/loop_role.h"
#include "raft/node/entry_codec.h"

namespace kiwi::request {

// --- requests ---

void Requests::Clear() {
  ClearBounded(&args_);
  ClearBounded(&items_);
  if (!kept_.empty()) kept_.clear();
  block_.Reset();
  input_bytes_ = 0;
  cost_ns_ = 0;
  slow_ = on_keyspace_ = own_pace_ = false;
}

void Requests::Add(const commands::Command* command, size_t first_arg, scheduler::Priority priority,
                   uint64_t hash_seed) {
  const size_t count = args_.size() - first_arg;
  priority_ = priority;
  if (command != nullptr) {
    // EXEC counts as fast here, because the batch runner checks the queued commands.
    const commands::Args args(args_.data() + first_arg, count);
    const engine::LoopRole role = engine::LoopRoleOf(*command, args);
    const bool fast = role == engine::LoopRole::kRuns || command->Is(commands::Special::kExec);
    const bool on_keyspace = engine::IsOnKeyspace(*command);
    slow_ = slow_ || (!fast && role == engine::LoopRole::kNone);
    on_keyspace_ = on_keyspace_ || on_keyspace;
    own_pace_ = own_pace_ || (!fast && !on_keyspace) || command->Is(commands::kBlocking) ||
                command->spec->detached;
  }
  items_.push_back({.command = command,
                    .first_arg = static_cast<uint32_t>(first_arg),
                    .arg_count = static_cast<uint32_t>(count)});
  if (command == nullptr) return;
  if (const auto key = engine::HashFirstKey(*command, ArgsOf(items_.back()), hash_seed))
    items_.back().key = *key;
}

void Requests::AddFault(InputFault fault, std::string_view text) {
  items_.push_back({.command = nullptr,
                    .first_arg = static_cast<uint32_t>(args_.size()),
                    .arg_count = 1,
                    .fault = fault});
  args_.push_back(text);
}

void Requests::TakeInput(net::Connection& connection, size_t size) {
  block_ = connection.input().Take();
  connection.input().Consume(size);
  input_bytes_ = size;
  slow_ = slow_ || size > kFastBytes;
}

SharedBytes Requests::ShareInput() const {
  return {std::make_shared<const net::InputBlock>(block_.Share()), block_.allocation()};
}

void Freshness::OnProof(raft::ReadProof proof) {
  users_ = UserWait::kNone;
  grant_ = proof == raft::ReadProof::kLease ? ReadGrant::kLease : ReadGrant::kQuorum;
}

void Freshness::OnRefusal() {
  if (awaits_users()) {
    users_ = UserWait::kGivenUp;
  } else {
    refused_ = true;
  }
}

void Pass::Begin() {
  begin = applied.next = next;
  reads = PassReads(next);
  log.slow = applied.found_nothing = false;
  log.encoded.clear();
  log.removals.clear();
  log.side.clear();
}

void Pass::Clear() {
  begin = next = 0;
  needs_worker = false;
  freshness = {};
  held = false;
  awaited_slots_version = 0;
  memory.LeaveQueue();
  applied = {};
  ClearBounded(&log.encoded);
  if (!log.spliced.empty()) log.spliced = {};
  ClearBounded(&log.side);
  log.removals.clear();
}

void Batch::Reset() {
  if (submission.since_ns == 0 && requests.empty() && requests.bytes_held() == 0) return;
  submission = {};
  requests.Clear();
  trace_id = nullptr;
  pass.Clear();
  wait = {};
  large_args.reset();
  finish_lookup = nullptr;
  detached.reset();
  ClearBounded(&outcome.replies);
  outcome.shared.Clear();
  outcome.times = {};
}

uint64_t Batch::BeginPass(uint64_t slots_version) {
  pass.Begin();
  // A request that continues after uploading its large arguments is not admitted again. So keep the
  // version of the slot states under which it was admitted: its record is then skipped if the slots
  // have changed since.
  if (!IsUploaded(pass.next)) pass.slots_version = slots_version;
  outcome.deferred.copies_left() = kMaxBytesAtOnce;
  return pass.timer.Restart();
}

// The span keeps only the code of the first error, because the text may contain data.
void Batch::NoteError(std::string_view error) const {
  constexpr size_t kCodeBytesMax = 32;
  if (span == nullptr || !span->error_type.empty()) return;
  if (error.starts_with('-')) error.remove_prefix(1);
  span->error_type = error.substr(0, std::min(error.find_first_of(" \r\n"), kCodeBytesMax));
}

std::string* Batch::NextRecord(keyspace::StripeSet stripes) {
  if (!has_pending_writes()) BeginRecords(session_.user().digest);
  pass.log.stripes.Merge(stripes);
  return &pass.log.encoded;
}

void Batch::BeginRecords(uint64_t user_digest) {
  pass.log.user_digest = user_digest;
  pass.log.encoded.clear();
  pass.log.spliced.Clear();
  pass.log.stripes = {};
  raft::AppendGuard({.user = session_.user().name,
                     .digest = engine::GuardDigest(user_digest, pass.slots_version)},
                    &pass.log.encoded);
}

void Batch::AppendWrite(const Request& request) {
  // A command that is logged in another form, such as a script, may change more than its keys.
  const commands::Command& command = *request.command;
  keyspace::StripeSet stripes = keyspace::StripeSet::All();
  if (command.Is(commands::Special::kPublish)) {
    stripes = engine::StripesOfCall(command, ArgsOf(request), request.hashed_key());
  } else if (request.logged_args.empty() && engine::IsDataWrite(command)) {
    stripes = engine::StripesOrAll(command, ArgsOf(request), request.hashed_key());
  }
  raft::AppendCommand(static_cast<uint64_t>(request.db), LoggedArgsOf(request), NextRecord(stripes),
                      &pass.log.spliced,
                      wait.request == pass.begin && &request == &requests[pass.begin]
                          ? wait.logged
                          : raft::Waiter());
}

void Batch::AppendRemovals() {
  std::array<std::string_view, 2> args;
  for (const Removal& removal : pass.log.removals) {
    keyspace::StripeSet stripes;
    if (!removal.time_only) stripes.AddKey(removal.key);
    raft::AppendCommand(static_cast<uint64_t>(removal.db), removal.Args(&args),
                        NextRecord(stripes));
  }
}

void Batch::SealRecords() { raft::SealGuard(&pass.log.encoded, pass.log.spliced.bytes()); }

void Batch::RewindTo(size_t index) {
  while (pass.next > index) {
    Request& request = requests[--pass.next];
    request.state = RequestState::kWaiting;
    request.side_begin = request.side_end = 0;
  }
}

Step Batch::Answer(Request& request, FunctionRef<void(resp::ReplyWriter&)> write) {
  const size_t begin = reply_buffer().size();
  const size_t parts = outcome.deferred.parts();
  resp::ReplyWriter reply(&reply_buffer(), request.resp_version, &outcome.memory);
  write(reply);
  if (reply.refused()) [[unlikely]] {
    session_.NoteExceeded(ClientLimit::kContainer);
    session_.CloseAfterReply();
  }
  MarkAnswered(request, begin);
  if (request.suppressed) outcome.deferred.TakeBack(parts);
  return Step::kDone;
}

void Batch::MarkAnswered(Request& request, size_t begin) {
  DecideSuppression(request);
  if (request.suppressed) reply_buffer().resize(begin);
  request.state = RequestState::kAnswered;
  if (!has_pending_writes()) return;
  request.side_begin = static_cast<uint32_t>(begin);
  request.side_end = static_cast<uint32_t>(pass.log.side.size());
}

Step Batch::LeaveToApplier(Request& request, RequestState state) {
  DecideSuppression(request);
  request.state = state;
  return Step::kDone;
}

Step Batch::LogWrite(Request& request) {
  if (next_blocks() && wait.waited()) wait.logged.id = session_.id();
  if (next_blocks() && wait.deadline_ns != 0) {
    const int64_t left_ms = (wait.deadline_ns - SystemClock().MonotonicNs()) / kNsPerMs;
    wait.logged.timeout_ms = static_cast<uint64_t>(std::max<int64_t>(1, left_ms));
  }
  AppendWrite(request);
  MarkSlow(!engine::IsFast(*request.command, ArgsOf(request)));
  LeaveToApplier(request, RequestState::kWrite);
  // A blocking command may find nothing and wait again, so it must be the last request of its pass.
  if (!next_blocks()) return Step::kDone;
  wait.tried_late = wait.end() == WaitEnd::kTimeout;
  return Step::kLastOfPass;
}

// Decides whether CLIENT REPLY drops the request's reply. The decision is made only once, even if
// the request runs again, because each call of DropsReply consumes a pending CLIENT REPLY SKIP.
void Batch::DecideSuppression(Request& request) {
  if (std::exchange(request.suppression_decided, true)) return;
  const bool sends_messages =
      request.command != nullptr && request.command->Is(commands::Special::kSubscribe);
  request.suppressed = session_.DropsReply() && !sends_messages;
}

Step Batch::Reject(std::string_view error) {
  need.error = error;
  return Step::kReject;
}

Step Batch::RejectVerbatim(std::string_view error) {
  need.error = error;
  return Step::kRejectVerbatim;
}

Step Batch::Await(std::function<Event()> begin) {
  need.begin_event = std::move(begin);
  return Step::kAwaitEvent;
}

Step Batch::AwaitAfterReplies(std::function<Event()> begin) {
  need.begin_event = std::move(begin);
  return Step::kAwaitEventAfterReplies;
}

Step Batch::RetryAfter(runtime::Duration pause) {
  need.pause = pause;
  return Step::kRetryLater;
}

Step Batch::RemoveFirst(std::vector<Removal> removals) {
  pass.log.removals = std::move(removals);
  AppendRemovals();
  return Step::kEndPass;
}

}  // namespace kiwi::request

#include "request/batch.h"

#include <array>
#include <utility>

#include "base/thresholds.h"
#include "raft/node/entry_codec.h"

namespace kiwi::request {

void Pass::Begin() {
  begin = applied = small_end = next;
  attached_reads = small_calls = 0;
  slow = found_nothing = retry_keys = false;
  encoded.clear();
  removals.clear();
  side.clear();
}

void Pass::Clear() {
  begin = next = applied = small_end = attached_reads = small_calls = 0;
  slow = found_nothing = retry_keys = false;
  ClearBounded(&encoded);
  ClearBounded(&side);
  removals.clear();
  needs_worker = reads_refused = awaited_replicas = met_handover = false;
  given_up_slots_version = 0;
  read_grant = ReadGrant::kNone;
  login_wait = LoginWait::kNone;
}

void Batch::Reset() {
  requests.Clear();
  trace_id = nullptr;
  pass.Clear();
  wait = {};
  large_args.reset();
  ClearBounded(&outcome.replies);
  outcome.times = {};
}

uint64_t Batch::BeginPass(uint64_t slots_version) {
  pass.Begin();
  // An uploaded request is not admitted again, so its guard must demand the states of its admission.
  if (!IsUploaded(pass.next)) pass.slots_version = slots_version;
  outcome.deferred.copies_left() = kMaxBytesAtOnce;
  return pass.timer.Restart();
}

std::string* Batch::NextRecord() {
  if (!has_pending_writes()) BeginRecords(session_.user().digest);
  return &pass.encoded;
}

void Batch::BeginRecords(uint64_t user_digest) {
  pass.user_digest = user_digest;
  pass.encoded.clear();
  raft::AppendGuard(
      {.user = session_.user().name, .digest = GuardDigest(user_digest, pass.slots_version)},
      &pass.encoded);
}

void Batch::AppendRemovals() {
  std::array<std::string_view, 2> args;
  for (const Removal& removal : pass.removals) {
    raft::AppendCommand(static_cast<uint64_t>(removal.db), removal.Args(&args), NextRecord());
  }
}

Step Batch::Answer(Request& request, FunctionRef<void(protocol::ReplyWriter&)> write) {
  const size_t begin = reply_buffer().size();
  const size_t parts = outcome.deferred.parts();
  protocol::ReplyWriter reply(&reply_buffer(), request.resp_version);
  write(reply);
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
  request.side_end = static_cast<uint32_t>(pass.side.size());
}

Step Batch::LeaveToApplier(Request& request, RequestState state) {
  DecideSuppression(request);
  request.state = state;
  return Step::kDone;
}

// CLIENT REPLY SKIP counts requests, so a blocking command that runs again must not ask again.
void Batch::DecideSuppression(Request& request) {
  if (std::exchange(request.suppression_decided, true)) return;
  const bool sends_messages =
      request.command != nullptr && request.command->Is(commands::Special::kSubscribe);
  request.suppressed =
      session_.TakeReplyGate() == SessionState::ReplyGate::kDrop && !sends_messages;
}

Step Batch::EndPassAfterRequest() {
  ++pass.next;
  return Step::kEndPass;
}

Step Batch::MoveToWorker() {
  pass.needs_worker = true;
  return has_pending_writes() ? Step::kEndPass : Step::kMoveToWorker;
}

Step Batch::RemoveFirst(std::vector<Removal> removals) {
  pass.removals = std::move(removals);
  AppendRemovals();
  return Step::kEndPass;
}

}  // namespace kiwi::request

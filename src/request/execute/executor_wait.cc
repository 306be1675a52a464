// WAIT and WAITAOF: put off, without a thread, until other nodes have the connection's last write.
#include <algorithm>
#include <optional>
#include <utility>

#include "base/numbers.h"
#include "request/blocking/replica_waits.h"
#include "request/execute/executor.h"
#include "request/session/session_state.h"

namespace kiwi::request {

using commands::Args;

namespace {

struct WaitRequest {
  AwaitedNodes awaited;
  int64_t timeout_ms = 0;
};

// The arguments: replicas, timeout; of WAITAOF with this node's own log in front. Nothing where
// they make no sense: the handler says so.
std::optional<WaitRequest> ReadRequest(Args args, raft::LogIndex index) {
  const bool synced = args.size() == 4;
  int64_t own = 0;
  int64_t replicas = 0;
  WaitRequest request;
  if ((synced && !ParseInt64(args[1], &own)) || !ParseInt64(args[args.size() - 2], &replicas) ||
      !ParseInt64(args.back(), &request.timeout_ms)) {
    return std::nullopt;
  }
  if (own < 0 || own > 1 || request.timeout_ms < 0 || (synced && replicas < 0)) return std::nullopt;
  request.awaited = {.index = index,
                     .replicas = static_cast<uint64_t>(std::max<int64_t>(replicas, 0)),
                     .synced = synced,
                     .own = own == 1};
  return request;
}

}  // namespace

// Ends a WAIT that need not wait any longer. Returns the error that CLIENT UNBLOCK asked for, or nothing.
std::string_view Executor::EndWait(Batch& batch) {
  if (!std::exchange(batch.pass.waited, false)) return "";
  batch.session().SetBlocked(false);
  return batch.session().TakeUnblocked() ? "UNBLOCKED client unblocked via CLIENT UNBLOCK" : "";
}

bool Executor::MustWait(const Batch& batch, Args args) const {
  const auto request = ReadRequest(args, batch.session().last_write());
  return request && !replica_waits_->IsOver(request->awaited);
}

void Executor::AwaitReplicas(Batch& batch) {
  const Args args = batch.ArgsOf(batch.requests[batch.pass.next]);
  const auto request = ReadRequest(args, batch.session().last_write());
  KIWI_CHECK(request.has_value(), "WAIT was put off with arguments that it refuses");
  const int64_t timeout_ms = request->timeout_ms;
  constexpr int64_t kNsPerMs = 1'000'000;
  constexpr int64_t kForeverMs = int64_t{1} << 40;  // as good as: 34 years
  const int64_t deadline_ns =
      timeout_ms == 0 ? 0 : clock_->MonotonicNs() + std::min(timeout_ms, kForeverMs) * kNsPerMs;
  (void)batch.session().TakeUnblocked();  // of an earlier wait
  batch.session().SetBlocked(true);
  batch.pass.waited = true;  // once it is resumed
  replica_waits_->Add(&batch, request->awaited, deadline_ns);
}

}  // namespace kiwi::request

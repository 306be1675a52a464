// One connection's batch of requests on its way through the server. One object a connection, reused: at most
// one batch of it is under way.
//
// A batch has one owner at a time, and only the owner touches it:
//
//   the session          on its loop: parses the requests, submits the batch, and gets it back with the replies
//   the priority channel from Dispatcher::Submit or Resume until a thread calls Run
//   the batch runner     on that thread, for one pass
//   the node             from Propose until the writes of the pass are committed, or have failed
//   the applier          while it applies them
//   whoever lets the next request wait (Node::AwaitRead, BlockedClients, ReplicaWaits), until Resume
//
// Handing the batch on is the last thing that an owner does with it: another thread may have it at return.
//
// Executing goes in passes. A pass walks the requests in order: what can be answered at once is;
// writes are encoded for the log; a fast read behind a write of the same pass is attached to that
// log position and run there by the applier; anything that must see the writes and is not fast ends
// the pass, as do too many bytes of replies, and a read that meets a key whose time has
// come since the last entry (keyspace/due_keys.h): it runs in the next pass, behind the key's deletion. A
// read on a loop that finds its stripes held moves the batch to a worker, where the pass goes on with
// it. After the pass, its replies leave; then the next one.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/ticks.h"
#include "base/trace.h"
#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "keyspace/due_keys.h"
#include "net/loop.h"
#include "raft/node/read_queue.h"
#include "request/admission/breaker_watch.h"
#include "request/admission/removal.h"
#include "request/apply/local_proposal.h"
#include "request/blocking/blocked_wait.h"
#include "request/session/requests.h"
#include "request/session/session_state.h"
#include "request/stage_stats.h"
#include "runtime/priority_channel.h"

namespace kiwi::request {

class Batch;
struct LargeArgs;  // request/execute/large_args.h

// A pass ends when its replies exceed this size, so that they can leave.
inline constexpr size_t kPassReplyBytesMax = 1 << 20;

// Tells the batch runner how to continue. After any step but kDone, the request that `Pass::next` names
// runs from its start later.
enum class Step : uint8_t {
  kDone,          // The request is answered, or the applier will answer it.
  kEndPass,       // The pass's writes must be applied and its replies sent first.
  kAwaitRead,     // This node's data must become fresh enough first.
  kMoveToWorker,  // The request needs a thread that may block.
  kUpload,        // The request's large arguments must be logged first.
  kBlocked,       // The client waits, and another thread may own the batch already.
};

// The reason why reads of a batch may run on this node. kNone: they may not. kWeak: the connection accepts
// older data. kQuorum, kLease: a quorum or the leader's lease proves that they see all acknowledged writes.
enum class ReadGrant : uint8_t { kNone, kWeak, kQuorum, kLease };

// The loop writes this when it submits a pass. The batch runner asks the circuit breaker again when it takes the pass
// from the queue.
struct Submission {
  int64_t since_ns = 0;
  bool timed = false;  // its response time is measured
  // For the circuit breaker:
  bool judged = false;   // how the pass ends is counted
  bool refused = false;  // its requests on the keyspace are answered -TRYAGAIN
  bool probe = false;
};

// How far the requests are executed. Written by the batch runner, and by the applier where it says so.
struct Pass {
  // --- the pass under way: requests [begin, next) ---
  size_t begin = 0;
  size_t next = 0;     // the first request not executed
  size_t applied = 0;  // the applier's: the first one not applied; then it counts `removals`
  size_t attached_reads = 0;
  size_t small_calls = 0;      // not fast ones that work on small values
  bool slow = false;           // applying it may take long
  bool found_nothing = false;  // the applier's: its command, which a blocked client had waited for
  // The applier's: the pop failed on one key. The others are looked at before it waits again.
  bool retry_keys = false;
  std::string encoded;  // records for the log
  std::string side;     // replies of requests executed before an earlier write was applied
  // Keys that the pass's last records remove before the next request runs: those that it found expired, or
  // that make room for it.
  std::vector<Removal> removals;
  // The pass's share of the memory budget: bytes taken, bytes left of them, and bytes that its writes may add.
  struct Reservation {
    uint64_t taken = 0;
    uint64_t left = 0;
    uint64_t growth = 0;
    uint64_t freeing = 0;    // by `removals`
    uint64_t overshoot = 0;  // The writes may exceed maxmemory by this much.
    bool awaited = false;    // The pass only frees memory for the next request, or waits for it.
  };
  Reservation reservation;
  LapTimer timer;
  // Points to the batch whose write woke clients, and is shared by that batch and theirs. The last owner
  // completes it, so its client sees the elements gone, as in Redis.
  std::shared_ptr<Batch> held_reply;

  // --- for the rest of the batch ---
  bool needs_worker = false;  // no net loop may go on with it
  ReadGrant read_grant = ReadGrant::kNone;
  bool reads_refused = false;     // nobody said in time how fresh this node's data are
  bool awaited_replicas = false;  // the next request, WAIT, has waited

  void Begin();  // the next pass
  void Clear();  // for the next batch
};

// The result of a pass, for the session. The batch runner writes it first, then the applier.
struct PassOutcome {
  std::string replies;  // in order; what the loop will write
  // Parts of replies that a worker writes after the pass, without locks.
  commands::DeferredReply deferred{MayBlock::kYes};
  BatchEnd end = BatchEnd::kDone;
  PassTimes times;  // `dequeued` if timed, the rest if sampled
};

// The channel, the loop and the node call a batch through its virtual functions. The session implements them, so
// that this header needs neither the session nor the batch runner.
class Batch : public runtime::Task,
              public net::LoopTask,
              public LocalProposal,
              public raft::ReadWaiter {
 public:
  explicit Batch(SessionState* session) : session_(*session) {}

  Requests requests;
  TraceId trace_id;      // null: its client does not trace it
  WatchedBatch watched;  // belongs to the loop, whoever owns the batch
  Submission submission;
  Pass pass;
  BlockedWait wait;  // of the next request, if it blocks
  // The large arguments of the request `large_request`. Null: no request has any.
  std::shared_ptr<LargeArgs> large_args;
  size_t large_request = 0;
  PassOutcome outcome;

  // The session, before it parses the next requests.
  void Reset();
  // The batch runner, before the next request runs: forgets what the last pass has left. Returns the time in Ticks.
  uint64_t BeginPass();
  bool has_pending_writes() const { return !pass.encoded.empty(); }
  bool finished() const { return pass.next >= requests.size(); }
  bool needs_worker() const { return requests.slow() || pass.needs_worker; }
  // Returns true if the next request is a blocking command that `wait` describes.
  bool next_blocks() const { return wait.request == pass.next; }
  // Returns true if the next request has been blocked at least once.
  bool next_has_blocked() const { return next_blocks() && wait.waited(); }
  // Returns true if a request may write or publish. On the session's loop, before the batch is submitted.
  virtual bool MayReplicate() const = 0;
  SessionState& session() { return session_; }
  const SessionState& session() const { return session_; }
  // Returns true if the request's large arguments were uploaded.
  bool IsUploaded(size_t request) const {
    return large_args != nullptr && request == large_request;
  }
  commands::Args ArgsOf(const Request& request) const { return requests.ArgsOf(request); }
  commands::Args LoggedArgsOf(const Request& request) const {
    return request.logged_args.empty() ? ArgsOf(request) : commands::Args(request.logged_args);
  }
  // Returns true if maxmemory applies to the next request. A woken client only moves an element.
  bool NeedsMemory(const Request& next) const {
    return next.command->Is(commands::kDenyOom) && !next_has_blocked();
  }

  // --- ways to finish or postpone the next request ---
  // Calls `write` for the reply, which leaves behind those of the pass's pending writes.
  Step Answer(Request& request, FunctionRef<void(protocol::ReplyWriter&)> write);
  // Finishes a request whose reply the caller has appended, from the offset `begin` on.
  void MarkAnswered(Request& request, size_t begin);
  // Lets the applier answer the request at the pass's log position.
  Step LeaveToApplier(Request& request, RequestState state);
  // Ends the pass behind a request that was left to the applier.
  Step EndPassAfterRequest();
  // Continues the batch on a worker, after the pending writes if there are any.
  Step MoveToWorker();
  // Ends the pass with records that remove keys.
  Step RemoveFirst(std::vector<Removal> removals);
  // Ends the pass with a record that changes no key, and so waits for the entries before it.
  Step AwaitBarrier() { return RemoveFirst({{.time_only = true}}); }

  // Moves the reply of a request that was answered behind pending writes to its place.
  void AppendEarlyReply(const Request& request) {
    outcome.replies.append(pass.side, request.side_begin, request.side_end - request.side_begin);
  }

  // --- raft::Proposal ---
  std::string_view records() const final { return pass.encoded; }
  void Logged() final { pass.encoded = std::string(); }
  runtime::Priority priority() const final { return requests.priority(); }
  bool slow() const final { return pass.slow; }
  uint64_t growth() const final { return pass.reservation.growth; }
  raft::LogTimes* log_times() final { return outcome.times.sampled ? &outcome.times.log : nullptr; }
  raft::EntryTrace trace() const final {
    return {.id = trace_id == nullptr ? std::string_view() : std::string_view(*trace_id)};
  }

 private:
  std::string& reply_buffer() { return has_pending_writes() ? pass.side : outcome.replies; }
  void DecideSuppression(Request& request);

  SessionState& session_;
};

}  // namespace kiwi::request

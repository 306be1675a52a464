// A batch carries the requests of one connection through the server. Each connection reuses one
// Batch object, so it has at most one batch in flight.
//
// --- passes ---
//
// A batch is executed in passes. A pass goes through the requests in order. It answers a request at
// once if it can, and encodes writes for the log. A read that follows a write of the same pass is
// "attached": the applier runs it at that write's log position, and defers the reply if it is long.
// A short script that cannot write is attached too. The replies of a pass are sent before the next
// pass begins. A pass ends early if its replies grow too large, or if the next request must see the
// pass's writes and cannot be attached, such as KEYS.
//
// No other client's write can come between the requests of a pass. So a WATCH that follows a write
// is "elided": it registers no keys. This holds only if the same pass reaches the EXEC, DISCARD or
// UNWATCH without another write. Otherwise the pass is rewound to end before the WATCH.
//
// --- states ---
//
// A batch has one owner at a time, and only the owner may touch it. The state follows from who that
// is. After handing the batch on, the old owner must not touch it, because another thread may be
// running it already. One trip from IDLE back to IDLE is a pass. Below, a function that is named
// without a class belongs to BatchRunner.
//
//     +-----------------> IDLE
//     | Session::          | Session::Submit, unless CLIENT PAUSE holds the batch
//     | RunOnLoop          v
//     |                  QUEUED <-------------- Dispatcher::Resume ---------------+
//     |                    | ClientBatch::Run                                     |
//     |        Complete    v                                                      |
//  RETURNING <--------- RUNNING --------- Wait, if a stage asks for it -------> PARKED
//     ^                    | Propose                                             |  ^
//     |                    v                                                     |  |
//     +--- OnFailed --- PROPOSED <------- RunWoken, for a blocked client --------+  |
//     |     BatchApplier:: |  ^                                                     |
//     |         ApplyBatch v  | OnSkipped, if the guard has failed                  |
//     +--- OnApplied -- APPLYING -- OnApplied, if a blocking command found nothing -+
//
//   state      owner                 thread
//   IDLE       the session           The session's loop, which sends replies and parses requests.
//   QUEUED     a priority channel    None. The channel is that of its loop, or that of the workers.
//   RUNNING    the batch runner      A worker, or the session's loop if the batch is fast.
//   PARKED     one of these:         None. The batch waits for:
//                Node::AwaitRead       this node's data to become fresh enough
//                BlockedClients        a key, as in BLPOP
//                ParkedBatches         an event or a time (Step)
//   PROPOSED   the Raft node         None. If the proposal fails, OnFailed runs on any thread.
//   APPLYING   the applier           The holder of the apply lock, which may change midway.
//   RETURNING  the session's loop    None. The replies may first wait for the clients that the pass
//                                    has woken (Pass::held_reply), or for other nodes.
//
// A batch is also queued again if it needs a worker, as for deferred replies, or if a blocking
// command must start over. Its session may withdraw it from BlockedClients.
//
// Unless its records were skipped, a batch has no unapplied writes when it is parked or moves to a
// worker. So RunPass can simply call Batch::BeginPass again and continue at `pass.next`. The
// replies so far stay in `outcome`.
#pragma once

#include <algorithm>
#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/clock.h"
#include "base/function_ref.h"
#include "base/memory_account.h"
#include "base/runtime/future.h"
#include "base/scheduler/priority.h"
#include "base/scheduler/priority_channel.h"
#include "base/splices.h"
#include "base/thresholds.h"
#include "base/trace.h"
#include "commands/core/command.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/detached.h"
#include "commands/core/expiry_args.h"
#include "engine/transaction.h"
#include "keyspace/due_keys.h"
#include "keyspace/keyspace.h"
#include "net/connection.h"
#include "net/loop.h"
#include "net/resp/reply_writer.h"
#include "raft/node/proposal.h"
#include "raft/node/read_queue.h"
#include "request/batch/breaker.h"
#include "request/batch/memory_queue.h"
#include "request/batch/session_state.h"
#include "request/batch/stats.h"

namespace kiwi::request {

// --- requests ---
//
// The requests of a batch are views into the input buffer of their connection.
//
// The session parses the requests. Once it has submitted the batch, no request is added or removed.
// The owner of the batch only records how each request was executed, and may replace arguments.

// Where the reply to a request comes from.
enum class RequestState : uint8_t {
  kWaiting,   // The request has not been executed yet.
  kAnswered,  // Already in PassOutcome::replies, or in PassLog::side at [side_begin, side_end).
  kWrite,     // The applier replies when it applies the request's record.
  kRead,      // The applier runs the read at the pass's log position.
  kExec,      // The applier runs the transaction at the pass's log position.
};

// Why a request could not be parsed.
enum class InputFault : uint8_t {
  kNone,
  kMalformed,  // The connection will close.
  kNoRoom,     // The request did not fit into memory, and was skipped.
};

struct Request {
  // --- as parsed ---
  const commands::Command* const command;  // Null for an unknown command.
  const uint32_t first_arg;
  const uint32_t arg_count;
  const InputFault fault = InputFault::kNone;  // If set, the only argument is the error text.
  keyspace::HashedKey key = {};  // Unset unless the first argument is a key of moderate size.

  // --- written by the runner ---
  int db = 0;                // The session's database at execution.
  uint8_t resp_version = 2;  // The session's protocol version at execution.
  uint16_t retries = 0;      // How often the request has waited after Step::kRetryLater.
  bool tracking_decided = false;
  bool tracked = false;  // CLIENT TRACKING applies to the keys that this request reads.

  // --- written by Batch, when a stage answers or logs the request ---
  RequestState state = RequestState::kWaiting;
  bool suppression_decided = false;
  bool suppressed = false;  // CLIENT REPLY OFF or SKIP drops the reply.
  uint32_t side_begin = 0;
  uint32_t side_end = 0;

  // --- written by one stage each ---
  bool on_replica = false;  // Admission. See Placement::on_replica.
  bool looked_up = false;   // PeerLookups has asked the other nodes.
  bool reported = false;    // TransactionRunner has counted this WATCH or MULTI.
  // ReadPath has proposed to delete the read's expired keys. Reset if the read must try again.
  bool expiry_proposed = false;
  uint8_t expiry_failures = 0;  // How often that proposal has failed.
  // The transaction of an EXEC request. It is kept until the batch ends, because deferred replies
  // may refer to its arguments.
  std::unique_ptr<engine::Transaction> transaction;
  // The logged form of a script, a ONCE or a write with uploads. Empty for other commands.
  std::vector<std::string_view> logged_args;

  const keyspace::HashedKey* hashed_key() const {
    return key.text.data() != nullptr ? &key : nullptr;
  }
  bool is_exec() const { return command != nullptr && command->Is(commands::Special::kExec); }
};

// Empties a string or a vector, and frees its memory if a large batch has made it grow.
template <typename Buffer>
void ClearBounded(Buffer* buffer) {
  constexpr size_t kMaxKeptBytes = 64 << 10;
  if (buffer->capacity() * sizeof(typename Buffer::value_type) > kMaxKeptBytes) {
    Buffer().swap(*buffer);  // Assigning an empty string would keep the memory.
  } else {
    buffer->clear();
  }
}

class Requests {
 public:
  // --- for the session, before it submits the batch ---
  void Clear();
  // The parser appends the next request's arguments to this vector. Add then creates a request from
  // the arguments at index `first_arg` and beyond. `hash_seed` is that of the keyspace.
  std::vector<std::string_view>& parsed_args() { return args_; }
  void Add(const commands::Command* command, size_t first_arg, scheduler::Priority priority,
           uint64_t hash_seed);
  void AddCost(int64_t ns) { cost_ns_ += ns; }
  // Adds a final request that reports a parse error. `text` must outlive the request.
  void AddFault(InputFault fault, std::string_view text);
  // Consumes the first `size` bytes of the connection's input, and keeps them alive because the
  // arguments point into them.
  void TakeInput(net::Connection& connection, size_t size);

  // --- for the owner of the batch ---
  // Does not copy `text`, which must live as long as the requests. Keep gives a string that
  // lifetime.
  void ReplaceArg(const Request& request, size_t index, std::string_view text) {
    args_[request.first_arg + index] = text;
  }
  std::string_view Keep(std::string text) { return kept_.emplace_back(std::move(text)); }
  Request& operator[](size_t index) { return items_[index]; }

  // --- accessors ---
  const Request& operator[](size_t index) const { return items_[index]; }
  size_t size() const { return items_.size(); }
  bool empty() const { return items_.empty(); }
  commands::Args ArgsOf(const Request& request) const {
    return {args_.data() + request.first_arg, request.arg_count};
  }
  size_t arg_count() const { return args_.size(); }
  size_t bytes_held() const { return input_bytes_; }
  // Returns true if the input is large enough for the keyspace to adopt it as a value, and not too
  // large (keyspace::Uploads::Loan).
  bool may_lend_input() const {
    return input_bytes_ >= kSharedValueBytesMin && block_ && block_.capacity() <= kMaxBytesAtOnce;
  }
  // Returns the allocation that holds the input. Requires may_lend_input().
  SharedBytes ShareInput() const;
  // All requests of a batch have the same priority.
  scheduler::Priority priority() const { return priority_; }
  // Returns true if the requests must not run on a net loop.
  bool slow() const { return slow_; }
  // Returns true if a request uses the keyspace, so that the circuit breaker applies to the batch.
  bool on_keyspace() const { return on_keyspace_; }
  int64_t cost_ns() const { return cost_ns_; }  // See CostModel.
  // Returns true if a request may be slow by design (BLPOP, WAIT, DEBUG, RAFT commands and so on).
  bool own_pace() const { return own_pace_; }

 private:
  // The arguments of all requests are views into block_, kept_ or constants.
  std::vector<std::string_view> args_;
  std::vector<Request> items_;
  net::InputBlock block_;
  std::deque<std::string> kept_;  // Owns the strings that replace parsed arguments.
  size_t input_bytes_ = 0;
  int64_t cost_ns_ = 0;
  scheduler::Priority priority_ = scheduler::Priority::kNormal;
  bool slow_ = false;
  bool on_keyspace_ = false;
  bool own_pace_ = false;
};

// --- passes ---

// An expired key that the server removes through the log before a client's command can run.
struct Removal {
  int db = 0;
  std::string key;
  // If true, the record removes no key and only advances the replicated clock.
  bool time_only = false;

  // Returns the arguments of the internal write. They point into `storage` and this object.
  commands::Args Args(std::array<std::string_view, 2>* storage) const {
    *storage = {commands::kExpireCommand, key};
    return commands::Args(*storage).first(time_only ? 1 : 2);
  }
};

struct BlockedQueue;

// The reason why a wait ended without a result.
enum class WaitEnd : uint8_t { kNone, kTimeout, kUnblocked, kClosed, kShutdown };

// The state of a blocking command, such as BLPOP, that waits in BlockedClients. The state persists
// across retries of the command.
class BlockedWait {
 public:
  static constexpr size_t kNoRequest = static_cast<size_t>(-1);

  // Set before the command waits for the first time.
  size_t request = kNoRequest;  // The index of the blocking request in the batch.
  int64_t deadline_ns = 0;      // Monotonic, or 0 for no timeout.
  int64_t alarm_ns = 0;     // The deadline, or an earlier time at which to check the keys again.
  bool paused = false;      // The command could run, but CLIENT PAUSE is holding it back.
  bool tried_late = false;  // It has tried to pop after its timeout.
  raft::Waiter logged;      // For the record of its next pop.
  bool awaited_replicas = false;  // The next request is a WAIT that has begun its wait.

  bool waited() const { return place_ != 0; }
  WaitEnd end() const { return end_; }

 private:
  friend class BlockedClients;
  uint64_t place_ = 0;  // Order of arrival among waiting clients. 0 before the first wait.
  WaitEnd end_ = WaitEnd::kNone;
  // The queue that woke the client. Set until the woken command ends.
  BlockedQueue* queue_ = nullptr;
  size_t demand_ = 0;       // The elements that it may take from there.
  bool withdrawn_ = false;  // It keeps its place while it moves to another loop.
};

class Batch;
struct LargeArgs;  // Defined in upload.h.

// A stage's answer to the batch runner: the request is finished, or it needs something. A stage
// that lets the request go on to the next stage returns nullopt instead.
//
// Only the runner waits. From kEndPass on, it first ends a pass that has pending writes, so a stage
// need not look for them. The request then runs again from the first stage.
enum class Step : uint8_t {
  kDone,            // The request is answered, or the applier will answer it.
  kLastOfPass,      // The applier will answer the request, and no other may follow in its pass.
  kReject,          // See Batch::Reject.
  kRejectVerbatim,  // See Batch::RejectVerbatim.
  // The client waits for a key, and another thread may own the batch already. This is the one wait
  // that a stage begins itself, because it must do so under the locks of the keys.
  kBlocked,

  kEndPass,       // The pass's writes must be applied and its replies sent.
  kMoveToWorker,  // The request needs a thread that may block.
  kAwaitRead,     // This node's data must become fresh enough.
  kAwaitUsers,    // This node should catch up with the ACL users, but not for long.
  kAwaitEvent,    // See Batch::Await.
  // Before these two waits, the runner also sends the replies so far.
  kAwaitEventAfterReplies,  // See Batch::AwaitAfterReplies.
  kRetryLater,              // See Batch::RetryAfter.
};

// Something for which a batch waits without a thread.
//
// With a deadline, the wait also ends when that expires, the client leaves or is unblocked, or the
// server stops. The future is then cancelled, so its work must not refer to the batch. Without a
// deadline it may, but it must end by itself within a bounded time, also at a shutdown.
struct Event {
  runtime::Future<Status> future;
  std::optional<runtime::Deadline> deadline = {};
};

// The grounds on which a batch may read this node's data:
//   - kNone: the batch may not read yet.
//   - kWeak: the connection accepts stale data.
//   - kUnmarked: a lease and its marks have covered the last read, and only that one.
//   - kQuorum, kLease: a quorum or the leader's lease has proven that the data include all
//     acknowledged writes.
enum class ReadGrant : uint8_t { kNone, kWeak, kUnmarked, kQuorum, kLease };

// A batch's proof that this node's data are fresh enough. It lasts for the rest of the batch,
// unless a command shows newer data from another node.
class Freshness {
 public:
  ReadGrant grant() const { return grant_; }
  // Returns true if the data are known to include all writes acknowledged before the batch.
  bool proven() const { return grant_ >= ReadGrant::kQuorum; }
  // Returns true if a wait for that proof has failed. The batch then does not wait again.
  bool refused() const { return refused_; }
  bool awaits_users() const { return users_ == UserWait::kWaiting; }
  bool may_await_users() const { return !proven() && !refused_ && users_ == UserWait::kNone; }

  void Grant(ReadGrant grant) { grant_ = grant; }
  void BeginAwaitingUsers() { users_ = UserWait::kWaiting; }
  // These two end a wait. After a failed wait for the users, the batch continues with its login
  // unconfirmed (authorizer.h).
  void OnProof(raft::ReadProof proof);
  void OnRefusal();

 private:
  enum class UserWait : uint8_t { kNone, kWaiting, kGivenUp };

  ReadGrant grant_ = ReadGrant::kNone;
  UserWait users_ = UserWait::kNone;
  bool refused_ = false;
};

// The timing of one pass, and its place in the queues. The session and the dispatcher write it.
struct Submission {
  int64_t since_ns = 0;
  bool timed = false;    // The response time of the pass is measured.
  bool refused = false;  // The workers' circuit is open, so requests on the keyspace ask it again.
  bool delayed = false;  // The pass has found the workers' queue full.
};

// The records of a pass. Only the methods of Batch write it.
struct PassLog {
  std::string encoded;
  Splices spliced;              // Large arguments that belong into `encoded`.
  keyspace::StripeSet stripes;  // The stripes that the records lock.
  uint64_t user_digest = 0;     // The ACL user's digest in the raft::Guard of `encoded`.
  bool slow = false;            // Applying the records may take long.
  // Expired keys that must be removed before the next request runs. Their records come last.
  std::vector<Removal> removals;
  std::string side;  // Replies held back until the earlier writes of the pass have been answered.
};

// Bounds the reads that one pass runs on a net loop or in the applier.
class PassReads {
 public:
  explicit PassReads(size_t first_request = 0) : small_end_(first_request) {}

 private:
  friend class ReadPath;
  size_t attached_reads_ = 0;
  size_t small_calls_ = 0;  // Calls that are not fast, and were tried on a loop or in the applier.
  size_t small_end_;        // The writes before this request are known not to produce large values.
};

// The memory that the writes of a pass have reserved, in bytes (memory/maxmemory.h).
class PassMemory {
 public:
  // Returns the growth that the leader must reserve again for a forwarded pass.
  uint64_t growth() const { return budget_.growth; }
  // Returns true if the pass is only a barrier, after which the next request may fit.
  bool awaited() const { return budget_.awaited; }
  // An upload proposes the growth with its first piece. The keyspace then counts the memory, so the
  // upload returns to the MemoryBudget what Shrink returns.
  uint64_t TakeGrowth() { return std::exchange(budget_.growth, 0); }
  uint64_t Shrink(uint64_t bytes) {
    bytes = std::min(bytes, budget_.taken);
    budget_.taken -= bytes;
    return bytes;
  }
  // Call this when the request that may have waited for memory is finished.
  void LeaveQueue() { place_.reset(); }

 private:
  friend class MemoryLimiter;
  // The share of maxmemory: `taken` in total, `growth` assigned to writes, and `left` not yet.
  struct Budget {
    uint64_t taken = 0;
    uint64_t left = 0;
    uint64_t growth = 0;
    uint64_t overshoot = 0;  // How far the writes may exceed maxmemory.
    bool awaited = false;
    bool incomplete = false;  // A script of the pass may add more than was reserved.
  };
  Budget budget_;
  std::vector<std::pair<int, Budget>> database_budgets_;  // The same for maxmemory-per-database.
  // The share of the node's account (memory/write_estimate.h).
  uint64_t peak_ = 0;
  uint64_t unapplied_ = 0;
  memory::Reservation held_{memory::Use::kWrites};  // Empty while peak_ is small.
  std::unique_ptr<MemoryQueue::Place>
      place_;  // Set while the next request waits for held_ to grow.
};

// The progress of a batch, grouped by the class that writes it. README.md lists the exceptions.
struct Pass {
  // --- BatchRunner ---
  size_t begin = 0;  // The current pass covers the requests [begin, next).
  size_t next = 0;   // The first request that has not been executed.
  // The version of the slot states just before the pass's first request was admitted. All nodes
  // skip the pass's records if the version has changed by the time they are applied.
  uint64_t slots_version = 0;
  // The guard failed while a slot was being handed over. Once the batch is resumed, RunPass
  // proposes the same requests again instead of beginning a pass.
  bool skipped = false;
  bool needs_worker = false;  // The rest of the batch must not run on a net loop.
  // Delays the reply to a write until the blocked clients that it woke are served, so that the
  // writer's next command sees the popped elements gone, as in Redis. Points to the writer's batch,
  // and is shared by that batch and the woken ones. Dropping the last reference returns the
  // writer's batch to its session.
  std::shared_ptr<Batch> held_reply;

  // --- Admission, for the rest of the batch ---
  Freshness freshness;
  bool held = false;  // An open circuit has kept the next request from running.
  uint64_t awaited_slots_version =
      0;  // The value of slots_version at the last wait for a handover.

  // --- BatchApplier ---
  struct Applied {
    // Below Pass::next this is a request index. From there on it counts through the removals.
    size_t next = 0;
    bool found_nothing = false;  // The command of a blocked client had nothing to pop.
    uint8_t runaway_passes = 0;  // For the rest of the batch. See commands/core/runaways.h.
  } applied;

  PassLog log;        // Batch
  PassReads reads;    // ReadPath
  PassMemory memory;  // MemoryLimiter
  LapTimer timer;     // CommandRecorder

  bool gave_up_on_slots() const { return awaited_slots_version == slots_version; }
  void Begin();  // Resets the state for the next pass.
  void Clear();  // Resets the state for the next batch.
};

// The result of a pass, for the session. The batch runner writes it first, then the applier.
struct PassOutcome {
  std::string replies;       // In request order.
  Splices shared;            // Large values that belong into `replies`.
  resp::ReplyMemory memory;  // For `replies`, or for PassLog::side.
  // Reply data that a worker writes after the pass, without holding locks.
  commands::DeferredReply deferred{MayBlock::kYes};
  // All times are set only if `times.sampled` is true. A timed or traced pass sets at least
  // `dequeued`.
  PassTimes times;
  uint64_t processor_ns =
      0;  // The time of the commands, until the session counts it for their user.

  size_t reply_bytes() const { return replies.size() + shared.bytes(); }
  resp::ReplyWriter WriterFor(const Request& request) {
    return {&replies, request.resp_version, &memory};
  }
};

// The priority channels and the Raft node call a batch through its virtual functions. ClientBatch
// implements them (batch_runner.h), so that this header does not depend on the batch runner.
class Batch : public scheduler::Task, public raft::Proposal, public raft::ReadWaiter {
 public:
  // `on_return` runs on the session's loop after each pass, and hands the batch to the session.
  Batch(SessionState* session, net::LoopTask* on_return)
      : session_(*session), on_return_(*on_return) {}

  Requests requests;
  TraceId trace_id;      // Null unless the batch is traced or sampled for a span.
  Span* span = nullptr;  // Null unless the batch has a span, which BatchTracer owns.
  WatchedBatch watched;
  Submission submission;
  // Not 0 while the batch is queued beyond the capacity of the workers' channel. Its session then
  // reads no further requests.
  std::atomic<int64_t> paused_since_ns{0};
  Pass pass;
  BlockedWait wait;  // The wait of the next request, if it blocks.
  // The large arguments of the request at `large_request`, or null.
  std::shared_ptr<LargeArgs> large_args;
  size_t large_request = 0;
  // Set by PeerLookups while the next request waits for other nodes. It uses their replies.
  std::function<std::optional<Step>()> finish_lookup;
  std::optional<commands::DetachedCall> detached;  // Set while the next request runs detached.
  PassOutcome outcome;
  // The details of the last Step that a stage has returned. The runner takes them.
  struct Need {
    std::string error;
    std::function<Event()> begin_event;
    runtime::Duration pause{};
  } need;

  // Empties the batch. The session calls this before it parses the next requests.
  void Reset();
  // Discards the state of the last pass, and returns the current time in Ticks. `slots_version` is
  // the current version of the slot states.
  uint64_t BeginPass(uint64_t slots_version);
  // Reports a failed request to the span of the batch, if there is one.
  void NoteError(std::string_view error) const;
  bool has_pending_writes() const { return !pass.log.encoded.empty(); }
  // Returns the buffer to which the pass's next record must be appended, which locks `stripes`. If
  // the buffer is empty, first writes a guard for the session's ACL user.
  std::string* NextRecord(keyspace::StripeSet stripes);
  // Discards the pass's records and writes a new guard. The guard holds only while the ACL user's
  // digest is `user_digest` and the slot states are at version pass.slots_version.
  void BeginRecords(uint64_t user_digest);
  // Appends the record of a write. It refers to the request's large arguments.
  void AppendWrite(const Request& request);
  // Appends the records for `pass.log.removals`.
  void AppendRemovals();
  // Keeps net loops from applying the pass's records, if `slow` is true.
  void MarkSlow(bool slow = true) { pass.log.slow |= slow; }
  void SealRecords();  // Completes the guard. Call this before the records are proposed.
  void DropRecords() { pass.log.encoded.clear(); }
  // Rewinds the pass to the request `index`. The requests from there on must have no records.
  void RewindTo(size_t index);
  bool finished() const { return pass.next >= requests.size(); }
  bool needs_worker() const { return requests.slow() || pass.needs_worker; }
  // Returns true if the next request is the blocking command whose state is in `wait`.
  bool next_blocks() const { return wait.request == pass.next; }
  // Returns true if the next request has been blocked at least once.
  bool next_has_blocked() const { return next_blocks() && wait.waited(); }
  // Returns true if the next request may write or publish.
  virtual bool MayReplicate() const = 0;
  net::LoopTask& on_return() { return on_return_; }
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
  // Returns true if maxmemory applies to the next request. It does not apply to a woken blocking
  // command, such as BLMOVE, which only moves an element.
  bool NeedsMemory(const Request& next) const {
    return next.command->Is(commands::kDenyOom) && !next_has_blocked();
  }

  // --- for the stages: ways to finish or postpone the next request ---
  // Calls `write` to produce the reply, which is sent after the replies to the pass's pending
  // writes.
  Step Answer(Request& request, FunctionRef<void(resp::ReplyWriter&)> write);
  // Marks the request as answered. The caller must already have appended its reply, starting at
  // offset `begin`.
  void MarkAnswered(Request& request, size_t begin);
  // Lets the applier answer the request at the pass's log position.
  Step LeaveToApplier(Request& request, RequestState state);
  // Adds the request's record to the pass, and leaves the request for the applier to answer. The
  // caller must already have reserved memory for the write.
  Step LogWrite(Request& request);
  // Has the runner answer with `error`. Inside MULTI, this makes EXEC fail. A rejected EXEC
  // discards its transaction and wraps the error in EXECABORT.
  Step Reject(std::string_view error);
  // Works like Reject, but never wraps the error, because clients act on its code, such as MOVED.
  Step RejectVerbatim(std::string_view error);
  // Has the runner call `begin` once the pass has no pending writes, and wait for its result. The
  // runner may also run the request again without calling `begin`.
  Step Await(std::function<Event()> begin);
  // Works like Await, for a wait so long that the client should first get its replies so far.
  Step AwaitAfterReplies(std::function<Event()> begin);
  // Has the runner release the request's memory, and run it again after `pause`.
  Step RetryAfter(runtime::Duration pause);
  // Ends the pass with records that remove keys.
  Step RemoveFirst(std::vector<Removal> removals);
  // Ends the pass with a no-op record, so that the next request runs after all earlier entries are
  // applied.
  Step AwaitBarrier() { return RemoveFirst({{.time_only = true}}); }

  // Appends a reply from `pass.log.side` to the replies. The applier calls this once it has
  // answered the writes that precede the request.
  void AppendEarlyReply(const Request& request) {
    outcome.replies.append(pass.log.side, request.side_begin,
                           request.side_end - request.side_begin);
  }

  // --- raft::ReadWaiter ---
  bool patient() const final { return !pass.freshness.awaits_users(); }

  // --- raft::Proposal ---
  std::string_view records() const final { return pass.log.encoded; }
  const Splices* splices() const final {
    return pass.log.spliced.empty() ? nullptr : &pass.log.spliced;
  }
  // A write is not retried after its client has disconnected. The retry could pop an element that
  // nobody receives, or overwrite what the client wrote after reconnecting.
  bool WantsRetry() const final {
    return !session_.closed() && !session_.input_ended() && !session_.record->killed();
  }
  // A client that has waited for its key or its upload keeps its place.
  bool sheddable() const override {
    return !wait.waited() && large_args == nullptr && pass.log.removals.empty();
  }
  int64_t cost_ns() const final {
    constexpr int64_t kReplyNs = 8000;  // The system call that sends the replies.
    return kReplyNs + requests.cost_ns();
  }
  // A woken batch inherits the priority of the writer whose reply waits for it. A client that has
  // waited for a key keeps its place before later ones, even if its user has stepped back.
  scheduler::Priority priority() const final {
    scheduler::Priority own = requests.priority();
    if (own == scheduler::Priority::kHeavy && wait.waited() &&
        wait.request == (watched.waits(Circuit::kLog) ? pass.begin : pass.next))
      own = scheduler::Priority::kNormal;
    return pass.held_reply == nullptr ? own : std::min(own, pass.held_reply->requests.priority());
  }
  bool slow() const final { return pass.log.slow; }
  raft::Stripes stripes() const final { return pass.log.stripes.bits(); }
  uint64_t growth() const final { return pass.memory.growth(); }
  raft::LogTimes* log_times() final { return outcome.times.sampled ? &outcome.times.log : nullptr; }
  raft::EntryTrace trace() const final {
    return {.id = trace_id == nullptr ? std::string_view() : std::string_view(*trace_id)};
  }

 private:
  std::string& reply_buffer() { return has_pending_writes() ? pass.log.side : outcome.replies; }
  void DecideSuppression(Request& request);

  SessionState& session_;
  net::LoopTask& on_return_;
};

}  // namespace kiwi::request

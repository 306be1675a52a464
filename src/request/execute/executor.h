// Executes batches: decides for each request whether it is refused, answered at once, proposed to
// the log, or attached to the log position of a write before it. Runs on whichever thread drains
// the channel; state of a connection is touched only by the thread that runs its batch.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <limits>
#include <optional>
#include <string>
#include <string_view>

#include "acl/log.h"
#include "base/function_ref.h"
#include "base/may_block.h"
#include "base/ticks.h"
#include "commands/core/command.h"
#include "commands/core/handler_call.h"
#include "commands/scripting/script_call.h"
#include "connection/push_queue.h"
#include "keyspace/due_keys.h"
#include "keyspace/keyspace.h"
#include "raft/node/node.h"
#include "request/admission/command_kind.h"
#include "request/admission/errors.h"
#include "request/admission/evictor.h"
#include "request/admission/memory_budget.h"
#include "request/batch.h"
#include "request/stats.h"

namespace kiwi::commands {
struct ScriptCommand;
struct ServerView;
}  // namespace kiwi::commands

namespace kiwi::pubsub {
class KeyspaceEvents;
class Monitors;
}  // namespace kiwi::pubsub

namespace kiwi::request {

class BlockedClients;
class Breaker;
class ClientGate;
class Dispatcher;
class Redirect;
class ReplicaWaits;
class SessionState;

// Limits of a pass.
inline constexpr size_t kMaxPassReplyBytes = 1 << 20;  // then the replies leave first
inline constexpr size_t kMaxAttachedReads = 128;       // behind one pass's writes
inline constexpr int64_t kMaxPassNs = 10'000'000;      // of a worker; then others have their turn

class Executor {
 public:
  // All outlive it.
  Executor(keyspace::Keyspace* keyspace, raft::Node* node, commands::ServerView* server,
           Stats* stats);
  ~Executor();
  Executor(const Executor&) = delete;
  Executor& operator=(const Executor&) = delete;

  // The loop whose thread this is, while it drains the channel; null on workers. A loop does at the end of an
  // iteration what workers do after each batch. Whether the thread may block is for ThreadMayBlock.
  // since: when the loop began to drain it, in Ticks.
  static void SetCurrentLoop(net::Loop* loop, uint64_t since);
  static net::Loop* CurrentLoop();
  // Returns kNo for net loops and for threads that hold stripes.
  static MayBlock ThreadMayBlock();

  // Call this before each RunPass. If the level's breaker has opened since, the batch is refused.
  void AskBreaker(Batch& batch);
  // Runs a pass and proposes its writes, or completes it.
  void RunPass(Batch& batch);
  // Hands the batch back to its connection's loop: at once if this is its thread.
  void Complete(Batch& batch);
  // Writes the remaining parts of an applied pass's replies, then calls Complete.
  void RunDeferredReply(Batch& batch);
  // Proposes the command that a blocked client has waited for; the applier calls it.
  void ProposeWoken(Batch& batch);
  // It found nothing when it was applied. Others may have the batch at return.
  void WaitAgain(Batch& batch);
  // Answers a pass whose writes failed as a whole.
  void FailPass(Batch& batch, raft::ProposalError error);

  // Returns true if the command waits while writes are paused (CLIENT PAUSE). queue: what its EXEC would run.
  bool MayReplicate(const commands::Command& command, commands::Args args,
                    const QueuedCommands& queue) const;
  // Runs an attached read, or a whole transaction, at a log position. False, with MayBlock::kNo: its stripes
  // are held, and nothing was done. What they leave is run behind the batch's pass.
  bool RunRead(const Request& request, const keyspace::AccessContext& access, MayBlock may_block,
               Batch& batch, protocol::ReplyWriter& reply);
  bool RunTransaction(Batch& batch, Transaction& transaction, const keyspace::AccessContext& access,
                      uint64_t seed, MayBlock may_block, protocol::ReplyWriter& reply);
  // Calls a handler and records it: count, time, error, slow log. call(): whether it was done; else
  // nothing is recorded.
  template <typename Call>
  bool Timed(const commands::Command& command, Batch& batch, commands::Args args,
             protocol::ReplyWriter& reply, Call call, bool more = false) {
    const size_t begin = reply.buffer().size();
    if (!call()) return false;
    Record(command, batch, args, std::string_view(reply.buffer()).substr(begin), more);
    TellMonitors(command, batch.session(), args);
    return true;
  }
  // Returns true if the request and the one behind it, which is before `end`, are fast calls of one command. Their
  // time is measured in one lap, because reading the clock takes a fiftieth of a GET.
  bool SharesLap(const Batch& batch, size_t request, size_t end) const;
  // Notes the commands that scripts call on this thread, for MONITOR, during its life.
  class ScriptCalls {
   public:
    explicit ScriptCalls(pubsub::Monitors* monitors);
    ~ScriptCalls();
    ScriptCalls(const ScriptCalls&) = delete;
    ScriptCalls& operator=(const ScriptCalls&) = delete;
    void Note(const commands::ScriptCommand& call);
    void Tell();

   private:
    pubsub::Monitors* const monitors_;
    std::vector<connection::PushMessage> lines_;
  };
  pubsub::Monitors* monitors() const { return monitors_; }

  // Marks that this thread holds stripe locks, for its life.
  class HoldingStripes {
   public:
    HoldingStripes();
    ~HoldingStripes();

   private:
    const bool before_;
  };
  // True on a thread that holds stripe locks: a nested read of the keyspace takes none, and whoever
  // would wait for another thread refuses to (kNotInTransaction): that one may need the stripes.
  static bool HoldsStripes();
  // Returns the moment of a read. Call this with the stripes held, so that the time is not older than the data.
  // missed: as AccessContext::missed.
  keyspace::AccessContext ReadAccess(keyspace::DueKeys* due,
                                     std::vector<keyspace::MissedKey>* missed = nullptr) const {
    const raft::EntryTime time = node_->ReadTime();
    return {.now_ms = time.now_ms,
            .unix_offset_ms = time.unix_offset_ms,
            .access_s = access_s_.load(std::memory_order_relaxed),
            .due = due,
            .missed = missed};
  }
  // Sets the access time that reads store in keys, by the replicated clock. Call this several times a second.
  void SetAccessSecond(int64_t second) {
    access_s_.store(static_cast<uint32_t>(second), std::memory_order_relaxed);
  }
  // Counts keys that were removed because they had expired, or to make room.
  void CountRemoved(bool evicted, uint64_t keys = 1) {
    stats_->Local().Add(evicted ? Counter::kEvictedKeys : Counter::kExpiredKeys, keys);
  }

  // No key that has expired during CLIENT PAUSE is left, or another node will delete it.
  void NoneExpiredLeft() { expired_left_.store(false, std::memory_order_relaxed); }

  // The room that maxmemory leaves, also for what other nodes forward (memory_budget.h).
  MemoryBudget& memory() { return memory_; }
  Evictor& evictor() { return evictor_; }
  uint64_t max_memory() const {  // 0: no limit
    return static_cast<uint64_t>(keyspace_->Get(&keyspace::KeyspaceOptions::maxmemory));
  }
  // Why the writes of this node's clients are refused; what the group does by itself goes on.
  enum NoWrites : uint8_t { kReadOnly = 1, kFewReplicas = 2 };
  void RefuseWrites(NoWrites why, bool on) {
    on ? no_writes_.fetch_or(why) : no_writes_.fetch_and(static_cast<uint8_t>(~why));
  }
  // on_slow is told of every call that took at least `ns` (slow log, latency monitor); set once,
  // before the first batch. The threshold may change at any time.
  using OnSlow = std::function<void(const commands::Command& command, const SessionState& session,
                                    commands::Args args, int64_t elapsed_ns)>;
  void SetOnSlow(OnSlow on_slow) { on_slow_ = std::move(on_slow); }
  // resume(batch): puts a batch that waited for its reads back on the way to RunPass. Before the
  // first batch.
  void SetResume(std::function<void(Batch&)> resume) { resume_ = std::move(resume); }
  void Resume(Batch& batch) { resume_(batch); }
  // upload(batch): brings the next request's large arguments into the log, and calls Resume. Before the first batch.
  void SetUpload(std::function<void(Batch&)> upload) { upload_ = std::move(upload); }
  // Before the first batch; they outlive it. Without a redirect, cluster-enabled is no.
  void SetRedirect(const Redirect* redirect) { redirect_ = redirect; }
  void SetClientGate(const ClientGate* gate) { gate_ = gate; }
  void SetDispatcher(const Dispatcher* dispatcher) { dispatcher_ = dispatcher; }
  void SetReplicaWaits(ReplicaWaits* waits) { replica_waits_ = waits; }
  void SetBlockedClients(BlockedClients* blocked) { blocked_ = blocked; }
  void SetBreaker(Breaker* breaker) { breaker_ = breaker; }
  void SetMonitors(pubsub::Monitors* monitors) { monitors_ = monitors; }
  void SetKeyspaceEvents(pubsub::KeyspaceEvents* events) { events_ = events; }
  void SetSlowThreshold(int64_t ns) { slow_ns_.store(ns, std::memory_order_relaxed); }

 private:
  // The pass goes on with this request: kAwaitRead, once its reads are linearizable; kAwaitReplicas,
  // once other nodes have what WAIT asks for; kHandOver, on a worker; kBlocked, once there is something to
  // take: others may have the batch by now; kUpload, once its large arguments are uploaded.
  enum class Step : uint8_t {
    kDone,
    kEndPass,
    kAwaitRead,
    kAwaitReplicas,
    kHandOver,
    kBlocked,
    kUpload
  };

  Step Execute(Batch& batch, Request& request);
  // The text of the refusal, or empty.
  std::string Refusal(SessionState& session, const commands::Command& command, commands::Args args);
  // For users who may not do everything. Empty: this user may.
  std::string RefusalByAcl(SessionState& session, const commands::Command& command,
                           commands::Args args);
  void RefuseQueued(SessionState& session);
  void LogDenied(const SessionState& session, const commands::Command& command,
                 const acl::Denied& denied, acl::AclContext context);
  Step Refuse(Batch& batch, Request& request, std::string_view refusal);
  static bool IsGuarded(const SessionState& session, const commands::Command& command);
  Step RefuseByBreaker(Batch& batch, Request& request);
  bool IsShutOut(const SessionState& session, const commands::Command& command) const;
  Step RefuseByGate(Batch& batch, Request& request);
  bool MustWait(const Batch& batch, commands::Args args) const;
  static std::string_view EndWait(Batch& batch);
  void AwaitReplicas(Batch& batch);
  // Empty: the command runs like any other.
  std::optional<Step> Block(Batch& batch, Request& request);
  void AnswerWaiting(Batch& batch, Request& request,
                     FunctionRef<void(protocol::ReplyWriter&)> write);
  bool FindServingKey(Batch& batch, Request& request, const keyspace::Db& db);
  void ServeFrom(Batch& batch, Request& request, std::string_view key);
  void RestoreKeys(Batch& batch, Request& request);
  static void SwapKeys(Batch& batch, const Request& request, int a, int b);
  bool ServesWaiters(const Request& request, commands::Args args) const;
  bool MayNoticeElements(const Request& request, commands::Args args) const;
  bool NamesAwaitedKey(const commands::Command& command, commands::Args args) const;
  Step EndBlocking(Batch& batch, Request& request, WaitEnd end);
  void LeaveQueue(Batch& batch);
  void ProposeWithWaiters(Batch& batch);
  bool PrepareWoken(Batch& batch);
  static void DecideTracking(SessionState& session, Request& request);
  Step ExecuteWrite(Batch& batch, Request& request);
  static std::optional<Step> UploadFirst(Batch& batch, const Request& request);
  Step LogUploaded(Batch& batch, Request& request);
  // Empty: the write is to be logged.
  std::optional<Step> AnswerNoOpWrite(Batch& batch, Request& request);
  static bool LoopIsLate();
  // Returns true if the call is fast, or one of few in its pass that work on small values.
  bool IsShort(Batch& batch, Request& request) const;
  Step ExecuteScript(Batch& batch, Request& request);
  // Empty: the script writes.
  std::optional<Step> AnswerScript(Batch& batch, Request& request,
                                   const commands::ScriptTarget& target, bool out_of_memory);
  Step LogScript(Batch& batch, Request& request, const commands::ScriptTarget& target,
                 bool out_of_memory);
  void LogQueuedScripts(Transaction& transaction, const acl::AclUser& user);
  // Commands that scripts call count in the statistics of the latest executor.
  void BeginCountingScriptCalls();
  void EndCountingScriptCalls();
  // True for an error of a command that the script has called last, which is counted by then.
  static bool PassesErrorOn(const commands::Command& command, std::string_view error);
  bool writes_refused() const { return no_writes_.load(std::memory_order_relaxed) != 0; }
  std::string_view WriteRefusal() const;  // the error; some are refused
  bool OutOfMemory() { return max_memory() != 0 && !memory_.Take(max_memory(), 0); }
  bool ReadsState(const SessionState& session, const commands::Command& command) const;
  bool ReadsMayRun(Batch& batch) const;
  bool WeakReadsMayRun(const SessionState& session) const;
  Step RefuseReads(Batch& batch, Request& request);
  static bool WouldWrite(const SessionState& session, const commands::Command& command);
  Step RefuseWrite(Batch& batch, Request& request);
  // Takes what the command, or the queued transaction, may add. A step: it does not run now.
  std::optional<Step> Evict(Batch& batch, Request& request);
  std::optional<Step> EvictForQueue(Batch& batch, Request& request);
  std::optional<Step> EvictFirst(Batch& batch, Request& request, uint64_t bytes);
  bool ReserveMemory(Batch& batch, uint64_t bytes);
  void ReleaseMemory(Batch& batch);
  static bool FitsRecord(size_t before, commands::Args args);
  Step ExecuteTransactionCommand(Batch& batch, Request& request);
  Step ExecuteExec(Batch& batch, Request& request);
  Step ExecuteWatch(Batch& batch, Request& request);
  Step AnswerRead(Batch& batch, Request& request);
  // Prefetches the keys that the next requests are about to read. Returns the request at which to ask again.
  size_t PrefetchReads(const Batch& batch, size_t first);
  Step AnswerReadTransaction(Batch& batch, Request& request,
                             std::unique_ptr<Transaction> transaction);
  // The moment of a connection's read. missed: is told of keys that it does not find, if anybody wants to
  // know (KeyspaceEvents::OnKeysMissed).
  keyspace::AccessContext AccessFor(const SessionState& session, const commands::Command& command,
                                    const keyspace::AccessContext& access,
                                    std::vector<keyspace::MissedKey>* missed) const;
  Step HandOver(Batch& batch, Request& request);
  bool MayExpire(const Batch& batch, const Request& request, const keyspace::DueKeys& due) const;
  bool MustExpireFirst(const Batch& batch, const Request& request,
                       const keyspace::DueKeys& due) const;
  Step ExpireFirst(Batch& batch, Request& request, const keyspace::DueKeys& due);
  static void ExpireAgain(Batch& batch);
  // The pass ends with these removals; then the next request runs.
  static Step RemoveFirst(Batch& batch, std::vector<Removal> removals);
  bool RunDeferredReply(commands::DeferredReply& deferred, std::string* replies, size_t enough);
  // The stripes are held.
  void CallTransaction(Batch& batch, Transaction& transaction,
                       const keyspace::AccessContext& access, uint64_t seed,
                       protocol::ReplyWriter& reply);
  // Runs a command that changes nothing. If it reads keys, their stripes are held. tracked: the client will be
  // told when they change.
  void CallRead(const commands::Command& command, SessionState& session, bool tracked,
                commands::HandlerCall call, protocol::ReplyWriter& reply);
  void RunLocal(const commands::Command& command, commands::Args args, Batch& batch, int db,
                protocol::ReplyWriter& reply);
  // Counts a call and its time, which began when the batch's last lap ended. more: the next call of the pass
  // shares its lap.
  void Record(const commands::Command& command, Batch& batch, commands::Args args,
              std::string_view reply, bool more = false);
  void CountLap(Batch& batch, uint64_t ns);
  void EndLap(Batch& batch);
  void TellMonitors(const commands::Command& command, const SessionState& session,
                    commands::Args args);
  void TellMonitorsOfExec(const SessionState& session);
  // Returns the buffer for the next reply: `replies`, or `side` while a write of the pass is pending.
  std::string* ReplyTarget(Batch& batch);
  void Answer(Batch& batch, Request& request, FunctionRef<void(protocol::ReplyWriter&)> write);
  void MarkAnswered(Batch& batch, Request& request, std::string* target, size_t begin);

  keyspace::Keyspace* const keyspace_;
  raft::Node* const node_;
  commands::ServerView* const server_;
  Stats* const stats_;
  Clock* const clock_;  // the replicated one, as it runs on between entries
  MemoryBudget memory_;
  Evictor evictor_;
  std::atomic<uint32_t> access_s_{0};
  std::atomic<uint8_t> no_writes_{0};      // of NoWrites
  std::atomic<bool> expired_left_{false};  // CLIENT PAUSE has left keys whose time has come
  std::atomic<int64_t> slow_ns_{std::numeric_limits<int64_t>::max()};
  std::function<void(Batch&)> resume_;
  std::function<void(Batch&)> upload_;
  const ClientGate* gate_ = nullptr;
  const Dispatcher* dispatcher_ = nullptr;
  const Redirect* redirect_ = nullptr;
  ReplicaWaits* replica_waits_ = nullptr;
  BlockedClients* blocked_ = nullptr;
  Breaker* breaker_ = nullptr;
  pubsub::Monitors* monitors_ = nullptr;
  pubsub::KeyspaceEvents* events_ = nullptr;
  OnSlow on_slow_;
};

// Completes a batch when the last owner lets go.
class HeldReply {
 public:
  HeldReply(Executor* executor, Batch* batch) : executor_(executor), batch_(batch) {}
  ~HeldReply();
  HeldReply(const HeldReply&) = delete;
  HeldReply& operator=(const HeldReply&) = delete;
  bool IsOf(const Batch& batch) const { return &batch == batch_; }

 private:
  Executor* const executor_;
  Batch* const batch_;
};

}  // namespace kiwi::request

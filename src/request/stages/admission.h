// Decides whether a request may run now on this node. The same rules apply to plain commands,
// transactions, scripts, and blocking commands that are retried after a wakeup.
#pragma once

#include <atomic>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "commands/core/command.h"
#include "engine/gate.h"
#include "keyspace/slot_states.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"
#include "request/batch/breaker.h"
#include "request/memory/maxmemory.h"
#include "request/stages/authorizer.h"
#include "request/stages/command_recorder.h"
#include "request/stages/queue_users.h"
#include "request/stages/redirect.h"

namespace kiwi::request {

// Slows the writers of some keys before their writes enter the log, where they would delay all
// others. Implementations are thread-safe, and never block.
class WriteThrottle {
 public:
  static constexpr runtime::Duration kPause = 2ms;

  virtual ~WriteThrottle() = default;
  // Returns false if no write has to wait.
  virtual bool engaged() const = 0;
  // Returns true if a write of the key must wait for kPause, and be admitted again.
  virtual bool Delays(int db, std::string_view key) = 0;
};

// Each Admit method returns nullopt if the request may continue. Otherwise it returns what the
// request needs (Step). A new rule for all commands belongs into Admit.
//
// The class is thread-safe, but a batch may be passed in only by the thread that owns it.
class Admission {
 public:
  // Reasons to refuse the writes of clients. They do not stop the server's own writes.
  enum NoWrites : uint8_t { kReadOnly = 1, kFewReplicas = 2, kDisputed = 4 };

  // The collaborators must outlive every call. `redirect` is null unless cluster-enabled is set.
  Admission(raft::Node* node, Authorizer* authorizer, const engine::ClientGate* gate,
            const keyspace::Keyspace* keyspace, const Redirect* redirect, Breaker* breaker,
            const QueueUsers* queue_users, MemoryLimiter* memory, CommandRecorder* recorder)
      : node_(node),
        authorizer_(authorizer),
        gate_(gate),
        keyspace_(*keyspace),
        slots_(keyspace->slots()),
        redirect_(redirect),
        breaker_(breaker),
        queue_users_(queue_users),
        memory_(memory),
        recorder_(recorder) {}

  // Checks the request's command name and argument count, its ACL user, and the state of this node.
  std::optional<Step> Admit(Batch& batch, Request& request);
  // Checks that the request may join the requests that its pass has already run.
  std::optional<Step> AdmitToPass(Batch& batch, const Request& request) const;
  // Calls AdmitRead or AdmitSubscription, if the command needs one of them. Scripts and
  // transactions call them later, once they know that they do not write.
  std::optional<Step> AwaitFreshData(Batch& batch, Request& request) {
    using enum commands::Special;
    const commands::Command& command = *request.command;
    if (command.Is(commands::kReadOnly | commands::kReadsKeyspace | commands::kBlocking) ||
        command.Is(kMigrate) || command.spec->detached)
      return AdmitRead(batch, request);
    return command.Is(kSubscribe) ? AdmitSubscribe(batch, request) : std::nullopt;
  }
  // Checks that this node's data are as fresh as the connection demands.
  std::optional<Step> AdmitRead(Batch& batch, Request& request);
  // Makes a change of subscriptions wait until this node has delivered all acknowledged messages. A
  // new subscriber then gets none of them, and one that leaves gets them all.
  std::optional<Step> AdmitSubscription(Batch& batch, Request& request);
  // Returns true if the batch's next message must go through the log.
  bool LogsMessages(const Batch& batch) const {
    return batch.has_pending_writes() || !node_->alone();
  }
  // Checks that the log has room for a message. The other limits on writes do not apply to it.
  std::optional<Step> AdmitMessage(Batch& batch);
  // Checks that this node accepts writes. Admit also calls this, except for scripts, because Admit
  // cannot know whether a script writes.
  std::optional<Step> AdmitWrite(Batch& batch, Request& request);
  // Asks the circuit breaker before the first record of a pass. A client that has waited for its
  // key is exempt.
  std::optional<Step> AdmitToLog(Batch& batch) const {
    if (breaker_->all_closed() || batch.has_pending_writes() || batch.next_has_blocked() ||
        breaker_->Admit(Circuit::kLog, batch.priority(), batch.watched))
      return std::nullopt;
    return AtOpenCircuit(batch, Circuit::kLog);
  }
  // Refuses the batch's next request, which the circuit has not let through, or holds it for a
  // moment if WaitsAtOpenCircuit says so.
  Step AtOpenCircuit(Batch& batch, Circuit circuit) const;
  // Returns true if the program that has sent the request would exit at -TRYAGAIN.
  bool WaitsAtOpenCircuit(const SessionState& session, const Request& request) const;
  // Returns the error for a client's change of users, settings or indexes while the log makes no
  // progress, or an empty string.
  std::string ChangeError() const;
  // Returns true if the connection must close without a reply instead of getting `error`, because
  // Redis would not answer -LOADING there (docs/decisions/090-conditions.md).
  bool ClosesInstead(const Batch& batch, const Request& request, std::string_view error) const;
  // Lets the first write of a pass wait for a moment, if the throttle delays one of its keys. A
  // blocking command is exempt.
  std::optional<Step> Throttle(Batch& batch, const Request& request) const {
    WriteThrottle* const throttle = throttle_.load(std::memory_order_acquire);
    if (throttle == nullptr || batch.has_pending_writes() || !throttle->engaged() ||
        request.command->Is(commands::kBlocking))
      return std::nullopt;
    return Throttle(batch, request, *throttle);
  }
  // The throttle may be null. It must outlive every call.
  void SetThrottle(WriteThrottle* throttle) { throttle_ = throttle; }
  // Returns the error with which AdmitWrite would reject the request now, or an empty string.
  std::string_view WriteError(const SessionState& session, const Request& request,
                              bool adds_data = true) const;
  // Returns the error for an internal write on a client's behalf, or an empty string.
  std::string_view WriteError(uint64_t import_id, bool adds_data) const;
  // Returns false if Admit would refuse or redirect the batch's blocked command. Takes no lock.
  bool Serves(const Batch& batch) const;
  // Returns true if Serves() would return true for every batch. Takes no lock.
  bool ServesAll() const { return gate_->open() && (!cluster_enabled() || node_->is_leader()); }
  // Checks that adding the request keeps its log record within raft::kRecordBytesMax, because other
  // nodes would refuse a larger record. `used_bytes` is the record's size so far.
  std::optional<Step> AdmitSize(Batch& batch, Request& request, size_t used_bytes);
  // Checks a request against the current slot states. Used after a failed raft::Guard has made the
  // applier skip the records of the request's pass.
  Placement RecheckSlots(const Batch& batch, const Request& request) const;
  // Returns the event of a change of the slot states. If the wait ends for another reason,
  // Pass::gave_up_on_slots() is true afterwards.
  Event BeginSlotWait(Batch& batch) const;

  uint64_t slots_version() const { return slots_.version(); }
  // Returns true if this node holds a shard's data but is not configured to run as part of one.
  bool lacks_shard_options() const {
    return slots_.sharded() && (redirect_ == nullptr || !redirect_->knows_shards());
  }
  void RefuseWrites(NoWrites why, bool on) {
    on ? no_writes_.fetch_or(why) : no_writes_.fetch_and(static_cast<uint8_t>(~why));
  }
  bool refuses_writes(NoWrites why) const { return (no_writes_.load() & why) != 0; }
  // Returns the monotonic time of the latest -MOVED, or 0.
  int64_t redirected_ns() const { return redirected_ns_.load(std::memory_order_relaxed); }
  bool cluster_enabled() const { return redirect_ != nullptr; }

 private:
  std::optional<Step> AdmitSession(Batch& batch, Request& request);
  std::optional<Step> AdmitSubscribe(Batch& batch, Request& request);
  // Returns nullopt once the ACL users are current enough to deny the request.
  std::optional<Step> ConfirmDenial(Batch& batch, Request& request);
  std::optional<Step> Throttle(Batch& batch, const Request& request, WriteThrottle& throttle) const;
  std::optional<Step> Place(Batch& batch, Request& request);
  void NotePlacement(connection::ClientRecord& client, const Placement& placement);
  bool MayLackSlotMap() const;
  Step AwaitSlots(Batch& batch);
  bool IsFreshEnough(Batch& batch, const Request& request) const;
  Step AwaitLeader(Batch& batch);
  bool LeaseCovers(Batch& batch, const Request& request) const;
  // Returns true if the connection accepts this node's data without a proof that they are current.
  bool MayReadStale(const SessionState& session) const;

  raft::Node* const node_;
  Authorizer* const authorizer_;
  const engine::ClientGate* const gate_;
  const keyspace::Keyspace& keyspace_;
  const keyspace::SlotStates& slots_;
  const Redirect* const redirect_;
  Breaker* const breaker_;
  const QueueUsers* const queue_users_;
  MemoryLimiter* const memory_;
  CommandRecorder* const recorder_;
  std::atomic<uint8_t> no_writes_{0};
  std::atomic<int64_t> redirected_ns_{0};
  std::atomic<WriteThrottle*> throttle_{nullptr};
};

}  // namespace kiwi::request

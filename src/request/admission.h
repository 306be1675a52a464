// Decides whether a request may run now on this node. The same rules apply to plain commands,
// transactions, scripts, and blocking commands that are retried after a wakeup.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include "base/mutex.h"
#include "commands/acl/users.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "keyspace/slot_states.h"
#include "raft/identity/view.h"
#include "raft/node/node.h"
#include "request/batch.h"
#include "request/breaker.h"
#include "request/command_recorder.h"
#include "request/memory/maxmemory.h"

namespace kiwi::request {

// --- the state of the node ---
//
// ClientGate refuses commands while the node is not serving (raft/identity/view.h) or is loading.
// As in Redis, commands that need no data, such as INFO and RAFT.STATUS, still pass. These are the
// commands with the flag `loading`, or on a fenced node those with the flag `stale`. The Authorizer
// may still refuse them.

// The class is thread-safe.
class ClientGate {
 public:
  // The subsystems that can close the gate.
  enum Source : uint8_t { kIdentity, kShard, kPoison, kDivergence, kSources };

  // Sets the condition that `source` reports. Pass a default Condition when that source no longer
  // needs the gate closed.
  void Set(Source source, const identity::Condition& condition) KIWI_EXCLUDES(mu_);
  // Returns the most severe condition of all sources.
  identity::Condition condition() const KIWI_EXCLUDES(mu_);
  identity::State state() const { return state_.load(std::memory_order_acquire); }
  // Closes the gate from the start until the node has replayed as much of its log as it knows to be
  // committed, and while it installs a snapshot. Everything that reports a node as loading asks the
  // gate.
  void SetLoading(bool loading) { loading_ = loading; }
  bool loading() const { return loading_.load(std::memory_order_acquire); }
  bool open() const { return state() == identity::State::kServing && !loading(); }
  bool fenced() const { return state() == identity::State::kFenced; }
  // Returns true if clients should wait for the gate to open. INFO reports that as `loading`,
  // because client libraries wait for no other field.
  bool clients_should_wait() const { return !open() && !fenced(); }
  // Returns the name of state(), or "loading" if nothing else closes the gate.
  std::string_view StateName() const;
  // Returns true once this shard has checked in with the cluster, that is, when the source kShard
  // is not closing the gate. Before the check-in, the whole shard may be an outdated copy that
  // still has ACL users who have since been deleted.
  bool checked_in() const { return checked_in_.load(std::memory_order_acquire); }
  // Returns true if the gate will not open soon, so a client should try another node.
  bool needs_operator() const { return state() >= identity::State::kNeedsRecovery; }

  // Returns true if the closed gate refuses the command. Call this only if open() is false.
  bool Refuses(const commands::Command& command) const {
    return !command.Is(fenced() ? commands::kStale : commands::kLoading);
  }
  // Returns the error reply for refused commands. Client libraries wait and retry after LOADING.
  std::string Error() const KIWI_EXCLUDES(mu_);
  // Sets the reason why linearizable reads fail although the gate is open, or "" if they work.
  // Reads find that out for themselves, so only PING asks.
  void SetReadFault(std::string reason) KIWI_EXCLUDES(mu_);
  // Returns the error reply for PING, or an empty string. Takes no lock while reads work.
  std::string PingError() const KIWI_EXCLUDES(mu_);
  // Returns true if a connection must be closed now, because it was opened before this node was
  // fenced. Such connections stay open for kFarewellMs after the fencing, so that their clients can
  // receive the error. Both arguments are monotonic times.
  bool EndsConnection(int64_t created_ms, int64_t now_ms) const {
    const int64_t fenced_ms = fenced_ms_.load(std::memory_order_relaxed);
    return fenced() && created_ms <= fenced_ms && now_ms - fenced_ms > kFarewellMs;
  }

 private:
  static constexpr int64_t kFarewellMs = 3000;

  std::atomic<identity::State> state_{identity::State::kServing};
  std::atomic<bool> loading_{false};
  std::atomic<bool> reads_fail_{false};
  std::atomic<bool> checked_in_{true};
  std::atomic<int64_t> fenced_ms_{0};
  mutable Mutex mu_;
  std::array<identity::Condition, kSources> conditions_ KIWI_GUARDED_BY(mu_);
  std::string read_fault_ KIWI_GUARDED_BY(mu_);
};

// --- cluster mode ---
//
// Refuses or redirects commands by their keys, as Redis Cluster does, if cluster-enabled is set.
//
// With shards, keyspace::SlotStates tells whether this shard owns a slot. The leader runs the
// commands of all slots that its shard owns. Followers run no commands with keys, except reads of
// READONLY connections. While no leader is known, those reads run only if they need not be
// linearizable.

// The result of Redirect::Check. The command may run on this node if `error` is empty and `wait` is
// kNone.
struct Placement {
  enum class Wait : uint8_t {
    kNone,
    kLeader,  // Wait for a leader. Report `error` only if none appears in time.
    // Wait until all committed entries are applied, then check again before reporting `error`.
    kCatchUp,
    kHandover,  // A slot that the command needs is being handed over.
  };

  std::string error;
  Wait wait = Wait::kNone;
  bool on_replica = false;  // Admitted on a follower as a read, so it must not write.
};

// Any thread may call the const methods.
class Redirect {
 public:
  // Returns "host:port" of a node in the shard that owns `slot`, or an empty string if none is
  // known. Used for slots that belong to other shards.
  using OwnerLookup = std::function<std::string(uint16_t slot, bool tls)>;

  // Both arguments must outlive this object.
  Redirect(const raft::Node* node, const keyspace::SlotStates* slots)
      : node_(node), slots_(*slots) {}

  // Call this before the first command, if the node can be part of a shard.
  void SetOwnerLookup(OwnerLookup lookup) { find_owner_ = std::move(lookup); }
  bool knows_shards() const { return find_owner_ != nullptr; }

  // Decides whether the command may run or be queued on this node.
  Placement Check(const SessionState& session, const commands::Command& command,
                  commands::Args args) const;
  // Returns true if this node runs the session's reads (or its writes, if `write` is true) instead
  // of redirecting them to the leader. Takes no lock.
  bool Serves(const SessionState& session, bool write) const {
    return Serves(node_->leader(), session, write);
  }
  // Repeats the slot check for a command that has passed Check, because its slot may have moved
  // since. `queue` holds the transaction's commands if the command is EXEC, and is null otherwise.
  Placement Recheck(const SessionState& session, const commands::Command& command,
                    commands::Args args, const QueuedCommands* queue) const;

 private:
  // The slots that a command or a transaction needs.
  struct Needs {
    int slot = commands::kNoSlot;
    bool any_slot = false;

    // Both overloads record the hash slot of the given commands' keys. They return false if the
    // keys span more than one slot.
    bool Add(const commands::Command& command, commands::Args args);
    bool Add(const QueuedCommands& queue);
  };

  Placement CheckShard(const SessionState& session, const Needs& needs) const;
  Placement CheckNode(const SessionState& session, int slot, bool write) const;
  bool Serves(raft::NodeId leader, const SessionState& session, bool write) const;

  const raft::Node* const node_;
  const keyspace::SlotStates& slots_;
  OwnerLookup find_owner_;
};

// --- users ---
//
// Decides whether a connection's user may run a command. This is harder than in Redis, because ACL
// users are replicated through the log, so this node's copy of them may be stale.
//
// Every login is provisional at first, including the implicit one as the default user, and is
// checked again whenever users change. It is confirmed once this node has seen all changes that
// were acknowledged before it. Until then these rules apply:
//
// - Commands that reveal no data always run.
// - Until the node has caught up after its start and its shard has checked in, the only other
//   commands that run are those needed for recovery. A sole voter that is loading refuses even
//   those.
// - After that, reads and writes run. A write is logged with a raft::Guard, so it is skipped if its
//   user has changed. A linearizable read confirms the login first. A read that accepts stale data
//   shows only data from a log position at which the login was valid.
// - Other commands, including the recovery commands, wait for the confirmation. They run without it
//   if the node is cut off or far behind, so that operators can still work on it.
//
// The last rule also applies to confirmed logins, because the user may have lost a permission since
// the login. Only the default user is exempt, as long as it has all permissions.
//
// A denial needs users that are as current as those of a grant, because the user may just have
// gained the permission. So a request waits before it is denied, and is then checked again.

// The class is thread-safe, but a batch or its session may be passed in only by the thread that
// owns the batch.
class Authorizer {
 public:
  // The collaborators must outlive every call.
  Authorizer(raft::Node* node, const keyspace::Keyspace* keyspace, acl::AclUsers* users,
             const ClientGate* gate, CommandRecorder* recorder)
      : node_(node), keyspace_(keyspace), users_(users), gate_(gate), recorder_(recorder) {}

  // Returns true if this node has applied every acknowledged change to the ACL users.
  bool UsersAreCurrent() const { return CaughtUp() && node_->ReadAllowed(); }
  // Logs a new connection in as the first enabled ACL user named in its TLS certificate. If there
  // is no such user, the connection keeps the default user. Returns kAwaitUsers if the batch must
  // first wait for this node's ACL users to be up to date, or else kDone.
  Step LogInByCertificate(Batch& batch);
  // Confirms a provisional login if that is possible without waiting.
  void ConfirmLogin(Batch& batch);
  // Delays a request, or rejects it, if it must not run while this node's ACL users may be stale
  // (see the rules above). Call this after CheckLogin and CheckPermissions. Returns nullopt if the
  // request may run.
  std::optional<Step> AwaitCurrentUsers(Batch& batch, Request& request);

  // Makes the batch wait briefly for the changes that the leader has acknowledged. It continues
  // even if that fails. Returns nullopt if there is nothing to wait for.
  std::optional<Step> TryToCatchUp(const Batch& batch) const;

  // Returns true if CheckPermissions would pass, and for EXEC also RecheckQueued. Records nothing.
  bool Permits(const SessionState& session, const commands::Command& command, commands::Args args,
               int db) const;
  // CheckLogin and CheckPermissions return an error message, or an empty string on success. Call
  // CheckLogin first, because it updates the session's ACL user.
  static std::string CheckLogin(SessionState& session, const commands::Command& command);
  std::string CheckPermissions(SessionState& session, const commands::Command& command,
                               commands::Args args, int db, bool in_multi);
  // Repeats CheckLogin and CheckPermissions for a command whose ACL user has changed since the
  // command was admitted.
  std::string Recheck(SessionState& session, const commands::Command& command, commands::Args args,
                      int db);

  // Marks as refused the queued commands that the ACL user may no longer run. As in Redis, the rest
  // of the transaction still runs. `db` is the database in which the transaction begins.
  void RecheckQueued(const SessionState& session, QueuedCommands& queue, int db);

 private:
  bool CaughtUp() const { return users_->caught_up() && gate_->checked_in() && !gate_->loading(); }
  bool MayAwaitLeader(const Batch& batch) const;

  raft::Node* const node_;
  const keyspace::Keyspace* const keyspace_;
  acl::AclUsers* const users_;
  const ClientGate* const gate_;
  CommandRecorder* const recorder_;
};

// --- admission ---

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
  Admission(raft::Node* node, Authorizer* authorizer, const ClientGate* gate,
            const keyspace::Keyspace* keyspace, const Redirect* redirect, Breaker* breaker,
            MemoryLimiter* memory, CommandRecorder* recorder)
      : node_(node),
        authorizer_(authorizer),
        gate_(gate),
        keyspace_(*keyspace),
        slots_(keyspace->slots()),
        redirect_(redirect),
        breaker_(breaker),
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
    return batch.Reject(breaker_->Refuse(Circuit::kLog, batch.priority()));
  }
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
  bool cluster_enabled() const { return redirect_ != nullptr; }

 private:
  std::optional<Step> AdmitSession(Batch& batch, Request& request);
  std::optional<Step> AdmitSubscribe(Batch& batch, Request& request);
  // Returns nullopt once the ACL users are current enough to deny the request.
  std::optional<Step> ConfirmDenial(Batch& batch, Request& request);
  std::optional<Step> Throttle(Batch& batch, const Request& request, WriteThrottle& throttle) const;
  std::optional<Step> Place(Batch& batch, Request& request);
  bool MayLackSlotMap() const;
  Step AwaitSlots(Batch& batch);
  bool IsFreshEnough(Batch& batch, const Request& request) const;
  Step AwaitLeader(Batch& batch);
  bool LeaseCovers(Batch& batch, const Request& request) const;
  // Returns true if the connection accepts this node's data without a proof that they are current.
  bool MayReadStale(const SessionState& session) const;

  raft::Node* const node_;
  Authorizer* const authorizer_;
  const ClientGate* const gate_;
  const keyspace::Keyspace& keyspace_;
  const keyspace::SlotStates& slots_;
  const Redirect* const redirect_;
  Breaker* const breaker_;
  MemoryLimiter* const memory_;
  CommandRecorder* const recorder_;
  std::atomic<uint8_t> no_writes_{0};
  std::atomic<WriteThrottle*> throttle_{nullptr};
};

}  // namespace kiwi::request

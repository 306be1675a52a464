#include "request/admission.h"

#include <algorithm>
#include <limits>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/memory_account.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/feature_level.h"
#include "commands/core/once_call.h"
#include "commands/core/runaways.h"
#include "commands/scripting/lua/watch.h"
#include "keyspace/event_rules.h"
#include "request/command_kind.h"
#include "request/errors.h"
#include "request/session_state.h"

namespace kiwi::request {

using commands::Args;
using commands::Command;
using commands::CommandTable;
using commands::kNoSlot;
using commands::Special;

// --- the state of the node ---

void ClientGate::Set(Source source, const identity::Condition& condition) {
  MutexLock lock(mu_);
  conditions_[source] = condition;
  if (!fenced()) fenced_ms_ = SystemClock().MonotonicNs() / 1'000'000;
  state_ = std::ranges::max_element(conditions_, {}, &identity::Condition::state)->state;
  checked_in_ = conditions_[kShard].state == identity::State::kServing;
}

identity::Condition ClientGate::condition() const {
  MutexLock lock(mu_);
  return *std::ranges::max_element(conditions_, {}, &identity::Condition::state);
}

std::string_view ClientGate::StateName() const {
  const identity::State now = state();
  return now == identity::State::kServing && loading() ? "loading" : identity::NameOf(now);
}

std::string ClientGate::Error() const {
  const identity::Condition now = condition();
  if (now.state != identity::State::kServing) return "LOADING " + now.ToString();
  return std::string(commands::kLoadingError);
}

void ClientGate::SetReadFault(std::string reason) {
  MutexLock lock(mu_);
  reads_fail_ = !reason.empty();
  read_fault_ = std::move(reason);
}

std::string ClientGate::PingError() const {
  if (!reads_fail_.load(std::memory_order_relaxed)) return {};
  MutexLock lock(mu_);
  return read_fault_.empty() ? "" : "LOADING " + read_fault_;
}

// --- cluster mode ---

using Wait = Placement::Wait;

namespace {

constexpr std::string_view kCrossSlot = "CROSSSLOT Keys in request don't hash to the same slot";
constexpr std::string_view kClusterDown = "CLUSTERDOWN The cluster is down";
constexpr std::string_view kSlotUnserved = "CLUSTERDOWN Hash slot not served";

}  // namespace

bool Redirect::Needs::Add(const Command& command, Args args) {
  // A script that declares no keys may access any slot.
  any_slot = any_slot || commands::ChangesAllSlots(command) ||
             (command.Is(commands::kScript) && args[2] == "0");
  return MergeSlots(command, args, &slot);
}

bool Redirect::Needs::Add(const QueuedCommands& queue) {
  return std::ranges::all_of(queue.commands(), [this](const QueuedCommands::Queued& queued) {
    return Add(*queued.command, queued.args);
  });
}

Placement Redirect::Check(const SessionState& session, const Command& command, Args args) const {
  const bool exec = command.Is(commands::Special::kExec);
  if (exec && (!session.in_transaction() || session.multi.queue.empty())) return {};
  Needs needs;
  if (!(exec ? needs.Add(session.multi.queue) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};

  // Check which shard owns the slot before checking for a leader, so that a leaderless shard can
  // still redirect clients to other shards.
  Placement placement = CheckShard(session, needs);
  if (!placement.error.empty()) return placement;
  // Pub/sub commands need no redirect to the leader, because any node delivers messages to all
  // nodes. Neither do detached commands, which concern no slot and propose their own writes.
  if (!command.Is(commands::kPubsub) && !command.spec->detached) {
    const bool write = exec ? session.multi.queue.has_data_write() : IsDataWrite(command);
    Placement on_node = CheckNode(session, needs.slot, write);
    if (!on_node.error.empty()) return on_node;
    placement.on_replica = on_node.on_replica;
  }
  // Inside MULTI, accept the command for now. EXEC will wait for the slot if necessary, and report
  // any ClusterModeError.
  if (session.multi.Queues(command)) return {};
  if (const std::string_view error = ClusterModeError(command, args); !error.empty())
    return {.error = std::string(error)};
  return placement;
}

Placement Redirect::Recheck(const SessionState& session, const Command& command, Args args,
                            const QueuedCommands* queue) const {
  Needs needs;
  if (!(queue != nullptr ? needs.Add(*queue) : needs.Add(command, args)))
    return {.error = std::string(kCrossSlot)};
  return CheckShard(session, needs);
}

Placement Redirect::CheckShard(const SessionState& session, const Needs& needs) const {
  using keyspace::SlotState;
  if (!slots_.sharded()) return {};
  const auto slot = static_cast<uint16_t>(needs.slot);
  const SlotState state = needs.slot == kNoSlot ? SlotState::kServed : slots_.of(slot);
  if (state != SlotState::kForeign) {
    const bool waits = state != SlotState::kServed || (needs.any_slot && slots_.handing_over());
    return {.wait = waits ? Wait::kHandover : Wait::kNone};
  }
  const std::string owner = knows_shards() ? find_owner_(slot, session.uses_tls()) : "";
  if (owner.empty()) return {.error = std::string(kSlotUnserved), .wait = Wait::kCatchUp};
  return {.error = "MOVED " + std::to_string(slot) + " " + owner};
}

bool Redirect::Serves(raft::NodeId leader, const SessionState& session, bool write) const {
  if (leader == node_->id()) return true;
  const bool weak = session.consistency().level != commands::ReadLevel::kLinearizable;
  return !write && session.record->Has(connection::ClientRecord::kReadOnly) &&
         (leader != raft::kNoNode || weak);
}

Placement Redirect::CheckNode(const SessionState& session, int slot, bool write) const {
  const raft::NodeId leader = node_->leader();
  if ((slot == kNoSlot && !write) || Serves(leader, session, write))
    return {.on_replica = leader != node_->id()};
  if (leader == raft::kNoNode) return {.error = std::string(kClusterDown), .wait = Wait::kLeader};
  // A write without keys, such as FLUSHALL, has no slot to redirect to.
  if (slot == kNoSlot) return {.error = std::string(kReadOnlyError)};
  const std::optional<raft::Member> member = node_->FindMember(leader);
  const int port = member ? member->ClientPort(session.uses_tls()) : 0;
  if (port == 0) return {.error = std::string(kClusterDown), .wait = Wait::kCatchUp};
  return {.error = "MOVED " + std::to_string(slot) + " " + member->client_host + ":" +
                   std::to_string(port)};
}

// --- users ---

namespace {

// Returns true if the command may reveal data or do harm, and is not needed for recovery.
bool IsSensitive(const Command& command) {
  if (command.spec->for_recovery || command.Is(Special::kFault)) return false;
  const commands::Group group = command.spec->group;
  return IsOnKeyspace(command) || command.Is(commands::kAdmin | commands::kReadsKeyspace) ||
         group == commands::Group::kPubsub || group == commands::Group::kScripting ||
         command.Is(Special::kTracking);
}

bool MayCarryPassword(const Command& command, Args args) {
  constexpr size_t kHelloAuthArgs = 5;
  return command.Is(Special::kAuth) ||
         (command.Is(Special::kHello) && args.size() >= kHelloAuthArgs);
}

// Returns true if the session's commands may run without asking the leader whether the session's
// ACL user has changed. This saves a round trip on servers that use no ACLs, and for replica
// acknowledgements.
bool IsTrusted(const SessionState& session) {
  if (session.login.provisional()) return false;
  const acl::AclUser& user = session.user();
  return session.follows() || (user.permissions.unrestricted() && user.name == acl::kDefaultUser);
}

std::string DeniedOptionError(const acl::AclPermissions& permissions, const Command& command,
                              Args args, int db, bool in_multi) {
  // The handler of a detached call checks the keys itself.
  return in_multi || command.spec->detached ? "" : permissions.CheckOptions(command, args, db);
}

std::string DeniedInExecError(const acl::Denied& denied) {
  const std::string text =
      "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC "
      "call. This command is no longer allowed for the following reason: ";
  switch (denied.kind) {
    case acl::DeniedKind::kDatabase:
      return text + "no permission to access database";
    case acl::DeniedKind::kKey:
      return text + "no permission to touch the specified keys";
    case acl::DeniedKind::kChannel:
      return text + "no permission to access one of the channels used as arguments";
    default:
      return text + "no permission to execute the command or subcommand";
  }
}

}  // namespace

void Authorizer::ConfirmLogin(Batch& batch) {
  if (!gate_->checked_in() || gate_->loading()) return;
  if (!batch.pass.freshness.proven() && !node_->ReadAllowed()) return;
  users_->NoteCaughtUp();
  if (batch.session().login.Refresh()) batch.session().login.Confirm();
}

Step Authorizer::LogInByCertificate(Batch& batch) {
  if (MayAwaitLeader(batch)) return Step::kAwaitUsers;
  ConfirmLogin(batch);  // Called for its side effect, AclUsers::NoteCaughtUp.
  SessionState& session = batch.session();
  for (const std::string& name : session.record->endpoint.certificate_users) {
    acl::AclUserRef user = users_->Find(name);
    if (user == nullptr || !user->rules.on) continue;
    session.login.ByCertificate(std::move(user));
    recorder_->NoteCertificateLogin(session, name, /*accepted=*/true);
    ConfirmLogin(batch);
    return Step::kDone;
  }
  recorder_->NoteCertificateLogin(session, session.record->endpoint.certificate_users.back(),
                                  /*accepted=*/false);
  return Step::kDone;
}

std::optional<Step> Authorizer::AwaitCurrentUsers(Batch& batch, Request& request) {
  const Command& command = *request.command;
  const bool sensitive = IsSensitive(command);
  const bool needs_proof = (sensitive || command.spec->for_recovery) && !IsTrusted(batch.session());
  if (!needs_proof && !MayCarryPassword(command, batch.ArgsOf(request)))
    return command.Is(Special::kConfigGet) ? TryToCatchUp(batch) : std::nullopt;

  // A sole voter starts most of its components only after its replay.
  if (needs_proof && gate_->loading() && !command.Is(Special::kShutdown) &&
      node_->membership().voters.size() == 1)
    return batch.Reject(gate_->Error());
  if (sensitive && !CaughtUp()) {
    if (!gate_->open()) return batch.Reject(gate_->Error());
    if (!batch.pass.freshness.refused()) return Step::kAwaitRead;
    return batch.RejectVerbatim(node_->leader() == raft::kNoNode ? kNoLeaderError : kBehindError);
  }
  if (IsOnKeyspace(command) || command.Is(commands::kScript)) return std::nullopt;
  // A message is logged under a raft::Guard, unless this node is alone and so has the current
  // users.
  if (command.Is(Special::kPublish)) return std::nullopt;
  if (const std::optional<Step> step = TryToCatchUp(batch)) return step;
  if (!sensitive || !batch.session().login.provisional()) return std::nullopt;
  // The command is about to run with an unconfirmed login. Set kUnconfirmedAccess, so that a change
  // to the ACL user can close the connection. The flag is cleared when the login is confirmed.
  batch.session().record->SetFlag(connection::ClientRecord::kUnconfirmedAccess, true);
  // An ACL change that was applied just before the flag was set would not have closed this
  // connection. If there was one, end the pass, so that the next pass checks the login again.
  if (!batch.session().login.is_current()) return Step::kEndPass;
  return std::nullopt;
}

std::optional<Step> Authorizer::TryToCatchUp(const Batch& batch) const {
  return MayAwaitLeader(batch) ? std::optional(Step::kAwaitUsers) : std::nullopt;
}

bool Authorizer::MayAwaitLeader(const Batch& batch) const {
  return batch.pass.freshness.may_await_users() && gate_->open() &&
         node_->leader() != raft::kNoNode && !node_->ReadAllowed();
}

bool Authorizer::Permits(const SessionState& session, const Command& command, Args args,
                         int db) const {
  const acl::AclPermissions& permissions = session.user().permissions;
  if (permissions.Check(command, args, db) ||
      !DeniedOptionError(permissions, command, args, db, session.in_transaction()).empty())
    return false;
  if (!command.Is(Special::kExec) || !session.multi.can_exec()) return true;
  db = session.db();
  for (const QueuedCommands::Queued& queued : session.multi.queue.commands()) {
    const Args words = queued.args;
    if (permissions.Check(*queued.command, words, db) ||
        !permissions.CheckOptions(*queued.command, words, db).empty())
      return false;
    db = queued.Selects(keyspace_->databases()).value_or(db);
  }
  return true;
}

std::string Authorizer::CheckLogin(SessionState& session, const Command& command) {
  if (!session.login.Refresh()) {
    session.CloseAfterReply();
    return std::string(kNoAuthError);
  }
  return session.authenticated() || command.Is(commands::kNoAuth) ? "" : std::string(kNoAuthError);
}

std::string Authorizer::CheckPermissions(SessionState& session, const Command& command, Args args,
                                         int db, bool in_multi) {
  const acl::AclPermissions& permissions = session.user().permissions;
  if (const acl::Denied denied = permissions.Check(command, args, db)) {
    // After an elided WATCH (batch.h), the request will run again in the next pass. Log the denial
    // only on that second run, so that it is not logged twice.
    if (!session.multi.elided_watch)
      recorder_->LogDenied(session, command, {command, args, db}, denied, in_multi);
    return "NOPERM " + DeniedText(denied, session.user().name);
  }
  return DeniedOptionError(permissions, command, args, db, in_multi);
}

std::string Authorizer::Recheck(SessionState& session, const Command& command, Args args, int db) {
  std::string error = CheckLogin(session, command);
  if (!error.empty()) return error;
  return CheckPermissions(session, command, args, db, command.Is(Special::kExec));
}

void Authorizer::RecheckQueued(const SessionState& session, QueuedCommands& queue, int db) {
  const acl::AclPermissions& permissions = session.user().permissions;
  for (size_t i = 0; i < queue.size(); ++i) {
    const QueuedCommands::Queued& queued = queue.commands()[i];
    if (!queued.refusal.empty()) continue;  // Already refused by an earlier attempt of this EXEC.
    const Args args = queued.args;
    if (const acl::Denied denied = permissions.Check(*queued.command, args, db)) {
      recorder_->LogDenied(session, *commands::CommandTable::Get().FindByName("exec"),
                           {*queued.command, args, db}, denied,
                           /*in_multi=*/true);
      queue.Refuse(i, DeniedInExecError(denied));
    } else if (std::string error = permissions.CheckOptions(*queued.command, args, db);
               !error.empty()) {
      queue.Refuse(i, std::move(error));
    }
    db = queued.Selects(keyspace_->databases()).value_or(db);
  }
}

// --- admission ---

namespace {

// Returns true if the request will use the keyspace. An EXEC that cannot run counts as not using
// it, so that it gets its usual error, such as EXECABORT.
bool UsesKeyspace(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.multi.can_exec() : IsOnKeyspace(*request.command);
}

bool HasCaughtUpOnce(raft::Node& node) {
  return node.ReadAllowed() || node.FreshWithin(std::numeric_limits<int64_t>::max());
}

bool IsKnownToWrite(const SessionState& session, const Request& request) {
  return request.is_exec() ? session.multi.can_exec() && session.multi.queue.has_data_write()
                           : IsDataWrite(*request.command);
}

bool MayAddData(const SessionState& session, const Request& request) {
  if (request.is_exec()) {
    return std::ranges::any_of(session.multi.queue.commands(),
                               [](const auto& queued) { return queued.may_add_memory(); });
  }
  return request.command->Is(commands::kDenyOom | commands::kScript) ||
         request.command->Is(commands::Special::kOnce);
}

bool MayRunAway(const Request& request) {
  const Command& command = *request.command;
  return request.is_exec() || command.Is(commands::kScript) || command.Is(Special::kOnce) ||
         (command.Is(commands::kWrite) && !commands::IsAlwaysAffordable(command));
}

// Returns the error for an unknown command or a wrong number of arguments, or else an empty string.
// The error does not reveal to an unauthenticated client which commands exist.
std::string CheckForm(const SessionState& session, const Command* command, Args args) {
  if (command != nullptr && CommandTable::ArityOk(*command, args.size())) return {};
  if (!session.authenticated() && (command == nullptr || !command->Is(commands::kNoAuth)))
    return std::string(kNoAuthError);
  return command == nullptr ? CommandTable::UnknownCommandError(args)
                            : CommandTable::ArityError(*command);
}

// Returns the error for a command that a subscriber, a monitor or a replica may not send.
std::string CheckListener(const SessionState& session, const Command& command) {
  if (session.follows()) {
    const bool uses_data = command.Is(commands::kWrite | commands::kReadOnly) ||
                           command.Is(commands::Special::kPublish);
    return uses_data ? "ERR Replica can't interact with the keyspace" : "";
  }
  if (session.resp_version() != 2 || command.Is(commands::kWhileSubscribed)) return {};
  return "ERR Can't execute '" + command.full_name +
         "': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this "
         "context";
}

}  // namespace

std::optional<Step> Admission::Admit(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Args args = batch.ArgsOf(request);

  // Check the request and its connection.
  if (request.fault != InputFault::kNone) {
    if (request.fault == InputFault::kNoRoom) return batch.Reject(args[0]);
    session.CloseAfterReply();
    return batch.Reject("ERR " + std::string(args[0]));
  }
  if (const std::string error = CheckForm(session, request.command, args); !error.empty())
    return batch.Reject(error);
  const Command& command = *request.command;
  if (const std::optional<Step> step = AdmitSession(batch, request)) return step;

  // Check that this node is serving, and is the right node for the request.
  if (!gate_->open() && (gate_->Refuses(command) || UsesKeyspace(session, request))) {
    if (gate_->needs_operator()) session.CloseAfterReply();
    return batch.Reject(gate_->Error());
  }
  if (command.Is(Special::kPing) && !session.in_transaction()) {
    // Even stale reads fail on a node that has never caught up, because its users may be outdated.
    if (const std::string error = gate_->PingError();
        !error.empty() && !(HasCaughtUpOnce(*node_) && MayReadStale(session)))
      return batch.Reject(error);
  }
  if (const uint64_t wanted = commands::FeatureLevelOf(command, args);
      wanted > raft::kBaseFeatureLevel && wanted > node_->feature_level()) {
    // The level is replicated state, so only a node that has caught up may refuse the command.
    if (!gate_->open()) return batch.Reject(gate_->Error());
    if (const std::optional<Step> step = AdmitRead(batch, request)) return step;
    if (const uint64_t level = node_->feature_level(); wanted > level)
      return batch.Reject(commands::FeatureLevelError(command.full_name, wanted, level));
  }
  if (lacks_shard_options() && UsesKeyspace(session, request)) return batch.Reject(kNotAShardError);
  if (redirect_ != nullptr) {
    if (const std::optional<Step> step = Place(batch, request)) return step;
  }
  if (session.login.provisional() || !IsOnKeyspace(command)) {
    if (const std::optional<Step> step = authorizer_->AwaitCurrentUsers(batch, request))
      return step;
  }

  // Check that the node can do the work now.
  if (batch.NeedsMemory(request) && memory_->RefusesGrowth()) {
    // Do not reject yet if the pass has pending writes: applying them may free memory.
    if (batch.has_pending_writes()) return Step::kEndPass;
    if (memory_->MustCatchUp(batch)) return Step::kAwaitRead;
    if (memory_->RefusesGrowth())
      return batch.Reject(commands::OutOfMemoryError(memory_->LimitReached(batch, request)));
  }
  if (IsKnownToWrite(session, request)) {
    if (const std::optional<Step> step = AdmitWrite(batch, request)) return step;
  }
  // Refuse the request if the circuit breaker said so. A request that has been blocked is exempt,
  // because `refused` was set before its wait and may be hours old.
  if (batch.submission.refused && !batch.next_has_blocked() && UsesKeyspace(session, request))
    return batch.Reject(breaker_->Refuse(Circuit::kWorkers, batch.priority()));
  return std::nullopt;
}

// Applies the redirects of cluster mode. During an election or just after a restart, the request
// waits for a leader instead of failing with CLUSTERDOWN. Reads outside cluster mode wait in the
// same way.
std::optional<Step> Admission::Place(Batch& batch, Request& request) {
  const Command& command = *request.command;
  Placement placement = redirect_->Check(batch.session(), command, batch.ArgsOf(request));
  if (command.Is(commands::Special::kSlotMap) && MayLackSlotMap()) placement.wait = Wait::kCatchUp;
  const Freshness& freshness = batch.pass.freshness;
  const bool waits =
      placement.wait == Wait::kLeader || (placement.wait == Wait::kCatchUp && !freshness.proven());
  if (waits && !freshness.refused()) return Step::kAwaitRead;
  if (!placement.error.empty()) return batch.RejectVerbatim(placement.error);
  if (placement.wait == Wait::kHandover) return AwaitSlots(batch);
  request.on_replica = placement.on_replica;
  return std::nullopt;
}

// Returns true if the slot map may be outdated, because the node has never caught up since it
// started.
bool Admission::MayLackSlotMap() const { return gate_->open() && !HasCaughtUpOnce(*node_); }

bool Admission::Serves(const Batch& batch) const {
  const Command& command = *batch.requests[batch.pass.next].command;
  return gate_->open() &&
         (!cluster_enabled() || redirect_->Serves(batch.session(), IsDataWrite(command)));
}

Step Admission::AwaitSlots(Batch& batch) {
  // A client that was already blocked does not wait for the slot. It goes back to waiting for its
  // keys, so that its command's own timeout applies.
  if (batch.next_has_blocked()) return Step::kEndPass;
  if (batch.pass.gave_up_on_slots()) return batch.RejectVerbatim(commands::kSlotMovingError);
  return batch.AwaitAfterReplies([this, &batch] { return BeginSlotWait(batch); });
}

std::optional<Step> Admission::Throttle(Batch& batch, const Request& request,
                                        WriteThrottle& throttle) const {
  std::vector<int> positions;
  const auto delayed = [&](const commands::Command& command, commands::Args args, int db) {
    positions.clear();
    return command.Is(commands::kWrite) &&
           commands::CommandTable::KeyPositions(command, args, &positions) &&
           std::ranges::any_of(positions, [&](int at) {
             return throttle.Delays(db, args[static_cast<size_t>(at)]);
           });
  };
  const auto queued_is_delayed = [&](const QueuedCommands::Queued& queued) {
    return delayed(*queued.command, queued.args, queued.db);
  };
  const bool waits =
      request.is_exec()
          ? std::ranges::any_of(batch.session().multi.queue.commands(), queued_is_delayed)
          : delayed(*request.command, batch.ArgsOf(request), request.db);
  if (!waits) return std::nullopt;
  return batch.RetryAfter(WriteThrottle::kPause);
}

Event Admission::BeginSlotWait(Batch& batch) const {
  // A handover normally takes milliseconds. The limit covers an election in either shard.
  constexpr runtime::Duration kWaitMax = 5s;
  batch.pass.awaited_slots_version = batch.pass.slots_version;
  return {slots_.ChangedSince(batch.pass.slots_version), node_->runtime().After(kWaitMax)};
}

Placement Admission::RecheckSlots(const Batch& batch, const Request& request) const {
  if (lacks_shard_options()) return {.error = std::string(kNotAShardError)};
  if (!slots_.sharded()) return {};
  const Placement placement =
      redirect_->Recheck(batch.session(), *request.command, batch.ArgsOf(request),
                         request.is_exec() ? &request.transaction->queue : nullptr);
  if (placement.wait == Placement::Wait::kHandover && batch.pass.gave_up_on_slots())
    return {.error = std::string(commands::kSlotMovingError)};
  return placement;
}

std::optional<Step> Admission::AdmitSession(Batch& batch, Request& request) {
  SessionState& session = batch.session();
  const Command& command = *request.command;
  const bool unrestricted = session.login.unrestricted();
  if (!unrestricted) {
    if (session.login.provisional()) authorizer_->ConfirmLogin(batch);
    if (const std::string error = Authorizer::CheckLogin(session, command); !error.empty()) {
      if (const std::optional<Step> step = ConfirmDenial(batch, request)) return step;
      return batch.Reject(error);
    }
  }
  if (lua::ScriptWatch::busy() && !command.Is(commands::kAllowBusy) && !batch.next_has_blocked())
    return batch.Reject(lua::ScriptWatch::BusyError());
  if (command.Is(commands::kProtected) && !session.MayUseProtected()) {
    return batch.Reject(
        "ERR " + AsciiUpper((command.parent != nullptr ? *command.parent : command).full_name) +
        " command not allowed. If the enable-debug-command option is set to \"local\", you can "
        "run it from a local connection, otherwise you need to set this option in the "
        "configuration file, and then restart the server.");
  }
  if (session.listens()) {
    if (const std::string error = CheckListener(session, command); !error.empty())
      return batch.Reject(error);
  }
  if (session.in_transaction() && command.Is(commands::kNoMulti))
    return batch.Reject("ERR Command '" + command.full_name + "' not allowed inside a transaction");
  if (unrestricted) return std::nullopt;

  const Args args = batch.ArgsOf(request);
  const int db = session.multi.queue.selected().value_or(session.db());
  if (authorizer_->Permits(session, command, args, db)) return std::nullopt;
  if (const std::optional<Step> step = ConfirmDenial(batch, request)) return step;
  const std::string error =
      authorizer_->CheckPermissions(session, command, args, db, session.in_transaction());
  if (!error.empty()) return batch.Reject(error);
  // The request is an EXEC, and only some of its commands are denied.
  authorizer_->RecheckQueued(session, session.multi.queue, session.db());
  return std::nullopt;
}

std::optional<Step> Admission::ConfirmDenial(Batch& batch, Request& request) {
  const SessionState& session = batch.session();
  const Command& command = *request.command;
  // In both cases this node has applied a revocation.
  if (session.closing() || batch.next_has_blocked()) return std::nullopt;
  if (batch.pass.freshness.proven() || node_->ReadAllowed())
    return session.login.is_current() ? std::nullopt : std::optional(Step::kEndPass);
  if (!session.authenticated() ||
      !(IsOnKeyspace(command) || command.Is(commands::kScript | commands::kPubsub)))
    return authorizer_->TryToCatchUp(batch);
  if (!gate_->open()) return batch.Reject(gate_->Error());
  if (command.Is(commands::kReadOnly) && MayReadStale(session)) return std::nullopt;
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitToPass(Batch& batch, const Request& request) const {
  const Command& command = *request.command;
  if (batch.pass.applied.runaway_passes >= commands::kRunawaysMax && MayRunAway(request))
    return batch.Reject(commands::kAfterRunaways);
  if (!batch.has_pending_writes()) return std::nullopt;
  // All records of a pass must belong to one ACL user.
  if (command.Is(commands::kNoAuth)) return Step::kEndPass;
  // PING or MULTI need not wait for earlier writes, unless a monitor would see them out of order.
  const bool overtakes =
      !command.Is(commands::kWrite | commands::kReadOnly) && !command.Is(Special::kPublish);
  return overtakes && recorder_->monitored() ? std::optional(Step::kEndPass) : std::nullopt;
}

std::optional<Step> Admission::AdmitRead(Batch& batch, Request& request) {
  // A read after a pending write runs at or after that write's log position, so it needs no proof
  // of freshness.
  if (batch.has_pending_writes()) return std::nullopt;
  if (IsFreshEnough(batch, request)) {
    // If this node has applied an ACL user change since Admit ran, end the pass, so that the next
    // pass admits the request again.
    if (batch.session().login.is_current()) return std::nullopt;
    return Step::kEndPass;
  }
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitSubscription(Batch& batch, Request& request) {
  if (batch.has_pending_writes()) return Step::kEndPass;
  // A client may leave even if this node cannot catch up.
  if (request.command->spec->channels.first == 0 &&
      (batch.pass.freshness.refused() || !gate_->open()))
    return std::nullopt;
  if (batch.pass.freshness.proven() || node_->ReadAllowed()) return std::nullopt;
  return AwaitLeader(batch);
}

std::optional<Step> Admission::AdmitSubscribe(Batch& batch, Request& request) {
  if (const std::optional<Step> step = AdmitSubscription(batch, request)) return step;
  const bool adds = request.command->spec->channels.first != 0;
  if (!adds || batch.session().ReserveFor(*request.command, batch.ArgsOf(request)))
    return std::nullopt;
  return batch.Reject(memory::kNoRoomError);
}

Step Admission::AwaitLeader(Batch& batch) {
  if (!batch.pass.freshness.refused()) return Step::kAwaitRead;

  // No leader has confirmed this node's state in time.
  std::string_view error = node_->leader() == raft::kNoNode ? kNoLeaderError : kBehindError;
  if (batch.session().consistency().level == commands::ReadLevel::kBounded) {
    error = kStaleError;
    recorder_->counters().Add(Counter::kStaleReadsRefused);
  }
  return batch.RejectVerbatim(error);
}

// Returns true if this node's data are fresh enough for the batch's reads. All requests of a batch
// arrived before it began to run, so one proof by a quorum or the leader's lease covers them all.
// ReadGrant::kWeak is not reused, because CLIENT CONSISTENCY may change the connection's demands
// within the batch.
bool Admission::IsFreshEnough(Batch& batch, const Request& request) const {
  if (batch.pass.freshness.proven()) return true;
  if (node_->ReadAllowed()) {
    batch.pass.freshness.Grant(ReadGrant::kLease);
    return true;
  }
  // This read proposed deleting expired keys, and the proposal was lost. Retrying it needs a
  // leader, so wait for one even if the connection accepts stale data.
  if (request.expiry_failures > 0) return false;
  // A detached write decides from this node's users and definitions what it logs.
  if (batch.session().consistency().level == commands::ReadLevel::kLinearizable ||
      (request.command->spec->detached && request.command->Is(commands::kWrite)))
    return LeaseCovers(batch, request);
  const bool allowed = MayReadStale(batch.session());
  if (allowed) batch.pass.freshness.Grant(ReadGrant::kWeak);
  return allowed;
}

bool Admission::LeaseCovers(Batch& batch, const Request& request) const {
  // Anything but a plain read may depend on more than its keys. An invalidation for a tracking
  // client must not arrive after the reply to a later read.
  const Command& command = *request.command;
  const bool plain =
      command.Is(commands::kReadOnly) && !command.spec->detached &&
      !command.Is(commands::kScript | commands::kReadsKeyspace | commands::kBlocking) &&
      !batch.session().tracking().on();
  raft::HashSlots slots;
  if (const keyspace::HashedKey* const key = request.hashed_key();
      plain && IsOnlyKey(command, key)) {
    slots = raft::HashSlots(&key->slot, 1);
  } else if (plain) {
    thread_local std::vector<uint16_t> found;
    found.clear();
    if (AppendKeySlots(command, batch.ArgsOf(request), &found)) slots = found;
  }
  keyspace::StripeSet stripes;
  for (const uint16_t slot : slots) stripes.AddSlot(slot);
  // Any write may append to an event stream, without marking it. The rules are read after the
  // marks, because a new rule marks every stripe only until it is applied.
  const bool covered =
      node_->LeaseCovers(slots) &&
      ((stripes.bits() & keyspace_.event_rules().stripes().bits()) == 0 || node_->LeaseCovers({}));
  if (!node_->is_leader()) {
    recorder_->counters().Add(covered ? Counter::kFollowerReadsLocal
                                      : Counter::kFollowerReadsFallback);
  }
  if (covered) batch.pass.freshness.Grant(ReadGrant::kUnmarked);
  return covered;
}

bool Admission::MayReadStale(const SessionState& session) const {
  const commands::ReadConsistency wanted = session.consistency();
  return wanted.level == commands::ReadLevel::kAny ||
         (wanted.level == commands::ReadLevel::kBounded &&
          node_->FreshWithin(int64_t{wanted.max_staleness_ms} * 1'000'000));
}

std::optional<Step> Admission::AdmitMessage(Batch& batch) {
  if (!node_->short_of_space()) return std::nullopt;
  return batch.Reject(kShortOfSpaceError);
}

std::optional<Step> Admission::AdmitWrite(Batch& batch, Request& request) {
  const SessionState& session = batch.session();
  const std::string_view error = WriteError(session, request, MayAddData(session, request));
  if (error.empty()) return std::nullopt;
  return batch.Reject(error);
}

std::string_view Admission::WriteError(const SessionState& session, const Request& request,
                                       bool adds_data) const {
  return request.on_replica ? kReadOnlyError : WriteError(session.import_id(), adds_data);
}

std::string_view Admission::WriteError(uint64_t import_id, bool adds_data) const {
  if (node_->storage_failed()) return kStorageFailedError;
  if (adds_data && node_->short_of_space()) return kShortOfSpaceError;
  if (import_id != keyspace_.import_id()) [[unlikely]]
    return import_id == 0 ? kImportModeError : kImportEndedError;
  const uint8_t why = no_writes_.load(std::memory_order_relaxed);
  if (why == 0) return {};
  if ((why & kDisputed) != 0) return kDisputedError;
  return (why & kReadOnly) != 0 ? kReadOnlyError : kFewReplicasError;
}

std::optional<Step> Admission::AdmitSize(Batch& batch, Request& request, size_t used_bytes) {
  if (used_bytes + QueuedCommands::BytesOf(batch.ArgsOf(request)) <= raft::kRecordBytesMax)
    return std::nullopt;
  return batch.Reject(kTooLargeError);
}

}  // namespace kiwi::request

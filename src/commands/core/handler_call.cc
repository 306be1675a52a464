#include "commands/core/handler_call.h"

#include "base/fault/poison.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/key_access.h"
#include "keyspace/change.h"
#include "keyspace/declared_keys.h"
#include "keyspace/growing_lock.h"
#include "keyspace/slot_states.h"
#include "keyspace/yielding_read.h"

namespace kiwi::commands {

namespace {

#ifdef NDEBUG
constexpr bool kChecksKeys = false;
#else
constexpr bool kChecksKeys = true;
#endif

// Returns the keys that the handler may touch, which are the ones that ACL checks and whose slots
// an entry marks, or nullopt if the handler is exempt from this restriction. Scripts are exempt
// because the handlers that they call are checked, and internal commands if they mark everything.
// MIGRATE is exempt because its thread may apply other entries while it waits for the log.
[[maybe_unused]] keyspace::DeclaredKeys::Keys CheckedKeys(const Command& command, Args args) {
  std::vector<KeyUse> uses;
  FindKeyUses(command, args, &uses);
  const bool on_keys = command.Is(kWrite | kReadOnly) && !command.Is(kAllStripes | kInternal);
  const bool locks_all = CommandTable::Stripes(command, args).bits() == ~uint64_t{0};
  if ((!on_keys && uses.empty()) || command.Is(kScript) || (command.Is(kInternal) && locks_all) ||
      command.Is(Special::kMigrate) || !OptionThatReadsAnyKey(command, args).empty()) {
    return std::nullopt;
  }
  std::vector<std::string_view> keys;
  keys.reserve(uses.size());
  for (const KeyUse& use : uses) keys.push_back(args[static_cast<size_t>(use.position)]);
  return keys;
}

// Calls function(context) and returns the result. Debug builds assert that `function` touches only
// the keys listed by CheckedKeys.
template <typename Function>
auto WithCheckedKeys(const Command& command, Context& context, Function function) {
  if constexpr (kChecksKeys) {
    const keyspace::DeclaredKeys declared(CheckedKeys(command, context.args));
    return function(context);
  } else {
    return function(context);
  }
}

Context ContextOf(keyspace::Keyspace& keyspace, keyspace::Db& db, const HandlerCall& call,
                  resp::ReplyWriter& reply) {
  return {.args = call.args,
          .db = db,
          .keyspace = keyspace,
          .reply = reply,
          .seed = call.seed,
          .session = call.session,
          .server = call.server,
          .deferred = call.deferred,
          .script = call.script,
          .budget = call.budget,
          .detached = call.detached};
}

// Returns false if the call would use a slot that this shard does not serve. The request path
// normally delays or redirects such a call earlier. Internal commands check for themselves.
bool MayUseSlots(const keyspace::Keyspace& keyspace, const Command& command, Args args) {
  const keyspace::SlotStates& slots = keyspace.slots();
  if (!slots.sharded() || !command.Is(kWrite | kReadOnly) || command.Is(kInternal)) return true;
  return ChangesAllSlots(command) ? !slots.handing_over() : ServesKeys(keyspace, command, args);
}

// Returns the listener that must report this write to a running slot migration, or null if there is
// none.
keyspace::SlotWatch::Listener* WatchOf(keyspace::Keyspace& keyspace, const Command& command,
                                       const HandlerCall& call) {
  keyspace::SlotWatch::Listener* const watch = keyspace.slot_watch().listener();
  if (watch == nullptr || call.access.log_index == 0 || !command.Is(kWrite)) return nullptr;
  // Only a stripe lock keeps the listener from being destroyed, so a call that locks no stripe must
  // not use the listener.
  return CommandTable::Stripes(command, call.args).empty() ? nullptr : watch;
}

// Returns true if the command sees the saved values of a YieldingRead. Of the commands on all keys,
// only DBSIZE, SCAN and KEYS do. RANDOMKEY reports its conflict itself.
bool SeesSavedValues(const Command& command) {
  return command.Is(kReadOnly) &&
         (!command.Is(kAllStripes) || command.Is(kFast) || command.spec->group == Group::kGeneric);
}

}  // namespace

keyspace::StripeSet StripesInUnit(const Command& command, Args args) {
  return command.Is(kWrite | kReadOnly | kFast) ? CommandTable::Stripes(command, args)
                                                : keyspace::StripeSet::All();
}

void LockNextCall(const keyspace::AccessContext& access, const Command& command, Args args) {
  if (keyspace::GrowingLock* const growing = keyspace::GrowingLock::OfThread())
    return growing->Extend(StripesInUnit(command, args));
  if (access.yielding == nullptr) return;
  const keyspace::StripeSet stripes = StripesInUnit(command, args);
  access.yielding->Hold(stripes);
  if (stripes.all() && !SeesSavedValues(command)) access.yielding->RequireUnchanged();
}

bool HasDatabase(const keyspace::Keyspace& keyspace, uint64_t index) {
  return index < static_cast<uint64_t>(keyspace.databases());
}

void CallHandler(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                 resp::ReplyWriter& reply) {
  if (!HasDatabase(keyspace, static_cast<uint64_t>(call.db))) [[unlikely]]
    return reply.Error(kDbOutOfRange);
  if (!MayUseSlots(keyspace, command, call.args)) [[unlikely]]
    return reply.Error(kSlotMovingError);
  const int index = static_cast<int>(call.db);
  const keyspace::LoadScope loads(keyspace::LoadScope::Keep::kSome);
  const auto run = [&](keyspace::Db& db) {
    Context context = ContextOf(keyspace, db, call, reply);
    if (!IsAlwaysAffordable(command) && !Afford(command, call.args, db, call.budget)) [[unlikely]] {
      // The call is no runaway, because it has not done the work.
      if (call.budget != nullptr) call.budget->Exhaust();
      return reply.Error(kOverBudget);
    }
    WithCheckedKeys(command, context, command.spec->handler);
  };
  if (call.session != nullptr) {
    keyspace::Db db(keyspace, index, call.access);
    return run(db);
  }
  if (fault::PoisonEnabled()) [[unlikely]]
    fault::RunPoison(call.args);
  keyspace::SlotWatch::Listener* const watch = WatchOf(keyspace, command, call);
  // During a slot migration, record the effects of set commands and internal writes. Replaying SPOP
  // or a field expiry on the target shard could give a different result.
  const bool notes_effects =
      watch != nullptr && (command.spec->group == Group::kSet || command.Is(kInternal));
  std::vector<std::vector<std::string>> effects;
  keyspace::Cause cause{.command = command.full_name,
                        .client_id = call.client_id,
                        .args = call.args,
                        .effects = notes_effects ? &effects : nullptr};
  keyspace::CommandCall scope(keyspace, index, call.access, &cause);
  if (watch != nullptr) [[unlikely]]
    watch->BeginWrite(scope.db());
  run(scope.db());
  if (watch != nullptr) [[unlikely]]
    watch->EndWrite(scope.db(), call.budget == nullptr || !call.budget->overdrawn());
}

bool AnswerNoOp(keyspace::Keyspace& keyspace, const Command& command, const HandlerCall& call,
                resp::ReplyWriter& reply) {
  if (!HasDatabase(keyspace, static_cast<uint64_t>(call.db))) return false;
  if (!MayUseSlots(keyspace, command, call.args)) return false;
  keyspace::Db db(keyspace, static_cast<int>(call.db), call.access);
  Context context = ContextOf(keyspace, db, call, reply);
  return WithCheckedKeys(command, context, command.spec->no_op.answer);
}

}  // namespace kiwi::commands

// A command is one CommandSpec (name, arity, flags, keys, documentation) and one handler. COMMAND,
// key extraction, locking, ACL, metrics and the fuzz dictionary all follow from the spec.
//
// The flags decide how a command runs:
//   kWrite       It goes into a Raft entry, and every node's applier runs the handler under
//                exclusive locks of the keys' stripes. The handler must be deterministic.
//   kReadOnly    The handler runs at a linearizable point, under shared locks of the keys' stripes.
//   neither      The command touches no key, and its handler runs at once.
//   kAllStripes  The whole keyspace is locked (KEYS, FLUSHALL, DBSIZE).
//   kFast        Each argument costs O(1) or O(log n), so a net loop may run a call with few
//                arguments (engine/loop_role.h). Other calls go to a worker.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/thresholds.h"
#include "keyspace/keyspace.h"
#include "net/resp/reply_writer.h"

namespace kiwi::acl {
class AclPermissions;
}

namespace kiwi::commands {

using Flags = uint64_t;  // A set of Flag values.
enum Flag : Flags {
  kWrite = Flags{1} << 0,
  kReadOnly = Flags{1} << 1,
  kDenyOom = Flags{1} << 2,
  kAdmin = Flags{1} << 3,
  kPubsub = Flags{1} << 4,
  kNoScript = Flags{1} << 5,
  kBlocking = Flags{1} << 6,
  kLoading = Flags{1} << 7,
  kStale = Flags{1} << 8,
  kSkipMonitor = Flags{1} << 9,
  kSkipSlowlog = Flags{1} << 10,
  kAsking = Flags{1} << 11,
  kFast = Flags{1} << 12,
  kNoAuth = Flags{1} << 13,
  kMayReplicate = Flags{1} << 14,
  kSentinel = Flags{1} << 15,
  kNoMandatoryKeys = Flags{1} << 16,
  kProtected = Flags{1} << 17,
  kNoAsyncLoading = Flags{1} << 18,
  kNoMulti = Flags{1} << 19,
  kAllowBusy = Flags{1} << 20,
  kMovableKeys = Flags{1} << 21,
  // The remaining flags are Kiwi's own, and COMMAND does not show them.
  //
  // kLogged marks a command that goes through the log although Redis does not flag it as a write,
  // such as SCRIPT LOAD. CommandTable::Find returns such a command with kWrite added.
  kLogged = Flags{1} << 22,
  // Runs a script: first as a read, and again through the log if the script tries to write
  // (scripting/script_call.h).
  kScript = Flags{1} << 23,
  kAllStripes = Flags{1} << 24,
  // The session runs the command itself: MULTI, EXEC, DISCARD, WATCH, UNWATCH.
  kTransaction = Flags{1} << 25,
  kInternal = Flags{1} << 26,  // Proposed by the server itself, and unknown to clients.
  // The command is a write only if an option names a destination key (SORT STORE). Otherwise it
  // runs as a read.
  kWritesIfStored = Flags{1} << 27,
  // Cheap enough for a net loop although Redis does not flag it as fast, such as SET.
  kCheap = Flags{1} << 28,
  // Reads the keyspace at a linearizable point, although Redis does not flag it as a read.
  kReadsKeyspace = Flags{1} << 30,
  kAwaitsReplicas =
      Flags{1} << 29,  // Waits for other nodes without blocking a thread: WAIT, WAITAOF.
  kWhileSubscribed = Flags{1} << 31,  // Allowed for a RESP2 client that has subscriptions.
};

enum class Group : uint8_t {
  kGeneric,
  kString,
  kList,
  kSet,
  kSortedSet,
  kHash,
  kPubsub,
  kTransactions,
  kConnection,
  kServer,
  kScripting,
  kHyperloglog,
  kCluster,
  kGeo,
  kStream,
  kBitmap,
  kJson,
  kSearch,
  kRaft,
  kInherited,  // The default in a spec. The command table replaces it with the inherited group.
};

// The categories of ACL CAT. AclCategories adds the ones that a command's flags imply.
enum Category : uint32_t {
  kCatKeyspace = 1u << 0,
  kCatRead = 1u << 1,
  kCatWrite = 1u << 2,
  kCatSet = 1u << 3,
  kCatSortedSet = 1u << 4,
  kCatList = 1u << 5,
  kCatHash = 1u << 6,
  kCatString = 1u << 7,
  kCatBitmap = 1u << 8,
  kCatHyperloglog = 1u << 9,
  kCatGeo = 1u << 10,
  kCatStream = 1u << 11,
  kCatPubsub = 1u << 12,
  kCatAdmin = 1u << 13,
  kCatFast = 1u << 14,
  kCatSlow = 1u << 15,
  kCatBlocking = 1u << 16,
  kCatDangerous = 1u << 17,
  kCatConnection = 1u << 18,
  kCatTransaction = 1u << 19,
  kCatScripting = 1u << 20,
  kCatJson = 1u << 21,
  kCatSearch = 1u << 22,
};

// The positions of the keys among the arguments, as in COMMAND INFO. Position 0 is the command
// name. `first` is 0 if there are no keys, and a negative `last` counts from the end. Commands with
// kMovableKeys use find_keys instead.
struct KeyRange {
  int8_t first = 0;
  int8_t last = 0;
  int8_t step = 0;
};

// The positions of the channel arguments that ACL checks. The fields work as in KeyRange.
struct ChannelRange {
  int8_t first = 0;
  int8_t last = 0;
  bool are_patterns = false;  // True if the arguments are patterns, as in PSUBSCRIBE.
};

// The flags of key specifications, in the order of COMMAND INFO.
enum KeyFlag : uint16_t {
  kKeyRO = 1u << 0,
  kKeyRW = 1u << 1,
  kKeyOW = 1u << 2,
  kKeyRM = 1u << 3,
  kKeyAccess = 1u << 4,
  kKeyUpdate = 1u << 5,
  kKeyInsert = 1u << 6,
  kKeyDelete = 1u << 7,
  kKeyNotKey = 1u << 8,
  kKeyIncomplete = 1u << 9,
  kKeyVariableFlags = 1u << 10,
};

// One key specification of COMMAND INFO.
struct KeySpec {
  uint16_t flags = 0;
  int8_t begin = 0;  // Position of the first key.
  int8_t last = 0;   // Position of the last key, relative to `begin`, or to the end if negative.
  int8_t step = 1;
  std::string_view notes = {};
  bool numbered = false;          // The argument at `begin` is the number of keys that follow.
  std::string_view keyword = {};  // The first key follows this keyword.
  int8_t limit = 0;               // Only the first 1/limit of the remaining arguments are keys.
  bool unknown = false;           // Only CommandSpec::find_keys can locate the keys.
};

using Args = std::span<const std::string_view>;  // args[0] is the command's name as sent.

class SessionView;    // commands/core/session_view.h
struct ServerView;    // commands/core/server_view.h
class DeferredReply;  // commands/core/deferred_reply.h
struct DetachedCall;  // commands/core/detached.h
class Budget;         // commands/core/budget.h
struct Cost;          // commands/core/budget.h
struct ScriptRun;     // commands/scripting/script_call.h

// Everything that a handler may use. Lives for one call.
struct Context {
  Args args;
  keyspace::Db& db;  // The selected database, as of the command's timestamp.
  keyspace::Keyspace& keyspace;
  resp::ReplyWriter& reply;           // The handler must write exactly one reply.
  uint64_t seed = 0;                  // For random choices. Writes get the seed of their log entry.
  SessionView* session = nullptr;     // Null for writes, which run without a connection.
  ServerView* server = nullptr;       // Null for writes.
  DeferredReply* deferred = nullptr;  // Null if nothing may be deferred.
  ScriptRun* script = nullptr;        // Set for kScript, and for the commands that a script calls.
  // Set for the writes in a transaction and for all commands in a script, and otherwise null. A
  // read never defers its reply if this is set.
  Budget* budget = nullptr;
  // Set if the call holds no stripe lock. Only `db.index()` and `db.access().due` are then valid.
  DetachedCall* detached = nullptr;

  // Returns the replicated clock, which is the same on all nodes. Use it for anything that affects
  // the command's behavior.
  int64_t now_ms() const { return db.access().now_ms; }
  // The clock for times in replies, such as a TTL. It may be ahead of now_ms().
  int64_t display_ms() const { return db.display_ms(); }
};

using Handler = void (*)(Context&);
// Lets a write that would change nothing be answered like a read, without going through the log.
struct NoOp {
  // If the write would change nothing, replies as the handler would and returns true. Otherwise
  // returns false without replying.
  bool (*answer)(Context&) = nullptr;
  // Returns false if the arguments alone rule out a no-op. May be null.
  bool (*possible)(Args) = nullptr;
};
// A NoOp::answer for commands such as LPOP, which change nothing if the key in args[1] does not
// exist.
template <Handler kHandler>
bool WithoutKey(Context& ctx) {
  if (ctx.db.Find(ctx.args[1]) != nullptr) return false;
  kHandler(ctx);
  return true;
}
// The CommandTraits::ignores_value of a command whose arguments do not matter.
inline bool Always(Args /*args*/) { return true; }
// Appends the positions of the keys. Also appends kUnnamedKeys if the call reads keys that are not
// among its arguments; such a call locks all stripes. Returns false if the arguments are malformed.
using KeyFinder = bool (*)(Args args, std::vector<int>* positions);
inline constexpr int kUnnamedKeys = -1;

// The KeyFinder for commands of the form `COMMAND numkeys key [key ...]`.
bool FindNumberedKeys(Args args, std::vector<int>* positions);
// The KeyFinder for commands of the form `COMMAND arg numkeys key [key ...]`.
bool FindNumberedKeysAfterFirst(Args args, std::vector<int>* positions);

// Implements CommandSpec::find_databases for a command whose database arguments are always at
// kPositions.
template <int... kPositions>
void DatabasesAt(Args /*args*/, std::vector<int>* positions) {
  (positions->push_back(kPositions), ...);
}

// Returns an upper bound for the bytes that a write adds to the keyspace, for the maxmemory check.
// If `db` is null, the bound must be computed from the arguments alone. Otherwise the caller holds
// the stripe locks for the keys.
using Growth = uint64_t (*)(Args args, const keyspace::Db* db);
inline constexpr uint64_t kUnknownGrowth = UINT64_MAX;  // The arguments alone give no bound.

struct Command;
// Estimates the cost of a call (budget.h). The caller must have checked the arity, and must hold
// the stripe locks for the call's keys.
using CostFunction = Cost (*)(const Command& command, Args args, const keyspace::Db& db);

struct Blocking;  // commands/core/blocking.h

// Replaces the passwords among the arguments before they are shown (redact.h).
using Redact = void (*)(std::span<std::string_view> args);

// Marks commands that the request path treats specially.
enum class Special : uint8_t {
  kNone,
  kMulti,
  kExec,
  kDiscard,
  kWatch,
  kUnwatch,
  kSelect,       // Changes the database for the rest of a transaction.
  kLeavesMulti,  // Runs at once, even inside MULTI: QUIT, RESET.
  kPublish,      // Is logged, unless a sole member can deliver it at once. Still not a write.
  kSubscribe,    // Replies with messages, which CLIENT REPLY does not suppress.
  kSync,         // Replies with an RDB file, which is sent in chunks.
  kMigrate,      // Runs on the client's node, and proposes its own writes.
  kOnce,         // Wraps another command, whose rules apply too (once_call.h).
  kTouch,        // Notes an access to its keys, even with CLIENT NO-TOUCH.
  kAccessTime,   // Reports how a key has been used, for which the other members are asked.
  kTime,         // In a script, returns the time of the log entry.
  kAuth,         // Always carries a password.
  kHello,        // May carry a password.
  kPing,         // Fails while reads would, because load balancers check a node with it.
  kTracking,     // Subscribes the connection to key invalidation messages.
  kEvalSha,      // Names a script by its SHA-1, which another node may know.
  kScriptShas,   // A subcommand of SCRIPT whose arguments are such SHA-1s.
  kConfigGet,    // Shows cluster settings, so it catches up with the leader if there is one.
  kSlotMap,      // Tells cluster clients which nodes serve the slots.
  kFault,        // Controls injected faults, so it works without a quorum.
  kShutdown,     // Runs even while a sole voter replays its log.
  kClient,       // The CLIENT container command.
  kTrace,        // Sets the trace context for the connection's later requests.
  kReplconf,     // Carries the acknowledgements of a Redis replica.
  kReplicaOf,    // Defers its reply until the leadership has moved.
  kDebug,        // DEBUG. In tests, a script may call DEBUG SLEEP.
  // CONFIG SET. In a transaction, it becomes a kSettings write if it changes only cluster settings.
  kConfigSet,
  kSettings,  // The internal write that changes cluster settings. Allowed in a transaction.
};

// Whether a command gives the same reply on all nodes. A script that writes runs on every node, so
// it may call only deterministic commands.
enum class Determinism : uint8_t {
  kIfOnKeys,  // The default: deterministic only if the command is kWrite or kReadOnly.
  kAlways,
  kNever,
};

// How a write treats its keys, which determines the keyspace events that it raises (key_events.h).
enum class EventRule : uint8_t {
  kChanges,  // Edits a value. Also raises "del" afterwards if the key is gone.
  kStores,   // Replaces a value. If the result is empty, raises only "del".
  kSets,     // Replaces a string. If the new expiry is in the past, raises only "expired".
  kExpires,  // Changes an expiry. If the new one is in the past, raises only "expired".
  kMoves,    // Changes a source and then a target, each with its own event.
  kRemoves,  // May remove a key, but does not raise "del" for it.
};

// The keyspace events that a write raises. Events that depend on the arguments are reported by the
// handler instead.
struct KeyEvents {
  char event_class = 0;         // One of keyspace::kEventClasses, or 0 if there are no events.
  std::string_view event = {};  // Empty if the handler reports all events.
  EventRule rule = EventRule::kChanges;
  std::string_view target_event = {};  // For kMoves.
};

// Translates an applied write into commands for Redis replicas (types/effects.h).
struct AppliedCommand;
class EffectWriter;
using Effect = void (*)(const AppliedCommand& done, EffectWriter& out);

// A call that AclPermissions::Check has allowed.
struct PermittedCall {
  const ServerView& server;
  const acl::AclPermissions& permissions;
  const Command& command;
  Args args;
  int db;
};
// Checks the keys that a call reaches through another object, such as a search index. Returns an
// error that begins with kNoPermissionsTo, or an empty string. May wait for a stripe lock.
using IndirectDenial = std::string_view (*)(const PermittedCall& call);
inline constexpr std::string_view kNoPermissionsTo = "NOPERM No permissions to ";

// These tips make a cluster client send the command to all nodes.
inline constexpr std::string_view kTipsForAllNodes =
    "request_policy:all_nodes response_policy:all_succeeded";

// Where a command's keys are, and what it does with them. spec.h defines the common layouts.
struct KeyArgs {
  KeyRange keys = {};
  uint16_t key_flags = 0;  // The flags of the key specification that `keys` implies.
  std::span<const KeySpec> key_specs = {};  // If not empty, used instead of `key_flags`.
  KeyFinder find_keys = nullptr;            // For keys that a range cannot express.
  // Returns the flags for all of a call's keys. Set only if the flags depend on the call's options
  // (kKeyVariableFlags).
  uint16_t (*key_flags_of)(Args) = nullptr;
  // Returns the name of an option that reads keys beyond those in the arguments, such as SORT's BY,
  // or an empty string if the call has none.
  std::string_view (*unnamed_keys_option)(Args) = nullptr;
};

// The texts of COMMAND DOCS and HELP.
struct CommandDocs {
  // The arguments after the name. Words in lower case are values, and all others are literal.
  // Brackets enclose what is optional, parentheses group, "|" separates alternatives, and "..."
  // repeats what it follows.
  std::string_view syntax = {};
  std::string_view since = {};
  std::string_view complexity = {};
  std::string_view summary = {};
};

struct CommandSpec;

// The properties that most commands leave at their defaults.
struct CommandTraits {
  // By default, a command inherits the group of its family or container, and gets the ACL category
  // of that group.
  Group group = Group::kInherited;
  uint32_t categories = 0;  // Beyond those that flags imply (AclCategories).
  std::span<const CommandSpec> subcommands = {};
  ChannelRange channels = {};
  std::string_view tips = {};  // Separated by spaces.
  uint64_t feature_level = 0;  // Lowest cluster level that allows it (feature_level.h); 0: any.
  Growth growth = nullptr;     // Defaults to GrowthOfArgs.
  const Blocking* blocking = nullptr;  // For kBlocking.
  NoOp no_op = {};                     // For kWrite. If unset, every call goes through the log.
  Special special = Special::kNone;
  bool ends_batch = false;  // The connection's later requests run in a separate batch.
  bool detached = false;    // The handler runs without locks where it can (detached.h).
  // Set for a fast kNoScript command that neither affects nor depends on the connection's earlier
  // requests. It does not wait for their commit, so the writes around it share one log entry.
  bool keeps_pass = false;
  // True if operators need the command during quorum loss (see request/stages/authorizer.h).
  bool for_recovery = false;
  Determinism determinism = Determinism::kIfOnKeys;
  // A call with more arguments than this is not treated as fast, whatever the flags say. An example
  // is LPOP with a count.
  uint8_t fast_args_max = kFewArguments;
  // Returns false if a call of a kFast or kCheap command would run too long for a net loop, because
  // the client chose a large count or range. If this is null, all calls count as short. The caller
  // must have checked the arity.
  bool (*is_short)(Args) = nullptr;
  // Set for a read whose `cost` is NoCost, but which cannot defer a long reply. Returns true if the
  // call does little work however large the value is. The caller must have checked the arity.
  bool (*is_bounded)(Args) = nullptr;
  // Returns true if the call reads none of the values that its keys have, so that cold ones need
  // not be fetched. Null: it may read them all. The caller must have checked the arity.
  bool (*ignores_value)(Args) = nullptr;
  KeyEvents events = {};
  Effect effect = nullptr;  // If null, Redis replicas get the command as it was sent.
  Redact redact = nullptr;  // Null if no argument is a secret.
  // The arguments that the audit log shows, such as a user name. `last` must equal `first` or be
  // -1.
  KeyRange audited = {};
  // Returns an error message if cluster mode forbids the call, or else an empty string
  // (cluster_mode.h).
  std::string_view (*cluster_mode_error)(Args) = nullptr;
  // Estimates the cost that grows with the size of the keys' values. It is charged only inside
  // transactions and scripts. Defaults to NoCost with kFast or kCheap, and otherwise to CostOfKeys.
  CostFunction cost = nullptr;
  // Estimates the cost that `cost` does not cover, such as padding a string. Unlike `cost`, it can
  // also refuse a command outside a transaction or script. Defaults to zero if `cost` is NoCost or
  // MeteredCost, and otherwise to CostOfRepeatedKeys.
  CostFunction excess = nullptr;
  // For ACL checks: appends the positions of the arguments that name databases, or kUnnamedKeys if
  // the command uses all databases. If this is null, the command uses only the selected database.
  // The caller must have checked the arity.
  void (*find_databases)(Args args, std::vector<int>* positions) = nullptr;
  // Repeats the handler's own check for ACL DRYRUN, and for a write whose user changes before it is
  // applied.
  IndirectDenial indirect_denial = nullptr;
  // Returns the error with which the handler would refuse the call on this node, or an empty
  // string. MULTI does not queue such a call, so none of the transaction's commands runs. The
  // caller must have checked the arity.
  std::string_view (*refusal)(const ServerView& server, Args args) = nullptr;
};

// One row of the command table. spec.h has the functions that build rows.
struct CommandSpec : KeyArgs, CommandDocs, CommandTraits {
  std::string_view name;      // Lower case. For CLIENT GETNAME, just "getname".
  Handler handler = nullptr;  // Null for most containers, and for commands that the session runs.
  int arity = 1;              // Includes the name. -n means at least n arguments.
  Flags flags = 0;
};

// Returns the ACL categories listed in the spec, plus those that its flags imply in Redis.
uint32_t AclCategories(const CommandSpec& spec);
// Returns spec.key_specs. If that is empty, returns the key specification implied by spec.keys, if
// there is one.
std::vector<KeySpec> KeySpecs(const CommandSpec& spec);

// Returns the memory that storing the arguments takes, including overhead.
uint64_t GrowthOfArgs(Args args);

// A spec together with its id, parent and subcommands in the command table.
struct Command {
  const CommandSpec* spec = nullptr;
  const Command* parent = nullptr;
  std::string full_name;  // "client|getname"
  int id = 0;             // A dense index for per-command counters. Stable only within a process.
  std::vector<Command> subcommands;

  bool Is(Flags any) const { return (spec->flags & any) != 0; }
  bool Is(Special special) const { return spec->special == special; }
};

// Returns an upper bound for the bytes that the call adds to the keyspace: CommandSpec::growth if
// set, or else GrowthOfArgs.
uint64_t GrowthOf(const Command& command, Args args, const keyspace::Db* db);

// All commands of the program (see SetFamilySource in spec.h). The table is immutable after
// construction, so any thread may use it.
class CommandTable {
 public:
  static const CommandTable& Get();

  // Finds the command or subcommand that `args` name, ignoring case. Returns null if it is unknown.
  const Command* Find(Args args) const;
  const Command* FindByName(std::string_view full_name) const;  // "client|getname"; ignores case.
  std::span<const Command> commands() const;  // Top-level commands, including kInternal ones.
  int id_count() const;                       // All ids are below this number.
  const Command& ById(int id) const;

  // Returns Valkey's error text for an unknown command or subcommand.
  static std::string UnknownCommandError(Args args);
  static bool ArityOk(const Command& command, size_t argc);
  static std::string ArityError(const Command& command);
  // Appends the positions of all keys. Returns false if the arguments are malformed.
  static bool KeyPositions(const Command& command, Args args, std::vector<int>* positions);
  // Returns the stripes that the call must lock.
  static keyspace::StripeSet Stripes(const Command& command, Args args);

 private:
  CommandTable();
  struct Impl;
  const Impl* impl_;
};

}  // namespace kiwi::commands

// A command is one spec (name, arity, flags, keys, documentation) and one function. COMMAND, key
// extraction, locking, ACL, metrics and the fuzz dictionary all follow from the spec.
//
// How a spec's flags decide its path:
//   kWrite      encoded into a Raft entry; the handler runs in the applier, on every node, under
//               exclusive locks of its keys' stripes. Deterministic: no clock, randomness, address.
//   kReadOnly   the handler runs at a linearizable point under shared locks of its keys' stripes.
//   neither     touches no key: the handler runs at once (connection and server commands).
//   kAllStripes  locks the whole keyspace (KEYS, FLUSHALL, DBSIZE …) instead of its keys.
//   kFast       O(1) or O(log n) for each argument: a net loop may run it while they are few;
//               anything else goes to a worker.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/thresholds.h"
#include "keyspace/keyspace.h"
#include "protocol/reply_writer.h"

namespace kiwi::commands {

enum Flag : uint32_t {
  kWrite = 1u << 0,
  kReadOnly = 1u << 1,
  kDenyOom = 1u << 2,
  kAdmin = 1u << 3,
  kPubsub = 1u << 4,
  kNoScript = 1u << 5,
  kBlocking = 1u << 6,
  kLoading = 1u << 7,
  kStale = 1u << 8,
  kSkipMonitor = 1u << 9,
  kSkipSlowlog = 1u << 10,
  kAsking = 1u << 11,
  kFast = 1u << 12,
  kNoAuth = 1u << 13,
  kMayReplicate = 1u << 14,
  kSentinel = 1u << 15,
  kNoMandatoryKeys = 1u << 16,
  kProtected = 1u << 17,
  kNoAsyncLoading = 1u << 18,
  kNoMulti = 1u << 19,
  kAllowBusy = 1u << 20,
  kMovableKeys = 1u << 21,
  // Kiwi's own; not shown by COMMAND.
  kLogged = 1u << 22,  // a write that Redis does not flag so: CommandTable::Find adds kWrite
  // Runs a script: as a read first, and again as a write if it turns out to be one (script_call.h).
  kScript = 1u << 23,
  kAllStripes = 1u << 24,
  kTransaction = 1u << 25,  // MULTI, EXEC, DISCARD, WATCH, UNWATCH: the session runs it
  kInternal = 1u << 26,     // proposed by the server itself: unknown to clients and to COMMAND
  // Writes only where an option names a second key (SORT … STORE), and runs as a read without it.
  kWritesIfStored = 1u << 27,
  // Cheap enough for a net loop although Redis does not flag it fast (SET and its kin).
  kCheap = 1u << 28,
  // Reads the keyspace by KeyspaceView::Read, at a linearizable point like kReadOnly, although
  // Redis does not flag it so.
  kReadsKeyspace = 1u << 30,
  kAwaitsReplicas = 1u << 29,   // WAIT, WAITAOF: put off, without a thread, until others can answer
  kWhileSubscribed = 1u << 31,  // allowed to a RESP2 client with subscriptions, unlike all others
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
  kRaft,
  kInherited,  // Only in a row that the command table has not resolved yet.
};

// ACL categories, as ACL CAT names them; those that follow from flags (read, write, fast, slow,
// admin, dangerous, blocking, pubsub …) are derived.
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
};

// Positions of keys among the arguments (the command's name is 0), as COMMAND INFO gives them. last
// below 0 counts from the end. first = 0: no keys. Rows with kMovableKeys name a function instead.
struct KeyRange {
  int8_t first = 0;
  int8_t last = 0;
  int8_t step = 0;
};

// Positions of channels among the arguments, for ACL; last as in KeyRange. first = 0: none that a user
// needs a permission for.
struct ChannelRange {
  int8_t first = 0;
  int8_t last = 0;
  bool are_patterns = false;  // PSUBSCRIBE
};

// What is done with a key, as COMMAND INFO's key specifications name it, in their order.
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

// One key specification of COMMAND INFO: begin_search by index, find_keys by range.
struct KeySpec {
  uint16_t flags = 0;
  int8_t begin = 0;  // index of the first key
  int8_t last = 0;   // of the last one, relative to begin; below 0: counted from the end
  int8_t step = 1;
  std::string_view notes = {};
  bool numbered = false;  // find_keys by keynum: the argument at `begin` tells how many keys follow
  std::string_view keyword = {};  // begin_search by keyword: the first key stands behind it
  int8_t limit = 0;      // the keys are the first of so many parts of what follows; 0: all of it
  bool unknown = false;  // no specification can tell; CommandSpec::find_keys may
};

using Args = std::span<const std::string_view>;  // args[0] is the command's name as it was sent

class SessionView;    // commands/core/session_view.h: the connection, as far as commands may see it
struct ServerView;    // commands/core/server_view.h: the server
class DeferredReply;  // commands/core/deferred_reply.h
class Budget;         // commands/core/budget.h
struct Cost;          // commands/core/budget.h
struct ScriptRun;     // commands/scripting/script_call.h: how a script runs as a read

// All that a handler sees. Lives for one call.
struct Context {
  Args args;
  keyspace::Db& db;  // at the command's moment
  keyspace::Keyspace& keyspace;
  protocol::ReplyWriter& reply;       // exactly one reply per call
  uint64_t seed = 0;                  // for random picks: of the entry for writes, any for reads
  SessionView* session = nullptr;     // null for writes: they run where there is no connection
  ServerView* server = nullptr;       // null for writes
  DeferredReply* deferred = nullptr;  // null: all is done at once
  ScriptRun* script = nullptr;        // for kScript, and not null for what a script calls
  // The writes of a transaction and all commands of a script have one. A read with one defers nothing.
  Budget* budget = nullptr;

  int64_t now_ms() const { return db.access().now_ms; }   // what decides
  int64_t display_ms() const { return db.display_ms(); }  // what is shown
};

using Handler = void (*)(Context&);
// How a write that changes nothing is answered like a read, without the log.
struct NoOp {
  // Gives the handler's reply. Returns false if the write may change something; there is no reply then.
  bool (*answer)(Context&) = nullptr;
  // Returns false if the arguments alone tell that the write changes something. Null: they never do.
  bool (*possible)(Args) = nullptr;
};
// An NoOp::answer for a handler that changes nothing if there is no key args[1]: LPOP of an empty queue.
template <Handler kHandler>
bool WithoutKey(Context& ctx) {
  if (ctx.db.Find(ctx.args[1]) != nullptr) return false;
  kHandler(ctx);
  return true;
}
// Appends the positions of the keys, and kUnnamedKeys where the command reads keys that no argument names:
// it locks all stripes then. False: the arguments make no sense (COMMAND GETKEYS says so).
using KeyFinder = bool (*)(Args args, std::vector<int>* positions);
inline constexpr int kUnnamedKeys = -1;

// Finds the keys after a key count that is the first argument.
bool FindNumberedKeys(Args args, std::vector<int>* positions);
// Finds the keys after a key count that is the second argument.
bool FindNumberedKeysAfterFirst(Args args, std::vector<int>* positions);

// For CommandSpec::find_databases: the positions are always these.
template <int... kPositions>
void DatabasesAt(Args /*args*/, std::vector<int>* positions) {
  (positions->push_back(kPositions), ...);
}

// The most bytes that a write adds to the keyspace, for maxmemory: by its arguments alone if db is
// null, else by its keys as well, whose stripes are held.
using Growth = uint64_t (*)(Args args, const keyspace::Db* db);
inline constexpr uint64_t kUnknownGrowth = UINT64_MAX;  // the arguments do not tell

// Estimates a call from its arguments and keys, whose stripes are held (budget.h). The arity is right.
struct Command;
using CostFunction = Cost (*)(const Command& command, Args args, const keyspace::Db& db);

struct Blocking;  // commands/core/blocking.h: how a command waits

// Replaces the passwords among the arguments of a command that is shown (redact.h).
using Redact = void (*)(std::span<std::string_view> args);

// Commands that the request path itself knows, beyond their flags.
enum class Special : uint8_t {
  kNone,
  kMulti,
  kExec,
  kDiscard,
  kWatch,
  kUnwatch,
  kSelect,       // later commands of a transaction go to another database
  kEndsBatch,    // later requests go into another batch
  kLeavesMulti,  // QUIT, RESET: run at once, even inside MULTI
  kPublish,      // runs once the connection's earlier writes are applied, as a read does
  kSubscribe,    // replies with messages, which CLIENT REPLY does not suppress
  kSync,         // replies with a file, in portions
  kMigrate,      // writes by itself, through the log: runs on the node that received it
  kOnce,         // wraps another command, whose rules apply too (once_call.h)
  kTouch,        // notes an access to its keys, even for a client with CLIENT NO-TOUCH
  kTime,         // in a script, tells the time of the script's entry
  kAuth,         // always carries a password
  kHello,        // may carry a password
  kTracking,     // makes the connection receive the names of changed keys
  kRecovery,     // an operator needs it on a member that has no majority
  kSlotMap,      // tells cluster clients which nodes serve the slots
  kFault,        // controls injected faults, and so never waits for another node
};

// How the events of a key follow from its change.
enum class EventRule : uint8_t {
  kChanges,   // the command's event, and "del" if nothing is left of the value
  kStores,    // its event, or "del" if there was nothing to store
  kExpires,   // its event, or "expired" if the time had passed
  kSets,      // "expire" as well if it came with a time to live, or only "expired"
  kGetEx,     // "expire" or "persist", or "expired"
  kMoves,     // one event for the source, another one for the target
  kPushes,    // an element goes from one list to another
  kPopsSide,  // the arguments say from which end
  kZadd,      // "zincr" with INCR
  kEvicts,    // its event alone
  kVaries,    // as kChanges, but what the handler adds (AddKeyEvent) replaces its event
};

// The keyspace events that a write raises (key_events.h).
struct KeyEvents {
  char event_class = 0;  // of keyspace::kEventClasses; 0: none
  std::string_view event = {};
  EventRule rule = EventRule::kChanges;
  std::string_view other = {};  // kMoves: of the target
};

// Translates a write for redis-servers that replicate (effects.h).
struct AppliedCommand;
class EffectWriter;
using Effect = void (*)(const AppliedCommand& done, EffectWriter& out);

// These tips make a cluster client send the command to all nodes.
inline constexpr std::string_view kTipsForAllNodes =
    "request_policy:all_nodes response_policy:all_succeeded";

// Where a command's keys are, and what it does with them. spec.h names the common shapes.
struct KeyArgs {
  KeyRange keys = {};
  uint16_t key_flags = 0;                   // For the one key specification that `keys` implies.
  std::span<const KeySpec> key_specs = {};  // Replaces that specification.
  KeyFinder find_keys = nullptr;            // For keys that a range cannot express.
};

// What COMMAND DOCS and HELP show.
struct CommandDocs {
  // The arguments after the name. Words in lower case are values, and all others are literal. Brackets enclose what is
  // optional, parentheses group, "|" separates alternatives, and "..." repeats what it follows.
  std::string_view syntax = {};
  std::string_view since = {};
  std::string_view complexity = {};
  std::string_view summary = {};
};

struct CommandSpec;

// The properties that most commands leave at their defaults.
struct CommandTraits {
  // The command table replaces both defaults: by the group of the family or container, and by that group's category.
  Group group = Group::kInherited;
  uint32_t categories = 0;  // Beyond those that flags imply (AclCategories).
  std::span<const CommandSpec> subcommands = {};
  ChannelRange channels = {};
  std::string_view tips = {};  // Separated by spaces.
  uint64_t feature_level = 1;  // The cluster's lowest level that allows it (feature_level.h).
  Growth growth = nullptr;     // null: GrowthOfArgs
  const Blocking* blocking = nullptr;  // for kBlocking
  NoOp no_op = {};                     // for kWrite; without an answer all calls are logged
  Special special = Special::kNone;
  // A call with more arguments, such as a count, is not fast, whatever the flags say.
  uint8_t fast_args_max = kFewArguments;
  // Tells from the arguments whether a call of a command with kFast or kCheap is short (short_calls.h). Null:
  // all are. The arity is right.
  bool (*is_short)(Args) = nullptr;
  KeyEvents events = {};
  Effect effect = nullptr;  // null: redis-server is sent the command itself
  Redact redact = nullptr;  // null: no argument is a secret
  // Returns the error of a call that cluster mode forbids, or an empty string (cluster_mode.h).
  std::string_view (*cluster_mode_error)(Args) = nullptr;
  // The cost that is proportional to the keys. Only transactions and scripts pay it. Null: NoCost
  // with kFast or kCheap, else CostOfKeys.
  CostFunction cost = nullptr;
  // The cost beyond that, which must always fit the budget. Null: none with NoCost or MeteredCost,
  // else CostOfRepeatedKeys.
  CostFunction excess = nullptr;
  // Appends the positions of the arguments that are numbers of databases, for ACL, or kUnnamedKeys
  // if the command uses all databases. The arity is right. Null: it uses only the selected one.
  void (*find_databases)(Args args, std::vector<int>* positions) = nullptr;
};

// One row of the command table. spec.h has the functions that make one.
struct CommandSpec : KeyArgs, CommandDocs, CommandTraits {
  std::string_view name;      // Lower case. A subcommand has only its own part, such as "getname".
  Handler handler = nullptr;  // Null for most containers, and if the session runs the command.
  int arity = 1;              // Counts the name. A negative one is a minimum.
  uint32_t flags = 0;
};

// All categories of a spec: the listed ones and those that its flags imply, as Redis derives them
// (write, read, admin with dangerous, pubsub, blocking, fast or slow).
uint32_t AclCategories(const CommandSpec& spec);
// The key specifications of a spec, whether listed or made of `keys`. None: empty.
std::vector<KeySpec> KeySpecs(const CommandSpec& spec);

// Returns the memory that a write adds which stores its arguments, overhead included.
uint64_t GrowthOfArgs(Args args);

// What the table knows beyond a spec: its full name and, for a subcommand, its container.
struct Command {
  const CommandSpec* spec = nullptr;
  const Command* parent = nullptr;
  std::string full_name;  // "client|getname"
  int id = 0;             // dense, for counters; stable within a process
  std::vector<Command> subcommands;

  bool Is(uint32_t flag) const { return (spec->flags & flag) != 0; }
  bool Is(Special special) const { return spec->special == special; }
};

// As Growth.
uint64_t GrowthOf(const Command& command, Args args, const keyspace::Db* db);

// Built once, immutable; any thread.
class CommandTable {
 public:
  static const CommandTable& Get();

  // By name, any case; for a container whose second argument names a subcommand, that one. Null
  // when unknown.
  const Command* Find(Args args) const;
  const Command* FindByName(std::string_view full_name) const;  // "client|getname", any case
  std::span<const Command> commands() const;  // containers' subcommands lie in them; kInternal too
  int id_count() const;                       // ids are below it
  const Command& ById(int id) const;

  // The text of the error for args that name no command, exactly as Valkey words it (unknown
  // command or unknown subcommand).
  static std::string UnknownCommandError(Args args);
  static bool ArityOk(const Command& command, size_t argc);
  static std::string ArityError(const Command& command);
  // Appends the positions of all keys. False if the arguments make no sense.
  static bool KeyPositions(const Command& command, Args args, std::vector<int>* positions);
  // The stripes that must be locked.
  static keyspace::StripeSet Stripes(const Command& command, Args args);

 private:
  CommandTable();
  struct Impl;
  const Impl* impl_;
};

}  // namespace kiwi::commands

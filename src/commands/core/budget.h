// Bounds the work and the memory growth of one unit: a command, a transaction or a script call.
// Every node applies each unit, and applies it again after a restart, so a runaway unit would take
// down the whole cluster (docs/decisions/047-bounded-apply.md).
//
// A unit starts with a Budget set by apply-work-limit and apply-growth-limit. Before a handler
// runs, Afford charges the estimates from the command's spec (CommandSpec::cost and excess), and
// refuses the call if the budget does not allow it. If a handler only learns its cost while
// running, it calls Spend. Spend may overdraw the budget, in which case the unit's next expensive
// command is refused.
//
// All nodes must refuse the same calls. So a Cost is computed only from arguments, element counts
// and value lengths, never from time, allocated memory, or the reply that one node writes for its
// client. The CommandSpec::growth functions at the end of this file serve a different purpose: they
// estimate allocated memory for maxmemory, on one node, before a write enters the log.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_set>
#include <utility>

#include "base/thresholds.h"
#include "commands/core/command.h"

namespace kiwi::commands {

inline constexpr std::string_view kOverBudget =
    "ERR the command exceeds apply-work-limit or apply-growth-limit";
inline constexpr std::string_view kTransactionOverBudget =
    "EXECABORT Transaction discarded because it exceeds apply-work-limit or apply-growth-limit.";

// The Cost of one element: the work to look it up or store it, and its memory overhead in bytes.
inline constexpr int64_t kElementWork = 100;
inline constexpr int64_t kElementGrowth = 32;

constexpr int64_t CopyWork(size_t bytes) { return static_cast<int64_t>(bytes / 16); }
constexpr int64_t ElementGrowth(size_t bytes) {
  return static_cast<int64_t>(bytes) + kElementGrowth;
}

struct Cost {
  int64_t work = 0;              // In units of about 5 ns, the time of a Lua instruction.
  int64_t growth = 0;            // Bytes of values, whether stored or temporary.
  std::string_view target = {};  // The key that the call replaces or extends.
  int64_t result_bytes = 0;      // A new value, which is built before the old one is freed.
};

// The work and memory growth that a command, transaction or script may still use. Not thread-safe.
class Budget {
 public:
  // Starts with the keyspace's apply-work-limit and apply-growth-limit.
  explicit Budget(const keyspace::Keyspace& keyspace);
  // Returns the budget for the next unit of the entry that is being applied, which is reduced after
  // runaways (runaways.h). Only the applier may call this.
  static Budget ForEntry(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access);

  bool reduced() const { return reduced_; }
  int64_t work_left() const { return work_left_; }
  int64_t growth_left() const { return growth_left_; }
  bool overdrawn() const { return work_left_ < 0 || growth_left_ < 0; }
  void set_work_left(int64_t work) { work_left_ = work; }
  // Applies a user's ACL rule apply-work-limit, unless `work` is 0.
  void LimitWork(int64_t work) {
    if (work != 0 && work < work_left_) work_left_ = work;
  }
  void Exhaust() { work_left_ = -1; }

  // Subtracts the cost, even if that overdraws the budget.
  void Spend(const Cost& cost) {
    work_left_ -= cost.work;
    growth_left_ -= cost.growth;
  }
  // Spends `growth`, unless an earlier call had the same `key_hash`.
  void SpendOncePerKey(uint64_t key_hash, int64_t growth);
  // Subtracts the cost if the budget covers it. Otherwise exhausts the budget and returns false.
  [[nodiscard]] bool Take(const Cost& cost);
  // Limits all further growth to `bytes`, including the overdraft that HasRoomFor allows.
  void LimitGrowth(uint64_t bytes);
  // Returns false if the call's peak memory would exceed the limit from LimitGrowth.
  bool HasRoomFor(const Cost& cost) const;
  // Raises negative balances to 0, and then adds `allowance`.
  void Grant(const Cost& allowance);
  // Notes the text of a script or library that is called. Returns true if the previous call had an
  // equal text.
  bool NoteProgram(std::shared_ptr<const std::string> text) {
    const bool repeated = program_ != nullptr && (program_ == text || *program_ == *text);
    program_ = std::move(text);
    return repeated;
  }

 private:
  int64_t work_left_;
  int64_t growth_left_;
  int64_t overdraft_bytes_max_ = INT64_MAX;
  bool reduced_ = false;
  std::shared_ptr<const std::string> program_;
  // Null until needed, and shared, because estimates copy the budget.
  std::shared_ptr<std::unordered_set<uint64_t>> charged_keys_;
};

// --- for handlers ---

// Charges `cost` to the budget of the handler's transaction or script. Does nothing if `budget` is
// null.
inline void Spend(Budget* budget, const Cost& cost) {
  if (budget != nullptr) budget->Spend(cost);
}
// Charges `budget` for parsing or printing the float in `text`, which may have 5,000 digits.
// Returns `text`.
template <typename Text>
Text SpendOnFloat(Budget* budget, Text text) {
  Spend(budget, {.work = 8 * static_cast<int64_t>(text.size())});
  return text;
}
// Returns a copy of ctx.budget with `allowance` added. Starts from a fresh budget if ctx.budget is
// null. Meant for handlers that only learn their cost while reading their input.
Budget BudgetWith(const Context& ctx, const Cost& allowance);
// Counts the call as a runaway if it is logged, and is not part of a transaction or script.
void NoteOverBudget(Context& ctx);
// Replies with kOverBudget, or with BUSY if the budget was reduced. Exhausts ctx.budget, if there
// is one, and calls NoteOverBudget. The handler must not have changed anything.
void RefuseOverBudget(Context& ctx);

// --- for CommandSpec::cost ---

// Returns a cost of zero. Use it for commands whose work is bounded by the size of their arguments
// or of the data that they remove, and for reads whose work is bounded by the size of their reply.
Cost NoCost(const Command& command, Args args, const keyspace::Db& db);
// Marks a command whose handler calls Spend itself. Unlike NoCost, this makes Afford refuse the
// call if the budget is already overdrawn.
Cost MeteredCost(const Command& command, Args args, const keyspace::Db& db);
// Estimates the cost of a call that reads all its keys completely, and may store all that it reads.
Cost CostOfKeys(const Command& command, Args args, const keyspace::Db& db);
Cost CostOfIntersection(const Command& command, Args args, const keyspace::Db& db);
Cost CostOfDifference(const Command& command, Args args, const keyspace::Db& db);
// Estimates the cost of a call that empties or swaps databases.
Cost CostOfDatabases(const Command& command, Args args, const keyspace::Db& db);

// --- for CommandSpec::excess ---

// Returns the cost of rereading keys that appear several times in the arguments. The first two
// reads of each key are free.
Cost CostOfRepeatedKeys(const Command& command, Args args, const keyspace::Db& db);
// Like CostOfRepeatedKeys, but also charges for holding a copy of the value for each further read.
Cost CostOfRepeatedCopies(const Command& command, Args args, const keyspace::Db& db);
// Returns the cost of growing the string at key args[1] to at least `end` bytes.
Cost CostOfStringTo(uint64_t end, Args args, const keyspace::Db& db);

// --- for the callers of handlers ---

// Returns true if Afford never refuses this command, whatever the budget.
inline bool IsAlwaysAffordable(const Command& command) {
  const CommandSpec& spec = *command.spec;
  if (spec.excess != nullptr) return false;
  if (spec.cost != nullptr) return spec.cost == NoCost;
  return command.Is(kFast | kCheap | kInternal) || !command.Is(kWrite | kReadOnly);
}
// Charges the estimated cost of a call to `budget`, which is null outside transactions and scripts.
// Returns false if the call must be refused. The caller must hold the stripe locks for the
// command's keys.
[[nodiscard]] bool Afford(const Command& command, Args args, const keyspace::Db& db,
                          Budget* budget);

// Returns true for MOVE, which adds data to a database, but none to the keyspace.
inline bool MovesToDatabase(const Command& command) {
  return command.spec->find_databases != nullptr && command.spec->events.rule == EventRule::kMoves;
}
// Returns the database to which the call adds data: the one that MOVE or COPY names, or else
// `selected`. The caller must have checked the arity. Thread-safe.
int ReceivingDatabase(const Command& command, Args args, const keyspace::Keyspace& keyspace,
                      int selected);
// Returns the database of the call's target key. It differs from `db` only for COPY with DB.
int TargetDatabase(const Command& command, Args args, const keyspace::Db& db);

// Returns the growth of a write that stores its arguments.
int64_t GrowthOfStoredArgs(const Command& command, Args args, const keyspace::Db& db);

// Predicts whether a transaction fits its budget, based on the current values of its keys. This
// lets the whole transaction be refused before it changes anything. The caller must hold the
// transaction's stripe locks.
class TransactionEstimate {
 public:
  TransactionEstimate(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access)
      : keyspace_(keyspace), access_(access), budget_(Budget::ForEntry(keyspace, access)) {
    budget_.LimitWork(access.user_limit.work);
  }

  // Adds the transaction's next write. Returns false if it exceeds the budget. The strings in
  // `args` must outlive this object.
  [[nodiscard]] bool Add(const Command& command, Args args, int64_t db_index);
  // Lowers the budget for the remaining writes, as a script with a headroom does when it runs.
  void LimitGrowth(uint64_t bytes) { budget_.LimitGrowth(bytes); }

 private:
  keyspace::Keyspace& keyspace_;
  const keyspace::AccessContext& access_;
  Budget budget_;
  std::map<std::pair<int64_t, std::string_view>, int64_t> growth_by_target_;
};

// --- for CommandSpec::growth ---

// Returns an upper bound for the memory that an allocation of `bytes` takes. The allocator rounds
// sizes up by as much as a quarter.
constexpr uint64_t Allocated(uint64_t bytes) { return bytes + bytes / 4; }

// Returns the memory growth of a write that extends the string at key args[1] to at least `end`
// bytes.
uint64_t GrowthOfStringTo(uint64_t end, Args args, const keyspace::Db* db);

// --- for writes that pad the string at args[1] with zeros, such as SETRANGE ---
// kEnd returns the minimum length of the string after the call, or 0 if the call changes nothing.

template <uint64_t (*kEnd)(Args)>
uint64_t GrowthOfExtension(Args args, const keyspace::Db* db) {
  const uint64_t end = kEnd(args);
  return end == 0 ? 0 : GrowthOfStringTo(end, args, db);
}
template <uint64_t (*kEnd)(Args)>
Cost CostOfExtension(const Command& /*command*/, Args args, const keyspace::Db& db) {
  return CostOfStringTo(kEnd(args), args, db);
}
template <uint64_t (*kEnd)(Args)>
bool IsShortExtension(Args args) {
  return GrowthOfExtension<kEnd>(args, nullptr) <= kShortGrowth;
}

}  // namespace kiwi::commands

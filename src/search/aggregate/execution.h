// Pushes rows through the stages of a plan.
//
// With shards, each runs the stages up to Plan::FirstBlocking on its own matches, and sends what
// that stage holds: the states of its groups, or its best rows. The client's node runs the rest.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <tuple>
#include <vector>

#include "base/status.h"
#include "search/aggregate/plan.h"
#include "search/aggregate/value.h"
#include "search/index/stop_check.h"

namespace kiwi::search {

// Rows in one block. Each is an encoded Value, which is a list. In a final result that list has
// names and values by turns, and no numbers.
struct Table {
  uint64_t total = 0;  // The number of rows before the last LIMIT.
  uint64_t count = 0;
  std::string rows = {};

  static auto Fields(auto& t) { return std::tie(t.total, t.count, t.rows); }
};

// Not thread-safe. After an error it may only be destroyed.
class Execution {
 public:
  enum class Role : uint8_t { kWhole, kShard, kMerge };

  // `plan` and `stop` must outlive the execution. It fails once it holds more than `bytes_max`,
  // or than `stop` can reserve.
  Execution(const Plan* plan, Role role, size_t bytes_max, StopCheck* stop);
  ~Execution();

  // Takes a row of Plan::loaded, which it may change. Not for kMerge.
  Status Add(Row& row);
  // Fails unless there is room for a current row of `bytes`.
  Status Reserve(size_t bytes);
  // Counts matches that were not added, because they are beyond the page of the first stage.
  void Skip(uint64_t rows) { skipped_ += rows; }
  // Takes the result of a kShard, and checks its untrusted bytes. Only for kMerge.
  Status Merge(const Table& part);
  // Call this once. The result stays in the reservation of `stop`.
  Result<Table> Finish();

 private:
  struct Held;

  // Runs the stages from `stage` on, until one of them keeps or drops the row.
  Status Push(size_t stage, Row& row);
  // Adds the row to the group of each combination of its keys from the `key`th on.
  Status Group(const GroupStage& group, Held& held, const Row& row, size_t key);
  Result<size_t> FindGroup(const GroupStage& group, Held& held);
  Status MergeGroup(const GroupStage& group, Held& held, const Row& row);
  Status Arrange(const ArrangeStage& arrange, Held& held, const Row& row);
  // Sorts the held rows, and drops those beyond the page.
  void Trim(const ArrangeStage& arrange, Held& held);
  Status FlushGroups(size_t stage, Held& held);
  Status FlushPage(size_t stage, Held& held);
  Status Emit(const Row& row);
  Status Charge(size_t bytes);

  const Plan& plan_;
  const Role role_;
  const size_t blocking_;
  const size_t bytes_max_;
  StopCheck& stop_;
  WorkingMemory memory_{stop_};
  WorkingMemory computed_memory_{stop_};
  std::vector<Held> held_;  // By stage.
  size_t bytes_ = 0;
  size_t computed_bytes_ = 0;  // For the current row.
  uint64_t skipped_ = 0;
  Table table_;
};

}  // namespace kiwi::search

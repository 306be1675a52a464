// Any arguments of FT.AGGREGATE and FT.HYBRID are refused with a message of one line, or give a
// plan that runs within its memory. Shards then give as many rows as one node, and any bytes from a
// shard are refused or merged. The arguments are separated by tabs.
#include <cstdint>
#include <limits>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "search/aggregate/execution.h"
#include "search/aggregate/plan.h"
#include "testing/search_index.h"

namespace kiwi::search::testing {
namespace {

constexpr size_t kBytesMax = 1 << 20;

// Runs the plan on a row for each seed. A column's value is derived from the seed and its position.
Result<Table> Execute(const Plan& plan, Execution::Role role, std::span<const size_t> seeds) {
  const Value values[] = {Value(),
                          Value(1.5),
                          Value(std::string("a,B")),
                          Value(-1e18),
                          Value(std::string("2,48")),
                          Value(std::string()),
                          Value(std::numeric_limits<double>::infinity())};
  StopCheck never;
  Execution execution(&plan, role, kBytesMax, &never);
  for (size_t seed : seeds) {
    Row row;
    for (const Column& column : plan.loaded) {
      const bool empty =
          column.source == Column::Source::kComputed || column.source == Column::Source::kRest;
      row.push_back(empty ? Value() : values[seed++ % std::size(values)]);
    }
    KIWI_RETURN_IF_ERROR(execution.Add(row));
  }
  return execution.Finish();
}

void CheckPlan(const Plan& plan, std::string_view input) {
  constexpr size_t kSeeds[] = {0, 1, 2, 3, 4, 5, 6, 1};
  const Result<Table> whole = Execute(plan, Execution::Role::kWhole, kSeeds);
  if (plan.ranked) return;
  StopCheck never;
  Execution misled(&plan, Execution::Role::kMerge, kBytesMax, &never);
  if (misled
          .Merge({.total = 1, .count = 1, .rows = std::string(input.substr(input.rfind('\t') + 1))})
          .ok())
    (void)misled.Finish();

  Execution merge(&plan, Execution::Role::kMerge, kBytesMax, &never);
  for (const std::span<const size_t> seeds :
       {std::span<const size_t>(kSeeds).first(3), std::span<const size_t>(kSeeds).subspan(3)}) {
    const Result<Table> part = Execute(plan, Execution::Role::kShard, seeds);
    if (!part.ok() || !merge.Merge(*part).ok()) return;
  }
  const Result<Table> merged = merge.Finish();
  // Later stages may depend on rounding, or on the order of rows.
  if (whole.ok() && merged.ok() && plan.FirstBlocking() + 1 >= plan.stages.size())
    KIWI_CHECK(whole->count == merged->count, "shards change a result");
}

void Check(std::string_view input) {
  static const std::shared_ptr<const Schema> schema = SchemaOf(
      "SCHEMA t TEXT SORTABLE g TAG n NUMERIC SORTABLE p GEO v VECTOR FLAT 6 TYPE INT8 DIM 2 "
      "DISTANCE_METRIC L2");
  for (const PlanKind kind : {PlanKind::kAggregate, PlanKind::kHybrid}) {
    const Result<Plan> plan = ParsePlan(kind, schema, Split(input, '\t'));
    const std::string_view message = plan.ok() ? "OK" : plan.status().message();
    KIWI_CHECK(!message.empty() && message.find_first_of("\r\n") == std::string_view::npos,
               "the error is no reply");
    if (plan.ok()) CheckPlan(*plan, input);
  }
}

}  // namespace
}  // namespace kiwi::search::testing

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  kiwi::search::testing::Check({reinterpret_cast<const char*>(data), size});
  return 0;
}

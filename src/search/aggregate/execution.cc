#include "search/aggregate/execution.h"

#include <algorithm>
#include <deque>
#include <optional>
#include <unordered_map>
#include <utility>

#include "base/coding.h"
#include "base/hash.h"
#include "search/language/arguments.h"
#include "search/language/text.h"

namespace kiwi::search {
namespace {

Status MalformedRows() {
  return {StatusCode::kSerialization, "ERR another shard has sent malformed rows"};
}

size_t BytesOfRow(const Row& row) {
  size_t bytes = sizeof(Row);
  for (const Value& value : row) bytes += value.memory_bytes();
  return bytes;
}

// Encodes a value as a reply has it.
void EncodeShown(const Value& value, bool exact, std::string* out) {
  if (value.number() != nullptr)
    return Value(exact ? ExactText(*value.number()) : value.ToText()).Encode(out);
  if (value.list() == nullptr) return value.Encode(out);
  Value::EncodeListHead(value.list()->size(), out);
  for (const Value& element : *value.list()) EncodeShown(element, exact, out);
}

}  // namespace

// The state of a blocking stage.
struct Execution::Held {
  // For a GroupStage.
  std::string key;  // The encoded keys of the current row.
  std::unordered_map<std::string, size_t, StringHash>
      groups;  // Their first places in `reductions`.
  std::deque<Reduction> reductions;

  // For an ArrangeStage.
  std::vector<Row> rows;
  bool full = false;  // The first rows are a sorted page, whose last one a new row has to beat.
  uint64_t seen = 0;
};

Execution::Execution(const Plan* plan, Role role, size_t bytes_max, StopCheck* stop)
    : plan_(*plan),
      role_(role),
      blocking_(plan->FirstBlocking()),
      bytes_max_(bytes_max),
      stop_(*stop),
      held_(plan->stages.size()) {}

Execution::~Execution() = default;

Status Execution::Charge(size_t bytes) {
  if (!stop_.Spend(8 + bytes / 8)) return stop_.status();
  bytes_ += bytes;
  return Reserve(0);
}

Status Execution::Reserve(size_t bytes) {
  // Containers double, and the current row is copied on its way from its document to the table.
  if (bytes_ + bytes <= bytes_max_)
    return memory_.GrowTo(2 * bytes_ + 4 * bytes) ? Status() : stop_.status();
  return Refusal("ERR the aggregation exceeds {} bytes; load fewer properties, or narrow the query",
                 bytes_max_);
}

Status Execution::Add(Row& row) {
  if (!stop_.Spend(16 + 4 * row.size())) return stop_.status();
  return Push(0, row);
}

Status Execution::Push(size_t stage, Row& row) {
  computed_bytes_ = 0;
  for (; stage < plan_.stages.size(); ++stage) {
    const Stage& current = plan_.stages[stage];
    if (const auto* const apply = std::get_if<ApplyStage>(&current)) {
      KIWI_ASSIGN_OR_RETURN(row[apply->column], Compute(apply->expression, row, &computed_bytes_,
                                                        computed_memory_, stop_));
    } else if (const auto* const filter = std::get_if<FilterStage>(&current)) {
      KIWI_ASSIGN_OR_RETURN(const Value passes, Compute(filter->expression, row, &computed_bytes_,
                                                        computed_memory_, stop_));
      if (!passes.IsTrue()) return {};
    } else if (const auto* const group = std::get_if<GroupStage>(&current)) {
      held_[stage].key.clear();
      return Group(*group, held_[stage], row, 0);
    } else {
      return Arrange(std::get<ArrangeStage>(current), held_[stage], row);
    }
  }
  return Emit(row);
}

// --- GROUPBY ---

Result<size_t> Execution::FindGroup(const GroupStage& group, Held& held) {
  constexpr size_t kGroupBytes = 96;
  const auto [found, is_new] = held.groups.try_emplace(held.key, held.reductions.size());
  if (!stop_.Spend(16 + held.key.size() / 8)) return stop_.status();
  if (!is_new) return found->second;
  for (size_t i = 0; i < group.reducers.size(); ++i) held.reductions.emplace_back();
  KIWI_RETURN_IF_ERROR(
      Charge(kGroupBytes + held.key.size() + group.reducers.size() * sizeof(Reduction)));
  return found->second;
}

Status Execution::Group(const GroupStage& group, Held& held, const Row& row, size_t key) {
  for (; key < group.keys.size(); ++key) {
    KIWI_RETURN_IF_ERROR(Reserve(held.key.size()));  // Any number of keys may name one column.
    const Value& value = row[group.keys[key]];
    if (value.list() == nullptr || value.list()->empty()) {
      value.present() && value.list() == nullptr ? value.Encode(&held.key)
                                                 : Value::Null().Encode(&held.key);
      continue;
    }
    // The row counts for each element of a list.
    const size_t size = held.key.size();
    for (const Value& element : *value.list()) {
      held.key.resize(size);
      element.Encode(&held.key);
      KIWI_RETURN_IF_ERROR(Group(group, held, row, key + 1));
    }
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(size_t at, FindGroup(group, held));
  size_t bytes = 0;
  for (const Reducer& reducer : group.reducers) {
    KIWI_RETURN_IF_ERROR(Reserve(bytes += held.reductions[at++].Add(reducer, row)));
    stop_.Spend(reducer.kind == Reducer::Kind::kCount ? 1 : row[reducer.column].memory_bytes() / 8);
  }
  return Charge(bytes);
}

Status Execution::MergeGroup(const GroupStage& group, Held& held, const Row& row) {
  if (row.size() != group.keys.size() + group.reducers.size()) return MalformedRows();
  held.key.clear();
  for (size_t i = 0; i < group.keys.size(); ++i) row[i].Encode(&held.key);
  KIWI_ASSIGN_OR_RETURN(const size_t at, FindGroup(group, held));
  for (size_t i = 0; i < group.reducers.size(); ++i) {
    const std::optional<size_t> bytes =
        held.reductions[at + i].Merge(group.reducers[i], row[group.keys.size() + i]);
    KIWI_RETURN_IF_ERROR(bytes ? Charge(*bytes) : MalformedRows());
  }
  return {};
}

// The groups leave in the order of their encoded keys, so that pages do not overlap.
Status Execution::FlushGroups(size_t stage, Held& held) {
  const auto& group = std::get<GroupStage>(plan_.stages[stage]);
  std::vector<std::pair<std::string_view, size_t>> sorted(held.groups.begin(), held.groups.end());
  std::ranges::sort(sorted);
  for (auto [key, at] : sorted) {
    Row row;
    while (!key.empty()) {
      if (!row.emplace_back().Decode(&key)) return MalformedRows();
    }
    for (const Reducer& reducer : group.reducers) {
      Reduction& reduction = held.reductions[at++];
      row.push_back(role_ == Role::kShard ? reduction.Export() : reduction.Finish(reducer));
    }
    if (role_ != Role::kShard) row.resize(group.width);
    if (!stop_.Spend(BytesOfRow(row) / 4)) return stop_.status();
    KIWI_RETURN_IF_ERROR(role_ == Role::kShard ? Emit(row) : Push(stage + 1, row));
  }
  return {};
}

// --- SORTBY and LIMIT ---

namespace {

Value InLowerCase(const std::string& text, StopCheck& stop) {
  std::string lower = text;
  if (stop.Spend(text.size())) ToLowerCase(&lower);
  return Value(std::move(lower));
}

bool RowSortsFirst(const ArrangeStage& arrange, const Row& a, const Row& b, StopCheck& stop) {
  for (const auto& [column, descending, ignores_case] : arrange.keys) {
    if (ignores_case && a[column].text() != nullptr && b[column].text() != nullptr) {
      const Value x = InLowerCase(*a[column].text(), stop);
      const Value y = InLowerCase(*b[column].text(), stop);
      if (stop.stopped()) return false;
      if (CompareValues(x, y) != 0) return SortsFirst(x, y, descending);
    } else if (CompareValues(a[column], b[column]) != 0) {
      return SortsFirst(a[column], b[column], descending);
    }
  }
  return false;
}

}  // namespace

Status Execution::Arrange(const ArrangeStage& arrange, Held& held, const Row& row) {
  const size_t end = arrange.offset + arrange.limit;
  ++held.seen;
  if (arrange.limit == 0 || (held.full && !RowSortsFirst(arrange, row, held.rows[end - 1], stop_)))
    return {};
  held.rows.push_back(row);
  KIWI_RETURN_IF_ERROR(Charge(BytesOfRow(row)));
  if (held.rows.size() / 2 > end) Trim(arrange, held);
  return {};
}

void Execution::Trim(const ArrangeStage& arrange, Held& held) {
  const size_t end = arrange.offset + arrange.limit;
  // Once the query is stopped, all rows count as equal, which a merge sort tolerates.
  std::ranges::stable_sort(held.rows, [&](const Row& a, const Row& b) {
    return stop_.Spend(8) && RowSortsFirst(arrange, a, b, stop_);
  });
  held.full = held.rows.size() >= end;
  for (; held.rows.size() > end; held.rows.pop_back()) bytes_ -= BytesOfRow(held.rows.back());
}

Status Execution::FlushPage(size_t stage, Held& held) {
  const auto& arrange = std::get<ArrangeStage>(plan_.stages[stage]);
  Trim(arrange, held);
  KIWI_RETURN_IF_ERROR(stop_.status());
  for (size_t i = role_ == Role::kShard ? 0 : arrange.offset; i < held.rows.size(); ++i) {
    Row row = std::move(held.rows[i]);
    bytes_ -= BytesOfRow(row);
    KIWI_RETURN_IF_ERROR(role_ == Role::kShard ? Emit(row) : Push(stage + 1, row));
  }
  return {};
}

// --- the result ---

Status Execution::Emit(const Row& row) {
  const size_t before = table_.rows.size();
  ++table_.count;
  if (role_ == Role::kShard) {
    Value::EncodeListHead(row.size(), &table_.rows);
    for (const Value& value : row) value.Encode(&table_.rows);
    return Charge(table_.rows.size() - before);
  }
  size_t count = 0;
  std::string pairs;
  for (size_t i = 0; i < row.size(); ++i) {
    const Column& column = plan_.output[i];
    if (column.hidden || row[i].kind() == Value::Kind::kMissing) continue;
    if (column.source != Column::Source::kRest) {
      Value(column.name).Encode(&pairs);
      EncodeShown(row[i], column.exact, &pairs);
      count += 2;
      continue;
    }
    if (row[i].list() == nullptr || row[i].list()->size() % 2 != 0) return MalformedRows();
    for (const Value& name_or_value : *row[i].list())
      EncodeShown(name_or_value, /*exact=*/true, &pairs);
    count += row[i].list()->size();
  }
  Value::EncodeListHead(count, &table_.rows);
  table_.rows += pairs;
  return Charge(table_.rows.size() - before);
}

Status Execution::Merge(const Table& part) {
  const auto* const group =
      blocking_ < plan_.stages.size() ? std::get_if<GroupStage>(&plan_.stages[blocking_]) : nullptr;
  uint64_t count = 0;
  for (std::string_view in = part.rows; !in.empty(); ++count) {
    Value row;
    if (!row.Decode(&in) || row.list() == nullptr) return MalformedRows();
    if (!stop_.Spend(row.memory_bytes() / 4)) return stop_.status();
    if (group == nullptr && row.list()->size() != plan_.loaded.size()) return MalformedRows();
    KIWI_RETURN_IF_ERROR(group != nullptr ? MergeGroup(*group, held_[blocking_], *row.list())
                                          : Push(blocking_, *row.list()));
  }
  Skip(std::max(part.total, count) - count);
  return {};
}

Result<Table> Execution::Finish() {
  std::optional<uint64_t> total;
  const size_t end =
      std::min(role_ == Role::kShard ? blocking_ + 1 : SIZE_MAX, plan_.stages.size());
  for (size_t stage = blocking_; stage < end; ++stage) {
    Held& held = held_[stage];
    if (std::holds_alternative<ArrangeStage>(plan_.stages[stage])) {
      total = held.seen + (stage == blocking_ ? skipped_ : 0);
      KIWI_RETURN_IF_ERROR(FlushPage(stage, held));
    } else if (std::holds_alternative<GroupStage>(plan_.stages[stage])) {
      total.reset();
      KIWI_RETURN_IF_ERROR(FlushGroups(stage, held));
    }
  }
  table_.total = total.value_or(table_.count);
  held_.clear();
  memory_.Clear();
  if (!stop_.Hold(table_.rows.size())) return stop_.status();
  return std::move(table_);
}

}  // namespace kiwi::search

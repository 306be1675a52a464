// The commands that change JSON documents. Each collects its changes in a json::Patch, which checks
// the limits before anything is stored.

#include <algorithm>
#include <cmath>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/json.h"
#include "keyspace/json/parser.h"
#include "keyspace/json/patch.h"
#include "keyspace/json/path.h"
#include "keyspace/json/printer.h"
#include "keyspace/types/json_value.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kJsonNotAtRoot = "ERR new objects must be created at the root";

// Packed values from the arguments.
struct ParsedJson {
  json::Value value() const { return json::Value(bytes.data()); }
  json::Content content() const { return {bytes, depth}; }

  std::string bytes;
  int depth = 0;
};

// One call of a write command, with its budget.
class JsonWrite {
 public:
  explicit JsonWrite(Context& ctx)
      : ctx_(ctx), arg_bytes_(JsonArgBytes(ctx.args)), meter_(JsonMeter(ctx, arg_bytes_)) {}

  Args args() const { return ctx_.args; }
  resp::ReplyWriter& reply() { return ctx_.reply; }
  json::Meter& meter() { return meter_; }
  const keyspace::Db& db() const { return ctx_.db; }

  Result<ParsedJson> Parse(Args texts) {
    ParsedJson parsed;
    for (const std::string_view text : texts) {
      KIWI_ASSIGN_OR_RETURN(const int depth, json::Parse(text, meter_, &parsed.bytes));
      parsed.depth = std::max(parsed.depth, depth);
    }
    parsed_bytes_ += parsed.bytes.size();
    return parsed;
  }

  // Returns the key's document, or nullopt if the key is missing. Call it once for each key.
  Result<std::optional<json::Value>> Find(std::string_view key) {
    const keyspace::Object* const object = ctx_.db.Find(key);
    if (object == nullptr) return std::optional<json::Value>();
    if (object->type() != keyspace::Type::kJson) return JsonError(kJsonWrongType);
    GrantPasses(JsonOf(*object), meter_);
    return std::optional(JsonOf(*object));
  }
  // Returns the document at args[1], which must exist.
  Result<json::Value> Require() {
    KIWI_ASSIGN_OR_RETURN(const std::optional<json::Value> root, Find(args()[1]));
    if (!root) return JsonError(kJsonNoKey);
    return *root;
  }

  Result<std::vector<json::Match>> Select(json::Value root, std::string_view path) {
    KIWI_ASSIGN_OR_RETURN(const json::Path parsed, json::Path::Parse(path, meter_));
    return parsed.Select(root, meter_);
  }

  // Nothing may fail after these three.
  void Store(std::string_view key, std::string_view block) { JsonSet(ctx_.db, key, block); }
  void Delete() { ctx_.db.Delete(args()[1]); }
  void Apply(const json::Patch& patch) { JsonApply(ctx_.db, args()[1], patch); }

  Status Plan(json::Patch& patch) {
    KIWI_RETURN_IF_ERROR(patch.Plan());
    grown_bytes_ += patch.new_size() - std::min(patch.new_size(), patch.old_size());
    return {};
  }
  Status Commit(json::Patch& patch) {
    KIWI_RETURN_IF_ERROR(Plan(patch));
    Apply(patch);
    return {};
  }

  // Charges the transaction or script, and replies if the call has failed.
  void Finish(const Status& status) {
    if (!status.ok() && meter_.exhausted()) return RefuseOverBudget(ctx_);
    // A transaction has brought its arguments along, but a script can pass the same ones many
    // times.
    const auto free_work =
        ctx_.script != nullptr ? 0 : kJsonWorkPerByte * static_cast<int64_t>(arg_bytes_);
    const size_t free_bytes =
        ctx_.script != nullptr ? arg_bytes_ : json::PackedBytesMax(arg_bytes_);
    const size_t bytes = std::max(grown_bytes_, parsed_bytes_);
    Spend(ctx_.budget, {.work = std::max<int64_t>(meter_.work_done() - free_work, 0),
                        .growth = static_cast<int64_t>(bytes - std::min(bytes, free_bytes))});
    if (!status.ok()) ctx_.reply.Error(status.message());
  }

 private:
  Context& ctx_;
  const size_t arg_bytes_;
  json::Meter meter_;
  size_t grown_bytes_ = 0;   // By patches.
  size_t parsed_bytes_ = 0;  // Covers whole documents, which may be larger than their text.
};

// kRun either changes the data and replies, or does neither and returns the error.
template <Status (*kRun)(JsonWrite&)>
void HandleJsonWrite(Context& ctx) {
  JsonWrite write(ctx);
  write.Finish(kRun(write));
}

// --- SET, MSET and MERGE ---

enum class JsonCondition : uint8_t { kAlways, kIfMissing, kIfPresent };

// Adds the member that `path` names, if its parent is an object that lacks it.
Status AddMember(json::Value root, const json::Path& path, const ParsedJson& value, bool exists,
                 json::Meter& meter, json::Patch& patch) {
  if (!path.is_singular()) return JsonError("Err wrong static path");
  if (exists) return {};
  const std::optional<std::string_view> name = path.last_name();
  if (!name) return JsonError("ERR array index out of range");
  const std::optional<json::Match> parent = path.SelectParent(root, meter);
  if (!parent || parent->value.kind() != json::Kind::kObject) return {};
  std::string member;
  json::Builder(&member).String(*name);
  member += value.bytes;
  patch.ReplaceInside(*parent, parent->value.end(), parent->value.end(),
                      {patch.Keep(std::move(member)), value.depth});
  return {};
}

Status AddSetChanges(json::Value root, std::string_view path, const ParsedJson& value,
                     JsonCondition condition, json::Meter& meter, json::Patch& patch) {
  KIWI_ASSIGN_OR_RETURN(const json::Path parsed, json::Path::Parse(path, meter));
  const std::vector<json::Match> matches = parsed.Select(root, meter);
  if (condition == JsonCondition::kIfMissing ||
      (condition == JsonCondition::kAlways && matches.empty())) {
    return AddMember(root, parsed, value, !matches.empty(), meter, patch);
  }
  for (const json::Match& match : matches) patch.Replace(match, value.content());
  return {};
}

Status JsonSetCommand(JsonWrite& write) {
  const Args args = write.args();
  static constexpr Keyword<JsonCondition> kConditions[] = {{"nx", JsonCondition::kIfMissing},
                                                           {"xx", JsonCondition::kIfPresent}};
  ArgParser parser(args, 4);
  const JsonCondition condition = parser.Eat(kConditions).value_or(JsonCondition::kAlways);
  if (!parser.done()) return JsonError(kSyntaxError);
  KIWI_ASSIGN_OR_RETURN(const std::optional<json::Value> root, write.Find(args[1]));
  KIWI_ASSIGN_OR_RETURN(const ParsedJson value, write.Parse(args.subspan(3, 1)));
  bool changed = condition != (root ? JsonCondition::kIfMissing : JsonCondition::kIfPresent);
  if (json::IsRootPath(args[2])) {
    if (changed) write.Store(args[1], value.bytes);
  } else if (root) {
    json::Patch patch({*root}, write.meter());
    KIWI_RETURN_IF_ERROR(AddSetChanges(*root, args[2], value, condition, write.meter(), patch));
    KIWI_RETURN_IF_ERROR(write.Commit(patch));
    changed = patch.change_count() > 0;
  } else if (changed) {
    return JsonError(kJsonNotAtRoot);
  }
  changed ? write.reply().Ok() : write.reply().Null();
  return {};
}

// Each triple sees the earlier ones, but no document is stored until all have succeeded.
Status JsonMset(JsonWrite& write) {
  const Args args = write.args();
  if (args.size() % 3 != 1)
    return JsonError("ERR wrong number of arguments for 'json.mset' command");
  struct Draft {
    std::optional<json::Value> root;  // Points into `block` once that is set.
    std::string block = {};
  };
  std::map<std::string_view, Draft> drafts;
  for (size_t i = 1; i < args.size(); i += 3) {
    const auto [at, is_new] = drafts.try_emplace(args[i]);
    Draft& draft = at->second;
    if (is_new) {
      KIWI_ASSIGN_OR_RETURN(draft.root, write.Find(args[i]));
    }
    const bool at_root = json::IsRootPath(args[i + 1]);
    if (!at_root && !draft.root) return JsonError(kJsonNotAtRoot);
    KIWI_ASSIGN_OR_RETURN(ParsedJson value, write.Parse(args.subspan(i + 2, 1)));
    if (at_root) {
      draft.block = std::move(value.bytes);
    } else {
      json::Meter& meter = write.meter();
      json::Patch patch({*draft.root}, meter);
      KIWI_RETURN_IF_ERROR(
          AddSetChanges(*draft.root, args[i + 1], value, JsonCondition::kAlways, meter, patch));
      KIWI_RETURN_IF_ERROR(write.Plan(patch));
      if (patch.change_count() == 0) {
        if (Follows(write.db(), keyspace::old::kPartialJsonMset)) continue;
        return JsonError("ERR a path cannot be set, because its parent does not exist");
      }
      meter.Release(draft.block.size());
      if (!meter.Spend(json::WorkOfCopy(patch.new_size())) || !meter.Hold(patch.new_size()))
        return meter.status();
      draft.block = patch.Apply();
    }
    draft.root = json::Value(draft.block.data());
  }
  for (size_t i = 1; i < args.size(); i += 3) {
    const std::string block = std::exchange(drafts[args[i]].block, {});
    if (!block.empty()) write.Store(args[i], block);
  }
  write.reply().Ok();
  return {};
}

// As in Redis, a new document or member is stored as it is given, including its nulls.
Status JsonMerge(JsonWrite& write) {
  const Args args = write.args();
  if (args.size() > 4) return JsonError(kSyntaxError);
  KIWI_ASSIGN_OR_RETURN(const std::optional<json::Value> root, write.Find(args[1]));
  KIWI_ASSIGN_OR_RETURN(const ParsedJson value, write.Parse(args.subspan(3)));
  if (!root) {
    if (!json::IsRootPath(args[2])) return JsonError(kJsonNotAtRoot);
    write.Store(args[1], value.bytes);
    write.reply().Ok();
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const json::Path path, json::Path::Parse(args[2], write.meter()));
  json::Patch patch({*root}, write.meter());
  if (std::vector<json::Match> matches = path.Select(*root, write.meter()); !matches.empty()) {
    patch.Merge(std::move(matches), value.value());
  } else {
    KIWI_RETURN_IF_ERROR(AddMember(*root, path, value, /*exists=*/false, write.meter(), patch));
  }
  KIWI_RETURN_IF_ERROR(write.Commit(patch));
  patch.change_count() > 0 ? write.reply().Ok() : write.reply().Null();
  return {};
}

// --- DEL and CLEAR ---

// As in Redis, removing the last element or member of the root deletes the key.
Status JsonDel(JsonWrite& write) {
  KIWI_ASSIGN_OR_RETURN(const std::optional<json::Value> root, write.Find(write.args()[1]));
  const std::string_view path = JsonPathArg(write.args(), 2);
  if (!root || json::IsRootPath(path)) {
    if (root) write.Delete();
    write.reply().Integer(root ? 1 : 0);
    return {};
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<json::Match> matches, write.Select(*root, path));
  json::Patch patch({*root}, write.meter());
  for (const json::Match& match : matches) patch.Remove(match);
  KIWI_RETURN_IF_ERROR(write.Plan(patch));
  const bool emptied = !matches.empty() && patch.new_size() == json::Value::kLongHeaderBytes;
  emptied ? write.Delete() : write.Apply(patch);
  write.reply().Integer(static_cast<int64_t>(patch.change_count()));
  return {};
}

Status JsonClear(JsonWrite& write) {
  KIWI_ASSIGN_OR_RETURN(const json::Value root, write.Require());
  KIWI_ASSIGN_OR_RETURN(const std::vector<json::Match> matches,
                        write.Select(root, JsonPathArg(write.args(), 2)));
  std::string zero;
  json::Builder(&zero).Int(0);
  json::Patch patch({root}, write.meter());
  for (const json::Match& match : matches) {
    const json::Value value = match.value;
    if (value.is_container()) patch.ReplaceInside(match, value.payload().data(), value.end(), {});
    if (value.is_number() && value.number() != 0) patch.Replace(match, {zero});
  }
  KIWI_RETURN_IF_ERROR(write.Commit(patch));
  write.reply().Integer(static_cast<int64_t>(patch.change_count()));
  return {};
}

// --- writes with a result for each match ---

// The values that a write applies to.
struct JsonTarget {
  bool (*accepts)(json::Value value);
  std::string_view none;  // The error of a legacy path that matches no such value.
};

constexpr JsonTarget kJsonArrays = {
    [](json::Value value) { return value.kind() == json::Kind::kArray; }, kJsonNotArray};

// Has an entry for each match, which is nullopt if the target does not accept the match.
template <typename T>
using JsonResults = std::vector<std::optional<T>>;

// Changes the document at args[1]. `change` adds the changes of one match and returns its result.
template <typename T>
Result<JsonResults<T>> ChangeEach(JsonWrite& write, std::string_view path, const JsonTarget& target,
                                  FunctionRef<Result<T>(const json::Match&, json::Patch&)> change) {
  KIWI_ASSIGN_OR_RETURN(const json::Value root, write.Require());
  KIWI_ASSIGN_OR_RETURN(const std::vector<json::Match> matches, write.Select(root, path));
  if (!write.meter().Hold(matches.size() * 48)) return write.meter().status();
  JsonResults<T> results(matches.size());
  json::Patch patch({root}, write.meter());
  for (size_t i = 0; i < matches.size() && write.meter().Spend(8); ++i) {
    if (!target.accepts(matches[i].value)) continue;
    KIWI_ASSIGN_OR_RETURN(results[i], change(matches[i], patch));
  }
  KIWI_RETURN_IF_ERROR(write.Commit(patch));
  return results;
}

// Replies with all results, or for a legacy path with the last one.
template <typename T>
Status ReplyResults(resp::ReplyWriter& reply, const JsonResults<T>& results, bool legacy,
                    const JsonTarget& target, FunctionRef<void(const T&)> reply_with) {
  if (!legacy) {
    reply.Array(results.size());
    for (const std::optional<T>& result : results) result ? reply_with(*result) : reply.Null();
    return {};
  }
  const auto last = std::find_if(results.rbegin(), results.rend(),
                                 [](const std::optional<T>& result) { return result.has_value(); });
  if (last == results.rend()) return JsonError(target.none);
  reply_with(**last);
  return {};
}

// Runs a write whose results are the new lengths of strings or arrays.
Status ChangeLengths(JsonWrite& write, std::string_view path, const JsonTarget& target,
                     FunctionRef<Result<size_t>(const json::Match&, json::Patch&)> change) {
  KIWI_ASSIGN_OR_RETURN(const auto lengths, ChangeEach<size_t>(write, path, target, change));
  return ReplyResults<size_t>(
      write.reply(), lengths, json::IsLegacyPath(path), target,
      [&](size_t length) { write.reply().Integer(static_cast<int64_t>(length)); });
}

Status JsonToggle(JsonWrite& write) {
  constexpr JsonTarget kBools = {[](json::Value value) { return value.is_bool(); },
                                 "ERR Path does not exist or not a bool"};
  const auto toggle = [](const json::Match& match, json::Patch& patch) -> Result<bool> {
    const bool result = match.value.kind() == json::Kind::kFalse;
    std::string packed;
    json::Builder(&packed).Bool(result);
    patch.Replace(match, {patch.Keep(std::move(packed))});
    return result;
  };
  const std::string_view path = write.args()[2];
  KIWI_ASSIGN_OR_RETURN(const auto results, ChangeEach<bool>(write, path, kBools, toggle));
  const bool legacy = json::IsLegacyPath(path);
  return ReplyResults<bool>(write.reply(), results, legacy, kBools, [&](bool result) {
    legacy ? write.reply().Bulk(result ? "true" : "false") : write.reply().Integer(result ? 1 : 0);
  });
}

// Returns the packed sum or product. Integers give an integer unless it exceeds 64 bits.
Result<std::string> CalculateJson(json::Value a, json::Value b, bool multiplies) {
  std::string packed;
  if (a.kind() == json::Kind::kInteger && b.kind() == json::Kind::kInteger) {
    json::Integer exact = a.integer() + b.integer();
    const bool overflows = multiplies && __builtin_mul_overflow(a.integer(), b.integer(), &exact);
    if (!overflows && json::IsStorable(exact)) {
      json::Builder(&packed).Int(exact);
      return packed;
    }
  }
  const double result = multiplies ? a.number() * b.number() : a.number() + b.number();
  if (!std::isfinite(result)) return JsonError("result is not a number");
  json::Builder(&packed).Double(result);
  return packed;
}

template <bool kMultiplies>
Status JsonArithmetic(JsonWrite& write) {
  constexpr JsonTarget kNumbers = {[](json::Value value) { return value.is_number(); },
                                   "ERR Path does not exist or does not contains a number"};
  KIWI_ASSIGN_OR_RETURN(const ParsedJson operand, write.Parse(write.args().subspan(3)));
  const auto calculate = [&](const json::Match& match, json::Patch& patch) -> Result<std::string> {
    if (!operand.value().is_number()) return JsonError("bad input number");
    KIWI_ASSIGN_OR_RETURN(std::string packed,
                          CalculateJson(match.value, operand.value(), kMultiplies));
    patch.Replace(match, {patch.Keep(packed)});
    return packed;
  };
  const std::string_view path = write.args()[2];
  KIWI_ASSIGN_OR_RETURN(const auto results,
                        ChangeEach<std::string>(write, path, kNumbers, calculate));
  // RESP3 has an array of numbers for both kinds of path, and RESP2 has JSON text.
  resp::ReplyWriter& reply = write.reply();
  if (reply.resp3() || json::IsLegacyPath(path)) {
    return ReplyResults<std::string>(
        reply, results, !reply.resp3(), kNumbers, [&](const std::string& packed) {
          const json::Value number(packed.data());
          reply.resp3() ? ReplyJsonNumber(reply, number) : reply.Bulk(ToText(number));
        });
  }
  std::string text = "[";
  for (const std::optional<std::string>& packed : results) {
    if (text.size() > 1) text += ',';
    text += packed ? ToText(json::Value(packed->data())) : "null";
  }
  reply.Bulk(text += ']');
  return {};
}

Status JsonStrappend(JsonWrite& write) {
  constexpr JsonTarget kStrings = {
      [](json::Value value) { return value.kind() == json::Kind::kString; },
      "ERR Path does not exist or not a string"};
  const Args args = write.args();
  const bool has_path = args.size() > 3;
  KIWI_ASSIGN_OR_RETURN(const ParsedJson suffix, write.Parse(args.subspan(has_path ? 3 : 2, 1)));
  const auto append = [&](const json::Match& match, json::Patch& patch) -> Result<size_t> {
    if (suffix.value().kind() != json::Kind::kString) return JsonError(kJsonExpectedString);
    std::string packed;
    json::Builder(&packed).String(match.value.payload(), suffix.value().payload());
    patch.Replace(match, {patch.Keep(std::move(packed))});
    return match.value.payload().size() + suffix.value().payload().size();
  };
  return ChangeLengths(write, has_path ? args[2] : ".", kStrings, append);
}

// Returns where the element at `index` begins in an array of `size` elements, or else the end.
const char* PositionInArray(json::Value array, int64_t index, int64_t size, json::Meter& meter) {
  const std::optional<json::Value> element =
      index < size ? FindElement(array, index, meter) : std::nullopt;
  return element ? element->begin() : array.end();
}

// Inserts `texts` before `index`, or at the end if that is nullopt.
Status InsertIntoArrays(JsonWrite& write, std::optional<int64_t> index, Args texts) {
  KIWI_ASSIGN_OR_RETURN(const ParsedJson values, write.Parse(texts));
  const auto insert = [&](const json::Match& array, json::Patch& patch) -> Result<size_t> {
    const auto size = static_cast<int64_t>(array.value.Count(write.meter()));
    const int64_t before = index.value_or(size) + (index && *index < 0 ? size : 0);
    if (before < 0 || before > size) return JsonError("ERR index out of bounds");
    const char* const at = PositionInArray(array.value, before, size, write.meter());
    patch.ReplaceInside(array, at, at, values.content());
    return static_cast<size_t>(size) + texts.size();
  };
  return ChangeLengths(write, write.args()[2], kJsonArrays, insert);
}

Status JsonArrappend(JsonWrite& write) {
  return InsertIntoArrays(write, std::nullopt, write.args().subspan(3));
}

Status JsonArrinsert(JsonWrite& write) {
  KIWI_ASSIGN_OR_RETURN(const int64_t index, JsonIntArg(write.args()[3]));
  return InsertIntoArrays(write, index, write.args().subspan(4));
}

// Returns the element that is nearest to `index` in an array that is not empty.
int64_t NearestIndex(int64_t index, int64_t size) {
  return std::clamp<int64_t>(index < 0 ? index + size : index, 0, size - 1);
}

Status JsonArrpop(JsonWrite& write) {
  const Args args = write.args();
  KIWI_ASSIGN_OR_RETURN(const int64_t index, JsonIntArg(args.size() > 3 ? args[3] : "-1"));
  json::Meter& meter = write.meter();
  // The result for an empty array is an empty text.
  const auto pop = [&](const json::Match& array, json::Patch& patch) -> Result<std::string> {
    std::string text;
    const auto size = index == 0 ? 1 : static_cast<int64_t>(array.value.Count(meter));
    if (const std::optional<json::Value> element =
            size > 0 ? FindElement(array.value, NearestIndex(index, size), meter) : std::nullopt) {
      json::Printer(&text, meter).Print(*element);
      patch.ReplaceInside(array, element->begin(), element->end(), {});
    }
    return text;
  };
  const std::string_view path = JsonPathArg(args, 2);
  KIWI_ASSIGN_OR_RETURN(const auto texts, ChangeEach<std::string>(write, path, kJsonArrays, pop));
  return ReplyResults<std::string>(write.reply(), texts, json::IsLegacyPath(path), kJsonArrays,
                                   [&](const std::string& text) {
                                     text.empty() ? write.reply().Null() : write.reply().Bulk(text);
                                   });
}

Status JsonArrtrim(JsonWrite& write) {
  KIWI_ASSIGN_OR_RETURN(const int64_t start, JsonIntArg(write.args()[3]));
  KIWI_ASSIGN_OR_RETURN(const int64_t stop, JsonIntArg(write.args()[4]));
  const auto trim = [&](const json::Match& match, json::Patch& patch) -> Result<size_t> {
    const json::Value array = match.value;
    const auto size = static_cast<int64_t>(array.Count(write.meter()));
    if (size == 0) return size_t{0};
    const int64_t first = start >= size ? size : NearestIndex(start, size);
    const int64_t end = NearestIndex(stop, size) + 1;
    if (first >= end) {
      patch.ReplaceInside(match, array.payload().data(), array.end(), {});
      return size_t{0};
    }
    const char* const kept_begin = PositionInArray(array, first, size, write.meter());
    const char* const kept_end = PositionInArray(array, end, size, write.meter());
    patch.ReplaceInside(match, array.payload().data(), kept_begin, {});
    patch.ReplaceInside(match, kept_end, array.end(), {});
    return static_cast<size_t>(end - first);
  };
  return ChangeLengths(write, write.args()[2], kJsonArrays, trim);
}

// --- costs ---

std::optional<json::Value> PeekDocument(const keyspace::Db& db, std::string_view key) {
  const keyspace::Object* const object = db.FindNoTouch(key);
  if (object == nullptr || object->type() != keyspace::Type::kJson) return std::nullopt;
  return JsonOf(*object);
}

// A change may move the whole document. The handler charges for everything else.
Cost CostOfMovingDocument(const Command& /*command*/, Args args, const keyspace::Db& db) {
  const std::optional<json::Value> root = PeekDocument(db, args[1]);
  return {.work = kElementWork + (root ? CopyWork(root->packed().size()) : 0)};
}

// Replacing a whole document costs only as much as the new one.
Cost CostOfJsonSet(const Command& command, Args args, const keyspace::Db& db) {
  return json::IsRootPath(args[2]) ? Cost() : CostOfMovingDocument(command, args, db);
}

bool IsShortJsonSet(Args args) {
  return json::IsRootPath(args[2]) && args[3].size() <= kSmallValueBytes;
}

// Counting matches holds the key's lock, so it stops after about 50 ms.
json::Meter MeterForEstimate() { return {10'000'000, 64 << 20}; }

// Returns an upper bound for the memory of adding `texts` at each present match of `path`.
uint64_t GrowthAtPath(std::string_view key, std::string_view path, Args texts,
                      const keyspace::Db* db, json::Meter& meter) {
  constexpr uint64_t kOverheadBytes = 256;
  uint64_t bytes = 0;
  for (const std::string_view text : texts)
    bytes += db != nullptr ? json::EstimatePackedBytes(text) : json::PackedBytesMax(text.size());
  uint64_t matches = 1;
  if (!json::IsPlainPath(path)) {
    if (db == nullptr) return kUnknownGrowth;
    if (const std::optional<json::Value> root = PeekDocument(*db, key)) {
      if (const Result<json::Path> parsed = json::Path::Parse(path, meter); parsed.ok())
        matches = std::max<uint64_t>(parsed->Select(*root, meter).size(), 1);
      if (meter.exhausted()) matches = root->packed().size();
    }
  }
  bytes = std::min<uint64_t>(bytes * matches, json::kDocumentBytesMax);
  return Allocated(kOverheadBytes + key.size() + path.size() + bytes);
}

// The values begin at args[kFirst].
template <size_t kFirst>
uint64_t GrowthOfJsonValues(Args args, const keyspace::Db* db) {
  json::Meter meter = MeterForEstimate();
  if (args.size() <= kFirst) return GrowthAtPath(args[1], ".", args.subspan(2), db, meter);
  return GrowthAtPath(args[1], args[2], args.subspan(kFirst), db, meter);
}

// A short integer may become a double.
uint64_t GrowthOfJsonNumbers(Args args, const keyspace::Db* db) {
  constexpr std::string_view kWidest[] = {"1.234567e300"};
  json::Meter meter = MeterForEstimate();
  return GrowthAtPath(args[1], args[2], kWidest, db, meter);
}

uint64_t GrowthOfJsonMset(Args args, const keyspace::Db* db) {
  uint64_t total = 0;
  json::Meter meter = MeterForEstimate();
  for (size_t i = 1; i + 2 < args.size(); i += 3) {
    const uint64_t bytes = GrowthAtPath(args[i], args[i + 1], args.subspan(i + 2, 1), db, meter);
    if (bytes == kUnknownGrowth) return bytes;
    total += bytes;
  }
  return total;
}

// --- the table ---

// Redis replicas get whole documents, because their dialect of paths differs. This is not
// effects::State itself, so that a slot migration may still repeat the command.
void SendDocuments(const AppliedCommand& done, EffectWriter& out) { effects::State(done, out); }

constexpr CommandSpec JsonWriteSpec(std::string_view name, Handler handler, int arity, Flags flags,
                                    std::string_view syntax, std::string_view summary,
                                    CommandTraits traits,
                                    const KeyArgs& keys = kReadsAndUpdatesKey) {
  if (traits.events.event_class == 0) traits.events = {'d', name};
  traits.effect = SendDocuments;
  traits.excess = NoCost;  // The handler finds the excess with its meter.
  return Spec(name, handler, arity, kWrite | flags, keys,
              {syntax, "8.0.0", "O(N) where N is the size of the document", summary}, traits);
}

constexpr CommandTraits kJsonChanges = {.cost = CostOfMovingDocument};
constexpr CommandTraits kJsonAdds = {.growth = GrowthOfJsonValues<3>, .cost = CostOfMovingDocument};
constexpr CommandTraits kJsonComputes = {.growth = GrowthOfJsonNumbers,
                                         .cost = CostOfMovingDocument};
constexpr CommandTraits kJsonDeletes = {.events = {'d', "json.del", EventRule::kRemoves},
                                        .cost = CostOfMovingDocument};

constexpr CommandSpec kJsonWriteCommands[] = {
    JsonWriteSpec(
        "json.set", HandleJsonWrite<JsonSetCommand>, -4, kDenyOom | kCheap,
        "key path value [NX | XX]", "Sets a JSON document, or the values at a path.",
        {.growth = GrowthOfJsonValues<3>, .is_short = IsShortJsonSet, .cost = CostOfJsonSet}),
    JsonWriteSpec("json.mset", HandleJsonWrite<JsonMset>, -4, kDenyOom, "(key path value)...",
                  "Sets values in several JSON documents atomically.",
                  {.growth = GrowthOfJsonMset, .cost = MeteredCost},
                  {{1, -1, 3}, kKeyRW | kKeyAccess | kKeyUpdate}),
    JsonWriteSpec("json.merge", HandleJsonWrite<JsonMerge>, -4, kDenyOom, "key path value",
                  "Merges a JSON value into the values at a path, as in RFC 7396.", kJsonAdds),
    JsonWriteSpec("json.del", HandleJsonWrite<JsonDel>, -2, 0, "key [path]",
                  "Deletes a JSON document, or the values at a path.", kJsonDeletes),
    JsonWriteSpec("json.forget", HandleJsonWrite<JsonDel>, -2, 0, "key [path]",
                  "Another name for JSON.DEL.", kJsonDeletes),
    JsonWriteSpec("json.clear", HandleJsonWrite<JsonClear>, -2, 0, "key [path]",
                  "Empties the arrays and objects at a path, and sets the numbers to 0.",
                  kJsonChanges),
    JsonWriteSpec("json.toggle", HandleJsonWrite<JsonToggle>, 3, 0, "key path",
                  "Negates the booleans at a path.", kJsonChanges),
    JsonWriteSpec("json.numincrby", HandleJsonWrite<JsonArithmetic<false>>, 4, kDenyOom,
                  "key path value", "Adds to the numbers at a path.", kJsonComputes),
    JsonWriteSpec("json.nummultby", HandleJsonWrite<JsonArithmetic<true>>, 4, kDenyOom,
                  "key path value", "Multiplies the numbers at a path.", kJsonComputes),
    JsonWriteSpec("json.strappend", HandleJsonWrite<JsonStrappend>, -3, kDenyOom,
                  "key [path] value", "Appends a JSON string to the strings at a path.", kJsonAdds),
    JsonWriteSpec("json.arrappend", HandleJsonWrite<JsonArrappend>, -4, kDenyOom,
                  "key path value...", "Appends values to the arrays at a path.", kJsonAdds),
    JsonWriteSpec("json.arrinsert", HandleJsonWrite<JsonArrinsert>, -5, kDenyOom,
                  "key path index value...", "Inserts values into the arrays at a path.",
                  {.growth = GrowthOfJsonValues<4>, .cost = CostOfMovingDocument}),
    JsonWriteSpec("json.arrpop", HandleJsonWrite<JsonArrpop>, -2, 0, "key [path [index]]",
                  "Removes and returns an element of the arrays at a path.", kJsonChanges),
    JsonWriteSpec("json.arrtrim", HandleJsonWrite<JsonArrtrim>, 5, 0, "key path start stop",
                  "Keeps only a range of the arrays at a path.", kJsonChanges),
};

}  // namespace

Family JsonWriteCommands() { return {Group::kJson, kJsonWriteCommands}; }

}  // namespace kiwi::commands

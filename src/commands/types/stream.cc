// The commands that add, remove and read the entries of a stream. XREAD is in stream_read.cc, and
// consumer groups are in stream_group.cc.
#include "keyspace/types/stream.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <array>
#include <bit>
#include <cstdint>
#include <iterator>
#include <limits>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "base/coding.h"
#include "base/hash.h"
#include "commands/core/budget.h"
#include "commands/core/command.h"
#include "commands/core/key_events.h"
#include "commands/core/spec.h"
#include "commands/types/effects.h"
#include "commands/types/stream_args.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/stream_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Cow;
using keyspace::Object;
using keyspace::Stream;
using keyspace::StreamGroup;
using keyspace::StreamId;
using keyspace::StreamOf;
using keyspace::StreamProducers;
using keyspace::StreamRange;
using keyspace::StreamTrim;
using keyspace::StreamWriter;
using keyspace::Type;

// --- removing entries that consumer groups refer to ---

// Determines what happens when a command removes an entry that is still pending in a consumer
// group, or that a group has not read yet.
enum class ReferencePolicy : uint8_t {
  kKeep,    // The entry is removed, but stays pending.
  kDelete,  // The entry is removed, and is no longer pending.
  kAcked,   // The entry is not removed.
};
constexpr Keyword<ReferencePolicy> kReferencePolicies[] = {{"keepref", ReferencePolicy::kKeep},
                                                           {"delref", ReferencePolicy::kDelete},
                                                           {"acked", ReferencePolicy::kAcked}};

// The entries that one command will remove or acknowledge. The command builds this plan before it
// changes the stream.
struct StreamRemoval {
  Stream::IdsByGroup acknowledged;
  uint64_t trimmed = 0;                     // Number of leading entries to trim.
  std::vector<keyspace::StreamId> deleted;  // Further entries to delete, as XDEL does.

  uint64_t entries() const { return trimmed + deleted.size(); }
  bool empty() const { return entries() == 0 && acknowledged.empty(); }
};

// Calls `visit(group, id)` for each id in `ids` that is pending in a group. `ids` must be in
// ascending order.
template <typename Visit>
void ForEachPending(Context& ctx, const Stream& stream, const std::vector<StreamId>& ids,
                    Visit visit) {
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    Spend(ctx.budget, {.work = kElementWork});
    group->pending().VisitFrom(ids.front(), [&](const keyspace::PendingEntry& entry) {
      if (entry.id > ids.back()) return false;
      Spend(ctx.budget, {.work = kElementWork});
      if (std::ranges::binary_search(ids, entry.id)) visit(*group, entry.id);
      return true;
    });
  });
}

// Returns the ids of the entries that the trim removes, in ascending order.
std::vector<StreamId> ChooseTrimmed(Context& ctx, const Stream& stream, const StreamTrim& trim,
                                    ReferencePolicy policy) {
  keyspace::StreamRange range;
  uint64_t most = stream.size();
  if (trim.by == StreamTrim::By::kLength) {
    most -= std::min(most, trim.length);
  } else {
    range.to = trim.id;
    if (!range.to.Decrement()) return {};
  }
  if (trim.limit > 0) most = std::min(most, trim.limit);
  if (most == 0) return {};

  if (!Follows(ctx.db, keyspace::old::kCheapLookups))
    Spend(ctx.budget, {.work = static_cast<int64_t>(stream.groups().size()) * (kElementWork / 10)});
  const bool spares_pending = policy == ReferencePolicy::kAcked;
  stream.groups().ForEach([&](const Cow<StreamGroup>& group) {
    if (spares_pending) range.to = std::min(range.to, group->last_id);
  });
  // Scan the stream in windows that double in size, so that we only examine pending entries near
  // the ones being trimmed.
  std::vector<StreamId> ids;
  for (range.limit = most; ids.size() < most; range.limit *= 2) {
    std::vector<StreamId> window;
    stream.ForEach(range, [&](const keyspace::StreamEntry& entry) { window.push_back(entry.id); });
    if (window.empty() || !spares_pending) return ids.empty() ? window : ids;
    std::vector<StreamId> pending;
    ForEachPending(ctx, stream, window,
                   [&](const StreamGroup&, StreamId id) { pending.push_back(id); });
    std::ranges::sort(pending);
    std::ranges::set_difference(window, pending, std::back_inserter(ids));
    range.from = window.back();
    if (window.size() < range.limit || !range.from.Increment()) break;
  }
  ids.resize(std::min<size_t>(ids.size(), most));
  return ids;
}

// Plans a trim with the DELREF or ACKED option. Such a trim is never approximate. The work is
// charged to `ctx.budget`.
StreamRemoval PlanTrim(Context& ctx, const Stream& stream, const StreamTrim& trim,
                       ReferencePolicy policy) {
  const std::vector<StreamId> ids = ChooseTrimmed(ctx, stream, trim, policy);
  StreamRemoval removal;
  if (ids.empty()) return removal;
  if (policy == ReferencePolicy::kDelete) {
    ForEachPending(ctx, stream, ids, [&](const StreamGroup& group, StreamId id) {
      removal.acknowledged[&group].push_back(id);
    });
  }
  // Ids that form a prefix of the stream can be removed by a trim. The remaining ids come after an
  // entry that is kept, so they must be deleted one by one.
  uint64_t visited = 0;
  stream.ForEach({.limit = ids.size()}, [&](const keyspace::StreamEntry& entry) {
    if (removal.trimmed == visited++ && entry.id == ids[removal.trimmed]) ++removal.trimmed;
  });
  removal.deleted.assign(ids.begin() + static_cast<std::ptrdiff_t>(removal.trimmed), ids.end());
  return removal;
}

// Carries out `removal` on the stream at args[1], and notes the effects for Redis replicas
// (effects.h).
void ApplyRemoval(Context& ctx, const StreamRemoval& removal, StreamWriter& stream) {
  const std::string_view key = ctx.args[1];
  if (WantsEffects(ctx)) {
    // Sort the groups, so that the order of the effects does not depend on their addresses.
    std::vector<const StreamGroup*> groups;
    groups.reserve(removal.acknowledged.size());
    for (const auto& [group, ids] : removal.acknowledged) groups.push_back(group);
    std::ranges::sort(groups, {}, &StreamGroup::name);
    for (const StreamGroup* const group : groups)
      NoteForIds(ctx, {"xack", key, group->name}, removal.acknowledged.at(group));
  }
  stream->RemovePending(removal.acknowledged);
  if (removal.trimmed > 0) {
    stream.Trim({.by = StreamTrim::By::kLength, .length = stream->size() - removal.trimmed});
    NoteEffect(ctx, "xtrim", key, "MAXLEN", "=", std::to_string(stream->size()));
  }
  for (const StreamId id : removal.deleted) stream->Remove(id);
  NoteForIds(ctx, {"xdel", key}, removal.deleted);
}

// --- idempotent producers: XADD IDMP, XCFGSET and XIDMPRECORD ---

constexpr std::string_view kLongProducer = "ERR producer ID must not exceed 1024 bytes";
static_assert(StreamProducers::kNameBytesMax == 1024);

// Computes the idempotency id for IDMPAUTO from an entry's field-value pairs, as Redis does. The
// order of the pairs does not affect the result.
std::string DigestOfFields(Args fields) {
  std::array<uint64_t, 2> sum = {};
  std::array<uint64_t, 2> parity = {};
  std::string bytes;
  for (size_t i = 0; i < fields.size(); i += 2) {
    bytes = fields[i];
    PutFixed<uint64_t>(&bytes, fields[i].size());
    const auto [low, high] = Hash128(bytes.append(fields[i + 1]));
    sum = {sum[0] + low, sum[1] + high};
    parity = {parity[0] ^ low, parity[1] ^ high};
  }
  std::string digest;
  PutFixed(&digest, sum[0] ^ std::rotl(parity[1], 1));
  PutFixed(&digest, sum[1] ^ std::rotl(parity[0], 1));
  return digest;
}

std::optional<StreamId> FindMessage(const Context& ctx, const Stream& stream,
                                    std::string_view producer, std::string_view message) {
  if (stream.producers() == nullptr) return std::nullopt;
  return stream.producers()->Find(producer, message, ShownUnixMs(ctx, ctx.now_ms()));
}

// Removes a few expired idempotency (IDMP) records. Each write may remove more records than it can
// add, so expired records cannot pile up.
void RemoveExpiredRecords(const Context& ctx, Stream& stream) {
  constexpr size_t kRecordsPerWrite = 16;
  if (stream.producers() == nullptr || stream.producers()->record_count() == 0) return;
  stream.ChangeProducers().RemoveExpired(ShownUnixMs(ctx, ctx.now_ms()), kRecordsPerWrite);
}

void RecordMessage(Stream& stream, std::string_view producer, std::string_view message,
                   StreamId id) {
  StreamProducers& producers = stream.ChangeProducers();
  producers.Add(producer, message, id);
  ++producers.added;
}

// Finds the stream at args[1]. Replies with an error and returns null if there is none.
const Stream* FindExistingStream(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return nullptr;
  if (object == nullptr) ctx.reply.Error(kNoSuchKey);
  return object == nullptr ? nullptr : &StreamOf(*object);
}

void Xcfgset(Context& ctx) {
  using Limits = StreamProducers::Limits;
  const Stream* const old = FindExistingStream(ctx);
  if (old == nullptr) return;
  ArgParser parser(ctx.args, 2);
  parser.Require(!parser.done(), "ERR At least one parameter must be specified");
  const auto next_limit = [&](std::optional<uint64_t> earlier, std::string_view name, uint64_t max,
                              std::string_view unit) {
    if (earlier) parser.Fail(fmt::format("ERR {} specified multiple times", name));
    const auto value = static_cast<uint64_t>(parser.Int());
    if (value < 1 || value > max) {
      parser.Fail(fmt::format("ERR {} must be between 1 and {} {}", name, max, unit));
    }
    return value;
  };
  std::optional<uint64_t> duration_s;
  std::optional<uint64_t> records;
  while (parser.More()) {
    if (parser.Eat("idmp-duration", 1)) {
      duration_s = next_limit(duration_s, "IDMP-DURATION", Limits::kDurationMax, "seconds");
    } else if (parser.Eat("idmp-maxsize", 1)) {
      records = next_limit(records, "IDMP-MAXSIZE", Limits::kRecordsMax, "entries");
    } else {
      parser.Reject();
    }
  }
  if (!parser.Check(ctx)) return;
  const Limits before = old->producers() != nullptr ? old->producers()->limits : Limits();
  const Limits limits = {duration_s.value_or(before.duration_s), records.value_or(before.records)};
  if (limits != before) {
    const StreamWriter stream(ctx.db, ctx.args[1], StreamWriter::Of::kGroups);
    stream->ChangeProducers().Clear();
    stream->ChangeProducers().limits = limits;
  }
  ctx.reply.Ok();
}

// Implements XIDMPRECORD, which restores one idempotency (IDMP) record. Redis emits this command
// for each record when it rewrites its AOF.
void Xidmprecord(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  const std::string_view producer = parser.Next();
  const std::string_view message = parser.Next();
  const StreamId id = NextStreamId(parser);
  parser.Require(!producer.empty(), "ERR producer ID must be non-empty");
  parser.Require(producer.size() <= StreamProducers::kNameBytesMax, kLongProducer);
  parser.Require(!message.empty(), "ERR idempotent ID must be non-empty");
  const Stream* const old = parser.Check(ctx) ? FindExistingStream(ctx) : nullptr;
  if (old == nullptr) return;
  if (keyspace::StreamLookup(*old).Find(id) == nullptr) {
    return ctx.reply.Error("ERR No such message in stream");
  }
  const std::optional<StreamId> known = FindMessage(ctx, *old, producer, message);
  if (known && known != id) {
    return ctx.reply.Error("ERR IID already exists for this producer with a different stream ID");
  }
  if (!known) {
    const StreamWriter stream(ctx.db, ctx.args[1], StreamWriter::Of::kGroups);
    RemoveExpiredRecords(ctx, *stream);
    RecordMessage(*stream, producer, message, id);
  }
  ctx.reply.Ok();
}

// --- XADD and XTRIM ---

struct AddArgs {
  bool make_stream = true;
  bool any_id = true;  // The id is "*".
  bool any_seq = false;
  StreamId id;
  StreamTrim trim;
  std::optional<ReferencePolicy> policy;
  std::optional<int64_t> limit;  // LIMIT
  std::string_view producer;     // Empty without IDMP or IDMPAUTO.
  std::string_view message;      // Empty with IDMPAUTO.

  bool trims() const { return trim.by != StreamTrim::By::kNothing; }
  // Returns true if the trim must look at the consumer groups.
  bool regards_groups() const { return trims() && policy && policy != ReferencePolicy::kKeep; }
};

// Consumes an option that XADD and XTRIM share.
bool EatTrimOption(ArgParser& parser, AddArgs* options) {
  static constexpr Keyword<StreamTrim::By> kStrategies[] = {{"maxlen", StreamTrim::By::kLength},
                                                            {"minid", StreamTrim::By::kId}};
  if (parser.Eat("limit", 1)) {
    options->limit = parser.Int();
    parser.Require(options->limit >= 0, "ERR The LIMIT argument must be >= 0.");
    return true;
  }
  if (!options->policy && parser.EatExclusive(kReferencePolicies, &options->policy)) return true;
  const std::optional<StreamTrim::By> by = parser.Eat(kStrategies, 1);
  if (!by) return false;
  parser.Require(!options->trims(),
                 "ERR syntax error, MAXLEN and MINID options at the same time are not compatible");
  StreamTrim& trim = options->trim;
  trim.by = *by;
  trim.approximate = !parser.Eat("=", 1) && parser.Eat("~", 1);
  if (by == StreamTrim::By::kId) {
    trim.id = NextStreamId(parser);
    return true;
  }
  const int64_t length = parser.Int();
  parser.Require(length >= 0, "ERR The MAXLEN argument must be >= 0.");
  trim.length = static_cast<uint64_t>(length);
  return true;
}

void CheckLimit(ArgParser& parser, const AddArgs& options) {
  if (!options.limit) return;
  parser.Require(*options.limit == 0 || options.trims(),
                 "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
  parser.Require(options.trim.approximate,
                 "ERR syntax error, LIMIT cannot be used without the special ~ option");
}

bool EatProducerOption(ArgParser& parser, AddArgs* options) {
  const bool automatic = parser.Eat("idmpauto", 1);
  if (!automatic && !parser.Eat("idmp", 2)) return false;
  parser.Require(options->producer.empty(),
                 "ERR syntax error, IDMP/IDMPAUTO specified multiple times");
  options->producer = parser.Next();
  parser.Require(!options->producer.empty(),
                 automatic ? "ERR syntax error, IDMPAUTO requires a non-empty producer ID"
                           : "ERR syntax error, IDMP requires a non-empty producer ID");
  parser.Require(options->producer.size() <= StreamProducers::kNameBytesMax, kLongProducer);
  if (automatic) return true;
  options->message = parser.Next();
  parser.Require(!options->message.empty(),
                 "ERR syntax error, IDMP requires a non-empty idempotent ID");
  return true;
}

// Parses the arguments of XADD up to and including the id.
AddArgs ParseXadd(ArgParser& parser) {
  AddArgs options;
  while (parser.More() && !parser.Eat("*")) {
    if (parser.Eat("nomkstream")) {
      options.make_stream = false;
    } else if (!EatTrimOption(parser, &options) && !EatProducerOption(parser, &options)) {
      options.any_id = false;
      options.id = NextStreamId(parser, {.any_seq = &options.any_seq});
      break;
    }
  }
  // With IDMP, only an id of the form "ms-*" is refused. A full "ms-seq" id is allowed, because
  // that is the form in which Redis replicates an XADD with IDMP.
  parser.Require(options.producer.empty() || !options.any_seq,
                 "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
  CheckLimit(parser, options);
  return options;
}

AddArgs ParseXtrim(ArgParser& parser) {
  AddArgs options;
  while (parser.More()) parser.Require(EatTrimOption(parser, &options));
  parser.Require(options.trims() || options.limit > 0,
                 "ERR syntax error, XTRIM must be called with a trimming strategy");
  CheckLimit(parser, options);
  return options;
}

// Returns the trim that the options ask for. Without LIMIT, an approximate trim is limited to as
// many entries as fit in 100 leaves (stream nodes).
StreamTrim TrimOf(const Context& ctx, const AddArgs& options) {
  constexpr int64_t kLeavesMax = 100;
  constexpr int64_t kEntriesOfUnlimitedLeaves = 10'000;
  constexpr int64_t kEntriesMax = 1'000'000;
  StreamTrim trim = options.trim;
  if (!trim.approximate) return trim;
  const int64_t per_leaf = ctx.keyspace.options().stream_node_max_entries;
  const int64_t limit = per_leaf <= 0 ? kEntriesOfUnlimitedLeaves
                                      : std::min(per_leaf, kEntriesMax / kLeavesMax) * kLeavesMax;
  trim.limit = static_cast<uint64_t>(options.limit.value_or(limit));
  return trim;
}

// Computes the id of a new entry. Returns false if that id would not be greater than `last`.
bool NextId(const Context& ctx, const AddArgs& options, StreamId last, StreamId* id) {
  *id = options.id;
  if (options.any_id) {
    // Use the time of the log entry, which is the same on all nodes. If the clock was set back or
    // has not advanced since the last id, increment the last id instead.
    id->ms = static_cast<uint64_t>(std::max<int64_t>(ctx.db.access().ToUnixMs(ctx.now_ms()), 0));
    if (id->ms > last.ms) return true;
    *id = last;
    return id->Increment();
  }
  if (options.any_seq && id->ms == last.ms) {
    id->seq = last.seq + 1;
    return last.seq != UINT64_MAX;
  }
  return *id > last;
}

// Returns false after replying with an error if the trim uses DELREF or ACKED and the budget is
// already overdrawn.
bool AffordsTrim(Context& ctx, const AddArgs& options) {
  if (!options.regards_groups() || ctx.budget == nullptr || !ctx.budget->overdrawn()) return true;
  RefuseOverBudget(ctx);
  return false;
}

StreamRemoval PlanTrimOf(Context& ctx, const Stream& stream, const AddArgs& options) {
  return PlanTrim(ctx, stream, TrimOf(ctx, options),
                  options.policy.value_or(ReferencePolicy::kKeep));
}

// CommandSpec::is_short for XADD. Returns false for a trim with DELREF or ACKED, which may visit
// all pending entries.
bool XaddIgnoresGroups(Args args) {
  ArgParser parser(args, 2);
  return !ParseXadd(parser).regards_groups();
}

// Adds an entry and trims the stream. A trim is sent to replicas as the exact resulting length,
// because an approximate trim could remove different entries on a replica.
void AddEntry(Context& ctx, const AddArgs& options, StreamId id, Args fields) {
  StreamWriter stream(ctx.db, ctx.args[1]);
  RemoveExpiredRecords(ctx, *stream);
  if (!options.producer.empty()) RecordMessage(*stream, options.producer, options.message, id);
  stream->Add(id, fields, stream.options());
  const uint64_t untrimmed = stream->size();
  StreamRemoval removal;
  if (options.regards_groups()) {
    removal = PlanTrimOf(ctx, *stream, options);
  } else {
    stream.Trim(TrimOf(ctx, options));
  }
  if (WantsEffects(ctx)) {
    if (options.trims() && removal.empty()) {
      NoteEffect(ctx, "xadd", ctx.args[1], "MAXLEN", "=", std::to_string(stream->size()),
                 StreamIdText(id));
    } else {
      NoteEffect(ctx, "xadd", ctx.args[1], StreamIdText(id));
    }
    ExtendEffect(ctx, fields);
  }
  ApplyRemoval(ctx, removal, stream);
  ReportEvents(ctx, {'t', "xadd"}, {'t', stream->size() < untrimmed ? "xtrim" : ""});
}

// Detects an idempotent (IDMP) XADD whose producer has sent the same message before. In that case,
// replies with the id of the original entry and returns true.
bool AnswersDuplicate(Context& ctx, const Stream& stream, const AddArgs& options) {
  if (options.producer.empty() || !options.any_id) return false;
  const std::optional<StreamId> id = FindMessage(ctx, stream, options.producer, options.message);
  if (!id) return false;
  ++StreamWriter(ctx.db, ctx.args[1], StreamWriter::Of::kGroups)->ChangeProducers().duplicates;
  ReplyStreamId(ctx.reply, *id);
  return true;
}

void Xadd(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  AddArgs options = ParseXadd(parser);
  if (!parser.Check(ctx) || !AffordsTrim(ctx, options)) return;
  const Args fields = parser.rest();
  if (fields.empty() || fields.size() % 2 != 0) return ReplyArityError(ctx, "xadd");
  if (!options.any_id && !options.any_seq && options.id == StreamId()) {
    return ctx.reply.Error("ERR The ID specified in XADD must be greater than 0-0");
  }
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr && !options.make_stream) return ctx.reply.Null();
  std::string digest;
  if (!options.producer.empty() && options.message.empty()) {
    digest = DigestOfFields(fields);
    options.message = digest;
  }
  if (object != nullptr && AnswersDuplicate(ctx, StreamOf(*object), options)) return;
  const StreamId last = object == nullptr ? StreamId() : StreamOf(*object).last_id;
  if (last == StreamId::Max()) {
    return ctx.reply.Error(
        "ERR The stream has exhausted the last possible ID, unable to add more items");
  }
  StreamId id;
  if (!NextId(ctx, options, last, &id)) {
    return ctx.reply.Error(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item");
  }
  size_t bytes = 0;
  for (const std::string_view field : fields) bytes += field.size();
  if (bytes > Stream::kEntryBytesMax) {
    return ctx.reply.Error("ERR Elements are too large to be stored");
  }
  AddEntry(ctx, options, id, fields);
  ReplyStreamId(ctx.reply, id);
}

void Xtrim(Context& ctx) {
  ArgParser parser(ctx.args, 2);
  const AddArgs options = ParseXtrim(parser);
  if (!parser.Check(ctx) || !AffordsTrim(ctx, options)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object != nullptr && options.regards_groups()) {
    const StreamRemoval removal = PlanTrimOf(ctx, StreamOf(*object), options);
    if (!removal.empty()) {
      StreamWriter stream(ctx.db, ctx.args[1]);
      ApplyRemoval(ctx, removal, stream);
    }
    return ctx.reply.Integer(static_cast<int64_t>(removal.entries()));
  }
  const StreamTrim trim = TrimOf(ctx, options);
  if (object == nullptr || !StreamOf(*object).Trims(trim)) return ctx.reply.Integer(0);
  StreamWriter stream(ctx.db, ctx.args[1]);
  ctx.reply.Integer(static_cast<int64_t>(stream.Trim(trim)));
  NoteEffect(ctx, "xtrim", ctx.args[1], "MAXLEN", "=", std::to_string(stream->size()));
}

void Xdel(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Integer(0);
  StreamId id;
  for (const std::string_view text : ctx.args.subspan(2)) {
    if (!StreamIdArg(ctx, text, &id)) return;
  }
  keyspace::StreamLookup entries(StreamOf(*object));
  const auto exists = [&](std::string_view text) {
    return ParseStreamId(text, &id) && entries.Find(id) != nullptr;
  };
  const Args ids = ctx.args.subspan(2);
  SpendOnLookups(ctx, ids.size());
  if (std::none_of(ids.begin(), ids.end(), exists)) return ctx.reply.Integer(0);
  StreamWriter stream(ctx.db, ctx.args[1]);
  int64_t removed = 0;
  for (const std::string_view text : ids) {
    removed += ParseStreamId(text, &id) && stream->Remove(id);
  }
  ctx.reply.Integer(removed);
}

// --- XDELEX and XACKDEL ---

struct DeleteArgs {
  std::optional<ReferencePolicy> policy;
  Args ids;
};

DeleteArgs ParseDeleteArgs(ArgParser& parser) {
  DeleteArgs parsed;
  while (parser.More()) {
    if (!parsed.policy && parser.EatExclusive(kReferencePolicies, &parsed.policy)) continue;
    parser.Require(parser.Eat("ids", 1));
    const int64_t count = parser.IntAtLeast(1, "ERR Number of IDs must be a positive integer");
    parsed.ids = parser.Take(static_cast<uint64_t>(count),
                             "ERR The `numids` parameter must match the number of arguments");
  }
  parser.Require(!parsed.ids.empty(), "ERR IDS option is required");
  return parsed;
}

// The reply for one id.
enum class DeleteResult : int8_t { kNotFound = -1, kDeleted = 1, kStillReferenced = 2 };

// Decides what XDELEX or XACKDEL does with each id. The stream must not change while the planner is
// in use.
class DeletePlanner {
 public:
  // `acknowledging` is the group of XACKDEL, and null for XDELEX.
  DeletePlanner(const Stream& stream, const StreamGroup* acknowledging, ReferencePolicy policy)
      : stream_(stream), entries_(stream), acknowledging_(acknowledging), policy_(policy) {}

  DeleteResult Add(StreamId id) {
    const bool repeated = !seen_.insert(id).second;
    if (acknowledging_ != nullptr) {
      if (repeated || acknowledging_->pending().Find(id) == nullptr) return DeleteResult::kNotFound;
      removal_.acknowledged[acknowledging_].push_back(id);
    }
    if (policy_ == ReferencePolicy::kAcked && IsReferenced(id))
      return DeleteResult::kStillReferenced;
    if (repeated) return DeleteResult::kNotFound;
    if (policy_ == ReferencePolicy::kDelete) AcknowledgeInOtherGroups(id);
    const bool exists = entries_.Find(id) != nullptr;
    if (exists) removal_.deleted.push_back(id);
    return exists || acknowledging_ != nullptr ? DeleteResult::kDeleted : DeleteResult::kNotFound;
  }

  const StreamRemoval& removal() const { return removal_; }

 private:
  bool IsPendingElsewhere(const StreamGroup& group, StreamId id) const {
    return &group != acknowledging_ && group.pending().Find(id) != nullptr;
  }

  bool IsReferenced(StreamId id) const {
    bool referenced = false;
    stream_.groups().ForEach([&](const Cow<StreamGroup>& group) {
      referenced = referenced || group->last_id < id || IsPendingElsewhere(*group, id);
    });
    return referenced;
  }

  void AcknowledgeInOtherGroups(StreamId id) {
    stream_.groups().ForEach([&](const Cow<StreamGroup>& group) {
      if (IsPendingElsewhere(*group, id)) removal_.acknowledged[&*group].push_back(id);
    });
  }

  const Stream& stream_;
  keyspace::StreamLookup entries_;
  const StreamGroup* const acknowledging_;
  const ReferencePolicy policy_;
  std::set<StreamId> seen_;
  StreamRemoval removal_;
};

template <bool kAcknowledges>
void DeleteEntries(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], keyspace::Type::kStream, &object)) return;
  ArgParser parser(ctx.args, kAcknowledges ? 3 : 2);
  const DeleteArgs args = ParseDeleteArgs(parser);
  if (!parser.Check(ctx)) return;
  SpendOnLookups(ctx, args.ids.size());
  const StreamGroup* const group =
      kAcknowledges && object != nullptr ? StreamOf(*object).FindGroup(ctx.args[2]) : nullptr;

  std::vector<DeleteResult> results(args.ids.size(), DeleteResult::kNotFound);
  if (kAcknowledges ? group != nullptr : object != nullptr) {
    DeletePlanner planner(StreamOf(*object), group, args.policy.value_or(ReferencePolicy::kKeep));
    for (size_t i = 0; i < results.size(); ++i) {
      StreamId id;
      if (!StreamIdArg(ctx, args.ids[i], &id)) return;
      results[i] = planner.Add(id);
    }
    if (const StreamRemoval& removal = planner.removal(); !removal.empty()) {
      const bool deletes = removal.entries() > 0;
      StreamWriter stream(ctx.db, ctx.args[1],
                          deletes ? StreamWriter::Of::kEntries : StreamWriter::Of::kGroups);
      ApplyRemoval(ctx, removal, stream);
      if (deletes) ReportEvents(ctx, {'t', "xdel"});
    }
  }
  ctx.reply.Array(results.size());
  for (const DeleteResult result : results) ctx.reply.Integer(static_cast<int64_t>(result));
}

// Returns the cost of XDELEX and XACKDEL, which may look up each id in each consumer group.
Cost CostOfGroupLookups(const Command& /*command*/, Args args, const keyspace::Db& db) {
  const Object* const object = db.FindNoTouch(args[1]);
  if (object == nullptr || object->type() != keyspace::Type::kStream) return {};
  return {.work = static_cast<int64_t>(args.size() * StreamOf(*object).groups().size()) *
                  (kElementWork / 10)};
}

// --- XSETID ---

struct SetIdArgs {
  StreamId id;
  StreamId max_deleted;
  int64_t entries_added = -1;
};

bool ParseSetId(Context& ctx, SetIdArgs* options) {
  ArgParser parser(ctx.args, 2);
  options->id = NextStreamId(parser);
  while (parser.More()) {
    if (parser.Eat("entriesadded", 1)) {
      options->entries_added = parser.Int();
      parser.Require(options->entries_added >= 0, "ERR entries_added must be positive");
    } else if (parser.Eat("maxdeletedid", 1)) {
      options->max_deleted = NextStreamId(parser);
      parser.Require(
          options->id >= options->max_deleted,
          "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id");
    } else {
      parser.Reject();
    }
  }
  return parser.Check(ctx);
}

void Xsetid(Context& ctx) {
  SetIdArgs options;
  if (!ParseSetId(ctx, &options)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Error(kNoSuchKey);
  const Stream& old = StreamOf(*object);
  if (options.id < old.max_deleted_id) {
    return ctx.reply.Error(
        "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id");
  }
  if (old.size() > 0 && options.id < old.last_entry()) {
    return ctx.reply.Error(
        "ERR The ID specified in XSETID is smaller than the target stream top item");
  }
  if (options.entries_added >= 0 && old.size() > static_cast<uint64_t>(options.entries_added)) {
    return ctx.reply.Error(
        "ERR The entries_added specified in XSETID is smaller than the target stream length");
  }
  StreamWriter stream(ctx.db, ctx.args[1], StreamWriter::Of::kGroups);
  stream->last_id = options.id;
  if (options.entries_added >= 0) {
    stream->entries_added = static_cast<uint64_t>(options.entries_added);
  }
  if (options.max_deleted != StreamId()) stream->max_deleted_id = options.max_deleted;
  ctx.reply.Ok();
}

// --- reads ---

void Xlen(Context& ctx) {
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  ctx.reply.Integer(object == nullptr ? 0 : static_cast<int64_t>(StreamOf(*object).size()));
}

template <bool kReverse>
void Range(Context& ctx) {
  StreamRange range{.reverse = kReverse};
  if (!StreamIntervalArg(ctx, ctx.args[2 + kReverse], ctx.args[3 - kReverse], &range)) return;
  ArgParser parser(ctx.args, 4);
  while (parser.Eat("count", 1)) {
    range.limit = static_cast<uint64_t>(std::max<int64_t>(parser.Int(), 0));
  }
  parser.Require(parser.done());
  if (!parser.Check(ctx)) return;
  const Object* object = nullptr;
  if (!FindOfType(ctx, ctx.args[1], Type::kStream, &object)) return;
  if (object == nullptr) return ctx.reply.Array(0);
  if (range.limit == 0) return ctx.reply.NullArray();
  (void)ReplyStreamRange(ctx, StreamOf(*object), range);
}

constexpr KeySpec kXaddKeys[] = {
    {.flags = kKeyRW | kKeyUpdate,
     .begin = 1,
     .notes = "UPDATE instead of INSERT because of the optional trimming feature"},
};

constexpr std::string_view kXrangeCost = "O(log(N)+M) where M is the number of entries returned";

constexpr CommandSpec kStreamCommands[] = {
    Spec("xadd", Xadd, -5, kWrite | kDenyOom | kFast, {.keys = {1, 1, 1}, .key_specs = kXaddKeys},
         {"key [NOMKSTREAM] [KEEPREF | DELREF | ACKED] [IDMPAUTO producer | IDMP producer message] "
          "[(MAXLEN | MINID) [= | ~] threshold [LIMIT count]] (* | id) (field value)...",
          "5.0.0", "O(1), and O(N) for N entries that trimming removes",
          "Adds an entry at the end of a stream."},
         {.tips = kAnyReply,
          .is_short = XaddIgnoresGroups,
          .events = {'t'},
          .effect = effects::AsNoted}),
    Spec("xlen", Xlen, 2, kReadOnly | kFast, kInspectsKey,
         {"key", "5.0.0", "O(1)", "Returns the number of entries of a stream."}, {.cost = NoCost}),
    Spec("xrange", Range<false>, -4, kReadOnly, kReadsKey,
         {"key start-id end-id [COUNT count]", "5.0.0", kXrangeCost,
          "Returns the entries between two ids."},
         {.cost = NoCost}),
    Spec("xrevrange", Range<true>, -4, kReadOnly, kReadsKey,
         {"key end-id start-id [COUNT count]", "5.0.0", kXrangeCost,
          "Returns the entries between two ids, newest first."},
         {.cost = NoCost}),
    Spec("xdel", Xdel, -3, kWrite | kFast, kDeletesFromKey,
         {"key id...", "5.0.0", "O(log(N)) for each id", "Removes entries from a stream."},
         {.events = {'t', "xdel"}, .cost = NoCost}),
    Spec("xtrim", Xtrim, -4, kWrite, kDeletesFromKey,
         {"key (MAXLEN | MINID) [= | ~] threshold [LIMIT count] [KEEPREF | DELREF | ACKED]",
          "5.0.0", "O(N) where N is the number removed", "Removes the first entries of a stream."},
         {.tips = kAnyReply, .events = {'t', "xtrim"}, .effect = effects::AsNoted, .cost = NoCost}),
    Spec("xsetid", Xsetid, -3, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key last-id [ENTRIESADDED count] [MAXDELETEDID id]", "5.0.0", "O(1)",
          "Sets the last id of a stream."},
         {.events = {'t', "xsetid"}, .cost = NoCost}),
    // Nothing is sent to replicas for XCFGSET and XIDMPRECORD, because Redis before 8.6 lacks these
    // commands. Their handlers therefore record no effects.
    Spec("xcfgset", Xcfgset, -2, kWrite | kFast, kUpdatesKey,
         {"key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]", "8.6.0",
          "O(N) where N is the number of remembered messages",
          "Sets how long and for how many messages XADD IDMP recognises duplicates."},
         {.fast_args_max = 0, .events = {'t'}, .effect = effects::AsNoted}),
    Spec("xidmprecord", Xidmprecord, 5, kWrite | kDenyOom | kFast, kUpdatesKey,
         {"key producer message id", "8.6.2", "O(log(N))",
          "Records an existing entry as a message of a producer."},
         {.events = {'t'}, .effect = effects::AsNoted}),
    Spec("xdelex", DeleteEntries<false>, -5, kWrite | kFast, kDeletesFromKey,
         {"key [KEEPREF | DELREF | ACKED] IDS numids id...", "8.2.0",
          "O(log(N)) for each id and group",
          "Removes entries from a stream, with a policy for consumer groups that refer to them."},
         {.events = {'t'}, .effect = effects::AsNoted, .excess = CostOfGroupLookups}),
    Spec("xackdel", DeleteEntries<true>, -6, kWrite | kFast,
         OneKey(kKeyRW | kKeyUpdate | kKeyDelete),
         {"key group [KEEPREF | DELREF | ACKED] IDS numids id...", "8.2.0",
          "O(log(N)) for each id and group",
          "Acknowledges entries for a group and removes them from the stream."},
         {.events = {'t'}, .effect = effects::AsNoted, .excess = CostOfGroupLookups}),
};

}  // namespace

Family StreamCommands() { return {Group::kStream, kStreamCommands}; }

}  // namespace kiwi::commands

// The FT commands.
//
// All are detached calls (commands/core/detached.h). Inside a transaction or a script they hold all
// stripes instead, and cannot wait.

#include <algorithm>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/clock.h"
#include "base/fields.h"
#include "base/hash.h"
#include "base/memory_account.h"
#include "base/text.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/detached.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "commands/shared_state.h"
#include "engine/internal_write.h"
#include "engine/thread_state.h"
#include "keyspace/old_rules.h"
#include "keyspace/slot_states.h"
#include "net/resp/reply_check.h"
#include "request/request_path.h"
#include "search/aggregate/plan.h"
#include "search/language/request.h"
#include "search/language/schema.h"
#include "search/node/background.h"
#include "search/node/catalog.h"
#include "search/node/deletion.h"
#include "search/node/replies.h"
#include "search/node/service.h"
#include "search/shards/sharded_search.h"

namespace kiwi::commands {
namespace {

using IndexRef = std::shared_ptr<search::Index>;

// Programs match these texts.
constexpr std::string_view kUnknownIndex = "Unknown index name";
constexpr std::string_view kIndexExists = "Index already exists";

constexpr size_t kIndexNameBytesMax = 1024;
// The time for all queries of a transaction or script, which stops every write meanwhile.
constexpr int64_t kLockedQueryMsMax = 1000;

// Returns false, after replying, unless the user may access all keys that the index can cover. So
// the answer does not depend on which of them exist. CommandRecorder logs the denial.
bool RequireKeys(Context& ctx, std::string_view command, const search::Schema& schema,
                 uint16_t key_flags) {
  const acl::AclPermissions& permissions = ctx.session->user().permissions;
  if (permissions.unrestricted() ||
      permissions.AllowsPrefixes(*CommandTable::Get().FindByName(command), ctx.args, /*db=*/0,
                                 schema.prefixes, key_flags)) {
    return true;
  }
  ctx.reply.Error(kIndexDeniedError);
  return false;
}

bool MayReadAllKeys(const Context& ctx, std::string_view command) {
  const std::string any_key[] = {""};
  return ctx.session->user().permissions.AllowsPrefixes(*CommandTable::Get().FindByName(command),
                                                        ctx.args, /*db=*/0, any_key, kKeyAccess);
}

std::string_view DenialOfSchema(const PermittedCall& call, const search::Schema& schema,
                                uint16_t key_flags) {
  const bool allowed = call.permissions.AllowsPrefixes(call.command, call.args, /*db=*/0,
                                                       schema.prefixes, key_flags);
  return allowed ? std::string_view() : kIndexDeniedError;
}

template <size_t kPosition, uint16_t kFlags = kKeyAccess>
std::string_view DenialOfIndex(const PermittedCall& call) {
  const IndexRef index = call.server.search->Find(call.args[kPosition]);
  return index != nullptr ? DenialOfSchema(call, *index->schema(), kFlags) : std::string_view();
}

std::string_view DenialOfCreate(const PermittedCall& call) {
  const auto schema = search::ParseSchema(call.args.subspan(2));
  return schema.ok() ? DenialOfSchema(call, **schema, kKeyAccess) : std::string_view();
}

std::string_view DenialOfDrop(const PermittedCall& call) {
  const std::string_view error = DenialOfIndex<1>(call);
  const bool deletes = call.args.size() > 2 && !call.args[2].empty();
  return error.empty() && deletes ? DenialOfIndex<1, kKeyDelete>(call) : error;
}

std::string_view DenialOfAlias(const PermittedCall& call) {
  const std::string_view error = DenialOfIndex<1>(call);
  return error.empty() && call.args.size() > 2 ? DenialOfIndex<2>(call) : error;
}

std::string_view DenialOfCursor(const PermittedCall& call) {
  return EqualsIgnoreCase(call.args[1], "read") ? DenialOfIndex<2>(call) : std::string_view();
}

// Returns null in a cluster without shards.
search::ShardedSearch* ShardsOf(const Context& ctx) {
  return ctx.keyspace.slots().sharded() ? ctx.server->sharded_search : nullptr;
}

// --- definitions ---

// Call this before telling a client that an index exists, because it may then query any shard.
void AwaitDefinitions(const Context& ctx) {
  if (auto* const shards = ShardsOf(ctx); shards != nullptr && ctx.detached != nullptr)
    shards->AwaitDefinitions();
}

// Returns false, after replying, if this node or another that answers lacks the memory.
bool ReserveDefinition(Context& ctx, std::string_view text, memory::Reservation* room) {
  const uint64_t bytes =
      std::max(search::DefinitionBytes(text), search::kLastingReservationBytesMin);
  auto* const shards = ShardsOf(ctx);
  const bool fits = (shards != nullptr ? shards->FitsAllNodes(bytes)
                                       : ctx.server->search->FitsOtherMembers(bytes)) &&
                    room->TryResize(bytes);
  if (!fits) ctx.reply.Error("OOM a node has too little free memory for the definition");
  return fits;
}

// Runs kIndexCommand, and replies with its result.
void ChangeDefinition(Context& ctx, const std::vector<std::string>& change) {
  const std::vector<std::string_view> args(change.begin(), change.end());
  memory::Reservation room(memory::Use::kDefinitions);
  // Only a detached call may be refused here. Any other is being applied.
  const bool adds =
      args.size() == 3 || (args.size() > 3 && !args.back().empty() && args.back() != "DEL");
  if (adds && ctx.detached != nullptr && !ReserveDefinition(ctx, args[2], &room)) return;
  if (ctx.detached != nullptr)
    return void(ctx.reply.buffer() += ctx.server->keyspace->Write(0, args));
  if (ctx.keyspace.slots().sharded())
    return ctx.reply.Error("ERR with shards, a transaction or script cannot change an index");
  Context inner = ctx;
  inner.args = args;
  CommandTable::Get().Find(args)->spec->handler(inner);
}

void FtCreate(Context& ctx) {
  const std::string_view name = ctx.args[1];
  if (ctx.db.index() != 0) return ctx.reply.Error("Cannot create index on db != 0");
  if (name.size() > kIndexNameBytesMax)
    return ctx.reply.Error("ERR the name of an index may have at most 1024 bytes");
  // Some programs try to create their indexes before every write, so spare them the log.
  if (ctx.detached != nullptr && ctx.server->search->Find(name) != nullptr) {
    AwaitDefinitions(ctx);
    return ctx.reply.Error(kIndexExists);
  }
  const auto schema = search::ParseSchema(ctx.args.subspan(2));
  if (!schema.ok()) return ctx.reply.Error(schema.status().message());
  // For a call that is not detached, see AclPermissions::CheckOptions.
  if (ctx.detached != nullptr && !RequireKeys(ctx, "ft.create", **schema, kKeyAccess)) return;
  ChangeDefinition(
      ctx, {std::string(kIndexCommand), std::string(name), search::EncodeDefinition(**schema)});
}

// Returns null after replying with an error.
IndexRef FindIndexToChange(Context& ctx, std::string_view name,
                           std::string_view unknown = kUnknownIndex) {
  if (ctx.detached == nullptr) {
    ctx.reply.Error("ERR this command is not allowed in a transaction or script");
    return nullptr;
  }
  IndexRef index = ctx.server->search->Find(name);
  if (index == nullptr) ctx.reply.Error(unknown);
  return index;
}

// Makes a drop or an alias change fail if its names come to mean other indexes than those on which
// the user's rights were checked.
void BindToIndexes(const Context& ctx, const search::Index& first, const search::Index& second,
                   std::vector<std::string>* change) {
  if (ctx.session->user().permissions.unrestricted()) return;
  change->insert(change->begin() + 2, {std::to_string(first.checksum()),
                                       std::to_string(second.checksum()), std::string()});
}

// Returns false, after replying or suspending the call, if not all documents were deleted.
bool DeleteIndexedKeys(Context& ctx, const IndexRef& index) {
  const auto fail = [&ctx](std::string_view error) {
    ctx.reply.Error(error);
    return false;
  };
  for (uint64_t cursor = 0;;) {
    if (index->state().dropped) return fail(kUnknownIndex);
    // The user may lose its rights between two steps.
    if (!RequireKeys(ctx, "ft.dropindex", *index->schema(), kKeyDelete)) return false;
    if (auto* const shards = ShardsOf(ctx)) return shards->DeleteDocuments(ctx, index);
    if (const Status admitted = search::AdmitDeletion(*ctx.server->path, *index); !admitted.ok())
      return fail(admitted.message());
    const engine::WriteResult step = engine::ExecuteInternalWrite(
        ctx.server->path->node, 0, search::MakeDeleteDocumentsCommand(*index, cursor));
    if (!step.ok()) return fail(step.status().message());
    cursor = step->count;
    if (cursor == 0) return true;
  }
}

// The definition goes last, so that an interrupted DD can be repeated.
void FtDropIndex(Context& ctx) {
  const bool deletes = ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "dd");
  // redis-py 5 sends an empty argument in place of DD.
  const bool keeps = ctx.args.size() == 2 || (ctx.args.size() == 3 && ctx.args[2].empty());
  if (!keeps && !deletes) return ctx.reply.Error(kSyntaxError);
  std::vector<std::string> drop = {std::string(kIndexCommand), std::string(ctx.args[1])};
  if (ctx.detached == nullptr) {
    return deletes ? ctx.reply.Error("ERR DD is not allowed in a transaction or script")
                   : ChangeDefinition(ctx, drop);
  }
  if (keeps && ctx.session->user().permissions.unrestricted()) return ChangeDefinition(ctx, drop);
  const IndexRef index = FindIndexToChange(ctx, ctx.args[1]);
  if (index == nullptr || !RequireKeys(ctx, "ft.dropindex", *index->schema(), kKeyAccess)) return;
  drop[1] = index->name();  // An alias may move meanwhile.
  BindToIndexes(ctx, *index, *index, &drop);
  if (keeps) return ChangeDefinition(ctx, drop);
  if (!DeleteIndexedKeys(ctx, index)) return;
  const engine::WriteResult dropped = engine::ExecuteInternalWrite(ctx.server->path->node, 0, drop);
  if (dropped.ok()) return ctx.reply.Ok();
  const std::string_view error = dropped.status().message();
  if (error == kUnknownIndex) return ctx.reply.Error(error);
  ctx.reply.Error(std::string(resp::ErrorCode(error)) +
                  " the documents are deleted, but the index may still exist; repeat the command. "
                  "Dropping the definition failed with: " +
                  std::string(error));
}

void FtAlter(Context& ctx) {
  const IndexRef index = FindIndexToChange(ctx, ctx.args[1]);
  if (index == nullptr || !RequireKeys(ctx, "ft.alter", *index->schema(), kKeyAccess)) return;
  if (EqualsIgnoreCase(ctx.args[2], "skipinitialscan"))
    return ctx.reply.Error("SKIPINITIALSCAN is not supported");
  if (!EqualsIgnoreCase(ctx.args[2], "schema") || !EqualsIgnoreCase(ctx.args[3], "add"))
    return ctx.reply.Error("Unknown action passed to ALTER SCHEMA");
  // Parsed behind the present fields, a stray option would change the last of them.
  std::vector<std::string_view> added = {"ON", index->schema()->on_json ? "JSON" : "HASH",
                                         "SCHEMA"};
  added.insert(added.end(), ctx.args.begin() + 4, ctx.args.end());
  if (const auto alone = search::ParseSchema(added); !alone.ok())
    return ctx.reply.Error(alone.status().message());
  const std::vector<std::string> stored = search::PrintSchema(*index->schema());
  std::vector<std::string_view> args(stored.begin(), stored.end());
  args.insert(args.end(), ctx.args.begin() + 4, ctx.args.end());
  const auto schema = search::ParseSchema(args);
  if (!schema.ok()) return ctx.reply.Error(schema.status().message());
  ChangeDefinition(
      ctx, {std::string(kIndexCommand), index->name(), search::EncodeDefinition(**schema), "ALTER",
            search::EncodeDefinition(*index->schema())});
}

// The user must have access to the alias's present index, and to its new one.
void RequestAliasChange(Context& ctx, std::string_view command, const char* verb) {
  const std::string_view alias = ctx.args[1];
  const bool deletes = ctx.args.size() == 2;
  if (alias.size() > kIndexNameBytesMax)
    return ctx.reply.Error("ERR an alias may have at most 1024 bytes");
  const IndexRef index =
      deletes
          ? FindIndexToChange(ctx, alias, "Alias does not exist")
          : FindIndexToChange(ctx, ctx.args[2], "Unknown index name (or name is an alias itself)");
  if (index == nullptr) return;
  const IndexRef present = ctx.server->search->Find(alias);
  for (const IndexRef& each : {index, present}) {
    if (each != nullptr && !RequireKeys(ctx, command, *each->schema(), kKeyAccess)) return;
  }
  std::vector<std::string> change = {std::string(kIndexCommand), std::string(alias),
                                     std::string(deletes ? "" : ctx.args[2]), verb};
  BindToIndexes(ctx, *index, present != nullptr ? *present : *index, &change);
  ChangeDefinition(ctx, change);
}

void FtAliasAdd(Context& ctx) { RequestAliasChange(ctx, "ft.aliasadd", "ADD"); }
void FtAliasUpdate(Context& ctx) { RequestAliasChange(ctx, "ft.aliasupdate", "UPDATE"); }
void FtAliasDel(Context& ctx) { RequestAliasChange(ctx, "ft.aliasdel", "DEL"); }

// These settings are constants.
void FtConfig(Context& ctx) {
  const std::pair<std::string_view, size_t> settings[] = {
      {"DEFAULT_DIALECT", search::Syntax().dialect},
      {"MAXSEARCHRESULTS", search::kResultsEndMax},
      {"CURSOR_MAX_IDLE", search::CursorOptions().idle_ms},
      {"TIMEOUT", search::kDefaultTimeoutMs}};
  if (!EqualsIgnoreCase(ctx.args[1], "get"))
    return ctx.reply.Error("FT.CONFIG supports only GET; pass DIALECT and TIMEOUT with each query");
  const auto chosen = [&ctx](const auto& setting) {
    return ctx.args[2] == "*" || search::Keyword(ctx.args[2]) == setting.first;
  };
  const auto count = static_cast<size_t>(std::ranges::count_if(settings, chosen));
  ctx.reply.resp3() ? ctx.reply.Map(count) : ctx.reply.Array(count);
  for (const auto& setting : settings) {
    if (!chosen(setting)) continue;
    if (!ctx.reply.resp3()) ctx.reply.Array(2);
    ctx.reply.Bulk(setting.first);
    ctx.reply.Bulk(std::to_string(setting.second));
  }
}

void FtList(Context& ctx) {
  const std::vector<std::string> names = ctx.server->search->Names();
  if (!names.empty()) AwaitDefinitions(ctx);
  ctx.reply.Set(names.size());
  for (const std::string& name : names) ctx.reply.Bulk(name);
}

// --- queries ---

int64_t LockedQueriesEndNs() { return engine::StripesHeldSinceNs() + kLockedQueryMsMax * kNsPerMs; }

// Returns false, after replying, if the queries of a transaction or script have used up their time.
bool RequireTimeLeft(Context& ctx) {
  if (ctx.detached != nullptr || SystemClock().MonotonicNs() < LockedQueriesEndNs()) return true;
  ctx.reply.Error(search::QueryTimedOut().message());
  return false;
}

// The deadline and the memory of one run of a query, from its parsing to its reply.
class QueryCall {
 public:
  explicit QueryCall(const Context& ctx)
      : detached_(ctx.detached),
        begin_ns_(detached_ != nullptr ? detached_->since_ns : SystemClock().MonotonicNs()) {}

  int64_t begin_ns() const { return begin_ns_; }
  memory::Reservation* reservation() { return &memory_; }

  search::Patience PatienceFor(int64_t timeout_ms) const {
    const int64_t end_ns = begin_ns_ + timeout_ms * kNsPerMs;
    if (detached_ != nullptr)
      return {.since_ns = begin_ns_, .deadline_ns = end_ns, .abandoned = detached_->abandoned};
    return {.deadline_ns = std::min(end_ns, LockedQueriesEndNs())};
  }
  search::ParseLimits Limits(int64_t timeout_ms = search::kDefaultTimeoutMs) {
    const auto expired = [this](int64_t ms) {
      return PatienceFor(ms).EndedAt(SystemClock().MonotonicNs());
    };
    return {.memory = &memory_, .expired = expired, .timeout_ms = timeout_ms};
  }

 private:
  const DetachedCall* const detached_;
  const int64_t begin_ns_;
  memory::Reservation memory_{memory::Use::kQueries};
};

// Runs `query` on this node. If the index is not ready, suspends the call until its timeout.
// Replies with any error.
void RunQuery(Context& ctx, QueryCall& call, const IndexRef& index, int64_t timeout_ms,
              FunctionRef<Status(const search::QueryOptions&)> query) {
  uint64_t version = 0;
  search::QueryOptions options{.patience = call.PatienceFor(timeout_ms),
                               .memory = call.reservation(),
                               .due = ctx.db.access().due,
                               .notes_access = ctx.db.access().notes_access,
                               .busy_version = &version};
  if (ctx.detached != nullptr) {
    options.bytes_max = ctx.detached->reply_bytes_max;
  } else {
    if (!RequireTimeLeft(ctx)) return;
    options.held = &ctx.db.access();
  }
  const Status status = query(options);
  if (status.ok()) return;
  if (status.code() != StatusCode::kBusy || ctx.detached == nullptr ||
      options.patience.EndedAt(SystemClock().MonotonicNs())) {
    return ctx.reply.Error(status.message());
  }
  ctx.server->search->Await(
      *index, version, options.patience,
      std::bind_front(ctx.detached->awaited.emplace().Completion(), Status()));
}

// Returns null after replying with an error.
IndexRef FindIndexToQuery(Context& ctx, std::string_view command, std::string_view name) {
  if (!RequireTimeLeft(ctx)) return nullptr;
  IndexRef index = ctx.server->search->Find(name);
  if (index == nullptr) ctx.reply.Error(Printable(name, kIndexNameBytesMax) + ": no such index");
  return index != nullptr && RequireKeys(ctx, command, *index->schema(), kKeyAccess) ? index
                                                                                     : nullptr;
}

// The cluster may have become a shard, and given slots away, while a query ran.
Status CheckHasAllSlots(const search::SlotBits& slots) {
  return slots.all() ? Status() : Status(StatusCode::kBusy, std::string(kSlotMovingError));
}

void FtSearch(Context& ctx) {
  const IndexRef index = FindIndexToQuery(ctx, "ft.search", ctx.args[1]);
  if (index == nullptr) return;
  QueryCall call(ctx);
  const Result<search::Request> request =
      search::ParseRequest(index->schema(), ctx.args.subspan(2), call.Limits());
  if (!request.ok()) return ctx.reply.Error(request.status().message());
  if (auto* const shards = ShardsOf(ctx)) return shards->Search(ctx, index, *request);
  RunQuery(ctx, call, index, request->timeout_ms,
           [&](const search::QueryOptions& options) -> Status {
             KIWI_ASSIGN_OR_RETURN(const auto answers,
                                   ctx.server->search->Search(*index, {&*request, 1}, options));
             KIWI_RETURN_IF_ERROR(CheckHasAllSlots(answers[0].slots));
             search::ReplyAnswer(*request, answers[0], ctx.reply);
             return {};
           });
}

void FtExplain(Context& ctx) {
  const IndexRef index = FindIndexToQuery(ctx, "ft.explain", ctx.args[1]);
  if (index == nullptr) return;
  QueryCall call(ctx);
  const Result<search::Request> request =
      search::ParseRequest(index->schema(), ctx.args.subspan(2), call.Limits());
  if (!request.ok()) return ctx.reply.Error(request.status().message());
  const Result<std::string> text =
      search::Explain(*index->schema(), request->query, call.Limits(request->timeout_ms));
  text.ok() ? ctx.reply.Bulk(*text) : ctx.reply.Error(text.status().message());
}

shards::ShardId OwnShard(const Context& ctx) {
  return ShardsOf(ctx) != nullptr ? ShardsOf(ctx)->shard() : shards::kNoShard;
}

uint64_t CursorScope(const search::Index& index) {
  return Checksum64(Encode(index.schema()->prefixes));
}

// Only a detached call may ask for a cursor of another node.
search::CursorPage AskCursor(const Context& ctx, const search::CursorRequest& request) {
  const bool foreign =
      ShardsOf(ctx) != nullptr && !search::Cursors::BelongsTo(request.id, OwnShard(ctx));
  if (foreign) return ShardsOf(ctx)->ReadForeignCursor(request);
  search::Cursors& cursors = ctx.server->search->cursors();
  return ctx.detached != nullptr ? cursors.Read(request) : cursors.ReadHere(request);
}

void ReplyCursorPage(Context& ctx, const search::CursorPage& page) {
  ctx.reply.Array(2);
  search::ReplyTable(page.table, ctx.reply);
  ctx.reply.Integer(static_cast<int64_t>(page.id));
  // The cursor has moved on, so a client that retried after the OOM would miss this page.
  if (ctx.reply.refused() && page.id != 0)
    AskCursor(ctx, {.id = page.id, .owner = ctx.session->user().name, .deletes = true});
}

void RunPlan(Context& ctx, std::string_view command, search::PlanKind kind) {
  QueryCall call(ctx);
  const int64_t begin_ns = call.begin_ns();
  const IndexRef index = FindIndexToQuery(ctx, command, ctx.args[1]);
  if (index == nullptr) return;
  const Result<search::Plan> plan =
      search::ParsePlan(kind, index->schema(), ctx.args.subspan(2), call.Limits());
  if (!plan.ok()) return ctx.reply.Error(plan.status().message());
  const auto reply = [&](search::Table table) {
    if (kind == search::PlanKind::kTagValues) return search::ReplyTagValues(table, ctx.reply);
    if (kind == search::PlanKind::kHybrid)
      return search::ReplyHybrid(
          table, static_cast<double>(SystemClock().MonotonicNs() - begin_ns) / kNsPerMs, ctx.reply);
    if (!plan->cursor) return search::ReplyTable(table, ctx.reply);
    const Result<search::CursorPage> page = ctx.server->search->cursors().Open(
        std::move(table), {ctx.session->id(), begin_ns}, ctx.session->user().name,
        CursorScope(*index), *plan->cursor, OwnShard(ctx));
    call.reservation()->Resize(page.ok() ? page->table.rows.size() : 0);
    page.ok() ? ReplyCursorPage(ctx, *page) : ctx.reply.Error(page.status().message());
  };
  if (auto* const shards = ShardsOf(ctx)) {
    if (std::optional<search::Table> table =
            shards->Aggregate(ctx, index, kind, *plan, call.reservation()))
      reply(*std::move(table));
    return;
  }
  RunQuery(ctx, call, index, plan->searches[0].timeout_ms,
           [&](const search::QueryOptions& options) -> Status {
             search::SlotBits slots;
             KIWI_ASSIGN_OR_RETURN(search::Table table,
                                   ctx.server->search->Aggregate(*index, *plan, options, &slots));
             KIWI_RETURN_IF_ERROR(CheckHasAllSlots(slots));
             reply(std::move(table));
             return {};
           });
}

void FtAggregate(Context& ctx) { RunPlan(ctx, "ft.aggregate", search::PlanKind::kAggregate); }
void FtHybrid(Context& ctx) { RunPlan(ctx, "ft.hybrid", search::PlanKind::kHybrid); }
void FtTagVals(Context& ctx) { RunPlan(ctx, "ft.tagvals", search::PlanKind::kTagValues); }

void FtCursor(Context& ctx) {
  if (ctx.detached == nullptr)
    return ctx.reply.Error("ERR a transaction or script cannot use a cursor");
  ArgParser parser(ctx.args, 1);
  search::CursorRequest request{.owner = ctx.session->user().name, .deletes = parser.Eat("del")};
  parser.Require(request.deletes || parser.Eat("read"), "Unknown subcommand");
  const std::string_view name = parser.Next();
  request.id = static_cast<uint64_t>(parser.IntAtLeast(0, "Bad cursor ID"));
  if (!request.deletes && parser.Eat("count", 1))
    request.count = static_cast<uint64_t>(parser.IntAtLeast(0, "Bad value for COUNT"));
  parser.Require(parser.done());
  if (!parser.Check(ctx)) return;
  // The cursors of a dropped index can still be deleted.
  if (!request.deletes) {
    const IndexRef index = FindIndexToQuery(ctx, "ft.cursor", name);
    if (index == nullptr) return;
    if (!MayReadAllKeys(ctx, "ft.cursor")) request.scope = CursorScope(*index);
  }
  const search::CursorPage page = AskCursor(ctx, request);
  if (!page.conclusive)
    return ctx.reply.Error(request.deletes ? "Cursor does not exist" : "Cursor not found");
  request.deletes ? ctx.reply.Ok() : ReplyCursorPage(ctx, page);
}

void FtInfo(Context& ctx) {
  search::Service& service = *ctx.server->search;
  const IndexRef index = service.Find(ctx.args[1]);
  if (index == nullptr) return ctx.reply.Error(kUnknownIndex);
  if (!RequireKeys(ctx, "ft.info", *index->schema(), kKeyAccess)) return;
  if (auto* const shards = ShardsOf(ctx)) return shards->Describe(ctx, index);
  QueryCall call(ctx);
  RunQuery(ctx, call, index, search::kDefaultTimeoutMs, [&](const search::QueryOptions& options) {
    const Result<search::IndexInfo> info = service.Describe(*index, options);
    if (info.ok()) search::ReplyInfo(index->name(), *index->schema(), *info, ctx.reply);
    return info.status();
  });
}

// A millisecond of work, which also moves a script that searches off a net loop.
Cost CostOfSearch(const Command&, Args, const keyspace::Db&) { return {.work = 200'000}; }

uint64_t GrowthOfDefinition(Args args, const keyspace::Db*) {
  return search::DefinitionBytes(args);
}

Cost CostOfDefinition(const Command& command, Args args, const keyspace::Db& db) {
  Cost cost = CostOfSearch(command, args, db);
  if (Follows(db, keyspace::old::kCheapGrowth)) return cost;
  cost.growth = static_cast<int64_t>(search::DefinitionBytes(args));
  cost.work += cost.growth;
  cost.target = args[1];
  return cost;
}

constexpr CommandTraits QueryTraits(IndirectDenial denial, uint32_t categories = 0) {
  return {.categories = kCatSearch | categories,
          .detached = true,
          .determinism = Determinism::kNever,
          .cost = CostOfSearch,
          .indirect_denial = denial};
}

constexpr CommandTraits SchemaTraits(IndirectDenial denial) {
  return {.growth = GrowthOfDefinition,
          .detached = true,
          .audited = {1, 1, 1},
          .cost = CostOfDefinition,
          .indirect_denial = denial};
}

constexpr CommandTraits ChangeTraits(IndirectDenial denial, uint32_t categories = 0) {
  return {.categories = kCatSearch | categories,
          .detached = true,
          .audited = {1, -1, 1},
          .cost = CostOfSearch,
          .indirect_denial = denial};
}

constexpr CommandTraits kQueryTraits = QueryTraits(DenialOfIndex<1>);
constexpr CommandTraits kAliasTraits = ChangeTraits(DenialOfAlias);

constexpr CommandSpec kSearchCommands[] = {
    Spec("ft._list", FtList, 1, kReadOnly | kAllStripes, kNoKeys,
         {"", "8.0.0", "O(N) where N is the number of indexes", "Lists the search indexes."},
         QueryTraits(nullptr, kCatAdmin)),
    Spec("ft.aggregate", FtAggregate, -3, kReadOnly | kAllStripes, kNoKeys,
         {"index query [VERBATIM] [ADDSCORES] [LOAD (* | count (field [AS name])...)] "
          "[GROUPBY count [property...] [REDUCE function count [argument...] [AS name]]...] "
          "[APPLY expression AS name] [FILTER expression] [SORTBY count (property [ASC | DESC])... "
          "[MAX count]] "
          "[LIMIT offset count] [WITHCURSOR [COUNT count] [MAXIDLE milliseconds]] "
          "[PARAMS count (name value)...] [TIMEOUT milliseconds] [DIALECT dialect]",
          "8.0.0", "O(N) where N is the number of matching documents",
          "Groups, sorts and transforms the documents that match a query."},
         kQueryTraits),
    Spec("ft.aliasadd", FtAliasAdd, 3, kWrite | kDenyOom | kAllStripes, kNoKeys,
         {"alias index", "8.0.0", "O(1)", "Gives a search index another name."}, kAliasTraits),
    Spec("ft.aliasdel", FtAliasDel, 2, kWrite | kAllStripes, kNoKeys,
         {"alias", "8.0.0", "O(1)", "Removes an alias of a search index."}, kAliasTraits),
    Spec("ft.aliasupdate", FtAliasUpdate, 3, kWrite | kDenyOom | kAllStripes, kNoKeys,
         {"alias index", "8.0.0", "O(1)",
          "Creates an alias, or moves it to another index atomically."},
         kAliasTraits),
    Spec("ft.alter", FtAlter, -6, kWrite | kDenyOom | kAllStripes, kNoKeys,
         {"index SCHEMA ADD (field [AS name] (TAG | NUMERIC | GEO | TEXT | VECTOR) [option...])...",
          "8.0.0", "O(N) where N is the number of keys, in the background",
          "Adds fields to a search index, and builds it again."},
         SchemaTraits(DenialOfIndex<1>)),
    Spec("ft.config", FtConfig, -3, kReadOnly | kAllStripes, kNoKeys,
         {"GET (option | *)", "8.0.0", "O(1)", "Returns the defaults and limits of queries."},
         QueryTraits(nullptr, kCatAdmin)),
    Spec("ft.create", FtCreate, -5, kWrite | kDenyOom | kAllStripes, kNoKeys,
         {"index [ON (HASH | JSON)] [PREFIX count prefix...] [LANGUAGE language] [SCORE score] "
          "[STOPWORDS count [word...]] SCHEMA (field [AS name] (TAG | NUMERIC | GEO | TEXT | "
          "VECTOR) [option...])...",
          "8.0.0", "O(N) where N is the number of keys, in the background",
          "Creates a search index over hashes or JSON documents."},
         SchemaTraits(DenialOfCreate)),
    Spec("ft.cursor", FtCursor, -4, kReadOnly | kAllStripes, kNoKeys,
         {"(READ | DEL) index cursor [COUNT count]", "8.0.0",
          "O(N) where N is the size of the reply",
          "Returns the next rows of an aggregation, or deletes its cursor. Any node answers."},
         QueryTraits(DenialOfCursor)),
    Spec("ft.dropindex", FtDropIndex, -2, kWrite | kAllStripes, kNoKeys,
         {"index [DD]", "8.0.0", "O(1), or with DD O(N) where N is the number of keys",
          "Removes a search index, and with DD also its documents."},
         ChangeTraits(DenialOfDrop, kCatDangerous)),
    Spec("ft.explain", FtExplain, -3, kReadOnly | kAllStripes, kNoKeys,
         {"index query [PARAMS count (name value)...] [DIALECT dialect]", "8.0.0",
          "O(N) where N is the size of the query", "Shows how a query is parsed."},
         kQueryTraits),
    Spec("ft.hybrid", FtHybrid, -7, kReadOnly | kAllStripes, kNoKeys,
         {"index SEARCH query [YIELD_SCORE_AS name] VSIM field vector [(KNN | RANGE) count "
          "option...] [FILTER query] "
          "[YIELD_SCORE_AS name] [COMBINE (RRF | LINEAR) count option...] [step...]",
          "8.4.0", "O(N) where N is the number of matching documents",
          "Fuses the rankings of a text search and a vector search. The steps are those of "
          "FT.AGGREGATE."},
         kQueryTraits),
    Spec("ft.info", FtInfo, 2, kReadOnly | kAllStripes, kNoKeys,
         {"index", "8.0.0", "O(N) where N is the number of documents",
          "Returns the definition and the state of a search index."},
         kQueryTraits),
    Spec("ft.search", FtSearch, -3, kReadOnly | kAllStripes, kNoKeys,
         {"index query [NOCONTENT] [VERBATIM] [WITHSCORES] [WITHSORTKEYS] [SCORER scorer] "
          "[RETURN count (field [AS name])...] [SORTBY field [ASC | DESC]] [LIMIT offset count] "
          "[FILTER field min max] [GEOFILTER field longitude latitude radius unit] [INKEYS count "
          "key...] "
          "[INFIELDS count field...] [SLOP slop] [INORDER] [LANGUAGE language] [HIGHLIGHT [FIELDS "
          "count field...] [TAGS open close]] "
          "[PARAMS count (name value)...] [TIMEOUT milliseconds] [DIALECT dialect]",
          "8.0.0", "O(N) where N is the number of documents that the query's parts match",
          "Returns the documents that match a query."},
         kQueryTraits),
    Spec("ft.tagvals", FtTagVals, 3, kReadOnly | kAllStripes, kNoKeys,
         {"index field", "8.0.0", "O(N) where N is the number of documents",
          "Returns the distinct values of a TAG field."},
         QueryTraits(DenialOfIndex<1>, kCatDangerous)),
    Spec(search::kDeleteDocumentsCommand, search::DeleteDocuments, -5,
         kWrite | kInternal | kAllStripes, kNoKeys,
         {"", "8.0.0", "O(1)", "Deletes some documents of a search index."},
         {.events = {'g', "del", EventRule::kRemoves}}),
};

}  // namespace

Family SearchCommands() { return {Group::kSearch, kSearchCommands}; }

}  // namespace kiwi::commands

#include "search/shards/sharded_search.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/random.h"
#include "base/status.h"
#include "commands/acl/users.h"
#include "commands/core/detached.h"
#include "commands/core/session_view.h"
#include "raft/node/node.h"
#include "search/node/replies.h"
#include "search/node/service.h"

namespace kiwi::search {
namespace {

// kDefinitionFits for the bus. Each method belongs to one carrier.
constexpr rpc::Method<uint64_t, bool> kDefinitionFitsShard{"search.shard-fits", 1s};

constexpr runtime::Duration kGatherPeriod = 10ms;
constexpr int64_t kCursorWaitMs = 6000;

}  // namespace

struct ShardedSearch::Call {
  Call(ShardRequest request, int64_t begin_ms) : gather(std::move(request), begin_ms) {}

  Gather gather;
  std::weak_ptr<const Index> index;
  std::function<bool()> abandoned;     // Valid only while the call is suspended.
  std::function<void(Status)> resume;  // Set while the call is suspended.
  runtime::Timer timer;
};

ShardedSearch::ShardedSearch(const shards::LocalShard& local, shards::ChangeForwarder* forwarder,
                             commands::ServerView* server, scheduler::PriorityChannel* channel)
    : local_(local), forwarder_(*forwarder), responder_(local, server, channel) {
  server->sharded_search = this;
  local.bus->Serve(
      kReadShardCursor,
      [server](const CursorRequest& request) {
        return server->search->cursors().ReadHere(request);
      },
      server->peers->service());
  local.bus->Serve(kDefinitionFitsShard, &DefinitionFits, server->peers->service());
}

bool ShardedSearch::FitsAllNodes(uint64_t bytes) {
  std::vector<runtime::Future<Result<bool>>> replies;
  for (const auto state = local_.store->state();
       const shards::ShardInfo& shard : state->directory.shards) {
    for (const shards::NodeInfo& node : shard.nodes)
      replies.push_back(local_.bus->Call({node.address, shard.id}, kDefinitionFitsShard, bytes));
  }
  return std::ranges::all_of(replies, [this](const runtime::Future<Result<bool>>& reply) {
    const Result<bool> fits = local_.Await(reply);
    return !fits.ok() || *fits;
  });
}

void ShardedSearch::Search(commands::Context& ctx, const IndexRef& index, const Request& request) {
  const auto replies = Collect(ctx, index,
                               {.timeout_ms = request.timeout_ms,
                                .args = {ctx.args.begin() + 2, ctx.args.end()},
                                .notes_access = ctx.db.access().notes_access});
  if (!replies) return;
  memory::Reservation reservation(memory::Use::kQueries);
  StopCheck stop(/*should_stop=*/nullptr, &reservation);
  const Result<Answer> page = MergeAnswers(request, *replies, stop);
  page.ok() ? ReplyAnswer(request, *page, ctx.reply) : ctx.reply.Error(page.status().message());
}

void ShardedSearch::Describe(commands::Context& ctx, const IndexRef& index) {
  const auto replies =
      Collect(ctx, index, {.kind = ShardRequest::Kind::kInfo, .timeout_ms = kDefaultTimeoutMs});
  if (!replies) return;
  const Result<IndexInfo> info = MergeInfos(*replies);
  info.ok() ? ReplyInfo(index->name(), *index->schema(), *info, ctx.reply)
            : ctx.reply.Error(info.status().message());
}

std::optional<Table> ShardedSearch::Aggregate(commands::Context& ctx, const IndexRef& index,
                                              PlanKind kind, const Plan& plan,
                                              memory::Reservation* memory) {
  const int64_t timeout_ms = std::min(plan.searches[0].timeout_ms, ShardRequest::kTimeoutMsMax);
  const auto replies = Collect(ctx, index,
                               {.kind = ShardRequest::Kind::kPlan,
                                .timeout_ms = timeout_ms,
                                .args = {ctx.args.begin() + 2, ctx.args.end()},
                                .notes_access = ctx.db.access().notes_access,
                                .plan = kind});
  if (!replies) return std::nullopt;
  StopCheck stop(
      [this, end_ms = local_.NowMs() + timeout_ms] {
        return local_.NowMs() >= end_ms || local_.stopping();
      },
      memory);
  Result<Table> table = MergeTables(plan, *replies, ctx.detached->reply_bytes_max, stop);
  if (table.ok()) return *std::move(table);
  ctx.reply.Error(table.status().message());
  return std::nullopt;
}

CursorPage ShardedSearch::ReadForeignCursor(const CursorRequest& request) {
  // The wait ends with the first node that has the cursor, or once the last callback is destroyed.
  struct Tally {
    ~Tally() { End(CursorPage()); }
    void End(CursorPage page) {
      if (!ended.exchange(true)) done(std::move(page));
    }
    std::function<void(Result<CursorPage>)> done;
    std::atomic<bool> ended{false};
  };
  runtime::Future<Result<CursorPage>> found;
  auto tally = std::make_shared<Tally>();
  tally->done = found.Completion();
  for (const auto state = local_.store->state();
       const shards::ShardInfo& shard : state->directory.shards) {
    if (!Cursors::BelongsTo(request.id, shard.id)) continue;
    for (const shards::NodeInfo& node : shard.nodes) {
      local_.bus->Call({node.address, shard.id}, kReadShardCursor, request,
                       [tally](Result<CursorPage> page) {
                         if (page.ok() && page->conclusive) tally->End(*std::move(page));
                       });
    }
  }
  tally.reset();
  Result<CursorPage> page = found.Wait(local_.After(kCursorWaitMs));
  return page.ok() ? *std::move(page) : CursorPage();
}

bool ShardedSearch::DeleteDocuments(commands::Context& ctx, const IndexRef& index) {
  return Collect(ctx, index, {.kind = ShardRequest::Kind::kDelete, .timeout_ms = kDefaultTimeoutMs})
      .has_value();
}

std::optional<std::vector<ShardReply>> ShardedSearch::Collect(commands::Context& ctx,
                                                              const IndexRef& index,
                                                              ShardRequest request) {
  if (ctx.detached == nullptr) {
    ctx.reply.Error("ERR with shards, a transaction or script cannot query an index");
    return std::nullopt;
  }
  request.id = EntropySeed();
  auto call = std::static_pointer_cast<Call>(ctx.detached->state);
  // A reply from the last suspension may still be arriving.
  std::optional<MutexLock> lock(std::in_place, mu_);
  const bool replaced = call != nullptr && call->index.lock() != index;
  if (replaced && request.kind == ShardRequest::Kind::kDelete) {
    ctx.reply.Error("ERR another index has replaced this one during the deletion");
    return std::nullopt;
  }
  if (call == nullptr || replaced) {
    request.index = index->name();
    request.definition = index->checksum();
    // Version 0.13 refuses a request with Heavy's number.
    const scheduler::Priority priority = ctx.detached->priority;
    request.priority =
        priority == scheduler::Priority::kHeavy ? scheduler::Priority::kLow : priority;
    call = std::make_shared<Call>(std::move(request), ctx.detached->since_ns / kNsPerMs);
    call->index = index;
    call->abandoned = ctx.detached->abandoned;
    ctx.detached->state = call;
  }
  if (const std::optional<Status>& outcome = call->gather.outcome()) {
    if (outcome->ok()) return call->gather.replies();
    ctx.reply.Error(outcome->message());
    return std::nullopt;
  }
  call->gather.request().actor = {ctx.session->user().name, ctx.session->user().digest};
  call->resume = ctx.detached->awaited.emplace().Completion();
  lock.reset();
  Advance(call);
  return std::nullopt;
}

void ShardedSearch::Advance(const CallRef& call) {
  const std::shared_ptr<const shards::ShardState> state = local_.store->state();
  std::vector<Gather::Call> sends;
  std::function<void(Status)> resume;
  uint64_t failed_id = 0;
  {
    MutexLock lock(mu_);
    if (!call->resume) return;
    Gather& gather = call->gather;
    if (local_.stopping()) gather.Fail("TRYAGAIN this node is shutting down");
    if (call->abandoned()) gather.Fail("ERR the client has closed the connection");
    sends = gather.Advance(local_.NowMs(), state->directory, [this](shards::ShardId shard) {
      return local_.router->LeaderOf(shard).value_or(shards::NodeInfo()).id;
    });
    local_.runtime()->Cancel(call->timer);
    if (gather.outcome() && !gather.outcome()->ok()) failed_id = gather.request().id;
    if (gather.outcome() || gather.TakeMismatch()) {
      resume = std::exchange(call->resume, nullptr);
    } else {
      call->timer = local_.runtime()->In(kGatherPeriod, [this, call] { Advance(call); });
    }
  }
  for (Gather::Call& send : sends) {
    // A call to a shard that hangs must not keep the other shards' replies in memory.
    auto on_reply = [this, weak = std::weak_ptr(call), shard = send.shard,
                     id = send.id](Result<std::string> reply) {
      const CallRef alive = weak.lock();
      if (alive == nullptr) return;
      {
        MutexLock lock(mu_);
        alive->gather.OnReply(shard, id, std::move(reply), local_.NowMs());
      }
      Advance(alive);
    };
    local_.router->Call(send.shard, kQueryShard.Within(send.timeout_ms * 1ms), send.request,
                        std::move(on_reply));
  }
  if (failed_id != 0) {
    for (const shards::ShardInfo& shard : state->directory.shards)
      local_.router->Call(shard.id, kCancelQuery, failed_id, [](const Result<rpc::Nothing>&) {});
  }
  if (resume) resume({});
}

}  // namespace kiwi::search

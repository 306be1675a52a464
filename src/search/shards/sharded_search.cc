#include "search/shards/sharded_search.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/status.h"
#include "commands/acl/users.h"
#include "commands/core/detached.h"
#include "commands/core/session_view.h"
#include "search/node/replies.h"

namespace kiwi::search {
namespace {

constexpr std::chrono::milliseconds kGatherTimerPeriod(10);
constexpr std::chrono::seconds kGatherTimerIdleTime(10);  // The idle thread then ends.

}  // namespace

struct ShardedSearch::Call {
  Call(ShardRequest request, int64_t begin_ms, std::shared_ptr<Gather::HeldBytes> held_bytes)
      : gather(std::move(request), begin_ms, std::move(held_bytes)) {}

  Gather gather;
  std::weak_ptr<const Index> index;
  std::function<bool()> abandoned;        // Valid only while the call is suspended.
  commands::DetachedCall::Resume resume;  // Set while the call is suspended.
};

ShardedSearch::ShardedSearch(const shards::LocalShard& local, shards::ChangeForwarder* forwarder,
                             commands::ServerView* server, scheduler::PriorityChannel* channel)
    : local_(local),
      forwarder_(*forwarder),
      responder_(local, server, channel),
      timer_("kiwi-gather", [this] { return AdvanceAll(); }) {
  server->sharded_search = this;
}

void ShardedSearch::Stop() {
  {
    MutexLock lock(mu_);
    stopped_ = true;
  }
  timer_.Stop();
  AdvanceAll();
}

void ShardedSearch::Search(commands::Context& ctx, const IndexRef& index, const Request& request) {
  const auto replies = Collect(ctx, index,
                               {.timeout_ms = request.timeout_ms,
                                .args = {ctx.args.begin() + 2, ctx.args.end()},
                                .notes_access = ctx.db.access().notes_access});
  if (!replies) return;
  const Result<Answer> page = MergeAnswers(request, *replies);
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
  auto call = std::static_pointer_cast<Call>(ctx.detached->state);
  MutexLock lock(mu_);
  const bool replaced = call != nullptr && call->index.lock() != index;
  if (replaced && request.kind == ShardRequest::Kind::kDelete) {
    ctx.reply.Error("ERR another index has replaced this one during the deletion");
    return std::nullopt;
  }
  if (call == nullptr || replaced) {
    request.index = index->name();
    request.definition = index->checksum();
    request.priority = ctx.detached->priority;
    call =
        std::make_shared<Call>(std::move(request), ctx.detached->since_ns / kNsPerMs, held_bytes_);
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
  ctx.detached->suspend = [this, call](commands::DetachedCall::Resume resume) {
    bool first = false;
    {
      MutexLock suspend_lock(mu_);
      call->resume = std::move(resume);
      first = suspended_.empty();
      suspended_.insert(call);
      used_ = true;
    }
    if (first || !timer_.running()) timer_.Wake();
    Advance(call);
  };
  return std::nullopt;
}

void ShardedSearch::Advance(const CallRef& call) {
  const std::shared_ptr<const shards::ShardState> state = local_.store->state();
  std::vector<Gather::Call> sends;
  commands::DetachedCall::Resume resume;
  {
    MutexLock lock(mu_);
    if (!call->resume) return;
    Gather& gather = call->gather;
    if (stopped_) gather.Fail("TRYAGAIN this node is shutting down");
    if (call->abandoned()) gather.Fail("ERR the client has closed the connection");
    if (!timer_.running()) gather.Fail("ERR cannot start a thread (see ulimit -u)");
    sends = gather.Advance(local_.NowMs(), state->directory, [this](shards::ShardId shard) {
      return local_.router->LeaderOf(shard).value_or(shards::NodeInfo()).id;
    });
    if (gather.outcome() || gather.TakeMismatch()) {
      resume = std::exchange(call->resume, nullptr);
      suspended_.erase(call);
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
    local_.router->CallLeader(send.shard, shards::Method::kSearch, std::move(send.request),
                              send.timeout_ms, std::move(on_reply));
  }
  if (resume) resume();
}

OnDemandThread::Pause ShardedSearch::AdvanceAll() {
  std::vector<CallRef> calls;
  {
    MutexLock lock(mu_);
    if (!std::exchange(used_, false) && suspended_.empty()) return std::nullopt;
    calls.assign(suspended_.begin(), suspended_.end());
    used_ = !calls.empty();
  }
  for (const CallRef& call : calls) Advance(call);
  return calls.empty() ? std::chrono::milliseconds(kGatherTimerIdleTime) : kGatherTimerPeriod;
}

}  // namespace kiwi::search

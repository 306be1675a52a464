// Runs searches, aggregations, FT.INFO and the deletion of FT.DROPINDEX DD on all shards
// (README.md).
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "base/memory_account.h"
#include "base/mutex.h"
#include "base/scheduler/priority_channel.h"
#include "cluster/shards/node/local_shard.h"
#include "cluster/shards/shared/distributor.h"
#include "commands/core/command.h"
#include "commands/core/server_view.h"
#include "search/language/request.h"
#include "search/node/cursors.h"
#include "search/node/index.h"
#include "search/shards/gather.h"
#include "search/shards/messages.h"
#include "search/shards/responder.h"

namespace kiwi::search {

// The class is thread-safe.
class ShardedSearch {
 public:
  using IndexRef = std::shared_ptr<const Index>;

  // Registers this object in `server`. See ShardResponder for its lifetime.
  ShardedSearch(const shards::LocalShard& local, shards::ChangeForwarder* forwarder,
                commands::ServerView* server, scheduler::PriorityChannel* channel);

  // Blocks for a few seconds at most, until all shards have the definitions that this node has.
  void AwaitDefinitions() { forwarder_.AwaitDistribution(local_.store->users_version()); }
  // Returns false if a node of any shard denies kDefinitionFits. The caller must be able to wait.
  bool FitsAllNodes(uint64_t bytes);

  // These finish the handler of a command, which must have checked the user's permissions. They
  // reply, or suspend the call (commands/core/detached.h). They refuse a call that is not detached.
  void Search(commands::Context& ctx, const IndexRef& index, const Request& request);
  void Describe(commands::Context& ctx, const IndexRef& index);
  // Works like Search, but returns the final result instead of replying with it, and adds its size
  // to `memory`.
  std::optional<Table> Aggregate(commands::Context& ctx, const IndexRef& index, PlanKind kind,
                                 const Plan& plan, memory::Reservation* memory);
  // Works like Search, but returns true without a reply once all documents are deleted. It fails
  // if another index has taken the name while the call was suspended.
  bool DeleteDocuments(commands::Context& ctx, const IndexRef& index);

  shards::ShardId shard() const { return local_.store->state()->id; }
  // Asks the nodes of the other shard on which the cursor was opened. The caller must be able to
  // wait.
  CursorPage ReadForeignCursor(const CursorRequest& request);

 private:
  struct Call;
  using CallRef = std::shared_ptr<Call>;

  // Returns the replies that cover all slots. They point into the state of the detached call.
  // Returns nullopt after it has suspended the call, or has replied with an error.
  std::optional<std::vector<ShardReply>> Collect(commands::Context& ctx, const IndexRef& index,
                                                 ShardRequest request) KIWI_EXCLUDES(mu_);
  // Sends the requests that are due, and resumes the call if its handler has something to do.
  void Advance(const CallRef& call) KIWI_EXCLUDES(mu_);

  const shards::LocalShard local_;
  shards::ChangeForwarder& forwarder_;
  ShardResponder responder_;
  Mutex mu_;  // Guards each Call.
};

}  // namespace kiwi::search

// On a shard's leader, answers the requests of ShardedSearch for the shard's own slots. A request
// runs on a worker as a linearizable read, and waits for the log or the index without a thread.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>

#include "base/memory_account.h"
#include "base/mutex.h"
#include "base/scheduler/priority_channel.h"
#include "cluster/shards/node/bus.h"
#include "cluster/shards/node/local_shard.h"
#include "commands/core/server_view.h"
#include "search/shards/messages.h"

namespace kiwi::search {

// The class is thread-safe.
class ShardResponder {
 public:
  // Create the responder before the server starts, and destroy it after the workers and the Raft
  // node have stopped. The pointers must outlive it.
  ShardResponder(const shards::LocalShard& local, const commands::ServerView* server,
                 scheduler::PriorityChannel* channel);
  ~ShardResponder();

 private:
  class Job;
  using Jobs = std::multimap<uint64_t, std::unique_ptr<Job>>;  // By ShardRequest::id.
  struct Withheld {
    std::string reply;
    memory::Reservation reservation;
  };

  void OnRequest(ShardRequest request, const rpc::Done<std::string>& reply) KIWI_EXCLUDES(mu_);
  void Remove(Jobs::iterator job) KIWI_EXCLUDES(mu_);
  void Cancel(uint64_t id) KIWI_EXCLUDES(mu_);
  void Withhold(uint64_t id, std::string reply) KIWI_EXCLUDES(mu_);
  std::optional<Withheld> TakeWithheld(uint64_t id) KIWI_EXCLUDES(mu_);

  const shards::LocalShard local_;
  const commands::ServerView& server_;
  scheduler::PriorityChannel& channel_;
  Mutex mu_;
  Jobs jobs_ KIWI_GUARDED_BY(mu_);
  std::map<uint64_t, Withheld> withheld_ KIWI_GUARDED_BY(mu_);  // By ShardRequest::id.
};

}  // namespace kiwi::search

// Keeps the ACL users, functions, settings and definitions of search indexes (the shared state)
// identical on all shards (README.md).
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/mutex.h"
#include "base/runtime/service.h"
#include "base/status.h"
#include "cluster/shards/node/local_shard.h"
#include "commands/core/server_view.h"
#include "keyspace/slot_states.h"

namespace kiwi::shards {

struct SharedChangeReply {
  std::string reply;  // Empty if the change was skipped because the client's ACL user has changed.
  uint64_t version = 0;  // The version on shard 1 after the change.

  static auto Fields(auto& r) { return std::tie(r.reply, r.version); }
};

// When a client of this node changes ACL users, functions or settings, this class forwards the
// change to shard 1 and waits until all shards have it. Thread-safe; runs on the caller's thread.
class ChangeForwarder final : public commands::SharedView {
 public:
  explicit ChangeForwarder(const LocalShard& local) : local_(local) {}

  bool active() const override { return local_.keyspace->slots().sharded(); }
  commands::SharedOutcome Change(const commands::SharedChange& change) override;
  // Waits a few seconds at most until all shards have this version of the shared state. Later calls
  // for the same version return at once, even if a shard was down.
  void AwaitDistribution(uint64_t version);

 private:
  Status AwaitFirstShard();
  // Waits until all shards have this version of the shared state. Returns the names of the shards
  // that still lack it, or an empty string.
  std::string AwaitShards(uint64_t version);
  bool AwaitOwnNode(uint64_t version);

  const LocalShard local_;
  std::atomic<uint64_t> awaited_version_{0};
};

// On the leader of shard 1, logs changes to the shared state, and sends copies of that state to all
// other shards. On the other shards' leaders, logs the copies that arrive. Thread-safe.
class Distributor {
 public:
  // Create before the node starts.
  explicit Distributor(const LocalShard& local);

  Status Start();

 private:
  struct Peer {
    // The shard's shared state version, or nullopt if the last call failed.
    std::optional<uint64_t> version;
    uint64_t confirmed = 0;  // The version returned by the last successful call.
    // When the next poll is due. An outdated shard may be sent a copy before then.
    int64_t next_call_ns = 0;
    bool calling = false;
    bool failing = false;  // True once a warning about failing calls has been logged.
  };

  void OnChange(const commands::SharedChange& change, const rpc::Done<SharedChangeReply>& reply);
  void OnCopy(const SharedCopy& copy, const rpc::Done<uint64_t>& reply);
  std::vector<ShardId> Lacking(uint64_t version) const;

  void Tick();
  bool RenewSnapshot();
  void Visit(ShardId shard);
  void OnAnswer(ShardId shard, bool sent, const Result<uint64_t>& version);

  const LocalShard local_;
  SharedCopy snapshot_;  // The state that is sent to the other shards. Only for the thread.
  mutable Mutex mu_;
  std::map<ShardId, Peer> peers_ KIWI_GUARDED_BY(mu_);
  size_t state_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  runtime::Service thread_{"kiwi-shared", local_.runtime(), runtime::Phase::kBeforeDrain};
};

}  // namespace kiwi::shards

// Removes expired keys and fields, evicts keys before memory use reaches maxmemory, and drops
// abandoned uploads. The removals go through the log, so all nodes agree.
//
// The Reclaimer works in rounds, each of which proposes a bounded number of removals. While work
// remains, the next round begins as soon as the previous one is applied.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "base/metrics/report.h"
#include "base/scheduler/unique_task.h"
#include "request/memory/maxmemory.h"
#include "request/stages/read_path.h"

namespace kiwi::engine {
class Engine;
}

namespace kiwi::upkeep {

// The class is thread-safe. No method blocks.
class Reclaimer {
 public:
  // The collaborators must outlive every call. No round begins while `paused` returns true.
  Reclaimer(engine::Engine* engine, request::ReadPath* reads, request::Evictor* evictor,
            scheduler::PriorityChannel* channel, std::function<bool()> paused);

  // Begins a round on the leader, unless one is under way. Call it ten times a second.
  void Tick();
  // Starts an eviction round. Call it when an admitted write brings the memory near maxmemory. A
  // net loop runs the round itself, after it has sent its replies. The evictions then share an
  // entry with the next writes, and no second thread contends for the stripes.
  void Wake();
  void SetActiveExpire(bool on) { expires_ = on; }
  void AddStats(metrics::Report& out) const;

 private:
  struct Round;
  using RoundRef = std::shared_ptr<Round>;

  void EvictOnWorker();
  // Takes `busy_` for an eviction round. Returns false if no round may begin now.
  bool BeginEviction();
  void Run();
  // Proposes the removal of expired keys and fields. Returns true if it hit kRoundSize, so more may
  // remain.
  bool Expire(const RoundRef& round);
  // Proposes the removal of the keys in `expired`, grouped by database into writes of bounded size.
  // Moves the key names out of `expired`.
  void ProposeKeys(std::span<keyspace::Keyspace::ExpiredKey> expired, const RoundRef& round);
  // Proposes the removal of the expired fields in `hashes`, split across as many writes as needed.
  void ProposeFields(std::span<const keyspace::Keyspace::ExpiredKey> hashes, const RoundRef& round);
  void Propose(int db, const std::vector<std::string>& args, const RoundRef& round);

  raft::Node& node_;
  keyspace::Keyspace& keyspace_;
  request::ReadPath& reads_;
  request::Evictor& evictor_;
  const std::function<bool()> paused_;
  scheduler::UniqueTask worker_task_;
  std::atomic<bool> expires_{true};
  // Of the keys that have a TTL, the percentage that have already expired (a moving average).
  std::atomic<double> stale_percent_{0};
  std::atomic<uint64_t> full_rounds_{0};
  // True while a round is queued or running. That round owns the fields below.
  std::atomic<bool> busy_{false};
  bool evicts_ = false;
  int next_stripe_ = 0;
  uint64_t none_expired_ticks_ = 0;  // When a round last covered all expired keys.
  int64_t bulk_held_ms_ = 0;         // When the proposer last delayed the pieces of an upload.
};

}  // namespace kiwi::upkeep

// Runs the rules of cluster/shards/core/migration.h on three simulated shards, from a seed.
//
// Each shard is modelled as a single log with Raft's guarantees: entries apply in order, and a
// power cut loses those that are not synced. Proposals may be delayed or lost, messages may also be
// duplicated, and a deposed leader may continue to act for a while.
//
// After each event, at most one shard may serve a slot, and that shard must have every acknowledged
// write. At the end, once the faults have stopped, each slot must be served, all migrations must
// have ended, and no shard may keep keys of slots that it does not own.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/random.h"
#include "cluster/shards/core/migration.h"

namespace kiwi::shards::sim {

enum class Fault : uint8_t {
  kLeaderCrash,
  kLeaderDeposed,  // Another node leads, and the old leader has not noticed.
  kPowerCut,
  kTimeout,  // The leader stops waiting for a reply, which may still come.
  kDelay,
  kLoss,
  kDuplicate,
  kCancel,
  kGiveUp,
  kFlush,
};
inline constexpr int kFaults = 10;
inline constexpr int kShards = 3;

class Simulation {
 public:
  explicit Simulation(uint64_t seed);

  // Requests a migration of random slots, if the source owns them.
  void Request(ShardId source, ShardId target);
  // Runs one event: a client's write, a leader's turn, or a delivery.
  void Advance();
  void Inject(Fault fault, ShardId shard);
  // Runs random requests, events and faults.
  void RunRandomly(int events);
  // Lets all migrations end, and checks the final state.
  void Settle();

  bool migrating() const;
  int activations() const { return activations_; }
  // Returns the first violated invariant, or an empty string.
  const std::string& violation() const { return violation_; }

 private:
  static constexpr int kSlots = 4;
  static constexpr int kKeys = 2 * kSlots;
  using Values = std::array<uint64_t, kKeys>;  // 0: a missing key

  // The state after some entry of a shard's log.
  struct Replica {
    ShardState state;
    Values values{};
    uint64_t last_flush = 0;
  };
  struct Chunk {
    int key = 0;
    uint64_t value = 0;
    bool acknowledged = false;
  };
  // One leader's in-memory state for one migration.
  struct Attempt {
    Migration named;
    bool deposed = false;
    ExportDriver driver;
    std::optional<ExportDriver::Action> action;  // in progress
    uint64_t actions = 0;                        // Replies to earlier actions are ignored.
    std::set<int> unsent;
    std::optional<std::set<int>> changed = std::set<int>();  // nullopt after a flush
    std::vector<Chunk> chunks;
  };
  struct Shard {
    std::vector<Replica> log;  // The first element is synced, and the last one is applied.
    uint64_t index = 1;
    std::vector<std::shared_ptr<Attempt>> attempts;

    const Replica& now() const { return log.back(); }
    void Append(Replica next);
    void Sync() { log.erase(log.begin(), log.end() - 1); }
  };
  struct Delivery {
    bool is_message = false;  // Proposals are never duplicated.
    std::function<void()> run;
    int64_t due_ms = 0;
  };
  using Done = std::function<void(const Status&)>;

  static uint16_t SlotOf(int key) { return static_cast<uint16_t>(key % kSlots); }
  static bool Serves(const ShardState& state, int key);
  Shard& At(ShardId id) { return shards_[id - 1]; }
  ShardId AnyShard() { return static_cast<ShardId>(1 + random_.Below(kShards)); }

  Status Apply(ShardId id, const Step& step, const Chunk& chunk);
  void Propose(ShardId id, const Step& step, const Done& done = {});
  void Send(const Step& step, const Chunk& chunk, const Done& done);
  void Deliver();
  void Write();
  void Flush(ShardId id);
  void Maintain(ShardId id, bool purges);

  void Lead(ShardId id);
  void Begin(const std::shared_ptr<Attempt>& attempt, const ExportDriver::Action& action);
  void Copy(const std::shared_ptr<Attempt>& attempt);
  static void End(Attempt& attempt, const Status& status);

  void Check();
  void Fail(const std::string& what);

  Random random_;
  const uint64_t purge_one_in_ = random_.OneIn(2) ? 1 : 20;
  std::array<Shard, kShards> shards_;
  std::vector<Delivery> in_flight_;
  Values acknowledged_{};
  uint64_t last_value_ = 0;
  int64_t now_ms_ = 1000;
  int activations_ = 0;
  std::string violation_;
};

}  // namespace kiwi::shards::sim

// Tracks which hash slots this keyspace serves. In an unsharded cluster, it serves all of them. The
// slot states are stored in a metadata item (metadata.h), so all nodes agree on them at each log
// index.
//
// A slot is hidden if it is kArriving or kForeign. Its keys are stored, checkpointed, digested and
// counted as memory like all others. But Db does not count, list or sample them, except in its
// per-slot functions, and their changes are not reported to the ChangeListener.
//
// Any thread may read the states. They change only while all stripes are locked exclusively, so
// they are stable for a thread that holds any stripe lock.
#pragma once

#include <array>
#include <atomic>
#include <bitset>
#include <cstdint>
#include <deque>
#include <functional>
#include <vector>

#include "base/hash.h"
#include "base/mutex.h"
#include "base/runtime/future.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"

namespace kiwi::keyspace {

enum class SlotState : uint8_t {
  kServed,
  kFrozen,    // May be about to migrate away. Commands wait; keys are visible.
  kArriving,  // May be about to migrate to this shard. Commands wait; keys are hidden.
  kForeign,   // Another shard serves the slot. Keys that are stored for it are hidden.
};

constexpr bool IsHidden(SlotState state) { return state >= SlotState::kArriving; }

// One bit for each slot of a stripe.
using SlotMask = std::bitset<kSlotsPerStripe>;

class SlotStates final : public MetadataListener {
 public:
  using Table = std::array<SlotState, kSlotCount>;

  // Loads the states from `metadata` whenever they change. `metadata` must outlive this object.
  explicit SlotStates(Metadata* metadata);

  // Returns a number that increases whenever a slot's state changes. It is 0 in an unsharded
  // cluster.
  uint64_t version() const { return version_.load(std::memory_order_acquire); }
  bool sharded() const { return version() != 0; }
  SlotState of(uint16_t slot) const { return states_[slot].load(std::memory_order_relaxed); }
  bool serves(uint16_t slot) const { return of(slot) == SlotState::kServed; }
  bool hides(uint16_t slot) const { return IsHidden(of(slot)); }
  // Returns true if a slot is frozen or arriving.
  bool handing_over() const { return handing_over_.load(std::memory_order_relaxed); }

  // The caller of hidden, unserved and moved_at must hold at least one stripe lock.
  const SlotMask& hidden(int stripe) const { return hidden_[static_cast<size_t>(stripe)]; }
  const SlotMask& unserved(int stripe) const { return unserved_[static_cast<size_t>(stripe)]; }
  // Returns the log index at which the slot last migrated to or from this shard, or 0.
  uint64_t moved_at(uint16_t slot) const { return moved_at_.empty() ? 0 : moved_at_[slot]; }

  // Replaces the states, as part of the entry at `log_index`. Only the applier calls this, with all
  // stripes held exclusively.
  void Set(const Table& table, uint64_t log_index = 0);

  // Registers a callback that runs after each state change, with all stripe locks held. The
  // callback must be quick and must not take a stripe lock. Call Subscribe before the first
  // command.
  void Subscribe(std::function<void(const Table& before)> on_change) {
    subscribers_.push_back(std::move(on_change));
  }
  // Completes once version() differs from `seen`, perhaps with all stripe locks held. Thread-safe.
  runtime::Future<Status> ChangedSince(uint64_t seen) const KIWI_EXCLUDES(mu_);

 private:
  void OnMetadataChanged(std::string_view name, const std::string* text) override;
  void OnMetadataReplaced() override;
  Table Copy() const;

  Metadata& metadata_;
  std::atomic<uint64_t> version_{0};
  std::atomic<bool> handing_over_{false};
  std::array<std::atomic<SlotState>, kSlotCount> states_{};
  std::array<SlotMask, kStripeCount> hidden_;
  std::array<SlotMask, kStripeCount> unserved_;
  std::vector<uint64_t> moved_at_;  // empty in an unsharded cluster
  std::vector<std::function<void(const Table&)>> subscribers_;
  mutable Mutex mu_;
  mutable std::deque<runtime::Future<Status>> waiting_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::keyspace

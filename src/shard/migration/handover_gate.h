#pragma once

#include <cstdint>
#include <map>

#include "base/mutex.h"
#include "base/status.h"

namespace kiwi::shard {

// Lets a backup keep this shard from giving slots away while all shards write their checkpoints.
//
// A migration must enter the gate before it freezes its slots. Holds live in one node's memory, and
// expire. Losing one is safe, because a backup checks that it has every slot.
//
// Thread-safe. All times are monotonic.
class HandoverGate {
 public:
  // Sets the time at which a hold ends. Returns kInvalidArgument if there are too many others.
  Status Hold(uint64_t id, int64_t now_ms, int64_t until_ms) KIWI_EXCLUDES(mu_);
  bool IsHeld(int64_t now_ms) KIWI_EXCLUDES(mu_);

  // Returns false during a hold. Otherwise the gate is occupied until Leave is called.
  bool Enter(int64_t now_ms) KIWI_EXCLUDES(mu_);
  void Leave() KIWI_EXCLUDES(mu_);
  bool occupied() const KIWI_EXCLUDES(mu_);

 private:
  void DropEnded(int64_t now_ms) KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::map<uint64_t, int64_t> until_ms_ KIWI_GUARDED_BY(mu_);  // by the id of the hold
  bool occupied_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace kiwi::shard

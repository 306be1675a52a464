// Reports the applier's writes to a slot migration, which repeats them on the target. Local to this
// node, and not replicated.
#pragma once

#include <atomic>
#include <cstdint>
#include <string_view>

#include "keyspace/change.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class SlotWatch {
 public:
  // The applier calls a listener for all slots, while it holds their stripes exclusively. The listener must take
  // no stripe.
  class Listener {
   public:
    virtual ~Listener() = default;
    // Called before and after a write's handler. db.access().cause names the write and collects its
    // effects. The calls for a script enclose those for its writes. `complete` is false if the
    // write may have exceeded its budget.
    virtual void BeginWrite(const Db& db) = 0;
    virtual void EndWrite(const Db& db, bool complete) = 0;
    // The key was changed, or removed because it had expired.
    virtual void OnKeyChanged(uint16_t slot, std::string_view key) = 0;
    // OnKeyChanged follows this call.
    virtual void OnFieldsExpired(std::string_view key, const ExpiredFields& fields) = 0;
    // Any key may have changed.
    virtual void OnKeysReplaced() = 0;
  };

  // Returns null if no slots migrate. The listener stays valid while the caller holds a stripe.
  Listener* listener() const { return listener_.load(std::memory_order_relaxed); }
  // The caller holds all stripes, at least shared.
  void set_listener(Listener* listener) { listener_.store(listener, std::memory_order_relaxed); }

 private:
  std::atomic<Listener*> listener_{nullptr};
};

// Returns true if a Db::Scan that has returned `cursor` has passed the key's place.
bool ScanHasPassed(const Keyspace& keyspace, uint64_t cursor, std::string_view key);

}  // namespace kiwi::keyspace

#include "shard/node/stored_data.h"

#include "base/hash.h"
#include "keyspace/settings.h"

namespace kiwi::shard {
namespace {

keyspace::StripeLock LockStripeOf(keyspace::Keyspace& keyspace, int slot) {
  keyspace::StripeSet stripe;
  stripe.AddSlot(static_cast<uint16_t>(slot));
  return {keyspace, stripe, keyspace::LockMode::kShared};
}

}  // namespace

std::vector<uint64_t> MeasureSlots(keyspace::Keyspace& keyspace) {
  std::vector<uint64_t> bytes(kSlotCount);
  for (int first = 0; first < kSlotCount; first += keyspace::kSlotsPerStripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, first);
    const keyspace::Db db(keyspace, 0, {});
    for (int slot = first; slot < first + keyspace::kSlotsPerStripe; ++slot) {
      bytes[slot] = db.BytesInSlot(static_cast<uint16_t>(slot));
    }
  }
  return bytes;
}

bool EvictsKeys(keyspace::Keyspace& keyspace) {
  using keyspace::EvictionPolicy;
  using keyspace::KeyspaceOptions;
  const auto policy = static_cast<EvictionPolicy>(keyspace.Get(&KeyspaceOptions::maxmemory_policy));
  if (policy == EvictionPolicy::kNoEviction || keyspace.Get(&KeyspaceOptions::maxmemory) == 0)
    return false;
  if (!IsVolatile(policy)) return true;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, stripe * keyspace::kSlotsPerStripe);
    if (keyspace.CountKeys(stripe, /*expiring=*/true) != 0) return true;
  }
  return false;
}

}  // namespace kiwi::shard

#include "shard/node/stored_data.h"

#include "base/hash.h"
#include "base/random.h"
#include "commands/keys/once.h"
#include "keyspace/settings.h"
#include "shard/node/service.h"

namespace kiwi::shard {
namespace {

keyspace::StripeLock LockStripeOf(keyspace::Keyspace& keyspace, int slot) {
  return {keyspace, keyspace::StripeSet::OfSlot(slot), keyspace::LockMode::kShared};
}

uint64_t CountServedKeys(keyspace::Keyspace& keyspace) {
  uint64_t keys = 0;
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, stripe * keyspace::kSlotsPerStripe);
    keys += keyspace.CountKeys(stripe, /*expiring=*/false);
  }
  return keys;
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

double EvictableShare(keyspace::Keyspace& keyspace) {
  using keyspace::EvictionPolicy;
  using keyspace::KeyspaceOptions;
  const auto policy = static_cast<EvictionPolicy>(keyspace.Get(&KeyspaceOptions::maxmemory_policy));
  if (policy == EvictionPolicy::kNoEviction || keyspace.Get(&KeyspaceOptions::maxmemory) == 0)
    return 0;
  const bool needs_expiry = IsVolatile(policy);

  // Every key has about the same chance to be drawn. The seed is fixed, so the result changes only with the data.
  constexpr uint64_t kSamples = 1024;
  constexpr int kDrawsMax = 16;
  const uint64_t stride = CountServedKeys(keyspace) / kSamples + 1;
  Random random(/*seed=*/1);
  uint64_t sampled_keys = 0;
  uint64_t sampled_bytes = 0;
  uint64_t evictable_bytes = 0;
  const auto weigh = [&](int /*db*/, const keyspace::Object& object) {
    ++sampled_keys;
    sampled_bytes += object.memory_bytes();
    if ((object.has_expiry() || !needs_expiry) && !commands::IsReceipt(object))
      evictable_bytes += object.memory_bytes();
  };
  for (int stripe = 0; stripe < keyspace::kStripeCount; ++stripe) {
    const keyspace::StripeLock lock = LockStripeOf(keyspace, stripe * keyspace::kSlotsPerStripe);
    const uint64_t wanted = sampled_keys + keyspace.CountKeys(stripe, /*expiring=*/false) / stride;
    // A draw stops at the end of a slot's table, so it may return few keys if one hash tag holds
    // most of them.
    for (int draw = 0; draw < kDrawsMax && sampled_keys < wanted; ++draw)
      keyspace.SampleKeys(stripe, wanted - sampled_keys, /*expiring=*/false, random, weigh);
  }
  if (sampled_bytes == 0) return needs_expiry ? 0 : 1;
  return static_cast<double>(evictable_bytes) / static_cast<double>(sampled_bytes);
}

}  // namespace kiwi::shard

#include "keyspace/tier/fetch.h"

#include <algorithm>

#include "base/clock.h"
#include "keyspace/impl.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/tier/stub.h"
#include "keyspace/tier/tier.h"

namespace kiwi::keyspace {
namespace {

// Returns the stub of the key if it has no copy, or else null. The caller holds the key's stripe.
const Object* FindUnloaded(Keyspace& keyspace, int db, uint16_t slot, std::string_view key) {
  if (db < 0 || db >= keyspace.databases()) return nullptr;
  const DbStripe* const keys = keyspace.impl().FindStripe(db, StripeOf(slot));
  const Object* const object = keys ? keys->table(slot).Find(keys->Hash(key), key) : nullptr;
  return object != nullptr && object->cold() && object->stub().copy == nullptr ? object : nullptr;
}

}  // namespace

bool Fetch::Add(int db, std::string_view key, Need need) {
  const uint16_t slot = KeySlot(key);
  const StripeLock lock(keyspace_, StripeSet::OfSlot(slot), LockMode::kSharedBriefly, may_block_);
  if (!lock.held()) return false;
  const Object* const object = FindUnloaded(keyspace_, db, slot, key);
  if (object == nullptr || (need == Need::kExpiring && !object->has_expiry())) return true;
  const Stub& stub = object->stub();
  wanted_.push_back({.row = stub.row, .bytes = stub.memory_bytes, .db = db, .key = key});
  bytes_ += stub.memory_bytes;
  return true;
}

void Fetch::RemoveRepeats() {
  std::ranges::sort(wanted_, {}, &Wanted::row);
  wanted_.erase(std::ranges::unique(wanted_, {}, &Wanted::row).begin(), wanted_.end());
  bytes_ = 0;
  for (const Wanted& wanted : wanted_) bytes_ += wanted.bytes;
}

void Fetch::Run(uint64_t bytes_max) {
  // Threads are started one by one, so a large fetch gives each of them several reads.
  constexpr size_t kReadsPerThread = 4;
  constexpr size_t kThreadsMin = 8;
  constexpr size_t kThreadsMax = 32;
  const UntimedWait waiting;
  RemoveRepeats();
  for (; bytes_ > bytes_max; wanted_.pop_back()) bytes_ -= wanted_.back().bytes;
  (void)keyspace_.spiller().Relieve(bytes_);
  const size_t threads =
      Tier::Get()->store().reads_are_slow()
          ? std::clamp(wanted_.size() / kReadsPerThread, kThreadsMin, kThreadsMax)
          : 1;
  (void)RunInParallel("kiwi-fetch", std::min(threads, wanted_.size()), wanted_.size(),
                      [this](size_t i) {
                        Load(wanted_[i]);
                        return Status();
                      });
}

// An error needs no handling: either the key has changed, or the blocking load meets it again.
void Fetch::Load(const Wanted& wanted) const {
  const uint64_t begin = Ticks::Now();
  Result<DetachedObject> loaded = LoadRow(wanted.row);
  Tier::Get()->fetches.Add(Ticks::ToNs(begin, Ticks::Now()));
  if (!loaded.ok()) return;
  Object* const copy = loaded->get();
  // The copy counts as just used, so that it stays until its command has run.
  copy->NoteAccess(Access(keyspace_.spiller().now_s()));
  const uint16_t slot = copy->Slot();
  const StripeLock lock(keyspace_, StripeSet::OfSlot(slot), LockMode::kSharedBriefly);
  const Object* const object = FindUnloaded(keyspace_, wanted.db, slot, wanted.key);
  Object* none = nullptr;
  if (object == nullptr || object->stub().row != wanted.row ||
      !object->stub().copy.compare_exchange_strong(none, copy)) {
    return;
  }
  keyspace_.impl()
      .FindStripe(wanted.db, StripeOf(slot))
      ->AddColdBytes(-static_cast<int64_t>(loaded->release()->memory_bytes()));
}

}  // namespace kiwi::keyspace

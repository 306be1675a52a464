#include "keyspace/tier/spiller.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/memory_usage.h"
#include "base/metrics/report.h"
#include "base/process.h"
#include "keyspace/body.h"
#include "keyspace/impl.h"
#include "keyspace/tier/stub.h"
#include "keyspace/tier/tier.h"

namespace kiwi::keyspace {
namespace {

// A smaller value would save little more than its stub takes. A larger one would make a command on
// one element read too much.
constexpr size_t kSpilledBytesMin = 128;
constexpr size_t kSpilledBytesMax = 1 << 20;

// These limits keep a step within about 100 us.
constexpr size_t kWindowCandidates = 64;
constexpr size_t kWindowObjectsMax = 1024;
constexpr size_t kStepBytesMax = 128 << 10;
constexpr uint64_t kFlushedTogetherBytes = 256 << 10;

bool MaySpill(const Object& object, const TierOptions& options) {
  if (object.cold()) return object.stub().copy.load(std::memory_order_relaxed) != nullptr;
  if (object.type() == Type::kStream || object.has_expiring_fields() ||
      object.key().size() > Object::kUsualKeyMax) {
    return false;
  }
  const Body* const body = object.body();
  const bool fits = body != nullptr ? !body->shared() && body->memory_bytes() <= kSpilledBytesMax
                                    : object.value().size() >= kSpilledBytesMin ||
                                          options.mode != SpillMode::kIdlest;
  return fits && !options.stays(object);
}

uint64_t ResidentBytesOf(Keyspace& keyspace, int stripe) {
  const StripeState& state = keyspace.impl().stripe(stripe);
  return static_cast<uint64_t>(std::max<int64_t>(state.bytes - state.cold_bytes, 0));
}

uint32_t IdleSecondsOf(const Object& object, uint32_t now_s) {
  const uint32_t idle_s = object.access().IdleSeconds(now_s);
  if (!object.cold()) return idle_s;
  return std::min(idle_s, object.stub().copy.load()->access().IdleSeconds(now_s));
}

}  // namespace

// Collects what a step has taken out of the tables, so that it is freed after the lock.
class Spiller::Victims {
 public:
  void Add(Object* object) { objects_.emplace_back(object); }
  std::string* scratch() { return &scratch_; }

 private:
  std::vector<DetachedObject> objects_;
  std::string scratch_;
};

uint64_t Spiller::used_bytes() const {
  return keyspace_.resident_bytes() + keyspace_.index_bytes() + Tier::Get()->store().memory_bytes();
}

uint64_t Spiller::unspillable_bytes() const {
  uint64_t bytes = sizeof(Keyspace::Impl) + keyspace_.scripts().memory_bytes();
  for (const Cursor& cursor : cursors_)
    bytes += cursor.unspillable_bytes.load(std::memory_order_relaxed);
  return bytes;
}

uint64_t Spiller::protected_bytes() const {
  uint64_t bytes = 0;
  for (const Cursor& cursor : cursors_)
    bytes += std::min(cursor.protected_bytes.load(), cursor.unspillable_bytes.load());
  return bytes;
}

uint64_t Spiller::floor_bytes() const {
  return unspillable_bytes() + keyspace_.index_bytes() + Tier::Get()->store().memory_bytes();
}

uint64_t Spiller::EstimateCapacity() const {
  const TierOptions& options = Tier::Get()->options();
  const uint64_t data = keyspace_.charged_bytes();
  // A few keys say nothing about the next ones.
  if (data < options.memory_bytes / 8)
    return options.spill_target_bytes() * TierOptions::kUsualDataPerByte;
  const uint64_t data_per_byte = data / (unspillable_bytes() + keyspace_.index_bytes());
  return options.spill_target_bytes() * std::clamp<uint64_t>(data_per_byte, 1, 10);
}

uint32_t Spiller::now_s() const {
  const uint32_t now_s = now_s_.load(std::memory_order_relaxed);
  return now_s != 0 ? now_s : static_cast<uint32_t>(SystemClock().WallMs() / 1000);
}

// Values may always take a little memory, or the cursors would pass millions of keys for each one.
bool Spiller::Exceeds(uint64_t target_bytes) const {
  const uint64_t used = used_bytes();
  return used > target_bytes && used > floor_bytes() + Tier::Get()->options().memory_bytes / 32;
}

Status Spiller::Relieve(uint64_t added_bytes, StripeSet held) {
  Tier* const tier = Tier::Get();
  if (tier == nullptr) return CheckFitsWithoutTier();
  const uint64_t limit = tier->options().memory_bytes;
  const uint64_t target = limit - std::min(added_bytes, limit / 2);
  if (Exceeds(target)) tier->options().await_disk([&] { SpillTo(target, held); });
  if (!tier->store().failed() || used_bytes() <= limit + limit / 4) return {};
  const Status failure = tier->store().failure();
  if (failure.ok()) return {};
  // A caller that loads a checkpoint must not take the failure for damage to that.
  return {failure.code() == StatusCode::kNoSpace ? StatusCode::kNoSpace : StatusCode::kIo,
          "the data exceed storage.tier-memory, and the cold store cannot be written: " +
              std::string(failure.message())};
}

// A node without a tier stops growing well below this share, so its own data always pass.
Status Spiller::CheckFitsWithoutTier() {
  constexpr uint64_t kFatalPercent = 97;
  static const uint64_t limit = memory::LimitBytes();
  const uint64_t bytes = keyspace_.memory_bytes();
  if (bytes < limit / 2 || bytes / (limit / 512) == checked_bytes_ / (limit / 512)) return {};
  const auto fits = [] { return memory::PrivateBytes() < limit / 100 * kFatalPercent; };
  if (!fits()) {
    ReleaseFreeMemory();
    if (!fits()) {
      return {StatusCode::kConfig,
              "the data do not fit into the memory limit of " + metrics::HumanBytes(limit) +
                  "; set tier-memory, so that idle values move to disk, or raise the limit"};
    }
  }
  checked_bytes_ = bytes;
  return {};
}

void Spiller::SpillTo(uint64_t target_bytes, StripeSet held) {
  constexpr uint64_t kSpillNsMax = 100'000'000;
  const UntimedWait waiting;
  ColdStore& store = Tier::Get()->store();
  const uint64_t begin = Ticks::Now();
  // While the store cannot write, a step can only drop copies, so there is little to search for.
  for (int futile = 0; futile < kStripeCount && Exceeds(target_bytes);) {
    futile = Step(NextStripe(), held) && !store.failed() ? 0 : futile + 1;
    if (store.buffered_bytes() >= kFlushedTogetherBytes && !store.failed()) (void)store.Flush();
    if (Ticks::ToNs(begin, Ticks::Now()) > kSpillNsMax) return;
  }
}

void Spiller::Survey() {
  // Deletions must show at once, whereas a lap may take minutes.
  for (int stripe = 0; stripe < kStripeCount; ++stripe) {
    std::atomic<uint64_t>& bytes = cursors_[static_cast<size_t>(stripe)].unspillable_bytes;
    const uint64_t resident = ResidentBytesOf(keyspace_, stripe);
    if (resident < bytes) bytes = resident;
  }
  const auto stripe = static_cast<int>(surveys_++ % kStripeCount);
  const StripeLock lock(keyspace_, StripeSet::Of(stripe), LockMode::kExclusive, MayBlock::kNo);
  if (lock.held()) NextWindow(stripe);
}

// The cutoff starts high and decays, so that sparse stripes wait for the verdict of a full window.
int Spiller::NextStripe() {
  const uint64_t step = steps_++;
  const auto stripe = static_cast<int>(step % kStripeCount);
  if (stripe == 0) cutoff_s_ = step == 0 ? UINT32_MAX : cutoff_s_ / 2;
  return stripe;
}

void Spiller::SpillAll() {
  for (int stripe = 0; stripe < kStripeCount; ++stripe) {
    Cursor& cursor = cursors_[static_cast<size_t>(stripe)];
    if (ResidentBytesOf(keyspace_, stripe) == cursor.swept_bytes) continue;
    Victims victims;
    const StripeLock lock(keyspace_, StripeSet::Of(stripe), LockMode::kExclusive, MayBlock::kNo);
    if (!lock.held()) continue;
    cursor.db = cursor.slot = 0;
    cursor.hash = cursor.lap_unspillable_bytes = cursor.lap_protected_bytes = 0;
    do {
      for (const Candidate& candidate : NextWindow(stripe)) Spill(candidate, &victims);
    } while (cursor.db != 0 || cursor.slot != 0 || cursor.hash != 0);
    cursor.swept_bytes = ResidentBytesOf(keyspace_, stripe);
  }
}

bool Spiller::Step(int stripe, StripeSet held) {
  Victims victims;
  const StripeSet needed = StripeSet::Of(stripe);
  const StripeLock lock(keyspace_, (held.bits() & needed.bits()) != 0 ? StripeSet() : needed,
                        LockMode::kExclusive, MayBlock::kNo);
  if (!lock.held()) return false;
  std::vector<Candidate> window = NextWindow(stripe);
  KeepIdlest(&window);
  size_t bytes = 0;
  for (size_t i = 0; i < window.size() && bytes < kStepBytesMax; ++i)
    bytes += Spill(window[i], &victims);
  return true;
}

std::vector<Spiller::Candidate> Spiller::NextWindow(int stripe) {
  Cursor& cursor = cursors_[static_cast<size_t>(stripe)];
  std::vector<Candidate> window;
  size_t objects = 0;
  for (; cursor.db < keyspace_.databases(); ++cursor.db, cursor.slot = 0) {
    DbStripe* const keys = keyspace_.impl().FindStripe(cursor.db, stripe);
    for (; keys != nullptr && cursor.slot < kSlotsPerStripe; ++cursor.slot, cursor.hash = 0) {
      const auto slot = static_cast<uint16_t>(stripe * kSlotsPerStripe + cursor.slot);
      bool full = false;
      keys->table(slot).ForEachLeaf(cursor.hash, [&](uint64_t first_hash, Leaf& leaf) {
        cursor.hash = first_hash;
        full = window.size() >= kWindowCandidates || objects >= kWindowObjectsMax;
        if (!full) AddCandidates(*keys, slot, leaf, cursor, &window);
        objects += leaf.count() + 1;
        return !full;
      });
      if (full) return window;
      if (keys->bytes(slot) != 0)
        CountUnspillable(cursor, sizeof(SlotTable) + keys->table(slot).directory_bytes());
    }
    if (keys != nullptr) CountUnspillable(cursor, sizeof(DbStripe));
  }
  cursor.unspillable_bytes =
      std::min(std::exchange(cursor.lap_unspillable_bytes, 0), ResidentBytesOf(keyspace_, stripe));
  cursor.protected_bytes = std::exchange(cursor.lap_protected_bytes, 0);
  cursor.db = 0;
  cursor.hash = 0;
  return window;
}

void Spiller::CountUnspillable(Cursor& cursor, uint64_t bytes) const {
  cursor.lap_unspillable_bytes += bytes;
  const DatabaseSet evictable{keyspace_.Get(&KeyspaceOptions::maxmemory_evict_databases)};
  if (!evictable.Contains(cursor.db)) cursor.lap_protected_bytes += bytes;
}

void Spiller::AddCandidates(DbStripe& keys, uint16_t slot, Leaf& leaf, Cursor& cursor,
                            std::vector<Candidate>* window) const {
  Tier& tier = *Tier::Get();
  const uint32_t now = now_s();
  for (size_t i = 0; i < leaf.count(); ++i) leaf.at(i)->Prefetch();
  uint64_t unspillable_bytes = leaf.memory_bytes();
  for (size_t i = 0; i < leaf.count(); ++i) {
    const Object& object = *leaf.at(i);
    const bool may_spill = MaySpill(object, tier.options());
    unspillable_bytes += object.cold() ? object.node_bytes()
                         : may_spill   ? 0
                                       : object.memory_bytes();
    // While the store cannot write, only copies can leave.
    if (!may_spill || (!object.cold() && tier.store().failed())) continue;
    window->push_back({&keys, &leaf, i, slot, IdleSecondsOf(object, now)});
  }
  CountUnspillable(cursor, unspillable_bytes);
}

// A hash tag may leave a stripe with only a few values, all of them hot. So a window that is not
// full spares the values that are much less idle than the victims of full ones.
void Spiller::KeepIdlest(std::vector<Candidate>* window) {
  const bool full = window->size() >= kWindowCandidates;
  std::ranges::sort(*window, std::greater(), &Candidate::idle_s);
  window->resize((window->size() + 3) / 4);
  if (full) {
    cutoff_s_ = window->back().idle_s;
  } else {
    std::erase_if(*window, [cutoff_s = cutoff_s_.load()](const Candidate& candidate) {
      return candidate.idle_s < cutoff_s / 2;
    });
  }
}

size_t Spiller::Spill(const Candidate& candidate, Victims* victims) {
  Object* const object = candidate.leaf->at(candidate.index);
  if (object->cold()) {
    Object* const copy = object->stub().copy.exchange(nullptr);
    candidate.keys->AddColdBytes(static_cast<int64_t>(copy->memory_bytes()));
    victims->Add(copy);
    return 0;
  }
  // The key does not change, so the stub inherits the mark of a running checkpoint.
  Object* const stub = MakeStub(*object, keyspace_.hash_seed(), victims->scratch());
  candidate.keys->ReplaceAt(*candidate.leaf, candidate.slot, candidate.index, stub);
  victims->Add(object);
  Tier::Get()->spills.fetch_add(1, std::memory_order_relaxed);
  return object->memory_bytes();
}

}  // namespace kiwi::keyspace

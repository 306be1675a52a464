#include "keyspace/keyspace.h"

#include <sched.h>

#include <algorithm>
#include <bit>
#include <string>
#include <utility>

#include "base/check.h"
#include "base/clock.h"
#include "base/coding.h"
#include "base/thresholds.h"
#include "keyspace/body.h"
#include "keyspace/defrag_cursor.h"
#include "keyspace/impl.h"
#include "keyspace/tier/spiller.h"
#include "keyspace/types/field_expiries.h"
#include "keyspace/types/type.h"

namespace kiwi::keyspace {
namespace {

// A body with more allocations than this is freed in the background, by the LazyFree.
constexpr size_t kFreeInlineMax = 64;

// Yields the CPU at most once every 300 us. Call this only while holding no stripe lock. If a busy
// thread never yielded, the kernel would preempt it every few milliseconds, possibly while it holds
// a stripe lock, and writes would stall until the thread runs again.
void YieldPeriodically() {
  constexpr uint64_t kTurnNs = 300'000;
  static thread_local uint64_t since = 0;
  if (Ticks::ToNs(since, Ticks::Now()) < kTurnNs) return;
  sched_yield();
  since = Ticks::Now();
}

}  // namespace

StripeLock::StripeLock(Keyspace& keyspace, StripeSet stripes, LockMode mode, MayBlock may_block)
    : keyspace_(keyspace), bits_(stripes.bits()), mode_(mode), held_(Acquire(may_block)) {}

StripeLock::~StripeLock() {
  if (held_) Release(bits_);
}

bool StripeLock::Acquire(MayBlock may_block) {
  Keyspace::Impl& impl = keyspace_.impl();
  const bool awaits_script =
      mode_ != LockMode::kExclusive && impl.script_revealed.load() && bits_ != 0;
  if (!awaits_script && TryEach(mode_ != LockMode::kShared || may_block == MayBlock::kNo))
      [[likely]]
    return true;
  if (may_block == MayBlock::kNo) return false;
  const UntimedWait waiting;
  if (!awaits_script && std::has_single_bit(bits_)) {
    AwaitEach();
  } else {
    const ReaderLock no_script(impl.order_mu);
    AwaitEach();
  }
  return true;
}

// Takes all stripes or none. Unless it `overtakes`, it leaves a stripe to a writer that waits.
bool StripeLock::TryEach(bool overtakes) KIWI_NO_THREAD_SAFETY_ANALYSIS {
  for (uint64_t bits = bits_; bits != 0; bits &= bits - 1) {
    SharedMutex& mu = keyspace_.stripe_mutex(std::countr_zero(bits));
    if (mode_ == LockMode::kExclusive ? mu.TryLock()
                                      : (overtakes || !mu.writer_waits()) && mu.TryLockShared())
      continue;
    Release(bits_ ^ bits);
    return false;
  }
  return true;
}

void StripeLock::AwaitEach() KIWI_NO_THREAD_SAFETY_ANALYSIS {
  for (uint64_t bits = bits_; bits != 0; bits &= bits - 1) {
    SharedMutex& mu = keyspace_.stripe_mutex(std::countr_zero(bits));
    if (mode_ == LockMode::kExclusive) {
      mu.Lock();
    } else if (mode_ == LockMode::kShared || !mu.TryLockShared()) {
      mu.LockShared();
    }
  }
}

void StripeLock::Release(uint64_t held) KIWI_NO_THREAD_SAFETY_ANALYSIS {
  for (uint64_t bits = held; bits != 0; bits &= bits - 1) {
    SharedMutex& mu = keyspace_.stripe_mutex(std::countr_zero(bits));
    mode_ == LockMode::kExclusive ? mu.Unlock() : mu.UnlockShared();
  }
}

Keyspace::Impl::Impl(const KeyspaceOptions& keyspace_options) : options(keyspace_options) {
  KIWI_CHECK(options.databases > 0, "no databases");
  MakeDatabases(static_cast<size_t>(options.databases));
  slots.Subscribe([this](const SlotStates::Table& before) {
    watches.TouchIf([&](int, std::string_view key) {
      const uint16_t slot = KeySlot(key);
      return IsHidden(before[slot]) != slots.hides(slot);
    });
  });
}

Keyspace::Impl::~Impl() = default;

void Keyspace::Impl::MakeDatabases(size_t count) {
  MutexLock lock(layout_mu);
  while (databases.size() < count) {
    databases.push_back(std::make_shared<Database>(next_database_id++));
  }
  swapped_at.resize(databases.size());
  database_count.store(static_cast<int>(databases.size()), std::memory_order_relaxed);
}

void Keyspace::Impl::StoreSettings(const KeyspaceOptions& from) {
  for (const Setting& setting : kSettings) {
    const std::span<int64_t> numbers = setting.In(options);
    for (size_t i = 0; i < numbers.size(); ++i)
      std::atomic_ref(numbers[i]).store(setting.In(from)[i], std::memory_order_relaxed);
  }
  limited_databases.store(from.limited_databases(), std::memory_order_relaxed);
  std::atomic_ref(options.settled).store(from.settled, std::memory_order_relaxed);
}

DbStripe::Shared Keyspace::Impl::SharedWith(int stripe_index) {
  return {.checkpoint = &checkpoint,
          .hash_seed = options.hash_seed,
          .bytes = &stripe(stripe_index).bytes,
          .cold_bytes = &stripe(stripe_index).cold_bytes};
}

DbStripe& Keyspace::Impl::MakeStripe(Database& database, int stripe_index) {
  auto& place = database.stripes[static_cast<size_t>(stripe_index)];
  if (place == nullptr) {
    MutexLock lock(layout_mu);
    place = std::make_unique<DbStripe>(SharedWith(stripe_index), database.id);
  }
  return *place;
}

void Keyspace::Impl::FreeObject(Object* object) {
  if (Body* body = object->own_body(); body != nullptr) FreeBody(body);
  Object::Free(object);
}

void Keyspace::Impl::FreeBody(Body* body) {
  if (!body->Unref()) return;  // A cursor or checkpoint still uses the body, and will free it.
  // With its header, a value of the threshold's size takes the next size class.
  constexpr size_t kBytesMax = AllocationSize(kFreeInlineMaxBytes + 1);
  if (body->allocation_count() <= kFreeInlineMax && body->memory_bytes() <= kBytesMax) {
    delete body;
  } else {
    lazy_free.Discard(std::shared_ptr<Body>(body));
  }
}

Keyspace::Keyspace(const KeyspaceOptions& options) : impl_(std::make_unique<Impl>(options)) {
  impl_->spiller = std::make_unique<Spiller>(this);
  impl_->inline_defrag = std::make_unique<InlineDefrag>(this);
}
Keyspace::~Keyspace() = default;

const KeyspaceOptions& Keyspace::options() const { return impl_->options; }
int64_t Keyspace::Get(int64_t KeyspaceOptions::* setting) const {
  return std::atomic_ref(impl_->options.*setting).load(std::memory_order_relaxed);
}

std::vector<int64_t> Keyspace::GetNumbers(const Setting& setting) const {
  const std::span<int64_t> stored = setting.In(impl_->options);
  std::vector<int64_t> numbers(stored.size());
  for (size_t i = 0; i < stored.size(); ++i)
    numbers[i] = std::atomic_ref(stored[i]).load(std::memory_order_relaxed);
  return numbers;
}

uint64_t Keyspace::limited_databases() const {
  return impl_->limited_databases.load(std::memory_order_relaxed);
}

uint64_t Keyspace::LimitOfDatabase(int db) const {
  int64_t& limit = impl_->options.maxmemory_per_database[static_cast<size_t>(db)];
  return static_cast<uint64_t>(std::atomic_ref(limit).load(std::memory_order_relaxed));
}

SharedMutex& Keyspace::stripe_mutex(int stripe) { return impl_->stripe(stripe).mu; }

void Keyspace::SetBetweenHolds(std::function<void()> run) { impl_->between_holds = std::move(run); }

void Keyspace::BetweenHolds() {
  if (impl_->between_holds) impl_->between_holds();
  YieldPeriodically();
}

bool Keyspace::settled() const {
  return std::atomic_ref(impl_->options.settled).load(std::memory_order_relaxed);
}

uint64_t Keyspace::hash_seed() const {
  return std::atomic_ref(impl_->options.hash_seed).load(std::memory_order_relaxed);
}

Status Keyspace::ChangeSettings(const KeyspaceOptions& wanted) {
  for (const Setting& setting : kSettings) {
    const auto [least, most] = std::ranges::minmax(setting.In(wanted));
    if (least < setting.min || most > setting.max) {
      return {StatusCode::kInvalidArgument, std::string(setting.name) + " must be between " +
                                                std::to_string(setting.min) + " and " +
                                                std::to_string(setting.max)};
    }
  }
  for (size_t i = impl_->databases.size(); i-- > static_cast<size_t>(wanted.databases);) {
    uint64_t keys = 0;  // Hidden keys count, too.
    for (const auto& stripe : impl_->databases[i]->stripes) {
      if (stripe != nullptr) keys += stripe->count();
    }
    if (keys != 0) {
      return {StatusCode::kInvalidArgument,
              "database " + std::to_string(i) + " holds " + std::to_string(keys) +
                  " keys, so databases stays at " + std::to_string(databases())};
    }
  }
  // If `databases` is lowered, keep the surplus databases, which are empty, because clients may
  // still have them selected.
  impl_->MakeDatabases(static_cast<size_t>(wanted.databases));
  impl_->StoreSettings(wanted);
  return {};
}

SlotStates& Keyspace::slots() { return impl_->slots; }
const SlotStates& Keyspace::slots() const { return impl_->slots; }
SlotWatch& Keyspace::slot_watch() { return impl_->slot_watch; }
DocumentListener* Keyspace::document_listener() const {
  return impl_->documents.load(std::memory_order_relaxed);
}
void Keyspace::set_document_listener(DocumentListener* listener) { impl_->documents = listener; }
Metadata& Keyspace::metadata() { return impl_->metadata; }
const Metadata& Keyspace::metadata() const { return impl_->metadata; }
Uploads& Keyspace::uploads() { return impl_->uploads; }
WriteChecksum& Keyspace::checksum() { return impl_->checksum; }

void Keyspace::SetChangeListener(ChangeListener* listener) { impl_->listener = listener; }
void Keyspace::FollowCommands(bool on) { impl_->commands_followed.store(on); }
void Keyspace::TellRecordApplied() {
  if (impl_->listener != nullptr) impl_->listener->OnRecordApplied();
}
uint64_t Keyspace::TellPublished(bool sharded, std::string_view channel, std::string_view message,
                                 bool counts) {
  return impl_->listener == nullptr
             ? 0
             : impl_->listener->OnPublished(sharded, channel, message, counts);
}
void Keyspace::TellEntryApplied() {
  if (impl_->listener != nullptr) impl_->listener->OnEntryApplied();
}

ScriptStore& Keyspace::scripts() { return impl_->scripts; }

void Keyspace::TakeContents(Keyspace& loaded) {
  Impl& from = loaded.impl();
  impl_->scripts.TakeState(from.scripts.Capture());
  from.MakeDatabases(impl_->databases.size());
  impl_->MakeDatabases(from.databases.size());
  impl_->StoreHashSeed(from.options.hash_seed);
  impl_->StoreSettings(from.options);
  impl_->next_database_id = std::max(impl_->next_database_id, from.next_database_id);
  for (size_t i = 0; i < from.databases.size(); ++i) {
    for (int stripe = 0; stripe < kStripeCount; ++stripe) {
      if (const auto& moved = from.databases[i]->stripes[static_cast<size_t>(stripe)]; moved) {
        moved->MoveTo(impl_->SharedWith(stripe));
      }
    }
    {
      MutexLock lock(impl_->layout_mu);
      impl_->databases[i].swap(from.databases[i]);
    }
    impl_->lazy_free.Discard(std::move(from.databases[i]));
    impl_->swapped_at[i] = from.swapped_at[i];
  }
  for (size_t stripe = 0; stripe < impl_->stripes.size(); ++stripe) {
    impl_->stripes[stripe].bytes.store(from.stripes[stripe].bytes.load());
    impl_->stripes[stripe].cold_bytes.store(from.stripes[stripe].cold_bytes.load());
  }
  impl_->recent_changes = std::move(from.recent_changes);
  impl_->cells = std::move(from.cells);
  impl_->watches.TouchIf([](int, std::string_view) { return true; });
  if (auto* const watch = impl_->slot_watch.listener()) watch->OnKeysReplaced();
  impl_->metadata.TakeFrom(from.metadata);
  impl_->uploads.TakeFrom(from.uploads);
  if (impl_->listener != nullptr) impl_->listener->OnContentsReplaced();
  for (int db = 0; db < databases(); ++db) impl_->RaiseDatabaseChange(db);
}

CommandCall::CommandCall(Keyspace& keyspace, int db, const AccessContext& access, Cause* cause)
    : cause_(*cause), db_(keyspace, db, [&] {
        AccessContext own = access;
        own.cause = cause;
        return own;
      }()) {
  const Keyspace::Impl& impl = keyspace.impl();
  const bool applied = access.log_index != 0;
  if (!applied || !impl.commands_followed.load(std::memory_order_relaxed)) [[likely]]
    return;
  cause_.effects = &effects_;
  cause_.at_end = impl.listener;
  if (impl.listener != nullptr) cause_.effect_bytes_max = impl.listener->EffectBytesMax();
}

CommandCall::~CommandCall() {
  if (cause_.at_end != nullptr) [[unlikely]]
    cause_.at_end->OnCommandDone(db_);
  if (db_.access().log_index == 0) return;
  if (EventListener* const events = db_.keyspace().impl().events) [[unlikely]]
    events->OnCommandDone(cause_);
}

const EventRules& Keyspace::event_rules() const { return impl_->event_rules; }
void Keyspace::set_event_listener(EventListener* listener) { impl_->events = listener; }

uint64_t Keyspace::import_id() const { return impl_->import_mode.id(); }

void Keyspace::CollectExpired(int stripe, int64_t now_ms, size_t limit,
                              std::vector<ExpiredKey>* out) const {
  if (import_id() != 0) return;
  struct Due {
    int64_t at_ms;
    int db;
    const Object* object;
  };
  std::vector<Due> due;
  std::vector<const Object*> found;
  for (int db = 0; db < databases() && due.size() < limit; ++db) {
    const DbStripe* db_stripe = impl_->FindStripe(db, stripe);
    if (db_stripe == nullptr || db_stripe->expiring() + db_stripe->expiring_hashes() == 0) continue;
    found.clear();
    db_stripe->CollectDue(now_ms, limit - due.size(), impl_->slots.unserved(stripe), &found);
    for (const Object* object : found) due.push_back({object->due_at_ms(), db, object});
  }
  std::sort(due.begin(), due.end(), [](const Due& a, const Due& b) { return a.at_ms < b.at_ms; });
  const auto is_live = [&](const Due& d) { return !d.object->ExpiredAt(now_ms); };
  const auto hashes = static_cast<size_t>(std::ranges::count_if(due, is_live));
  for (const Due& d : due) {
    out->push_back({.db = d.db, .key = std::string(d.object->key())});
    if (!is_live(d)) continue;
    const size_t share = std::max<size_t>(kCollectedFieldsMax / hashes, 1);
    out->back().fields = d.object->field_expiries()->CountExpired(now_ms, share);
  }
}

namespace {

// Counts the keys that may be evicted. Keys in slots that this shard does not serve belong to a
// migration, and are left out.
uint64_t EvictableKeys(Keyspace::Impl& impl, int db, int stripe, bool expiring, DatabaseSet among) {
  const DbStripe* const keys = among.Contains(db) ? impl.FindStripe(db, stripe) : nullptr;
  return keys == nullptr ? 0 : keys->Count(expiring, impl.slots.unserved(stripe));
}

}  // namespace

uint64_t Keyspace::CountKeys(int stripe, bool expiring, DatabaseSet among) const {
  uint64_t total = 0;
  const int count = databases();
  for (int db = 0; db < count; ++db) total += EvictableKeys(*impl_, db, stripe, expiring, among);
  return total;
}

void Keyspace::SampleKeys(int stripe, size_t count, bool expiring, Random& random,
                          FunctionRef<void(int db, const Object&)> visit, DatabaseSet among) const {
  const auto keys = [&](int db) { return EvictableKeys(*impl_, db, stripe, expiring, among); };
  const uint64_t total = CountKeys(stripe, expiring, among);
  if (total == 0) return;
  int db = 0;
  for (uint64_t rank = random.Below(total); rank >= keys(db); ++db) rank -= keys(db);
  impl_->FindStripe(db, stripe)
      ->Sample(count, expiring, impl_->slots.unserved(stripe), random,
               [&](const Object& object) { visit(db, object); });
}

uint64_t Keyspace::memory_bytes() const {
  auto bytes = static_cast<int64_t>(sizeof(Impl) + impl_->scripts.memory_bytes());
  for (const StripeState& stripe : impl_->stripes)
    bytes += stripe.bytes.load(std::memory_order_relaxed);
  return static_cast<uint64_t>(std::max<int64_t>(bytes, 0));
}

uint64_t Keyspace::resident_bytes() const {
  auto bytes = static_cast<int64_t>(memory_bytes());
  for (const StripeState& stripe : impl_->stripes)
    bytes -= stripe.cold_bytes.load(std::memory_order_relaxed);
  return static_cast<uint64_t>(std::max<int64_t>(bytes, 0));
}

Spiller& Keyspace::spiller() { return *impl_->spiller; }

uint64_t Keyspace::charged_bytes() const { return memory_bytes() + impl_->index_bytes; }
uint64_t Keyspace::index_bytes() const { return impl_->index_bytes; }
void Keyspace::set_index_bytes(uint64_t bytes) { impl_->index_bytes = bytes; }

// A stripe without keys is left out, because deleting keys cannot free the rest of its memory.
Keyspace::DatabaseSize Keyspace::SizeOfDatabase(int db) const {
  DatabaseSize size = {.bytes = db == 0 ? index_bytes() : 0};
  MutexLock lock(impl_->layout_mu);
  if (std::cmp_greater_equal(db, impl_->databases.size())) return size;
  for (const auto& keys : impl_->database(db).stripes) {
    if (keys == nullptr || keys->count() == 0) continue;
    size.bytes += static_cast<uint64_t>(keys->bytes());
    size.expiring_keys += keys->expiring();
  }
  return size;
}

FirstReads& Keyspace::first_reads() { return impl_->first_reads; }

size_t Keyspace::pending_frees() const { return impl_->lazy_free.pending(); }
uint64_t Keyspace::changes() const {
  uint64_t changes = 0;
  for (const StripeState& stripe : impl_->stripes) {
    changes += stripe.changes.load(std::memory_order_relaxed);
  }
  return changes;
}

uint64_t Keyspace::expired_keys() const { return impl_->expired_keys.load(); }
uint64_t Keyspace::expired_fields() const { return impl_->expired_fields.load(); }
void Keyspace::CountExpiredFields(uint64_t count) { impl_->expired_fields.fetch_add(count); }

uint64_t Keyspace::background_frees() const { return impl_->lazy_free.freed(); }

// --- digests ---

namespace {

// Digests a value. If `with_times` is true, the digest covers the expiry time of each hash field.
// Otherwise it covers only whether the field has one, because the times refer to this cluster's
// replicated clock and differ between clusters.
Digest DigestOfValue(const Object& object, bool with_times) {
  Digest digest;
  RowOf(object.type()).digest(object, digest);
  if (!object.has_expiring_fields()) return digest;
  std::string bytes;
  WalkElements(object).for_each([&](const Element& field) {
    if (field.expire_at_ms == kNoExpiry) return;
    bytes = "!expires";
    PutFixed<int64_t>(&bytes, with_times ? field.expire_at_ms : 0);
    digest.Add(bytes.append(field.text));
  });
  return digest;
}

}  // namespace

std::array<uint8_t, 20> Keyspace::ValueDigest(const Object& object) {
  class Digest digest = DigestOfValue(object, /*with_times=*/false);
  if (object.has_expiry()) digest.Add("!expires");
  return digest.Bytes();
}

std::array<uint8_t, 20> Keyspace::Digest(int64_t now_ms) const {
  class Digest all;
  std::string bytes;
  for (int db = 0; db < databases(); ++db) {
    const auto add = [&](const Object& object) {
      if (object.ExpiredAt(now_ms)) return true;
      bytes.clear();
      PutVarint(&bytes, static_cast<uint64_t>(db));
      PutVarint(&bytes, ZigZag(object.expire_at_ms()));
      PutLengthPrefixed(&bytes, object.key());
      bytes.append(DigestOfValue(object, /*with_times=*/true).Raw());
      all.Add(bytes);
      return true;
    };
    // Include the keys of hidden slots, because the nodes of a shard must agree on them too.
    for (const auto& stripe : impl_->database(db).stripes) {
      if (stripe != nullptr) stripe->ForEachInOrder(/*without=*/{}, add);
    }
  }
  return all.Bytes();
}

}  // namespace kiwi::keyspace

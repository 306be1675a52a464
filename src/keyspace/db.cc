#include <algorithm>
#include <cstring>
#include <limits>
#include <utility>

#include "base/check.h"
#include "base/numbers.h"
#include "base/thresholds.h"
#include "keyspace/body.h"
#include "keyspace/declared_keys.h"
#include "keyspace/due_keys.h"
#include "keyspace/edit.h"
#include "keyspace/growing_lock.h"
#include "keyspace/impl.h"
#include "keyspace/keyspace.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/field_expiries.h"

namespace kiwi::keyspace {

Db::Db(Keyspace& keyspace, int index, const AccessContext& access)
    : keyspace_(keyspace), index_(index), access_(access) {
  KIWI_CHECK(index >= 0 && index < keyspace.impl().database_count.load(std::memory_order_relaxed),
             "no such database");
  access_.expires = keyspace.impl().import_mode.id() == 0;
}

int64_t AccessContext::FromUnixMs(int64_t unix_ms) const {
  int64_t at_ms = 0;
  if (__builtin_sub_overflow(unix_ms, unix_offset_ms, &at_ms)) {
    at_ms = unix_ms < 0 ? 0 : std::numeric_limits<int64_t>::max();
  }
  return std::max<int64_t>(at_ms, 0);
}

int64_t AccessContext::ToUnixMs(int64_t at_ms) const {
  int64_t unix_ms = 0;
  const bool overflow = __builtin_add_overflow(at_ms, unix_offset_ms, &unix_ms);
  return overflow ? std::numeric_limits<int64_t>::max() : unix_ms;
}

int64_t Db::display_ms() const {
  return access_.due == nullptr ? access_.now_ms : std::max(access_.now_ms, access_.due->now_ms());
}

const Object* Db::FindStored(std::string_view key) const {
  KIWI_DCHECK(DeclaredKeys::Allow(key), "a command touches a key that it has not declared");
  Keyspace::Impl& impl = keyspace_.impl();
  const uint16_t slot = access_.SlotOf(key);
  KIWI_DCHECK(GrowingLock::Covers(slot), "a script reads a stripe that it has not locked");
  const uint64_t hash = access_.HashOf(key, impl.options.hash_seed);
  if (access_.yielding != nullptr) [[unlikely]] {
    if (const auto past =
            access_.yielding->Find({.db = index_, .slot = slot, .hash = hash, .text = key}))
      return *past;
  }
  const DbStripe* stripe = impl.FindStripe(index_, StripeOf(slot));
  return stripe == nullptr ? nullptr : stripe->table(slot).Find(hash, key);
}

const Object* Db::FindNoTouch(std::string_view key) const {
  const Object* object = FindStored(key);
  return object == nullptr || !IsLive(*object) ? nullptr : object;
}

bool Db::IsLiveExpiring(const Object& object) const {
  if (access_.due_keys() != nullptr) access_.due->Met(index_, object, access_.now_ms);
  return !object.ExpiredAt(access_.expiry_ms());
}

const Object* Db::Find(std::string_view key) const {
  const Object* const object = Look(key);
  if (object != nullptr && access_.notes_access) NoteAccess(key, *object);
  return object;
}

const Object* Db::Look(std::string_view key) const {
  const Object* const object = FindNoTouch(key);
  if (object == nullptr) {
    if (access_.lookups != nullptr) ++access_.lookups->misses;
    if (access_.missed != nullptr) access_.missed->push_back({index_, std::string(key)});
    return nullptr;
  }
  if (access_.lookups != nullptr) ++access_.lookups->hits;
  return object;
}

void Db::NoteAccess(std::string_view key, const Object& object) const {
  const uint32_t now_s = std::max(static_cast<uint32_t>(access_.now_ms / 1000), access_.access_s);
  const KeyspaceOptions& options = keyspace_.options();
  // With these policies, only writes count as accesses, and Edit::RaiseChange records them.
  if (IgnoresReads(options.eviction_policy())) return;
  // Only this node sees a client's read. Under lrfu, a key's first use counts most.
  if (FirstReads& reads = keyspace_.impl().first_reads;
      reads.collects() && access_.lookups != nullptr) {
    if ((CountsUses(options.eviction_policy()) && !object.access().used()) ||
        reads.BeginsPeriod(object.access(), now_s, access_.HashOf(key, options.hash_seed)))
      reads.Add(index_, key);
  }
  if (CountsUses(options.eviction_policy())) return object.NoteAccess(object.access().Used(now_s));
  if (!CountsAccesses(options.eviction_policy()))
    return object.NoteAccess(object.access().At(now_s));
  thread_local Random random(EntropySeed());
  object.NoteAccess(object.access().Counted(now_s, options.frequency_scale(), random));
}

void Db::NoteExpired(std::string_view key) const {
  if (const Object* const object = FindNoTouch(key); object != nullptr) NoteAllFields(*object);
}

void Db::NoteField(const Object& hash, int64_t expire_at_ms) const {
  // A field that had expired by the last log entry already reads as missing, so it need not be
  // reported.
  if (access_.due_keys() == nullptr || expire_at_ms == kNoExpiry || expire_at_ms <= access_.now_ms)
    return;
  access_.due->Met(index_, hash.key(), expire_at_ms, access_.now_ms);
}

void Db::NoteAllFields(const Object& object) const {
  if (!object.has_expiring_fields()) return;
  NoteField(object, object.field_expiries()->NextAfter(access_.now_ms));
}

bool Db::Delete(std::string_view key) {
  Edit edit(*this, key, Edit::OldValue::kIgnored);
  if (edit.object() == nullptr) return false;
  edit.Remove();
  return true;
}

bool Db::HoldsExpired(std::string_view key) const {
  const Object* object = FindStored(key);
  return object != nullptr && object->ExpiredAt(access_.expiry_ms());
}

bool Db::DeleteExpired(std::string_view key) {
  if (!HoldsExpired(key)) return false;
  const bool by_own_time = HasPassed(FindStored(key)->expire_at_ms(), access_.expiry_ms());
  const Edit removes(*this, key);
  return by_own_time;
}

bool Db::SetExpiry(std::string_view key, int64_t at_ms) {
  Edit edit(*this, key);
  if (edit.object() == nullptr) return false;
  if (at_ms <= access_.expiry_ms()) {
    ++keyspace_.impl().expired_keys;
    edit.Remove();
    return true;
  }
  Object::Shape shape = edit.object()->shape();
  shape.expire_at_ms = at_ms;
  edit.Reshape(shape, edit.object()->value().size());
  return true;
}

bool Db::ClearExpiry(std::string_view key) {
  Edit edit(*this, key);
  if (edit.object() == nullptr || !edit.object()->has_expiry()) return false;
  Object::Shape shape = edit.object()->shape();
  shape.expire_at_ms = kNoExpiry;
  edit.Reshape(shape, edit.object()->value().size());
  return true;
}

bool Db::Rename(std::string_view from, Db& to_db, std::string_view to) {
  Object* object = nullptr;
  {
    Edit source(*this, from);
    if (source.object() == nullptr) return false;
    if (index_ == to_db.index_ && from == to) {
      source.Touch();
      return true;
    }
    object = source.Release();
  }
  Edit target(to_db, to, Edit::OldValue::kIgnored);
  if (Body* body = object->body(); body != nullptr) {
    target.PutBody(object->shape(), body);
  } else {
    target.Put(object->shape(), object->value());
  }
  Object::Free(object);
  return true;
}

bool Db::Copy(std::string_view from, Db& to_db, std::string_view to) {
  Edit source(*this, from);
  if (source.object() == nullptr) return false;
  if (index_ == to_db.index_ && from == to) return true;
  Edit target(to_db, to, Edit::OldValue::kIgnored);
  const Object& object = *source.object();
  if (const Body* body = object.body(); body != nullptr) {
    target.PutBody(object.shape(), body->Clone(target.home()));
  } else {
    target.Put(object.shape(), object.value());
  }
  return true;
}

// --- whole databases ---

namespace {

constexpr std::string_view kLastFlushItem = "shard:last-flush";

// A call of Scan returns early once it has skipped this many expired keys.
constexpr size_t kScanPassMax = 4096;

// The maximum number of attempts that DrawKey makes to find an unexpired key.
constexpr int kRandomTries = 100;

template <typename Field>
auto SumOverStripes(const Database& database, Field field) {
  decltype(field(std::declval<const DbStripe&>())) sum = 0;
  for (const auto& stripe : database.stripes) {
    if (stripe != nullptr) sum += field(*stripe);
  }
  return sum;
}

// Visits each non-empty stripe of `db`, with the mask of its hidden slots, until `visit` returns
// false.
template <typename Visit>
void ForEachStripe(Keyspace::Impl& impl, int db, Visit visit) {
  for (int i = 0; i < kStripeCount; ++i) {
    const DbStripe* const stripe = impl.FindStripe(db, i);
    if (stripe != nullptr && stripe->count() != 0 && !visit(*stripe, impl.slots.hidden(i))) return;
  }
}

uint64_t CountVisible(Keyspace::Impl& impl, int db, bool expiring) {
  uint64_t keys = 0;
  ForEachStripe(impl, db, [&](const DbStripe& stripe, const SlotMask& hidden) {
    keys += stripe.Count(expiring, hidden);
    return true;
  });
  return keys;
}

}  // namespace

uint64_t Db::size() const { return CountVisible(keyspace_.impl(), index_, /*expiring=*/false); }

uint64_t Db::expiring_size() const {
  return CountVisible(keyspace_.impl(), index_, /*expiring=*/true);
}

uint64_t Db::expiring_hashes() const {
  return SumOverStripes(keyspace_.impl().database(index_),
                        [](const DbStripe& s) { return s.expiring_hashes(); });
}

// The average includes keys of hidden slots, because expiry times are summed per stripe, not per
// slot.
int64_t Db::average_ttl_ms() const {
  if (expiring_size() == 0) return 0;
  const uint64_t n = SumOverStripes(keyspace_.impl().database(index_),
                                    [](const DbStripe& s) { return s.expiring(); });
  const auto sum = SumOverStripes(keyspace_.impl().database(index_),
                                  [](const DbStripe& s) { return s.expiry_sum(); });
  return std::max<int64_t>(static_cast<int64_t>(sum / static_cast<__int128>(n)) - display_ms(), 0);
}

void Db::NoteAllExpired() const {
  if (access_.due_keys() == nullptr) return;
  std::vector<const Object*> found;
  ForEachStripe(keyspace_.impl(), index_, [&](const DbStripe& stripe, const SlotMask& hidden) {
    if (stripe.expiring() + stripe.expiring_hashes() == 0) return true;
    found.clear();
    stripe.CollectDue(display_ms(), DueKeys::kMaxKeys, hidden, &found);
    for (const Object* object : found) {
      if (IsLiveExpiring(*object)) NoteAllFields(*object);
    }
    return true;
  });
}

void Db::Clear() {
  Keyspace::Impl& impl = keyspace_.impl();
  impl.stripe(0).CountChanges(size());
  if (impl.cells) impl.cells->NoteContents(index_, *this, &impl.cells->flushed_at(index_));
  std::shared_ptr<Database>& place = impl.databases[static_cast<size_t>(index_)];
  for (size_t i = 0; i < place->stripes.size(); ++i) {
    if (place->stripes[i] == nullptr) continue;
    impl.stripes[i].bytes -= place->stripes[i]->bytes();
    impl.stripes[i].cold_bytes -= place->stripes[i]->cold_bytes();
  }
  auto dropped = std::make_shared<Database>(impl.next_database_id++);
  {
    MutexLock lock(impl.layout_mu);
    place.swap(dropped);
  }
  // FLUSHALL would otherwise wake the background thread for each unused database.
  if (std::ranges::any_of(dropped->stripes, [](const auto& stripe) { return stripe != nullptr; }))
    impl.lazy_free.Discard(std::move(dropped));
  if (auto* const watch = impl.slot_watch.listener()) watch->OnKeysReplaced();
  if (impl.slots.sharded()) impl.metadata.Set(kLastFlushItem, std::to_string(access_.log_index));
  impl.RaiseDatabaseChange(index_);
}

uint64_t Db::last_flush() const {
  const Metadata::Text text = keyspace_.metadata().Find(kLastFlushItem);
  uint64_t index = 0;
  return text != nullptr && ParseUint64(*text, &index) ? index : 0;
}

void Keyspace::SwapDatabases(int a, int b, const AccessContext& access) {
  if (a == b) return;
  impl_->watches.TouchIf([&](int db, std::string_view key) {
    return (db == a || db == b) && (Db(*this, a, access).FindNoTouch(key) != nullptr ||
                                    Db(*this, b, access).FindNoTouch(key) != nullptr);
  });
  // Record each key as changed if that is quick. Otherwise any key of both databases may have been.
  const Db both[] = {{*this, a, access}, {*this, b, access}};
  if (impl_->cells != nullptr) {
    for (const Db& source : both) {
      for (const int db : {a, b})
        impl_->cells->NoteContents(db, source, &impl_->swapped_at[static_cast<size_t>(db)]);
    }
  } else if (both[0].size() + both[1].size() > kMaxStepsAtOnce) {
    for (const int db : {a, b}) impl_->swapped_at[static_cast<size_t>(db)] = access.log_index;
  } else {
    for (const Db& source : both) {
      source.ForEach([&](const Object& object) {
        const uint64_t hash = object.KeyHash(impl_->options.hash_seed);
        for (const int db : {a, b})
          impl_->recent_changes.Add(KeyFingerprint(db, hash), access.log_index);
      });
    }
  }
  impl_->stripe(0).CountChanges(1);
  {
    MutexLock lock(impl_->layout_mu);
    std::swap(impl_->databases[static_cast<size_t>(a)], impl_->databases[static_cast<size_t>(b)]);
  }
  for (const int db : {a, b}) impl_->RaiseDatabaseChange(db);
}

uint64_t Db::WalkPast(uint64_t cursor, Visit visit,
                      FunctionRef<uint64_t(const Db&, Visit)> walk) const {
  const YieldingRead& read = *access_.yielding;
  Db current = *this;
  current.access_.yielding = nullptr;
  const uint64_t next = walk(current, [&](const Object& object) {
    if (!read.HasChanged({.db = index_,
                          .slot = object.Slot(),
                          .hash = object.KeyHash(keyspace_.hash_seed()),
                          .text = object.key()}))
      visit(object);
  });
  read.VisitChanged(index_, cursor, next, [&](const Object& object) {
    if (!keyspace_.slots().hides(object.Slot()) && IsLive(object)) visit(object);
  });
  return next;
}

void Db::ForEach(FunctionRef<void(const Object&)> visit) const {
  if (access_.yielding != nullptr && access_.yielding->any_changed()) {
    WalkPast(0, visit, [](const Db& db, Visit each) {
      db.ForEach(each);
      return uint64_t{0};
    });
    return;
  }
  ForEachStripe(keyspace_.impl(), index_, [&](const DbStripe& stripe, const SlotMask& hidden) {
    stripe.ForEachInOrder(hidden, [&](const Object& object) {
      if (IsLive(object)) visit(object);
      return true;
    });
    return true;
  });
}

const Object* Db::DrawKey(Random& random) const {
  if (access_.yielding != nullptr) access_.yielding->RequireUnchanged();
  const uint64_t n = size();
  if (n == 0) return nullptr;
  for (int i = 0; i < kRandomTries; ++i) {
    uint64_t rank = random.Below(n);
    const Object* object = nullptr;
    ForEachStripe(keyspace_.impl(), index_, [&](const DbStripe& stripe, const SlotMask& hidden) {
      const uint64_t count = stripe.Count(/*expiring=*/false, hidden);
      if (rank < count) {
        object = stripe.Nth(rank, hidden);
        return false;
      }
      rank -= count;
      return true;
    });
    // Also skip a key that has expired since the last entry, because it is about to be deleted.
    const bool due = access_.due_keys() != nullptr && object->ExpiredAt(access_.due->now_ms());
    if (IsLive(*object) && !due) return object;
  }
  return nullptr;
}

const Object* Db::FirstKey() const {
  const Object* first = nullptr;
  ForEachStripe(keyspace_.impl(), index_, [&](const DbStripe& stripe, const SlotMask& hidden) {
    stripe.ForEachInOrder(hidden, [&](const Object& object) {
      if (IsLive(object)) first = &object;
      return first == nullptr;
    });
    return first == nullptr;
  });
  return first;
}

// The point at which a call stops must not depend on leaf boundaries, because different nodes may
// split the same keys into different leaves.
uint64_t Db::Scan(uint64_t cursor, size_t count, FunctionRef<void(const Object&)> visit,
                  std::optional<uint16_t> only_slot) const {
  if (access_.yielding != nullptr && access_.yielding->any_changed() && !only_slot) {
    return WalkPast(cursor, visit,
                    [&](const Db& db, Visit each) { return db.Scan(cursor, count, each); });
  }
  const Database& database = keyspace_.impl().database(index_);
  const SlotStates& slots = keyspace_.impl().slots;
  count = std::max<size_t>(count, 1);
  size_t visited = 0;
  size_t passed = 0;
  const auto full = [&] { return visited >= count || passed >= kScanPassMax; };
  uint64_t last = 0;  // cursor position of the key that completed this call's batch
  uint64_t next = 0;
  const int bits = Follows(access_, old::kLongCursors) ? 39 : kCursorHashBits;
  if (only_slot && CursorSlot(cursor, bits) < *only_slot) cursor = MakeCursor(*only_slot, 0, bits);
  const uint32_t end = only_slot ? *only_slot + 1U : kSlotCount;
  uint64_t from = CursorHash(cursor, bits);
  for (uint32_t slot = CursorSlot(cursor, bits); slot < end && next == 0; ++slot, from = 0) {
    const DbStripe* stripe = database.stripes[slot / kSlotsPerStripe].get();
    if (stripe == nullptr || stripe->count() == 0) {
      slot |= kSlotsPerStripe - 1;  // skip to the stripe's last slot
      continue;
    }
    if (!only_slot && slots.hides(static_cast<uint16_t>(slot))) continue;
    stripe->ForEachInSlot(static_cast<uint16_t>(slot), from, [&](const Object& object) {
      const auto position = [&] {
        return MakeCursor(slot, object.KeyHash(keyspace_.hash_seed()), bits);
      };
      // Never stop between keys that have the same cursor position. The next call could not resume
      // in the middle of them, so this call must visit them all.
      if (full() && position() != last) {
        next = position();
        return false;
      }
      if (IsLive(object)) {
        ++visited;
        visit(object);
      } else {
        ++passed;
      }
      if (full()) last = position();
      return true;
    });
  }
  return next;
}

bool ScanHasPassed(const Keyspace& keyspace, uint64_t cursor, std::string_view key) {
  return cursor != 0 && MakeCursor(KeySlot(key), Hash64(key, keyspace.hash_seed())) < cursor;
}

uint64_t Db::CountInSlot(uint16_t slot) const {
  const DbStripe* stripe = keyspace_.impl().FindStripe(index_, StripeOf(slot));
  return stripe == nullptr ? 0 : stripe->table(slot).count();
}

uint64_t Db::BytesInSlot(uint16_t slot) const {
  const DbStripe* stripe = keyspace_.impl().FindStripe(index_, StripeOf(slot));
  return stripe == nullptr ? 0 : static_cast<uint64_t>(stripe->bytes(slot));
}

void Db::ForEachInSlot(uint16_t slot, FunctionRef<bool(const Object&)> visit) const {
  const DbStripe* stripe = keyspace_.impl().FindStripe(index_, StripeOf(slot));
  if (stripe == nullptr) return;
  stripe->ForEachInSlot(slot, 0,
                        [&](const Object& object) { return !IsLive(object) || visit(object); });
}

}  // namespace kiwi::keyspace

#include <algorithm>
#include <cstring>
#include <limits>
#include <utility>

#include "base/check.h"
#include "keyspace/body.h"
#include "keyspace/declared_keys.h"
#include "keyspace/due_keys.h"
#include "keyspace/edit.h"
#include "keyspace/impl.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/field_expiries.h"

namespace kiwi::keyspace {
Db::Db(Keyspace& keyspace, int index, const AccessContext& access)
    : keyspace_(keyspace), index_(index), access_(access) {
  KIWI_CHECK(index >= 0 && index < keyspace.impl().database_count.load(std::memory_order_relaxed),
             "no such database");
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

int Db::index() const { return index_; }
const AccessContext& Db::access() const { return access_; }

int64_t Db::display_ms() const {
  return access_.due == nullptr ? access_.now_ms : std::max(access_.now_ms, access_.due->now_ms());
}

const Object* Db::FindStored(std::string_view key) const {
  KIWI_DCHECK(DeclaredKeys::Allow(key), "a command touches a key that it has not declared");
  Keyspace::Impl& impl = keyspace_.impl();
  const uint16_t slot = KeySlot(key);
  const DbStripe* stripe = impl.FindStripe(index_, StripeOf(slot));
  if (stripe == nullptr) return nullptr;
  return stripe->table(slot).Find(stripe->Hash(key), key);
}

const Object* Db::Live(std::string_view key) const {
  const Object* object = FindStored(key);
  return object == nullptr || !IsLive(*object) ? nullptr : object;
}

bool Db::IsLiveExpiring(const Object& object) const {
  if (access_.due != nullptr) access_.due->Met(index_, object, access_.now_ms);
  return !object.ExpiredAt(access_.now_ms);
}

const Object* Db::Find(std::string_view key) const {
  const Object* const object = Look(key);
  if (object != nullptr && access_.notes_access) NoteAccess(*object);
  return object;
}

const Object* Db::Look(std::string_view key) const {
  const Object* const object = Live(key);
  if (object == nullptr) {
    if (access_.lookups != nullptr) ++access_.lookups->misses;
    if (access_.missed != nullptr) access_.missed->push_back({index_, std::string(key)});
    return nullptr;
  }
  if (access_.lookups != nullptr) ++access_.lookups->hits;
  return object;
}

void Db::NoteAccess(const Object& object) const {
  const uint32_t now_s = std::max(static_cast<uint32_t>(access_.now_ms / 1000), access_.access_s);
  const KeyspaceOptions& options = keyspace_.options();
  if (CountsUses(options.eviction_policy())) return object.NoteAccess(object.access().Used(now_s));
  if (!CountsAccesses(options.eviction_policy()))
    return object.NoteAccess(object.access().At(now_s));
  thread_local Random random(EntropySeed());
  object.NoteAccess(object.access().Counted(now_s, options.frequency_scale(), random));
}

const Object* Db::FindNoTouch(std::string_view key) const { return Live(key); }

void Db::NoteExpired(std::string_view key) const {
  if (const Object* const object = Live(key); object != nullptr) NoteAllFields(*object);
}

void Db::NoteField(const Object& hash, int64_t expire_at_ms) const {
  // A field that had expired by the last entry is hidden already.
  if (access_.due == nullptr || expire_at_ms == kNoExpiry || expire_at_ms <= access_.now_ms) return;
  access_.due->Met(index_, hash.key(), expire_at_ms, access_.now_ms);
}

void Db::NoteAllFields(const Object& object) const {
  if (!object.has_expiring_fields()) return;
  NoteField(object, object.field_expiries()->NextAfter(access_.now_ms));
}

bool Db::ChangedSince(std::string_view key, uint64_t since, bool existed) const {
  Keyspace::Impl& impl = keyspace_.impl();
  const ModifiedFloors& floors = impl.floors[static_cast<size_t>(index_)];
  if (floors.swapped > since || (existed && floors.flushed > since)) return true;
  const uint16_t slot = KeySlot(key);
  // Another shard may have changed the key while it had the slot.
  if (impl.slots.moved_at(slot) > since) return true;
  // The key may have expired without any entry removing it.
  if (existed && FindNoTouch(key) == nullptr) return true;
  const uint64_t hash = Hash64(key, impl.options.hash_seed);
  return impl.stripe(StripeOf(slot)).cells.at(ModifiedCells::CellOf(hash, index_)) > since;
}

bool Db::Delete(std::string_view key) {
  Edit edit(*this, key);
  if (edit.object() == nullptr) return false;
  edit.Remove();
  return true;
}

bool Db::HoldsExpired(std::string_view key) const {
  const Object* object = FindStored(key);
  return object != nullptr && object->ExpiredAt(access_.now_ms);
}

bool Db::DeleteExpired(std::string_view key) {
  if (!HoldsExpired(key)) return false;
  const bool by_own_time = HasPassed(FindStored(key)->expire_at_ms(), access_.now_ms);
  const Edit removes(*this, key);
  return by_own_time;
}

bool Db::SetExpiry(std::string_view key, int64_t at_ms) {
  Edit edit(*this, key);
  if (edit.object() == nullptr) return false;
  if (at_ms <= access_.now_ms) {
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
  Edit target(to_db, to);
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
  Edit target(to_db, to);
  const Object& object = *source.object();
  if (const Body* body = object.body(); body != nullptr) {
    target.PutBody(object.shape(), body->Clone(target.home()));
  } else {
    target.Put(object.shape(), object.value());
  }
  return true;
}

}  // namespace kiwi::keyspace

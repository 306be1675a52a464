#include "keyspace/edit.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "base/check.h"
#include "base/thresholds.h"
#include "keyspace/blob.h"
#include "keyspace/declared_keys.h"
#include "keyspace/growing_lock.h"
#include "keyspace/key_cursor.h"
#include "keyspace/tier/stub.h"

namespace kiwi::keyspace {
namespace {

int64_t Signed(size_t n) { return static_cast<int64_t>(n); }

bool IsHiddenSlot(const Keyspace::Impl& impl, uint16_t slot) {
  return impl.slots.sharded() && impl.slots.hides(slot);
}

bool IsDocumentType(std::optional<Type> type) { return type == Type::kHash || type == Type::kJson; }

// Returns null unless a search index may cover keys of the database.
DocumentListener* DocumentListenerOf(const Keyspace::Impl& impl, int db) {
  return db == 0 ? impl.documents.load(std::memory_order_relaxed) : nullptr;
}

}  // namespace

Edit::Edit(Db& db, std::string_view key, OldValue old_value)
    : impl_(db.keyspace_.impl()),
      db_index_(db.index()),
      key_(key),
      slot_(db.access().SlotOf(key)),
      hash_(db.access().HashOf(key, impl_.options.hash_seed)),
      log_index_(db.access().log_index),
      cause_(db.access().cause),
      now_s_(static_cast<uint32_t>(db.access().now_ms / 1000)),
      database_(impl_.database(db_index_)),
      stripe_(database_.stripes[static_cast<size_t>(StripeOf(slot_))].get()) {
  KIWI_DCHECK(DeclaredKeys::Allow(key), "a command touches a key that it has not declared");
  KIWI_DCHECK(GrowingLock::Covers(slot_), "a script changes a stripe that it has not locked");
  if (stripe_ != nullptr) object_ = stripe_->table(slot_).Find(hash_, key_);
  if (impl_.yielded.any()) [[unlikely]]
    impl_.yielded.Save({.db = db_index_, .slot = slot_, .hash = hash_, .text = key_}, object_);
  const int64_t now_ms = db.access().expiry_ms();
  if (object_ != nullptr && object_->ExpiredAt(now_ms)) RemoveExpired(now_ms);
  if (object_ == nullptr) return;
  old_type_ = object_->type();
  if (object_->cold() && old_value == OldValue::kUsed) [[unlikely]]
    MakeResident();
}

// Adopts the copy that the handler may have seen already, so that its views stay valid. A running
// checkpoint gets the stub's row first. Otherwise it would keep the copy in memory.
void Edit::MakeResident() {
  Object* const stub = object_;
  stripe_->ObjectChanging(*stripe_->table(slot_).LeafFor(hash_), *stub);
  auto* const copy = const_cast<Object*>(&stub->Resident());
  copy->NoteAccess(stub->access());
  Swap(copy);
  RetireStub(stub, copy);
}

void Edit::RemoveExpired(int64_t now_ms) {
  const bool by_own_time = HasPassed(object_->expire_at_ms(), now_ms);
  if (by_own_time) {
    ++impl_.expired_keys;
  } else {
    impl_.expired_fields += object_->body()->size();
  }
  Object* const expired = TakeOut();
  if (auto* const documents = DocumentListenerOf(impl_, db_index_)) {
    if (IsDocumentType(expired->type())) documents->OnDocumentChanged(slot_, key_);
  }
  if (auto* const watch = impl_.slot_watch.listener()) watch->OnKeyChanged(slot_, key_);
  if (impl_.listener != nullptr && !IsHiddenSlot(impl_, slot_)) {
    by_own_time ? impl_.listener->OnKeyExpired(db_index_, key_)
                : impl_.listener->OnHashExpired(db_index_, key_, *expired);
  }
  if (impl_.events != nullptr && !IsHiddenSlot(impl_, slot_))
    impl_.events->OnKeyExpired(db_index_, *expired, by_own_time);
  impl_.FreeObject(expired);
}

void Edit::FieldExpiriesChanged() {
  stripe_->UntrackFields(*object_);
  object_->set_body(object_->body());
  stripe_->TrackFields(*stripe_->table(slot_).LeafFor(hash_), slot_, *object_);
}

void Edit::ReportExpired(const ExpiredFields& fields) {
  impl_.expired_fields += fields.count;
  if (auto* const watch = impl_.slot_watch.listener()) watch->OnFieldsExpired(key_, fields);
  if (IsHiddenSlot(impl_, slot_)) return;
  if (impl_.listener != nullptr) impl_.listener->OnFieldsExpired(db_index_, key_, fields);
  if (impl_.events != nullptr) impl_.events->OnFieldsExpired(db_index_, key_);
}

void Edit::RaiseChange() {
  StripeState& state = impl_.stripe(home());
  const bool again = cause_ != nullptr && std::exchange(cause_->last_key, hash_) == hash_;
  if (!again) state.CountChanges(1);
  impl_.checksum.AddChange(log_index_, db_index_, hash_, object_);
  if (IgnoresReads(options().eviction_policy()) && object_ != nullptr)
    object_->NoteAccess(access());
  if (auto* const watch = impl_.slot_watch.listener()) [[unlikely]]
    watch->OnKeyChanged(slot_, key_);
  if (auto* const documents = DocumentListenerOf(impl_, db_index_)) {
    if (IsDocumentType(old_type_) || (object_ != nullptr && IsDocumentType(object_->type())))
      documents->OnDocumentChanged(slot_, key_);
  }
  // Do not report changes in a hidden slot. For WATCH, the slot's migration counts as a change of
  // all its keys.
  if (IsHiddenSlot(impl_, slot_)) [[unlikely]]
    return;
  if (watched_ || created_) {
    impl_.recent_changes.Add(KeyFingerprint(db_index_, hash_), log_index_);
    impl_.watches.Touch(db_index_, key_, hash_);
    if (impl_.cells != nullptr) [[unlikely]]
      impl_.cells->Note(db_index_, slot_, hash_, log_index_);
  }
  const KeyChange change{.db = db_index_,
                         .key = key_,
                         .object = object_,
                         .cause = cause_,
                         .created = created_ && object_ != nullptr,
                         .old_type = old_type_};
  if (impl_.listener != nullptr) impl_.listener->OnKeyChanged(change);
  if (cause_ == nullptr) return;
  if (impl_.events != nullptr) [[unlikely]]
    impl_.events->OnKeyChanged(change);
  cause_->reported = {};
}

void Edit::Touch() {
  stripe_->ObjectChanging(*stripe_->table(slot_).LeafFor(hash_), *object_);
  changed_ = true;
}

void Edit::Add(Object* fresh) {
  if (stripe_ == nullptr) stripe_ = &impl_.MakeStripe(database_, StripeOf(slot_));
  for (KeyCursor* cursor : database_.key_cursors) cursor->KeyCreated(slot_, hash_, key_);
  stripe_->Insert(slot_, hash_, fresh);
  changed_ = created_ = true;
  object_ = fresh;
}

void Edit::Swap(Object* fresh) {
  Leaf& leaf = *stripe_->table(slot_).LeafFor(hash_);
  const size_t i = leaf.Find(hash_, key_);
  KIWI_CHECK(i != Leaf::kNotFound && leaf.at(i) == object_, "the key was changed behind the edit");
  stripe_->ReplaceAt(leaf, slot_, i, fresh);
  stripe_->AddBytes(slot_, Signed(fresh->memory_bytes()) - Signed(object_->memory_bytes()));
  object_ = fresh;
}

inline bool Edit::PutInPlace(const Object::Shape& shape, std::string_view bytes) {
  const int64_t old_expiry = object_->expire_at_ms();
  Body* const old_body = object_->own_body();
  if (object_->has_expiring_fields() || !object_->ReuseAs(shape, bytes.size())) return false;
  if (!bytes.empty()) std::memmove(object_->mutable_value(), bytes.data(), bytes.size());
  if (old_expiry != shape.expire_at_ms) {
    Leaf& leaf = *stripe_->table(slot_).LeafFor(hash_);
    stripe_->ExpiryChanged(leaf, slot_, old_expiry, shape.expire_at_ms);
  }
  if (old_body != nullptr) {
    AddBytes(-Signed(old_body->memory_bytes()));
    impl_.FreeBody(old_body);
  }
  return true;
}

void Edit::Put(Object::Shape shape, std::string_view value) {
  shape.has_body = false;
  if (object_ != nullptr) {
    Touch();
    if (PutInPlace(shape, value)) return;
  }
  Object* fresh = Object::New(shape, key_, value.size());
  value.copy(fresh->mutable_value(), value.size());
  if (object_ == nullptr) {
    Add(fresh);
  } else {
    Object* old = object_;
    Swap(fresh);
    impl_.FreeObject(old);
  }
}

void Edit::PutBlock(Type type, uint8_t encoding, std::string_view block) {
  Object::Shape shape{.type = type, .encoding = encoding, .access = access()};
  if (object_ != nullptr) shape.expire_at_ms = object_->expire_at_ms();
  if (block.size() <= kInlineValueMax) return Put(shape, block);
  ++shape.encoding;
  auto* const blob = new Blob(home());
  blob->Resize(block.size());
  std::memcpy(blob->mutable_data(), block.data(), block.size());
  PutBody(shape, blob);
}

void Edit::PutBody(Object::Shape shape, Body* body) {
  body->set_home(home());  // The body may come from another key.
  shape.has_body = true;
  shape.has_expiring_fields = body->field_expiries() != nullptr;
  if (object_ != nullptr) {
    Touch();
    const std::string_view pointer(reinterpret_cast<const char*>(&body), sizeof(body));
    if (!shape.has_expiring_fields && PutInPlace(shape, pointer))
      return AddBytes(Signed(body->memory_bytes()));
  }
  Object* fresh = Object::New(shape, key_, sizeof(body));
  fresh->set_body(body);
  if (object_ == nullptr) {
    Add(fresh);
    return;
  }
  Object* old = object_;
  Swap(fresh);
  impl_.FreeObject(old);
}

void Edit::Reshape(const Object::Shape& shape, size_t value_size) {
  Touch();
  if (shape.expire_at_ms == object_->expire_at_ms() && object_->ReuseAs(shape, value_size)) return;
  Object* fresh = Object::New(shape, key_, value_size);
  const std::string_view old_value = object_->value();
  std::memcpy(fresh->mutable_value(), old_value.data(), std::min(value_size, old_value.size()));
  Object* old = object_;
  Swap(fresh);
  Object::Free(old);
}

Object* Edit::TakeOut() {
  for (KeyCursor* cursor : database_.key_cursors) cursor->KeyRemoved(slot_, hash_, *object_);
  Leaf& leaf = *stripe_->table(slot_).LeafFor(hash_);
  Object* taken = stripe_->RemoveAt(slot_, hash_, leaf.Find(hash_, key_));
  if (database_.key_cursors.empty()) stripe_->Shrink(slot_, hash_);
  object_ = nullptr;
  return taken;
}

Object* Edit::Release() {
  changed_ = true;
  return TakeOut();
}

void Edit::Discard(std::shared_ptr<void> garbage) { impl_.lazy_free.Discard(std::move(garbage)); }

void Edit::Remove() { impl_.FreeObject(Release()); }

}  // namespace kiwi::keyspace

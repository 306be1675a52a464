// An Edit opens one key for writing. It finds the key, removes it if it has expired, and does the
// bookkeeping for each change: it updates counters, memory accounting and expiry tracking, and
// saves the old value for a running checkpoint. The destructor raises the change event (change.h).
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>

#include "keyspace/impl.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// The caller must hold the key's stripe lock exclusively, and the key's bytes must outlive the
// Edit. While the Edit exists, the key must not be changed in any other way.
class Edit {
 public:
  // An Edit makes a cold value resident, unless the caller will only Put or Remove.
  enum class OldValue : uint8_t { kUsed, kIgnored };

  Edit(Db& db, std::string_view key, OldValue old_value = OldValue::kUsed);
  ~Edit() {
    if (changed_) RaiseChange();
  }
  Edit(const Edit&) = delete;
  Edit& operator=(const Edit&) = delete;

  std::string_view key() const { return key_; }
  Object* object() { return object_; }  // null if the key is missing
  const Object* object() const { return object_; }

  // Call before each in-place change. The key must exist.
  void Touch();
  // Hides the change from WATCH, unless it creates the key.
  void KeepUnwatched() { watched_ = false; }
  // Call after an in-place change, with the number of bytes by which the value grew or shrank.
  void AddBytes(int64_t delta) { stripe_->AddBytes(slot_, delta); }
  // Call right after an in-place change to the expiry times of the value's fields.
  void FieldExpiriesChanged();
  // Counts the expired fields, and reports them to the ChangeListener and the SlotWatch.
  void ReportExpired(const ExpiredFields& fields);
  // Returns true if ExpiredFields::names must be filled, because a replica or a keyspace
  // notification needs them.
  bool followed() const {
    return (cause_ != nullptr && cause_->effects != nullptr) ||
           (options().notify_keyspace_events & kSubkeyChannels) != 0;
  }
  int home() const { return StripeOf(slot_); }  // Body::home for new bodies
  uint64_t hash_seed() const { return impl_.options.hash_seed; }
  const KeyspaceOptions& options() const { return impl_.options; }
  // Returns the Access for a new value: the current time, with the old value's frequency.
  Access access() const {
    return object_ != nullptr ? object_->access().At(now_s_) : Access(now_s_);
  }

  // Replaces the value with an inline one. `value` may point into the old value.
  void Put(Object::Shape shape, std::string_view value);
  // Replaces the value with `body`, and takes over the caller's reference to it.
  void PutBody(Object::Shape shape, Body* body);
  // Stores a packed collection, and keeps the key's time to live. A short block is stored inline
  // with `encoding`, and a long one in a Blob with `encoding` + 1.
  void PutBlock(Type type, uint8_t encoding, std::string_view block);
  // Returns a new reference to a Blob that holds exactly `bytes`, or null if they must be copied
  // (see Uploads::Adopt).
  Blob* AdoptUpload(std::string_view bytes) const { return impl_.uploads.Adopt(bytes); }
  // Changes the object's shape and the size of its inline value. Keeps as many leading bytes of the
  // value as fit. Keeps the body too, if both the old and the new shape have one. The key must
  // exist.
  void Reshape(const Object::Shape& shape, size_t value_size);
  void Remove();
  // Removes the key without freeing its object. The caller owns the object and its body.
  Object* Release();
  // Frees removed parts of the value in the background.
  void Discard(std::shared_ptr<void> garbage);

 private:
  void RemoveExpired(int64_t now_ms);
  void MakeResident();
  void RaiseChange();
  Object* TakeOut();
  void Add(Object* fresh);
  // Replaces the value without copying the key, and frees the old body. Returns false, and changes
  // nothing, if the object cannot be reused. With a body, `bytes` is the pointer to it.
  bool PutInPlace(const Object::Shape& shape, std::string_view bytes);
  void Swap(Object* fresh);  // Replaces object_, which the caller must free.

  Keyspace::Impl& impl_;
  const int db_index_;
  const std::string_view key_;
  const uint16_t slot_;
  const uint64_t hash_;
  const uint64_t log_index_;
  const Cause* const cause_;
  const uint32_t now_s_;
  bool changed_ = false;
  bool watched_ = true;
  bool created_ = false;
  std::optional<Type> old_type_;
  Database& database_;
  DbStripe* stripe_;
  Object* object_ = nullptr;
};

}  // namespace kiwi::keyspace

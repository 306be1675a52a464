// One key open for writing: finds it, removes it first if it has expired, and keeps everything that
// hangs on a change right: counters, memory, expiry, a running checkpoint. Raises the change event
// (change.h) at its end.
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

#include "keyspace/impl.h"
#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

// Valid as long as the key's stripe is held exclusively and the bytes of the key live. Other keys of
// the stripe may change meanwhile, this one only through the Edit.
class Edit {
 public:
  Edit(Db& db, std::string_view key);
  ~Edit() {
    if (changed_) RaiseChange();
  }
  Edit(const Edit&) = delete;
  Edit& operator=(const Edit&) = delete;

  std::string_view key() const { return key_; }
  Object* object() { return object_; }  // null: missing
  const Object* object() const { return object_; }

  // Before each change in place. The key exists.
  void Touch();
  // WATCH does not see the change, unless the key is created.
  void KeepUnwatched() { watched_ = false; }
  // After one: the value's memory has changed by so much.
  void AddBytes(int64_t delta) { stripe_->AddBytes(slot_, delta); }
  // Call this right after a change in place to the times of the value's fields.
  void FieldExpiriesChanged();
  // Counts the fields, and tells the listener of them.
  void ReportExpired(const ExpiredFields& fields);
  // Returns true if somebody follows the commands (Keyspace::FollowCommands).
  bool followed() const { return cause_ != nullptr && cause_->effects != nullptr; }
  int home() const { return StripeOf(slot_); }  // of the bodies of its values
  uint64_t hash_seed() const { return impl_.options.hash_seed; }
  const KeyspaceOptions& options() const { return impl_.options; }
  // For the value that is put: used now, and as often as the old one.
  Access access() const {
    return object_ != nullptr ? object_->access().At(now_s_) : Access(now_s_);
  }

  // The key becomes an object of this shape with these bytes as its value (which may lie in the old
  // one). The old value goes.
  void Put(Object::Shape shape, std::string_view value);
  // Puts a value with a body, and takes ownership of the body.
  void PutBody(Object::Shape shape, Body* body);
  // Puts a collection in one block, and keeps the time to live. A short block lies inside the object, in this
  // encoding; a long one lies in a Blob beside it, in the next encoding.
  void PutBlock(Type type, uint8_t encoding, std::string_view block);
  // As Uploads::Adopt.
  Blob* AdoptUpload(std::string_view bytes) const { return impl_.uploads.Adopt(bytes); }
  // Changes shape and value size, keeping the bytes that both sizes have; the body, if both have
  // one, stays. The key exists.
  void Reshape(const Object::Shape& shape, size_t value_size);
  void Remove();
  // Takes the object out; the caller owns it, with its body.
  Object* Release();
  // Frees what the key's value has lost, on a thread of its own.
  void Discard(std::shared_ptr<void> garbage);

 private:
  void RemoveExpired(int64_t now_ms);
  void RaiseChange();
  Object* TakeOut();
  void Add(Object* fresh);
  void Swap(Object* fresh);  // in the place of object_, which the caller frees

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
  Database& database_;
  DbStripe* stripe_;
  Object* object_ = nullptr;
};

}  // namespace kiwi::keyspace

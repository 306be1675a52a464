// A stub stands for an object whose value is in the cold store. It is an Object with the same
// header, key and expiry, and with a Stub in place of the value.
//
// A stub never changes, because an Edit first makes its value resident. Readers get the value from
// a copy, which is a resident Object that no table holds:
//
//   - An attached copy belongs to the stub. Fetch attaches it under the shared stripe lock, and the
//     Spiller drops it under the exclusive one.
//   - Without one, Object::value() and body() do a blocking load into a private copy. It belongs to
//     the thread until its LoadScope ends. The thread keeps using it even if another copy is
//     attached meanwhile, so a handler never sees two bodies for one value.
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "base/status.h"
#include "keyspace/object.h"
#include "keyspace/tier/cold_store.h"

namespace kiwi::keyspace {

struct Stub {
  const RowId row;
  const uint32_t row_bytes;
  const uint32_t memory_bytes;  // Object::memory_bytes() before the value was spilled.
  std::atomic<Object*> copy{nullptr};
};

// Frees an object that no table holds, together with its body.
struct FreeDetached {
  void operator()(Object* object) const;
};
using DetachedObject = std::unique_ptr<Object, FreeDetached>;

// Adds the value of a resident object to the cold store, and returns a stub for it. Freeing the
// stub frees the row. `scratch` saves allocations.
Object* MakeStub(const Object& object, uint64_t hash_seed, std::string* scratch);
// Reads a row, and returns its object. Waits for the disk. Fails as ColdStore::Read does.
Result<DetachedObject> LoadRow(RowId row);
// Appends a row to a checkpoint's kValues block. Returns false if the row is malformed.
bool AppendRowAsValue(uint32_t database, std::string_view row, std::string* out);

// Returns how much of the object's memory_bytes() is not resident. The result is 0 unless the
// object is a stub, and negative if it has a copy attached.
inline int64_t ColdBytesOf(const Object& object) {
  if (!object.cold()) [[likely]]
    return 0;
  const Object* const copy = object.stub().copy.load(std::memory_order_acquire);
  return int64_t{object.stub().memory_bytes} -
         static_cast<int64_t>(object.node_bytes() + (copy != nullptr ? copy->memory_bytes() : 0));
}

// Takes ownership of a stub that its copy `adopted` has replaced in the table. The running handler
// may still point to the stub, so it forwards to `adopted` until the thread's LoadScope ends.
void RetireStub(Object* stub, Object* adopted);

}  // namespace kiwi::keyspace

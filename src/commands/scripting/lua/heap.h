// The memory of one interpreter: a single address range that holds all of Lua's allocations and the
// allocator's own state. A copy of the range (an image) therefore captures the whole interpreter,
// and restoring the image undoes whatever a script has done.
//
// The same sequence of allocations gives the same layout, so all nodes agree on when a script runs
// out of memory. The range lies at a random address whose low 32 bits are always the same. Lua
// hashes only those bits of a pointer, so nodes also agree on the iteration order of a table that
// uses other tables as keys.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>

#include "base/memory_account.h"
#include "keyspace/feature_level.h"

namespace kiwi::lua {

// The reason for stopping a script. Unlike a Lua error, a stop cannot be caught by the script.
enum class Stop : uint8_t {
  kNone,
  kBudget,          // The work budget is used up.
  kKilled,          // By SCRIPT KILL or FUNCTION KILL.
  kAbandoned,       // The host will run the script again, for example through the log.
  kNoRoom,          // The node's account has refused memory to a script that is not logged.
  kChangedLibrary,  // A function has changed the state of its library (library_state.h).
};

// The allocator's state. Stored at the start of the range, and so part of each image.
struct HeapState {
  static constexpr size_t kClasses = 160;

  char* top = nullptr;       // start of the unallocated space
  size_t bytes_max = 0;      // limit of the heap, and of each buffer outside it
  size_t bytes_allowed = 0;  // the part of bytes_max that needs no further reservation
  memory::Reservation* room = nullptr;
  char* high = nullptr;  // highest `top` since the image was restored
  int64_t budget = 0;    // remaining work, in VM instructions
  size_t used = 0;       // bytes in use
  uint64_t hash_seed = 0;
  uint64_t feature_level = keyspace::kNewestFeatureLevel;  // see Program
  Stop stop = Stop::kNone;
  int instruction_work = 1;  // the price of each VM instruction
  void* run = nullptr;       // the current call's Run (runtime.h)
  std::array<void*, kClasses> free = {};

  // Sets the limit for a call. `reservation` grows with the call, and is null if it is logged.
  void Limit(size_t bytes, memory::Reservation* reservation);
  // Returns true if the heap, or a buffer outside it, may grow to `bytes`. May set `stop`.
  bool Allows(size_t bytes) { return bytes <= bytes_allowed || Reserve(bytes); }
  bool Reserve(size_t bytes);

  // Implements lua_Alloc.
  static void* Allocate(void* state, void* block, size_t old_size, size_t new_size);
  void* Take(size_t size);
  void Give(void* block, size_t size);
};

// Owns the address range of one interpreter. Not thread-safe.
class Heap {
 public:
  // highest memory limit per script; must be the same on all nodes
  static constexpr size_t kBytes = size_t{256} << 20;

  // Reserves the range, with inaccessible pages on both sides.
  Heap();
  ~Heap();
  Heap(const Heap&) = delete;
  Heap& operator=(const Heap&) = delete;

  bool valid() const { return state_ != nullptr; }  // false if the mapping failed
  HeapState& state() { return *state_; }

  // Returns the heap's peak usage so far. Restore resets the peak to the value saved in the image.
  size_t peak_bytes() const;

  std::string TakeImage() const;
  void Restore(const std::string& image);
  // Returns most of a large heap to the operating system. Call Restore before the next use.
  void Trim();

 private:
  // Makes the freed blocks accessible again under AddressSanitizer.
  void Unpoison() const;

  char* base_ = nullptr;
  HeapState* state_ = nullptr;
};

}  // namespace kiwi::lua

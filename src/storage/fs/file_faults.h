// Injected faults of a disk: slow, failing and lying syncs, slow reads, and a lack of space.
//
// DiskFaults() acts on the process's real files: code that syncs, extends or reads a file calls the
// hooks at the end of this header first. A FaultInjectionFs has its own FileFaults.
#pragma once

#include <atomic>
#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"

namespace kiwi::storage {

// Thread-safe. Counts such as `nth` start at the call that sets the fault. A value of 0, an empty
// string or "off" turns a fault off. A change of a delay also applies to the calls that are
// waiting.
class FileFaults {
 public:
  enum class SyncOutcome { kDone, kFails, kLies };

  explicit FileFaults(uint64_t seed) : random_(seed) {}

  // Restricts the faults of syncs and reads to files whose path contains `text`, for example
  // ".log".
  void OnlyPathsWith(std::string text);
  // Makes `count` consecutive syncs fail, starting with the nth sync from now.
  void FailSync(uint64_t nth, uint64_t count = 1);
  void FailAllSyncs(bool on);
  // LieAboutSync makes the nth sync from now report success without making anything durable.
  // LieAboutAllSyncs does that for every sync.
  void LieAboutSync(uint64_t nth);
  void LieAboutAllSyncs(bool on);
  // Appends fail with kNoSpace after this many more bytes. Removing files does not raise the limit.
  void LimitSpace(uint64_t bytes_left);
  void UnlimitSpace();
  // Also delays the reads of the cold store, whose clients wait for those instead of syncs.
  void SlowSyncs(std::chrono::milliseconds delay);
  void SlowReads(std::chrono::milliseconds delay);
  // Makes each read flip one bit with a probability of 1 / `one_in`.
  void FlipReadBits(uint64_t one_in);
  void Clear();

  // Sets a fault by name, for FAULT.DISK. Examples: "fail-sync" 3, "fail-all-syncs" 1, "lie-sync"
  // 2, "lie-all-syncs" 1, "space-left" 4096 (or "off"), "slow-sync-ms" 50, "slow-read-ms" 5,
  // "flip-reads" 100, "paths" .log, "clear" "". For an unknown name, returns kInvalidArgument with
  // a message that lists the valid names.
  Status Set(std::string_view fault, std::string_view value);

  uint64_t syncs() const;  // all requested syncs, whatever their result
  bool active() const { return active_.load(std::memory_order_relaxed); }  // Any fault is set.
  // Returns the part of `free_bytes` that LimitSpace leaves.
  uint64_t SpaceLeftOf(uint64_t free_bytes) const;

  // Applies the delay of SlowSyncs, and returns the outcome that a sync of `path` should have.
  SyncOutcome BeforeSync(std::string_view path);
  // Returns how many of `bytes` still fit under LimitSpace, and counts them as used.
  uint64_t TakeSpace(uint64_t bytes);
  void BeforeRead(std::string_view path, bool cold = false);  // Applies the delays.
  void AfterRead(std::string_view path, char* bytes, size_t size);

 private:
  struct Window {
    uint64_t first = 0;  // Countdown to the first affected sync; 1 means the next sync.
    uint64_t count = 0;
    bool all = false;

    bool Take();
    bool open() const { return all || count != 0; }
  };

  bool Concerns(std::string_view path) const KIWI_REQUIRES(mu_);
  void Changed() KIWI_REQUIRES(mu_);  // Must follow every change of a fault.
  // Releases mu_ until `delay`, a field that may change meanwhile, has passed.
  void Await(const std::chrono::milliseconds& delay) KIWI_REQUIRES(mu_);

  std::atomic<bool> active_{false};
  mutable Mutex mu_;
  CondVar changed_;
  std::string paths_ KIWI_GUARDED_BY(mu_);
  Window fail_ KIWI_GUARDED_BY(mu_);
  Window lie_ KIWI_GUARDED_BY(mu_);
  bool space_limited_ KIWI_GUARDED_BY(mu_) = false;
  uint64_t space_left_ KIWI_GUARDED_BY(mu_) = 0;
  std::chrono::milliseconds sync_delay_ KIWI_GUARDED_BY(mu_){0};
  std::chrono::milliseconds read_delay_ KIWI_GUARDED_BY(mu_){0};
  uint64_t flip_one_in_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t syncs_ KIWI_GUARDED_BY(mu_) = 0;
  Random random_ KIWI_GUARDED_BY(mu_);
};

// --- real files ---

// Returns the faults of the process's real files. Lying syncs and flipped bits have no effect here.
FileFaults& DiskFaults();

// While no fault is set, each hook costs one atomic load.
//
// Call this before a sync, or a write that includes one. May block, and returns kIo to fail it.
Status InjectIntoSync(std::string_view path);
// Call this before a write that takes `bytes` of new space. Returns kNoSpace to fail it.
Status InjectIntoGrowth(std::string_view path, uint64_t bytes);
// Call this before a read. May block. `cold` is true for the cold store.
void InjectIntoRead(std::string_view path, bool cold = false);

}  // namespace kiwi::storage

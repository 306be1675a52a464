// The faults of a FaultInjectionFs. Thread-safe. Counts start at the call; 0, empty or "off" ends a
// fault.
#pragma once

#include <chrono>
#include <cstdint>
#include <string>
#include <string_view>

#include "base/mutex.h"
#include "base/random.h"
#include "base/status.h"

namespace kiwi::storage {

class FileFaults {
 public:
  enum class SyncOutcome { kDone, kFails, kLies };

  explicit FileFaults(uint64_t seed) : random_(seed) {}

  // Limits sync faults and flipped reads to files whose path contains this text, for example
  // ".log".
  void OnlyPathsWith(std::string text);
  // The nth sync from now fails, and so do the following count - 1.
  void FailSync(uint64_t nth, uint64_t count = 1);
  void FailAllSyncs(bool on);
  // The nth sync from now, or every sync, returns success without making anything durable.
  void LieAboutSync(uint64_t nth);
  void LieAboutAllSyncs(bool on);
  // Appends fail with kNoSpace after this many more bytes.
  void LimitSpace(uint64_t bytes_left);
  void UnlimitSpace();
  void SlowSyncs(std::chrono::milliseconds delay);
  // Flips one bit in one of `one_in` reads.
  void FlipReadBits(uint64_t one_in);
  void Clear();

  // Sets a fault by name, for an administrator's command: "fail-sync" 3, "fail-all-syncs" 1,
  // "lie-sync" 2, "lie-all-syncs" 1, "space-left" 4096 (or "off"), "slow-sync-ms" 50, "flip-reads"
  // 100, "paths" .log, "clear" "". kInvalidArgument lists the known names.
  Status Set(std::string_view fault, std::string_view value);

  uint64_t syncs() const;  // all requested syncs, whatever their result

  // Used by the FaultInjectionFs. Sleeps if syncs are slow.
  SyncOutcome BeforeSync(std::string_view path);
  // Returns how many of these bytes still fit.
  uint64_t TakeSpace(uint64_t bytes);
  void AfterRead(std::string_view path, char* bytes, size_t size);

 private:
  struct Window {
    uint64_t first = 0;  // counts down; 1 means the next one
    uint64_t count = 0;
    bool all = false;

    bool Take();
  };

  bool Concerns(std::string_view path) const KIWI_REQUIRES(mu_);

  mutable Mutex mu_;
  std::string paths_ KIWI_GUARDED_BY(mu_);
  Window fail_ KIWI_GUARDED_BY(mu_);
  Window lie_ KIWI_GUARDED_BY(mu_);
  bool space_limited_ KIWI_GUARDED_BY(mu_) = false;
  uint64_t space_left_ KIWI_GUARDED_BY(mu_) = 0;
  std::chrono::milliseconds sync_delay_ KIWI_GUARDED_BY(mu_){0};
  uint64_t flip_one_in_ KIWI_GUARDED_BY(mu_) = 0;
  uint64_t syncs_ KIWI_GUARDED_BY(mu_) = 0;
  Random random_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::storage

// The tier of a process: its limit for resident data, and its cold store (README.md). Like swap
// space it serves every keyspace of the process, so a snapshot, a backup or a Redis file that is
// being loaded spills like the data that it will become.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "base/function_ref.h"
#include "base/status.h"
#include "keyspace/object.h"
#include "keyspace/tier/cold_store.h"
#include "storage/kv/backend.h"

namespace kiwi::keyspace {

// Which values leave memory. The modes after the first are for tests.
enum class SpillMode : uint8_t {
  kIdlest,
  kAll,           // Every value that can, however small, after each entry.
  kAllUnfetched,  // As kAll, and nothing is fetched, so every access is a blocking load.
};

struct TierOptions {
  static constexpr uint64_t kMemoryBytesMin = 16 << 20;
  static constexpr uint64_t kUsualDataPerByte = 5;  // The usual ratio of all data to the limit.

  // The background thread aims below the limit, so that a burst of writes need not wait for the
  // disk.
  uint64_t spill_target_bytes() const { return memory_bytes / 10 * 9; }

  uint64_t memory_bytes = 0;      // The limit for resident data, including the store's own memory.
  storage::BackendOptions store;  // Tier::Open chooses the profile and the sizes.
  SpillMode mode = SpillMode::kIdlest;
  // Returns true for a resident value that must not leave memory.
  bool (*stays)(const Object&) = [](const Object&) { return false; };
  // Runs `wait`, which may wait for the disk in the middle of a command.
  void (*await_disk)(FunctionRef<void()> wait) = [](FunctionRef<void()> wait) { wait(); };
  // Replaces the process after a row has become unreadable. If it returns, the process exits.
  std::function<void()> restart;
};

// A number of events, and the time that they took together. Thread-safe.
struct TimedCount {
  void Add(uint64_t elapsed_ns) {
    count.fetch_add(1, std::memory_order_relaxed);
    ns.fetch_add(elapsed_ns, std::memory_order_relaxed);
  }

  std::atomic<uint64_t> count{0};
  std::atomic<uint64_t> ns{0};
};

// Thread-safe.
class Tier {
 public:
  // Closes the tier. No value may be read afterwards, but other threads may still free stubs.
  struct Closer {
    void operator()(Tier* tier) const;
  };
  using Handle = std::unique_ptr<Tier, Closer>;

  // Opens the tier of this process. No keyspace may be in use meanwhile, and none may hold stubs of
  // an earlier tier. Fails as ColdStore::Open does.
  static Result<Handle> Open(TierOptions options);
  // Returns null while tiering is off.
  static Tier* Get() { return current_.load(std::memory_order_acquire); }

  const TierOptions& options() const { return options_; }
  ColdStore& store() { return *store_; }

  // Ends the process, because a value has been lost. Any reply would be wrong, whereas a restart
  // rebuilds the value from the checkpoint and the log.
  [[noreturn]] void Abandon(const Status& why) const;

  std::atomic<uint64_t> spills{0};
  TimedCount fetches;
  TimedCount blocking_loads;

 private:
  Tier(TierOptions options, std::unique_ptr<ColdStore> store)
      : options_(std::move(options)), store_(std::move(store)) {}

  static inline std::atomic<Tier*> current_{nullptr};

  const TierOptions options_;
  const std::unique_ptr<ColdStore> store_;
};

}  // namespace kiwi::keyspace

// Keeps the process below the memory limit of its container, at which the kernel would kill it.
// maxmemory cannot do that alone, because it counts neither sparse pages nor buffers.
//
//   above 80 %  Free pages are purged, and defragmentation gets a whole core.
//   above 90 %  Writes that add memory wait, on all members. If defragmentation cannot help, a
//               cache lowers its eviction target, at most by half. If that cannot help either, this
//               node answers OOM.
//   above 93 %  The account for requests and replies is empty (base/memory_account.h).
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <tuple>

#include "base/clock.h"
#include "base/memory_usage.h"
#include "base/mutex.h"
#include "raft/core/types.h"

namespace kiwi::memory {

// Thread-safe. Sizes are in bytes.
class Pressure {
 public:
  enum class Verdict : uint8_t { kAdmit, kWait, kRefuse };
  // A node's request to the other members, since it applies their writes too. It cannot make them
  // refuse writes: one member that is too small must not stop its cluster.
  struct Report {
    bool waits = false;
    uint64_t cut_bytes = 0;
    uint64_t capacity_bytes = 0;  // See PressureControl.

    static auto Fields(auto& r) { return std::tie(r.waits, r.cut_bytes, r.capacity_bytes); }
    bool operator==(const Report&) const = default;
  };
  // The means by which this node can free memory.
  struct Relief {
    bool defragmenting = false;
    uint64_t data_bytes = 0;
    uint64_t maxmemory = 0;  // 0 unless keys may be evicted below it.
  };
  // Returns the container's usage, or nullopt if the process is no cause for concern.
  using Sampler = std::function<std::optional<Usage>()>;

  // Returns the sampler for this process, or null if it has no limit but the machine's.
  static Sampler ContainerSampler();
  // `clock` must outlive the object. With a null `sample`, only other members cause pressure.
  Pressure(Sampler sample, Clock* clock) : sample_(std::move(sample)), clock_(*clock) {}

  // Call before admitting a write with `bytes` of arguments. Samples the usage every few megabytes.
  Verdict Admit(uint64_t bytes) KIWI_EXCLUDES(mu_) {
    if (sample_ != nullptr && verdict_.load(std::memory_order_relaxed) == Verdict::kAdmit)
      Spend(bytes);
    return verdict_.load(std::memory_order_relaxed);
  }
  // Samples the usage, and returns the report for the other members. Call it ten times a second.
  Report Tick(const Relief& relief) KIWI_EXCLUDES(mu_);
  // A report holds until the next one from that member, and for at most a second.
  void OnReport(raft::NodeId from, const Report& report) KIWI_EXCLUDES(mu_);

  // Returns true above 80 %.
  bool high() const { return high_.load(std::memory_order_relaxed); }
  // Returns how far below maxmemory eviction should aim.
  uint64_t cut_bytes() const { return cut_bytes_.load(std::memory_order_relaxed); }
  // The size at which eviction must aim so that the data fit the smallest member; 0: any.
  uint64_t cap_bytes() const { return cap_bytes_.load(std::memory_order_relaxed); }
  void SetCap(uint64_t bytes) { cap_bytes_ = bytes; }
  // The size of the data, cold or not, at which this node's tier is full; 0 while it has room.
  uint64_t tier_capacity() const { return tier_capacity_.load(std::memory_order_relaxed); }
  void SetTierCapacity(uint64_t bytes) { tier_capacity_ = bytes; }
  // Returns the lower of `maxmemory` and the tier's capacity, or 0 if neither is set.
  uint64_t LimitInForce(uint64_t maxmemory) const {
    const uint64_t capacity = tier_capacity();
    return capacity != 0 && (maxmemory == 0 || capacity < maxmemory) ? capacity : maxmemory;
  }
  // Says how this node's own pressure affects clients. Returns an empty string if it does not.
  std::string Describe() const KIWI_EXCLUDES(mu_);

 private:
  struct Heard {
    Report report;
    int64_t at_ns = 0;
  };

  void Spend(uint64_t bytes) KIWI_EXCLUDES(mu_);
  void Sample() KIWI_REQUIRES(mu_);
  void Publish() KIWI_REQUIRES(mu_);

  const Sampler sample_;
  Clock& clock_;
  std::atomic<int64_t> credit_{0};  // The bytes left until the next sample.
  std::atomic<bool> high_{false};
  std::atomic<uint64_t> cap_bytes_{0};
  std::atomic<uint64_t> tier_capacity_{0};
  // These two include the reports of the other members.
  std::atomic<Verdict> verdict_{Verdict::kAdmit};
  std::atomic<uint64_t> cut_bytes_{0};

  mutable Mutex mu_;
  Usage usage_ KIWI_GUARDED_BY(mu_);
  Verdict own_verdict_ KIWI_GUARDED_BY(mu_) = Verdict::kAdmit;
  uint64_t own_cut_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  int64_t waits_since_ns_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<raft::NodeId, Heard> members_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::memory

#include "upkeep/pressure_control.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "engine/engine.h"
#include "keyspace/tier/tier.h"

namespace kiwi::upkeep {
namespace {

constexpr rpc::Notice<memory::Pressure::Report> kPressureReport("memory.pressure");
// A snapshot stops waiting if the data do not shrink for this long. The remaining keys may not be
// evictable, or the quorum may need that member.
constexpr int64_t kShrinkStallNsMax = 10'000'000'000;

}  // namespace

PressureControl::PressureControl(memory::Pressure* pressure, engine::Engine* engine,
                                 request::MemoryLimiter* limiter, const Defragmenter* defragmenter,
                                 peers::PeerCalls* peers, uint64_t capacity_bytes)
    : pressure_(*pressure),
      engine_(*engine),
      limiter_(*limiter),
      defragmenter_(*defragmenter),
      peers_(*peers),
      capacity_bytes_(capacity_bytes) {
  peers_.Serve(kPressureReport, [this](raft::NodeId from, const memory::Pressure::Report& report) {
    pressure_.OnReport(from, report);
    MutexLock lock(mu_);
    if (report.capacity_bytes != 0) capacities_[from] = report.capacity_bytes;
  });
  if (capacity_bytes_ == 0) return;
  const auto announce = [this](raft::NodeId peer) {
    peers_.Notify(peer, kPressureReport, {.capacity_bytes = capacity_bytes_});
  };
  const auto forget = [this](raft::NodeId peer) {
    MutexLock lock(mu_);
    capacities_.erase(peer);
  };
  peers_.Watch({.on_up = announce, .on_silent = forget});
}

void PressureControl::Tick() {
  // Users of a durable node count on keeping everything that fits into maxmemory, unless the
  // container is too small for that.
  const bool oversized = limiter_.limit_bytes() > container_bytes_ / 4 * 3;
  // A tier spills instead, because evicting its idlest keys would free almost no memory.
  const bool may_cut = (!engine_.disk().persistent() || oversized) &&
                       limiter_.evictor().enabled() && keyspace::Tier::Get() == nullptr;
  const memory::Pressure::Report report =
      pressure_.Tick({.defragmenting = defragmenter_.percent() != 0,
                      .data_bytes = engine_.keyspace().charged_bytes(),
                      .maxmemory = may_cut ? limiter_.limit_bytes() : 0});
  if (report != memory::Pressure::Report() || report != sent_)
    peers_.NotifyAll(kPressureReport, report);
  sent_ = report;
  MutexLock lock(mu_);
  UpdateCap();
}

void PressureControl::UpdateCap() {
  uint64_t least = capacity_bytes_;
  bool differ = false;
  for (const auto& [id, bytes] : capacities_) {
    least = std::min(least, bytes);
    differ = differ || bytes != capacity_bytes_;
  }
  // Once the last large member has stopped, the cap must last until maxmemory has followed.
  const uint64_t maxmemory = limiter_.maxmemory();
  const bool lasts =
      std::exchange(last_maxmemory_, maxmemory) == maxmemory && pressure_.cap_bytes() == least;
  const uint64_t cap =
      (differ || lasts) && least < maxmemory && limiter_.evictor().enabled() ? least : 0;
  pressure_.SetCap(cap);

  const uint64_t data_bytes = engine_.keyspace().charged_bytes();
  // With shards, maxmemory may have been lowered first, so that there is no cap.
  const bool evicts_enough = limiter_.evictor().enabled() && (cap != 0 || maxmemory <= least);
  if (!evicts_enough || data_bytes - data_bytes / 16 <= least) {
    if (std::exchange(shrunk_to_bytes_, 0) != 0) fitting_index_ = engine_.node().applied_index();
  } else if (shrunk_to_bytes_ == 0 || data_bytes < shrunk_to_bytes_) {
    shrunk_to_bytes_ = data_bytes;
    shrunk_at_ns_ = SystemClock().MonotonicNs();
  }
}

Result<raft::LogIndex> PressureControl::OldestFittingIndex(raft::NodeId peer) {
  MutexLock lock(mu_);
  if (capacity_bytes_ != 0 && !capacities_.contains(peer))
    return Status(StatusCode::kNetwork, "the peer has not reported its memory limit yet");
  UpdateCap();
  if (shrunk_to_bytes_ != 0 && SystemClock().MonotonicNs() - shrunk_at_ns_ < kShrinkStallNsMax)
    return Status(StatusCode::kBusy, "the cache is shrinking");
  return fitting_index_;
}

}  // namespace kiwi::upkeep

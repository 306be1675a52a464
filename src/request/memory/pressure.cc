#include "request/memory/pressure.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "base/metrics/report.h"
#include "base/process.h"

namespace kiwi::memory {
namespace {

constexpr uint64_t kHighPercent = 80;
constexpr uint64_t kGoalPercent = 85;
constexpr uint64_t kCriticalPercent = 90;
// A byte of arguments may take this many bytes of memory until the next sample.
constexpr uint64_t kMemoryPerByte = 8;
constexpr uint64_t kCreditBytesMin = 1 << 20;
constexpr uint64_t kBytesPerWrite = 64;
// An application is better off with an error than with a longer wait.
constexpr int64_t kPressureWaitNsMax = 3000 * kNsPerMs;
constexpr int64_t kReportValidNs = 1000 * kNsPerMs;

}  // namespace

Pressure::Sampler Pressure::ContainerSampler() {
  return LimitBytes() == PhysicalBytes() ? Sampler() : ReadUsage;
}

void Pressure::Spend(uint64_t bytes) {
  const auto cost = static_cast<int64_t>(bytes + kBytesPerWrite);
  if (credit_.fetch_sub(cost, std::memory_order_relaxed) > cost) return;
  MutexLock lock(mu_);
  if (credit_.load(std::memory_order_relaxed) <= 0) Sample();
  Publish();
}

void Pressure::Sample() {
  usage_ = sample_().value_or(Usage());
  if (usage_.BytesAbove(kHighPercent) != 0) {
    ReleaseFreeMemory();
    usage_ = sample_().value_or(Usage());
  }
  high_ = usage_.BytesAbove(kHighPercent) != 0;
  credit_ = static_cast<int64_t>(
      std::max(kCreditBytesMin, usage_.BytesBelow(kCriticalPercent) / kMemoryPerByte));
  if (usage_.BytesAbove(kCriticalPercent) == 0) {
    own_verdict_ = Verdict::kAdmit;
  } else if (own_verdict_ == Verdict::kAdmit) {
    own_verdict_ = Verdict::kWait;
    waits_since_ns_ = clock_.MonotonicNs();
  }
}

Pressure::Report Pressure::Tick(const Relief& relief) {
  MutexLock lock(mu_);
  const int64_t now_ns = clock_.MonotonicNs();
  if (sample_ != nullptr) Sample();
  // Scattered evictions free few pages until they are followed by defragmentation. So the next cut
  // waits for both.
  const uint64_t slack = std::min(relief.maxmemory, usage_.limit_bytes) / 64;
  const auto evicting = [&relief, slack](uint64_t cut) {
    return cut != 0 && relief.data_bytes + cut > relief.maxmemory + slack;
  };
  if (own_verdict_ == Verdict::kAdmit) {
    own_cut_bytes_ -= std::min(own_cut_bytes_, usage_.BytesBelow(kHighPercent) / kMemoryPerByte);
  } else if (!relief.defragmenting && !evicting(own_cut_bytes_)) {
    const uint64_t unused = relief.maxmemory - std::min(relief.maxmemory, relief.data_bytes);
    own_cut_bytes_ = unused + usage_.BytesAbove(kGoalPercent);
  }
  // maxmemory may be several times as large as the container.
  const uint64_t kept_min = std::min(relief.maxmemory, usage_.limit_bytes) / 2;
  own_cut_bytes_ = std::min(own_cut_bytes_, relief.maxmemory - kept_min);
  const bool hopeful = relief.defragmenting || evicting(own_cut_bytes_);
  if (own_verdict_ == Verdict::kWait && (!hopeful || now_ns - waits_since_ns_ > kPressureWaitNsMax))
    own_verdict_ = Verdict::kRefuse;
  std::erase_if(members_,
                [now_ns](const auto& item) { return now_ns - item.second.at_ns > kReportValidNs; });
  Publish();
  return {.waits = own_verdict_ == Verdict::kWait, .cut_bytes = own_cut_bytes_};
}

void Pressure::OnReport(raft::NodeId from, const Report& report) {
  MutexLock lock(mu_);
  members_[from] = {.report = report, .at_ns = clock_.MonotonicNs()};
  Publish();
}

void Pressure::Publish() {
  Verdict verdict = own_verdict_;
  uint64_t cut_bytes = own_cut_bytes_;
  for (const auto& [id, heard] : members_) {
    if (heard.report.waits) verdict = std::max(verdict, Verdict::kWait);
    cut_bytes = std::max(cut_bytes, heard.report.cut_bytes);
  }
  verdict_ = verdict;
  cut_bytes_ = cut_bytes;
}

std::string Pressure::Describe() const {
  MutexLock lock(mu_);
  if (own_verdict_ != Verdict::kRefuse && own_cut_bytes_ == 0) {
    const uint64_t cap = cap_bytes();
    if (cap == 0) return {};
    return fmt::format(
        "a member's container is too small for maxmemory, so the cache stays below {}",
        metrics::HumanBytes(cap));
  }
  return fmt::format(
      "the container uses {} of its {}, so {}", metrics::HumanBytes(usage_.unreclaimable_bytes),
      metrics::HumanBytes(usage_.limit_bytes),
      own_verdict_ == Verdict::kRefuse
          ? "writes that add memory are refused"
          : "the cache stays " + metrics::HumanBytes(own_cut_bytes_) + " below maxmemory");
}

}  // namespace kiwi::memory

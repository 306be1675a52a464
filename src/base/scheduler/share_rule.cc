#include "base/scheduler/share_rule.h"

#include <algorithm>
#include <utility>

namespace kiwi::scheduler {
namespace {

constexpr double kSaturatedBusy = 0.7;
// A node that is busy with other work makes no user dominant, however the small loads compare.
constexpr double kTopLoadMin = 0.1;
// The periods of the moving averages. Two samples show saturation, which is sooner than clients'
// timeouts can open a circuit.
constexpr double kBusyPeriodNs = 200e6;
constexpr double kLoadPeriodNs = 400e6;
constexpr int64_t kRelapseNs = 1'000'000'000;
constexpr int64_t kHoldNsMax = 16 * ShareRule::kHoldNs;
// The contention after a lone request, and what each further sample with a request adds to it.
constexpr int64_t kContentionNsMin = 200'000'000;
constexpr int64_t kContentionStepNs = 1'000'000'000;

}  // namespace

void ShareRule::Sample(std::span<User* const> users, const Node& node, int64_t now_ns) {
  const int64_t before_ns = std::exchange(sampled_ns_, now_ns);
  const auto elapsed_ns = static_cast<double>(std::max<int64_t>(1, now_ns - before_ns));
  const auto average = [&](double& mean, double value, double period_ns) {
    if (before_ns != 0) mean += (value - mean) * std::min(1.0, elapsed_ns / period_ns);
  };
  average(busy_, node.busy, kBusyPeriodNs);
  if (busy_ >= kSaturatedBusy / 2 || node.shedding) busy_until_ns_ = now_ns + kHoldNs;
  shedding_ = node.shedding;
  double top_load = kTopLoadMin;
  for (User* const user : users) {
    const auto used_ns = static_cast<double>(std::exchange(user->used_ns_, 0));
    average(user->load_, used_ns / elapsed_ns, kLoadPeriodNs);
    top_load = std::max(top_load, user->load_);
  }
  any_dominant_ = false;
  for (User* const user : users) {
    Judge(*user, top_load, node, now_ns);
    any_dominant_ |= user->dominant_;
  }
  contended_until_ns_ = 0;
  for (User* const user : users) {
    if (user->dominant_ || !any_dominant_) user->contends_until_ns_ = 0;
    contended_until_ns_ = std::max(contended_until_ns_, user->contends_until_ns_);
  }
}

void ShareRule::Judge(User& user, double top_load, const Node& node, int64_t now_ns) const {
  if (!user.dominant_) {
    if (busy_ < kSaturatedBusy || user.load_ < top_load / 2) return;
    const bool relapses = user.until_ns_ != 0 && now_ns - user.until_ns_ < kRelapseNs;
    user.hold_ns_ = relapses ? std::min(2 * user.hold_ns_, kHoldNsMax) : kHoldNs;
    user.dominant_ = true;
  }
  if (user.load_ >= top_load / 4 || node.shedding) user.until_ns_ = now_ns + user.hold_ns_;
  if (now_ns < std::min(user.until_ns_, busy_until_ns_)) return;
  user.dominant_ = false;
  user.until_ns_ = now_ns;
}

bool ShareRule::OnRequest(User& user, int64_t now_ns, bool waits) {
  if (!any_dominant_ || user.dominant_) return false;
  const int64_t least_ns = waits || shedding_ ? kContentionNs : kContentionNsMin;
  user.contends_until_ns_ = std::clamp(user.contends_until_ns_ + kContentionStepNs,
                                       now_ns + least_ns, now_ns + kContentionNs);
  const bool begins = contended_until_ns_ <= now_ns;
  contended_until_ns_ = std::max(contended_until_ns_, user.contends_until_ns_);
  return begins;
}

}  // namespace kiwi::scheduler

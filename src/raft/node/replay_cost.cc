#include "raft/node/replay_cost.h"

#include <algorithm>
#include <ctime>

#include "base/clock.h"

namespace kiwi::raft {

// --- ReplayTimer ---

namespace {

constexpr int64_t kLongEntryNs = 1'000'000;
// A long entry is charged the processor time since the thread's last sample. So this interval
// bounds both the error for one entry and the rate of system calls.
constexpr uint64_t kProcessorSampleNs = 10'000'000;

struct ApplyingThread {
  uint64_t sampled_at = 0;  // ticks
  int64_t processor_ns = 0;
  uint64_t excluded_ns = 0;  // since the timer started

  void Sample(uint64_t now) {
    sampled_at = now;
    processor_ns = ThreadProcessorNs();
  }
};

thread_local ApplyingThread t_applying;

}  // namespace

int64_t ThreadProcessorNs() {
  timespec used{};
  clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
  return int64_t{used.tv_sec} * 1'000'000'000 + used.tv_nsec;
}

ReplayTimer::ReplayTimer(uint64_t start) : start_(start) {
  t_applying.excluded_ns = 0;
  if (Ticks::ToNs(t_applying.sampled_at, start) > kProcessorSampleNs) t_applying.Sample(start);
}

int64_t ReplayTimer::Stop(uint64_t end) const {
  const uint64_t elapsed_ns = Ticks::ToNs(start_, end);
  const auto own_ns =
      static_cast<int64_t>(elapsed_ns - std::min(elapsed_ns, t_applying.excluded_ns));
  if (own_ns < kLongEntryNs) return own_ns;
  const int64_t before_ns = t_applying.processor_ns;
  t_applying.Sample(end);
  return std::min(own_ns, t_applying.processor_ns - before_ns);
}

ReplayTimer::Exclusion::Exclusion() : start_(Ticks::Now()) {}

ReplayTimer::Exclusion::~Exclusion() {
  t_applying.excluded_ns += Ticks::ToNs(start_, Ticks::Now());
}

int64_t LogReadNs(uint64_t entry_bytes) {
  constexpr int64_t kNsPerEntry = 1000;
  constexpr int64_t kNsPerByte = 2;
  return kNsPerEntry + kNsPerByte * static_cast<int64_t>(entry_bytes);
}

// --- CheckpointCost ---

namespace {

// The disk is charged at a fixed rate, because one slow sync would distort a measured one.
constexpr double kDiskNsPerByte = 1;
// The cost of data that no checkpoint of this process has measured yet.
constexpr double kUnmeasuredNsPerByte = 2;

}  // namespace

void CheckpointCost::Record(uint64_t state_bytes, uint64_t saved_bytes, int64_t processor_ns) {
  last_state_bytes_ = state_bytes;
  last_ns_ = static_cast<double>(processor_ns) + kDiskNsPerByte * static_cast<double>(saved_bytes);
}

// Growth is not extrapolated from the last checkpoint, because a small one is mostly fixed costs.
int64_t CheckpointCost::EstimateNs(uint64_t state_bytes) const {
  const auto now = static_cast<double>(state_bytes);
  const auto then = static_cast<double>(last_state_bytes_);
  return static_cast<int64_t>(now < then ? last_ns_ * now / then
                                         : last_ns_ + kUnmeasuredNsPerByte * (now - then));
}

// --- ReplayLimit ---

namespace {

constexpr double kToleratedReplayNs = 1.5e9;
// A shutdown tolerates only this share of it, because no client competes with its checkpoint.
constexpr double kToleratedShareAtShutdown = 1.0 / 3;
// An applier that is never idle runs this many times the cost of a checkpoint between two of them.
constexpr double kRestPerCheckpoint = 5;

// Returns how far the operator has raised the log growth between checkpoints above its default.
double RaisedBy(const CheckpointPolicy& policy) {
  return std::max(1.0, static_cast<double>(policy.growth_bytes) /
                           static_cast<double>(CheckpointPolicy().growth_bytes));
}

}  // namespace

ReplayLimit::ReplayLimit(const CheckpointPolicy& policy, int64_t checkpoint_ns, double stagger)
    : checkpoint_ns_(static_cast<double>(checkpoint_ns)),
      tolerated_ns_(kToleratedReplayNs * RaisedBy(policy) * stagger),
      weighted_ns_(checkpoint_ns_ * static_cast<double>(policy.growth_percent) / 100 * stagger) {}

// The product of replay and rest lets a node trade one for the other: the less busy its applier,
// the shorter the replay, and the smaller the share of time that goes to checkpoints.
bool ReplayLimit::Due(int64_t replay_ns, int64_t rest_ns) const {
  const auto replay = static_cast<double>(replay_ns);
  const auto rest = static_cast<double>(rest_ns);
  const double rest_min = kRestPerCheckpoint * weighted_ns_;
  return replay >= std::max(tolerated_ns_, weighted_ns_) &&
         std::min(replay, rest) * rest >= rest_min * rest_min;
}

bool ReplayLimit::Urgent(int64_t replay_ns, int64_t growth_ns, double progress) const {
  return static_cast<double>(replay_ns) >= tolerated_ns_ &&
         static_cast<double>(growth_ns) > progress * std::max(tolerated_ns_ / 8, weighted_ns_);
}

bool ReplayLimit::PaysAtShutdown(int64_t replay_ns, double progress, int64_t time_left_ns) const {
  const double needed_ns = checkpoint_ns_ * (1 - progress);
  return needed_ns < static_cast<double>(time_left_ns) &&
         static_cast<double>(replay_ns) >=
             std::max(tolerated_ns_ * kToleratedShareAtShutdown, needed_ns);
}

}  // namespace kiwi::raft

#include "raft/node/handover.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "base/runtime/runtime.h"
#include "raft/core/quorum.h"

namespace kiwi::raft {

// --- SlowDiskDetector ---

SlowDiskDetector::Verdict SlowDiskDetector::Observe(const Sample& sample) {
  constexpr int64_t kDiskLagShareDivisor = 10;
  // Cap the time between samples, because a pause of the whole process says nothing about its disk.
  const int64_t elapsed_ns =
      std::min(sample.now_ns - last_sample_ns_.value_or(sample.now_ns), kToleranceNs / 8);
  last_sample_ns_ = sample.now_ns;
  lag_ns_ = std::max<int64_t>(0, lag_ns_ - elapsed_ns / kDiskLagShareDivisor);
  if (watched_ && sample.persisted_index >= watched_->index) watched_.reset();
  if (!watched_) {
    if (sample.persisted_index < sample.last_index)
      watched_ = {.index = sample.last_index, .since_ns = sample.now_ns};
    return Verdict::kHealthy;
  }

  const int64_t age_ns = sample.now_ns - watched_->since_ns;
  if (!watched_->peers_took_ns && sample.commit_index >= watched_->index)
    watched_->peers_took_ns = age_ns;
  const bool lags = watched_->peers_took_ns &&
                    age_ns >= std::max(kLagNsMin, kLagFactor * *watched_->peers_took_ns);
  watched_->uncounted_ns += elapsed_ns;
  if (lags) lag_ns_ += std::exchange(watched_->uncounted_ns, 0);
  if (lag_ns_ < kToleranceNs) return Verdict::kHealthy;
  lag_ns_ = kToleranceNs;
  return age_ns >= kToleranceNs ? Verdict::kHung : Verdict::kSlow;
}

// --- Handover ---

namespace {

// Minimum intervals before a node that has handed over for a slow or a full disk does so again.
// Disks that all stall in turn would otherwise pass the leadership round forever.
constexpr int64_t kSlowCooldownNs = 600'000'000'000;
constexpr int64_t kFullCooldownNs = 30'000'000'000;
// Leaves time for another attempt at a failed transfer.
constexpr int64_t kRenewTermAfterNs = 3'000'000'000;

struct Matches {
  LogIndex own_match = 0;
  NodeId best_voter = kNoNode;  // the reachable voter with the longest log
  LogIndex best_match = 0;
};

bool MayTakeOver(const Core::PeerProgress& peer) {
  return !peer.learner && peer.recently_active && !peer.unreachable;
}

Matches MatchesOf(const Core& core) {
  Matches matches;
  for (const Core::PeerProgress& peer : core.GetProgress()) {
    if (peer.id == core.id()) {
      matches.own_match = peer.match;
    } else if (MayTakeOver(peer) &&
               (matches.best_voter == kNoNode || peer.match > matches.best_match)) {
      matches.best_voter = peer.id;
      matches.best_match = peer.match;
    }
  }
  return matches;
}

// The core tells `target` to campaign only once that has stored the whole log.
Status TransferAfterEmptyEntry(Core& core, NodeId target) {
  if (target != core.id() && IsVoter(core.membership(), target)) (void)core.Propose(nullptr);
  return core.TransferLeadership(target);
}

}  // namespace

// Prefers the longest log, but avoids a node that has just restarted. Cluster clients reconnect to
// it with a backoff, and valkey-glide holds redirected commands until its next attempt.
NodeId Handover::ChooseSuccessor(const Core& core) const {
  constexpr int64_t kBackoffNsMax = 10'000'000'000;
  constexpr LogIndex kLagEntriesMax = 64;
  const int64_t long_ago_ns = clock_->MonotonicNs() - kBackoffNsMax;
  const auto back_since_ns = [&](NodeId id) {
    const auto found = unreachable_ns_.find(id);
    return found == unreachable_ns_.end() ? long_ago_ns : std::max(long_ago_ns, found->second);
  };
  const Matches matches = MatchesOf(core);
  NodeId chosen = matches.best_voter;
  for (const Core::PeerProgress& peer : core.GetProgress()) {
    if (peer.id != core.id() && MayTakeOver(peer) &&
        peer.match + kLagEntriesMax >= matches.best_match &&
        back_since_ns(peer.id) < back_since_ns(chosen))
      chosen = peer.id;
  }
  return chosen;
}

Status Handover::Transfer(NodeId target) {
  Status status(StatusCode::kUnavailable, "no other voter is reachable");
  driver_->Update([&](Core& core) {
    if (target == kNoNode) target = ChooseSuccessor(core);
    if (target != kNoNode) status = TransferAfterEmptyEntry(core, target);
  });
  return status;
}

void Handover::StepDown(int64_t timeout_ms) {
  NodeId target = kNoNode;
  // The target may be stopping too, as when a whole cluster shuts down.
  const auto keep_or_replace_target = [this, &target](Core& core) {
    for (const Core::PeerProgress& peer : core.GetProgress()) {
      if (peer.id == target && MayTakeOver(peer)) return;
    }
    target = ChooseSuccessor(core);
    if (target != kNoNode) (void)TransferAfterEmptyEntry(core, target);
  };
  const bool ended = runtime::System().After(timeout_ms * 1ms).Poll([&] {
    if (!leads()) return true;
    driver_->Update(keep_or_replace_target);
    return target == kNoNode;
  });
  if (!ended) KIWI_LOG(kWarn, "no other node took over the leadership in time peer={}", target);
}

void Handover::NoteGivingWay() {
  constexpr int64_t kRememberedNs = 600'000'000'000;
  gave_way_until_ns_ = clock_->MonotonicNs() + kRememberedNs;
}

void Handover::Tick(bool short_of_space) {
  if (!leads()) {
    if (std::exchange(watch_.leaving_as_slow, false)) left_as_slow_ns_ = clock_->MonotonicNs();
    return;
  }
  driver_->Update([&](Core& core) {
    if (core.role() != Role::kLeader || core.votes_alone()) return;
    const int64_t now_ns = clock_->MonotonicNs();
    if (watch_.term != core.term()) watch_ = {.term = core.term()};
    for (const Core::PeerProgress& peer : core.GetProgress()) {
      if (peer.unreachable) unreachable_ns_[peer.id] = now_ns;
    }
    CheckDisk(core, now_ns, short_of_space);
    RegainLease(core, now_ns);
  });
}

void Handover::RegainLease(Core& core, int64_t now_ns) {
  // The election needs this node's disk, and those of a quorum.
  if (!core.lease_forfeited() || driver_->storage_failed() || progress_->disk_stalled() ||
      progress_->writes_stalled())
    return watch_.lease_forfeited_ns.reset();
  if (!watch_.lease_forfeited_ns) watch_.lease_forfeited_ns = now_ns;
  if (now_ns - *watch_.lease_forfeited_ns < kRenewTermAfterNs) return;
  core.RenewTerm();
  if (core.term() != watch_.term)
    KIWI_LOG(kInfo, "starting a new term, because a failed transfer has ended this leader's lease");
}

void Handover::CheckDisk(Core& core, int64_t now_ns, bool short_of_space) {
  using Verdict = SlowDiskDetector::Verdict;
  const Matches matches = MatchesOf(core);
  const Verdict verdict = watch_.detector.Observe({.now_ns = now_ns,
                                                   .last_index = core.last_index(),
                                                   .commit_index = core.commit_index(),
                                                   .persisted_index = matches.own_match});
  const bool failed = driver_->storage_failed();
  const int64_t since_left_ns = left_as_slow_ns_ ? now_ns - *left_as_slow_ns_ : INT64_MAX;
  const bool slow = (verdict == Verdict::kSlow && since_left_ns >= kSlowCooldownNs) ||
                    (short_of_space && since_left_ns >= kFullCooldownNs);
  if (matches.best_voter == kNoNode) return;
  if (watch_.probe == 0) {
    if (!failed && !slow && verdict != Verdict::kHung) return;
    if (watch_.attempt_ns && now_ns - *watch_.attempt_ns < options_.storage_retry_ms * kNsPerMs)
      return;
    if (const Result<ProposeResult> probe = core.Propose(nullptr); probe.ok())
      watch_.probe = probe->index;
    watch_.disk = failed ? "failed" : !slow ? "hung" : short_of_space ? "full" : "slow";
    watch_.leaving_as_slow = slow && !failed;
    return;
  }
  if (!watch_.leaving_as_slow && !failed && matches.own_match >= watch_.probe) {
    watch_.probe = 0;  // The disk works again.
    return;
  }
  if (std::min(core.commit_index(), matches.best_match) < watch_.probe) return;

  if (!watch_.attempt_ns) {
    KIWI_LOG(kWarn, "handing over the leadership because of this node's disk disk={} peer={}",
             watch_.disk, matches.best_voter);
  }
  NoteGivingWay();
  watch_.probe = 0;
  watch_.attempt_ns = now_ns;
  (void)core.TransferLeadership(matches.best_voter);
}

}  // namespace kiwi::raft

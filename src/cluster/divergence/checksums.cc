#include "cluster/divergence/checksums.h"

#include <algorithm>
#include <optional>
#include <string>
#include <utility>

#include "base/check.h"

namespace kiwi::membership {

// --- ChecksumJudge ---

using keyspace::ChecksumSample;

void ChecksumJudge::OnReport(raft::NodeId from, ChecksumReport report, int64_t now_ms) {
  KIWI_DCHECK(!report.samples.empty(), "decoding rejects a report without samples");
  std::erase_if(reports_, [&](const auto& known) { return !IsWitness(known.first, now_ms); });
  reports_[from] = {.report = std::move(report), .at_ms = now_ms};
}

bool ChecksumJudge::IsWitness(raft::NodeId member, int64_t now_ms) const {
  const auto found = reports_.find(member);
  return found != reports_.end() && !found->second.report.diverged &&
         now_ms - found->second.at_ms <= kReportLifeMs;
}

std::map<uint64_t, size_t> ChecksumJudge::CountVotes(const ChecksumSample& own,
                                                     const std::vector<raft::NodeId>& voters,
                                                     int64_t now_ms) const {
  std::map<uint64_t, size_t> votes;
  for (const raft::NodeId voter : voters) {
    if (voter == self_) {
      ++votes[own.value];
    } else if (IsWitness(voter, now_ms)) {
      const std::vector<ChecksumSample>& samples = reports_.at(voter).report.samples;
      const auto same = std::ranges::find_if(
          samples, [&](const ChecksumSample& sample) { return sample.Comparable(own); });
      if (same != samples.end()) ++votes[same->value];
    }
  }
  return votes;
}

// Searches backwards for the newest sample on which a majority agrees, and returns kDiverged if
// this node's checksum differs there. Later samples have no majority, so a difference in them can
// only result in kDisputed.
ChecksumJudge::Verdict ChecksumJudge::Judge(const std::vector<ChecksumSample>& own,
                                            const std::vector<raft::NodeId>& voters,
                                            int64_t now_ms) {
  raft::LogIndex open_index = 0;
  for (size_t i = own.size(); i-- > 0;) {
    if (own[i].index == 0) break;
    const std::map<uint64_t, size_t> votes = CountVotes(own[i], voters, now_ms);
    const auto majority = std::ranges::find_if(
        votes, [&](const auto& value) { return value.second > voters.size() / 2; });
    if (majority != votes.end()) {
      if (majority->first == own[i].value) break;
      differing_since_ms_.reset();
      return {.outcome = Outcome::kDiverged, .index = own[i].index};
    }
    if (votes.size() > 1) open_index = own[i].index;
  }
  if (open_index == 0) {
    differing_since_ms_.reset();
    return {};
  }
  if (!differing_since_ms_) differing_since_ms_ = now_ms;
  if (now_ms - *differing_since_ms_ < kDisputeAfterMs) return {};
  return {.outcome = Outcome::kDisputed, .index = open_index};
}

bool ChecksumJudge::NeedsRestart(const ChecksumSample& latest, int64_t now_ms) const {
  return std::ranges::any_of(reports_, [&](const auto& known) {
    const ChecksumSample& theirs = known.second.report.samples.back();
    // Require that both nodes have applied the later of the two start indexes. A node that is still
    // behind that index may restart its checksum there anyway, once it catches up.
    return IsWitness(known.first, now_ms) && theirs.since != latest.since &&
           std::max(theirs.since, latest.since) <= std::min(theirs.index, latest.index);
  });
}

// --- ChecksumExchange ---

constexpr rpc::Notice<ChecksumReport> kChecksums("members.checksums");

ChecksumExchange::ChecksumExchange(peers::PeerCalls* calls) : calls_(*calls) {
  calls_.Serve(kChecksums, [this](raft::NodeId from, ChecksumReport report) {
    MutexLock lock(mu_);
    reports_[from] = std::move(report);
  });
}

void ChecksumExchange::Broadcast(const ChecksumReport& report) {
  calls_.NotifyAll(kChecksums, report);
}

std::map<raft::NodeId, ChecksumReport> ChecksumExchange::TakeReports() {
  MutexLock lock(mu_);
  return std::exchange(reports_, {});
}

}  // namespace kiwi::membership

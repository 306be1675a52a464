#include "cluster/health/leader_watch.h"

#include <algorithm>
#include <bit>
#include <string>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "raft/core/quorum.h"
#include "raft/node/node.h"

namespace kiwi::membership {
namespace {

// The request says whether the follower should send pings.
constexpr rpc::Method<bool, FollowerReport> kAskLeaderReport{"leader.report", 10s};
constexpr rpc::Method<std::string, std::string> kEchoPing{"leader.echo", 500ms};
constexpr int64_t kFailedPingNs = kEchoPing.timeout.count();

// A round has about this many pings. The number is prime, so that they fall on all phases of a
// processor quota's period.
constexpr int kPingsPerRound = 17;
// One ping in each round fills even a jumbo frame, so that a wrong MTU shows in either direction.
constexpr size_t kLargePingBytes = 9216;
constexpr int kPingRoundsAfterWrite = 2;
constexpr int kRoundsPerReportMax = 3;

// The leader is late in a round if its delay exceeds kLateFactor times the quorum's by kLateNsMin.
constexpr int64_t kLateFactor = 4;
constexpr int64_t kLateNsMin = 2 * kNsPerMs;
constexpr int kLateRoundsOfEight = 5;
constexpr int kStalledRoundsMax = 3;
// A leader is faster than its predecessor once it has been on time for this many rounds.
constexpr int kTimelyRoundsMin = 3;
constexpr int64_t kInheritedRoundsMax = 600;

constexpr uint64_t kLargeEntryBytes = 256 << 10;

bool FindsLeaderSlow(const FollowerReport& report) {
  return std::popcount(report.late_rounds) >= kLateRoundsOfEight;
}

// Returns true if more bytes have arrived than pings, small messages and `entries` ordinary entries
// explain. A large entry or a snapshot is then on its way.
bool ReceivesBulk(const raft::PeerLinkStats& before, const raft::PeerLinkStats& now,
                  uint64_t entries) {
  constexpr uint64_t kSmallMessageBytes = 512;
  const uint64_t messages = now.messages_received - before.messages_received +
                            now.services_received - before.services_received;
  return now.bytes_received - before.bytes_received >
         2 * kLargePingBytes + messages * kSmallMessageBytes + entries * kLargeEntryBytes;
}

}  // namespace

// --- PingDelay ---

void PingDelay::Add(std::optional<int64_t> round_trip_ns) {
  // After a failure, the peer may come back in another place.
  shortest_ns_ = round_trip_ns ? std::min(shortest_ns_, *round_trip_ns) : INT64_MAX;
  sum_ns_ += round_trip_ns ? *round_trip_ns - shortest_ns_ : kFailedPingNs;
  ++count_;
}

std::optional<int64_t> PingDelay::TakeMean() {
  if (count_ == 0) return std::nullopt;
  return std::exchange(sum_ns_, 0) / std::exchange(count_, 0);
}

// --- LeaderJudge ---

LeaderJudge::LeaderJudge(const FollowerReport& of_predecessor)
    : inherits_slowness_(FindsLeaderSlow(of_predecessor)) {}

LeaderJudge::Verdict LeaderJudge::EndRound(const raft::Membership& membership,
                                           const Sample& sample) {
  const auto quorum_says = [&](const auto& holds) {
    return raft::QuorumValue(membership, [&](raft::NodeId id) -> uint64_t {
             return raft::Contains(sample.active, id) && holds(reports_[id]) ? 1 : 0;
           }) != 0;
  };
  const bool stalled = sample.commit_index == previous_.commit_index &&
                       previous_.commit_index < previous_.last_index &&
                       quorum_says([](const FollowerReport& r) { return !r.occupied; });
  stalled_rounds_ = stalled ? stalled_rounds_ + 1 : 0;

  const bool recently_late = quorum_says(
      [](const FollowerReport& r) { return std::countr_zero(r.late_rounds) < kTimelyRoundsMin; });
  if (++rounds_ > (recently_late ? kInheritedRoundsMax : kTimelyRoundsMin + 1))
    inherits_slowness_ = false;

  bool writes = sample.last_index > previous_.commit_index;
  for (auto& [id, report] : reports_) {
    writes = writes || report.writes_wait;
    // A follower must repeat its excuse, because the leader's fault may keep reports from arriving.
    report = {.late_rounds = report.late_rounds};
  }
  ping_rounds_left_ = writes ? kPingRoundsAfterWrite : std::max(0, ping_rounds_left_ - 1);
  previous_ = sample;

  if (stalled_rounds_ >= kStalledRoundsMax) return Verdict::kStalled;
  if (!quorum_says(FindsLeaderSlow)) return Verdict::kHealthy;
  return inherits_slowness_ ? Verdict::kSlowLikePredecessor : Verdict::kSlow;
}

// --- LeaderWatch ---

LeaderWatch::LeaderWatch(raft::Node* node, const raft::Transport* transport,
                         peers::PeerCalls* calls)
    : node_(*node),
      transport_(*transport),
      calls_(*calls),
      thread_("kiwi-progress", &node->runtime(), runtime::Phase::kBeforeDrain) {
  calls_.Serve(kEchoPing, [](std::string padding) { return padding; });
  calls_.Serve(kAskLeaderReport,
               [this](raft::NodeId from, bool wants_pings) { return Report(from, wants_pings); });
}

Status LeaderWatch::Start() {
  return thread_.Start(runtime::Duration(RoundNs()), [this] { Tick(); });
}

// An operator who raises the election timeout wants more patience here too.
int64_t LeaderWatch::RoundNs() const {
  const raft::NodeOptions& options = node_.options();
  return std::max<int64_t>(1000 * kNsPerMs, options.core.election_ticks * options.tick_ns() / 2);
}

void LeaderWatch::Tick() {
  if (!node_.is_leader()) return SendPings();
  const int64_t now_ns = node_.runtime().NowNs();
  if (now_ns < round_end_ns_) return thread_.WakeAfter(runtime::Duration(round_end_ns_ - now_ns));
  round_end_ns_ = now_ns + RoundNs();
  EndRound();
}

void LeaderWatch::EndRound() {
  raft::Membership membership;
  LeaderJudge::Sample sample;
  raft::Term term = 0;
  node_.driver().Inspect([&](const raft::Core& core, const raft::Membership&) {
    membership = core.membership();
    term = core.term();
    sample.commit_index = core.commit_index();
    sample.last_index = core.last_index();
    for (const raft::Core::PeerProgress& peer : core.GetProgress()) {
      if (peer.id != core.id() && !peer.learner && peer.recently_active &&
          peer.pending_snapshot == 0)
        sample.active.push_back(peer.id);
    }
  });
  LeaderJudge::Verdict verdict = LeaderJudge::Verdict::kHealthy;
  bool wants_pings = false;
  {
    MutexLock lock(mu_);
    if (std::exchange(led_term_, term) != term)
      judge_ = LeaderJudge(std::exchange(seen_, Observation()).report);
    verdict = judge_.EndRound(membership, sample);
    wants_pings = judge_.wants_pings();
  }
  if (verdict == LeaderJudge::Verdict::kSlow || verdict == LeaderJudge::Verdict::kStalled)
    return GiveWay(verdict);
  static LogLimiter limiter(60'000);
  if (verdict == LeaderJudge::Verdict::kSlowLikePredecessor && limiter.Due())
    KIWI_LOG(kWarn, "this leader is slow like the previous one; check the nodes' processor quotas");
  transfer_tried_ = false;
  for (const raft::NodeId peer : sample.active) {
    calls_.Call(peer, kAskLeaderReport, wants_pings,
                [this, peer](const Result<FollowerReport>& report) {
                  MutexLock lock(mu_);
                  if (report.ok()) judge_.OnReport(peer, *report);
                });
  }
}

// A transfer pauses no client, but works only if this node can still replicate.
void LeaderWatch::GiveWay(LeaderJudge::Verdict verdict) {
  const bool slow = verdict == LeaderJudge::Verdict::kSlow;
  KIWI_LOG(kWarn,
           "giving up the leadership; check this node's network, MTU and processor quota "
           "reason=\"{}\"",
           slow ? "it answers far more slowly than the other voters"
                : "its entries do not reach the other voters");
  node_.handover().NoteGivingWay();
  if (slow && !std::exchange(transfer_tried_, true) &&
      node_.handover().Transfer(raft::kNoNode).ok())
    return;
  node_.driver().Update([this](raft::Core& core) {
    if (core.term() == led_term_) core.Resign();
  });
}

// Pings the leader, and the other voters by turns.
void LeaderWatch::SendPings() {
  raft::NodeId leader = raft::kNoNode;
  raft::NodeId other = raft::kNoNode;
  {
    MutexLock lock(mu_);
    if (seen_.pings_left == 0 || seen_.others.empty()) return;
    --seen_.pings_left;
    leader = seen_.leader;
    other = seen_.others[pings_sent_ % seen_.others.size()];
  }
  const std::string padding(++pings_sent_ % kPingsPerRound == 0 ? kLargePingBytes : 0, ' ');
  for (const raft::NodeId peer : {leader, other}) {
    const int64_t sent_ns = node_.runtime().NowNs();
    calls_.Call(peer, kEchoPing, padding, [this, peer, sent_ns](const Result<std::string>& echo) {
      const int64_t round_trip_ns = node_.runtime().NowNs() - sent_ns;
      MutexLock lock(mu_);
      pings_[peer].Add(echo.ok() ? std::optional(round_trip_ns) : std::nullopt);
    });
  }
  thread_.WakeAfter(runtime::Duration(RoundNs() / kPingsPerRound));
}

FollowerReport LeaderWatch::Report(raft::NodeId leader, bool wants_pings) {
  if (leader != node_.leader()) return {};
  raft::Membership membership;
  raft::LogIndex last_index = 0;
  bool busy = node_.storage_failed();
  node_.driver().Inspect([&](const raft::Core& core, const raft::Membership&) {
    membership = core.membership();
    last_index = core.last_index();
    busy = busy || core.log().persisted() < last_index || !core.MayHoldLease() ||
           core.applied_index() < core.commit_index();
  });
  raft::PeerLinkStats link = transport_.StatsOf(leader);
  const bool writes_wait = node_.proposer().AnyWaiting();

  MutexLock lock(mu_);
  const int64_t now_ns = node_.runtime().NowNs();
  if (seen_.leader != leader) {
    seen_ = Observation();
    seen_.leader = leader;
    seen_.at_ns = now_ns - RoundNs();
  }
  // Under packet loss, the leader's questions arrive in bursts, so rounds follow the clock.
  const int64_t rounds =
      std::min<int64_t>((now_ns - seen_.at_ns + RoundNs() / 2) / RoundNs(), kRoundsPerReportMax);
  if (rounds == 0) return seen_.report;
  seen_.others = membership.voters;
  std::erase_if(seen_.others, [&](raft::NodeId id) { return id == leader || id == node_.id(); });
  if (wants_pings && std::exchange(seen_.pings_left, kRoundsPerReportMax * kPingsPerRound) == 0)
    thread_.Wake();

  // A large transfer in either direction fills the network's queues, which delays pings too.
  const uint64_t entries = last_index - std::min(last_index, seen_.last_index);
  const bool receives_bulk = ReceivesBulk(seen_.link, link, entries);
  const bool sends_bulk =
      link.bytes_sent - seen_.link.bytes_sent > (entries + 1) * kLargeEntryBytes;
  const int64_t quorum_ns = TakeQuorumDelayNs(membership);
  const bool late = pings_[leader].TakeMean().value_or(0) > kLateFactor * quorum_ns + kLateNsMin &&
                    !receives_bulk && !sends_bulk;
  seen_.at_ns = now_ns;
  seen_.last_index = last_index;
  seen_.link = std::move(link);
  seen_.report = {.late_rounds = static_cast<uint8_t>((seen_.report.late_rounds << rounds) |
                                                      (late ? (1 << rounds) - 1 : 0)),
                  .occupied = busy || entries != 0 || receives_bulk || quorum_ns >= kFailedPingNs,
                  .writes_wait = writes_wait};
  return seen_.report;
}

int64_t LeaderWatch::TakeQuorumDelayNs(const raft::Membership& membership) {
  std::vector<int64_t> delays_ns = {0};  // This node is part of the quorum.
  for (const raft::NodeId id : seen_.others) {
    int64_t& delay_ns = seen_.delays_ns.try_emplace(id, kFailedPingNs).first->second;
    delay_ns = pings_[id].TakeMean().value_or(delay_ns);
    delays_ns.push_back(delay_ns);
  }
  std::ranges::sort(delays_ns);
  const size_t quorum = raft::Majority(membership.voters.size());
  return quorum <= delays_ns.size() ? delays_ns[quorum - 1] : kFailedPingNs;
}

}  // namespace kiwi::membership

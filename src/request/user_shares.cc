#include "request/user_shares.h"

#include <algorithm>
#include <utility>

#include "base/clock.h"
#include "base/log.h"
#include "base/metrics/thread_blocks.h"
#include "base/text.h"
#include "base/thread.h"
#include "engine/command_kind.h"
#include "keyspace/feature_level.h"

namespace kiwi::request {
namespace {

using metrics::Bump;
using scheduler::Priority;
using scheduler::ShareRule;

// The names of the users that the receiver should let step back for ShareRule::kHoldNs.
constexpr rpc::Notice<std::vector<std::string>> kHeavyUsers("users.heavy");

// Estimates for the work around the commands, which is not timed.
constexpr uint64_t kLoadOfPassNs = 8000;
constexpr uint64_t kLoadOfRequestNs = 300;
constexpr uint64_t kNetworkBytesPerNs = 2;
constexpr uint64_t kLoadOfLoggedByteNs = 4;

// Monitoring asks for DBSIZE too.
bool IsForData(const commands::Command* command) {
  if (command == nullptr) return false;
  if (engine::IsOnKeyspace(*command))
    return !(command->Is(commands::kAllStripes) && command->Is(commands::kFast));
  return command->Is(commands::kScript) || command->Is(commands::Special::kPublish) ||
         command->Is(commands::Special::kOnce);
}

// Returns true if the batch counts toward its user's share. High and Low requests gain and lose
// nothing when a user steps back. Those of exporters, probes and operators are no application's.
bool CompetesForShare(const Requests& requests) {
  if (requests.priority() != Priority::kNormal && requests.priority() != Priority::kHeavy)
    return false;
  for (size_t i = 0; i < requests.size(); ++i) {
    if (IsForData(requests[i].command)) return true;
  }
  return false;
}

// The log does not show a write's priority, but its user's rule does.
bool HasOtherPriority(const acl::AclUserRef& user) {
  return user != nullptr && user->rules.priority.value_or(Priority::kNormal) != Priority::kNormal;
}

}  // namespace

UserShares::UserShares(const Parts& parts) : parts_(parts), cores_(CoreCount()) {
  parts_.peers.Serve(kHeavyUsers, [this](const std::vector<std::string>& names) { OnTold(names); });
}

void UserShares::OnParsed(const UserMeter& meter, const Batch& batch, int64_t now_ns) {
  const Requests& requests = batch.requests;
  UserAccount::Cell& cell = *meter.cell();
  Bump(cell.requests, requests.size());
  Bump(cell.bytes_in, requests.bytes_held());
  if (!CompetesForShare(requests)) return;
  Bump(cell.load_ns,
       kLoadOfRequestNs * requests.size() + requests.bytes_held() / kNetworkBytesPerNs);
  if (!meter.account()->noticed.load(std::memory_order_relaxed)) [[unlikely]]
    NoteRequest(meter.account(), now_ns);
}

void UserShares::OnPassEnded(const UserMeter& meter, const Batch& batch, int64_t now_ns) {
  UserAccount::Cell& cell = *meter.cell();
  uint64_t ns = batch.outcome.processor_ns;
  Bump(cell.processor_ns, ns);
  if (!CompetesForShare(batch.requests)) return;
  if (batch.watched.waited_ns(Circuit::kLog) != 0) {
    ns += kLoadOfLoggedByteNs *
          (batch.large_args != nullptr ? batch.requests.bytes_held() : batch.record_bytes());
    Bump(cell.log_ns, ns);
  }
  Bump(cell.load_ns, ns + kLoadOfPassNs + batch.outcome.reply_bytes() / kNetworkBytesPerNs);
  // The request may have arrived before the flood was recognised, and waited behind it since. A
  // short one must not count twice, or a health check would seem a steady user.
  constexpr int64_t kWaitedNs = 100 * kNsPerMs;
  if (!meter.account()->noticed.load(std::memory_order_relaxed) &&
      now_ns - batch.submission.since_ns >= kWaitedNs) [[unlikely]]
    NoteRequest(meter.account(), now_ns);
}

// A flood must not return to Normal while a lighter user still waits behind its backlog.
void UserShares::OnWaiting(const UserMeter& meter, const Batch& batch, int64_t now_ns) {
  if (!meter.account()->noticed.load(std::memory_order_relaxed) && CompetesForShare(batch.requests))
    NoteRequest(meter.account(), now_ns, /*waits=*/true);
}

void UserShares::OnReplayed(const engine::Applier::UserWrites& writes) {
  if (const UserAccountRef& last = replayed_.account();
      last == nullptr || last->name != writes.user || last->deleted) [[unlikely]]
    replayed_.Follow(parts_.accounts.Of(writes.user), this);
  UserAccount& account = *replayed_.account();
  UserAccount::Cell& cell = *replayed_.cell();
  Bump(cell.processor_ns, writes.ns);
  if (!writes.for_data || account.has_other_priority.load(std::memory_order_relaxed)) return;
  const uint64_t ns = writes.ns + kLoadOfLoggedByteNs * writes.bytes;
  Bump(cell.load_ns, ns);
  Bump(cell.log_ns, ns);
  if (!account.noticed.load(std::memory_order_relaxed)) [[unlikely]]
    NoteRequest(replayed_.account(), SystemClock().MonotonicNs());
}

UserShares::Share& UserShares::ShareOf(const UserAccountRef& account) {
  const auto [entry, is_new] = shares_.try_emplace(account.get());
  if (is_new) {
    entry->second.account = account;
    users_version_ = 0;  // The next sample reads the user's rules.
  }
  return entry->second;
}

// Decides at once, so that even a user's first request finds Normal's circuits closed.
void UserShares::NoteRequest(const UserAccountRef& account, int64_t now_ns, bool waits) {
  MutexLock lock(mu_);
  if (account->noticed.exchange(true)) return;
  if (rule_.OnRequest(ShareOf(account).user, now_ns, waits)) Publish(now_ns);
}

void UserShares::OnTold(const std::vector<std::string>& names) {
  const int64_t now_ns = SystemClock().MonotonicNs();
  MutexLock lock(mu_);
  for (auto& [account, share] : shares_) {
    if (std::ranges::count(names, account->name) != 0)
      share.told_until_ns = now_ns + ShareRule::kHoldNs;
  }
  Publish(now_ns);
}

int64_t UserShares::SampleLoops(const net::LoopPool& loops) {
  const std::map<const net::Loop*, int64_t> before = std::exchange(loop_busy_ns_, {});
  int64_t most_ns = 0;
  loops.ForEachLoop([&](net::Loop& loop) {
    const int64_t total_ns = loop_busy_ns_[&loop] = loop.total_busy_ns();
    if (const auto seen = before.find(&loop); seen != before.end())
      most_ns = std::max(most_ns, total_ns - seen->second);
  });
  return most_ns;
}

UserUsage UserShares::Charge(int64_t now_ns) {
  const uint64_t users_version = parts_.users.version();
  const bool users_changed = std::exchange(users_version_, users_version) != users_version;
  UserUsage total;
  for (const UserAccountRef& account : parts_.accounts.All()) {
    Share& share = ShareOf(account);
    if (users_changed)
      account->has_other_priority = HasOtherPriority(parts_.users.Find(account->name));
    const UserUsage sum = account->Sum();
    const UserUsage before = std::exchange(share.sampled, sum);
    share.user.Charge(sum.load_ns - before.load_ns);
    total.Add({.load_ns = sum.load_ns - before.load_ns, .log_ns = sum.log_ns - before.log_ns});
    const uint64_t replayed_ns = account->CellOf(this).load_ns;
    if (std::exchange(share.replayed_ns, replayed_ns) != replayed_ns)
      share.replayed_until_ns = now_ns + ShareRule::kContentionNs;
    if (account->noticed) account->noticed = false;
  }
  std::erase_if(shares_, [](const auto& entry) { return entry.first->deleted.load(); });
  return total;
}

void UserShares::Tick(const net::LoopPool& loops, bool enabled, int64_t now_ns) {
  const int64_t loop_ns = SampleLoops(loops);
  std::vector<std::string> told;
  {
    MutexLock lock(mu_);
    enabled_ = enabled;
    const UserUsage total = Charge(now_ns);
    const int64_t elapsed_ns = std::max<int64_t>(1, now_ns - std::exchange(sampled_ns_, now_ns));
    const int64_t busy_ns = std::max({loop_ns, static_cast<int64_t>(total.log_ns),
                                      static_cast<int64_t>(total.load_ns / cores_),
                                      parts_.dispatcher.workers_have_more() ? elapsed_ns : 0});
    std::vector<ShareRule::User*> users;
    users.reserve(shares_.size());
    for (auto& [account, share] : shares_) users.push_back(&share.user);
    rule_.Sample(users,
                 {.busy = static_cast<double>(busy_ns) / static_cast<double>(elapsed_ns),
                  .shedding = parts_.breaker.Refuses(Priority::kNormal) ||
                              parts_.breaker.Refuses(Priority::kHeavy)},
                 now_ns);
    Publish(now_ns);
    for (const auto& [account, share] : shares_) {
      if (StaysBack(share, now_ns) && now_ns < share.replayed_until_ns)
        told.push_back(account->name);
    }
  }
  if (!told.empty() && parts_.node.feature_level() >= keyspace::kLevelOfVersion14)
    parts_.peers.NotifyAll(kHeavyUsers, told);
}

bool UserShares::StaysBack(const Share& share, int64_t now_ns) const {
  return enabled_ && rule_.StepsBack(share.user, now_ns + ShareRule::kHoldNs);
}

void UserShares::Publish(int64_t now_ns) {
  bool any_new = false;
  for (auto& [account, share] : shares_) {
    const bool told = now_ns < share.told_until_ns;
    const bool heavy = enabled_ && (told || rule_.StepsBack(share.user, now_ns));
    if (account->steps_back != heavy) {
      share.account->steps_back = heavy;
      any_new |= heavy;
    }
    // Otherwise each health check would add two lines.
    if (share.logged == heavy || (heavy && !told && !StaysBack(share, now_ns))) continue;
    share.logged = heavy;
    KIWI_LOG(kInfo, "{} user=\"{}\"",
             heavy ? "a user takes more than its share, and steps back to priority heavy"
                   : "a user has returned to priority normal",
             Printable(account->name, 256));
  }
  // The failures that Normal has counted so far were most likely this user's.
  if (any_new) parts_.breaker.Forgive(Priority::kNormal, now_ns);
}

}  // namespace kiwi::request

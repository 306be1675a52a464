#include "monitoring/top/user_rates.h"

#include <algorithm>
#include <utility>

namespace kiwi::monitoring {

void UserRates::Advance() {
  std::map<std::string, History> histories;
  for (const request::UserAccountRef& account : sources_.accounts->All()) {
    History history = std::move(histories_[account->name]);
    if (history.account != account) history = {account, {}, {}};
    const request::UserUsage now = account->Sum();
    const request::UserUsage seen = std::exchange(history.seen, now);
    UserRow added = {
        .calls = {.calls = now.requests - seen.requests,
                  .cpu_ns = now.processor_ns - seen.processor_ns,
                  .net_bytes = now.bytes_in - seen.bytes_in + now.bytes_out - seen.bytes_out},
        .refusals = now.refused - seen.refused};
    added.ScaleRates(described_ns_ == 0 ? 0 : kRateSeconds);
    history.recent.ScaleRates(kRateDecay);
    history.recent.Add(added);
    histories[account->name] = std::move(history);
  }
  histories_ = std::move(histories);
}

void UserRates::Describe(int64_t now_ns, TopReport* report) {
  Advance();
  if (described_ns_ != 0)
    seconds_ = seconds_ * kRateDecay + static_cast<double>(now_ns - described_ns_) / 1e9;
  described_ns_ = now_ns;
  for (const acl::AclUserRef& user : sources_.users->All()) {
    UserRow row;
    if (const auto history = histories_.find(user->name); history != histories_.end()) {
      row = history->second.recent;
      row.ScaleRates(1 / std::max(seconds_, 1e-3));
      row.refused = history->second.seen.refused;
      row.heavy_nodes = history->second.account->steps_back ? 1 : 0;
    }
    row.name = user->name.substr(0, kNameBytesMax);
    row.connections = sources_.clients->limits().ConnectionsOf(user->name);
    if (row.connections + row.calls.cpu_ns + row.refused == 0) continue;
    report->all_users.Add(row);
    report->users.push_back(std::move(row));
  }
  report->RankUsers();
}

}  // namespace kiwi::monitoring

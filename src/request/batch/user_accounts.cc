#include "request/batch/user_accounts.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <utility>

#include "base/text.h"

namespace kiwi::request {
namespace {

// A longer name gets no label, because truncated labels could collide.
constexpr size_t kLabelledNameBytesMax = 256;

struct UserRow {
  std::string_view name;
  size_t connections = 0;
  UserUsage usage = {};
  bool heavy = false;

  void Add(const UserRow& other) {
    connections += other.connections;
    usage.Add(other.usage);
    heavy = heavy || other.heavy;
  }
};

// Also escapes the separators of INFO.
std::string EscapeUserName(std::string_view name) {
  std::string escaped;
  for (const char c : Printable(name, SIZE_MAX)) {
    if (c == ',' || c == '=' || c == ':' || c == '\t') {
      escaped += fmt::format("\\x{:02x}", static_cast<int>(c));
    } else {
      escaped += c;
    }
  }
  return escaped;
}

std::string FormatUserRow(const UserRow& row) {
  const UserUsage& usage = row.usage;
  return fmt::format(
      "name={},connections={},requests={},usec={},bytes_in={},bytes_out={},refused={},heavy={:d}",
      EscapeUserName(row.name), row.connections, usage.requests, usage.processor_ns / 1000,
      usage.bytes_in, usage.bytes_out, usage.refused, row.heavy);
}

void AddUserMetrics(const std::vector<UserRow>& users, const metrics::Rows& rows) {
  const auto each = [&users](auto value_of) {
    return [&users, value_of](metrics::Samples& samples) {
      for (const UserRow& user : users) samples.Add({{"user", user.name}}, value_of(user));
    };
  };
  rows.Gauges({"kiwi_user_connections", "Connections that are logged in as the user."},
              each([](const UserRow& user) { return user.connections; }));
  rows.Counters({"kiwi_user_requests_total", "Requests that the user has sent to this node."},
                each([](const UserRow& user) { return user.usage.requests; }));
  rows.Counters({"kiwi_user_seconds_total",
                 "Time spent executing the user's commands, including its writes through other "
                 "nodes.",
                 metrics::kFromNs},
                each([](const UserRow& user) { return user.usage.processor_ns; }));
  rows.Counters({"kiwi_user_bytes_total", "Bytes received from (in) and sent to (out) the user."},
                [&users](metrics::Samples& samples) {
                  for (const UserRow& user : users) {
                    samples.Add({{"user", user.name}, {"direction", "in"}}, user.usage.bytes_in);
                    samples.Add({{"user", user.name}, {"direction", "out"}}, user.usage.bytes_out);
                  }
                });
  rows.Counters({"kiwi_user_refusals_total",
                 "Requests of the user that got OOM or NOPERM or met an open circuit, and logins "
                 "beyond its limit of connections."},
                each([](const UserRow& user) { return user.usage.refused; }));
  rows.Gauges({"kiwi_user_heavy", "1 while the user has stepped back to the priority heavy."},
              each([](const UserRow& user) { return user.heavy; }));
}

}  // namespace

void UserUsage::Add(const UserUsage& other) {
  requests += other.requests;
  processor_ns += other.processor_ns;
  bytes_in += other.bytes_in;
  bytes_out += other.bytes_out;
  refused += other.refused;
  load_ns += other.load_ns;
  log_ns += other.log_ns;
}

UserAccount::Cell& UserAccount::CellOf(const void* writer) {
  MutexLock lock(mu_);
  return cells_[writer];
}

UserUsage UserAccount::Sum() const {
  UserUsage sum{.refused = refused_};
  MutexLock lock(mu_);
  for (const auto& [writer, cell] : cells_) {
    sum.Add({.requests = cell.requests,
             .processor_ns = cell.processor_ns,
             .bytes_in = cell.bytes_in,
             .bytes_out = cell.bytes_out,
             .load_ns = cell.load_ns,
             .log_ns = cell.log_ns});
  }
  return sum;
}

UserAccountRef UserAccounts::Of(std::string_view user) {
  MutexLock lock(mu_);
  if (const auto found = accounts_.find(user); found != accounts_.end()) return found->second;
  const bool labelled = labels_ < kLabelsMax && user.size() <= kLabelledNameBytesMax;
  labels_ += labelled;
  checked_version_ = 0;  // The user may have been deleted just now.
  return accounts_.emplace(user, std::make_shared<UserAccount>(user, labelled)).first->second;
}

void UserAccounts::DropDeleted() {
  const uint64_t version = users_.version();
  if (std::exchange(checked_version_, version) == version) return;
  for (auto next = accounts_.begin(); next != accounts_.end();) {
    const auto entry = next++;
    if (users_.Find(entry->first) != nullptr) continue;
    UserAccount& account = *entry->second;
    account.deleted = true;
    labels_ -= account.labelled;
    if (!account.labelled) deleted_others_.Add(account.Sum());
    accounts_.erase(entry);
  }
}

std::vector<UserAccountRef> UserAccounts::All() {
  MutexLock lock(mu_);
  DropDeleted();
  std::vector<UserAccountRef> all;
  all.reserve(accounts_.size());
  for (const auto& [name, account] : accounts_) all.push_back(account);
  return all;
}

void UserAccounts::AddStats(FunctionRef<size_t(const std::string&)> connections_of,
                            metrics::Report& out) {
  const metrics::Rows rows(out, metrics::kInfoUsers | metrics::kPageRuntime);
  // The status page names users only after a login, so it takes them from the report of top.
  if (!rows || out.Wants(metrics::kPageOverview)) return;
  const std::vector<acl::AclUserRef> users = users_.All();
  UserRow others{.name = kOtherUsers};
  std::map<std::string, UserAccountRef, std::less<>> accounts;
  bool has_others = false;
  {
    MutexLock lock(mu_);  // Logins must not wait for the formatting.
    DropDeleted();
    accounts = accounts_;
    others.usage = deleted_others_;
    has_others = labels_ < accounts.size() || others.usage.requests != 0;
  }
  std::vector<UserRow> labelled;
  for (size_t i = 0; i < users.size(); ++i) {
    UserRow row{.name = users[i]->name, .connections = connections_of(users[i]->name)};
    if (const auto found = accounts.find(row.name); found != accounts.end()) {
      row.usage = found->second->Sum();
      row.heavy = found->second->steps_back;
      found->second->labelled ? labelled.push_back(row) : others.Add(row);
    }
    if (rows.in_info()) rows.Field("userstat_" + std::to_string(i), FormatUserRow(row));
  }
  if (has_others) labelled.push_back(others);
  AddUserMetrics(labelled, rows);
}

}  // namespace kiwi::request

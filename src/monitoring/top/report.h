// The report of `kiwi-ctl top` and of the status page. All its figures are estimates.
#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <vector>

#include "base/hash.h"

namespace kiwi::acl {
struct AclUser;
}

namespace kiwi::monitoring {

// A longer name is cut, and then stands for all keys that begin with it.
inline constexpr size_t kNameBytesMax = 256;
inline constexpr size_t kShownRowsMax = 10;

// A key, or all keys with a prefix.
struct MemoryRow {
  uint32_t db = 0;
  std::string name = {};
  std::string type = {};  // Empty for a prefix.
  uint64_t keys = 0;
  uint64_t bytes = 0;
  uint64_t persistent_bytes = 0;  // The part in keys without a time to live.

  void Add(const MemoryRow& other) {
    keys += other.keys;
    bytes += other.bytes;
    persistent_bytes += other.persistent_bytes;
  }
  void Subtract(const MemoryRow& part) {
    keys -= part.keys;
    bytes -= part.bytes;
    persistent_bytes -= part.persistent_bytes;
  }
  void Scale(double factor);
  static auto Fields(auto& r) {
    return std::tie(r.db, r.name, r.type, r.keys, r.bytes, r.persistent_bytes);
  }
};

// A key, a command or a client. In a TopReport, the figures are per kRateSeconds.
struct CallRow {
  uint32_t db = 0;
  std::string name = {};
  uint64_t calls = 0;
  uint64_t cpu_ns = 0;
  uint64_t net_bytes = 0;

  void Add(const CallRow& other) {
    calls += other.calls;
    cpu_ns += other.cpu_ns;
    net_bytes += other.net_bytes;
  }
  void Scale(double factor);
  static auto Fields(auto& r) { return std::tie(r.db, r.name, r.calls, r.cpu_ns, r.net_bytes); }
};
inline constexpr double kRateSeconds = 1000;
inline constexpr double kRateDecay = 0.8;  // The weight of a second, compared with the next one.

// An ACL user.
struct UserRow {
  std::string name = {};
  CallRow calls = {};
  uint64_t refusals = 0;  // Per kRateSeconds.
  uint64_t refused = 0;   // Since the nodes have started.
  uint64_t connections = 0;
  uint32_t heavy_nodes = 0;  // The number of nodes on which the user has stepped back.

  void Add(const UserRow& other);
  void ScaleRates(double factor);
  static auto Fields(auto& r) {
    return std::tie(r.name, r.calls, r.refusals, r.refused, r.connections, r.heavy_nodes);
  }
};

// An entry of a node's SLOWLOG, without its arguments.
struct SlowRow {
  int64_t unix_s = 0;
  int64_t us = 0;
  std::string node;
  std::string command;
  std::string client;
  std::string user;

  static auto Fields(auto& r) {
    return std::tie(r.unix_s, r.us, r.node, r.command, r.client, r.user);
  }
};

// Keeps the `count` rows with the largest `field`, largest first.
template <typename Row, typename Field>
void KeepLargest(std::vector<Row>* rows, size_t count, Field field) {
  const auto end = rows->begin() + static_cast<ptrdiff_t>(std::min(count, rows->size()));
  std::ranges::partial_sort(*rows, end, std::greater(), field);
  rows->erase(end, rows->end());
}

// Sums rows by database and name, in bounded memory: once it is full, it forgets the lighter half.
// A heavy name soon outweighs the stream of rare ones, and is then counted exactly. Not
// thread-safe.
template <typename Row>
class Tally {
 public:
  explicit Tally(uint64_t Row::* weight) : weight_(weight) {}

  // Ignores the name and the database in `amount`.
  void Add(uint32_t db, std::string_view name, const Row& amount) {
    name = name.substr(0, kNameBytesMax);
    id_.assign(reinterpret_cast<const char*>(&db), sizeof db).append(name);
    if (const auto known = rows_.find(id_); known != rows_.end()) return known->second.Add(amount);
    if (rows_.size() >= kRowsMax) ForgetLighterHalf();
    Row& row = rows_[id_] = amount;
    row.db = db;
    row.name = name;
  }
  void Add(const std::vector<Row>& rows) {
    for (const Row& row : rows) Add(row.db, row.name, row);
  }
  void Scale(double factor) {
    for (auto& [id, row] : rows_) row.Scale(factor);
    std::erase_if(rows_, [this](const auto& entry) { return entry.second.*weight_ == 0; });
  }
  // Returns the heaviest rows, heaviest first, with their figures multiplied by `factor`.
  std::vector<Row> Heaviest(size_t count, double factor = 1) const {
    std::vector<const Row*> all;
    all.reserve(rows_.size());
    for (const auto& [id, row] : rows_) all.push_back(&row);
    KeepLargest(&all, count, weight_);
    std::vector<Row> rows;
    for (const Row* const row : all) rows.emplace_back(*row).Scale(factor);
    return rows;
  }

 private:
  static constexpr size_t kRowsMax = 1024;

  void ForgetLighterHalf() {
    std::vector<typename decltype(rows_)::iterator> all;
    for (auto row = rows_.begin(); row != rows_.end(); ++row) all.push_back(row);
    const auto middle = all.begin() + kRowsMax / 2;
    std::ranges::nth_element(all, middle, {}, [this](auto row) { return row->second.*weight_; });
    std::for_each(all.begin(), middle, [this](auto row) { rows_.erase(row); });
  }

  uint64_t Row::* weight_;
  std::string id_;  // Reused by Add.
  std::unordered_map<std::string, Row, StringHash, std::equal_to<>> rows_;
};

struct TopReport {
  // Each list travels with more rows than a user sees, so that the sum over nodes is accurate.
  static constexpr size_t kRowsMax = 64;
  static constexpr size_t kPrefixesMax = 256;

  // The least progress among the nodes. Both are 0 before the first figures.
  uint32_t scanned_percent = 0;
  uint32_t sampled_s = 0;
  std::vector<std::string> missing;  // The members and shards that have not answered.

  MemoryRow memory;
  std::vector<MemoryRow> prefixes;  // A key counts for each of its nested prefixes.
  std::vector<MemoryRow> large_keys;

  CallRow calls;
  std::vector<CallRow> hot_keys;
  std::vector<CallRow> commands;
  std::vector<CallRow> clients;
  std::vector<SlowRow> slow;

  UserRow all_users;
  std::vector<UserRow> users;

  // Keeps the users that stand out, in that order: those that have stepped back, and then those
  // with the largest share of the time, of the connections or of the refusals.
  void RankUsers();
  // Adds the calls of another member of the same shard.
  void AddMember(const TopReport& other);
  void AddShard(const TopReport& other);
  // Returns the report as JSON (docs/guides/operate.md). It names only the keys and prefixes that
  // `user` may read, and no clients or users if `user` is null.
  std::string ToJson(const acl::AclUser* user) const;

  static auto Fields(auto& r) {
    return std::tie(r.scanned_percent, r.sampled_s, r.missing, r.memory, r.prefixes, r.large_keys,
                    r.calls, r.hot_keys, r.commands, r.clients, r.slow, r.all_users, r.users);
  }
};

// Adds the rows of another node, and keeps the heaviest.
template <typename Row>
void AddRows(const std::vector<Row>& added, uint64_t Row::* weight, std::vector<Row>* rows,
             size_t count = TopReport::kRowsMax) {
  Tally<Row> sum(weight);
  sum.Add(*rows);
  sum.Add(added);
  *rows = sum.Heaviest(count);
}

// Returns true if `user` may GET the key. With `is_prefix`, that must hold for all keys that begin
// with `name`.
bool MayRead(const acl::AclUser& user, uint32_t db, const std::string& name,
             bool is_prefix = false);

}  // namespace kiwi::monitoring

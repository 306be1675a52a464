// Settings are the options that affect the result of applying a command. They are replicated state,
// like the keys: they change through the log (the internal command _config), are saved in
// checkpoints, and are equal on all nodes at each log index.
//
// Handlers cannot see any other part of the configuration. To let a write handler read an option,
// add a field here and a row in settings.cc. A new row names the feature level of its release, and
// its default must give the earlier behaviour: below that level, the setting keeps its default.
#pragma once

#include <algorithm>
#include <cstdint>
#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "config/option.h"
#include "keyspace/access.h"

namespace kiwi::keyspace {

// The upper bound for proto-max-bulk-len, because a string has to fit into one log entry.
inline constexpr int64_t kStringBytesMax = int64_t{1} << 30;

// Upper bound for apply-work-limit and apply-growth-limit, low enough that sums of them cannot
// overflow.
inline constexpr int64_t kApplyLimitMax = int64_t{1} << 60;

// The values of maxmemory-policy, in the order in which the option lists them.
enum class EvictionPolicy : int64_t {
  kVolatileLru,
  kVolatileLfu,
  kVolatileRandom,
  kVolatileTtl,
  kAllkeysLru,
  kAllkeysLfu,
  kAllkeysRandom,
  kNoEviction,
  kVolatileLrfu,
  kAllkeysLrfu,
  kVolatileLrm,
  kAllkeysLrm,
};
// Returns true if only keys with a time to live are evicted.
constexpr bool IsVolatile(EvictionPolicy policy) {
  return policy < EvictionPolicy::kAllkeysLru || policy == EvictionPolicy::kVolatileLrfu ||
         policy == EvictionPolicy::kVolatileLrm;
}
constexpr bool CountsUses(EvictionPolicy policy) {
  return policy == EvictionPolicy::kVolatileLrfu || policy == EvictionPolicy::kAllkeysLrfu;
}
// Returns true if only writes reset a key's idle time.
constexpr bool IgnoresReads(EvictionPolicy policy) {
  return policy >= EvictionPolicy::kVolatileLrm;
}
constexpr bool CountsAccesses(EvictionPolicy policy) {
  return policy == EvictionPolicy::kVolatileLfu || policy == EvictionPolicy::kAllkeysLfu;
}

// The classes of notify-keyspace-events: bit i of the setting stands for the i-th letter.
using config::kEventClasses;
constexpr int64_t EventClass(char letter) { return int64_t{1} << kEventClasses.find(letter); }
// The notify-keyspace-events flags for the channels that report which hash fields have changed.
inline constexpr int64_t kSubkeyChannels =
    EventClass('S') | EventClass('T') | EventClass('I') | EventClass('V');

// A set of databases, as an option of the type config::OptionType::kDatabases gives it.
struct DatabaseSet {
  int64_t mask = 0;  // Bit i stands for database i; 0: all databases.

  constexpr bool all() const { return mask == 0; }
  constexpr bool Contains(int db) const {
    return all() || (db <= config::kListedDatabaseMax && (mask >> db & 1) != 0);
  }
};

struct KeyspaceOptions {
  int64_t databases = 16;
  uint64_t hash_seed = 0;  // replicated; chosen at random when the cluster is created
  // Size limits for the packed encodings. They decide when a value is converted to another
  // encoding, which also affects the order of its elements.
  int64_t hash_max_listpack_entries = 512;
  int64_t hash_max_listpack_value = 64;
  int64_t set_max_intset_entries = 512;
  int64_t set_max_listpack_entries = 128;
  int64_t set_max_listpack_value = 64;
  int64_t zset_max_listpack_entries = 128;
  int64_t zset_max_listpack_value = 64;
  int64_t hll_sparse_max_bytes = 3000;
  // Size limits of a stream's leaves, which affect approximate trimming. 0 means no limit.
  int64_t stream_node_max_bytes = 4096;
  int64_t stream_node_max_entries = 100;
  // The deduplication limits (XADD IDMP) with which a new stream starts.
  int64_t stream_idmp_duration = 100;
  int64_t stream_idmp_maxsize = 100;
  int64_t maxmemory = 0;  // 0: no limit
  int64_t maxmemory_policy = static_cast<int64_t>(EvictionPolicy::kNoEviction);
  int64_t maxmemory_evict_databases = 0;  // DatabaseSet::mask
  int64_t maxmemory_protected_percent = 100;
  config::DatabaseSizes maxmemory_per_database = {};
  int64_t maxmemory_samples = 5;
  int64_t lfu_log_factor = 10;
  int64_t lfu_decay_time = 1;
  int64_t proto_max_bulk_len = 512 << 20;
  int64_t notify_keyspace_events = 0;  // bits of EventClass
  // The budget of one command, transaction or script (commands/core/budget.h).
  int64_t apply_work_limit = 1'000'000'000;
  int64_t apply_growth_limit = 0;  // 0: derived from maxmemory
  // False in a new multi-node cluster until its first leader has replicated the settings from its
  // own configuration file. Until then the defaults apply, so that all nodes start with the same
  // settings even if their files differ.
  bool settled = true;

  EvictionPolicy eviction_policy() const { return static_cast<EvictionPolicy>(maxmemory_policy); }
  // The other databases are protected: they never lose a key to eviction.
  DatabaseSet evictable_databases() const { return {maxmemory_evict_databases}; }
  // Returns a mask in which bit i is set if maxmemory-per-database limits database i.
  uint64_t limited_databases() const;
  FrequencyScale frequency_scale() const {
    return {.log_factor = lfu_log_factor, .decay_minutes = lfu_decay_time};
  }
};

// A setting is one number, or one for each database. The log and the checkpoints store each number
// under a name of its own.
struct Setting {
  constexpr Setting(int64_t KeyspaceOptions::* field, const config::OptionSpec& option,
                    uint64_t level = 0)
      : name(option.shown_name()),
        value(field),
        min(option.min),
        max(option.max),
        row(option),
        feature_level(level) {}

  constexpr Setting(config::DatabaseSizes KeyspaceOptions::* field,
                    const config::OptionSpec& option, uint64_t level)
      : name(option.shown_name()),
        sizes(field),
        min(option.min),
        max(option.max),
        row(option),
        feature_level(level) {}

  // Returns the setting's numbers.
  std::span<int64_t> In(KeyspaceOptions& options) const {
    return value != nullptr ? std::span(&(options.*value), 1) : std::span<int64_t>(options.*sizes);
  }
  std::span<const int64_t> In(const KeyspaceOptions& options) const {
    return In(const_cast<KeyspaceOptions&>(options));
  }
  // Returns the name under which the number with this index is stored.
  std::string NameOf(size_t index) const;
  // Appends the name and the value of each number, as _config takes them.
  void AppendArguments(std::span<const int64_t> numbers, std::vector<std::string>* args) const;
  void Copy(const KeyspaceOptions& from, KeyspaceOptions* to) const {
    std::ranges::copy(In(from), In(*to).begin());
  }
  bool IsEqualIn(const KeyspaceOptions& a, const KeyspaceOptions& b) const {
    return std::ranges::equal(In(a), In(b));
  }
  bool IsDefaultIn(const KeyspaceOptions& options) const { return IsEqualIn(options, {}); }
  // Returns true if checkpoints and digests must leave the setting out, so that they equal those of
  // a build that lacks it.
  bool IsOmittedFrom(const KeyspaceOptions& options) const {
    return feature_level != 0 && IsDefaultIn(options);
  }

  std::string_view name;
  int64_t KeyspaceOptions::* value = nullptr;  // Exactly one of the two is set.
  config::DatabaseSizes KeyspaceOptions::* sizes = nullptr;
  int64_t min;
  int64_t max;
  config::OptionSpec row;
  uint64_t feature_level;  // Lowest cluster level that has the setting; 0: any.
};

extern const std::span<const Setting> kSettings;

// Returns null for an unknown name.
const Setting* FindSetting(std::string_view name);

struct SettingNumber {
  int64_t& In(KeyspaceOptions& options) const { return setting->In(options)[index]; }

  const Setting* setting;
  size_t index;
};
// Takes a result of Setting::NameOf. Returns nullopt for an unknown name.
std::optional<SettingNumber> FindSettingNumber(std::string_view name);

config::Rows SettingRows(KeyspaceOptions& options);

// Returns the reason if maxmemory-evict-databases names a database that does not exist, or else "".
std::string EvictDatabasesError(const KeyspaceOptions& options);
// Returns the same for maxmemory-per-database. In `cluster_mode`, only database 0 exists.
std::string DatabaseLimitsError(const KeyspaceOptions& options, bool cluster_mode);

// Returns the lowest feature level at which a cluster can have these settings; 0: any.
uint64_t RequiredFeatureLevel(const KeyspaceOptions& options);
// Returns the settings with which a new cluster at `feature_level` starts. Newer settings keep
// their defaults, and the eviction policy does not take effect without its list of databases.
KeyspaceOptions InitialSettings(const KeyspaceOptions& configured, uint64_t feature_level);

}  // namespace kiwi::keyspace

#include "keyspace/settings.h"

#include <algorithm>
#include <bit>

#include "base/numbers.h"
#include "keyspace/feature_level.h"

namespace kiwi::keyspace {
namespace {
namespace rows {

using namespace config;  // NOLINT(google-build-using-namespace)

constexpr Setting kAll[] = {
    {&KeyspaceOptions::databases,
     Int("storage.databases", {}, kFromField, 1, 16384, kRedis | kMutable,
         "Number of databases for SELECT. It cannot be lowered below a database that holds keys. "
         "Equal on all nodes.")},
    {&KeyspaceOptions::hash_max_listpack_entries,
     Int("storage.hash-max-listpack-entries", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
         "Maximum number of fields of a hash that is stored packed in one block. Equal on all "
         "nodes.",
         "hash-max-ziplist-entries")},
    {&KeyspaceOptions::hash_max_listpack_value,
     Bytes("storage.hash-max-listpack-value", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
           "Maximum length of a field or value of a packed hash, in bytes. Equal on all nodes.",
           "hash-max-ziplist-value")},
    {&KeyspaceOptions::set_max_intset_entries,
     Int("storage.set-max-intset-entries", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
         "Maximum number of members of a set of integers that is stored packed. Equal on all "
         "nodes.")},
    {&KeyspaceOptions::set_max_listpack_entries,
     Int("storage.set-max-listpack-entries", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
         "Maximum number of members of any other set that is stored packed. Equal on all nodes.")},
    {&KeyspaceOptions::set_max_listpack_value,
     Bytes("storage.set-max-listpack-value", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
           "Maximum length of a member of a packed set, in bytes. Equal on all nodes.")},
    {&KeyspaceOptions::zset_max_listpack_entries,
     Int("storage.zset-max-listpack-entries", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
         "Maximum number of members of a sorted set that is stored packed. Equal on all nodes.",
         "zset-max-ziplist-entries")},
    {&KeyspaceOptions::zset_max_listpack_value,
     Bytes("storage.zset-max-listpack-value", {}, kFromField, 0, kUint32Max, kRedis | kMutable,
           "Maximum length of a member of a packed sorted set, in bytes. Equal on all nodes.",
           "zset-max-ziplist-value")},
    {&KeyspaceOptions::hll_sparse_max_bytes,
     Bytes("storage.hll-sparse-max-bytes", {}, kFromField, 0, kUnbounded, kRedis | kMutable,
           "Maximum size of a HyperLogLog that is stored sparse. Equal on all nodes.")},
    {&KeyspaceOptions::stream_node_max_bytes,
     Bytes("storage.stream-node-max-bytes", {}, kFromField, 0, kUnbounded, kRedis | kMutable,
           "Maximum size of a block of a stream; 0: no limit. Equal on all nodes.")},
    {&KeyspaceOptions::stream_node_max_entries,
     Int("storage.stream-node-max-entries", {}, kFromField, 0, kUnbounded, kRedis | kMutable,
         "Maximum number of entries in a block of a stream; 0: no limit. Equal on all nodes.")},
    {&KeyspaceOptions::stream_idmp_duration,
     Int("storage.stream-idmp-duration", {}, kFromField, 1, 86400, kRedis | kMutable,
         "Seconds for which XADD IDMP recognises a duplicate in a new stream. XCFGSET changes it "
         "for one stream. Equal on all nodes.")},
    {&KeyspaceOptions::stream_idmp_maxsize,
     Int("storage.stream-idmp-maxsize", {}, kFromField, 1, 10000, kRedis | kMutable,
         "Number of messages of each producer that XADD IDMP remembers in a new stream. "
         "XCFGSET changes it for one stream. Equal on all nodes.")},
    {&KeyspaceOptions::maxmemory,
     Bytes(
         "storage.maxmemory", {}, kFromField, 0, kUnbounded, kRedis | kMutable | kBasic,
         "Memory limit for the data. Above it, keys are evicted or commands that need more "
         "memory are refused (see maxmemory-policy); 0: no limit. With storage.backend memory, the "
         "default follows from the container's memory limit. Equal on all nodes.")},
    {&KeyspaceOptions::maxmemory_policy,
     Enum("storage.maxmemory-policy", {}, kFromField,
          "volatile-lru|volatile-lfu|volatile-random|volatile-ttl|allkeys-lru|allkeys-lfu|allkeys-"
          "random|noeviction|volatile-lrfu|allkeys-lrfu|volatile-lrm|allkeys-lrm",
          kRedis | kMutable | kBasic,
          "Which keys to evict at maxmemory. allkeys-* policies consider all keys, and volatile-* "
          "policies only keys with a time to live. They evict the least recently used (lru), the "
          "least frequently used (lfu), a combination of both that has the best hit rate (lrfu), "
          "the least recently modified (lrm), random keys, or those that expire soonest (ttl). "
          "noeviction refuses writes instead. With storage.backend memory, the default is "
          "allkeys-lrfu. Equal on all nodes.")},
    {&KeyspaceOptions::maxmemory_evict_databases,
     Row(OptionType::kDatabases, "storage.maxmemory-evict-databases", {}, kFromField,
         kRedis | kMutable,
         "Databases from which maxmemory-policy evicts, such as 1,2. The others never lose a key "
         "to eviction. Cluster mode accepts only all. Equal on all nodes."),
     /*level=*/3},
    {&KeyspaceOptions::maxmemory_protected_percent,
     Int("storage.maxmemory-protected-percent", {}, kFromField, 1, 100, kRedis | kMutable,
         "Share of maxmemory for all databases that maxmemory-evict-databases leaves out. Above "
         "it, commands that need more memory are refused in these databases. Equal on all nodes."),
     /*level=*/3},
    {&KeyspaceOptions::maxmemory_per_database,
     Row(OptionType::kDatabaseSizes, "storage.maxmemory-per-database", {}, "", kRedis | kMutable,
         "Memory limits of single databases, such as 1:2gb,3:100mb. Above its limit, a database "
         "loses its own keys by maxmemory-policy, or refuses commands that need more memory if it "
         "may evict none; empty: no limits. In cluster mode, the limit of database 0 applies to "
         "each shard. Equal on all nodes."),
     kLevelOfVersion14},
    {&KeyspaceOptions::maxmemory_samples,
     Int("storage.maxmemory-samples", {}, kFromField, 1, 1000, kRedis | kMutable,
         "Number of keys sampled for each eviction. Higher values are more accurate but use more "
         "CPU. Equal on all nodes.")},
    {&KeyspaceOptions::lfu_log_factor,
     Int("storage.lfu-log-factor", {}, kFromField, 0, kIntMax, kRedis | kMutable,
         "Logarithmic factor of the access counter of the lfu policies. With higher values, the "
         "counter rises more slowly and so distinguishes very hot keys. Equal on all nodes.")},
    {&KeyspaceOptions::lfu_decay_time,
     Int("storage.lfu-decay-time", {}, kFromField, 0, kIntMax, kRedis | kMutable,
         "Minutes without access after which a key's access counter is decremented; 0: never. "
         "Equal on "
         "all nodes.")},
    {&KeyspaceOptions::proto_max_bulk_len,
     Bytes("network.proto-max-bulk-len", {}, kFromField, kMiB, kStringBytesMax, kRedis | kMutable,
           "Maximum length of a command's argument and of a string value. Equal on all nodes.")},
    {&KeyspaceOptions::notify_keyspace_events,
     Row(OptionType::kEvents, "storage.notify-keyspace-events", {}, kFromField, kRedis | kMutable,
         "Keyspace notifications to publish. K and E select the channels (__keyspace@0__:key, "
         "__keyevent@0__:event), and S, T, I and V select the channels that name hash fields. The "
         "other letters select classes of events, and A selects nearly all classes; empty: none. "
         "Equal on all nodes.")},
    {&KeyspaceOptions::apply_work_limit,
     Int("storage.apply-work-limit", {}, kFromField, 1000, kApplyLimitMax, kMutable,
         "Maximum work of one script or transaction, or of a single command beyond reading its "
         "keys. One unit is a Lua instruction; the default corresponds to 3 to 25 seconds. Equal "
         "on all nodes.")},
    {&KeyspaceOptions::apply_growth_limit,
     Bytes("storage.apply-growth-limit", {}, kFromField, 0, kApplyLimitMax, kMutable,
           "Bytes of values that one script, transaction or command may add beyond its arguments; "
           "0: maxmemory but at least 64mb, or 512mb without maxmemory. Any other value also "
           "limits the Lua heap, but not below 16mb. In a container of up to 4gb, the default is "
           "about a sixteenth of the container. Equal on all nodes.")},
};

}  // namespace rows
}  // namespace

constexpr std::span<const Setting> kSettings = rows::kAll;

uint64_t KeyspaceOptions::limited_databases() const {
  uint64_t mask = 0;
  for (size_t db = 0; db < maxmemory_per_database.size(); ++db) {
    if (maxmemory_per_database[db] != 0) mask |= uint64_t{1} << db;
  }
  return mask;
}

std::string Setting::NameOf(size_t index) const {
  return std::string(name) + (value != nullptr ? "" : ":" + std::to_string(index));
}

void Setting::AppendArguments(std::span<const int64_t> numbers,
                              std::vector<std::string>* args) const {
  for (size_t i = 0; i < numbers.size(); ++i)
    args->insert(args->end(), {NameOf(i), std::to_string(numbers[i])});
}

std::optional<SettingNumber> FindSettingNumber(std::string_view name) {
  const size_t colon = name.find(':');
  const bool indexed = colon != std::string_view::npos;
  const Setting* const setting = FindSetting(name.substr(0, colon));
  if (setting == nullptr || indexed != (setting->sizes != nullptr)) return std::nullopt;
  uint64_t db = 0;
  if (indexed && (!ParseUint64(name.substr(colon + 1), &db) || db > config::kListedDatabaseMax))
    return std::nullopt;
  return SettingNumber{setting, db};
}

const Setting* FindSetting(std::string_view name) {
  const auto found = std::ranges::find(kSettings, name, &Setting::name);
  return found != kSettings.end() ? &*found : nullptr;
}

config::Rows SettingRows(KeyspaceOptions& options) {
  config::Rows all;
  for (const Setting& setting : kSettings) {
    all.emplace_back(setting.row).field = setting.value != nullptr
                                              ? config::Field(&(options.*setting.value))
                                              : config::Field(&(options.*setting.sizes));
  }
  return all;
}

std::string EvictDatabasesError(const KeyspaceOptions& options) {
  const int highest =
      63 - std::countl_zero(static_cast<uint64_t>(options.maxmemory_evict_databases));
  if (options.evictable_databases().all() || highest < options.databases) return {};
  return "maxmemory-evict-databases names database " + std::to_string(highest) +
         ", which does not exist with databases " + std::to_string(options.databases);
}

std::string DatabaseLimitsError(const KeyspaceOptions& options, bool cluster_mode) {
  const int highest = 63 - std::countl_zero(options.limited_databases());
  if (highest < (cluster_mode ? 1 : options.databases)) return {};
  return "maxmemory-per-database names database " + std::to_string(highest) +
         (cluster_mode
              ? ", but cluster mode has only database 0"
              : ", which does not exist with databases " + std::to_string(options.databases));
}

uint64_t RequiredFeatureLevel(const KeyspaceOptions& options) {
  uint64_t level = 0;
  for (const Setting& setting : kSettings) {
    if (!setting.IsDefaultIn(options)) level = std::max(level, setting.feature_level);
  }
  return level;
}

KeyspaceOptions InitialSettings(const KeyspaceOptions& configured, uint64_t feature_level) {
  const KeyspaceOptions defaults;
  KeyspaceOptions initial = configured;
  for (const Setting& setting : kSettings) {
    if (setting.feature_level > feature_level) setting.Copy(defaults, &initial);
  }
  if (initial.maxmemory_evict_databases != configured.maxmemory_evict_databases)
    initial.maxmemory_policy = static_cast<int64_t>(EvictionPolicy::kNoEviction);
  return initial;
}

}  // namespace kiwi::keyspace

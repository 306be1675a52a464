// The options that decide what applying a command does. They are cluster state, like the keys: changed
// through the log (the internal write _config), kept in checkpoints and snapshots, and equal on all
// nodes at one log index. An option that a write handler is to read gets a field here and a row in
// kSettings; nothing else of the configuration is visible to handlers.
#pragma once

#include <cstdint>
#include <limits>
#include <string_view>

#include "keyspace/access.h"

namespace kiwi::keyspace {

// The longest string that proto-max-bulk-len may allow: it has to fit into one log entry.
inline constexpr int64_t kStringBytesMax = int64_t{1} << 30;

// The largest apply-work-limit and apply-growth-limit. It leaves room for sums.
inline constexpr int64_t kApplyLimitMax = int64_t{1} << 60;

// The choices of maxmemory-policy, in the option's order.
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
// Returns true if only a change of a key resets its idle time.
constexpr bool IgnoresReads(EvictionPolicy policy) {
  return policy >= EvictionPolicy::kVolatileLrm;
}
constexpr bool CountsAccesses(EvictionPolicy policy) {
  return policy == EvictionPolicy::kVolatileLfu || policy == EvictionPolicy::kAllkeysLfu;
}

// The classes of notify-keyspace-events: bit i of the setting stands for the i-th letter.
inline constexpr std::string_view kEventClasses = "g$lshzxetdKEmnocaSTIV";
constexpr int64_t EventClass(char letter) { return int64_t{1} << kEventClasses.find(letter); }
// The channels whose messages name the changed fields of a hash.
inline constexpr int64_t kSubkeyChannels =
    EventClass('S') | EventClass('T') | EventClass('I') | EventClass('V');

struct KeyspaceOptions {
  int64_t databases = 16;
  uint64_t hash_seed = 0;  // replicated; drawn once, when the cluster is created
  // Limits of the packed encodings. They decide when a value changes its encoding, and with it the
  // order of its fields.
  int64_t hash_max_listpack_entries = 512;
  int64_t hash_max_listpack_value = 64;
  int64_t set_max_intset_entries = 512;
  int64_t set_max_listpack_entries = 128;
  int64_t set_max_listpack_value = 64;
  int64_t zset_max_listpack_entries = 128;
  int64_t zset_max_listpack_value = 64;
  int64_t hll_sparse_max_bytes = 3000;
  // Limits of a stream's leaves, on which approximate trimming depends; 0: none.
  int64_t stream_node_max_bytes = 4096;
  int64_t stream_node_max_entries = 100;
  // The limits that a stream gets when it first uses XADD IDMP.
  int64_t stream_idmp_duration = 100;
  int64_t stream_idmp_maxsize = 100;
  int64_t maxmemory = 0;  // 0: no limit
  int64_t maxmemory_policy = static_cast<int64_t>(EvictionPolicy::kNoEviction);
  int64_t maxmemory_samples = 5;
  int64_t lfu_log_factor = 10;
  int64_t lfu_decay_time = 1;
  int64_t proto_max_bulk_len = 512 << 20;
  int64_t notify_keyspace_events = 0;  // of EventClass
  // The budget of one command, transaction or script (commands/core/budget.h).
  int64_t apply_work_limit = 1'000'000'000;
  int64_t apply_growth_limit = 0;  // 0: it follows maxmemory
  // False in a new multi-node cluster until its first leader has replicated the settings of its
  // configuration file. Until then the defaults apply, so nodes with different files start alike.
  bool settled = true;

  EvictionPolicy eviction_policy() const { return static_cast<EvictionPolicy>(maxmemory_policy); }
  FrequencyScale frequency_scale() const {
    return {.log_factor = lfu_log_factor, .decay_minutes = lfu_decay_time};
  }
};

struct Setting {
  std::string_view name;  // as the option's
  int64_t KeyspaceOptions::* value;
  int64_t min;
  int64_t max;
};

inline constexpr Setting kSettings[] = {
    {"databases", &KeyspaceOptions::databases, 1, 1024},
    {"hash-max-listpack-entries", &KeyspaceOptions::hash_max_listpack_entries, 0,
     std::numeric_limits<uint32_t>::max()},
    {"hash-max-listpack-value", &KeyspaceOptions::hash_max_listpack_value, 0,
     std::numeric_limits<uint32_t>::max()},
    {"set-max-intset-entries", &KeyspaceOptions::set_max_intset_entries, 0,
     std::numeric_limits<uint32_t>::max()},
    {"set-max-listpack-entries", &KeyspaceOptions::set_max_listpack_entries, 0,
     std::numeric_limits<uint32_t>::max()},
    {"set-max-listpack-value", &KeyspaceOptions::set_max_listpack_value, 0,
     std::numeric_limits<uint32_t>::max()},
    {"zset-max-listpack-entries", &KeyspaceOptions::zset_max_listpack_entries, 0,
     std::numeric_limits<uint32_t>::max()},
    {"zset-max-listpack-value", &KeyspaceOptions::zset_max_listpack_value, 0,
     std::numeric_limits<uint32_t>::max()},
    {"hll-sparse-max-bytes", &KeyspaceOptions::hll_sparse_max_bytes, 0,
     std::numeric_limits<int64_t>::max()},
    {"stream-node-max-bytes", &KeyspaceOptions::stream_node_max_bytes, 0,
     std::numeric_limits<int64_t>::max()},
    {"stream-node-max-entries", &KeyspaceOptions::stream_node_max_entries, 0,
     std::numeric_limits<int64_t>::max()},
    {"stream-idmp-duration", &KeyspaceOptions::stream_idmp_duration, 1, 86'400},
    {"stream-idmp-maxsize", &KeyspaceOptions::stream_idmp_maxsize, 1, 10'000},
    {"maxmemory", &KeyspaceOptions::maxmemory, 0, std::numeric_limits<int64_t>::max()},
    {"maxmemory-policy", &KeyspaceOptions::maxmemory_policy, 0,
     static_cast<int64_t>(EvictionPolicy::kAllkeysLrm)},
    {"maxmemory-samples", &KeyspaceOptions::maxmemory_samples, 1, 1000},
    {"lfu-log-factor", &KeyspaceOptions::lfu_log_factor, 0, std::numeric_limits<int32_t>::max()},
    {"lfu-decay-time", &KeyspaceOptions::lfu_decay_time, 0, std::numeric_limits<int32_t>::max()},
    {"proto-max-bulk-len", &KeyspaceOptions::proto_max_bulk_len, 1 << 20, kStringBytesMax},
    {"notify-keyspace-events", &KeyspaceOptions::notify_keyspace_events, 0,
     std::numeric_limits<int64_t>::max()},
    {"storage.apply-work-limit", &KeyspaceOptions::apply_work_limit, 1000, kApplyLimitMax},
    {"storage.apply-growth-limit", &KeyspaceOptions::apply_growth_limit, 0, kApplyLimitMax},
};

// Returns null for an unknown name.
constexpr const Setting* FindSetting(std::string_view name) {
  for (const Setting& setting : kSettings) {
    if (setting.name == name) return &setting;
  }
  return nullptr;
}

}  // namespace kiwi::keyspace

// Settings for client connections. Sessions read them at each use, so CONFIG SET can change them at
// any time.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

#include "base/scheduler/priority.h"
#include "commands/core/command.h"
#include "commands/core/session_view.h"
#include "config/option.h"

namespace kiwi::connection {

using config::OutputLimit;

enum class DebugAccess : uint8_t { kNo, kYes, kLocal };

struct ClientOptions {
  int64_t timeout_s = 0;
  size_t query_buffer_limit = 0;
  config::OutputLimits output_limits;
  size_t reply_backlog_bytes = 0;
  bool reports_unknown = false;
  commands::ReadConsistency reads;
  DebugAccess debug_access = DebugAccess::kNo;
  std::vector<std::string> renames;  // See commands::Renames.
};

config::Rows ClientRows(ClientOptions& o);

struct PriorityOptions {
  bool enabled = true;  // If false, all requests of clients have the normal priority.
  scheduler::Priority others = scheduler::Priority::kNormal;
  std::vector<std::string> high_commands;
  std::vector<std::string> low_commands;
};

config::Rows PriorityRows(PriorityOptions& o);
std::vector<config::Conflict> FindConflicts(const PriorityOptions& options);

// The class is thread-safe.
class ClientSettings {
 public:
  explicit ClientSettings(DebugAccess debug_access);

  // Applies the options that may change at run time.
  void SetOptions(const ClientOptions& options);

  int64_t timeout_ms() const { return timeout_ms_.load(kRelaxed); }
  size_t query_buffer_limit() const { return query_buffer_limit_.load(kRelaxed); }
  void SetOutputLimits(const OutputLimit& normal, const OutputLimit& pubsub,
                       const OutputLimit& replica);
  OutputLimit output_limit() const { return normal_output_.Get(); }
  OutputLimit pubsub_output_limit() const { return pubsub_output_.Get(); }
  OutputLimit replica_output_limit() const { return replica_output_.Get(); }
  // A connection stops executing requests while its unsent replies exceed this many bytes.
  size_t reply_backlog() const { return reply_backlog_bytes_.load(kRelaxed); }
  // maxmemory-clients in bytes; 0 means no limit.
  void SetClientsMemoryLimit(size_t bytes) { clients_memory_limit_ = bytes; }
  size_t clients_memory_limit() const { return clients_memory_limit_.load(kRelaxed); }
  // Says what happens when the outcome of a write is unknown: if true, the client gets an error
  // reply; if false, its connection is closed.
  bool reports_unknown() const { return reports_unknown_.load(kRelaxed); }
  bool DebugAllowed(bool local) const {
    return debug_access_ == DebugAccess::kYes || (debug_access_ == DebugAccess::kLocal && local);
  }

  // Applies the options, which must have passed FindConflicts.
  void SetDefaultPriorities(const PriorityOptions& options);
  // Returns the index of an ACL user's priority table, to be passed to the two methods below.
  // `rule` is the priority in the user's rules.
  static size_t PriorityTableOf(std::optional<scheduler::Priority> rule) {
    return rule ? 1 + static_cast<size_t>(*rule) : 0;
  }
  // Returns the priority of a command on a connection that has not used CLIENT PRIORITY.
  scheduler::Priority DefaultPriority(const commands::Command& command, size_t table) const {
    return priorities_[table].of_command[static_cast<size_t>(command.id)].load(kRelaxed);
  }
  // Returns the priority in effect for a connection. `chosen` is its last CLIENT PRIORITY.
  scheduler::Priority ConnectionPriority(std::optional<scheduler::Priority> chosen,
                                         size_t table) const {
    const PriorityTable& t = priorities_[table];
    return (chosen ? t.granted[static_cast<size_t>(*chosen)] : t.fallback).load(kRelaxed);
  }
  bool priorities_enabled() const {
    return ConnectionPriority(scheduler::Priority::kLow, 0) != scheduler::Priority::kNormal;
  }
  // The read consistency for connections that have not used CLIENT CONSISTENCY.
  commands::ReadConsistency default_consistency() const {
    return default_consistency_.load(kRelaxed);
  }

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;

  struct PriorityTable {
    using Entry = std::atomic<scheduler::Priority>;
    Entry fallback;                                        // The default of a connection.
    std::array<Entry, scheduler::kPriorityCount> granted;  // By the argument of CLIENT PRIORITY.
    std::vector<Entry> of_command;                         // By command id.
  };

  struct AtomicOutputLimit {
    void Set(const OutputLimit& limit);
    OutputLimit Get() const {
      return {.hard_bytes = hard_bytes.load(kRelaxed),
              .soft_bytes = soft_bytes.load(kRelaxed),
              .soft_seconds = soft_seconds.load(kRelaxed)};
    }
    std::atomic<size_t> hard_bytes{0};
    std::atomic<size_t> soft_bytes{0};
    std::atomic<int64_t> soft_seconds{0};
  };

  const DebugAccess debug_access_;
  std::atomic<bool> reports_unknown_{false};
  std::atomic<int64_t> timeout_ms_{0};
  std::atomic<size_t> query_buffer_limit_{size_t{1} << 30};
  std::atomic<size_t> reply_backlog_bytes_{size_t{1} << 20};
  std::atomic<size_t> clients_memory_limit_{0};
  AtomicOutputLimit normal_output_;
  AtomicOutputLimit pubsub_output_;
  AtomicOutputLimit replica_output_;
  // ACL users with a priority use table 1 + its level. All other users use table 0.
  std::array<PriorityTable, 1 + scheduler::kPriorityCount> priorities_;
  std::atomic<commands::ReadConsistency> default_consistency_{commands::ReadConsistency{}};
};

}  // namespace kiwi::connection

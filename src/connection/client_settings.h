// Settings for client connections. Sessions read them at each use, so CONFIG SET can change them at
// any time.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/mutex.h"
#include "commands/core/command.h"
#include "commands/core/session_view.h"
#include "runtime/priority.h"

namespace kiwi::connection {

// The client-output-buffer-limit of one class of clients. 0 means no limit.
struct OutputLimit {
  size_t hard_bytes = 0;
  size_t soft_bytes = 0;
  int64_t soft_seconds = 0;
};

enum class DebugAccess : uint8_t { kNo, kLocal, kYes };

// The class is thread-safe.
class ClientSettings {
 public:
  explicit ClientSettings(DebugAccess debug_access);

  void SetTimeout(int64_t ms) { timeout_ms_ = ms; }
  int64_t timeout_ms() const { return timeout_ms_.load(kRelaxed); }
  void SetQueryBufferLimit(size_t bytes) { query_buffer_limit_ = bytes; }
  size_t query_buffer_limit() const { return query_buffer_limit_.load(kRelaxed); }
  void SetOutputLimits(const OutputLimit& normal, const OutputLimit& pubsub,
                       const OutputLimit& replica);
  OutputLimit output_limit() const { return normal_output_.Get(); }
  OutputLimit pubsub_output_limit() const { return pubsub_output_.Get(); }
  OutputLimit replica_output_limit() const { return replica_output_.Get(); }
  // A connection runs no further requests while it has more bytes of unsent replies than this.
  void SetReplyBacklog(size_t bytes) { reply_backlog_bytes_ = bytes; }
  size_t reply_backlog() const { return reply_backlog_bytes_.load(kRelaxed); }
  // maxmemory-clients in bytes; 0 means no limit.
  void SetClientsMemoryLimit(size_t bytes) { clients_memory_limit_ = bytes; }
  size_t clients_memory_limit() const { return clients_memory_limit_.load(kRelaxed); }
  // If on, a write with an unknown outcome gets an error reply. Otherwise its connection is closed.
  void SetReportsUnknown(bool on) { reports_unknown_ = on; }
  bool reports_unknown() const { return reports_unknown_.load(kRelaxed); }
  bool DebugAllowed(bool local) const {
    return debug_access_ == DebugAccess::kYes || (debug_access_ == DebugAccess::kLocal && local);
  }

  // Sets the priorities of connections that have not used CLIENT PRIORITY. `high` and `low` list
  // full command names, and all other commands get `others`. A level in `users` replaces `others`
  // for that user, and is also the highest priority of the user's commands.
  using UserPriorities = std::map<std::string, runtime::Priority, std::less<>>;
  void SetDefaultPriorities(runtime::Priority others, UserPriorities users,
                            const std::vector<std::string>& high,
                            const std::vector<std::string>& low) KIWI_EXCLUDES(mu_);
  // Returns the `table` argument of DefaultPriority for this user.
  size_t PriorityTableOf(std::string_view user) const KIWI_EXCLUDES(mu_);
  runtime::Priority DefaultPriority(const commands::Command& command, size_t table) const {
    return default_priorities_[table][static_cast<size_t>(command.id)].load(kRelaxed);
  }
  // The consistency of connections that have not used CLIENT CONSISTENCY.
  void SetDefaultConsistency(commands::ReadConsistency reads) { default_consistency_ = reads; }
  commands::ReadConsistency default_consistency() const {
    return default_consistency_.load(kRelaxed);
  }

 private:
  static constexpr auto kRelaxed = std::memory_order_relaxed;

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
  // Each table is indexed by command id. The first is for users without a level, and one for each
  // level follows.
  static constexpr size_t kPriorityTables = 1 + runtime::kPriorityCount;
  using PriorityTable = std::vector<std::atomic<runtime::Priority>>;
  std::array<PriorityTable, kPriorityTables> default_priorities_;
  std::atomic<commands::ReadConsistency> default_consistency_{commands::ReadConsistency{}};
  mutable Mutex mu_;
  UserPriorities user_priorities_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::connection

// The denials of this node, for ACL LOG. Similar denials within a minute share one entry.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
#include <map>
#include <string>
#include <vector>

#include "acl/permissions.h"
#include "base/mutex.h"

namespace kiwi::acl {

enum class AclContext : uint8_t { kTopLevel, kMulti, kScript };

struct AclLogEntry {
  uint64_t count = 1;
  Denied denied;
  AclContext context = AclContext::kTopLevel;
  std::string user;
  int64_t unix_ms = 0;      // The time of the last occurrence.
  std::string client_info;  // The CLIENT LIST line of the last occurrence.
  uint64_t id = 0;          // Set by AclLog::Add, like created_unix_ms.
  int64_t created_unix_ms = 0;
};

// The class is thread-safe.
class AclLog {
 public:
  void Add(AclLogEntry entry) KIWI_EXCLUDES(mu_);
  std::vector<AclLogEntry> Newest(size_t count_max) const KIWI_EXCLUDES(mu_);
  void Reset() KIWI_EXCLUDES(mu_);
  // Returns the number of refusals since the start or ResetTotals. Reset does not change it.
  uint64_t Total(DeniedKind kind) const KIWI_EXCLUDES(mu_);
  void ResetTotals() KIWI_EXCLUDES(mu_);
  void SetMaxLength(size_t length) KIWI_EXCLUDES(mu_);  // Takes effect with the next entry.

 private:
  mutable Mutex mu_;
  size_t length_max_ KIWI_GUARDED_BY(mu_) = 128;
  uint64_t next_id_ KIWI_GUARDED_BY(mu_) = 0;
  std::map<DeniedKind, uint64_t> totals_ KIWI_GUARDED_BY(mu_);
  std::deque<AclLogEntry> entries_ KIWI_GUARDED_BY(mu_);  // Newest first.
};

}  // namespace kiwi::acl

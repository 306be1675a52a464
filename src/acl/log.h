// ACL LOG: what this node has refused its clients. Similar refusals within a minute count as one entry.
#pragma once

#include <cstddef>
#include <cstdint>
#include <deque>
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
  int64_t unix_ms = 0;      // of the last time
  std::string client_info;  // likewise; as CLIENT LIST shows it
};

// Thread-safe.
class AclLog {
 public:
  void Add(AclLogEntry entry) KIWI_EXCLUDES(mu_);
  std::vector<AclLogEntry> Newest(size_t count_max) const KIWI_EXCLUDES(mu_);
  void Reset() KIWI_EXCLUDES(mu_);
  void SetMaxLength(size_t length) KIWI_EXCLUDES(mu_);  // takes effect with the next entry

 private:
  mutable Mutex mu_;
  size_t length_max_ KIWI_GUARDED_BY(mu_) = 128;
  std::deque<AclLogEntry> entries_ KIWI_GUARDED_BY(mu_);  // newest first
};

}  // namespace kiwi::acl

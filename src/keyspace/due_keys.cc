#include "keyspace/due_keys.h"

#include <algorithm>

namespace kiwi::keyspace {

void DueKeys::Met(int db, std::string_view key, int64_t expire_at_ms, int64_t entry_ms) {
  const bool expired = expire_at_ms <= entry_ms;
  if (!expired && expire_at_ms > now_ms()) return;
  if (!expired) overdue_ms_ = std::max(overdue_ms_, now_ms() - expire_at_ms);
  if (!expired_.empty() && expired_.back().db == db && expired_.back().key == key) return;
  if (!expired_.empty() && (expired_.size() >= kMaxKeys || bytes_ + key.size() > kMaxBytes)) {
    return;
  }
  bytes_ += key.size();
  expired_.push_back({.db = db, .key = std::string(key)});
}

}  // namespace kiwi::keyspace

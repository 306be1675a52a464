#include "acl/log.h"

#include <algorithm>
#include <cstdlib>

namespace kiwi::acl {
namespace {

constexpr int64_t kSimilarMs = 60'000;
constexpr size_t kComparedEntries = 10;
// Longer keys and user names are truncated.
constexpr size_t kObjectBytesMax = 1024;

bool Similar(const AclLogEntry& a, const AclLogEntry& b) {
  return a.denied.kind == b.denied.kind && a.context == b.context &&
         std::abs(a.unix_ms - b.unix_ms) <= kSimilarMs && a.denied.object == b.denied.object &&
         a.user == b.user;
}

}  // namespace

void AclLog::Add(AclLogEntry entry) {
  if (entry.denied.object.size() > kObjectBytesMax) entry.denied.object.resize(kObjectBytesMax);
  if (entry.user.size() > kObjectBytesMax) entry.user.resize(kObjectBytesMax);
  MutexLock lock(mu_);
  ++totals_[entry.denied.kind];
  const auto end =
      entries_.begin() + static_cast<std::ptrdiff_t>(std::min(kComparedEntries, entries_.size()));
  const auto similar = std::find_if(entries_.begin(), end,
                                    [&](const AclLogEntry& old) { return Similar(old, entry); });
  if (similar != end) {
    entry.count += similar->count;
    entry.id = similar->id;
    entry.created_unix_ms = similar->created_unix_ms;
    entries_.erase(similar);
  } else {
    entry.id = next_id_++;
    entry.created_unix_ms = entry.unix_ms;
  }
  entries_.push_front(std::move(entry));
  while (entries_.size() > length_max_) entries_.pop_back();
}

std::vector<AclLogEntry> AclLog::Newest(size_t count_max) const {
  MutexLock lock(mu_);
  const size_t count = std::min(count_max, entries_.size());
  return {entries_.begin(), entries_.begin() + static_cast<std::ptrdiff_t>(count)};
}

void AclLog::Reset() {
  MutexLock lock(mu_);
  entries_.clear();
}

uint64_t AclLog::Total(DeniedKind kind) const {
  MutexLock lock(mu_);
  const auto found = totals_.find(kind);
  return found == totals_.end() ? 0 : found->second;
}

void AclLog::ResetTotals() {
  MutexLock lock(mu_);
  totals_.clear();
}

void AclLog::SetMaxLength(size_t length) {
  MutexLock lock(mu_);
  length_max_ = length;
}

}  // namespace kiwi::acl

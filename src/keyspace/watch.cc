#include "keyspace/watch.h"

#include <algorithm>
#include <bitset>
#include <utility>

#include "base/coding.h"
#include "keyspace/impl.h"

namespace kiwi::keyspace {

void WatchTable::Touch(const Name& name) {
  MutexLock lock(mu_);
  const auto found = entries_.find(name);
  if (found == entries_.end()) return;
  found->second->changed = true;
  entries_.erase(found);
  size_ = entries_.size();
}

void WatchTable::TouchIf(FunctionRef<bool(int db, std::string_view key)> changed) {
  MutexLock lock(mu_);
  std::erase_if(entries_, [&changed](const auto& item) {
    return item.second->changed = changed(item.first.db, item.first.key);
  });
  size_ = entries_.size();
}

WatchTable::Entry* WatchTable::Acquire(const Name& name) {
  std::unique_ptr<Entry> fresh(
      new Entry{.fingerprint = name.fingerprint, .db = name.db, .key = std::string(name.key)});
  MutexLock lock(mu_);
  const auto [place, added] = entries_.try_emplace(fresh->name());
  if (added) place->second = fresh.release();
  size_ = entries_.size();
  ++place->second->watches;
  return place->second;
}

void WatchTable::Release(Entry* entry) {
  {
    MutexLock lock(mu_);
    if (--entry->watches != 0) return;
    if (!entry->changed) entries_.erase(entry->name());
    size_ = entries_.size();
  }
  delete entry;
}

KeyWatch::KeyWatch(const Db& db, std::string_view key) : existed_(db.FindNoTouch(key) != nullptr) {
  WatchTable& table = db.keyspace().impl().watches;
  const uint64_t hash = db.access().HashOf(key, db.keyspace().hash_seed());
  entry_ = {table.Acquire({KeyFingerprint(db.index(), hash), db.index(), key}), {&table}};
}

std::string RecentChanges::Encode() const {
  std::string out;
  uint64_t previous = forgotten_.get();
  PutVarint(&out, previous);
  for (size_t i = 0; i < changes_.size(); ++i) {
    PutVarint(&out, At(i).log_index - std::exchange(previous, At(i).log_index));
    PutFixed(&out, At(i).fingerprint);
  }
  return out;
}

bool RecentChanges::Decode(std::string_view in) {
  *this = {};
  uint64_t log_index = 0;
  if (!GetVarint(&in, &log_index)) return false;
  forgotten_.Set(log_index);
  for (uint64_t step = 0, fingerprint = 0; !in.empty();) {
    if (!GetVarint(&in, &step) || !GetFixed(&in, &fingerprint)) return false;
    Add(fingerprint, log_index += step);
  }
  return true;
}

bool HasForgottenChanges(Keyspace& keyspace, uint64_t since) {
  return !keyspace.impl().recent_changes.Covers(since);
}

void FindChanged(Keyspace& keyspace, uint64_t since, std::span<CheckedKey> keys) {
  const Keyspace::Impl& impl = keyspace.impl();
  const auto fingerprint_of = [](const CheckedKey* checked) {
    return KeyFingerprint(checked->db, checked->key.hash);
  };
  // Most changes concern other keys, and this filter spares them the search.
  std::bitset<4096> filter;
  std::vector<CheckedKey*> sorted;
  sorted.reserve(keys.size());
  for (CheckedKey& checked : keys) {
    checked.changed = impl.swapped_at[static_cast<size_t>(checked.db)] > since ||
                      impl.slots.moved_at(checked.key.slot) > since;
    filter[fingerprint_of(&checked) % filter.size()] = true;
    sorted.push_back(&checked);
  }
  std::ranges::sort(sorted, {}, fingerprint_of);
  const bool complete = impl.recent_changes.ForEachSince(since, [&](uint64_t fingerprint) {
    if (!filter[fingerprint % filter.size()]) return;
    for (CheckedKey* checked : std::ranges::equal_range(sorted, fingerprint, {}, fingerprint_of)) {
      if (std::exchange(checked->changed, true)) break;  // So are its duplicates.
    }
  });
  for (CheckedKey& checked : keys) checked.changed |= !complete;
}

bool AnyKeyWasWritten(Keyspace& keyspace) { return !keyspace.impl().recent_changes.empty(); }

}  // namespace kiwi::keyspace

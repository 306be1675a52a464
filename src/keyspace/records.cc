#include "keyspace/records.h"

#include "base/coding.h"

namespace kiwi::keyspace {

Records::Text Records::Find(std::string_view name) const {
  MutexLock lock(mu_);
  const auto it = records_.find(name);
  return it == records_.end() ? nullptr : it->second;
}

void Records::ForEach(std::string_view prefix,
                      FunctionRef<void(std::string_view, const Text&)> visit) const {
  // Visitors keep the names, so these must be the map's own.
  std::vector<std::pair<std::string_view, Text>> found;
  {
    MutexLock lock(mu_);
    for (auto it = records_.lower_bound(prefix);
         it != records_.end() && it->first.starts_with(prefix); ++it)
      found.emplace_back(it->first, it->second);
  }
  for (const auto& [name, text] : found) visit(name, text);
}

void Records::Set(std::string_view name, std::string text) {
  const auto shared = std::make_shared<const std::string>(std::move(text));
  {
    MutexLock lock(mu_);
    records_.insert_or_assign(std::string(name), shared);
  }
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordChanged(name, shared.get());
}

bool Records::Remove(std::string_view name) {
  {
    MutexLock lock(mu_);
    if (records_.erase(std::string(name)) == 0) return false;
  }
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordChanged(name, nullptr);
  return true;
}

Records::Frozen Records::Freeze(std::string_view prefix) const {
  Frozen frozen;
  MutexLock lock(mu_);
  for (auto it = records_.lower_bound(prefix);
       it != records_.end() && it->first.starts_with(prefix); ++it)
    frozen.emplace_back(it->first, it->second);
  return frozen;
}

std::string Records::Encode(const Frozen& records) {
  std::string out;
  for (const auto& [name, text] : records) {
    PutLengthPrefixed(&out, name);
    PutLengthPrefixed(&out, *text);
  }
  return out;
}

Status Records::Load(std::string_view encoded) {
  Map records;
  while (!encoded.empty()) {
    std::string_view name;
    std::string_view text;
    if (!GetLengthPrefixed(&encoded, &name) || !GetLengthPrefixed(&encoded, &text)) {
      return {StatusCode::kCorruption, "malformed records"};
    }
    if (!records.emplace(name, std::make_shared<const std::string>(text)).second) {
      return {StatusCode::kCorruption, "the record " + std::string(name) + " occurs twice"};
    }
  }
  Replace(std::move(records));
  return {};
}

void Records::TakeFrom(Records& loaded) { Replace(loaded.Take()); }

Records::Map Records::Take() {
  MutexLock lock(mu_);
  return std::exchange(records_, {});
}

void Records::Replace(Map records) {
  {
    MutexLock lock(mu_);
    records_.swap(records);
  }
  ++version_;
  for (RecordListener* listener : listeners_) listener->OnRecordsReplaced();
}

}  // namespace kiwi::keyspace

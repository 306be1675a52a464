#include "keyspace/metadata.h"

#include "base/coding.h"

namespace kiwi::keyspace {

Metadata::Text Metadata::Find(std::string_view name) const {
  MutexLock lock(mu_);
  const auto it = items_.find(name);
  return it == items_.end() ? nullptr : it->second;
}

void Metadata::ForEach(std::string_view prefix,
                       FunctionRef<void(std::string_view, const Text&)> visit) const {
  // Visitors keep the names, so these must be the map's own.
  std::vector<std::pair<std::string_view, Text>> found;
  {
    MutexLock lock(mu_);
    for (auto it = items_.lower_bound(prefix); it != items_.end() && it->first.starts_with(prefix);
         ++it)
      found.emplace_back(it->first, it->second);
  }
  for (const auto& [name, text] : found) visit(name, text);
}

void Metadata::Set(std::string_view name, std::string text) {
  const auto shared = std::make_shared<const std::string>(std::move(text));
  {
    MutexLock lock(mu_);
    items_.insert_or_assign(std::string(name), shared);
  }
  ++version_;
  for (MetadataListener* listener : listeners_) listener->OnMetadataChanged(name, shared.get());
}

bool Metadata::Remove(std::string_view name) {
  {
    MutexLock lock(mu_);
    if (items_.erase(std::string(name)) == 0) return false;
  }
  ++version_;
  for (MetadataListener* listener : listeners_) listener->OnMetadataChanged(name, nullptr);
  return true;
}

Metadata::Frozen Metadata::Freeze(std::string_view prefix) const {
  Frozen frozen;
  MutexLock lock(mu_);
  for (auto it = items_.lower_bound(prefix); it != items_.end() && it->first.starts_with(prefix);
       ++it)
    frozen.emplace_back(it->first, it->second);
  return frozen;
}

std::string Metadata::Encode(const Frozen& items) {
  std::string out;
  for (const auto& [name, text] : items) {
    PutLengthPrefixed(&out, name);
    PutLengthPrefixed(&out, *text);
  }
  return out;
}

Status Metadata::Load(std::string_view encoded) {
  Map items;
  while (!encoded.empty()) {
    std::string_view name;
    std::string_view text;
    if (!GetLengthPrefixed(&encoded, &name) || !GetLengthPrefixed(&encoded, &text)) {
      return {StatusCode::kCorruption, "malformed records"};
    }
    if (!items.emplace(name, std::make_shared<const std::string>(text)).second) {
      return {StatusCode::kCorruption, "the record " + std::string(name) + " occurs twice"};
    }
  }
  Replace(std::move(items));
  return {};
}

void Metadata::TakeFrom(Metadata& loaded) { Replace(loaded.Take()); }

Metadata::Map Metadata::Take() {
  MutexLock lock(mu_);
  return std::exchange(items_, {});
}

void Metadata::Replace(Map items) {
  {
    MutexLock lock(mu_);
    items_.swap(items);
  }
  ++version_;
  for (MetadataListener* listener : listeners_) listener->OnMetadataReplaced();
}

}  // namespace kiwi::keyspace

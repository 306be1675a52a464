#include "search/node/catalog.h"

#include <algorithm>
#include <fstream>
#include <iterator>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/log.h"
#include "commands/core/args.h"
#include "commands/shared_state.h"
#include "storage/fs/filesystem.h"

namespace kiwi::search {
namespace {

std::optional<std::string> TakeCrashNote(const std::string& path) {
  std::ifstream file(path, std::ios::binary);
  if (!file) return std::nullopt;
  std::string name(std::istreambuf_iterator<char>(file), {});
  if (const Status removed = storage::RemoveAll(path); !removed.ok())
    KIWI_LOG(kWarn, "cannot remove the note of a crash error=\"{}\"", removed.message());
  return name;
}

}  // namespace

std::string EncodeDefinition(const Schema& schema) { return Encode(PrintSchema(schema)); }

Result<std::shared_ptr<const Schema>> DecodeDefinition(std::string_view text) {
  const auto args = Decode<std::vector<std::string_view>>(text);
  if (!args) return Status(StatusCode::kCorruption, "malformed bytes");
  return ParseSchema(*args);
}

uint64_t DefinitionBytes(std::span<const std::string_view> args) {
  constexpr uint64_t kIndexBytes = 2048;
  constexpr uint64_t kArgumentBytes = 96;
  constexpr uint64_t kCopies = 3;  // The metadata item, and two forms of a stop word.
  constexpr uint64_t kBytesPerPathByte = 64;
  uint64_t bytes = kIndexBytes;
  uint64_t path_bytes = 0;
  bool on_json = false;
  for (const std::string_view arg : args) {
    bytes += kArgumentBytes + kCopies * arg.size();
    on_json |= commands::EqualsIgnoreCase(arg, "json");
    if (on_json && arg.find_first_of(".[") != std::string_view::npos) path_bytes += arg.size();
  }
  return bytes + kBytesPerPathByte * std::min<uint64_t>(path_bytes, kPathsBytesMax);
}

uint64_t DefinitionBytes(std::string_view text) {
  const auto args = Decode<std::vector<std::string_view>>(text);
  return args ? DefinitionBytes(*args) : text.size();
}

Catalog::Catalog(keyspace::Keyspace* keyspace, std::string crash_path)
    : keyspace_(*keyspace),
      crash_path_(std::move(crash_path)),
      crashed_(TakeCrashNote(crash_path_)),
      enabled_(std::make_shared<const Indexes>()) {}

void Catalog::Follow(std::string_view name) {
  Update(name);
  Publish();
}

void Catalog::FollowAll() {
  std::vector<std::string> names = Names();
  keyspace_.metadata().ForEach(commands::kIndexItems, [&](std::string_view item, const auto&) {
    names.emplace_back(item.substr(commands::kIndexItems.size()));
  });
  for (const std::string& name : names) Update(name);
  Publish();
}

void Catalog::Update(std::string_view name) {
  keyspace::Metadata::Text definition =
      keyspace_.metadata().Find(std::string(commands::kIndexItems).append(name));
  if (definition != nullptr && commands::TargetOfAlias(*definition)) definition = nullptr;
  if (const auto known = by_name_.find(name); known != by_name_.end()) {
    if (definition != nullptr && *definition == *known->second.definition) return;
    Close(known->second);
    by_name_.erase(known);
  }
  if (definition != nullptr) by_name_.emplace(name, Open(name, std::move(definition)));
}

Catalog::Entry Catalog::Open(std::string_view name, keyspace::Metadata::Text definition) {
  Entry entry{.definition = std::move(definition)};
  Result<std::shared_ptr<const Schema>> schema = DecodeDefinition(*entry.definition);
  entry.definition_bytes = DefinitionBytes(*entry.definition);
  std::string why;
  if (!schema.ok()) {
    why = "its definition cannot be read: " + std::string(schema.status().message());
    schema = std::make_shared<const Schema>(Schema{.prefixes = {""}});
  } else if (crashed_ == name) {
    why = "the node's last run crashed while indexing it";
  }
  entry.index = std::make_shared<Index>(std::string(name), *schema, Checksum64(*entry.definition),
                                        &keyspace_, &backlog_);
  if (why.empty()) {
    for (const std::string& prefix : (*schema)->prefixes)
      by_prefix_.emplace(prefix, entry.index.get());
    return entry;
  }
  KIWI_LOG(kError, "a search index is disabled index=\"{}\" reason=\"{}\"", name, why);
  entry.disabled = {StatusCode::kUnavailable,
                    "ERR the index " + std::string(name) + " is disabled, because " + why +
                        "; drop the index, or restart the node to try again"};
  entry.index->SetFault(entry.disabled);
  return entry;
}

void Catalog::Close(const Entry& entry) {
  for (const std::string& prefix : entry.index->schema()->prefixes) {
    const auto [begin, end] = by_prefix_.equal_range(prefix);
    const auto own =
        std::find_if(begin, end, [&](const auto& p) { return p.second == entry.index.get(); });
    if (own != end) by_prefix_.erase(own);
  }
  entry.index->Drop();
  MutexLock lock(mu_);
  dropped_.push_back(entry.index);
}

void Catalog::Publish() {
  head_bytes_ = 8;
  for (const auto& [prefix, index] : by_prefix_) head_bytes_ = std::min(head_bytes_, prefix.size());
  head_hashes_.reset();
  for (const auto& [prefix, index] : by_prefix_) head_hashes_.set(HashOfHead(prefix));

  Indexes enabled;
  Status disabled;
  uint64_t definition_bytes = 0;
  for (const auto& [name, entry] : by_name_) {
    definition_bytes += entry.definition_bytes;
    if (entry.disabled.ok()) {
      enabled.push_back(entry.index);
    } else {
      disabled = entry.disabled;
    }
  }
  MutexLock lock(mu_);
  enabled_ = std::make_shared<const Indexes>(std::move(enabled));
  disabled_ = std::move(disabled);
  definition_bytes_ = definition_bytes;
}

std::shared_ptr<Index> Catalog::Find(std::string_view name) const {
  auto found = by_name_.find(name);
  if (found == by_name_.end())
    found = by_name_.find(commands::ResolveIndexName(keyspace_.metadata(), name));
  return found == by_name_.end() ? nullptr : found->second.index;
}

std::vector<std::string> Catalog::Names() const {
  std::vector<std::string> names;
  names.reserve(by_name_.size());
  for (const auto& [name, entry] : by_name_) names.push_back(name);
  return names;
}

// Goes backwards from the key through the sorted prefixes. After one that does not match, only the
// beginning that it shares with the key can still have a match.
void Catalog::ForEachCovering(std::string_view key, FunctionRef<void(Index&)> visit) const {
  for (auto next = by_prefix_.upper_bound(key); next != by_prefix_.begin();) {
    const auto& [prefix, index] = *--next;
    if (key.starts_with(prefix)) {
      visit(*index);
    } else if (next != by_prefix_.begin()) {
      next = by_prefix_.upper_bound({key.begin(), std::ranges::mismatch(key, prefix).in1});
    }
  }
}

std::shared_ptr<const Indexes> Catalog::enabled() const {
  MutexLock lock(mu_);
  return enabled_;
}

Status Catalog::disabled() const {
  MutexLock lock(mu_);
  return disabled_;
}

void Catalog::FreeDropped() {
  Indexes dropped;
  {
    MutexLock lock(mu_);
    dropped.swap(dropped_);
  }
  for (const std::shared_ptr<Index>& index : dropped) index->FreeDiscarded();
}

uint64_t Catalog::EvictionLimit() const {
  using keyspace::KeyspaceOptions;
  const auto policy =
      static_cast<keyspace::EvictionPolicy>(keyspace_.Get(&KeyspaceOptions::maxmemory_policy));
  if (policy == keyspace::EvictionPolicy::kNoEviction) return 0;
  return static_cast<uint64_t>(keyspace_.Get(&KeyspaceOptions::maxmemory));
}

void Catalog::ChargeMemory() {
  MutexLock lock(mu_);
  uint64_t bytes = definition_bytes_;
  uint64_t settling_bytes = 0;
  uint64_t exempt_bytes = 0;
  const uint64_t evicts_at = EvictionLimit();
  for (const std::shared_ptr<Index>& index : *enabled_) {
    // The rebuild of a failed index must neither make writes fail, nor repeat a futile eviction.
    const bool exempt = index->failed() && (evicts_at == 0 || evicts_at == index->futile_limit());
    (exempt ? exempt_bytes : index->settling() ? settling_bytes : bytes) += index->bytes();
  }
  bytes_ = bytes + settling_bytes + exempt_bytes;
  // The rebuild after a restart evicts nothing, because its merges will shrink the index again.
  if (const auto limit =
          static_cast<uint64_t>(keyspace_.Get(&keyspace::KeyspaceOptions::maxmemory));
      limit != 0)
    settling_bytes =
        std::min(settling_bytes, limit - std::min(limit, keyspace_.memory_bytes() + bytes));
  keyspace_.set_index_bytes(bytes + settling_bytes);
}

}  // namespace kiwi::search

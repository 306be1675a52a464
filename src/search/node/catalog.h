// The search indexes of this node, which follow the definitions in the metadata items.
#pragma once

#include <atomic>
#include <bitset>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/function_ref.h"
#include "base/mutex.h"
#include "base/status.h"
#include "keyspace/keyspace.h"
#include "keyspace/metadata.h"
#include "search/language/schema.h"
#include "search/node/index.h"

namespace kiwi::search {

// These convert between a schema and the text of its metadata item (docs/formats.md).
std::string EncodeDefinition(const Schema& schema);
Result<std::shared_ptr<const Schema>> DecodeDefinition(std::string_view text);

// Estimates the memory of an empty index from the arguments of FT.CREATE, or from the text of its
// item. The budget of logged commands depends on the result, so a change needs a feature level.
uint64_t DefinitionBytes(std::span<const std::string_view> args);
uint64_t DefinitionBytes(std::string_view text);

using Indexes = std::vector<std::shared_ptr<Index>>;

// The class is thread-safe.
class Catalog {
 public:
  // `keyspace` must outlive this object. If a thread crashed while it worked on an index, the file
  // `crash_path` holds the name of that index. The constructor removes the file.
  Catalog(keyspace::Keyspace* keyspace, std::string crash_path);

  // --- these require all stripes in exclusive mode, unless no entry is applied yet ---
  // Makes the index `name` match its metadata item.
  void Follow(std::string_view name) KIWI_EXCLUDES(mu_);
  void FollowAll() KIWI_EXCLUDES(mu_);

  // --- these require any stripe ---
  // Returns null if there is no such index or alias.
  std::shared_ptr<Index> Find(std::string_view name) const;
  std::vector<std::string> Names() const;  // Sorted.
  bool empty() const { return by_name_.empty(); }
  // A quick filter for ForEachCovering, which returns false for most keys that no index covers.
  bool MayCover(std::string_view key) const { return head_hashes_[HashOfHead(key)]; }
  // Visits each enabled index once for each of its prefixes that the key has.
  void ForEachCovering(std::string_view key, FunctionRef<void(Index&)> visit) const;

  // --- these need no stripe ---
  // Returns the indexes that can be built, which are all but the disabled ones.
  std::shared_ptr<const Indexes> enabled() const KIWI_EXCLUDES(mu_);
  // Returns the error of a disabled index, or OK if there is none.
  Status disabled() const KIWI_EXCLUDES(mu_);
  // Frees the memory of the indexes that were dropped.
  void FreeDropped() KIWI_EXCLUDES(mu_);
  // Tells the keyspace how much memory the indexes and their definitions take.
  void ChargeMemory() KIWI_EXCLUDES(mu_);
  // Returns that memory as of the last ChargeMemory, including the rebuilds that are not charged.
  uint64_t bytes() const { return bytes_; }
  // Returns maxmemory if its policy evicts keys, and otherwise 0.
  uint64_t EvictionLimit() const;
  Backlog& backlog() { return backlog_; }
  const std::string& crash_path() const { return crash_path_; }

 private:
  struct Entry {
    keyspace::Metadata::Text definition;
    std::shared_ptr<Index> index;
    Status disabled = {};
    uint64_t definition_bytes = 0;
  };

  Entry Open(std::string_view name, keyspace::Metadata::Text definition);
  void Close(const Entry& entry) KIWI_EXCLUDES(mu_);
  void Update(std::string_view name) KIWI_EXCLUDES(mu_);
  void Publish() KIWI_EXCLUDES(mu_);
  uint8_t HashOfHead(std::string_view text) const {
    unsigned hash = 0;
    for (const char c : text.substr(0, head_bytes_)) hash = hash * 33 + static_cast<uint8_t>(c);
    return static_cast<uint8_t>(hash);
  }

  keyspace::Keyspace& keyspace_;
  const std::string crash_path_;
  Backlog backlog_;
  std::atomic<uint64_t> bytes_{0};

  // The stripe locks guard these fields, as they guard the metadata items.
  std::optional<std::string> crashed_;  // The index on which the last run crashed.
  std::map<std::string, Entry, std::less<>> by_name_;
  std::multimap<std::string_view, Index*> by_prefix_;  // Points into the enabled indexes' schemas.
  size_t head_bytes_ = 0;                              // No prefix is shorter.
  std::bitset<256> head_hashes_;                       // HashOfHead of each prefix.

  mutable Mutex mu_;
  std::shared_ptr<const Indexes> enabled_ KIWI_GUARDED_BY(mu_);
  uint64_t definition_bytes_ KIWI_GUARDED_BY(mu_) = 0;
  Indexes dropped_ KIWI_GUARDED_BY(mu_);
  Status disabled_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::search

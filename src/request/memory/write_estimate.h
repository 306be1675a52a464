// Estimates the peak memory of a write while it is logged and applied: its copies in the log, its
// working memory and its growth. MemoryLimiter reserves that much from the node's account.
//
// Some memory shows only while the write runs, such as the values that a script stores. Only
// apply-growth-limit bounds it, so the estimate covers it only if that option is set, as it is by
// default in a small container.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::request {

// Sums up a command, or the writes of a transaction. Sizes are in bytes. Not thread-safe.
class WriteEstimate {
 public:
  // `unapplied_bytes` is how much earlier writes, which the keyspace does not show yet, may have
  // added to one value. `keyspace` must outlive the object. With `counts_expansion`, the estimate
  // reads the key of each write that MayExpand its value, and assumes the worst.
  WriteEstimate(keyspace::Keyspace* keyspace, int64_t now_ms, uint64_t unapplied_bytes,
                bool counts_expansion);

  // Adds a write whose arity has been checked. The caller must hold no stripe lock. Returns false
  // if the keys must be read, and this thread must not wait for their locks.
  [[nodiscard]] bool Add(const commands::Command& command, commands::Args args, int db_index);

  // Returns the memory that follows from the arguments and the present values.
  uint64_t known_bytes() const { return known_; }
  // Returns the memory that the writes may take beyond known_bytes.
  uint64_t possible_bytes() const;
  // Returns the constructor's argument for the next write of the pipeline.
  uint64_t unapplied_bytes() const { return unapplied_; }

 private:
  void AddScript(commands::Args args);
  void AddExtension(const commands::Command& command, commands::Args args, const keyspace::Db& db);
  void CountGrowthOfKey(const keyspace::Db& db, std::string_view key, uint64_t bytes);
  void AddDerived(const commands::Command& command, commands::Args args, const keyspace::Db& db);

  keyspace::Keyspace& keyspace_;
  const keyspace::AccessContext access_;
  const uint64_t growth_limit_;
  const bool counts_expansion_;
  uint64_t unapplied_;
  uint64_t known_ = 0;
  uint64_t possible_ = 0;
  uint64_t by_scripts_ = 0;
  std::map<std::string, uint64_t> extended_;  // The size counted for each value that grows.
};

// Returns true for a write that adds memory although Redis allows it above maxmemory.
inline bool GrowsAboveMaxmemory(const commands::Command& command) {
  return command.spec->growth != nullptr && !command.Is(commands::kDenyOom) &&
         !command.Is(commands::Special::kOnce);
}

// Returns true for a write that may convert or reallocate the value of its first key, and so add
// kilobytes with short arguments (commands/core/footprint.h).
inline bool MayExpand(const commands::Command& command) {
  return (command.spec->key_flags & commands::kKeyRW) != 0 && command.Is(commands::kDenyOom) &&
         command.spec->keys.first == 1;
}

// Returns the total length of the arguments.
inline uint64_t TextBytes(commands::Args args) {
  uint64_t bytes = 0;
  for (const std::string_view arg : args) bytes += arg.size();
  return bytes;
}

}  // namespace kiwi::request

// Estimates the memory of a write in one walk over its commands. MemoryLimiter reserves the two
// results. The growth is what stays in the keyspace, and counts toward maxmemory. The peak also has
// the copies in the log and the working memory, and comes from the node's account.
//
// Some memory shows only while the write runs, such as the values that a script stores. Only
// apply-growth-limit bounds it, so the estimate covers it only if that option is set, as it is by
// default in a small container.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::request {

struct EstimatedWrite {
  const commands::Command* command;
  std::vector<std::string_view> args;
  int db;
};

// The memory that a command or a transaction adds to the keyspace or to one database, in bytes.
struct Growth {
  // Adds the bound that follows from the arguments, if maxmemory applies to the command.
  Growth& Add(const commands::Command& command, commands::Args args);
  // Works like Add for the growth of the database that receives the data, to which MOVE adds too.
  void AddToDatabase(const commands::Command& command, commands::Args args);
  // Replaces the bounds for `writes` by tighter ones, which follow from the present values and are
  // never kUnknownGrowth. With `receiver`, only the growth of that database counts. The caller must
  // hold the stripe locks of the keys.
  void TightenByKeys(std::span<const EstimatedWrite> writes, keyspace::Keyspace& keyspace,
                     const keyspace::AccessContext& access, std::optional<int> receiver);

  uint64_t input_bytes = 0;  // The total length of the arguments.
  uint64_t bytes_max = 0;    // An upper bound, or commands::kUnknownGrowth.
  // The part of bytes_max that is nearly exact, because the arguments state the value's size.
  uint64_t demanded_bytes = 0;
  bool depends_on_keys = false;

 private:
  void AddBound(const commands::Command& command, uint64_t bytes);
};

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

  const Growth& growth() const { return growth_; }
  // Returns the part of the peak that follows from the arguments and the present values.
  uint64_t known_bytes() const { return known_; }
  // Returns the memory that the writes may take beyond known_bytes.
  uint64_t possible_bytes() const;
  // Returns the constructor's argument for the next write of the pipeline.
  uint64_t unapplied_bytes() const { return unapplied_; }

 private:
  bool AddPeak(const commands::Command& command, commands::Args args, int db_index);
  void AddScript(commands::Args args);
  void AddExtension(const commands::Command& command, commands::Args args, const keyspace::Db& db);
  void CountGrowthOfKey(const keyspace::Db& db, std::string_view key, uint64_t bytes);
  void AddDerived(const commands::Command& command, commands::Args args, const keyspace::Db& db);

  keyspace::Keyspace& keyspace_;
  const keyspace::AccessContext access_;
  const uint64_t growth_limit_;
  const bool counts_expansion_;
  Growth growth_;
  uint64_t unapplied_;
  uint64_t known_ = 0;
  uint64_t possible_ = 0;
  uint64_t by_scripts_ = 0;
  std::map<std::string, uint64_t> extended_;  // The size counted for each value that grows.
};

// Returns true for a write that may add data to a database.
bool GrowsDatabase(const commands::Command& command);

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

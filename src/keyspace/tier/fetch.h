// Loads cold values ahead of the commands that name them, while holding no stripe lock.
//
// A fetch is only a hint. The key may change meanwhile, and its copy may be dropped again; the
// command then does a blocking load (stub.h).
#pragma once

#include <cstdint>
#include <string_view>
#include <vector>

#include "base/thread.h"
#include "keyspace/keyspace.h"
#include "keyspace/tier/cold_store.h"

namespace kiwi::keyspace {

// Requires an open Tier. The calling thread must hold no stripe lock. Not thread-safe.
class Fetch {
 public:
  // Which cold values Add is interested in.
  enum class Need : uint8_t { kAny, kExpiring };

  // The keyspace must outlive the fetch.
  Fetch(Keyspace* keyspace, MayBlock may_block) : keyspace_(*keyspace), may_block_(may_block) {}

  // Adds the key if its value is cold. `key` must outlive the fetch. Returns false, and adds
  // nothing, if its stripe is locked and the thread may not block.
  bool Add(int db, std::string_view key, Need need = Need::kAny);
  bool empty() const { return wanted_.empty(); }
  // Returns the memory that the added values will take, or more if keys were added twice.
  uint64_t bytes() const { return bytes_; }
  // Drops the keys that were added twice.
  void RemoveRepeats();
  // Spills others if necessary, reads up to `bytes_max` of the values, and attaches them to their
  // stubs. Uses several threads if the disk is slow. The thread must be allowed to block.
  void Run(uint64_t bytes_max);

 private:
  struct Wanted {
    RowId row;
    uint32_t bytes;
    int db;
    std::string_view key;
  };

  void Load(const Wanted& wanted) const;

  Keyspace& keyspace_;
  const MayBlock may_block_;
  std::vector<Wanted> wanted_;
  uint64_t bytes_ = 0;
};

}  // namespace kiwi::keyspace

// Tells whether a key has changed, as versions 0.9 and 0.10 did (old::kChangesByCell). Keys are
// hashed into cells, and each cell holds the log index of the latest change of any of its keys. So
// those versions aborted some transactions that watch.h would commit.
//
// Every checkpoint of those versions has cells, and no other has. A keyspace keeps them, also in
// its own checkpoints and snapshots, until it applies the first entry of a later version. Their
// presence is therefore replicated state, and tells an entry of 0.10 from one of 0.11.
//
// Only the applier may use this file, or a holder of all stripes.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/keyspace.h"

namespace kiwi::keyspace {

class ModifiedCells {
 public:
  void Note(int db, uint16_t slot, uint64_t hash, uint64_t log_index) {
    cells_[CellOf(db, slot, hash)] = log_index;
  }
  // Notes the names of all keys of `contents` as changed in the database `db`. If they are too
  // many, sets *floor to the log index instead.
  void NoteContents(int db, const Db& contents, uint64_t* floor);
  // The log index of the last flush of too many keys. It applies only to keys that existed.
  uint64_t& flushed_at(int db) { return flushed_at_[db]; }
  uint64_t changed_at(int db, const HashedKey& key) const {
    return cells_[CellOf(db, key.slot, key.hash)];
  }

  // The format is in docs/formats.md. Decode returns false if `in` is malformed.
  std::string Encode() const;
  bool Decode(std::string_view in);

 private:
  static constexpr size_t kCellsPerStripe = 1024;
  static size_t CellOf(int db, uint16_t slot, uint64_t hash) {
    return size_t{slot} / kSlotsPerStripe * kCellsPerStripe +
           ((hash >> 8) + static_cast<uint64_t>(db) * 0x9e3779b1) % kCellsPerStripe;
  }

  std::vector<uint64_t> cells_ = std::vector<uint64_t>(kStripeCount * kCellsPerStripe);
  std::map<int, uint64_t> flushed_at_;
};

// Returns true if the key's cell has changed after the entry `since`, or if the key `existed` then
// and is gone. Requires an entry that follows old::kChangesByCell.
bool CellHasChanged(const Db& db, const HashedKey& key, uint64_t since, bool existed);

// Returns the AccessContext::feature_level of the next entry, whose envelope has `logged_level`.
uint64_t LevelOfEntry(Keyspace& keyspace, uint64_t logged_level);
// Works like LevelOfEntry, and drops the cells once they are of no more use. Call this before an
// entry is applied.
uint64_t BeginEntryAt(Keyspace& keyspace, uint64_t logged_level);

}  // namespace kiwi::keyspace

#include "keyspace/modified_cells.h"

#include <memory>

#include "base/coding.h"
#include "keyspace/impl.h"
#include "keyspace/old_rules.h"

namespace kiwi::keyspace {

void ModifiedCells::NoteContents(int db, const Db& contents, uint64_t* floor) {
  constexpr size_t kNotedKeysMax = 4096;
  const uint64_t log_index = contents.access().log_index;
  if (contents.size() > kNotedKeysMax) {
    *floor = log_index;
    return;
  }
  contents.ForEach([&](const Object& object) {
    Note(db, object.Slot(), object.KeyHash(contents.keyspace().hash_seed()), log_index);
  });
}

std::string ModifiedCells::Encode() const {
  std::string out;
  for (size_t i = 0; i < cells_.size(); ++i) {
    if (i % kCellsPerStripe == 0) PutVarint(&out, kCellsPerStripe);
    PutVarint(&out, cells_[i]);
  }
  return out;
}

bool ModifiedCells::Decode(std::string_view in) {
  for (size_t first = 0; first < cells_.size(); first += kCellsPerStripe) {
    uint64_t count = 0;
    if (!GetVarint(&in, &count) || count > kCellsPerStripe) return false;
    for (size_t i = 0; i < count; ++i) {
      if (!GetVarint(&in, &cells_[first + i])) return false;
    }
  }
  return in.empty();
}

bool CellHasChanged(const Db& db, const HashedKey& key, uint64_t since, bool existed) {
  Keyspace::Impl& impl = db.keyspace().impl();
  if (existed && (impl.cells->flushed_at(db.index()) > since || !db.FindNoTouch(key.text)))
    return true;
  return impl.swapped_at[static_cast<size_t>(db.index())] > since ||
         impl.slots.moved_at(key.slot) > since || impl.cells->changed_at(db.index(), key) > since;
}

uint64_t LevelOfEntry(Keyspace& keyspace, uint64_t logged_level) {
  if (logged_level < kLevelOfVersion11) return kLevelOfVersion9;
  const bool of_version_10 = logged_level == kLevelOfVersion11 && keyspace.impl().cells != nullptr;
  return of_version_10 ? kLevelOfVersion10 : logged_level;
}

uint64_t BeginEntryAt(Keyspace& keyspace, uint64_t logged_level) {
  Keyspace::Impl& impl = keyspace.impl();
  const uint64_t level = LevelOfEntry(keyspace, logged_level);
  if (level <= kLevelOfVersion10) [[unlikely]] {
    // An initial member that no old version has started begins with an empty keyspace.
    if (impl.cells == nullptr) impl.cells = std::make_unique<ModifiedCells>();
  } else if (impl.cells != nullptr) [[unlikely]] {
    impl.cells.reset();
    // Each node has only the changes since its own old checkpoint.
    impl.recent_changes.ForgetUpTo(impl.checksum.state().index);
  }
  return level;
}

}  // namespace kiwi::keyspace

#include "shard/migration/key_reader.h"

#include <optional>
#include <utility>

#include "commands/keys/value_transfer.h"
#include "keyspace/slot_watch.h"
#include "rdb/values/encoder.h"

namespace kiwi::shard {

KeyReader::KeyReader(const LocalShard& local, const SlotSet& slots) : local_(local) {
  slots.ForEach([this](uint16_t slot) { unread_.push_back(slot); });
}

KeyReader::~KeyReader() { local_.keyspace->slot_watch().Reset(); }

uint64_t KeyReader::Bytes() const {
  uint64_t bytes = 0;
  for (const uint16_t slot : unread_)
    Read(slot, [&](const keyspace::Db& db) { bytes += db.BytesInSlot(slot); });
  return bytes;
}

Chunk KeyReader::Next() {
  // The target's applier stores a chunk while it holds all stripes.
  constexpr size_t kBytesMax = 512 << 10;
  constexpr size_t kKeysMax = 2048;
  Chunk chunk;
  while (chunk.keys.size() < kBytesMax && chunk.count < kKeysMax) {
    if (!held_.empty()) {
      // A piece may have thousands of elements, so it ends the chunk.
      TakeHeldPiece(&chunk);
      break;
    } else if (!unread_.empty()) {
      ReadPage(&chunk);
    } else if (!changed_.empty()) {
      ReadChanged(&chunk);
    } else {
      break;
    }
  }
  return chunk;
}

Status KeyReader::BeginRound() {
  std::optional<std::vector<std::string>> changed = local_.keyspace->slot_watch().TakeChanged();
  if (!changed)
    return {StatusCode::kAborted, "the source was flushed, or too many of its keys have changed"};
  changed_ = std::move(*changed);
  return {};
}

void KeyReader::Read(uint16_t slot, FunctionRef<void(const keyspace::Db&)> read) const {
  const keyspace::StripeLock lock(*local_.keyspace, StripeOfSlot(slot),
                                  keyspace::LockMode::kShared);
  const raft::EntryTime time = local_.node->ReadTime();
  read(keyspace::Db(
      *local_.keyspace, 0,
      {.now_ms = time.now_ms, .unix_offset_ms = time.unix_offset_ms, .notes_access = false}));
}

void KeyReader::TakeHeldPiece(Chunk* chunk) {
  HeldValue& held = held_.front();
  if (held.encode) held.pieces = std::exchange(held.encode, nullptr)();
  commands::AppendToChunk(held.header, held.pieces.front(), &chunk->keys);
  held.header.continues = true;
  held.pieces.pop_front();
  if (held.pieces.empty()) held_.pop_front();
}

void KeyReader::ReadPage(Chunk* chunk) {
  constexpr size_t kPageKeys = 32;
  const uint16_t slot = unread_.front();
  Read(slot, [&](const keyspace::Db& db) {
    if (cursor_ == 0) local_.keyspace->slot_watch().Add(slot);
    cursor_ = db.Scan(
        cursor_, kPageKeys, [&](const keyspace::Object& object) { Add(db, object, chunk); }, slot);
  });
  if (cursor_ == 0) unread_.pop_front();
}

void KeyReader::ReadChanged(Chunk* chunk) {
  std::string key = std::move(changed_.back());
  changed_.pop_back();
  Read(KeySlot(key), [&](const keyspace::Db& db) {
    if (const keyspace::Object* const object = db.FindNoTouch(key)) return Add(db, *object, chunk);
    commands::AppendToChunk({.key = std::move(key)}, {}, &chunk->keys);
    ++chunk->count;
  });
}

void KeyReader::Add(const keyspace::Db& db, const keyspace::Object& object, Chunk* chunk) {
  ++chunk->count;
  chunk->growth_bytes += object.memory_bytes();
  commands::KeyHeader header = commands::KeyHeader::Of(db, object);
  if (commands::IsSlowToDump(object)) {
    held_.push_back({std::move(header), commands::HoldForDumpInPieces(db, object)});
  } else {
    commands::AppendToChunk(header, rdb::EncodeValue(object, db.access()), &chunk->keys);
  }
}

}  // namespace kiwi::shard

// Reads the keys of migrating slots for the target: first all of them, and then those that change.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <string>
#include <vector>

#include "base/status.h"
#include "commands/cluster/migration_log.h"
#include "shard/node/service.h"

namespace kiwi::shard {

struct Chunk {
  std::string keys;  // commands::AppendToChunk has written them.
  uint64_t count = 0;
  uint64_t growth_bytes = 0;
};

// A reader belongs to one thread, which holds no stripe. Only one reader may exist for a keyspace at a time.
class KeyReader {
 public:
  KeyReader(const LocalShard& local, const SlotSet& slots);
  ~KeyReader();
  KeyReader(const KeyReader&) = delete;
  KeyReader& operator=(const KeyReader&) = delete;

  // Returns the memory that the slots take.
  uint64_t Bytes() const;
  // Returns the next keys of the round, or an empty chunk at its end. The first round has all keys.
  Chunk Next();
  // Begins a round with the keys that have changed since they were read. Call it at the end of a round.
  Status BeginRound();

 private:
  // A large value is encoded after its stripe is released. A collection travels in pieces, so that no entry of the
  // target's log takes long.
  struct HeldValue {
    commands::KeyHeader header;
    std::function<std::deque<std::string>()> encode;  // It is null once it has run.
    std::deque<std::string> pieces = {};              // These are left to send.
  };

  void Read(uint16_t slot, FunctionRef<void(const keyspace::Db&)> read) const;
  void TakeHeldPiece(Chunk* chunk);
  void ReadPage(Chunk* chunk);
  void ReadChanged(Chunk* chunk);
  void Add(const keyspace::Db& db, const keyspace::Object& object, Chunk* chunk);

  const LocalShard local_;
  std::deque<uint16_t> unread_;  // The first round has yet to read these slots.
  uint64_t cursor_ = 0;          // The scan of the first unread slot continues here.
  std::vector<std::string> changed_;
  std::deque<HeldValue> held_;
};

}  // namespace kiwi::shard

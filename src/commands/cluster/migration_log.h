// The internal commands that bring the steps of a migration (shard/core/migration.h) into a shard's log.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/keyspace.h"
#include "shard/core/migration.h"

namespace kiwi::commands {

// Returns the command that applies the step. Only a kChunk has `keys`.
std::vector<std::string> MakeStepCommand(const shard::Step& step, std::string keys = {});
// Returns the command that deletes some keys of the slots that are garbage.
std::vector<std::string> MakePurgeCommand();

// Describes a key apart from its value, independently of the shard's clock.
struct KeyHeader {
  // The caller holds the key's stripe.
  static KeyHeader Of(const keyspace::Db& db, const keyspace::Object& object);

  std::string key;
  uint64_t expire_unix_ms = 0;  // It is 0 if the key does not expire.
  uint64_t idle_s = 0;
  uint8_t frequency = 0;
  bool continues = false;  // The value is a further piece of the previous one.
};

// Appends a key to the keys of a chunk. `value` comes from rdb::EncodeValue, or is empty to delete the key.
void AppendToChunk(const KeyHeader& header, std::string_view value, std::string* keys);

}  // namespace kiwi::commands

// The internal commands that bring the steps of a migration (cluster/shards/core/migration.h) into
// a shard's log.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <tuple>
#include <variant>
#include <vector>

#include "cluster/shards/core/migration.h"
#include "commands/core/command.h"
#include "keyspace/keyspace.h"

namespace kiwi::commands {

// A migration fails if the clocks of its shards differ, or one of them jumps, by more than this.
inline constexpr int64_t kClockSkewMsMax = 250;

// Returns the command that applies the step. Only a kChunk has `keys`.
std::vector<std::string> MakeStepCommand(const shards::Step& step, std::string keys = {});
// Returns the command that deletes a bounded number of keys from the slots in ShardState::garbage.
std::vector<std::string> MakePurgeCommand();

// Returns a context in which no key or field has expired, and which records no access.
constexpr keyspace::AccessContext BeforeAllExpiry(int64_t unix_offset_ms) {
  return {.now_ms = -1, .unix_offset_ms = unix_offset_ms, .notes_access = false};
}

// An entry of a migration chunk that replaces, extends or deletes one key on the target.
struct KeyPiece {
  // Returns the key's metadata, without its value. The idle time is measured at `now_ms`. The
  // caller holds the key's stripe.
  static KeyPiece Of(const keyspace::Db& db, const keyspace::Object& object, int64_t now_ms);

  std::string key;
  std::string value = {};       // From rdb::EncodeValue. Empty to delete the key.
  uint64_t expire_unix_ms = 0;  // 0 if the key does not expire.
  uint64_t idle_s = 0;
  uint8_t frequency = 0;
  bool is_tree = false;    // A sorted set keeps its encoding, because only a tree can store -0.
  bool continues = false;  // `value` is appended to the previous piece of the same key.

  static auto Fields(auto& p) {
    return std::tie(p.key, p.value, p.expire_unix_ms, p.idle_s, p.frequency, p.is_tree,
                    p.continues);
  }
};

// A write that the source has applied. The target runs it with the same timestamp, so that the same
// keys have expired.
struct RepeatedWrite {
  std::vector<std::string> args = {};
  std::optional<int64_t> unix_ms = {};  // nullopt stands for BeforeAllExpiry.
  int64_t drift_ms = 0;   // How far the source's wall clock has jumped since the migration began.
  uint32_t settings = 0;  // The source's DigestOfSettings.

  static auto Fields(auto& w) { return std::tie(w.args, w.unix_ms, w.drift_ms, w.settings); }
};

// A part of an encoded ChunkEntry that is too large for one chunk, because it has a huge key name
// or element.
struct EntryFragment {
  uint64_t entry_bytes = 0;
  uint64_t offset = 0;
  std::string bytes;

  static auto Fields(auto& f) { return std::tie(f.entry_bytes, f.offset, f.bytes); }
};

// The payload of a migration chunk is a sequence of these entries, encoded as in base/fields.h.
using ChunkEntry = std::variant<KeyPiece, RepeatedWrite, EntryFragment>;

// Returns true if the command may be sent to a migration's target as a RepeatedWrite.
bool IsRepeatable(const Command& command);
// Returns a digest of the settings that decide what a RepeatedWrite stores.
uint32_t DigestOfSettings(const keyspace::KeyspaceOptions& options);

}  // namespace kiwi::commands

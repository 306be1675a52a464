// The internal commands that record migration steps (cluster/shards/core/migration.h) in a shard's
// log.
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

// A migration fails if the source's and the target's clocks differ by more than this, or if either
// clock jumps by more than this.
inline constexpr int64_t kClockSkewMsMax = 250;

// Returns the command that applies the step. Only a kChunk has `keys`.
std::vector<std::string> MakeStepCommand(const shards::Step& step, std::string keys = {});
// Returns the command that deletes a bounded number of keys from the slots in ShardState::garbage.
std::vector<std::string> MakePurgeCommand();

// Returns an access context that treats no key or hash field as expired, and does not record key
// accesses.
constexpr keyspace::AccessContext BeforeAllExpiry(int64_t unix_offset_ms) {
  return {.now_ms = -1, .unix_offset_ms = unix_offset_ms, .notes_access = false};
}

// An entry of a migration chunk that replaces, extends or deletes one key on the target.
struct KeyPiece {
  // Returns the key's metadata, without its value. The idle time is measured at `now_ms`. The
  // caller must hold the key's stripe lock.
  static KeyPiece Of(const keyspace::Db& db, const keyspace::Object& object, int64_t now_ms);

  std::string key;
  std::string value = {};       // From rdb::EncodeValue. Empty to delete the key.
  uint64_t expire_unix_ms = 0;  // 0 if the key does not expire.
  uint64_t idle_s = 0;
  uint8_t frequency = 0;
  // True for a tree-encoded sorted set. The target keeps that encoding, because only a tree can
  // store the score -0.
  bool is_tree = false;
  bool continues = false;  // `value` is appended to the previous piece of the same key.

  static auto Fields(auto& p) {
    return std::tie(p.key, p.value, p.expire_unix_ms, p.idle_s, p.frequency, p.is_tree,
                    p.continues);
  }
};

// A write that the source has applied. The target repeats it with the source's timestamp, so that
// both shards treat the same keys as expired.
struct RepeatedWrite {
  std::vector<std::string> args = {};
  std::optional<int64_t> unix_ms = {};  // nullopt stands for BeforeAllExpiry.
  int64_t drift_ms = 0;   // How far the source's wall clock has jumped since the migration began.
  uint32_t settings = 0;  // The source's DigestOfSettings.
  uint64_t feature_level = 0;  // The level at which the source applied the write.

  static auto Fields(auto& w) {
    return std::tie(w.args, w.unix_ms, w.drift_ms, w.settings, w.feature_level);
  }
};

// One fragment of an encoded ChunkEntry. An entry is split into fragments if a huge key name or
// element makes it too large for one chunk.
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
// Returns a digest of the settings that can affect what a RepeatedWrite stores.
uint32_t DigestOfSettings(const keyspace::KeyspaceOptions& options);

}  // namespace kiwi::commands

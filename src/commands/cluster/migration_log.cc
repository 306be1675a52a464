#include "commands/cluster/migration_log.h"

#include <algorithm>
#include <optional>
#include <span>
#include <utility>

#include "base/coding.h"
#include "base/fields.h"
#include "commands/cluster/shard_state.h"
#include "commands/keys/value_transfer.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kStepCommand = "_shard-step";
constexpr std::string_view kPurgeCommand = "_shard-purge";

// Deletes a bounded number of keys, and takes the slots that have become empty out of the garbage.
void PurgeSome(keyspace::Db& db, shard::ShardState& state) {
  constexpr size_t kKeysMax = 2048;
  std::vector<std::string> keys;
  for (const auto [first, last] : state.garbage.ranges()) {
    for (uint16_t slot = first; slot <= last; ++slot) {
      db.ForEachInSlot(slot, [&](const keyspace::Object& object) {
        keys.emplace_back(object.key());
        return keys.size() < kKeysMax;
      });
      if (keys.size() < kKeysMax) continue;
      for (const std::string& key : keys) db.Delete(key);
      state.garbage = state.garbage & shard::SlotSet({slot, kSlotCount - 1});
      return;
    }
  }
  for (const std::string& key : keys) db.Delete(key);
  state.garbage = {};
}

// Returns false if the keys are malformed, or lie outside `slots`. Some may have been stored then.
bool StoreChunk(keyspace::Db& db, const shard::SlotSet& slots, std::string_view keys) {
  while (!keys.empty()) {
    std::string_view key;
    std::string_view encoded;
    KeyHeader header;
    uint8_t continues = 0;
    if (!GetLengthPrefixed(&keys, &key) || !GetVarint(&keys, &header.expire_unix_ms) ||
        !GetVarint(&keys, &header.idle_s) || !GetFixed(&keys, &header.frequency) ||
        !GetFixed(&keys, &continues) || !GetLengthPrefixed(&keys, &encoded) ||
        !slots.Contains(KeySlot(key))) {
      return false;
    }
    if (continues == 0) db.Delete(key);
    if (encoded.empty()) continue;
    rdb::DecodedValue value;
    if (!rdb::DecodeValue(encoded, &value) || !std::in_range<int64_t>(header.expire_unix_ms))
      return false;
    const auto unix_ms = static_cast<int64_t>(header.expire_unix_ms);
    const int64_t at_ms = unix_ms == 0 ? keyspace::kNoExpiry : db.access().FromUnixMs(unix_ms);
    const KeyUsage use = {.idle_s = static_cast<int64_t>(header.idle_s),
                          .frequency = header.frequency};
    if (!ExtendValue(db, key, value, at_ms, use)) return false;
  }
  return true;
}

void ApplyMigrationStep(Context& ctx) {
  ChangeShardState(ctx, [&ctx](shard::ShardState& state) -> Status {
    std::optional<shard::Step> step = kiwi::Decode<shard::Step>(ctx.args[1]);
    if (!step) return {StatusCode::kInvalidArgument, "the step is malformed"};
    const keyspace::AccessContext& access = ctx.db.access();
    const shard::Moment moment{.index = access.log_index,
                               .unix_ms = access.ToUnixMs(access.now_ms),
                               .last_flush = ctx.db.last_flush()};
    const bool stores = IsNextChunk(state, *step);
    KIWI_RETURN_IF_ERROR(ApplyStep(state, *step, moment));
    // Empty slots leave the garbage at once, so that the first chunk need not wait.
    if (step->kind == shard::StepKind::kBegin) PurgeSome(ctx.db, state);
    if (!stores || StoreChunk(ctx.db, CurrentImport(state)->slots, ctx.args[2])) return {};
    // The source learns of this at its next step.
    step->kind = shard::StepKind::kGiveUp;
    step->migration.error = "the target cannot decode a key";
    return ApplyStep(state, *step, moment);
  });
}

void PurgeGarbage(Context& ctx) {
  ChangeShardState(ctx, [&ctx](shard::ShardState& state) {
    PurgeSome(ctx.db, state);
    return Status();
  });
}

constexpr CommandSpec kMigrationLogCommands[] = {
    ShardWriteRow(kStepCommand, ApplyMigrationStep, 3,
                  "O(N) where N is the size of the keys that come with the step",
                  "Applies a step of a migration of slots."),
    ShardWriteRow(kPurgeCommand, PurgeGarbage, 1, "O(1)",
                  "Deletes some keys of slots that the shard does not own."),
};

}  // namespace

std::vector<std::string> MakeStepCommand(const shard::Step& step, std::string keys) {
  std::vector<std::string> args = {std::string(kStepCommand), kiwi::Encode(step)};
  args.push_back(std::move(keys));
  return args;
}

std::vector<std::string> MakePurgeCommand() { return {std::string(kPurgeCommand)}; }

KeyHeader KeyHeader::Of(const keyspace::Db& db, const keyspace::Object& object) {
  const keyspace::AccessContext& access = db.access();
  const auto now_s = static_cast<uint32_t>(access.now_ms / 1000);
  const int64_t unix_ms =
      object.has_expiry() ? std::max<int64_t>(access.ToUnixMs(object.expire_at_ms()), 1) : 0;
  return {.key = std::string(object.key()),
          .expire_unix_ms = static_cast<uint64_t>(unix_ms),
          .idle_s = object.access().IdleSeconds(now_s),
          .frequency = object.access().Frequency(now_s, {.decay_minutes = 0})};
}

void AppendToChunk(const KeyHeader& header, std::string_view value, std::string* keys) {
  PutLengthPrefixed(keys, header.key);
  PutVarint(keys, header.expire_unix_ms);
  PutVarint(keys, header.idle_s);
  PutFixed(keys, header.frequency);
  PutFixed(keys, static_cast<uint8_t>(header.continues));
  PutLengthPrefixed(keys, value);
}

std::span<const CommandSpec> MigrationLogCommands() { return kMigrationLogCommands; }

}  // namespace kiwi::commands

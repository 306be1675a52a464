#include "cluster/shards/log/migration_log.h"

#include <algorithm>
#include <optional>
#include <span>
#include <utility>

#include "base/fields.h"
#include "base/hash.h"
#include "base/thresholds.h"
#include "cluster/shards/log/shard_state.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/keys/dump.h"
#include "commands/types/effects.h"
#include "keyspace/change.h"
#include "keyspace/old_rules.h"
#include "keyspace/types/zset_value.h"
#include "keyspace/uploads.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kStepCommand = "_shard-step";
constexpr std::string_view kPurgeCommand = "_shard-purge";
// This metadata item stores the shard's clock offset at the time of the first chunk. The import
// uses this single offset to convert all Unix times.
constexpr std::string_view kImportOffsetItem = "shard:import-offset";
constexpr std::string_view kFragmentsUpload = "shard:fragments";

// Deletes up to kKeysMax keys of the slots in state.garbage, and removes the emptied slots from
// that set.
void PurgeSome(const Context& ctx, shards::ShardState& state) {
  constexpr size_t kKeysMax = 2048;
  // Treat no key as expired, so that the purge also visits expired keys. Nothing else would remove
  // them from these slots.
  keyspace::AccessContext access = ctx.db.access();
  access.now_ms = BeforeAllExpiry(0).now_ms;
  keyspace::Db db(ctx.keyspace, 0, access);
  std::vector<std::string> keys;
  for (const auto [first, last] : state.garbage.ranges()) {
    for (uint16_t slot = first; slot <= last; ++slot) {
      db.ForEachInSlot(slot, [&](const keyspace::Object& object) {
        keys.emplace_back(object.key());
        return keys.size() < kKeysMax;
      });
      if (keys.size() < kKeysMax) continue;
      for (const std::string& key : keys) db.Delete(key);
      state.garbage = state.garbage & shards::SlotSet({slot, kSlotCount - 1});
      return;
    }
  }
  for (const std::string& key : keys) db.Delete(key);
  state.garbage = {};
}

// Applies the entries of one chunk to the keys being imported, which are still hidden from clients.
// No listener is notified.
class ChunkApplier {
 public:
  ChunkApplier(const Context& ctx, const shards::Migration& import)
      : ctx_(ctx), slots_(import.slots), access_(BeforeAllExpiry(0)) {
    keyspace::Metadata& metadata = ctx.keyspace.metadata();
    const keyspace::AccessContext& now = ctx.db.access();
    if (import.chunks == 1) metadata.Set(kImportOffsetItem, kiwi::Encode(now.unix_offset_ms));
    if (const keyspace::Metadata::Text text = metadata.Find(kImportOffsetItem))
      access_.unix_offset_ms = kiwi::Decode<int64_t>(*text).value_or(0);
    access_.log_index = now.log_index;
    access_.feature_level = now.feature_level;
    access_.access_s = static_cast<uint32_t>(now.now_ms / 1000);
  }

  // On an error, the entries before the failing one stay applied.
  Status ApplyAll(std::string_view entries) {
    const int64_t offset_ms = ctx_.db.access().unix_offset_ms;
    if (offset_ms > access_.unix_offset_ms + kClockSkewMsMax ||
        offset_ms < access_.unix_offset_ms - kClockSkewMsMax)
      return {StatusCode::kAborted, "the clock of the target was set; try again"};
    while (!entries.empty()) {
      ChunkEntry entry;
      if (!Get(&entries, &entry)) return Malformed();
      if (const auto* const fragment = std::get_if<EntryFragment>(&entry)) {
        if (fragment->offset == 0) ctx_.keyspace.uploads().Drop(kFragmentsUpload);
        const uint64_t held = ctx_.keyspace.uploads().Append(
            {kFragmentsUpload, fragment->entry_bytes, fragment->offset, fragment->bytes},
            ctx_.now_ms());
        if (held != fragment->offset + fragment->bytes.size()) return Malformed();
        if (held < fragment->entry_bytes) continue;
        keyspace::Uploads::Loan loan(ctx_.keyspace);
        size_t size = 0;
        const char* const bytes = loan.Take(kFragmentsUpload, &size);
        std::string_view whole(bytes, size);
        if (!Get(&whole, &entry) || !whole.empty() || std::holds_alternative<EntryFragment>(entry))
          return Malformed();
      }
      if (const auto* const piece = std::get_if<KeyPiece>(&entry)) {
        if (!Store(*piece)) return Malformed();
      } else if (const auto* const write = std::get_if<RepeatedWrite>(&entry)) {
        KIWI_RETURN_IF_ERROR(Repeat(*write));
      }
    }
    return {};
  }

 private:
  static Status Malformed() {
    return {StatusCode::kInvalidArgument, "the target cannot decode a key or a write"};
  }

  bool Store(const KeyPiece& piece) {
    if (!slots_.Contains(KeySlot(piece.key))) return false;
    keyspace::Db db(ctx_.keyspace, 0, access_);
    if (!piece.continues) db.Delete(piece.key);
    if (piece.value.empty()) return true;
    rdb::DecodedValue value;
    if (!rdb::DecodeValue(piece.value, &value) || !std::in_range<int64_t>(piece.expire_unix_ms))
      return false;
    if (piece.is_tree && !piece.continues && value.type == keyspace::Type::kZset)
      keyspace::ZsetWriter(db, piece.key).ConvertToTree({});
    const auto unix_ms = static_cast<int64_t>(piece.expire_unix_ms);
    return ExtendValue(
        db, piece.key, value, unix_ms == 0 ? keyspace::kNoExpiry : access_.FromUnixMs(unix_ms),
        {.idle_s = static_cast<int64_t>(piece.idle_s), .frequency = piece.frequency});
  }

  // Runs the source's write again. Calls the handler directly, because this shard does not serve
  // the slot yet.
  Status Repeat(const RepeatedWrite& write) {
    const std::vector<std::string_view> args(write.args.begin(), write.args.end());
    const Command* const command = args.empty() ? nullptr : CommandTable::Get().Find(args);
    std::vector<int> keys;
    if (command == nullptr || !IsRepeatable(*command) ||
        !CommandTable::ArityOk(*command, args.size()) ||
        !CommandTable::KeyPositions(*command, args, &keys)) {
      return Malformed();
    }
    for (const int key : keys) {
      if (!slots_.Contains(KeySlot(args[static_cast<size_t>(key)]))) return Malformed();
    }
    if (write.settings != DigestOfSettings(ctx_.keyspace.options())) {
      return {StatusCode::kInvalidArgument,
              "a setting that affects writes was changed meanwhile; try again"};
    }
    const keyspace::Cause cause = {.command = command->full_name, .args = args};
    keyspace::AccessContext access = access_;
    access.cause = &cause;
    // The leader refuses chunks from a higher level, which other members may not support.
    // Versions 0.9 and 0.10 sent none.
    if (write.feature_level != 0) {
      access.feature_level = std::min(access.feature_level,
                                      std::max(write.feature_level, keyspace::kLevelOfVersion11));
    }
    if (write.unix_ms) {
      access.now_ms = access_.FromUnixMs(*write.unix_ms);
      access.unix_offset_ms += write.drift_ms;
      access.notes_access = true;
    }
    keyspace::Db db(ctx_.keyspace, 0, access);
    std::string ignored;
    resp::ReplyWriter reply(&ignored, /*resp_version=*/2);
    reply.set_limit(kMaxBytesAtOnce);
    DeferredReply unread = DeferredReply::Unread();
    // The write has fitted the source's budget, so a lower limit of this shard must not refuse it.
    Budget unlimited(ctx_.keyspace);
    unlimited.Grant({.work = keyspace::kApplyLimitMax, .growth = keyspace::kApplyLimitMax});
    Context context = {.args = args,
                       .db = db,
                       .keyspace = ctx_.keyspace,
                       .reply = reply,
                       .deferred = &unread,
                       .budget = &unlimited};
    command->spec->handler(context);
    return {};
  }

  const Context& ctx_;
  const shards::SlotSet& slots_;
  // The access context for storing keys. It treats no key as expired, because only the source
  // decides when keys expire.
  keyspace::AccessContext access_;
};

void ApplyMigrationStep(Context& ctx) {
  ChangeShardState(ctx, [&ctx](shards::ShardState& state) -> Status {
    std::optional<shards::Step> step = kiwi::Decode<shards::Step>(ctx.args[1]);
    if (!step) return {StatusCode::kInvalidArgument, "the step is malformed"};
    const keyspace::AccessContext& access = ctx.db.access();
    const shards::Moment moment{.index = access.log_index,
                                .unix_ms = access.ToUnixMs(access.now_ms),
                                .last_flush = ctx.db.last_flush()};
    const bool stores = IsNextChunk(state, *step);
    KIWI_RETURN_IF_ERROR(ApplyStep(state, *step, moment));
    // Purge right away. Slots that hold no old keys then leave state.garbage immediately, so the
    // first chunk need not wait for a later purge.
    if (step->kind == shards::StepKind::kBegin) PurgeSome(ctx, state);
    if (!stores) return {};
    const Status status = ChunkApplier(ctx, *CurrentImport(state)).ApplyAll(ctx.args[2]);
    if (status.ok()) return {};
    // Give up the import. The source learns of this when its next step is refused.
    step->kind = shards::StepKind::kGiveUp;
    step->migration.error = status.message();
    return ApplyStep(state, *step, moment);
  });
}

void PurgeGarbage(Context& ctx) {
  ChangeShardState(ctx, [&ctx](shards::ShardState& state) {
    PurgeSome(ctx, state);
    return Status();
  });
}

constexpr CommandSpec kMigrationLogCommands[] = {
    Spec(kStepCommand, ApplyMigrationStep, 3, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(N) where N is the size of the keys that come with the step",
          "Applies a step of a migration of slots."}),
    Spec(kPurgeCommand, PurgeGarbage, 1, kShardWriteFlags, kNoKeys,
         {"", "7.0.0", "O(1)", "Deletes some keys of slots that the shard does not own."}),
};

}  // namespace

std::vector<std::string> MakeStepCommand(const shards::Step& step, std::string keys) {
  std::vector<std::string> args = {std::string(kStepCommand), kiwi::Encode(step)};
  args.push_back(std::move(keys));
  return args;
}

std::vector<std::string> MakePurgeCommand() { return {std::string(kPurgeCommand)}; }

KeyPiece KeyPiece::Of(const keyspace::Db& db, const keyspace::Object& object, int64_t now_ms) {
  const auto now_s = static_cast<uint32_t>(now_ms / 1000);
  const int64_t unix_ms =
      object.has_expiry() ? std::max<int64_t>(db.access().ToUnixMs(object.expire_at_ms()), 1) : 0;
  return {.key = std::string(object.key()),
          .expire_unix_ms = static_cast<uint64_t>(unix_ms),
          .idle_s = object.access().IdleSeconds(now_s),
          .frequency = object.access().Frequency(now_s, {.decay_minutes = 0}),
          .is_tree =
              object.type() == keyspace::Type::kZset && object.encoding() == keyspace::kZsetTree};
}

// Excludes writes with effects::State or Restore, whose result may differ on the target: they may
// read keys that their arguments do not name, or depend on element order or maxmemory.
bool IsRepeatable(const Command& command) {
  const CommandSpec& spec = *command.spec;
  return command.Is(kWrite) && !command.Is(kInternal | kScript | kAllStripes) &&
         !command.Is(Special::kMigrate) && spec.handler != nullptr &&
         spec.effect != effects::State && spec.effect != effects::Restore;
}

uint32_t DigestOfSettings(const keyspace::KeyspaceOptions& options) {
  using Options = keyspace::KeyspaceOptions;
  // Settings that are left out of the digest. The list names exclusions so that a newly added
  // setting is covered by default.
  static constexpr int64_t Options::* kIrrelevant[] = {&Options::databases,
                                                       &Options::maxmemory,
                                                       &Options::maxmemory_policy,
                                                       &Options::maxmemory_evict_databases,
                                                       &Options::maxmemory_samples,
                                                       &Options::lfu_log_factor,
                                                       &Options::lfu_decay_time,
                                                       &Options::notify_keyspace_events,
                                                       &Options::apply_work_limit,
                                                       &Options::apply_growth_limit,
                                                       &Options::maxmemory_protected_percent};
  std::string bytes;
  for (const keyspace::Setting& setting : keyspace::kSettings) {
    if (std::ranges::count(kIrrelevant, setting.value) != 0 ||
        setting.sizes == &Options::maxmemory_per_database || setting.IsOmittedFrom(options)) {
      continue;
    }
    for (const int64_t number : setting.In(options)) Put(&bytes, number);
  }
  return static_cast<uint32_t>(Checksum64(bytes));
}

Family MigrationLogCommands() { return {Group::kCluster, kMigrationLogCommands}; }

}  // namespace kiwi::commands

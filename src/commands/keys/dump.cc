#include "commands/keys/dump.h"

#include <algorithm>
#include <limits>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/thresholds.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/deferred_reply.h"
#include "commands/core/spec.h"
#include "commands/core/working_memory.h"
#include "commands/types/effects.h"
#include "keyspace/json/printer.h"
#include "keyspace/old_rules.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/values/decoder.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/json_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"
#include "keyspace/types/type.h"
#include "keyspace/types/value_cursor.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::commands {
namespace {

using keyspace::Db;
using keyspace::kNoExpiry;
using keyspace::Object;
using keyspace::Stream;
using resp::ReplyWriter;

// The estimated memory of one part of a stream, such as a pending entry, excluding names.
constexpr size_t kStreamPartBytes = 80;

// Copies the consumer group `from` into the stream `to` in batches, and calls `added` with the size
// of each batch. Each batch looks up the group and its consumers by name. Names may be huge, so the
// batch size grows with their length to amortize the lookups.
void MergeGroup(const keyspace::StreamGroup& from, Stream& to, FunctionRef<void(size_t)> added) {
  constexpr size_t kBatchBytes = 64 << 10;
  std::vector<std::pair<const keyspace::StreamConsumer*, std::vector<keyspace::StreamId>>> batch;
  std::vector<keyspace::StreamId> released;
  size_t bytes = kStreamPartBytes;
  const auto flush = [&] {
    if (to.FindGroup(from.name) == nullptr) to.AddGroup(keyspace::StreamGroup(from.name));
    to.ChangeGroup(from.name, [&](keyspace::StreamGroup& copy) {
      copy.last_id = from.last_id;
      copy.entries_read = from.entries_read;
      for (const auto& [consumer, ids] : batch) {
        keyspace::StreamConsumer& owner = copy.SeeConsumer(*consumer->name, consumer->seen_ms);
        owner.active_ms = consumer->active_ms;
        for (const keyspace::StreamId id : ids) {
          const keyspace::PendingEntry& original = *from.pending().Find(id);
          copy.Assign(id, owner, original.delivered_ms).deliveries = original.deliveries;
        }
      }
      for (const keyspace::StreamId id : released)
        copy.Release(id).deliveries = from.pending().Find(id)->deliveries;
    });
    batch.clear();
    released.clear();
    added(std::exchange(bytes, 0) + from.name.size());
  };
  from.ForEachConsumer([&](const keyspace::StreamConsumer& consumer) {
    const auto add = [&](const keyspace::StreamId* id) {
      if (bytes >= kBatchBytes + from.name.size() + 2 * consumer.name->size()) flush();
      if (batch.empty() || batch.back().first != &consumer) {
        batch.push_back({&consumer, {}});
        bytes += consumer.name->size();
      }
      if (id != nullptr) batch.back().second.push_back(*id);
      bytes += kStreamPartBytes;
    };
    add(nullptr);
    consumer.pending.ForEach([&](const keyspace::StreamId& id) { add(&id); });
  });
  from.released().ForEach([&](const keyspace::ReleasedEntry& entry) {
    if (bytes >= kBatchBytes + from.name.size()) flush();
    released.push_back(entry.id);
    bytes += kStreamPartBytes;
  });
  flush();
}

void MergeProducers(const keyspace::StreamProducers& from, Stream& to,
                    FunctionRef<void(size_t)> added) {
  const auto target = [&]() -> keyspace::StreamProducers& {
    keyspace::StreamProducers& producers = to.ChangeProducers(from.limits);
    producers.added = from.added;
    producers.duplicates = from.duplicates;
    return producers;
  };
  target();
  from.ForEach([&](const keyspace::StreamProducers::Producer& producer) {
    producer.by_age.ForEach([&](const keyspace::StreamProducers::IdmpRecord& record) {
      target().Add(*producer.name, *record.name, record.id);
      added(kStreamPartBytes + producer.name->size() + record.name->size());
    });
  });
}

// Adds the entries, groups, consumers and pending entries of `from` to `to`. After adding each
// part, calls `added` with the part's size in memory; the callback is allowed to empty `to`.
// Returns false if an entry of `from` does not come after all entries of `to`.
bool MergeStream(const Stream& from, Stream& to, FunctionRef<void(size_t bytes)> added) {
  bool ordered = true;
  from.ForEachLeaf([&](const keyspace::StreamLeaf& leaf) {
    ordered &= to.LoadLeaf(leaf.first(), leaf.live(), leaf.deleted(), leaf.block());
    added(kStreamPartBytes + leaf.block().size());
  });
  from.groups().ForEach([&](const auto& group) { MergeGroup(*group, to, added); });
  if (from.producers() != nullptr) MergeProducers(*from.producers(), to, added);
  return ordered;
}

// Stores a string together with its expiry. The functions for the other types ignore `at_ms`, and
// ExtendValue sets the expiry afterwards.
void StoreString(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms) {
  StringSet(db, key, value.elements.front(), at_ms);
}

void StoreList(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  keyspace::ListWriter list(db, key);
  for (const std::string& element : value.elements) list.Insert(list.size(), element);
}

void StoreSet(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  keyspace::SetWriter set(db, key);
  for (const std::string& member : value.elements) set.Add(member);
}

void StoreZset(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  keyspace::ZsetWriter set(db, key);
  for (const auto& [member, score] : value.scores) set.Set(member, score);
}

int64_t ExpiryOfField(const Db& db, const rdb::DecodedValue& value, size_t i) {
  const int64_t unix_ms = i < value.field_expiries.size() ? value.field_expiries[i] : kNoExpiry;
  return unix_ms == kNoExpiry ? kNoExpiry : db.access().FromUnixMs(unix_ms);
}

// Returns true for a hash whose fields have all expired.
bool HasNoLiveField(const Db& db, const rdb::DecodedValue& value) {
  for (size_t i = 0; i < value.fields.size(); ++i) {
    if (!keyspace::HasPassed(ExpiryOfField(db, value, i), db.access().expiry_ms())) return false;
  }
  return !value.fields.empty();
}

void StoreHash(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  keyspace::HashWriter hash(db, key);
  for (size_t i = 0; i < value.fields.size(); ++i) {
    hash.Set(value.fields[i].first, value.fields[i].second, ExpiryOfField(db, value, i));
  }
}

void ConvertUnixTimes(const Db& db, Stream& stream) {
  // Times are clamped to this bound, so that subtracting them from the current time cannot
  // overflow.
  static constexpr int64_t kTimeMaxMs = int64_t{1} << 62;
  stream.ConvertTimes([&](int64_t unix_ms) {
    return db.access().FromUnixMs(std::clamp(unix_ms, -kTimeMaxMs, kTimeMaxMs));
  });
}

void StoreStream(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  ConvertUnixTimes(db, value.stream);
  const keyspace::StreamWriter stored(db, key, std::move(value.stream));
}

void StoreJson(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t) {
  JsonSet(db, key, value.document);
}

// Sets the key's last access time and LFU frequency from `use`. The access time is clamped to stay
// above 0.
void NoteUse(Db& db, std::string_view key, const KeyUsage& use) {
  if (use.idle_s < 0 && use.frequency < 0) return;
  const int64_t now_s = std::max<int64_t>(db.access().now_ms / 1000, db.access().access_s);
  const int64_t used_s = std::clamp<int64_t>(now_s - std::max<int64_t>(use.idle_s, 0), 1, now_s);
  const uint8_t frequency =
      use.frequency < 0 ? keyspace::Access::kNewFrequency : static_cast<uint8_t>(use.frequency);
  db.FindNoTouch(key)->NoteAccess(keyspace::Access(static_cast<uint32_t>(used_s), frequency));
}

// Splits a string into encoded pieces. Like the other Split functions, it starts a new piece once
// the current one takes `bytes_max` bytes of memory.
void SplitString(keyspace::StringCursor& whole, size_t bytes_max, PieceSink sink) {
  for (bool more = true; more;) {
    std::string bytes;
    while (more && bytes.size() < bytes_max) more = whole.Next(&bytes);
    if (!sink(rdb::EncodeString(bytes), bytes.size())) return;
  }
}

void SplitStream(const Stream& whole, const keyspace::AccessContext& access, size_t bytes_max,
                 PieceSink sink) {
  Stream piece;
  size_t bytes = 0;
  bool wanted = true;
  const auto finish_piece = [&] {
    piece.last_id = whole.last_id;
    piece.max_deleted_id = whole.max_deleted_id;
    piece.entries_added = whole.entries_added;
    wanted = wanted && sink(rdb::EncodeStream(piece, access), bytes);
    piece = {};
    bytes = 0;
  };
  MergeStream(whole, piece, [&](size_t added) {
    bytes += added;
    if (bytes >= bytes_max) finish_piece();
  });
  finish_piece();
}

void SplitCollection(keyspace::Type type, const keyspace::ElementCursor& whole,
                     const keyspace::AccessContext& access, size_t bytes_max, PieceSink sink) {
  struct CopiedElement {
    std::string text;
    std::string value;
    double score;
    int64_t expire_at_ms;
  };
  std::vector<CopiedElement> copies;
  size_t bytes = 0;
  bool wanted = true;
  const auto visit_copies = [&](FunctionRef<void(const keyspace::Element&)> visit) {
    for (const auto& [text, value, score, at_ms] : copies) visit({text, value, score, at_ms});
  };
  const auto finish_piece = [&] {
    const keyspace::ElementCursor piece = {.size = copies.size(),
                                           .for_each = visit_copies,
                                           .has_expiring_fields = whole.has_expiring_fields};
    wanted = wanted && sink(rdb::EncodeCollection(type, piece, access), bytes);
    copies.clear();
    bytes = 0;
  };
  whole.for_each([&](const keyspace::Element& element) {
    if (bytes >= bytes_max) finish_piece();
    if (!wanted) return;
    copies.push_back({std::string(element.text), std::string(element.value), element.score,
                      element.expire_at_ms});
    bytes += sizeof(CopiedElement) + element.text.size() + element.value.size();
  });
  finish_piece();
}

// --- HoldForDump, HoldForDumpInPieces and ExtendValue for each type ---

using HeldValue = std::function<std::string()>;

HeldValue HoldString(const Db& db, const Object& object) {
  keyspace::StringScratch scratch;
  const auto held =
      std::make_shared<HeldString>(db.keyspace(), &object, StringBytes(object, scratch));
  return [held] { return rdb::EncodeString(held->Bytes()); };
}

// Copying a stream is cheap, because the copy shares the original's data.
HeldValue HoldStream(const Db& db, const Object& object) {
  return [stream = StreamOf(object), access = db.access()] {
    return rdb::EncodeStream(stream, access);
  };
}

HeldValue HoldCollection(const Db& db, const Object& object) {
  const keyspace::Type type = object.type();
  return [type, cursor = HoldElements(db.keyspace(), object, rdb::EncodedRange(type)),
          access = db.access()] { return rdb::EncodeCollection(type, cursor, access); };
}

HeldValue HoldJson(const Db& db, const Object& object) {
  const auto held = std::make_shared<HeldString>(db.keyspace(), &object, JsonOf(object).packed());
  return [held] { return rdb::EncodeDocument(ToText(json::Value(held->Bytes().data()))); };
}

HeldPieces HoldInOnePiece(const Db& db, const Object& object, size_t /*bytes_max*/) {
  return [encode = HoldForDump(db, object), bytes = object.memory_bytes()](PieceSink sink) {
    sink(encode(), bytes);
  };
}

HeldPieces HoldStringInPieces(const Db& db, const Object& object, size_t bytes_max) {
  if (!keyspace::StringCursor::Can(object)) return HoldInOnePiece(db, object, bytes_max);
  const auto cursor =
      std::make_shared<keyspace::StringCursor>(db.keyspace(), object, 0, StringLength(object));
  return [cursor, bytes_max](PieceSink sink) { SplitString(*cursor, bytes_max, sink); };
}

HeldPieces HoldStreamInPieces(const Db& db, const Object& object, size_t bytes_max) {
  return [stream = StreamOf(object), access = db.access(), bytes_max](PieceSink sink) {
    SplitStream(stream, access, bytes_max, sink);
  };
}

HeldPieces HoldCollectionInPieces(const Db& db, const Object& object, size_t bytes_max) {
  const keyspace::Type type = object.type();
  return [type, cursor = HoldElements(db.keyspace(), object, rdb::EncodedRange(type)),
          access = db.access(),
          bytes_max](PieceSink sink) { SplitCollection(type, cursor, access, bytes_max, sink); };
}

bool ExtendString(Db& db, std::string_view key, rdb::DecodedValue& value) {
  StringAppend(db, key, value.elements.front());
  return true;
}

bool ExtendStream(Db& db, std::string_view key, rdb::DecodedValue& value) {
  ConvertUnixTimes(db, value.stream);
  const keyspace::StreamWriter stream(db, key);
  return value.stream.last_id == stream->last_id &&
         MergeStream(value.stream, *stream, [](size_t) {});
}

bool NeverExtend(Db&, std::string_view, rdb::DecodedValue&) { return false; }

// How the values of one type leave and enter the keyspace. The defaults suit collections.
struct Transfer {
  void (*store)(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms);
  HeldValue (*hold)(const Db& db, const Object& object) = HoldCollection;
  HeldPieces (*hold_in_pieces)(const Db&, const Object&, size_t) = HoldCollectionInPieces;
  // Adds a later piece to the key. Null if `store` does that too.
  bool (*extend)(Db& db, std::string_view key, rdb::DecodedValue& value) = nullptr;
};

constexpr Transfer kStringTransfer = {StoreString, HoldString, HoldStringInPieces, ExtendString};
constexpr Transfer kListTransfer = {StoreList};
constexpr Transfer kSetTransfer = {StoreSet};
constexpr Transfer kZsetTransfer = {StoreZset};
constexpr Transfer kHashTransfer = {StoreHash};
constexpr Transfer kStreamTransfer = {StoreStream, HoldStream, HoldStreamInPieces, ExtendStream};
// A part of a document is no valid value, so a document is one piece, however large.
constexpr Transfer kJsonTransfer = {StoreJson, HoldJson, HoldInOnePiece, NeverExtend};

const Transfer& TransferOf(keyspace::Type type) {
  static constexpr Transfer kTransfers[] = {
#define KIWI_ROW(name) k##name##Transfer,
      KIWI_TYPES(KIWI_ROW)
#undef KIWI_ROW
  };
  return kTransfers[static_cast<size_t>(type)];
}

}  // namespace

bool IsSlowToDump(const Object& object) {
  if (object.memory_bytes() > kMaxBytesAtOnce) return true;
  return RowOf(object.type()).cursor != nullptr && WalkElements(object).size > kMaxStepsAtOnce;
}

// The encoding exists twice for a moment. A document is also copied, and its text may take six
// times its size.
uint64_t BytesToDump(const Object& object) {
  return object.memory_bytes() * (object.type() == keyspace::Type::kJson ? 1 + 2 * 6 : 2);
}

std::function<std::string()> HoldForDump(const Db& db, const Object& object) {
  return TransferOf(object.type()).hold(db, object);
}

HeldPieces HoldForDumpInPieces(const Db& db, const Object& object) {
  // Each piece is sent with the key's name. Let pieces be at least as large as the name, to bound
  // that overhead.
  const size_t bytes_max = std::max<size_t>(256 << 10, object.key().size());
  return TransferOf(object.type()).hold_in_pieces(db, object, bytes_max);
}

void RestoreValue(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                  const KeyUsage& use) {
  db.Delete(key);
  ExtendValue(db, key, value, at_ms, use);
}

bool ExtendValue(Db& db, std::string_view key, rdb::DecodedValue& value, int64_t at_ms,
                 const KeyUsage& use) {
  const Transfer& transfer = TransferOf(value.type);
  const Object* const present = db.FindNoTouch(key);
  if (present != nullptr && present->type() != value.type) return false;
  if (present != nullptr && transfer.extend != nullptr) return transfer.extend(db, key, value);
  if (keyspace::HasPassed(at_ms, db.access().expiry_ms()) || HasNoLiveField(db, value)) return true;
  transfer.store(db, key, value, at_ms);
  if (at_ms != kNoExpiry && !db.FindNoTouch(key)->has_expiry()) db.SetExpiry(key, at_ms);
  NoteUse(db, key, use);
  return true;
}

bool PayloadArg(Context& ctx, std::string_view payload, rdb::DecodedValue* value) {
  const std::optional<std::string_view> opened = rdb::OpenPayload(payload);
  if (!opened ||
      (Follows(ctx.db, keyspace::old::kKnownPayloadVersions) && rdb::IsOfNewerVersion(payload))) {
    ctx.reply.Error("ERR DUMP payload version or checksum are wrong");
    return false;
  }
  const std::string_view body = *opened;
  const int64_t allowance = static_cast<int64_t>(body.size()) * rdb::kUnpackGrowthMax;
  const int64_t bytes_max = BudgetWith(ctx, {.growth = allowance}).growth_left();
  int64_t bytes_left = bytes_max;
  const bool unknown = Follows(ctx.db, keyspace::old::kNoDocuments) &&
                       body.starts_with(static_cast<char>(rdb::TypeCode::kModule2));
  const bool valid = !unknown && rdb::DecodeValue(body, value, &bytes_left);
  if (bytes_left < 0) {
    RefuseOverBudget(ctx);
    return false;
  }
  const int64_t bytes = bytes_max - bytes_left;
  if (ctx.script == nullptr) {
    Spend(ctx.budget, {.growth = std::max<int64_t>(bytes - allowance, 0)});
  } else {  // A script can restore the same payload many times, so charge it the full cost.
    const auto elements =
        static_cast<int64_t>(value->elements.size() + value->fields.size() + value->scores.size());
    Spend(ctx.budget, {.work = elements * kElementWork + static_cast<int64_t>(body.size()) + bytes,
                       .growth = std::max({bytes, elements * kElementGrowth,
                                           static_cast<int64_t>(value->document.size())})});
  }
  if (!valid) ctx.reply.Error("ERR Bad data format");
  return valid;
}

uint64_t GrowthOfPayload(Args head, std::string_view payload) {
  return GrowthOfArgs(head) + Allocated(rdb::RestoredBytesMax(payload));
}

namespace {

// --- DUMP and RESTORE ---

void Dump(Context& ctx) {
  const Object* const object = ctx.db.Find(ctx.args[1]);
  if (object == nullptr) return ctx.reply.Null();
  const size_t bytes = object->memory_bytes();
  const uint64_t peak_bytes = BytesToDump(*object);
  if (ctx.deferred == nullptr || !(IsLongRead(ctx, 1, bytes) || IsSlowToDump(*object))) {
    WorkingMemory memory(ctx);
    if (!memory.AddOrReply(peak_bytes, ctx.reply)) return;
    return ctx.reply.Bulk(rdb::SealPayload(rdb::EncodeValue(*object, ctx.db.access())));
  }
  if (!MayDefer(ctx, kNotWorthCursor)) return;
  ctx.deferred->Add(ctx.reply, bytes,
                    [encode = HoldForDump(ctx.db, *object), peak_bytes](ReplyWriter& reply) {
                      WorkingMemory memory;
                      if (memory.AddOrReply(peak_bytes, reply))
                        reply.Bulk(rdb::SealPayload(encode()));
                      return true;
                    });
}

struct RestoreOptions {
  bool replace = false;
  bool absolute_ttl = false;
  KeyUsage use;
};

RestoreOptions ParseRestoreOptions(ArgParser& parser) {
  RestoreOptions options;
  KeyUsage& use = options.use;
  while (parser.More()) {
    if (use.frequency == -1 && parser.Eat("idletime", 1)) {
      use.idle_s = parser.Int();
      parser.Require(use.idle_s >= 0, "ERR Invalid IDLETIME value, must be >= 0");
    } else if (use.idle_s == -1 && parser.Eat("freq", 1)) {
      use.frequency = parser.Int();
      parser.Require(use.frequency >= 0 && use.frequency <= 255,
                     "ERR Invalid FREQ value, must be >= 0 and <= 255");
    } else {
      parser.Require(parser.EatFlag("replace", &options.replace) ||
                     parser.EatFlag("absttl", &options.absolute_ttl));
    }
  }
  return options;
}

// Converts the ttl argument, in which 0 means no expiry, to a time of the replicated clock.
int64_t ExpireTime(Context& ctx, int64_t ttl, bool absolute) {
  if (ttl == 0) return kNoExpiry;
  if (absolute) return ctx.db.access().FromUnixMs(ttl);
  int64_t at_ms = 0;
  const bool overflow = __builtin_add_overflow(ttl, ctx.now_ms(), &at_ms);
  return overflow ? std::numeric_limits<int64_t>::max() : at_ms;
}

void Restore(Context& ctx) {
  ArgParser parser(ctx.args, 4);
  const RestoreOptions options = ParseRestoreOptions(parser);
  if (!parser.Check(ctx)) return;
  const std::string_view key = ctx.args[1];
  if (!options.replace && ctx.db.Find(key) != nullptr) {
    return ctx.reply.Error("BUSYKEY Target key name already exists.");
  }
  int64_t ttl = 0;
  if (!IntArg(ctx, ctx.args[2], &ttl)) return;
  if (ttl < 0) return ctx.reply.Error("ERR Invalid TTL value, must be >= 0");
  rdb::DecodedValue value;
  if (!PayloadArg(ctx, ctx.args[3], &value)) return;

  RestoreValue(ctx.db, key, value, ExpireTime(ctx, ttl, options.absolute_ttl), options.use);
  ctx.reply.Ok();
}

uint64_t GrowthOfRestore(Args args, const keyspace::Db*) {
  return GrowthOfPayload(args.first(2), args[3]);
}

constexpr CommandSpec kDumpCommands[] = {
    Spec("dump", Dump, 2, kReadOnly, kReadsKey,
         {"key", "2.6.0", "O(N) where N is the size of the value",
          "Serializes the value of a key in the format that RESTORE accepts."},
         {.tips = "nondeterministic_output"}),
    Spec("restore", Restore, -4, kWrite | kDenyOom, OneKey(kKeyOW | kKeyUpdate),
         {"key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
          "2.6.0", "O(N) where N is the size of the value", "Creates a key from a DUMP payload."},
         {.categories = kCatKeyspace | kCatDangerous,
          .growth = GrowthOfRestore,
          .events = {'g', "restore", EventRule::kStores},
          .effect = effects::Restore,
          .cost = NoCost}),
    Spec("restore-asking", Restore, -4, kWrite | kDenyOom | kAsking, OneKey(kKeyOW | kKeyUpdate),
         {"key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
          "3.0.0", "O(N) where N is the size of the value",
          "Creates a key from a DUMP payload on behalf of MIGRATE."},
         {.categories = kCatKeyspace | kCatDangerous,
          .growth = GrowthOfRestore,
          .events = {'g', "restore", EventRule::kStores},
          .effect = effects::State,
          .cost = NoCost}),
};

}  // namespace

void effects::Restore(const AppliedCommand& done, EffectWriter& out) {
  const Object* const object = done.object();
  // If the payload has a newer RDB version, Redis replicas may not understand it. Send them the
  // key's re-encoded value instead.
  if (object == nullptr || rdb::PayloadVersion(done.args()[3]) > rdb::kVersion) {
    return State(done, out);
  }
  ArgParser parser(done.args(), 4);
  if (!object->has_expiry() || ParseRestoreOptions(parser).absolute_ttl) return AsSent(done, out);
  std::vector<std::string_view> args(done.args().begin(), done.args().end());
  const std::string expiry = done.ExpiryOf(*object);
  args[2] = expiry;
  args.emplace_back("ABSTTL");
  out.Add(args);
}

Family DumpCommands() { return {Group::kGeneric, kDumpCommands}; }

}  // namespace kiwi::commands

#include "cluster/shards/migration/key_reader.h"

#include <algorithm>
#include <utility>
#include <variant>

#include "base/check.h"
#include "base/clock.h"
#include "base/fields.h"
#include "commands/types/effects.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/types/zset_value.h"
#include "raft/node/node.h"

namespace kiwi::shards {
namespace {

// Chunks are limited in size, memory growth and work, because the target holds all stripe locks
// while it applies a chunk.
constexpr size_t kChunkBytes = 512 << 10;
constexpr uint64_t kChunkGrowthBytes = 2 << 20;  // reserved by the target in advance
constexpr int64_t kChunkWorkNs = 5'000'000;
constexpr int64_t kKeyWorkNs = kChunkWorkNs / 2048;

// The memory limit for the backlog of unsent changes is this value or half the size of the
// migrating slots, whichever is larger.
constexpr uint64_t kBacklogBytes = uint64_t{256} << 20;
// The limit for the work of unsent writes, of which small but costly ones could otherwise queue
// hours. Writes cannot be sent while a large value is, so that time is added to the limit.
constexpr int64_t kBacklogWorkNs = 30'000 * kNsPerMs;
// A write is sent as a command only if the key's value is larger than the command by more than this
// many bytes. Otherwise the value is resent.
constexpr size_t kResentBytesMax = 1024;

uint64_t BytesOfName(std::string_view key) { return key.size() + 64; }

// Returns true for a sorted set in the packed encoding. Writes to such a set must not be repeated
// as commands, because a target with lower encoding limits may hold the set as a tree, which stores
// the score -0 differently.
bool IsPackedZset(const keyspace::Object& object) {
  return object.type() == keyspace::Type::kZset && object.encoding() != keyspace::kZsetTree;
}

}  // namespace

KeyReader::KeyReader(const LocalShard& local, SlotSet slots, int64_t unix_offset_ms)
    : local_(local), slots_(std::move(slots)), unix_offset_ms_(unix_offset_ms) {
  slots_.ForEach([this](uint16_t slot) { unread_.push_back(slot); });
}

KeyReader::~KeyReader() { Listen(nullptr); }

void KeyReader::Listen(Listener* listener) {
  const keyspace::StripeLock lock(*local_.keyspace, keyspace::StripeSet::All(),
                                  keyspace::LockMode::kShared);
  local_.keyspace->slot_watch().set_listener(listener);
}

keyspace::Db KeyReader::StoredKeys() const {
  return {*local_.keyspace, 0, commands::BeforeAllExpiry(unix_offset_ms_)};
}

uint64_t KeyReader::Bytes() const {
  uint64_t bytes = 0;
  for (const uint16_t slot : unread_) {
    const keyspace::StripeLock lock(*local_.keyspace, keyspace::StripeSet::OfSlot(slot),
                                    keyspace::LockMode::kShared);
    bytes += StoredKeys().BytesInSlot(slot);
  }
  return bytes;
}

// --- The applier ---

void KeyReader::BeginWrite(const keyspace::Db& db) {
  const keyspace::Cause& cause = *db.access().cause;
  const commands::Command& command = *commands::CommandTable::Get().FindByName(cause.command);
  // This combination of flags identifies the server's own removal of expired hash fields.
  const bool sweeps =
      command.Is(commands::kInternal) && command.spec->effect == commands::effects::AsNoted;
  feature_level_ = db.access().feature_level;
  route_ = sweeps && db.index() == 0 ? Route::kExpiredFields : Route::kValues;
  std::vector<int> positions;
  if (db.index() != 0 || !IsRepeatable(command) ||
      !commands::CommandTable::KeyPositions(command, cause.args, &positions)) {
    return;
  }
  keys_.clear();
  for (const int position : positions) {
    keys_.push_back(cause.args[static_cast<size_t>(position)]);
    // If the command also names a key that is not migrating (possible in a script), send values
    // instead of the command.
    if (!slots_.Contains(KeySlot(keys_.back()))) return;
  }
  std::ranges::sort(keys_);
  keys_.erase(std::ranges::unique(keys_).begin(), keys_.end());
  size_t small_bytes = kResentBytesMax;
  for (const std::string_view arg : cause.args) small_bytes += arg.size();

  MutexLock lock(mu_);
  bool worthwhile = false;
  for (const std::string_view key : keys_) {
    const keyspace::Object* const object = StoredKeys().FindNoTouch(key);
    worthwhile |= object != nullptr && object->memory_bytes() > small_bytes &&
                  !IsPackedZset(*object) && IsCurrent(key);
  }
  if (!worthwhile) return;
  for (const std::string_view key : keys_) MakeCurrent(key);
  route_ = Route::kCommand;
  changed_ = false;
  bytes_before_ = BytesOfKeys();
  begin_ns_ = local_.clock->MonotonicNs();
}

uint64_t KeyReader::BytesOfKeys() const {
  uint64_t bytes = 0;
  for (const std::string_view key : keys_) {
    if (const keyspace::Object* const object = StoredKeys().FindNoTouch(key))
      bytes += object->memory_bytes();
  }
  return bytes;
}

void KeyReader::EndWrite(const keyspace::Db& db, bool complete) {
  if (std::exchange(route_, Route::kValues) != Route::kCommand || !changed_) return;
  const keyspace::AccessContext& access = db.access();
  const keyspace::Cause& cause = *access.cause;
  const int64_t work_ns = local_.clock->MonotonicNs() - begin_ns_;
  commands::RepeatedWrite write = {.unix_ms = access.now_ms + unix_offset_ms_,
                                   .drift_ms = access.unix_offset_ms - unix_offset_ms_};
  MutexLock lock(mu_);
  if (!complete) {
    for (const std::string_view key : keys_) MakeStale(key);
    return;
  }
  // For a nondeterministic set command such as SPOP, send the deterministic effect that the command
  // has recorded.
  if (commands::CommandTable::Get().FindByName(cause.command)->spec->group ==
          commands::Group::kSet &&
      cause.effects != nullptr && !cause.effects->empty()) {
    write.args = cause.effects->front();
  } else {
    write.args.assign(cause.args.begin(), cause.args.end());
    write.args[0] = cause.command.substr(0, cause.command.find('|'));
  }
  const uint64_t bytes = BytesOfKeys();
  QueueWrite(std::move(write), bytes - std::min(bytes, bytes_before_), work_ns);
}

void KeyReader::OnKeyChanged(uint16_t slot, std::string_view key) {
  changed_ = true;
  if (route_ != Route::kValues || !slots_.Contains(slot)) return;
  MutexLock lock(mu_);
  MakeStale(key);
}

void KeyReader::OnFieldsExpired(std::string_view key, const keyspace::ExpiredFields& fields) {
  if (route_ != Route::kExpiredFields || !slots_.Contains(KeySlot(key))) return;
  commands::RepeatedWrite write = {.args = {"hdel", std::string(key)}};
  write.args.insert(write.args.end(), fields.names.begin(), fields.names.end());
  MutexLock lock(mu_);
  if (IsCurrent(key))
    QueueWrite(std::move(write), 0, kKeyWorkNs * static_cast<int64_t>(fields.count));
}

void KeyReader::OnKeysReplaced() {
  MutexLock lock(mu_);
  error_ = {StatusCode::kAborted, "the source was flushed"};
}

// --- The states of keys ---

bool KeyReader::IsCurrent(std::string_view key) const {
  if (!error_.ok() || this_round_.contains(key) || next_round_.contains(key)) return false;
  const uint16_t slot = KeySlot(key);
  return slot < scan_slot_ || ScanHasPassed(*local_.keyspace, cursor_, key) || early_.contains(key);
}

void KeyReader::MakeStale(std::string_view key) {
  if (!IsCurrent(key)) return;
  next_round_.emplace(key);
  Charge(BytesOfName(key));
}

void KeyReader::MakeCurrent(std::string_view key) {
  if (IsCurrent(key) || !error_.ok()) return;
  const std::string name(key);
  const bool again = this_round_.erase(name) + next_round_.erase(name) != 0;
  if (again) {
    backlog_bytes_ -= BytesOfName(key);
  } else {
    early_.insert(name);
    Charge(BytesOfName(key));
  }
  Item item = ReadKey(key, StoredKeys().FindNoTouch(key));
  // The first queued value of a large key shares the keyspace's memory, so it does not count
  // towards the backlog. Later values do, because they may be copies.
  const uint64_t shared =
      item.pieces && !again ? std::min(item.growth_bytes, shared_bytes_left_) : 0;
  shared_bytes_left_ -= shared;
  const uint64_t bytes = item.growth_bytes - shared + key.size();
  Queue(std::move(item), bytes);
}

void KeyReader::QueueWrite(commands::RepeatedWrite write, uint64_t growth_bytes, int64_t work_ns) {
  write.feature_level = feature_level_;
  write.settings = commands::DigestOfSettings(local_.keyspace->options());
  uint64_t bytes = 0;
  for (const std::string& arg : write.args) bytes += sizeof(std::string) + arg.size();
  Queue({.entry = std::move(write), .growth_bytes = growth_bytes, .work_ns = work_ns}, bytes);
}

// Queues the item. Its size is counted as at most a quarter of the backlog limit, so that one huge
// item cannot abort the migration.
void KeyReader::Queue(Item item, uint64_t bytes) {
  item.charged_bytes = std::min(sizeof(Item) + bytes, backlog_bytes_max_ / 4);
  Charge(item.charged_bytes);
  backlog_work_ns_ += item.WorkOfWriteNs();
  queue_.push_back(std::move(item));
}

void KeyReader::Charge(uint64_t bytes) {
  backlog_bytes_ += bytes;
  if (backlog_bytes_ > backlog_bytes_max_ && error_.ok()) error_ = KeysChangeTooFast();
}

Status KeysChangeTooFast() {
  return {StatusCode::kAborted,
          "the keys change faster than the target can follow; slow their writers down"};
}

// --- Reading ---

KeyReader::Item KeyReader::ReadKey(std::string_view key, const keyspace::Object* object) const {
  if (object == nullptr)
    return {.entry = commands::KeyPiece{.key = std::string(key)}, .work_ns = kKeyWorkNs};
  const keyspace::Db db = StoredKeys();
  auto piece = commands::KeyPiece::Of(db, *object, local_.node->ReadTime().now_ms);
  commands::HeldPieces pieces;
  if (commands::IsSlowToDump(*object)) {
    pieces = commands::HoldForDumpInPieces(db, *object);
  } else {
    piece.value = rdb::EncodeValue(*object, db.access());
  }
  return {std::move(piece), std::move(pieces), object->memory_bytes(), kKeyWorkNs};
}

void KeyReader::ReadPage() {
  constexpr size_t kPageKeys = 32;
  const uint16_t slot = unread_.front();
  const keyspace::StripeLock stripe(*local_.keyspace, keyspace::StripeSet::OfSlot(slot),
                                    keyspace::LockMode::kShared);
  const auto queue = [this](const keyspace::Object& object) {
    {
      MutexLock lock(mu_);
      if (early_.contains(object.key())) return;
    }
    Item item = ReadKey(object.key(), &object);
    MutexLock lock(mu_);
    queue_.push_back(std::move(item));
  };
  uint64_t cursor = 0;
  {
    MutexLock lock(mu_);
    cursor = cursor_;
  }
  cursor = StoredKeys().Scan(cursor, kPageKeys, queue, slot);
  MutexLock lock(mu_);
  cursor_ = cursor;
  if (cursor != 0) return;
  scan_slot_ = slot + 1U;
  unread_.pop_front();
}

bool KeyReader::ReadStaleKey() {
  std::string key;
  {
    MutexLock lock(mu_);
    if (this_round_.empty()) return false;
    key = *this_round_.begin();
  }
  const keyspace::StripeLock stripe(*local_.keyspace, keyspace::StripeSet::OfSlot(KeySlot(key)),
                                    keyspace::LockMode::kShared);
  MutexLock lock(mu_);
  MakeCurrent(key);
  return true;
}

// --- Sending ---

Status KeyReader::SendRound(Send send) {
  const uint64_t bytes = Bytes();
  {
    MutexLock lock(mu_);
    backlog_bytes_max_ = std::max({backlog_bytes_max_, kBacklogBytes, bytes / 2});
    shared_bytes_left_ += bytes;
    KIWI_DCHECK(this_round_.empty(), "the previous round has left stale keys unsent");
    this_round_.swap(next_round_);
  }
  if (!unread_.empty()) Listen(this);
  while (!unread_.empty()) {
    ReadPage();
    KIWI_RETURN_IF_ERROR(SendQueued(send));
  }
  do {
    KIWI_RETURN_IF_ERROR(SendQueued(send));
  } while (ReadStaleKey());
  // Send once more, because the applier may have queued the round's last stale key since the
  // previous SendQueued.
  KIWI_RETURN_IF_ERROR(SendQueued(send));
  return chunk_.keys.empty() ? Status() : send(std::exchange(chunk_, {}));
}

Status KeyReader::SendQueued(Send send) {
  for (size_t left = SIZE_MAX;; --left) {
    // Declared before the lock so that it is destroyed after the lock is released: destroying a
    // held value takes the value's stripe lock.
    Item item;
    {
      MutexLock lock(mu_);
      if (backlog_work_ns_ > kBacklogWorkNs + large_values_ns_) return KeysChangeTooFast();
      left = std::min(left, queue_.size());
      if (left == 0 || !error_.ok()) return error_;
      item = std::move(queue_.front());
      queue_.pop_front();
      KIWI_DCHECK(backlog_bytes_ >= item.charged_bytes, "the backlog is miscounted");
      backlog_bytes_ -= item.charged_bytes;
      backlog_work_ns_ -= item.WorkOfWriteNs();
    }
    KIWI_RETURN_IF_ERROR(SendItem(std::move(item), send));
  }
}

Status KeyReader::SendItem(Item item, Send send) {
  auto* const piece = std::get_if<commands::KeyPiece>(&item.entry);
  if (piece != nullptr) ++chunk_.count;
  if (!item.pieces) return SendEntry(item.entry, item.growth_bytes, item.work_ns, send);
  const int64_t begin_ns = local_.clock->MonotonicNs();
  Status status;
  item.pieces([&](std::string value, size_t memory_bytes) {
    piece->value = std::move(value);
    // A piece may have thousands of elements, so charge it a whole chunk's work. This also ends the
    // chunk.
    status = SendEntry(item.entry, memory_bytes, kChunkWorkNs, send);
    piece->continues = true;
    MutexLock lock(mu_);
    if (status.ok()) status = error_;
    return status.ok();
  });
  large_values_ns_ += local_.clock->MonotonicNs() - begin_ns;
  return status;
}

Status KeyReader::SendEntry(const commands::ChunkEntry& entry, uint64_t growth_bytes,
                            int64_t work_ns, Send send) {
  const std::string bytes = Encode(entry);
  if (bytes.size() <= 2 * kChunkBytes) {
    chunk_.keys += bytes;
  } else {
    for (size_t offset = 0; offset < bytes.size(); offset += kChunkBytes) {
      if (!chunk_.keys.empty()) KIWI_RETURN_IF_ERROR(send(std::exchange(chunk_, {})));
      Put(&chunk_.keys, commands::ChunkEntry(commands::EntryFragment{
                            bytes.size(), offset, bytes.substr(offset, kChunkBytes)}));
    }
  }
  chunk_.growth_bytes += growth_bytes;
  chunk_.work_ns += work_ns;
  if (chunk_.keys.size() < kChunkBytes && chunk_.work_ns < kChunkWorkNs &&
      chunk_.growth_bytes < kChunkGrowthBytes)
    return {};
  return send(std::exchange(chunk_, {}));
}

}  // namespace kiwi::shards

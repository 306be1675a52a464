// Change events, raised once for each key that a command changes. They feed WATCH (watch.h),
// blocked clients and keyspace notifications.
#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

class ChangeListener;

struct KeyEvent {
  char event_class = 0;  // One of kEventClasses.
  std::string_view name;
};

// Describes the command that is changing keys. A Cause lives for one call of the command's handler.
struct Cause {
  std::string_view command;  // lower case; a subcommand is written as "client|getname"
  uint64_t client_id = 0;    // 0 unless the client is connected to this node
  std::span<const std::string_view> args = {};  // including the command's name
  // The keyspace notifications to publish for the next key change.
  mutable std::array<KeyEvent, 2> reported = {};
  // If set, its OnCommandDone is called after the handler returns.
  mutable ChangeListener* at_end = nullptr;
  mutable uint64_t last_key = 0;  // hash of the last key that the command changed
  // Non-null while Keyspace::FollowCommands is on. If a handler's effect cannot be reproduced from
  // its arguments alone, the handler appends equivalent deterministic commands to this vector.
  std::vector<std::vector<std::string>>* effects = nullptr;
  // Once `effects` takes more than effect_bytes_max, further commands are dropped, and
  // effects_dropped is set. The first command is never dropped.
  size_t effect_bytes_max = SIZE_MAX;
  mutable size_t effect_bytes = 0;
  mutable bool effects_dropped = false;
  // The changed hash fields, for keyspace notifications (see commands::ReportFields).
  mutable std::vector<std::string_view> fields = {};
  // Set if the command changes nothing in a stream but the consumer group of this name.
  mutable std::optional<std::string_view> group = {};
};

// Describes one changed key. Its views and pointers are valid only during
// ChangeListener::OnKeyChanged.
struct KeyChange {
  int db = 0;
  std::string_view key;
  const Object* object = nullptr;     // new value; null if the key was removed
  const Cause* cause = nullptr;       // null if unknown
  bool created = false;               // there was no such key before
  std::optional<Type> old_type = {};  // absent if there was no such key
};

// Describes the expired fields that a command removed from a live hash before making its own
// changes.
struct ExpiredFields {
  size_t count = 0;
  bool followed = false;  // Whether `names` is filled (see Edit::followed).
  std::vector<std::string> names;
  bool overwritten = false;  // The command has given these fields new values.
  // The command also removed the last live field, and with it the key. `names` is then empty.
  bool with_key = false;
};

// Receives change events from the applier, which holds the command's stripe locks exclusively. The
// callbacks must be quick and must not take a stripe lock.
class ChangeListener {
 public:
  virtual ~ChangeListener() = default;
  virtual void OnKeyChanged(const KeyChange& change) = 0;
  // An expired key was removed. It was already invisible, so this does not count as a change.
  virtual void OnKeyExpired(int /*db*/, std::string_view /*key*/) {}
  // A hash was removed because all its fields had expired. This does not count as a change of the
  // key. `hash` is valid only during the call.
  virtual void OnHashExpired(int db, std::string_view key, const Object& /*hash*/) {
    OnKeyExpired(db, key);
  }
  // A command removed expired fields from a hash that is still live. OnKeyChanged follows for the
  // same key.
  virtual void OnFieldsExpired(int /*db*/, std::string_view /*key*/,
                               const ExpiredFields& /*fields*/) {}
  // Called after the command's handler returns, if Cause::at_end points to this listener. The
  // command's stripe locks are still held.
  virtual void OnCommandDone(const Db& /*db*/) {}
  // Returns the Cause::effect_bytes_max for a command that begins now.
  virtual size_t EffectBytesMax() const { return SIZE_MAX; }
  // Called after a whole log record (a command, a transaction or a script) has been applied.
  virtual void OnRecordApplied() {}
  // The whole keyspace was replaced. OnDatabaseChanged follows for each database.
  virtual void OnContentsReplaced() {}
  // Any key of `db` may have changed, as by a flush, a swap or a snapshot. All stripes are held.
  virtual void OnDatabaseChanged(int db) = 0;
  // Called when the entry being applied publishes a Pub/Sub message. Each node delivers the message
  // to its own subscribers. With `counts`, returns the number of receivers if the client is this
  // node's. That number differs between nodes, so it must not affect the state.
  virtual uint64_t OnPublished(bool /*sharded*/, std::string_view /*channel*/,
                               std::string_view /*message*/, bool /*counts*/) {
    return 0;
  }
  // All changes of a log entry or snapshot have been reported. No stripe is held.
  virtual void OnEntryApplied() {}
};

// A scope around one call of a command handler, whether from the applier or from a script. Changes
// made through db() are attributed to `cause`. The destructor calls OnCommandDone on Cause::at_end,
// if that is set.
class CommandCall {
 public:
  // `access` comes from the log entry, or from the read command that runs the script. `cause` must
  // outlive this object.
  CommandCall(Keyspace& keyspace, int db, const AccessContext& access, Cause* cause);
  ~CommandCall();
  CommandCall(const CommandCall&) = delete;
  CommandCall& operator=(const CommandCall&) = delete;

  Db& db() { return db_; }

 private:
  std::vector<std::vector<std::string>> effects_;
  Cause& cause_;
  Db db_;
};

// Reports the applier's writes to a running slot migration, which replays them on the target shard.
// Local to this node, and not replicated.
class SlotWatch {
 public:
  // The applier calls the listener for every write, whatever its slot, while holding the write's
  // stripe locks exclusively. The listener must not take a stripe lock.
  class Listener {
   public:
    virtual ~Listener() = default;
    // Called before and after the handler of a write command. db.access().cause names the command
    // and collects its effects. For a script the calls nest: one pair surrounds the whole script,
    // and another surrounds each of its writes. `complete` is false if the write may have been cut
    // short by its budget (commands/core/budget.h).
    virtual void BeginWrite(const Db& db) = 0;
    virtual void EndWrite(const Db& db, bool complete) = 0;
    // The key was changed, or removed because it had expired.
    virtual void OnKeyChanged(uint16_t slot, std::string_view key) = 0;
    // A command removed expired fields from the hash. OnKeyChanged follows for the same key.
    virtual void OnFieldsExpired(std::string_view key, const ExpiredFields& fields) = 0;
    // The database was flushed or replaced by a snapshot, so any key may have changed.
    virtual void OnKeysReplaced() = 0;
  };

  // Returns null unless slots are migrating. The listener stays valid while the caller holds any
  // stripe lock.
  Listener* listener() const { return listener_.load(std::memory_order_relaxed); }
  // The caller must hold every stripe's lock, in shared or exclusive mode.
  void set_listener(Listener* listener) { listener_.store(listener, std::memory_order_relaxed); }

 private:
  std::atomic<Listener*> listener_{nullptr};
};

// Collects the durable events of one log record. Unlike a ChangeListener it decides replicated
// state, so every applier has one. It hears nothing of hidden slots.
class EventListener {
 public:
  virtual ~EventListener() = default;
  virtual void OnKeyChanged(const KeyChange& change) = 0;
  // `by_own_time` is false for a hash whose last field has expired.
  virtual void OnKeyExpired(int db, const Object& object, bool by_own_time) = 0;
  virtual void OnFieldsExpired(int db, std::string_view key) = 0;
  virtual void OnDatabaseChanged(int db) = 0;  // By a flush or a swap.
  virtual void OnCommandDone(const Cause& cause) = 0;
};

// Tells the search indexes which documents they must read again. A document is a hash or a JSON
// value in database 0, in any slot, hidden or not. Only the applier calls the methods.
class DocumentListener {
 public:
  virtual ~DocumentListener() = default;
  // The key is or was a document, and has changed or been removed. Its stripe is held exclusively.
  virtual void OnDocumentChanged(uint16_t slot, std::string_view key) = 0;
  // Any key of database 0 may have changed. All stripes are held exclusively.
  virtual void OnDocumentsReplaced() = 0;
  // Returns true if the applier should call GiveWay after each record.
  virtual bool FallsBehind() const = 0;
  // Waits a short time for the indexes to catch up. The caller must hold no stripe lock.
  virtual void GiveWay() = 0;
};

// Returns true if a Db::Scan that has returned `cursor` is already past the position of `key` in
// scan order.
bool ScanHasPassed(const Keyspace& keyspace, uint64_t cursor, std::string_view key);

}  // namespace kiwi::keyspace

// The change event: raised once for each key that a command has changed. WATCH is answered from it
// (modified_cells.h); listeners serve clients that wait for a key, and those that subscribe to keyspace
// events.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "keyspace/keyspace.h"
#include "keyspace/object.h"

namespace kiwi::keyspace {

class ChangeListener;

// Names the command that changes keys. Lives for the call of its handler.
struct Cause {
  std::string_view command;  // "client|getname" form, lower case
  uint64_t client_id = 0;    // of a client of this node; 0: of another node, or the server itself
  std::span<const std::string_view> args = {};  // of the command, its name included
  mutable std::string_view also = {};           // an event besides the command's own
  mutable ChangeListener* at_end = nullptr;     // its OnCommandDone is called after the handler
  mutable uint64_t last_key = 0;                // hash of the key that it has changed last
  // Not null while somebody follows the commands: takes others with the same effect where the arguments do
  // not say what was done (commands/types/effects.h).
  std::vector<std::vector<std::string>>* effects = nullptr;
};

// The views are valid during the call only.
struct KeyChange {
  int db = 0;
  std::string_view key;
  const Object* object = nullptr;  // as it is now; null: the key was removed
  const Cause* cause = nullptr;    // null: not known
  bool created = false;            // there was no such key before
};

// Describes expired fields that a command has removed from a live hash, before its own changes.
struct ExpiredFields {
  size_t count = 0;
  bool followed = false;  // Somebody follows the command, so its names are listed.
  std::vector<std::string> names;
  bool overwritten = false;  // The command has given them new values.
  bool with_key = false;     // The command has deleted all other fields. There are no names.
};

// Told of changes by the applier, which holds the stripes of the command exclusively. Must be quick and
// must take no stripe lock.
class ChangeListener {
 public:
  virtual ~ChangeListener() = default;
  virtual void OnKeyChanged(const KeyChange& change) = 0;
  // A key that was past its time was removed. Nobody could see it any more: it is no change.
  virtual void OnKeyExpired(int /*db*/, std::string_view /*key*/) {}
  // A hash was removed because all its fields had expired. That is no change, either.
  virtual void OnHashExpired(int db, std::string_view key) { OnKeyExpired(db, key); }
  // OnKeyChanged follows this call.
  virtual void OnFieldsExpired(int /*db*/, std::string_view /*key*/,
                               const ExpiredFields& /*fields*/) {}
  // See Cause::at_end. The database and its moment are the command's. The stripes are still held.
  virtual void OnCommandDone(const Db& /*db*/) {}
  // A command, a transaction or a script was applied as a whole.
  virtual void OnRecordApplied() {}
  // All that the keyspace holds was replaced. OnDatabaseChanged follows for each database.
  virtual void OnContentsReplaced() {}
  // Any key of the database may have changed: it was emptied, exchanged, or came with a snapshot.
  virtual void OnDatabaseChanged(int db) = 0;
  // The present entry publishes a message. Every node delivers it to its own clients, behind the messages that
  // `barrier` stands for (PubsubView::Barrier).
  virtual void OnPublished(bool /*sharded*/, std::string_view /*channel*/,
                           std::string_view /*message*/, uint64_t /*barrier*/) {}
  // All changes of a log entry, or of a snapshot, were told. No stripe is held.
  virtual void OnEntryApplied() {}
};

// The call of one command's handler by the applier, or by a script: names it as the cause of its changes,
// and tells the listener of its end.
class CommandCall {
 public:
  // moment: of the log entry, or of the read that runs the script.
  CommandCall(Keyspace& keyspace, int db, const AccessContext& access, const Cause& cause);
  ~CommandCall();
  CommandCall(const CommandCall&) = delete;
  CommandCall& operator=(const CommandCall&) = delete;

  Db& db() { return db_; }

 private:
  std::vector<std::vector<std::string>> effects_;
  Cause cause_;
  Db db_;
};

}  // namespace kiwi::keyspace

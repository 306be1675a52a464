// MULTI: what is queued, what is watched, and how EXEC becomes one log record.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "base/string_hash.h"
#include "commands/core/command.h"
#include "raft/node/entry_codec.h"

namespace kiwi::request {

// A queued command with arguments of its own (the input it came in is gone by EXEC).
class QueuedCommands {
 public:
  struct Queued {
    const commands::Command* command = nullptr;
    std::vector<std::string> args;
    int db = 0;                      // set by ResolveDatabases
    std::string refusal;             // the error that EXEC answers instead of running it
    std::string logged_script_name;  // It is empty unless the command is a script for the log.

    std::vector<std::string_view> Args() const { return {args.begin(), args.end()}; }
    std::vector<std::string_view> LoggedArgs() const;
    bool may_add_memory() const {
      return is_write() && command->Is(commands::kDenyOom | commands::kScript);
    }
    bool is_write() const { return refusal.empty() && command->Is(commands::kWrite); }
  };

  void Add(const commands::Command* command, commands::Args args);
  // Returns how much a command adds to bytes(), which is never less than its size in the record.
  static size_t BytesOf(commands::Args args);
  // Walks SELECTs, so that each command knows its database before anything runs.
  void ResolveDatabases(int db, int databases);
  void Clear();
  // The user may no longer run it.
  void Refuse(size_t index, std::string error);

  const std::vector<Queued>& commands() const { return commands_; }
  void SetLoggedScriptName(size_t index, std::string name) {
    commands_[index].logged_script_name = std::move(name);
  }
  bool empty() const { return commands_.empty(); }
  size_t size() const { return commands_.size(); }
  size_t bytes() const { return bytes_; }
  bool has_write() const { return has_write_; }
  bool has_deny_oom() const { return has_deny_oom_; }
  bool slow() const { return slow_; }
  // All that must be locked, so that the transaction sees one moment.
  keyspace::StripeSet Stripes() const;

 private:
  std::vector<Queued> commands_;
  void Count(const Queued& queued);

  size_t bytes_ = 0;
  size_t arguments_ = 0;
  bool has_write_ = false;
  bool has_deny_oom_ = false;
  bool slow_ = false;
};

struct Watch {
  int db = 0;
  uint64_t index = 0;  // the entry behind which it was watched
  bool existed = false;
  std::string key;

  raft::WatchedKey Record() const {
    return {.db = static_cast<uint64_t>(db), .index = index, .existed = existed, .key = key};
  }
  bool operator==(const Watch& other) const { return db == other.db && key == other.key; }
  struct Hash {
    size_t operator()(const Watch& watch) const {
      return StringHash()(watch.key) + static_cast<size_t>(watch.db);
    }
  };
};

// A MULTI that met its EXEC: moved from the session into the batch that runs it.
struct Transaction {
  QueuedCommands queue;
  std::unordered_set<Watch, Watch::Hash> watches;
  size_t watch_bytes = 0;

  // The first watch of a key counts: a later one must not forget changes that it has seen.
  void AddWatch(Watch watch);
  void Unwatch();
  // Size of the queue and the watched keys. Never less than the size of the record.
  size_t bytes() const { return queue.bytes() + watch_bytes; }
  // No net loop may run it.
  bool slow() const;
  keyspace::StripeSet Stripes() const;
  // Reports to `access.due` the expiring keys that the reads and watches will meet. The caller
  // holds all of Stripes().
  void NoteExpired(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access) const;
  // The record of its writes; nothing when it has none.
  void AppendRecord(std::string* out) const;
};

// Returns the seed for the k-th write of an entry or transaction. It is the same on every node.
uint64_t CommandSeed(uint64_t seed, uint64_t ordinal);

// True when a watched key has changed since the watch, as of `access`. The keys' stripes are held.
// All nodes use this function, so that they decide the same.
bool WatchedKeyChanged(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access,
                       const raft::WatchedKey& watch);

}  // namespace kiwi::request

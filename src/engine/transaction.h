// Holds the queued commands and watched keys of a transaction, and encodes them as one log record.
// These types are not thread-safe.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_set>
#include <vector>

#include "base/hash.h"
#include "commands/core/command.h"
#include "keyspace/watch.h"
#include "raft/node/entry_codec.h"

namespace kiwi::engine {

// The commands between MULTI and EXEC. Their arguments are copied, because the input buffer is gone
// by the time of EXEC.
class QueuedCommands {
 public:
  struct Queued {
    const commands::Command* command = nullptr;
    std::unique_ptr<char[]> text;  // The bytes of `args`.
    std::vector<std::string_view> args;
    int db = 0;           // Set by ResolveDatabases.
    std::string refusal;  // If set, EXEC replies with this error and skips the command.
    // The logged form of a script, or a view of `settings_write`. Empty for other commands.
    std::vector<std::string_view> logged_args;
    // For a command that changes replicated settings, the write that is logged in its place. Empty
    // for other commands.
    std::vector<std::string> settings_write;
    bool logged_message = false;  // A PUBLISH or SPUBLISH after LogMessages.

    commands::Args LoggedArgs() const { return logged_args.empty() ? args : logged_args; }
    // Returns the database that the command selects, or nullopt unless it is a valid SELECT on a
    // server with `databases` databases.
    std::optional<int> Selects(int databases) const;
    bool may_add_memory() const {
      return is_write() && command->Is(commands::kDenyOom | commands::kScript);
    }
    bool is_write() const {
      return refusal.empty() &&
             (command->Is(commands::kWrite) || logged_message || !settings_write.empty());
    }
  };

  // Queues a command. If `refusal` is not empty, EXEC replies with it instead of running the
  // command.
  void Add(const commands::Command* command, commands::Args args, std::string_view refusal,
           std::vector<std::string> settings_write = {});
  // Returns how much queuing a command adds to bytes(). This is an upper bound on the command's
  // size in the log record.
  static size_t BytesOf(commands::Args args);
  // Assigns each queued command its database before anything runs, starting from `db` and following
  // the queued SELECTs.
  void ResolveDatabases(int db, int databases);
  // Makes the queued PUBLISH and SPUBLISH commands count as writes.
  void LogMessages();
  void Clear();
  // Makes EXEC answer the command with `error`, for example because the user has lost the
  // permission to run it.
  void Refuse(size_t index, std::string error);

  const std::vector<Queued>& commands() const { return commands_; }
  // The strings that `args` points to must stay valid until the transaction has run.
  void SetLoggedArgs(size_t index, std::vector<std::string_view> args) {
    commands_[index].logged_args = std::move(args);
  }
  // Returns the database index of the last queued SELECT, if any. The index may be out of range.
  std::optional<int> selected() const { return selected_; }
  bool empty() const { return commands_.empty(); }
  size_t size() const { return commands_.size(); }
  size_t bytes() const { return bytes_; }
  bool has_write() const { return has_write_; }
  bool has_data_write() const { return has_data_write_; }
  bool has_deny_oom() const { return has_deny_oom_; }
  size_t arguments() const { return arguments_; }
  // Returns the number of commands that are not fast.
  size_t slow_commands() const { return slow_commands_; }
  // Returns the stripes that must be locked for the transaction to run atomically.
  keyspace::StripeSet Stripes() const { return stripes_; }

 private:
  std::vector<Queued> commands_;
  void Count(const Queued& queued);

  size_t bytes_ = 0;
  size_t arguments_ = 0;
  size_t slow_commands_ = 0;
  keyspace::StripeSet stripes_;
  std::optional<int> selected_;
  bool has_write_ = false;
  bool has_data_write_ = false;
  bool has_deny_oom_ = false;
};

// The value of raft::Watches::since for a transaction without a log record.
inline constexpr uint64_t kNeverLogged = UINT64_MAX;

// The hash and the equality of watches, by their key.
struct ByWatchedKey {
  size_t operator()(const keyspace::KeyWatch& watch) const {
    return StringHash()(watch.key()) + static_cast<size_t>(watch.db());
  }
  bool operator()(const keyspace::KeyWatch& a, const keyspace::KeyWatch& b) const {
    return a.db() == b.db() && a.key() == b.key();
  }
};

// The session builds a transaction, and EXEC moves it into the batch that runs it.
struct Transaction {
  QueuedCommands queue;
  std::unordered_set<keyspace::KeyWatch, ByWatchedKey, ByWatchedKey> watches;
  size_t watch_bytes = 0;
  // If the transaction has a log record, no watched key had changed up to this entry. From then on
  // only the record decides, because all nodes must agree.
  uint64_t unchanged_at = kNeverLogged;
  // The batch index of the first elided WATCH in the current pass, if any. An elided WATCH
  // registers no keys (see batch.h).
  std::optional<size_t> elided_watch;

  // Adds a watch unless the key is already watched. The earlier watch is kept, because replacing it
  // would miss changes made between the two WATCH commands.
  void AddWatch(keyspace::KeyWatch watch);
  void Unwatch();
  bool WatchedKeyChanged() const;
  // Returns the size of the queued commands and watched keys, which is an upper bound on the size
  // of the log record.
  size_t bytes() const { return queue.bytes() + watch_bytes; }
  // Returns true if the transaction is too large for a net loop, whatever its commands are.
  bool large() const;
  // Returns true unless a net loop may run the transaction whatever its keys hold.
  bool slow() const { return large() || queue.slow_commands() != 0; }
  // Returns true if a net loop may run the transaction on the current values (IsShortStep).
  // Requires QueuedCommands::ResolveDatabases. The calling thread must not hold any stripe lock.
  bool IsShort(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access) const;
  keyspace::StripeSet Stripes() const;
  // Returns the part of Stripes() that the applier locks at the start (engine::FirstStripes).
  keyspace::StripeSet FirstStripes() const;
  // Reports to `access.due` any expired keys that are watched or that the queued reads will access.
  // The caller must hold the locks of all stripes in Stripes().
  void NoteExpired(keyspace::Keyspace& keyspace, const keyspace::AccessContext& access) const;
  // Returns the watches in the form of the log record. The result points into `watches`.
  raft::Watches WatchedKeys() const;
  // Appends the log record of the transaction's writes to `out`. Appends nothing if there are none.
  void AppendRecord(std::string* out) const;
};

// The transaction that a connection is building with WATCH and MULTI.
struct MultiState : Transaction {
  bool open = false;       // Between MULTI and EXEC.
  bool refused = false;    // A command was refused since MULTI, so EXEC will abort.
  bool executing = false;  // EXEC is running the queued commands.

  bool can_exec() const { return open && !refused; }
  // Returns true if the command is queued for EXEC instead of running now.
  bool Queues(const commands::Command& command) const {
    if (!open || command.Is(commands::Special::kLeavesMulti)) return false;
    return !command.Is(commands::kTransaction) || command.Is(commands::Special::kUnwatch);
  }
  // Discards the queue and unwatches all keys.
  void End();
  // Ends the transaction, and returns its queue and watches.
  Transaction Take();
  // Undoes Take.
  void Reopen(Transaction taken);
};

// Returns the random seed for write number `ordinal` of an entry or transaction. It is the same on
// every node.
uint64_t CommandSeed(uint64_t seed, uint64_t ordinal);

}  // namespace kiwi::engine

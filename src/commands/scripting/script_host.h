// Checks and runs the commands that a script calls. They all see the same keyspace and the same
// time as the script call itself.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "commands/acl/users.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "commands/core/pubsub_view.h"
#include "commands/core/subscriber_table.h"
#include "commands/scripting/lua/host.h"
#include "commands/scripting/lua/watch.h"
#include "commands/scripting/script_call.h"

namespace kiwi::commands {

// Provides the replies of PUBLISH in a script. Subscribers differ between nodes, but a script must
// behave the same on all of them. So the proposing node counts the receivers, and the log record
// carries the counts.
//
// Lives for one call of a script. Not thread-safe.
class ReceiverCounts {
 public:
  // Encodes the receiver counts for the log record. `channels` are the keys and arguments of the
  // call, any of which may name a channel. `delta` covers all other channels. It comes from
  // SubscriberTable::EncodeDelta, and is empty if the script is not expected to publish.
  static std::string Encode(const PubsubView& pubsub, Args channels, std::string_view delta);

  // `encoded` is empty if nobody subscribes. Otherwise it must come from Encode, called either with
  // the same `channels` or with an empty list.
  // Both arguments must outlive this object.
  ReceiverCounts(std::string_view encoded, Args channels)
      : encoded_(encoded), channels_(channels) {}

  // Returns the count, or nullopt if it is unknown. Charges `budget` for the search.
  std::optional<uint64_t> Find(SubscriptionKind kind, std::string_view channel,
                               const keyspace::Metadata& metadata, Budget& budget);

 private:
  void Decode();

  const std::string_view encoded_;
  const Args channels_;
  bool decoded_ = false;
  std::optional<SubscriberDelta> delta_;
  std::map<std::pair<SubscriptionKind, std::string_view>, uint64_t> counts_;
};

// A command that a script has called, whether it ran or was refused.
struct ScriptCommand {
  const Command& command;
  Args args;
  int db = 0;
  int64_t elapsed_ns = 0;
  std::string_view reply;
  bool refused = false;
  acl::Denied denied = {};  // Set if the user lacks a permission.
};

class ScriptHost final : public lua::Host {
 public:
  struct Options {
    bool may_write = false;  // True on the applier. If false, the first write abandons the run.
    bool read_only = false;  // Writes are errors.
    ScriptAdmission admission;
    Args keys;                           // The declared keys.
    const acl::AclUser* user = nullptr;  // The caller, or null if unrestricted.
    // Set if the script runs as a read, which may have locked only some stripes.
    ScriptRun* run = nullptr;
  };
  ScriptHost(Context& ctx, const ScriptTarget& target, const Options& options,
             lua::WatchedCall& watched)
      : ctx_(ctx),
        options_(options),
        watched_(watched),
        own_budget_(ctx.keyspace),
        inner_{.target = target, .admission = options.admission},
        receivers_(options.admission.receivers, ScriptInputs(ctx.args)),
        db_(ctx.db.index()) {}

  bool Call(Args args, int resp_version, bool uses_reply, std::string* reply,
            int64_t* work_left) noexcept override;
  bool MayWrite(Args args) override;
  std::optional<bool> MayCall(Args args) override;
  void Log(int level, std::string_view text) override;
  lua::Stop Poll() override;

  // Returns the budget of the enclosing transaction if there is one, and otherwise the script's own
  // budget.
  Budget& budget() { return ctx_.budget != nullptr ? *ctx_.budget : own_budget_; }
  const ScriptAdmission& admission() const { return options_.admission; }

  // Writes out the buffered redis.log lines. While a script runs as a read, its lines are buffered
  // until it finishes. Otherwise a run that is abandoned and repeated would log them twice.
  void WriteLog();

  // Lets scripts call commands with kNoScript, for tests (DEBUG SET-DISABLE-DENY-SCRIPTS).
  static void AllowAll(bool on);
  // Returns this node's AllowAll setting. Use it only to fill in ScriptAdmission, because the
  // setting may differ between nodes.
  static bool AllowsAll();

  // Registers an observer that is notified of every command called by a script. Must be called
  // before the first script runs.
  using Observer = void (*)(const ScriptCommand& call);
  static void SetObserver(Observer observer);

 private:
  // Looks up the command in *args, and returns null if it is unknown. If rename-command is in use,
  // repoints *args to a copy that has the command's original name. The copy is valid until the next
  // Find.
  const Command* Find(Args* args);
  // Returns an error message if the script may not call the command, and otherwise an empty string.
  // Sets *denied if AclPermissions::Check refuses the call.
  std::string Refusal(const Command& command, Args args, acl::Denied* denied);
  // Returns false if the run must be abandoned.
  bool CheckAndRun(Args args, resp::ReplyWriter& reply);
  std::string_view CheckClusterMode(const Command& command, Args args);
  bool GiveUp(ScriptRun::End end) {
    options_.run->end = end;
    return false;
  }
  void LockAndRun(const Command& command, Args args, resp::ReplyWriter& reply);
  void Run(const Command& command, Args args, resp::ReplyWriter& reply);
  // Returns false if the call would take what this script adds to `db`, which has a limit, above
  // that limit. If the database was full, the script may only add a part of it.
  bool HasRoomIn(int db, const Command& command, Args args);
  // Runs a write, and charges the budget for the growth that its arguments did not show.
  void RunMeasured(const Command& command, Args args, resp::ReplyWriter& reply);
  void Select(Args args, resp::ReplyWriter& reply);
  void Time(resp::ReplyWriter& reply);
  void Publish(const Command& command, Args args, resp::ReplyWriter& reply);

  Context& ctx_;
  const Options options_;
  lua::WatchedCall& watched_;
  Budget own_budget_;
  bool has_written_ = false;
  std::map<int, uint64_t> added_bytes_;  // For each database that has a limit.
  bool uses_reply_ = true;               // The script reads the reply of the running command.
  std::vector<std::string_view> renamed_args_;
  std::vector<int> key_positions_;  // Scratch space for RunMeasured.
  ScriptRun inner_;  // Passed to handlers, so that they know that a script is the caller.
  ReceiverCounts receivers_;
  int slot_ = kNoSlot;  // In cluster mode, the slot of the keys used so far.
  int db_;  // The script's own database; SELECT in a script does not affect the connection.
  uint64_t calls_ = 0;   // Counts the commands, to give each its own random seed.
  int64_t unix_us_ = 0;  // The result of TIME, which is constant during a script.
  std::vector<std::pair<int, std::string>> log_;  // Buffered lines, with their levels.
};

}  // namespace kiwi::commands

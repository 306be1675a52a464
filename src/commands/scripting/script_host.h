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
  // Returns the counts for the log. `channels` are the keys and arguments of the call, any of which
  // may name a channel. The result is empty if nobody subscribes to anything.
  static std::string Encode(const PubsubView& pubsub, Args channels);

  // `encoded` is the result of Encode for `channels`, or for no channels. Both must outlive the
  // object.
  ReceiverCounts(std::string_view encoded, Args channels)
      : encoded_(encoded), channels_(channels) {}

  // Returns the exact count for a channel that Encode was given. For any other channel, returns 1
  // if there is any subscription at all, so that a script never wrongly concludes that nobody
  // listens.
  uint64_t Find(SubscriptionKind kind, std::string_view channel);

 private:
  void Decode();

  const std::string_view encoded_;
  const Args channels_;
  bool decoded_ = false;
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
    ScriptRun* run = nullptr;            // Set for a read, which may hold only some stripes.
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

  bool Call(Args args, int resp_version, std::string* reply, int64_t* work_left) noexcept override;
  std::optional<bool> MayCall(Args args) override;
  void Log(int level, std::string_view text) override;
  lua::Stop Poll() override { return watched_.Poll(); }

  // Returns the budget of the transaction around the script, or else the script's own.
  Budget& budget() { return ctx_.budget != nullptr ? *ctx_.budget : own_budget_; }

  // Writes the buffered lines of redis.log. A script that runs as a read buffers them until it
  // ends, because an abandoned run is repeated and would log them twice.
  void WriteLog();

  // Lets scripts call commands with kNoScript, for tests (DEBUG SET-DISABLE-DENY-SCRIPTS).
  static void AllowAll(bool on);
  // Returns this node's AllowAll setting. Read it only to fill in ScriptAdmission, because other
  // nodes may differ.
  static bool AllowsAll();

  // Sets a function that sees every command that a script calls. Must be set before the first
  // script runs.
  using Observer = void (*)(const ScriptCommand& call);
  static void SetObserver(Observer observer);

 private:
  // Looks up the command in *args, or returns null. If rename-command is in use, points *args to a
  // copy with the original name, which is valid until the next Find.
  const Command* Find(Args* args);
  // Returns the error if the script may not call the command, or an empty string. Sets *denied if
  // ACL is the reason.
  std::string Refusal(const Command& command, Args args, acl::Denied* denied);
  // Returns false if the run must be abandoned.
  bool CheckAndRun(Args args, resp::ReplyWriter& reply);
  std::string_view CheckClusterMode(const Command& command, Args args);
  bool GiveUp(ScriptRun::End end) {
    options_.run->end = end;
    return false;
  }
  void Run(const Command& command, Args args, resp::ReplyWriter& reply);
  void Select(Args args, resp::ReplyWriter& reply);
  void Time(resp::ReplyWriter& reply);
  void Publish(const Command& command, Args args, resp::ReplyWriter& reply);

  Context& ctx_;
  const Options options_;
  lua::WatchedCall& watched_;
  Budget own_budget_;
  bool has_written_ = false;
  std::vector<std::string_view> renamed_args_;
  ScriptRun inner_;  // Tells handlers that a script calls them.
  ReceiverCounts receivers_;
  int slot_ = kNoSlot;   // In cluster mode, the slot of the keys used so far.
  int db_;               // SELECT in a script does not affect the connection.
  uint64_t calls_ = 0;   // Gives each command its own seed.
  int64_t unix_us_ = 0;  // The result of TIME, which is constant during a script.
  std::vector<std::pair<int, std::string>> log_;  // Buffered lines, with their levels.
};

}  // namespace kiwi::commands

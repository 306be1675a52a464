// Runs the commands of a script: on the keyspace of its call, at its moment.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "acl/users.h"
#include "commands/core/budget.h"
#include "commands/core/cluster_mode.h"
#include "commands/core/command.h"
#include "commands/scripting/receiver_counts.h"
#include "commands/scripting/script_call.h"
#include "script/host.h"
#include "script/watch.h"

namespace kiwi::commands {

// A command that a script has called, or was refused to.
struct ScriptCommand {
  const Command& command;
  Args args;
  int db = 0;
  int64_t elapsed_ns = 0;
  std::string_view reply;
  bool refused = false;
  acl::Denied denied = {};  // It is set if the user lacks a permission.
};

class ScriptHost final : public script::Host {
 public:
  struct Options {
    bool may_write = false;  // it is applied; else its first write ends the run
    bool read_only = false;  // writes are errors
    ScriptAdmission admission;
    Args keys;                           // The call declares these keys.
    const acl::AclUser* user = nullptr;  // who calls the script; null: may do everything
    ScriptRun* run = nullptr;  // of a read, whose stripes may not be enough; null: all are held
  };
  ScriptHost(Context& ctx, const ScriptTarget& target, const Options& options,
             script::WatchedCall& watched)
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
  script::Stop Poll() override { return watched_.Poll(); }

  // Returns the budget of the transaction around the script, or else the script's own.
  Budget& budget() { return ctx_.budget != nullptr ? *ctx_.budget : own_budget_; }

  // Writes the lines of a read's log, which wait for its end: a run that was given up is repeated, and logs
  // them again.
  void WriteLog();

  // DEBUG SET-DISABLE-DENY-SCRIPTS, for tests: commands that scripts may not call are allowed.
  static void AllowAll(bool on);
  // Returns this node's setting. Only admission may read it, since other nodes have their own.
  static bool AllowsAll();

  // Told of each command that a script has called, or was refused to. Before the first script.
  using Observer = void (*)(const ScriptCommand& call);
  static void SetObserver(Observer observer);

 private:
  // Returns the command, or null. If it was renamed, `args` gets its original name until the next call.
  const Command* Find(Args* args);
  // Returns the text of the refusal, or an empty string. Sets `denied` if a permission is missing.
  std::string Refusal(const Command& command, Args args, acl::Denied* denied);
  // Returns false if the run must be given up.
  bool CheckAndRun(Args args, protocol::ReplyWriter& reply);
  std::string_view CheckClusterMode(const Command& command, Args args);
  bool GiveUp(ScriptRun::End end) {
    options_.run->end = end;
    return false;
  }
  void Run(const Command& command, Args args, protocol::ReplyWriter& reply);
  void Select(Args args, protocol::ReplyWriter& reply);
  void Time(protocol::ReplyWriter& reply);
  void Publish(const Command& command, Args args, protocol::ReplyWriter& reply);

  Context& ctx_;
  const Options options_;
  script::WatchedCall& watched_;
  Budget own_budget_;
  bool has_written_ = false;
  std::vector<std::string_view> renamed_args_;
  ScriptRun inner_;  // shows the commands that a script calls them
  ReceiverCounts receivers_;
  int slot_ = kNoSlot;   // In cluster mode, this is the slot of the keys that the script has used.
  int db_;               // SELECT in a script does not reach beyond it
  uint64_t calls_ = 0;   // each has a seed of its own
  int64_t unix_us_ = 0;  // as TIME has told it; it stands still while a script runs
  std::vector<std::pair<int, std::string>> log_;  // lines that wait: level and text
};

}  // namespace kiwi::commands

// The interface through which a script reaches the server. ScriptHost (../script_host.h) implements
// it.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "commands/scripting/lua/heap.h"

namespace kiwi::lua {

using Args = std::span<const std::string_view>;

class Host {
 public:
  virtual ~Host() = default;

  // Runs a command and appends its reply in the given RESP version. Returns false to end the script
  // with Stop::kAbandoned. Subtracts the command's work from *work_left; if that becomes negative,
  // the script ends and the reply is invalid. Must not throw: Lua would catch the exception, and
  // this node would diverge from the others.
  // `uses_reply` is false for a call that is a statement, where only an error matters.
  virtual bool Call(Args args, int resp_version, bool uses_reply, std::string* reply,
                    int64_t* work_left) noexcept = 0;
  // Returns false if the command is known to change nothing.
  virtual bool MayWrite(Args /*args*/) { return true; }
  // Returns whether the ACL user may run the command, or nullopt if the command is unknown.
  virtual std::optional<bool> MayCall(Args args) = 0;
  // Implements redis.log. `level` is 0 for debug, 1 for verbose, 2 for notice and 3 for warning.
  virtual void Log(int level, std::string_view text) = 0;
  // Called about every 8,000 instructions. Any result other than kNone ends the script, so a
  // replicated run must always return kNone.
  virtual Stop Poll() = 0;
};

}  // namespace kiwi::lua

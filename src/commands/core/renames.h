// Implements rename-command: the names under which the clients of one node call commands.
//
// The session translates each name as it parses a request, so the log and everything else see only
// the original names. A script calls commands while it is applied, so its entry carries the renames
// of the node that admitted it (ScriptAdmission).
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/status.h"
#include "commands/core/command.h"

namespace kiwi::commands {

// A view of encoded renames, which must outlive it.
class Renames {
 public:
  // Encodes lines such as `CONFIG b840fc02` and `FLUSHALL ""`, which take effect one after the
  // other. Returns kConfig for an unknown command, and for a new name that is in use.
  static Result<std::string> Encode(std::span<const std::string> lines);

  // Sets the renames of this node, before any thread starts.
  static void SetLocal(std::string encoded);
  static Renames Local();

  // `encoded` may come from the log, and so may be malformed.
  explicit Renames(std::string_view encoded) : encoded_(encoded) {}

  bool empty() const { return encoded_.empty(); }
  std::string_view encoded() const { return encoded_; }

  // Maps `name`, as a client sends it in any letter case, to the command's original name. Returns
  // `name` itself if no rename affects it, and nullopt if the name was replaced by another or
  // disabled.
  std::optional<std::string_view> Resolve(std::string_view name) const;

  // Works like CommandTable::Find, and puts the original name into `args` if it finds a command.
  // Also translates the command inside ONCE, whose name becomes empty if rename-command has
  // replaced it.
  const Command* Translate(std::span<std::string_view> args) const;

 private:
  std::string_view encoded_;
};

}  // namespace kiwi::commands

// Implements rename-command, which changes the names by which one node's clients call commands.
//
// The session translates each name as it parses a request, so the log and everything else see only
// the original names. A script, however, looks up its commands while it is applied on every node.
// Its log record therefore carries the renames of the node that received the call
// (ScriptAdmission).
#pragma once

#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/status.h"
#include "commands/core/command.h"

namespace kiwi::commands {

// A read-only view of encoded renames. The encoded string must outlive the view.
class Renames {
 public:
  // Encodes lines such as `CONFIG b840fc02` and `FLUSHALL ""`, which take effect in order. Fails
  // with kConfig if a command is unknown or a new name is already in use.
  static Result<std::string> Encode(std::span<const std::string> lines);

  // Sets the renames of this node. Call it before any thread starts.
  static void SetLocal(std::string encoded);
  static Renames Local();

  // `encoded` may come from the log, and so may be malformed.
  explicit Renames(std::string_view encoded) : encoded_(encoded) {}

  bool empty() const { return encoded_.empty(); }
  std::string_view encoded() const { return encoded_; }

  // Maps `name`, as sent by a client in any letter case, to the command's original name. Returns
  // `name` itself if no rename affects it, and nullopt if that command has been renamed or
  // disabled.
  std::optional<std::string_view> Resolve(std::string_view name) const;

  // Looks up a command like CommandTable::Find, but honors the renames. On success, replaces
  // args[0] with the original name. The name of a command inside ONCE is translated too, or set to
  // "" if rename-command has made it invalid.
  const Command* Translate(std::span<std::string_view> args) const;

 private:
  std::string_view encoded_;
};

}  // namespace kiwi::commands

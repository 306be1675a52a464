// Which arguments are secrets, for everything that shows commands: the slow log, logs, traces.
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

// The arguments with passwords (of AUTH, HELLO AUTH, ACL SETUSER, CONFIG SET …) replaced by "(redacted)".
std::vector<std::string_view> RedactedArgs(const Command& command, Args args);

// For the specs of these commands.
namespace redact {
void Auth(std::span<std::string_view> args);
void AclUser(std::span<std::string_view> args);
void Hello(std::span<std::string_view> args);
void Migrate(std::span<std::string_view> args);
void ConfigSet(std::span<std::string_view> args);
}  // namespace redact

}  // namespace kiwi::commands

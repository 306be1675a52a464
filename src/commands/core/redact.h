// Hides secret arguments wherever commands are shown: in the slow log, in logs and in traces.
#pragma once

#include <span>
#include <string_view>
#include <vector>

#include "commands/core/command.h"

namespace kiwi::commands {

// Returns the arguments with passwords replaced by "(redacted)".
std::vector<std::string_view> RedactedArgs(const Command& command, Args args);

// Implementations of CommandSpec::redact. They find passwords even in malformed calls, which the
// command handlers would reject.
namespace redact {
void Auth(std::span<std::string_view> args);
void AclUser(std::span<std::string_view> args);
void Hello(std::span<std::string_view> args);
void Migrate(std::span<std::string_view> args);
void ConfigSet(std::span<std::string_view> args);
}  // namespace redact

}  // namespace kiwi::commands

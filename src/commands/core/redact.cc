#include "commands/core/redact.h"

#include <optional>

#include "commands/core/args.h"
#include "config/option_table.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRedacted = "(redacted)";

// An unknown name may be the misspelt name of a secret.
bool IsSecretOption(std::string_view name) {
  const std::optional<size_t> option = config::FindOption(name);
  return !option || config::kOptions[*option].Has(config::kSecret);
}

}  // namespace

namespace redact {

void Auth(std::span<std::string_view> args) {
  for (std::string_view& arg : args.subspan(1)) arg = kRedacted;
}

void AclUser(std::span<std::string_view> args) {
  for (size_t i = 2; i < args.size(); ++i) args[i] = kRedacted;
}

// A call that lacks the protocol version or the user's name still holds a password.
void Hello(std::span<std::string_view> args) {
  for (size_t i = 1; i + 1 < args.size(); ++i) {
    if (EqualsIgnoreCase(args[i], "setname")) {
      ++i;
    } else if (EqualsIgnoreCase(args[i], "auth")) {
      args[++i] = kRedacted;
      if (i + 1 < args.size()) args[++i] = kRedacted;
    }
  }
}

void Migrate(std::span<std::string_view> args) {
  for (size_t i = 6; i + 1 < args.size(); ++i) {
    const bool with_name = EqualsIgnoreCase(args[i], "auth2");
    if (!with_name && !EqualsIgnoreCase(args[i], "auth")) continue;
    args[++i] = kRedacted;
    if (with_name && i + 1 < args.size()) args[++i] = kRedacted;
  }
}

void ConfigSet(std::span<std::string_view> args) {
  for (size_t i = 2; i + 1 < args.size(); i += 2) {
    if (IsSecretOption(args[i])) args[i + 1] = kRedacted;
  }
}

}  // namespace redact

std::vector<std::string_view> RedactedArgs(const Command& command, Args args) {
  std::vector<std::string_view> shown(args.begin(), args.end());
  if (command.spec->redact != nullptr) command.spec->redact(shown);
  return shown;
}

}  // namespace kiwi::commands

#include "commands/core/redact.h"

#include <array>

#include "commands/core/args.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRedacted = "(redacted)";
// By parts of their names, so that an option that is new is not forgotten here.
constexpr std::array<std::string_view, 4> kSecretParts = {"pass", "auth", "token", "secret"};

bool IsSecretOption(std::string_view name) {
  for (const std::string_view part : kSecretParts) {
    for (size_t at = 0; at + part.size() <= name.size(); ++at) {
      if (EqualsIgnoreCase(name.substr(at, part.size()), part)) return true;
    }
  }
  return EqualsIgnoreCase(name, "masteruser") || EqualsIgnoreCase(name, "user") ||
         EqualsIgnoreCase(name, "network.user");  // `user` lines hold passwords
}

}  // namespace

namespace redact {

void Auth(std::span<std::string_view> args) {
  for (std::string_view& arg : args.subspan(1)) arg = kRedacted;
}

void AclSetuser(std::span<std::string_view> args) {
  for (size_t i = 2; i < args.size(); ++i) args[i] = kRedacted;
}

void Hello(std::span<std::string_view> args) {
  for (size_t i = 2; i + 2 < args.size(); ++i) {
    if (EqualsIgnoreCase(args[i], "auth")) args[i + 1] = args[i + 2] = kRedacted;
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

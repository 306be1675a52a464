#include "commands/core/redact.h"

#include <optional>

#include "commands/core/args.h"
#include "config/table.h"

namespace kiwi::commands {
namespace {

constexpr std::string_view kRedacted = "(redacted)";

// Returns true if `name` is a secret configuration option. Also returns true for an unknown name,
// which may be a misspelled secret option.
bool IsSecretOption(std::string_view name) {
  const std::optional<size_t> option = config::FindOption(name);
  return !option || config::Options()[*option].Has(config::kSecret);
}

// Redacts and consumes up to `count` arguments.
void RedactNext(std::span<std::string_view> args, ArgParser& parser, size_t count) {
  for (; count > 0 && !parser.done(); --count) {
    args[parser.position()] = kRedacted;
    parser.Next();
  }
}

}  // namespace

namespace redact {

void Auth(std::span<std::string_view> args) {
  for (std::string_view& arg : args.subspan(1)) arg = kRedacted;
}

void AclUser(std::span<std::string_view> args) {
  for (size_t i = 2; i < args.size(); ++i) args[i] = kRedacted;
}

// Redacts HELLO. Looks for AUTH at every position, because a malformed call that omits the protocol
// version or the user name still contains a password.
void Hello(std::span<std::string_view> args) {
  for (ArgParser parser(args, 1); !parser.done();) {
    if (parser.Eat("auth")) {
      RedactNext(args, parser, 2);
    } else {
      parser.Eat("setname");
      parser.Next();
    }
  }
}

void Migrate(std::span<std::string_view> args) {
  static constexpr Keyword<size_t> kSecrets[] = {{"auth", 1}, {"auth2", 2}};
  for (ArgParser parser(args, 6); !parser.done();) {
    if (const std::optional<size_t> count = parser.Eat(kSecrets)) {
      RedactNext(args, parser, *count);
    } else {
      parser.Next();
    }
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

#include "commands/core/spec.h"

#include <string>
#include <vector>

#include "base/text.h"
#include "commands/core/args.h"

namespace kiwi::commands {

void ReplySubcommands(Context& ctx) { ReplySubcommandsOf(ctx.args[0], ctx.reply); }

void ReplySubcommandsOf(std::string_view container, protocol::ReplyWriter& reply) {
  std::vector<std::string> lines;
  for (const Command& subcommand : CommandTable::Get().FindByName(container)->subcommands) {
    const CommandSpec& spec = *subcommand.spec;
    if (spec.name == "help" || subcommand.Is(kInternal)) continue;
    lines.push_back(AsciiUpper(spec.name) + (spec.syntax.empty() ? "" : " ") +
                    std::string(spec.syntax));
    lines.push_back("    " + std::string(spec.summary));
  }
  ReplyHelp(reply, AsciiUpper(container),
            std::vector<std::string_view>(lines.begin(), lines.end()));
}

void ReplyHelp(protocol::ReplyWriter& reply, std::string_view command,
               std::span<const std::string_view> lines) {
  reply.Array(lines.size() + 3);
  reply.Simple(std::string(command) + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
  for (const std::string_view line : lines) reply.Simple(line);
  reply.Simple("HELP");
  reply.Simple("    Print this help.");
}

void ReplySubcommandError(Context& ctx, std::string_view command) {
  constexpr size_t kShownBytes = 128;
  ctx.reply.Error("ERR unknown subcommand or wrong number of arguments for '" +
                  std::string(UpToNul(ctx.args[1].substr(0, kShownBytes))) + "'. Try " +
                  std::string(command) + " HELP.");
}

}  // namespace kiwi::commands

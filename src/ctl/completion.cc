#include "ctl/completion.h"

#include <spdlog/fmt/fmt.h>

#include <memory>
#include <nlohmann/json.hpp>
#include <string>

#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

std::string FlagsOf(const Subcommand& command) {
  std::string flags = " --help";
  for (const Flag& flag : command.flags) {
    if (!flag.positional()) flags += " " + flag.long_name();
  }
  return flags;
}

// Appends the completion script's patterns and cases for `command` and its subcommands. `path` is
// the full name of `command`, such as "kiwi-ctl shard".
void DescribeForBash(const Subcommand& command, const std::string& path, std::string* patterns,
                     std::string* cases) {
  std::string names;
  for (const Subcommand& each : command.subcommands) {
    names += " " + each.name;
    DescribeForBash(each, path + " " + each.name, patterns, cases);
  }
  *patterns += fmt::format("{}'{}'", patterns->empty() ? "" : "|", path);
  *cases += fmt::format("    '{}') names='{}' flags='{}' ;;\n", path, names, FlagsOf(command));
}

std::string BashCompletion(const Subcommand& root) {
  std::string patterns;
  std::string cases;
  DescribeForBash(root, "kiwi-ctl", &patterns, &cases);
  return fmt::format(R"bash(_kiwi_ctl() {{
  local command=kiwi-ctl current=${{COMP_WORDS[COMP_CWORD]}} word names flags
  for word in "${{COMP_WORDS[@]:1:COMP_CWORD-1}}"; do
    case "$command $word" in {}) command="$command $word" ;; esac
  done
  case $command in
{}  esac
  [[ $current == -* ]] && names="$flags{}"
  mapfile -t COMPREPLY < <(compgen -W "$names" -- "$current")
}}
complete -o default -F _kiwi_ctl kiwi-ctl
)bash",
                     patterns, cases, FlagsOf(root));
}

}  // namespace

Subcommand CompletionSubcommand(const Subcommand* program) {
  const auto shell = std::make_shared<std::string>();
  return {
      .name = "completion",
      .description = "Print a shell completion script",
      .flags = {Argument("shell", shell.get(), "The shell", "bash").OneOf({"bash"}).Required()},
      .footer = "The package installs this script. Elsewhere: source <(kiwi-ctl completion bash)",
      .run =
          [program, shell](const Globals&) {
            const std::string script = BashCompletion(*program);
            Print(script, {{"script", script}});
            return 0;
          },
  };
}

}  // namespace kiwi::ctl

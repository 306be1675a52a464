#include "ctl/command_line.h"

#include <spdlog/fmt/fmt.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cstdint>
#include <cstdio>
#include <map>
#include <nlohmann/json.hpp>
#include <optional>
#include <string>
#include <utility>
#include <variant>
#include <vector>

#include "base/build.h"
#include "base/process.h"
#include "config/command_line.h"
#include "config/nearest.h"
#include "ctl/output.h"

namespace kiwi::ctl {
namespace {

constexpr char kSubcommandFooter[] =
    "kiwi-ctl --help lists the global flags, such as --node, --json and --yes.\n";

// --- declaring the subcommands to CLI11 ---

CLI::Option* Bind(const Flag& flag, bool* variable, CLI::App* app) {
  return app->add_flag(flag.name, *variable, flag.help);
}

template <typename T>
CLI::Option* Bind(const Flag& flag, T* variable, CLI::App* app) {
  return app->add_option(flag.name, *variable, flag.help);
}

void Declare(const Flag& flag, CLI::App* app) {
  CLI::Option* const option =
      std::visit([&](auto* variable) { return Bind(flag, variable, app); }, flag.variable);
  option->option_text(flag.syntax)->envname(flag.environment_name)->required(flag.required);
  for (const std::string& name : flag.needs) option->needs(name);
  for (const std::string& name : flag.excludes) option->excludes(name);
  if (flag.duration) {
    const std::map<std::string, int64_t> units = {{"s", 1}, {"m", 60}, {"h", 3600}, {"d", 86'400}};
    option->transform(CLI::AsNumberWithUnit(units, CLI::AsNumberWithUnit::UNIT_REQUIRED));
  }
  if (flag.range) option->check(CLI::Range(flag.range->first, flag.range->second));
  if (!flag.choices.empty()) option->check(CLI::IsMember(flag.choices));
  if (flag.count) option->expected(flag.count->first, flag.count->second);
  if (flag.repeatable) option->allow_extra_args(false);
  if (flag.comma_separated) option->delimiter(',');
  if (flag.last_wins) option->take_last();
  if (flag.show_default) option->capture_default_str();
}

// Declares `command` and everything below it. Parsing sets `selected` if a subcommand is named.
void Declare(const Subcommand& command, CLI::App* app, const Subcommand** selected) {
  for (const Flag& flag : command.flags) Declare(flag, app);
  if (command.run) app->callback([&command, selected] { *selected = &command; });
  for (const Subcommand& each : command.subcommands) {
    CLI::App* const below = app->add_subcommand(each.name, each.description);
    if (!each.run) below->require_subcommand(1);
    Declare(each, below, selected);
  }
  // Subcommands would inherit the footer and the heading if these were set earlier.
  app->footer(command.footer);
  if (!command.heading.empty()) app->group(command.heading);
}

// --- reading the words ---

std::vector<const CLI::App*> Subcommands(const CLI::App& command) {
  return command.get_subcommands([](const CLI::App*) { return true; });
}

const CLI::App* FindSubcommand(const CLI::App& command, const std::string& name) {
  const auto found =
      command.get_subcommands([&name](const CLI::App* each) { return each->get_name() == name; });
  return found.empty() ? nullptr : found.front();
}

// Returns the flag `word` of `command` or of one of its subcommands that takes the most values, or
// null if none of them has that flag.
const CLI::Option* FindFlag(const CLI::App& command, const std::string& word) {
  const CLI::Option* found = command.get_option_no_throw(word);
  for (const CLI::App* const each : Subcommands(command)) {
    const CLI::Option* const other = FindFlag(*each, word);
    if (other != nullptr &&
        (found == nullptr || other->get_items_expected_max() > found->get_items_expected_max())) {
      found = other;
    }
  }
  return found;
}

// Returns the full name of `command`, such as "kiwi-ctl shard add".
std::string PathOf(const CLI::App& command) {
  const CLI::App* const parent = command.get_parent();
  return (parent != nullptr ? PathOf(*parent) + " " : "") + command.get_name();
}

// Offers all subcommands below `command`, its direct ones first.
void OfferSubcommands(const CLI::App& command, config::Nearest* nearest) {
  for (const CLI::App* const each : Subcommands(command))
    nearest->Offer(each->get_name(), PathOf(*each));
  for (const CLI::App* const each : Subcommands(command)) OfferSubcommands(*each, nearest);
}

std::string Suggestion(config::Nearest nearest) {
  const std::string name = nearest.Take();
  return name.empty() ? "" : "; did you mean \"" + name + "\"?";
}

// Returns the error for a `word` that stands where `command` expects a subcommand. The error does
// not quote the word, which may be a misplaced password.
std::string UnknownSubcommand(const CLI::App& root, const CLI::App& command,
                              const std::string& word) {
  config::Nearest nearest(word);
  OfferSubcommands(command, &nearest);
  OfferSubcommands(root, &nearest);
  return "unknown subcommand" + Suggestion(std::move(nearest));
}

std::string UnknownFlag(const CLI::App& command, const std::string& flag) {
  config::Nearest nearest(flag.substr(2));
  for (const CLI::App* each = &command; each != nullptr; each = each->get_parent()) {
    for (const CLI::Option* const option : each->get_options()) {
      for (const std::string& name : option->get_lnames()) nearest.Offer(name, "--" + name);
    }
  }
  return "unknown flag " + flag + Suggestion(std::move(nearest));
}

// The command line, split into subcommand names and the remaining words. The names are passed to
// CLI11 first, because it accepts a flag only after the subcommand that declares it.
struct SortedWords {
  Words names;                        // For example "shard", "add".
  const CLI::App* command = nullptr;  // The innermost one of `names`, or the root.
  // The word that stands in place of a subcommand of `command`, but names none.
  std::optional<std::string> unknown_name;
  Words rest;
  // The trailing arguments, which are passed to kiwi-server. They are kept from CLI11, which would
  // interpret words such as "[::1]" and "-h".
  Words server_args;
};

// Returns true if the words for kiwi-server start at `word`, which follows `positionals` arguments
// of the top-level subcommand `top`.
bool StartsServerArgs(const Subcommand& top, size_t positionals, const std::string& word) {
  if (top.server_args == ServerArgs::kAfterDashes) return word == "--";
  return top.server_args == ServerArgs::kAfterArguments &&
         std::cmp_equal(positionals, std::ranges::count_if(top.flags, &Flag::positional));
}

// Returns the variable of the subcommand's Verbatim argument, or null.
Words* VerbatimWordsOf(const Subcommand& command) {
  const auto flag = std::ranges::find_if(command.flags, &Flag::verbatim);
  return flag != command.flags.end() ? std::get<Words*>(flag->variable) : nullptr;
}

bool LooksLikeFlag(const CLI::App& root, const std::string& word) {
  return word.starts_with("--") ||
         (word.starts_with('-') && FindFlag(root, word.substr(0, 2)) != nullptr);
}

// Also fills the variable of a Verbatim argument, whose words CLI11 never sees.
SortedWords SortWords(const Subcommand& program, const CLI::App& root, const Words& words) {
  SortedWords sorted;
  const CLI::App* command = &root;
  const Subcommand* top = nullptr;
  const Subcommand* innermost = &program;
  size_t positionals = 0;
  bool flags_are_known = true;  // After an unknown flag, a word may be that flag's value.
  for (auto word = words.begin(); word != words.end(); ++word) {
    if (top != nullptr && StartsServerArgs(*top, positionals, *word)) {
      sorted.server_args.assign(*word == "--" ? word + 1 : word, words.end());
      break;
    }
    Words* const verbatim = VerbatimWordsOf(*innermost);
    if (verbatim != nullptr && *word == "--") {
      verbatim->insert(verbatim->end(), word + 1, words.end());
      break;
    }
    if (verbatim != nullptr && !LooksLikeFlag(root, *word)) {
      verbatim->push_back(*word);
    } else if (word->starts_with("-")) {
      sorted.rest.push_back(*word);
      flags_are_known &= FindFlag(root, word->substr(0, word->find('='))) != nullptr;
      const CLI::Option* const flag = FindFlag(root, *word);
      if (flag != nullptr && flag->get_items_expected_max() > 0 && word + 1 != words.end())
        sorted.rest.push_back(*++word);
    } else if (const CLI::App* const named =
                   positionals == 0 ? FindSubcommand(*command, *word) : nullptr) {
      sorted.names.push_back(*word);
      innermost = &*std::ranges::find(innermost->subcommands, *word, &Subcommand::name);
      if (top == nullptr) top = innermost;
      command = named;
    } else if (*word == "help" && command == &root) {
      sorted.rest.emplace_back("--help");
    } else {
      if (positionals == 0 && flags_are_known && !Subcommands(*command).empty())
        sorted.unknown_name = *word;
      sorted.rest.push_back(*word);
      ++positionals;
    }
  }
  sorted.command = command;
  return sorted;
}

// Returns the message for a parse error. For unexpected arguments, CLI11's own message is not
// used, because it would print them, and one may be a password.
std::string DescribeMistake(const CLI::App& root, const CLI::App& command,
                            const CLI::ParseError& failure) {
  for (const std::string& word : root.remaining(/*recurse=*/true)) {
    if (word.starts_with("--") && word != "--")
      return UnknownFlag(command, word.substr(0, word.find('=')));
  }
  if (dynamic_cast<const CLI::ExtrasError*>(&failure) == nullptr) return failure.what();
  return "unexpected arguments";
}

// Masks all words after the name of a secret option, because flags may precede its value.
Words MaskAfterSecretOption(Words words) {
  const auto name = std::ranges::find_if(words, [](const std::string& word) {
    const std::optional<size_t> option = config::FindOption(word);
    return option && config::Options()[*option].Has(config::kSecret);
  });
  if (name != words.end()) std::fill(name + 1, words.end(), kMaskedArgument);
  return words;
}

int PrintVersion() {
  Print(fmt::format("kiwi-ctl {} build={}\n", kKiwiVersion, BuildId()),
        {{"version", kKiwiVersion}, {"build", BuildId()}});
  return 0;
}

}  // namespace

int RunCommandLine(const Subcommand& program, const GlobalFlags& flags, std::span<char*> argv) {
  CLI::App app(program.description, program.name);
  app.require_subcommand(0, 1);
  app.fallthrough();  // Subcommands inherit this setting, and so accept the global flags.
  const Subcommand* selected = nullptr;
  Declare(program, &app, &selected);

  const Words given(argv.begin(), argv.end());
  const SortedWords sorted = SortWords(program, app, given);
  const bool has_options = !sorted.names.empty() && sorted.names.front() == "config";
  OverwriteArguments(argv, MaskPasswords(has_options ? MaskAfterSecretOption(given) : given));
  OverwriteArguments(argv.last(sorted.server_args.size()),
                     MaskPasswords(config::MaskSecrets(sorted.server_args)));

  Words words = sorted.names;
  words.insert(words.end(), sorted.rest.begin(), sorted.rest.end());
  std::string error;
  try {
    if (sorted.unknown_name) {
      error = UnknownSubcommand(app, *sorted.command, *sorted.unknown_name);
    } else {
      // CLI11 expects the arguments in reverse order.
      app.parse(Words(words.rbegin(), words.rend()));
    }
  } catch (const CLI::CallForHelp&) {
    std::fputs((app.help() + (sorted.names.empty() ? "" : kSubcommandFooter)).c_str(), stdout);
    return 0;
  } catch (const CLI::ParseError& failure) {
    error = DescribeMistake(app, *sorted.command, failure);
  }
  if (flags.json || std::ranges::count(words, "--json") != 0) EnableJson();
  if (!error.empty()) {
    error += error.ends_with('?') ? " See " : "; see ";
    return FinishOutput(Fail(error + PathOf(*sorted.command) + " --help"));
  }
  if (flags.version) return FinishOutput(PrintVersion());
  if (selected == nullptr) {
    std::fputs(app.help().c_str(), stderr);
    return FinishOutput(Fail("name a subcommand"));
  }
  return FinishOutput(RunSubcommand(*selected, flags, sorted.server_args));
}

}  // namespace kiwi::ctl

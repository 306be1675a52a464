#include "config/command_line.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <string_view>

#include "base/process.h"
#include "base/split_args.h"

namespace kiwi::config {
namespace {

// Removes the flag `name` from line->overrides, and returns its value, or an empty string if it was
// not given. Used for flags such as --restore-from, which apply to a single start and so are not
// configuration options.
Result<std::string> TakeFlag(std::string_view name, std::string_view wants, CommandLine* line) {
  const auto flag = std::find_if(line->overrides.begin(), line->overrides.end(),
                                 [name](const Override& o) { return o.name == name; });
  if (flag == line->overrides.end()) return std::string();
  if (flag->words.size() != 1 || flag->words[0].empty()) {
    return Status(StatusCode::kConfig, fmt::format("command line: --{} wants {}", name, wants));
  }
  std::string value = std::move(flag->words[0]);
  line->overrides.erase(flag);
  return value;
}

Status TakeRestore(CommandLine* line) {
  KIWI_ASSIGN_OR_RETURN(line->restore_from,
                        TakeFlag("restore-from", "the path of one backup or archive", line));
  KIWI_ASSIGN_OR_RETURN(line->until_index, TakeFlag("until-index", "INDEX[:RECORD]", line));
  KIWI_ASSIGN_OR_RETURN(line->until_time, TakeFlag("until-time", "one time in UTC", line));
  const bool any = !line->until_index.empty() || !line->until_time.empty() || line->keep_ttl;
  if (!any || !line->restore_from.empty()) return {};
  return {StatusCode::kConfig,
          "command line: --until-index, --until-time and --keep-ttl need --restore-from"};
}

// Returns true if the most recent option still needs a text value, in which case the next argument
// is that value even if it begins with a dash.
bool AwaitsText(const CommandLine& line) {
  if (line.overrides.empty() || !line.overrides.back().words.empty()) return false;
  const auto option = FindOption(line.overrides.back().name);
  return option && Options()[*option].type == OptionType::kString;
}

// Parses "name", "name=value" or "name value …".
Result<Override> ParseFlag(std::string_view flag) {
  const size_t end = flag.find_first_of("= \t");
  Override option{.name = std::string(flag.substr(0, end)), .words = {}};
  if (end == std::string_view::npos) return option;
  if (flag[end] == '=') {
    option.words.emplace_back(flag.substr(end + 1));
  } else if (!SplitArgs(flag.substr(end), &option.words)) {
    return Status(StatusCode::kConfig,
                  fmt::format("command line: --{}: unbalanced quotes", option.name));
  }
  return option;
}

// Appends the text as comment lines.
void AppendComment(std::string_view text, std::string* out) {
  constexpr size_t kWidth = 108;
  while (!text.empty()) {
    size_t end = text.size() <= kWidth ? text.size() : text.rfind(' ', kWidth);
    if (end == std::string_view::npos) end = text.size();
    *out += fmt::format("# {}\n", text.substr(0, end));
    text.remove_prefix(std::min(text.size(), end + 1));
  }
}

}  // namespace

Result<CommandLine> ParseCommandLine(std::span<const std::string> args) {
  CommandLine line;
  for (size_t next = 0; next < args.size(); ++next) {
    const std::string_view arg = args[next];
    if (AwaitsText(line)) {
      line.overrides.back().words.emplace_back(arg);
    } else if (arg == "--help" || arg == "-h") {
      line.help = true;
    } else if (arg == "--version" || arg == "-v") {
      line.version = true;
    } else if (arg == "--print-config") {
      line.print_config = true;
    } else if (arg == "--check-config") {
      line.check_config = true;
    } else if (arg == "--keep-ttl") {
      line.keep_ttl = true;
    } else if (arg == kStandardInput && (line.overrides.empty() || next + 1 == args.size())) {
      line.reads_stdin = true;
    } else if (arg.starts_with("--") && arg.size() > 2) {
      KIWI_ASSIGN_OR_RETURN(Override option, ParseFlag(arg.substr(2)));
      line.overrides.push_back(std::move(option));
    } else if (line.overrides.empty() && line.file.empty() && !arg.starts_with('-')) {
      line.file = arg;
    } else if (line.overrides.empty()) {
      return Status(StatusCode::kConfig,
                    fmt::format("command line: \"{}\" is neither the configuration file, which "
                                "comes first, nor an option (--name value)",
                                arg));
    } else {
      line.overrides.back().words.emplace_back(arg);
    }
  }
  KIWI_RETURN_IF_ERROR(TakeRestore(&line));
  return line;
}

std::vector<std::string> MaskSecrets(std::span<const std::string> args) {
  std::vector<std::string> shown(args.begin(), args.end());
  bool secret = false;
  bool awaits_text = false;  // The next argument is a value, even if it begins with dashes.
  for (std::string& arg : shown) {
    size_t value_begin = 0;
    if (!std::exchange(awaits_text, false) && arg.starts_with("--") && arg.size() > 2) {
      const size_t name_end = std::min(arg.find_first_of("= \t"), arg.size());
      const auto option = FindOption(std::string_view(arg).substr(2, name_end - 2));
      secret = option && Options()[*option].Has(kSecret);
      awaits_text = secret && name_end == arg.size() && !TakesSeveralWords(Options()[*option]);
      value_begin = name_end + 1;
    }
    if (secret && value_begin < arg.size()) arg.replace(value_begin, arg.size(), kMaskedArgument);
  }
  return shown;
}

void RemoveRestoreArgs(std::vector<std::string>* args) {
  std::erase(*args, "--keep-ttl");
  for (const std::string_view flag : {"--restore-from", "--until-index", "--until-time"}) {
    const auto arg = std::ranges::find_if(*args, [flag](std::string_view text) {
      return text.substr(0, text.find_first_of("= \t")) == flag;
    });
    if (arg == args->end()) continue;
    args->erase(arg, *arg == flag && arg + 1 != args->end() ? arg + 2 : arg + 1);
  }
}

std::string UsageText() {
  return R"(usage: kiwi-server [FILE] [--OPTION VALUE ...] [-]

Starts a Kiwi node. Options come from FILE (INI or redis.conf format), standard
input (-), environment variables such as KIWI_PORT, and flags.

Common options:
  --port PORT, --bind ADDRESS ...   where to listen for clients
  --dir PATH                        keep all data in this directory
  --maxmemory SIZE                  limit the memory for data, such as 2gb
  --raft.fsync always|everysec|no   choose when the log is synced to disk
  --raft.port PORT                  where to listen for other nodes
  --raft.join HOST:PORT             join the cluster that this node belongs to
  --metrics.port PORT               serve /metrics and /health over HTTP

Restoring, on the first start with an empty directory (docs/guides/backup.md):
  --restore-from BACKUP|ARCHIVE     start a new cluster from this data

  --check-config                    check the configuration and exit
  --print-config                    print all options with their defaults
  -v, --version                     print the version
  -h, --help                        print this text
)";
}

std::string AllOptionsAsFile() {
  std::string text =
      "# All options of kiwi-server with their defaults. (live): can be changed by CONFIG SET.\n";
  for (const bool basic : {true, false}) {
    text += basic ? "\n# Basic options\n" : "\n# Advanced options\n";
    std::string_view section;
    for (const OptionSpec& row : Options()) {
      if (row.Has(kNoEffect) || row.Has(kTestOnly) || row.Has(kBasic) != basic) continue;
      if (row.section != section) text += fmt::format("\n[{}]\n", section = row.section);
      text += "\n";
      AppendComment(fmt::format("{}{}", row.doc, row.Has(kMutable) ? " (live)" : ""), &text);
      AppendComment("Allowed: " + DescribeAllowed(row), &text);
      text += fmt::format("{} = {}\n", row.name, row.fallback);
    }
  }
  return text;
}

}  // namespace kiwi::config

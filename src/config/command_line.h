// Parses the server's arguments: kiwi-server [file] [--name value …]… [-]
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "config/table.h"

namespace kiwi::config {

// One option from the command line. As in Redis, it is written `--port 7000` or `--save 900 1`. The
// forms `--port=7000` and `"--port 7000"` (as one argument) also work.
struct Override {
  std::string name;                // Without the dashes.
  std::vector<std::string> words;  // The arguments up to the next one that begins with --.
  std::string variable = {};       // The environment variable that holds the flag, if any.
};

// The name of the special Override that holds the text read from standard input. That text is
// parsed like a configuration file.
inline constexpr std::string_view kStandardInput = "-";

struct CommandLine {
  bool help = false;
  bool version = false;
  bool print_config = false;
  bool check_config = false;
  // If true, the caller must read standard input, and insert the text as a kStandardInput override
  // before all others.
  bool reads_stdin = false;
  std::string file;          // Empty if there is none.
  std::string restore_from;  // The backup to start from, or empty.
  // --until-index, --until-time and --keep-ttl, which require restore_from. A string is empty if
  // its flag was not given.
  std::string until_index;
  std::string until_time;
  bool keep_ttl = false;
  std::vector<Override> overrides;
};

// `args` must not include the program name. Errors have the status code kConfig.
Result<CommandLine> ParseCommandLine(std::span<const std::string> args);

// Returns the arguments with kMaskedArgument in place of each secret.
std::vector<std::string> MaskSecrets(std::span<const std::string> args);

// Removes --restore-from, --until-index, --until-time and --keep-ttl from `args`. The arguments
// must already have been accepted by ParseCommandLine.
void RemoveRestoreArgs(std::vector<std::string>* args);

// Returns the text of --help, which fits on a screen of 24 lines and 80 columns.
std::string UsageText();
// Returns the text of a configuration file that sets every option to its default, leaving out
// options that have no effect or exist only for tests. The basic options come first.
// utils/generate_reference.py parses this text.
std::string AllOptionsAsFile();

}  // namespace kiwi::config

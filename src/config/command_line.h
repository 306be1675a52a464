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
};

// The name of a special Override that holds the text of the standard input, which is parsed like a
// file.
inline constexpr std::string_view kStandardInput = "-";

struct CommandLine {
  bool help = false;
  bool version = false;
  bool print_config = false;
  bool check_config = false;
  bool reads_stdin = false;  // The caller must put kStandardInput before the other overrides.
  std::string file;          // Empty if there is none.
  std::string restore_from;  // The backup to start from, or empty.
  // --until-index, --until-time and --keep-ttl, which require restore_from. A string is empty if
  // its flag was not given.
  std::string until_index;
  std::string until_time;
  bool keep_ttl = false;
  std::vector<Override> overrides;
};

// `args` must not include the program's name. Errors are kConfig.
Result<CommandLine> ParseCommandLine(std::span<const std::string> args);

// Returns the arguments with kMaskedArgument in place of each secret.
std::vector<std::string> MaskSecrets(std::span<const std::string> args);

// Removes --restore-from, --until-index, --until-time and --keep-ttl from arguments that
// ParseCommandLine has accepted.
void RemoveRestoreArgs(std::vector<std::string>* args);

// Returns the text of --help, which fits on a screen of 24 lines and 80 columns.
std::string UsageText();
// Returns a configuration file with every option that has an effect, set to its default. The basic
// options come first. utils/generate_reference.py parses this text.
std::string AllOptionsAsFile();

}  // namespace kiwi::config

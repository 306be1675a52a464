// Parses the server's arguments: kiwi-server [file] [--name value …]… [-]
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"

namespace kiwi::config {

// One option, as in Redis: `--port 7000`, `--save 900 1 300 10`; also `--port=7000` and `"--port 7000"`.
struct Override {
  std::string name;                // without the dashes
  std::vector<std::string> words;  // up to the next one that begins with --
};

// An override of this name holds the text of the standard input, which is read like a file.
inline constexpr std::string_view kStandardInput = "-";

struct CommandLine {
  bool help = false;
  bool version = false;
  bool print_config = false;
  bool check_config = false;
  bool reads_stdin = false;  // The caller must put kStandardInput before the other overrides.
  std::string file;          // empty: none
  std::string restore_from;  // --restore-from FILE: a backup to begin with; empty: none
  // These three need restore_from. The texts are empty if they were not given.
  std::string until_index;
  std::string until_time;
  bool keep_ttl = false;
  std::vector<Override> overrides;
};

// `args` without the program's name. kConfig says what is wrong.
Result<CommandLine> ParseCommandLine(std::span<const std::string> args);

// Removes --restore-from and its companions from arguments that ParseCommandLine has accepted.
void RemoveRestoreArgs(std::vector<std::string>* args);

// Returns the text of --help, which fits on a screen of 24 lines and 80 columns.
std::string UsageText();
// Returns a configuration file with every option that has an effect, set to its default.
// utils/generate_reference.py parses this text.
std::string AllOptionsAsFile();

}  // namespace kiwi::config

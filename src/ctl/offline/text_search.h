// Finds the logged commands that mention a word, such as FLUSHALL. The log holds a script's call, but not the commands
// that the script runs. So a call also counts if the text of its script or library has the word.
#pragma once

#include <set>
#include <string>
#include <string_view>

#include "base/status.h"
#include "ctl/offline/logged_command.h"
#include "keyspace/checkpoint_file.h"

namespace kiwi::ctl {

// The search ignores case. The class is not thread-safe.
class TextSearch {
 public:
  explicit TextSearch(std::string_view word);

  // Learns the scripts and libraries that the checkpoint stores.
  Status AddPrograms(const keyspace::CheckpointFile& checkpoint);
  // Also learns the script or library that the command stores, so pass all commands in the order of the log.
  bool Matches(const LoggedCommand& command);

 private:
  bool IsIn(std::string_view text) const;
  void AddScript(std::string_view text);
  void AddLibrary(std::string_view text);

  const std::string word_;
  // These hold only the programs that have the word, in lower case.
  std::set<std::string> script_shas_;
  std::set<std::string> library_texts_;
};

}  // namespace kiwi::ctl

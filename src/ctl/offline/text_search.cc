#include "ctl/offline/text_search.h"

#include <algorithm>

#include "base/sha1.h"
#include "base/text.h"
#include "commands/admin/bans.h"
#include "commands/scripting/script_call.h"
#include "keyspace/scripts.h"

namespace kiwi::ctl {

TextSearch::TextSearch(std::string_view word) : word_(AsciiLower(word)) {}

bool TextSearch::IsIn(std::string_view text) const {
  return AsciiLower(text).find(word_) != std::string::npos;
}

void TextSearch::AddScript(std::string_view text) {
  if (IsIn(text)) script_shas_.insert(Sha1Hex(text));
}

void TextSearch::AddLibrary(std::string_view text) {
  if (IsIn(text)) library_texts_.insert(AsciiLower(text));
}

Status TextSearch::AddPrograms(const keyspace::CheckpointFile& checkpoint) {
  KIWI_ASSIGN_OR_RETURN(const auto runs, checkpoint.Runs());
  const auto run =
      std::ranges::find(runs, keyspace::BlockKind::kScripts, &keyspace::CheckpointFile::Run::kind);
  if (run == runs.end()) return {};
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, checkpoint.ReadAll(*run));
  keyspace::ScriptStore::State programs;
  KIWI_RETURN_IF_ERROR(keyspace::ScriptStore::Decode(bytes, &programs));
  for (const keyspace::ScriptRef& script : programs.scripts) AddScript(script->text);
  for (const keyspace::LibraryRef& library : programs.libraries) AddLibrary(library->text);
  return {};
}

bool TextSearch::Matches(const LoggedCommand& command) {
  const raft::ArgSpan args = commands::InnerArgs(command.args);
  const std::string name = AsciiLower(args[0]);
  const std::string_view program = name == commands::kLoggedScript && args.size() > 1
                                       ? commands::LoggedProgram(args[1])
                                       : std::string_view();
  if (std::ranges::any_of(command.args, [this](std::string_view arg) { return IsIn(arg); })) {
    if (name == "function") AddLibrary(args.back());
    AddScript(name == "script" ? args.back() : program);
    return true;
  }
  if (program.empty()) return false;
  // The text of a library has the names of its functions.
  const std::string called = AsciiLower(program);
  return script_shas_.contains(called) ||
         std::ranges::any_of(library_texts_, [&called](const std::string& text) {
           return text.find(called) != std::string::npos;
         });
}

}  // namespace kiwi::ctl

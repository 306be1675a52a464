#include "commands/core/renames.h"

#include <map>
#include <utility>
#include <vector>

#include "base/coding.h"
#include "base/split_args.h"
#include "base/text.h"
#include "commands/core/args.h"
#include "commands/core/once_call.h"

namespace kiwi::commands {
namespace {

// Maps a name that clients may send to the command's original name, or to "" if the name is no
// longer valid. Holds only the names affected by renames.
using NameMap = std::map<std::string, std::string>;

std::string& LocalRenames() {
  // Never freed, because other threads may still read it after main has returned.
  static std::string& encoded = *new std::string;
  return encoded;
}

const Command* CommandNamed(const NameMap& names, const std::string& name) {
  const auto renamed = names.find(name);
  const std::string_view original = renamed == names.end() ? name : renamed->second;
  const Command* const command = CommandTable::Get().FindByName(original);
  return command != nullptr && command->parent == nullptr ? command : nullptr;
}

// Applies one rename-command line to `names`. Error messages leave out the new name, which is a
// secret.
Status AddRename(const std::string& line, NameMap* names) {
  std::vector<std::string> words;
  if (!SplitArgs(line, &words) || words.size() != 2) {
    return {StatusCode::kConfig, "needs a command and its new name, or \"\" to disable it"};
  }
  const std::string old_name = AsciiLower(words[0]);
  const std::string new_name = AsciiLower(words[1]);
  const Command* const command = CommandNamed(*names, old_name);
  if (command == nullptr || command->Is(kInternal)) {
    return {StatusCode::kConfig, "there is no command " + words[0]};
  }
  (*names)[old_name].clear();
  if (new_name.empty()) return {};
  if (CommandNamed(*names, new_name) != nullptr) {
    return {StatusCode::kConfig, "the new name of " + words[0] + " is that of another command"};
  }
  (*names)[new_name] = command->full_name;
  return {};
}

}  // namespace

Result<std::string> Renames::Encode(std::span<const std::string> lines) {
  NameMap names;
  for (const std::string& line : lines) KIWI_RETURN_IF_ERROR(AddRename(line, &names));
  std::string encoded;
  for (const auto& [name, original] : names) {
    PutLengthPrefixed(&encoded, name);
    PutLengthPrefixed(&encoded, original);
  }
  return encoded;
}

void Renames::SetLocal(std::string encoded) { LocalRenames() = std::move(encoded); }

Renames Renames::Local() { return Renames(LocalRenames()); }

std::optional<std::string_view> Renames::Resolve(std::string_view name) const {
  std::string_view rest = encoded_;
  std::string_view known;
  std::string_view original;
  while (GetLengthPrefixed(&rest, &known) && GetLengthPrefixed(&rest, &original)) {
    if (!EqualsIgnoreCase(name, known)) continue;
    return original.empty() ? std::nullopt : std::optional(original);
  }
  return name;
}

const Command* Renames::Translate(std::span<std::string_view> args) const {
  if (args.empty()) return nullptr;
  const std::string_view given = args[0];
  args[0] = Resolve(given).value_or("");
  const Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr) {
    args[0] = given;
  } else if (command->Is(Special::kOnce) && args.size() > kOnceArgs) {
    args[kOnceArgs] = Resolve(args[kOnceArgs]).value_or("");
  }
  return command;
}

}  // namespace kiwi::commands

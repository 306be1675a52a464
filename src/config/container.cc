#include "config/container.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstdint>
#include <iterator>
#include <sstream>
#include <utility>

#include "base/process.h"
#include "storage/fs/filesystem.h"

namespace kiwi::config {
namespace {

// Splits as a shell splits an unquoted variable, so quotes are ordinary characters.
std::vector<std::string> BlankSeparatedWords(const std::string& text) {
  std::istringstream stream(text);
  return {std::istream_iterator<std::string>(stream), std::istream_iterator<std::string>()};
}

enum class DefaultUser : uint8_t { kUndefined, kOpen, kProtected };

DefaultUser DefaultUserOf(const Config& config) {
  std::string users;
  // An unreadable file is reported when the users are loaded.
  if (const std::string path = config.GetText("aclfile");
      !path.empty() && CheckRereadable(path).ok()) {
    if (const Result<std::string> text = ReadConfigFile(path); text.ok()) users = *text;
  }
  for (const std::string& user : config.GetWords("user")) users += "\nuser " + user;
  std::istringstream lines(users);
  for (std::string line; std::getline(lines, line);) {
    const std::vector<std::string> words = BlankSeparatedWords(line);
    if (words.size() < 2 || words[0] != "user" || words[1] != "default") continue;
    const bool open =
        std::ranges::count(words, "nopass") != 0 && std::ranges::count(words, "off") == 0;
    return open ? DefaultUser::kOpen : DefaultUser::kProtected;
  }
  return config.GetText("requirepass").empty() && config.GetText("network.requirepass-file").empty()
             ? DefaultUser::kUndefined
             : DefaultUser::kProtected;
}

}  // namespace

Status AddContainerFlags(std::vector<Override>* flags) {
  std::vector<Override> added;
  for (const char* const name : {"REDIS_ACLFILE", "VALKEY_ACLFILE"}) {
    if (const std::string path = ReadSecretVariable(name); !path.empty())
      added.push_back({.name = "aclfile", .words = {path}, .variable = name});
  }
  for (const char* const name : {"REDIS_ARGS", "REDIS_EXTRA_FLAGS"}) {
    const std::vector<std::string> words = BlankSeparatedWords(ReadSecretVariable(name));
    Result<CommandLine> line = ParseCommandLine(words);
    if (!line.ok() || !line->file.empty() || !line->restore_from.empty() || line->reads_stdin) {
      return {StatusCode::kConfig,
              fmt::format("environment variable {}: may hold only options, as --name value", name)};
    }
    for (Override& flag : line->overrides) {
      // A shell may have expanded the variable already.
      const auto same = [&flag](const Override& o) {
        return o.name == flag.name && o.words == flag.words;
      };
      if (std::ranges::any_of(*flags, same)) continue;
      flag.variable = name;
      added.push_back(std::move(flag));
    }
  }
  const bool has_input = !flags->empty() && flags->front().name == kStandardInput;
  flags->insert(flags->begin() + (has_input ? 1 : 0), added.begin(), added.end());
  return {};
}

Status CheckContainerFiles(const std::string& file) {
  if (!file.empty()) return {};
  for (const char* const path :
       {"/redis-stack.conf", "/opt/bitnami/redis/mounted-etc", "/opt/bitnami/valkey/mounted-etc"}) {
    if (!storage::Exists(path)) continue;
    return {StatusCode::kConfig,
            fmt::format("{} may set a password, but Kiwi reads a configuration file only if it is "
                        "the first argument of the container's command",
                        path)};
  }
  return {};
}

Status AddContainerPassword(const Config& config, Environment* environment) {
  DefaultUser user = DefaultUserOf(config);
  for (const std::string name :
       {"REDIS_PASSWORD_FILE", "VALKEY_PASSWORD_FILE", "REDIS_PASSWORD", "VALKEY_PASSWORD"}) {
    std::string text = ReadSecretVariable(name);
    if (text.empty()) continue;
    if (user == DefaultUser::kOpen) {
      return {StatusCode::kConfig,
              fmt::format("environment variable {} sets a password, but the user default is "
                          "defined with nopass; remove one of them",
                          name)};
    }
    if (std::exchange(user, DefaultUser::kProtected) == DefaultUser::kProtected) {
      if (text != config.GetText("requirepass"))
        environment->warnings.push_back(
            "ignoring a variable, because the default user's password is set elsewhere name=" +
            name);
      continue;
    }
    const size_t option =
        IndexOf(name.ends_with("_FILE") ? "network.requirepass-file" : "requirepass");
    environment->variables.push_back({.option = option, .text = std::move(text), .name = name});
    environment->warnings.push_back("taking requirepass from an environment variable name=" + name);
  }
  return {};
}

}  // namespace kiwi::config

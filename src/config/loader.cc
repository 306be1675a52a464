#include "config/loader.h"

#include <glob.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cerrno>
#include <map>
#include <optional>
#include <set>
#include <sstream>
#include <utility>

#include "base/split_args.h"
#include "base/text.h"
#include "storage/fs/filesystem.h"

namespace kiwi::config {
namespace {

constexpr int kIncludedFilesMax = 1000;

Status Refusal(std::string message) { return {StatusCode::kConfig, std::move(message)}; }

std::string DidYouMean(const std::string& nearest) {
  return nearest.empty() ? "" : fmt::format("; did you mean \"{}\"?", nearest);
}

// Returns the advice for an unknown option, given the nearest known one.
std::string AdviceFor(const std::string& nearest) {
  if (!nearest.empty()) return DidYouMean(nearest);
  return "; remove it, or look up the right name with kiwi-server --print-config";
}

Status UnknownKey(const std::string& where, IniEntry entry) {
  // Quote only the key's first word: if the line was meant for a redis.conf, the rest may be a
  // password.
  entry.key.resize(std::min(entry.key.find_first_of(" \t"), entry.key.size()));
  if (entry.section.empty()) {
    return Refusal(fmt::format("{}: {} is not in a [section]", where, entry.key));
  }
  if (!IsSection(entry.section)) {
    return Refusal(fmt::format("{}: unknown section [{}]{}", where, entry.section,
                               DidYouMean(NearestSection(entry.section))));
  }
  const auto elsewhere = FindOption(entry.key);
  if (elsewhere) {
    return Refusal(fmt::format("{}: [{}] {}: this key belongs to section [{}]", where,
                               entry.section, entry.key, Options()[*elsewhere].section));
  }
  return Refusal(fmt::format("{}: [{}] {}: unknown key{}", where, entry.section, entry.key,
                             AdviceFor(NearestOption(entry.section, entry.key))));
}

// Returns the error message for an unknown directive or flag.
std::string WhyUnknown(const std::string& name) {
  if (name == "loadmodule") return "Kiwi cannot load modules";
  if (name == "sentinel") {
    return "Kiwi needs no Sentinel processes; network.sentinel-port serves their clients";
  }
  if (name.starts_with('['))
    return "a file in Redis's form has no sections; write raft.fsync always";
  return "unknown option" + AdviceFor(NearestOption(name));
}

std::string WhyWrong(const OptionSpec& row, const Status& status) {
  if (status.code() == StatusCode::kConfig) return std::string(status.message());
  const std::string rule = "must be " + DescribeAllowed(row);
  // Drop a Redis-style "argument must be ..." message, because it would only repeat `rule`.
  if (row.type != OptionType::kString && status.message().starts_with("argument")) return rule;
  return fmt::format("{}; {}", status.message(), rule);
}

// Each `save` directive adds its pairs to the earlier ones, and an empty one removes them all.
Value WithSavePoints(Value points, const Value& added) {
  if (added.words.empty()) return added;
  const bool repeated = (" " + points.text + " ").find(" " + added.text + " ") != std::string::npos;
  if (repeated) return points;
  points.words.insert(points.words.end(), added.words.begin(), added.words.end());
  points.text = fmt::to_string(fmt::join(points.words, " "));
  return points;
}

std::string FirstWord(const std::string& line) {
  std::vector<std::string> words;
  return SplitArgs(line, &words) && !words.empty() ? words.front() : line;
}

// Expands a glob pattern into paths, in alphabetical order. A pattern with wildcards may match
// nothing, but a plain path must exist.
Result<std::vector<std::string>> ExpandPattern(const std::string& pattern) {
  if (pattern.find_first_of("*?[") == std::string::npos) return std::vector<std::string>{pattern};
  glob_t found{};
  // Skip a folder only if it does not exist. An unreadable folder is an error, because one of its
  // files might set a password.
  const auto is_fatal = [](const char*, int error) {
    return error == ENOENT || error == ENOTDIR ? 0 : 1;
  };
  const int result = glob(pattern.c_str(), 0, is_fatal, &found);
  std::vector<std::string> paths(found.gl_pathv, found.gl_pathv + found.gl_pathc);
  globfree(&found);
  if (result != 0 && result != GLOB_NOMATCH) return Refusal(pattern + ": a folder cannot be read");
  return paths;
}

}  // namespace

void ErrorList::Add(const Status& status) {
  if (status.ok()) return;
  std::istringstream lines{std::string(status.message())};
  for (std::string line; !full() && std::getline(lines, line);) {
    if (std::ranges::count(errors_, line) == 0) errors_.push_back(line);
  }
}

Status ErrorList::status() const {
  return empty() ? Status() : Refusal(fmt::to_string(fmt::join(errors_, "\n")));
}

std::string ResolvePath(const std::string& folder, const std::string& path) {
  if (folder.empty() || path.empty() || path.starts_with('/')) return path;
  return storage::AbsolutePath(folder + "/" + path);
}

Loader::Loader()
    : values_(DefaultValues().begin(), DefaultValues().end()), places_(Options().size()) {}

Status Loader::ReadText(std::string_view text, const std::string& path) {
  IsRedisConf(text) ? ReadRedisConf(text, path) : ReadIni(text, path);
  return errors_.status();
}

void Loader::ReadRedisConf(std::string_view text, const std::string& path) {
  const auto directives = ParseRedisConf(text);
  if (!directives.ok())
    return errors_.Add(Refusal(fmt::format("{}:{}", path, directives.status().message())));
  has_redis_conf_ |= !path.empty();
  open_files_.push_back(storage::CanonicalPath(path));
  for (const Directive& directive : *directives) {
    if (!errors_.full()) errors_.Add(ReadDirective(directive, path));
  }
  open_files_.pop_back();
}

void Loader::ReadIni(std::string_view text, const std::string& path) {
  std::vector<std::string> malformed;
  const auto entries = ParseIni(text, &malformed);
  if (!entries.ok()) malformed.emplace_back(entries.status().message());
  for (const std::string& error : malformed)
    errors_.Add(Refusal(fmt::format("{}:{}", path, error)));
  if (!entries.ok()) return;
  std::map<size_t, int> first_lines;
  std::set<std::string> unknown_sections;
  for (const IniEntry& entry : *entries) {
    if (errors_.full()) return;
    const std::string where = fmt::format("{}:{}", path, entry.line);
    const auto option = FindOption(entry.section, entry.key);
    if (!option) {
      // Name an unknown section once, and not for each of its keys.
      if (entry.section.empty() || IsSection(entry.section) ||
          unknown_sections.insert(entry.section).second) {
        errors_.Add(UnknownKey(where, entry));
      }
    } else if (const auto [first, is_first] = first_lines.emplace(*option, entry.line);
               is_first || Options()[*option].type == OptionType::kLines) {
      errors_.Add(ReadIniEntry(*option, entry, path));
    } else {
      errors_.Add(Refusal(fmt::format("{}: [{}] {}: set twice, first at {}:{}", where,
                                      entry.section, entry.key, path, first->second)));
    }
  }
}

Status Loader::ReadIniEntry(size_t option, const IniEntry& entry, const std::string& path) {
  const std::string where = fmt::format("{}:{}", path, entry.line);
  const OptionSpec& row = Options()[option];
  auto value = ParseValueText(row, entry.value, /*verbatim=*/false, values_[option]);
  if (!value.ok()) {
    // Hide multi-line values as well as secrets. If a line with a secret is indented by mistake,
    // it becomes part of the value above it.
    const bool hidden = row.Has(kSecret) || entry.last_line != entry.line;
    return RefuseValue(option,
                       fmt::format("{}: [{}] {} = {}: {}", where, entry.section, entry.key,
                                   hidden ? kHidden : entry.value, WhyWrong(row, value.status())));
  }
  Store(option, std::move(value).value(), path, where);
  return {};
}

Status Loader::ReadDirective(const Directive& directive, const std::string& path) {
  const std::string where = fmt::format("{}:{}", path, directive.line);
  const auto option = FindOption(directive.name);
  const auto refuse = [&](const std::string& why) {
    // Quote only the text before '=': if the line was meant for an INI file, a password may follow.
    const std::string name = directive.name.substr(0, directive.name.find('='));
    std::string message = fmt::format("{}: {}: {}", where, name, why);
    return option ? RefuseValue(*option, std::move(message)) : Refusal(std::move(message));
  };
  std::vector<std::string> words;
  if (!SplitArgs(directive.arguments, &words)) return refuse("unbalanced quotes");
  if (directive.name == "include") return Include(words, where);
  if (!option) return refuse(WhyUnknown(directive.name));
  const OptionSpec& row = Options()[*option];
  // Reject a directive without arguments. Otherwise a bare `requirepass`, left by a broken
  // template, would start the server without a password.
  if (words.empty() && *option != IndexOf("save")) return refuse("wrong number of arguments");
  auto value = ParseValueText(row, directive.arguments, /*verbatim=*/false, values_[*option]);
  if (!value.ok()) return refuse(WhyWrong(row, value.status()));
  Store(*option, std::move(value).value(), path, where);
  return {};
}

Status Loader::ReadOverrides(std::span<const Override> overrides) {
  for (const Override& given : overrides) errors_.Add(ReadOverride(given));
  return errors_.status();
}

Status Loader::ReadOverride(const Override& given) {
  const std::string place =
      given.variable.empty() ? std::string(kCommandLine) : "environment variable " + given.variable;
  const std::string name = AsciiLower(given.name);
  const std::string words = fmt::to_string(fmt::join(given.words, " "));
  if (name == kStandardInput) return ReadText(words, "standard input");
  if (name == "include") return Include(given.words, place);
  const auto option = FindOption(name);
  if (!option) return Refusal(fmt::format("{}: --{}: {}", place, given.name, WhyUnknown(name)));
  const OptionSpec& row = Options()[*option];
  auto value = ParseArguments(row, given.words, values_[*option]);
  if (!value.ok()) {
    return RefuseValue(*option, fmt::format("{}: --{} {}: [{}] {}: {}", place, given.name,
                                            row.Has(kSecret) ? kHidden : words, row.section,
                                            row.name, WhyWrong(row, value.status())));
  }
  Store(*option, std::move(value).value(), place, place);
  return {};
}

Status Loader::ReadVariables(std::span<const Variable> variables) {
  for (const Variable& variable : variables) {
    const size_t option = variable.option;
    if (Options()[option].type == OptionType::kLines) {
      std::istringstream lines(variable.text);
      for (std::string line; std::getline(lines >> std::ws, line);) {
        errors_.Add(ReadVariable(variable, line));
      }
    } else if (places_[option] != kCommandLine || !variable.name.starts_with("KIWI_")) {
      errors_.Add(ReadVariable(variable, variable.text));
      from_environment_.push_back(option);
    }
  }
  return errors_.status();
}

Status Loader::ReadVariable(const Variable& variable, const std::string& text) {
  const size_t option = variable.option;
  const OptionSpec& row = Options()[option];
  const std::string place = "environment variable " + variable.name;
  auto value = HasFileOption(row) ? ParseSecret(row, text)
                                  : ParseArguments(row, std::span(&text, 1), values_[option]);
  if (!value.ok()) {
    return RefuseValue(
        option, fmt::format("{}: [{}] {} = {}: {}", place, row.section, row.name,
                            row.Has(kSecret) ? kHidden : text, WhyWrong(row, value.status())));
  }
  Store(option, std::move(value).value(), place, place);
  return {};
}

Status Loader::Include(std::span<const std::string> arguments, const std::string& where) {
  const std::string context = where + ": include";
  if (arguments.size() != 1) return Refusal(context + ": wrong number of arguments");
  const auto paths = ExpandPattern(ResolvePath(WorkingDirectory(), arguments[0]));
  if (!paths.ok()) return paths.status().WithContext(context);
  for (const std::string& path : *paths) errors_.Add(IncludeFile(path).WithContext(context));
  return {};
}

Status Loader::IncludeFile(const std::string& path) {
  if (std::ranges::count(open_files_, storage::CanonicalPath(path)) != 0) {
    return Refusal(path + " includes itself");
  }
  if (++included_files_ > kIncludedFilesMax) {
    return Refusal(fmt::format("more than {} files are included", kIncludedFilesMax));
  }
  KIWI_RETURN_IF_ERROR(CheckRereadable(path));
  KIWI_ASSIGN_OR_RETURN(const std::string text, ReadConfigFile(path));
  (void)ReadText(text, path);  // Its errors are in errors_, each with its own file and line.
  return {};
}

Status Loader::RefuseValue(size_t option, std::string message) {
  refused_.push_back(option);
  return Refusal(std::move(message));
}

void Loader::Store(size_t option, Value value, const std::string& source, std::string place) {
  if (option == IndexOf("save")) value = WithSavePoints(values_[option], value);
  if (option == IndexOf("user") && value.words.size() > user_sources_.size()) {
    value = WithoutOverriddenUser(value, source);
  }
  values_[option] = std::move(value);
  places_[option] = std::move(place);
}

// Removes earlier definitions of an ACL user. `source` has just added the last line of `users`; the
// result omits any lines from other sources that define the same user. Such duplicates occur
// because CONFIG REWRITE copies the users from all sources into the main file.
Value Loader::WithoutOverriddenUser(const Value& users, const std::string& source) {
  const std::string name = FirstWord(users.words.back());
  user_sources_.push_back(source);
  std::vector<std::string> lines;
  std::vector<std::string> sources;
  for (size_t i = 0; i < users.words.size(); ++i) {
    if (user_sources_[i] != source && FirstWord(users.words[i]) == name) continue;
    lines.push_back(users.words[i]);
    sources.push_back(user_sources_[i]);
  }
  user_sources_ = std::move(sources);
  return LinesValue(std::move(lines));
}

std::string Loader::WorkingDirectory() const {
  return has_redis_conf_ && !places_[IndexOf("dir")].empty() ? values_[IndexOf("dir")].text : "";
}

std::vector<Value> Loader::Values() const {
  std::vector<Value> values = values_;
  for (size_t i = 0; i < Options().size(); ++i) {
    if (Options()[i].Has(kPath)) values[i].text = ResolvePath(WorkingDirectory(), values[i].text);
  }
  const auto configured = [this](std::string_view name) { return !places_[IndexOf(name)].empty(); };
  for (const DerivedDefault& derived : DeriveDefaults(values, configured)) {
    const size_t i = IndexOf(derived.option);
    if (!places_[i].empty()) continue;
    // A derived default yields to any option with which it would conflict.
    const size_t conflicts = FindConflicts(values).size();
    Value plain = values[i];
    values[i] = ParseValueText(Options()[i], derived.text, /*verbatim=*/true, plain).value();
    if (FindConflicts(values).size() > conflicts) values[i] = std::move(plain);
  }
  return values;
}

std::vector<std::string> Loader::Warnings() const {
  std::vector<std::string> warnings;
  std::vector<std::string_view> ignored;
  for (size_t i = 0; i < Options().size(); ++i) {
    const OptionSpec& row = Options()[i];
    if (row.Has(kNoEffect) && !places_[i].empty()) ignored.push_back(row.name);
  }
  if (!ignored.empty() && Values()[IndexOf("storage.backend")].text == "memory") {
    warnings.push_back(
        fmt::format("these options have no effect in Kiwi, and this node writes no log to its disk "
                    "storage.backend=memory options=\"{}\"",
                    fmt::join(ignored, " ")));
  } else if (!ignored.empty()) {
    warnings.push_back(fmt::format(
        "these options have no effect in Kiwi, where raft.fsync decides how durable writes are "
        "raft.fsync={} options=\"{}\"",
        values_[IndexOf("raft.fsync")].text, fmt::join(ignored, " ")));
  }
  const bool expects_others = has_redis_conf_ || !values_[IndexOf("requirepass")].text.empty() ||
                              values_[IndexOf("protected-mode")].number == 0;
  if (expects_others && places_[IndexOf("bind")].empty() &&
      values_[IndexOf("runtime.container")].number == 0) {
    warnings.emplace_back(
        "bind is not set, so only this machine can connect; set bind to \"* -::*\" to listen on "
        "all addresses, as Redis does");
  }
  return warnings;
}

}  // namespace kiwi::config

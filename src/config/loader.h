// Collects the values with which a server starts, from the defaults, the files, the environment and
// the command line.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "config/command_line.h"
#include "config/file.h"
#include "config/table.h"

namespace kiwi::config {

// Messages show this in place of a secret.
inline constexpr std::string_view kHidden = "…";
// The location that error messages show for an option that was set by a flag.
inline constexpr std::string_view kCommandLine = "command line";

struct Variable {
  size_t option = 0;
  std::string text;  // Never empty.
};

struct Environment {
  std::vector<Variable> variables;    // In the order of Options().
  std::vector<std::string> warnings;  // Log lines about variables that look misspelled.
};

// Reads the environment of this process, and hides its secrets from the process list. Skips empty
// variables, and those that Kubernetes adds for services. Call it before threads start.
Environment ReadEnvironment();

// Resolves a relative path against `folder`. Returns the path unchanged if `folder` is empty.
std::string ResolvePath(const std::string& folder, const std::string& path);

// Not thread-safe. Errors have the code kConfig, and give the location, the option and the allowed
// values.
class Loader {
 public:
  Loader();

  // Reads the text of a file, and the files that it includes. `path` is for messages.
  Status ReadText(std::string_view text, const std::string& path);
  Status ReadOverrides(std::span<const Override> overrides);
  // Call this after the other Read methods. Variables do not override flags, but they do add lines
  // to repeatable options.
  Status ReadVariables(std::span<const Variable> variables);

  // Returns the values, indexed like Options(). If a redis.conf was read, kPath options are
  // resolved relative to `dir`, because Redis makes that its working directory.
  std::vector<Value> Values() const;
  // Returns the folder against which relative kPath options are resolved, or an empty string for
  // the process's working directory.
  std::string WorkingDirectory() const;
  // Returns where each option was set last, or an empty string if it has its default.
  const std::vector<std::string>& places() const { return places_; }
  // Returns the options that were set by environment variables.
  const std::vector<size_t>& from_environment() const { return from_environment_; }
  // Returns warnings about settings that behave differently than in Redis.
  std::vector<std::string> Warnings() const;

 private:
  Status ReadIni(std::string_view text, const std::string& path);
  Status ReadDirective(const Directive& directive, const std::string& path);
  Status ReadOverride(const Override& given);
  Status ReadVariable(size_t option, const std::string& text);
  Status Include(std::span<const std::string> arguments, const std::string& where);
  Status IncludeFile(const std::string& path);
  // Sets the option's value. `source` names the file, variable or command line that gave the value,
  // and `place` is its location for messages.
  void Store(size_t option, Value value, const std::string& source, std::string place);
  Value WithoutOverriddenUser(const Value& users, const std::string& source);

  std::vector<Value> values_;
  std::vector<std::string> places_;
  std::vector<size_t> from_environment_;
  std::vector<std::string> user_sources_;  // The source of each `user` line.
  std::vector<std::string> open_files_;    // The files being read, outermost first.
  int included_files_ = 0;
  bool has_redis_conf_ = false;
};

}  // namespace kiwi::config

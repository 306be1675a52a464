// Collects a server's startup configuration from the defaults, the files, the environment and the
// command line.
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

// The text that replaces a secret in messages.
inline constexpr std::string_view kHidden = "…";
// The location that error messages show for an option that was set by a flag.
inline constexpr std::string_view kCommandLine = "command line";

// Collects the errors in a configuration, so that one run can report them all.
class ErrorList {
 public:
  // Adds each line of a failed status as one error. Drops duplicates, and errors beyond kErrorsMax.
  void Add(const Status& status);
  bool empty() const { return errors_.empty(); }
  bool full() const { return errors_.size() >= kErrorsMax; }
  // Returns OK, or kConfig with one error per line.
  Status status() const;

 private:
  std::vector<std::string> errors_;
};

struct Variable {
  size_t option = 0;
  std::string text;  // Never empty.
  // The variable of another image (container.h) also replaces an empty flag.
  std::string name = {};
};

struct Environment {
  std::vector<Variable> variables;  // In the order of Options().
  std::vector<std::string>
      warnings;  // Log lines about variables that are ignored, or may surprise.
};

// Resolves a relative path against `folder`. Returns the path unchanged if `folder` is empty.
std::string ResolvePath(const std::string& folder, const std::string& path);

// Accumulates option values from each source in turn. Not thread-safe. The Read methods skip
// whatever is wrong, and return all errors so far, as ErrorList::status does. Each error gives the
// location, the option and the allowed values.
class Loader {
 public:
  Loader();

  // Reads the text of a file, and the files that it includes. `path` is for messages.
  Status ReadText(std::string_view text, const std::string& path);
  Status ReadOverrides(std::span<const Override> overrides);
  // Applies environment variables. Call this after the other Read methods. A variable does not
  // override a command-line flag, but it does add a line to a repeatable option.
  Status ReadVariables(std::span<const Variable> variables);

  // Returns the values, indexed like Options(). If a redis.conf was read, kPath options are
  // resolved relative to the `dir` option, because Redis uses `dir` as its working directory.
  std::vector<Value> Values() const;
  // Returns the folder against which relative kPath options are resolved, or an empty string for
  // the process's working directory.
  std::string WorkingDirectory() const;
  // Returns, for each option, the location where it was last set, or an empty string if it was
  // never set.
  const std::vector<std::string>& places() const { return places_; }
  // Returns the options that were set by environment variables.
  const std::vector<size_t>& from_environment() const { return from_environment_; }
  // Returns the options for which a value was refused.
  const std::vector<size_t>& refused() const { return refused_; }
  // Returns warnings about settings that behave differently than in Redis.
  std::vector<std::string> Warnings() const;

 private:
  void ReadIni(std::string_view text, const std::string& path);
  Status ReadIniEntry(size_t option, const IniEntry& entry, const std::string& path);
  void ReadRedisConf(std::string_view text, const std::string& path);
  Status ReadDirective(const Directive& directive, const std::string& path);
  Status ReadOverride(const Override& given);
  Status ReadVariable(const Variable& variable, const std::string& text);
  Status Include(std::span<const std::string> arguments, const std::string& where);
  Status IncludeFile(const std::string& path);
  // Notes that the option's value was refused, and returns `message` as an error.
  Status RefuseValue(size_t option, std::string message);
  // Sets the option's value. `source` names the file, variable or command line that gave the value,
  // and `place` is its location for messages.
  void Store(size_t option, Value value, const std::string& source, std::string place);
  Value WithoutOverriddenUser(const Value& users, const std::string& source);

  std::vector<Value> values_;
  std::vector<std::string> places_;
  ErrorList errors_;
  std::vector<size_t> refused_;
  std::vector<size_t> from_environment_;
  std::vector<std::string> user_sources_;  // The source of each `user` line.
  std::vector<std::string> open_files_;    // The files being read, outermost first.
  int included_files_ = 0;
  bool has_redis_conf_ = false;
};

}  // namespace kiwi::config

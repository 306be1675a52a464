// The server's configuration: defaults, then a file, then the environment, then the
// command line; read by type, shown and changed at run time as CONFIG GET, SET and REWRITE do.
//
//   auto config = Config::Load(command_line).value();
//   const int64_t port = config->Get<"port">();
//   const bool inline-execution = config->Get<"runtime.inline-execution">();
//
// A name that is no option, or a type that does not fit, does not compile. Any thread may read.
// What a hot path needs is copied into an atomic of its own by OnChange: reading here takes a lock.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "config/command_line.h"
#include "config/environment.h"
#include "config/option_table.h"
#include "config/value.h"

namespace kiwi::config {

// Why a CONFIG SET changed nothing, in the parts of Redis's error texts.
struct SetError {
  bool unknown = false;  // no such option; else `reason` says what is wrong with it
  std::string name;      // as it was given
  std::string reason;
  // "ERR CONFIG SET failed (possibly related to argument 'port') - …"
  std::string ToString() const;
};

class Config {
 public:
  using NameValues = std::span<const std::pair<std::string_view, std::string_view>>;
  // Called with the new values in place, never two at a time, by the thread that sets. An error
  // refuses the change: all of the set is taken back, and its message is the client's. May read the
  // configuration, but not set it.
  using Listener = std::function<Status(const Config&)>;

  // All defaults.
  Config();
  Config(const Config&) = delete;
  Config& operator=(const Config&) = delete;

  // kConfig names file and line (or the command line), section, key and value, and what is allowed,
  // and for a name that is not known the nearest one that is. A key may stand in an INI file once.
  // In Redis's form and on the command line the last one counts, and the command line wins over the file.
  static Result<std::unique_ptr<Config>> Load(const std::string& file,
                                              std::span<const Override> overrides);
  static Result<std::unique_ptr<Config>> Load(const CommandLine& line) {
    return Load(line.file, line.overrides);
  }
  // Works like Load, but takes the text of the file, and reads neither the environment nor the files
  // of secrets. `path` is for messages, and for Rewrite.
  static Result<std::unique_ptr<Config>> Parse(std::string_view text, const std::string& path,
                                               std::span<const Override> overrides);

  // bool for yes/no; int64_t for numbers and sizes (bytes); std::string for strings and enums;
  // std::vector<std::string> for lists; OutputLimits for client-output-buffer-limit.
  template <FixedString kName>
  auto Get() const;

  // Of an option that is a number, by the name it is shown under, where that is known at run time
  // only.
  int64_t GetNumber(std::string_view name) const;

  // Connects the options that the log decides. `in_force` returns their values, by the names that they are shown under.
  // List, Rewrite and Set begin with those, while Get has the values of the start or of the last Set. Set calls `change`
  // if it names one of them, and only after all listeners have agreed, so it never has to undo that call. Call this
  // before threads start.
  using InForce = std::function<std::vector<std::pair<std::string_view, int64_t>>()>;
  void BindReplicated(InForce in_force, Listener change) {
    in_force_ = std::move(in_force);
    change_replicated_ = std::move(change);
  }

  // What Rewrite writes as `user` lines. Before threads start.
  using UsersInForce = std::function<std::vector<std::string>()>;
  void SetUsersInForce(UsersInForce users) { users_in_force_ = std::move(users); }

  // Connects requirepass with the cluster's default user, whose password may be newer than this
  // node's option. `in_force` returns true if its argument is that user's password; "" means none.
  // Set calls `change` for requirepass only after all listeners have
  // agreed, so it never has to undo that call. Call this before threads start.
  using PasswordInForce = std::function<bool(const std::string& password)>;
  void BindPassword(PasswordInForce in_force, Listener change) {
    password_in_force_ = std::move(in_force);
    change_password_ = std::move(change);
  }

  // As CONFIG GET shows it; any spelling of the name.
  std::optional<std::string> Find(std::string_view name) const;
  // All options and aliases in the order of the table, names as CONFIG GET shows them.
  std::vector<std::pair<std::string, std::string>> List() const;

  // CONFIG SET: all or nothing. What the start fixes can only be "set" to what it is. A thread that may not block is
  // refused while another set is under way.
  std::optional<SetError> Set(NameValues pairs, MayBlock may_block = MayBlock::kYes);
  // A listener of one option, by the name it is shown under; called once for a set that touches
  // several of its options. Before threads start.
  void OnChange(std::string_view name, Listener listener);
  void OnChange(std::initializer_list<std::string_view> names, Listener listener);
  // Returns true if the running Set names the option. Only for listeners.
  bool IsBeingSet(std::string_view name) const;

  // CONFIG REWRITE: the file with its form, comments and order kept, and what differs from it changed or
  // added in its section; replaced atomically and synced. kNotFound: the server has no file.
  // The line of an option that came from the environment or from the file of a secret stays as it is.
  Status Rewrite();

  const std::string& file() const { return file_; }  // absolute; empty: none
  // Returns log lines about the settings of the start that act differently than in Redis.
  const std::vector<std::string>& warnings() const { return warnings_; }
  // Where the option got its value, for messages about it: "kiwi.conf:12: [storage] dir = /data".
  // By the name it is shown under.
  std::string Where(std::string_view name) const;

 private:
  struct Subscription {
    std::vector<size_t> options;
    Listener listener;
  };

  // Reads all sources but the files of secrets, without checking the values against each other.
  static Result<std::unique_ptr<Config>> Read(std::string_view text, const std::string& path,
                                              std::span<const Override> overrides,
                                              std::span<const Variable> variables);
  // Takes the secret from its file, if it has one.
  Status ReadSecretFile(size_t option);
  Status CheckConflicts() const;
  Status CheckNextStart(std::string_view text) const;

  Value At(size_t option) const;
  std::string Shown(size_t option, const Value& value) const;
  std::vector<Value> ValuesInForce() const;
  std::optional<SetError> SetLocked(NameValues pairs) KIWI_REQUIRES(set_mu_);
  std::optional<SetError> ParseAll(NameValues pairs, std::vector<size_t>* touched,
                                   std::vector<Value>* values) const;
  // Calls the listeners of being_set_, up to the first that refuses. Appends those that it has called.
  std::optional<SetError> Notify(NameValues pairs, std::vector<const Listener*>* called)
      KIWI_REQUIRES(set_mu_);
  // Makes the changes that go through the log.
  std::optional<SetError> Commit(NameValues pairs) const;

  // `with`: the option whose place stands for one that nobody gave.
  std::string WhereLocked(size_t option, std::optional<size_t> with) const KIWI_REQUIRES(mu_);

  mutable Mutex mu_;  // never held while calling out
  std::vector<Value> values_ KIWI_GUARDED_BY(mu_);
  std::vector<std::string> places_ KIWI_GUARDED_BY(mu_);  // of the start; empty: the default
  std::string origin_ KIWI_GUARDED_BY(mu_);               // file, or "command line"
  Mutex set_mu_;                                          // one Set or Rewrite at a time
  std::vector<size_t> being_set_;                         // Used by the thread that holds set_mu_.
  std::vector<Subscription> subscriptions_ KIWI_GUARDED_BY(set_mu_);
  std::string file_;
  std::string working_directory_;  // See Loader::WorkingDirectory.
  std::vector<std::string> warnings_;
  std::vector<Override> overrides_;  // The command line, which a restart will repeat.
  std::vector<Variable> variables_;  // The environment, which a restart will repeat.
  std::vector<size_t> external_;     // These came from the environment or the file of a secret.
  PasswordInForce password_in_force_ = [](const std::string&) { return true; };
  Listener change_password_ = [](const Config&) { return Status(); };
  InForce in_force_ = [] { return InForce::result_type(); };
  Listener change_replicated_;
  UsersInForce users_in_force_;
};

template <FixedString kName>
auto Config::Get() const {
  constexpr size_t kIndex = IndexOf(kName.view());
  static_assert(kIndex < kOptionCount, "no option is shown under this name");
  constexpr OptionType kType = kOptions[kIndex].type;
  if constexpr (kType == OptionType::kBool) {
    return At(kIndex).number != 0;
  } else if constexpr (kType == OptionType::kInt || kType == OptionType::kBytes ||
                       kType == OptionType::kOctal) {
    return At(kIndex).number;
  } else if constexpr (kType == OptionType::kBytesOrPercent) {
    return At(kIndex);
  } else if constexpr (kType == OptionType::kOutputLimits) {
    return At(kIndex).limits;
  } else if constexpr (kOptions[kIndex].multi()) {
    return At(kIndex).words;
  } else {
    return At(kIndex).text;
  }
}

}  // namespace kiwi::config

// The server's configuration. In increasing order of precedence, the sources are the defaults, a
// file, the environment, the command line and CONFIG SET. A feature declares its options as rows
// that map to the fields of a struct (option.h), and receives the values in that struct:
//
//   config->Follow(DefragmenterRows,
//                  [&](const auto& options) { defragmenter.SetOptions(options); });
//
// CONFIG SET changes all named options or none. It parses and checks the values, makes them
// visible, and calls the listeners. Changes that go through the Raft log come last, because they
// cannot be undone. After an error, it restores the old values and calls the same listeners again.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>
#include <vector>

#include "base/mutex.h"
#include "base/status.h"
#include "base/thread.h"
#include "config/loader.h"

namespace kiwi::config {

// The reason why a CONFIG SET changed nothing.
struct SetError {
  bool unknown = false;  // No option has this name. `reason` is then empty.
  std::string name;      // As the client spelled it.
  std::string reason;
  // Returns Redis's error: "ERR CONFIG SET failed (possibly related to argument 'port') - …".
  std::string ToString() const;
};

// Thread-safe, except for the methods that register callbacks; call those before threads start.
// Reads take a lock, so hot paths should keep their own copy of a value. Every `name` parameter
// must be an existing option's name, spelled as CONFIG GET shows it.
class Config {
 public:
  using NameValues = std::span<const std::pair<std::string_view, std::string_view>>;
  // A callback for configuration changes. It runs on the thread that calls Set, after the new
  // values have become visible. Listeners never run concurrently. Returning an error rejects the
  // change, and sends the error message to the client. A listener may read the configuration but
  // not set it.
  using Listener = std::function<Status(const Config&)>;

  // Sets every option to its default.
  Config();
  Config(const Config&) = delete;
  Config& operator=(const Config&) = delete;

  // Loads the configuration from `file`, the environment and `overrides`. Returns kConfig with one
  // line per error. For an invalid value, it gives the location and the allowed values; for an
  // unknown name, it suggests the closest match. An INI file may set each key only once. In a
  // redis.conf and on the command line, the last value wins.
  static Result<std::unique_ptr<Config>> Load(const std::string& file,
                                              std::span<const Override> overrides);
  static Result<std::unique_ptr<Config>> Load(const CommandLine& line) {
    return Load(line.file, line.overrides);
  }
  // Like Load, but adds the errors to `errors`, and returns the options that were accepted, so that
  // the caller can check them further. They may conflict. Returns null if `file` cannot be read.
  static std::unique_ptr<Config> LoadDespiteErrors(const std::string& file,
                                                   std::span<const Override> overrides,
                                                   ErrorList* errors);
  // Like Load, but takes the text of the file, and reads neither the environment nor secret files.
  // `path` is used in messages and by Rewrite.
  static Result<std::unique_ptr<Config>> Parse(std::string_view text, const std::string& path,
                                               std::span<const Override> overrides);

  // Returns a feature's options struct, filled in with the current values.
  template <typename T>
  T Read(RowsOf<T> rows_of) const {
    MutexLock lock(mu_);
    return ReadValues(rows_of, values_);
  }
  // These getters return the value of one option. GetNumber returns 1 or 0 for a yes/no option.
  std::string GetText(std::string_view name) const { return At(IndexOf(name)).text; }
  int64_t GetNumber(std::string_view name) const { return At(IndexOf(name)).number; }
  std::vector<std::string> GetWords(std::string_view name) const { return At(IndexOf(name)).words; }

  // Returns the value that the file, the environment or the command line gave the option at the
  // start or, after a Rewrite, would give it at the next start. Returns nullopt if none sets it,
  // unless other options change its default (DerivedDefault).
  std::optional<Value> Configured(std::string_view name) const;
  // Returns true if the file, the environment or the command line has set the option at the start.
  bool IsExplicit(std::string_view name) const;

  // Registers `listener` to be called once for each Set that includes any of `names`.
  void OnChange(std::initializer_list<std::string_view> names, Listener listener);
  // Registers `apply` to be called with a feature's options struct after each Set that includes any
  // of the feature's options. `apply` may return a Status.
  template <typename T, typename Apply>
  void OnChange(RowsOf<T> rows_of, Apply apply) {
    T defaults{};
    Subscribe(rows_of(defaults), [rows_of, apply](const Config& config) -> Status {
      if constexpr (std::is_void_v<std::invoke_result_t<Apply, T>>) {
        apply(config.Read(rows_of));
        return {};
      } else {
        return apply(config.Read(rows_of));
      }
    });
  }
  // Calls `apply` now and after each change.
  template <typename T, typename Apply>
  void Follow(RowsOf<T> rows_of, Apply apply) {
    apply(Read(rows_of));
    OnChange(rows_of, apply);
  }
  // Returns true if the CONFIG SET in progress names this option. Only listeners may call it.
  bool IsBeingSet(std::string_view name) const;

  // Registers the callbacks for options that are replicated through the Raft log. `in_force`
  // returns the cluster's current values by name. Find, List, Set and Rewrite use those values,
  // whereas Read still returns the values from startup or from this node's last Set. Set calls
  // `change` whenever it sets a replicated option.
  using Numbers = std::vector<int64_t>;  // See Value::numbers.
  using InForce = std::function<std::vector<std::pair<std::string_view, Numbers>>()>;
  void BindReplicated(InForce in_force, Listener change) {
    in_force_ = std::move(in_force);
    change_replicated_ = std::move(change);
  }
  // Links requirepass to the cluster's default ACL user, whose password may have changed since the
  // option was set on this node. `in_force` returns true if its argument is that user's current
  // password ("" means no password). Set calls `change` whenever it sets requirepass.
  using PasswordInForce = std::function<bool(const std::string& password)>;
  void BindPassword(PasswordInForce in_force, Listener change) {
    password_in_force_ = std::move(in_force);
    change_password_ = std::move(change);
  }
  // Registers the callback that supplies the ACL `user` lines for Rewrite.
  using UsersInForce = std::function<std::vector<std::string>()>;
  void SetUsersInForce(UsersInForce users) { users_in_force_ = std::move(users); }

  // Returns an option's value as CONFIG GET shows it, or nullopt if there is no such option.
  // Accepts any valid spelling of the option's name.
  std::optional<std::string> Find(std::string_view spelling) const;
  // Returns the names and values of all options and aliases, as CONFIG GET shows them.
  std::vector<std::pair<std::string, std::string>> List() const;
  // Returns the local options that should be equal on all nodes (agreement.h), except those that
  // have the table's default. The value is nullopt if this node has derived it, as from its memory.
  std::vector<std::pair<std::string_view, std::optional<std::string>>> ListUniform() const;
  // Records that the option's present value follows from this machine.
  void MarkDerived(std::string_view name);
  // Implements CONFIG SET. An immutable option may only be set to its current value. With
  // MayBlock::kNo, returns an error instead of waiting for another Set or a Rewrite.
  std::optional<SetError> Set(NameValues pairs, MayBlock may_block = MayBlock::kYes);
  // Implements CONFIG REWRITE (rewrite.h), and replaces the file atomically and durably. Skips
  // options that came from the environment or from a secret file. Returns kNotFound if the server
  // has no configuration file.
  Status Rewrite();

  const std::string& file() const { return file_; }  // An absolute path, or empty.
  // Returns the warnings to log at startup, for options that behave differently than in Redis.
  const std::vector<std::string>& warnings() const { return warnings_; }
  // Describes where an option was set, for use in messages: "kiwi.conf:12: [storage] dir = /data".
  std::string Where(std::string_view name) const;

 private:
  struct Subscription {
    std::vector<size_t> options;
    Listener listener;
  };

  // Reads all sources except secret files, and does not check for conflicts.
  static std::unique_ptr<Config> ReadSources(std::string_view text, const std::string& path,
                                             std::span<const Override> overrides,
                                             std::span<const Variable> variables,
                                             ErrorList* errors);
  // If the secret option has its companion option NAME-file set, loads the secret from that file.
  Status ReadSecretFile(size_t option);
  void AddConflicts(ErrorList* errors) const;
  Result<std::unique_ptr<Config>> ReadNextStart(std::string_view text) const;

  void Subscribe(const Rows& rows, Listener listener);
  Value At(size_t option) const;
  std::string Shown(size_t option, const Value& value) const;
  std::vector<Value> ValuesInForce() const;
  std::optional<SetError> SetLocked(NameValues pairs) KIWI_REQUIRES(set_mu_);
  std::optional<SetError> ParseAll(NameValues pairs, std::vector<size_t>* touched,
                                   std::vector<Value>* values) const;
  // Calls the listeners for the options in being_set_, and stops at the first that rejects the
  // change. Appends each listener that it calls to `called`.
  std::optional<SetError> Notify(NameValues pairs, std::vector<const Listener*>* called)
      KIWI_REQUIRES(set_mu_);
  // Applies the parts of a Set that go through the Raft log: the replicated options and
  // requirepass.
  std::optional<SetError> Commit(NameValues pairs) const;
  // Implements Where. If `option` was never set and `with` names another option, reports where that
  // other option was set instead.
  std::string WhereLocked(size_t option, std::string_view with = {}) const KIWI_REQUIRES(mu_);

  mutable Mutex mu_;  // Never held while a listener runs.
  std::vector<Value> values_ KIWI_GUARDED_BY(mu_);
  std::vector<std::optional<Value>> configured_ KIWI_GUARDED_BY(mu_);     // See Configured.
  std::vector<std::optional<std::string>> derived_ KIWI_GUARDED_BY(mu_);  // See ListUniform.
  // Where each option was last set; see Loader::places.
  std::vector<std::string> places_ KIWI_GUARDED_BY(mu_);
  std::string origin_ KIWI_GUARDED_BY(mu_);  // The file's path, or kCommandLine.
  Mutex set_mu_;                             // Serializes Set and Rewrite.
  // The options of the Set in progress. Used only by the thread that holds set_mu_.
  std::vector<size_t> being_set_;
  std::vector<Subscription> subscriptions_ KIWI_GUARDED_BY(set_mu_);
  std::string file_;
  std::string working_directory_;  // See Loader::WorkingDirectory.
  std::vector<std::string> warnings_;
  std::vector<Override> overrides_;  // The command-line options; a restart applies them again.
  std::vector<Variable> variables_;  // The environment variables; a restart applies them again.
  std::vector<size_t> external_;     // Options that came from the environment or a secret file.
  std::vector<size_t> refused_;      // See Loader::refused.
  PasswordInForce password_in_force_ = [](const std::string&) { return true; };
  Listener change_password_ = [](const Config&) { return Status(); };
  InForce in_force_ = [] { return InForce::result_type(); };
  Listener change_replicated_;
  UsersInForce users_in_force_;
};

}  // namespace kiwi::config

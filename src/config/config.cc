#include "config/config.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <iterator>

#include "base/log.h"
#include "config/agreement.h"
#include "config/container.h"
#include "config/environment.h"
#include "config/rewrite.h"
#include "config/secret.h"
#include "storage/fs/filesystem.h"

namespace kiwi::config {
namespace {

Status Error(std::string message) { return {StatusCode::kConfig, std::move(message)}; }

// Converts a failed `status` into a SetError for the option at pairs[position]. Returns nullopt if
// `status` is OK.
std::optional<SetError> Blame(Config::NameValues pairs, ptrdiff_t position, const Status& status) {
  if (status.ok()) return std::nullopt;
  return SetError{.name = std::string(pairs[static_cast<size_t>(position)].first),
                  .reason = std::string(status.message())};
}

Result<std::string> ReadMainFile(const std::string& path) {
  if (path.empty()) return std::string();
  KIWI_RETURN_IF_ERROR(CheckRereadable(path));
  return ReadConfigFile(path);
}

bool ChangesASecret(std::string_view old_text, std::string_view new_text) {
  const std::vector<Value> before = ValuesInFile(old_text);
  const std::vector<Value> after = ValuesInFile(new_text);
  for (size_t i = 0; i < Options().size(); ++i) {
    if (Options()[i].Has(kSecret) && !after[i].text.empty() && after[i].text != before[i].text)
      return true;
  }
  return false;
}

// Replaces a file with one that only its owner can read. The new file is private from its creation,
// because whoever opens it earlier can still read it after a chmod.
Status ReplaceWithPrivateFile(const std::string& path, const struct stat& old,
                              std::string_view text) {
  storage::NewFile file(path, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  if (lchown(file.partial_path().c_str(), old.st_uid, old.st_gid) != 0)
    KIWI_LOG(kInfo, "the configuration file passes to the server's user file=\"{}\"", path);
  KIWI_RETURN_IF_ERROR(file.Append(text));
  KIWI_RETURN_IF_ERROR(file.Commit());
  KIWI_LOG(kInfo,
           "only its owner can read the configuration file now, because it holds a new secret "
           "file=\"{}\"",
           path);
  return {};
}

}  // namespace

std::string SetError::ToString() const {
  if (unknown) {
    return fmt::format("ERR Unknown option or number of arguments for CONFIG SET - '{}'", name);
  }
  return fmt::format("ERR CONFIG SET failed (possibly related to argument '{}') - {}", name,
                     reason);
}

Config::Config() {
  MutexLock lock(mu_);
  const auto defaults = DefaultValues();
  values_.assign(defaults.begin(), defaults.end());
  configured_.resize(Options().size());
  derived_.resize(Options().size());
  places_.resize(Options().size());
  origin_ = kCommandLine;
}

Result<std::unique_ptr<Config>> Config::Load(const std::string& file,
                                             std::span<const Override> overrides) {
  ErrorList errors;
  std::unique_ptr<Config> config = LoadDespiteErrors(file, overrides, &errors);
  KIWI_RETURN_IF_ERROR(errors.status());
  return config;
}

std::unique_ptr<Config> Config::LoadDespiteErrors(const std::string& file,
                                                  std::span<const Override> overrides,
                                                  ErrorList* errors) {
  const Result<std::string> text = ReadMainFile(file);
  errors->Add(text.status());
  if (!text.ok()) return nullptr;
  Environment environment = ReadEnvironment(errors);
  std::vector<Override> flags(overrides.begin(), overrides.end());
  const auto read = [&] { return ReadSources(*text, file, flags, environment.variables, errors); };
  std::unique_ptr<Config> config = read();
  if (config->GetNumber("runtime.container") != 0) {
    errors->Add(AddContainerFlags(&flags));
    errors->Add(CheckContainerFiles(file));
    errors->Add(AddContainerPassword(*read(), &environment));
    config = read();
  }
  std::ranges::copy(environment.warnings, std::back_inserter(config->warnings_));
  for (size_t option = 0; option < Options().size(); ++option) {
    if (HasFileOption(Options()[option])) errors->Add(config->ReadSecretFile(option));
  }
  for (const OptionSpec& row : Options()) {
    if (!row.Has(kReread)) continue;
    errors->Add(
        CheckRereadable(config->GetText(row.full_name)).WithContext(config->Where(row.full_name)));
  }
  config->AddConflicts(errors);
  return config;
}

Result<std::unique_ptr<Config>> Config::Parse(std::string_view text, const std::string& path,
                                              std::span<const Override> overrides) {
  ErrorList errors;
  std::unique_ptr<Config> config = ReadSources(text, path, overrides, {}, &errors);
  config->AddConflicts(&errors);
  KIWI_RETURN_IF_ERROR(errors.status());
  return config;
}

std::unique_ptr<Config> Config::ReadSources(std::string_view text, const std::string& path,
                                            std::span<const Override> overrides,
                                            std::span<const Variable> variables,
                                            ErrorList* errors) {
  Loader loader;
  errors->Add(loader.ReadText(text, path));
  errors->Add(loader.ReadOverrides(overrides));
  errors->Add(loader.ReadVariables(variables));
  auto config = std::make_unique<Config>();
  MutexLock lock(config->mu_);
  config->values_ = loader.Values();
  config->warnings_ = loader.Warnings();
  config->working_directory_ = loader.WorkingDirectory();
  config->origin_ = path.empty() ? kCommandLine : std::string_view(path);
  config->places_ = loader.places();
  for (size_t i = 0; i < Options().size(); ++i) {
    const bool derived = config->values_[i].number != DefaultValues()[i].number;
    if (!config->places_[i].empty() || derived) config->configured_[i] = config->values_[i];
    if (config->places_[i].empty()) config->derived_[i] = config->values_[i].text;
  }
  config->overrides_.assign(overrides.begin(), overrides.end());
  config->variables_.assign(variables.begin(), variables.end());
  config->external_ = loader.from_environment();
  config->refused_ = loader.refused();
  if (!path.empty()) config->file_ = storage::CanonicalPath(path);
  return config;
}

Status Config::ReadSecretFile(size_t option) {
  const OptionSpec& row = Options()[option];
  MutexLock lock(mu_);
  const std::string& path = values_[option + 1].text;
  if (path.empty()) return {};
  const std::string where = WhereLocked(option + 1);
  if (!values_[option].text.empty()) {
    return Error(fmt::format("{}: {} is set as well ({}); set only one of the two", where,
                             row.shown_name(), places_[option]));
  }
  KIWI_RETURN_IF_ERROR(CheckRereadable(path).WithContext(where));
  // A shell command may have several lines, and blanks around it change nothing.
  const bool single = !TakesSeveralWords(row) && !row.name.ends_with("-command");
  const Result<std::string> text = single ? ReadSingleSecret(path) : ReadConfigFile(path);
  if (!text.ok()) return text.status().WithContext(where);
  Result<Value> value = ParseSecret(row, *text);
  if (!value.ok()) return Error(fmt::format("{}: {}", where, value.status().message()));
  values_[option] = std::move(value).value();
  places_[option] = path;
  external_.push_back(option);
  return {};
}

void Config::AddConflicts(ErrorList* errors) const {
  const auto was_refused = [this](std::string_view name) {
    return !name.empty() && std::ranges::count(refused_, IndexOf(name)) != 0;
  };
  MutexLock lock(mu_);
  for (const Conflict& conflict : FindConflicts(values_)) {
    // An option whose value was refused has kept its default, which the user did not intend.
    if (was_refused(conflict.option) || was_refused(conflict.with)) continue;
    errors->Add(Error(
        fmt::format("{}: {}{}{}", WhereLocked(IndexOf(conflict.option), conflict.with),
                    conflict.reason, conflict.allowed.empty() ? "" : "; use ", conflict.allowed)));
  }
}

std::string Config::WhereLocked(size_t option, std::string_view with) const {
  const OptionSpec& row = Options()[option];
  const std::string_view value = row.Has(kSecret) ? kHidden : values_[option].text;
  std::string place = places_[option];
  const bool given = !place.empty();
  if (!given && !with.empty()) place = places_[IndexOf(with)];
  return fmt::format("{}: [{}] {} = {}{}", place.empty() ? origin_ : place, row.section, row.name,
                     value, given ? "" : " (the default)");
}

std::string Config::Where(std::string_view name) const {
  MutexLock lock(mu_);
  return WhereLocked(IndexOf(name));
}

std::optional<Value> Config::Configured(std::string_view name) const {
  MutexLock lock(mu_);
  return configured_[IndexOf(name)];
}

bool Config::IsExplicit(std::string_view name) const {
  MutexLock lock(mu_);
  return !places_[IndexOf(name)].empty();
}

Value Config::At(size_t option) const {
  MutexLock lock(mu_);
  return values_[option];
}

std::vector<Value> Config::ValuesInForce() const {
  std::vector<Value> values;
  {
    MutexLock lock(mu_);
    values = values_;
  }
  for (const auto& [name, numbers] : in_force_()) {
    const size_t option = IndexOf(name);
    auto value = ParseNumbers(Options()[option], numbers);
    if (value.ok()) values[option] = std::move(value).value();
  }
  return values;
}

std::string Config::Shown(size_t option, const Value& value) const {
  if (Options()[option].Has(kSecret) && !Options()[option].Has(kShown)) return {};
  if (option == IndexOf("requirepass") && !password_in_force_(value.text)) return {};
  return value.text;
}

std::optional<std::string> Config::Find(std::string_view spelling) const {
  const auto option = FindOption(spelling);
  if (!option) return std::nullopt;
  return Shown(*option, ValuesInForce()[*option]);
}

std::vector<std::pair<std::string, std::string>> Config::List() const {
  std::vector<std::pair<std::string, std::string>> list;
  const std::vector<Value> values = ValuesInForce();
  for (size_t i = 0; i < Options().size(); ++i) {
    const std::string shown = Shown(i, values[i]);
    list.emplace_back(Options()[i].shown_name(), shown);
    if (!Options()[i].alias.empty()) list.emplace_back(Options()[i].alias, shown);
  }
  return list;
}

std::vector<std::pair<std::string_view, std::optional<std::string>>> Config::ListUniform() const {
  const InForce::result_type replicated = in_force_();
  std::vector<std::pair<std::string_view, std::optional<std::string>>> list;
  MutexLock lock(mu_);
  for (size_t i = 0; i < Options().size(); ++i) {
    const std::string& text = values_[i].text;
    if (text == DefaultValues()[i].text || AgreementOf(Options()[i]) != Agreement::kUniform)
      continue;
    const std::string_view name = Options()[i].shown_name();
    if (std::ranges::count(replicated, name, &InForce::result_type::value_type::first) != 0)
      continue;
    list.emplace_back(name, text == derived_[i] ? std::nullopt : std::optional(text));
  }
  return list;
}

void Config::MarkDerived(std::string_view name) {
  MutexLock lock(mu_);
  derived_[IndexOf(name)] = values_[IndexOf(name)].text;
}

std::optional<SetError> Config::ParseAll(NameValues pairs, std::vector<size_t>* touched,
                                         std::vector<Value>* values) const {
  const auto fail = [](std::string_view name, std::string_view reason) {
    return SetError{.name = std::string(name), .reason = std::string(reason)};
  };
  // As in Redis, all names are checked before any value.
  for (const auto& pair : pairs) {
    const std::string_view name = pair.first;
    const auto option = FindOption(name);
    if (!option) return SetError{.unknown = true, .name = std::string(name), .reason = {}};
    if (!Options()[*option].Has(kMutable)) {
      const Value& current = (*values)[*option];
      const auto value =
          ParseValueText(Options()[*option], pair.second, /*verbatim=*/true, current);
      // Refuse to set an immutable secret even to its current value. Otherwise a client could use
      // CONFIG SET to test guesses.
      const bool secret = Options()[*option].Has(kSecret) && !current.text.empty();
      if (!value.ok() || value->text != current.text || secret) {
        return fail(name, "can't set immutable config");
      }
    }
    if (std::find(touched->begin(), touched->end(), *option) != touched->end()) {
      return fail(name, "duplicate parameter");
    }
    touched->push_back(*option);
  }
  for (size_t i = 0; i < pairs.size(); ++i) {
    Value& current = (*values)[(*touched)[i]];
    auto value =
        ParseValueText(Options()[(*touched)[i]], pairs[i].second, /*verbatim=*/true, current);
    if (!value.ok()) return fail(pairs[i].first, value.status().message());
    current = std::move(value).value();
    if (Options()[(*touched)[i]].Has(kPath))
      current.text = ResolvePath(working_directory_, current.text);
  }
  const std::vector<Conflict> conflicts = FindConflicts(*values);
  if (conflicts.empty()) return std::nullopt;
  return fail(conflicts.front().option, conflicts.front().reason);
}

std::optional<SetError> Config::Notify(NameValues pairs, std::vector<const Listener*>* called) {
  for (const Subscription& subscription : subscriptions_) {
    const auto named = std::ranges::find_first_of(being_set_, subscription.options);
    if (named == being_set_.end()) continue;
    called->push_back(&subscription.listener);
    if (auto error = Blame(pairs, named - being_set_.begin(), subscription.listener(*this)))
      return error;
  }
  return std::nullopt;
}

std::optional<SetError> Config::Commit(NameValues pairs) const {
  const auto position = [this](size_t option) {
    return std::ranges::find(being_set_, option) - being_set_.begin();
  };
  const ptrdiff_t none = std::ssize(being_set_);
  const ptrdiff_t password = position(IndexOf("requirepass"));
  ptrdiff_t replicated = none;
  for (const auto& [name, value] : in_force_())
    replicated = std::min(replicated, position(IndexOf(name)));
  if (replicated != none) {
    if (auto error = Blame(pairs, replicated, change_replicated_(*this))) return error;
  }
  return password == none ? std::nullopt : Blame(pairs, password, change_password_(*this));
}

std::optional<SetError> Config::Set(NameValues pairs, MayBlock may_block) {
  if (may_block == MayBlock::kYes) {
    set_mu_.Lock();
  } else if (!set_mu_.TryLock()) {
    return SetError{.name = pairs.empty() ? "" : std::string(pairs.front().first),
                    .reason = "another CONFIG SET is still running"};
  }
  auto error = SetLocked(pairs);
  set_mu_.Unlock();
  return error;
}

std::optional<SetError> Config::SetLocked(NameValues pairs) {
  being_set_.clear();
  const std::vector<Value> before = ValuesInForce();
  std::vector<Value> values = before;
  if (auto error = ParseAll(pairs, &being_set_, &values)) return error;
  {
    MutexLock lock(mu_);
    values_.swap(values);
  }
  std::vector<const Listener*> called;
  auto error = Notify(pairs, &called);
  if (!error) error = Commit(pairs);
  if (!error) return error;
  {
    MutexLock lock(mu_);
    values_ = before;
  }
  // Roll back by calling the listeners again. They have accepted the old values before, so errors
  // are ignored.
  for (const Listener* const listener : called) (void)(*listener)(*this);
  return error;
}

bool Config::IsBeingSet(std::string_view name) const {
  return std::ranges::count(being_set_, IndexOf(name)) != 0;
}

void Config::OnChange(std::initializer_list<std::string_view> names, Listener listener) {
  Rows rows;
  for (const std::string_view name : names) rows.push_back(Options()[IndexOf(name)]);
  Subscribe(rows, std::move(listener));
}

void Config::Subscribe(const Rows& rows, Listener listener) {
  Subscription subscription{.options = {}, .listener = std::move(listener)};
  for (const OptionSpec& row : rows) subscription.options.push_back(IndexOf(row.full_name));
  MutexLock lock(set_mu_);
  subscriptions_.push_back(std::move(subscription));
}

// Returns the configuration with which the server would restart if `text` were its file, given the
// same environment and command line.
Result<std::unique_ptr<Config>> Config::ReadNextStart(std::string_view text) const {
  ErrorList errors;
  std::unique_ptr<Config> next = ReadSources(text, file_, overrides_, variables_, &errors);
  for (const size_t option : external_) {
    // Copy only the values that came from secret files. `next` has already read those from the
    // environment.
    if (std::ranges::count(next->external_, option) != 0) continue;
    Value secret = At(option);
    MutexLock lock(next->mu_);
    next->values_[option] = std::move(secret);
  }
  next->AddConflicts(&errors);
  KIWI_RETURN_IF_ERROR(errors.status());
  return next;
}

Status Config::Rewrite() {
  MutexLock set_lock(set_mu_);
  if (file_.empty()) return {StatusCode::kNotFound, "The server is running without a config file"};
  std::vector<Value> values = ValuesInForce();
  if (users_in_force_) values[IndexOf("user")] = LinesValue(users_in_force_());
  // A password that a command has revoked must not overrule the line of the user default.
  Value& password = values[IndexOf("requirepass")];
  if (!values[IndexOf("user")].words.empty() && !password_in_force_(password.text))
    password = DefaultValues()[IndexOf("requirepass")];
  std::string text;
  if (storage::Exists(file_)) {
    KIWI_ASSIGN_OR_RETURN(text, ReadConfigFile(file_));
  }
  const std::vector<Value> in_file = ValuesInFile(text);
  for (const size_t option : external_) values[option] = in_file[option];
  // A default that follows from the environment, as in the image, must remain a default.
  if (const Result<std::unique_ptr<Config>> unchanged = ReadNextStart(text); unchanged.ok()) {
    for (size_t i = 0; i < Options().size(); ++i) {
      const Config& start = **unchanged;
      if (!start.IsExplicit(Options()[i].full_name) && start.At(i).text == values[i].text)
        values[i] = in_file[i];
    }
  }
  KIWI_ASSIGN_OR_RETURN(const std::string rewritten, RewriteText(text, values));
  const Result<std::unique_ptr<Config>> next = ReadNextStart(rewritten);
  if (!next.ok()) return next.status().WithContext("the server would not start with the new file");
  if (rewritten != text) {
    struct stat old{};
    const bool exposes = stat(file_.c_str(), &old) == 0 && (old.st_mode & S_IROTH) != 0 &&
                         ChangesASecret(text, rewritten);
    KIWI_RETURN_IF_ERROR(exposes ? ReplaceWithPrivateFile(file_, old, rewritten)
                                 : storage::ReplaceFile(file_, rewritten));
  }
  for (size_t i = 0; i < Options().size(); ++i) {
    std::optional<Value> value = (*next)->Configured(Options()[i].full_name);
    MutexLock lock(mu_);
    configured_[i] = std::move(value);
  }
  return {};
}

}  // namespace kiwi::config

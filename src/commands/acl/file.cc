#include "commands/acl/file.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <set>
#include <utility>

#include "base/hash.h"
#include "base/log.h"
#include "base/split_args.h"
#include "base/text.h"
#include "base/text_file.h"
#include "commands/acl/file_record.h"
#include "commands/core/server_view.h"
#include "config/config.h"
#include "config/file.h"
#include "storage/fs/filesystem.h"

namespace kiwi::acl {
namespace {

// Splits at runs of spaces and tabs.
std::vector<std::string_view> SplitAtBlanks(std::string_view line) {
  std::vector<std::string_view> words;
  while (!line.empty()) {
    const std::string_view word = line.substr(0, line.find_first_of(" \t"));
    if (!word.empty()) words.push_back(word);
    line.remove_prefix(std::min(word.size() + 1, line.size()));
  }
  return words;
}

// Quotes and escapes the rules whose patterns are binary, because files must be UTF-8 text.
std::string WithBinaryRulesEscaped(std::string_view rules) {
  std::vector<std::string> words;
  bool in_selector = false;
  for (const std::string_view word : SplitAtBlanks(rules)) {
    // The parentheses of a selector stay outside the quotes.
    const size_t opens = !in_selector && word.starts_with('(') ? 1 : 0;
    const size_t closes = (in_selector || opens != 0) && word.ends_with(')') ? 1 : 0;
    in_selector = (in_selector || opens != 0) && closes == 0;
    const std::string_view rule = word.substr(opens, word.size() - opens - closes);
    words.push_back(IsUtf8Text(word)
                        ? std::string(word)
                        : std::string(opens, '(') + QuoteRule(rule) + std::string(closes, ')'));
  }
  return fmt::to_string(fmt::join(words, " "));
}

// Undoes QuoteRule. No plain rule begins with a quote, so a rule that does must have been quoted.
std::string Unquoted(std::string_view rule) {
  std::vector<std::string> words;
  const bool quoted = rule.starts_with('"') && SplitArgs(rule, &words) && words.size() == 1;
  return quoted ? words.front() : std::string(rule);
}

// Returns true for a name that an ACL file cannot hold as it is, and for the quoted form of one.
// The quotes around any other name are part of that name, as in Redis.
bool NameNeedsQuotes(std::string_view name) {
  if (name.empty() || !IsUtf8Text(name)) return true;
  const std::string inner = Unquoted(name);
  return inner != name && NameNeedsQuotes(inner);
}

// Applies the rules of one aclfile line to `user`, and returns the errors. Every unknown command or
// category is reported. Of all other errors only the first is reported, and its message omits the
// rule, which may contain a password.
std::string ApplyLine(const std::vector<std::string_view>& words, const std::string& where,
                      const AclRuleContext& context, AclUserRules* user) {
  std::vector<std::string> rules;
  if (JoinSelectors(words, &rules) != nullptr) {
    return where + ": Unmatched parenthesis in selector definition.";
  }
  std::string errors;
  bool reported = false;
  for (const std::string& word : rules) {
    const std::string rule = Unquoted(TrimSpaces(word));
    const AclError error = ApplyAclRule(rule, context, user);
    if (error == AclError::kUnknownName) {
      errors += fmt::format("{}: Error in applying operation '{}': {}. ", where, rule,
                            AclErrorText(error));
    } else if (error != AclError::kNone && !std::exchange(reported, true)) {
      errors += fmt::format("{}: {}. ", where, AclErrorText(error));
    }
  }
  return errors;
}

constexpr std::string_view kNoAclFile =
    "This instance is not configured to use an ACL file. You may want to specify users via the "
    "ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a configuration file "
    "set) in order to store users in the configuration.";

void ToAllChannels(const config::Value& value, bool* all) { *all = value.text == "allchannels"; }

// Returns the rules that requirepass adds to the default user.
std::vector<std::string> PasswordRules(const std::string& password) {
  return {"resetpass", password.empty() ? "nopass" : ">" + password};
}

AclUserRules DefaultUserOf(const UserOptions& options) {
  AclUserRules user = OpenUser();
  for (const std::string& rule : PasswordRules(options.password))
    (void)ApplyAclRule(rule, options.context, &user);  // These rules are always valid.
  return user;
}

// Makes requirepass the only password of the default user. Redis prefers the user's line, so a line
// that it once saved keeps the server open, or keeps a replaced password valid.
void ApplyRequirepass(const UserOptions& options, AclUserTable* users) {
  const auto user = users->find(kDefaultUser);
  if (options.password.empty() || user == users->end()) return;
  user->second.nopass = false;
  user->second.passwords = {HashPassword(options.password)};
}

constexpr std::string_view kOverruled =
    "requirepass replaces the passwords in the definition of the user default";

// Returns true if ApplyRequirepass would take a password from the default user.
bool OverrulesPassword(const UserOptions& options, const AclUserTable& users) {
  const auto user = users.find(kDefaultUser);
  if (options.password.empty() || user == users.end()) return false;
  const std::string hash = HashPassword(options.password);
  return std::ranges::any_of(user->second.passwords,
                             [&hash](const std::string& other) { return other != hash; });
}

std::string PasswordFileHash(const config::Config& config) {
  const std::string password = config.Read(UserRows).password;
  const bool used = !config.GetText("network.requirepass-file").empty() && !password.empty();
  return used ? HashPassword(password) : std::string();
}

// Returns true for another name that a person reads as "default".
bool LooksLikeDefault(std::string_view name) {
  constexpr std::string_view kSpaces =
      "\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u2028\u2029"
      "\u202f\u205f\u3000";
  constexpr std::string_view kQuotesAndInvisibles =
      "\"'`\u2018\u2019\u201c\u201d\u201e\u00ad\u200b\u200c\u200d\u200e\u200f\u2060\ufeff";
  const auto continues = [](char c) { return (static_cast<uint8_t>(c) & 0xc0) == 0x80; };
  std::string word;
  for (std::string_view rest = name; !rest.empty();) {
    const std::string_view letter(rest.begin(),
                                  std::find_if_not(rest.begin() + 1, rest.end(), continues));
    rest.remove_prefix(letter.size());
    if (kSpaces.find(letter) != std::string_view::npos) {
      if (!word.empty()) break;
    } else if (kQuotesAndInvisibles.find(letter) == std::string_view::npos) {
      word += letter;
    }
  }
  return word == kDefaultUser && name != kDefaultUser;
}

constexpr std::string_view kNotDefault =
    "the name is not that of the user default, because it has quotes, an invisible character or a "
    "special space; retype it without them";

// Every definition that ACL SAVE or CONFIG REWRITE writes has this rule or its opposite.
bool WasSaved(std::string_view definition) {
  return definition.find("sanitize-payload") != std::string_view::npos;
}

// Replaces the file with one that only its owner can read, if every user can read it so far.
Status ReplaceSecretFile(const std::string& path, std::string_view text) {
  struct stat old{};
  if (stat(path.c_str(), &old) != 0 || (old.st_mode & S_IROTH) == 0)
    return storage::ReplaceFile(path, text);
  storage::NewFile file(path, storage::NewFile::IfExists::kReplace);
  KIWI_RETURN_IF_ERROR(file.Create());
  const bool keeps_owner = lchown(file.partial_path().c_str(), old.st_uid, old.st_gid) == 0;
  KIWI_RETURN_IF_ERROR(file.Append(text));
  KIWI_RETURN_IF_ERROR(file.Commit());
  KIWI_LOG(kInfo, "only {} can read the ACL file now, because it holds password hashes file=\"{}\"",
           keeps_owner ? "its owner" : "the server's user", path);
  return {};
}

// Reads and parses the aclfile. On failure, returns kInvalidArgument with Redis's message.
Result<AclUserTable> ReadAclFile(const UserOptions& options) {
  constexpr size_t kAclFileBytesMax = size_t{256} << 20;
  if (access(options.file.c_str(), R_OK) != 0) {
    return Status(StatusCode::kInvalidArgument, "Error loading ACLs, opening file '" +
                                                    options.file + "': " + std::strerror(errno));
  }
  const Result<std::string> text = ReadTextFile(options.file, kAclFileBytesMax);
  if (!text.ok()) return Status(StatusCode::kInvalidArgument, std::string(text.status().message()));
  AclUserTable users;
  std::string errors = ParseAclFile(*text, options.file, options.context, &users);
  if (!errors.empty()) return Status(StatusCode::kInvalidArgument, std::move(errors));
  return users;
}

}  // namespace

std::string ParseAclFile(std::string_view text, const std::string& path,
                         const AclRuleContext& context, AclUserTable* users) {
  std::string errors;
  std::string unless_default;  // Errors only without a default user, which ACL SAVE always writes.
  for (int number = 1; !text.empty(); ++number) {
    const std::string_view line = TrimSpaces(TakeLine(&text));
    if (line.empty()) continue;
    const std::string where = fmt::format("{}:{}", path, number);
    std::vector<std::string_view> words = SplitAtBlanks(line);
    if (words[0] != "user" || words.size() < 2) {
      errors += where + " should start with user keyword followed by the username. ";
      continue;
    }
    const std::string name = NameNeedsQuotes(words[1]) ? Unquoted(words[1]) : std::string(words[1]);
    if (HasBlanks(name)) {
      errors += fmt::format("'{}: username '{}' contains invalid characters. ", where, name);
      continue;
    }
    if (LooksLikeDefault(name))
      (WasSaved(line) ? unless_default : errors) += fmt::format("{}: {}. ", where, kNotDefault);
    const auto [user, added] = users->try_emplace(name, NewUser(context));
    if (!added) {
      errors += fmt::format("WARNING: Duplicate user '{}' found on line {}. ", name, number);
      continue;
    }
    words.erase(words.begin(), words.begin() + 2);
    errors += ApplyLine(words, where, context, &user->second);
  }
  if (!users->contains(kDefaultUser)) errors += unless_default;
  if (errors.empty()) return {};
  return errors +
         "WARNING: ACL errors detected, no change to the previously active ACL rules was performed";
}

std::string FormatAclFile(const std::vector<AclUserRef>& users) {
  std::string text;
  for (const AclUserRef& user : users) {
    const std::string name = NameNeedsQuotes(user->name) ? QuoteRule(user->name) : user->name;
    text += "user " + name + " " + WithBinaryRulesEscaped(user->Describe(AclForm::kSaved)) + "\n";
  }
  return text;
}

Status AddConfiguredUser(std::string_view definition, const AclRuleContext& context,
                         AclUserTable* users) {
  std::vector<std::string> words;
  if (!SplitArgs(definition, &words)) {
    return {StatusCode::kInvalidArgument, "unbalanced quotes in the definition of a user"};
  }
  if (words.empty() || HasBlanks(words[0])) {
    return {StatusCode::kInvalidArgument, "a user's name may not be empty or contain blanks"};
  }
  if (LooksLikeDefault(words[0]) && !WasSaved(definition))
    return {StatusCode::kInvalidArgument, std::string(kNotDefault)};
  AclUserRules user = NewUser(context);
  std::vector<std::string> rules;
  if (JoinSelectors({words.begin() + 1, words.end()}, &rules) != nullptr) {
    return {StatusCode::kInvalidArgument,
            "unmatched parenthesis in a selector of the user " + words[0]};
  }
  for (const std::string& word : rules) {
    const std::string rule = Unquoted(word);
    const AclError error = ApplyAclRule(rule, context, &user);
    if (error == AclError::kNone) continue;
    const std::string shown = WithoutPassword(rule) == rule ? " '" + rule + "'" : "";
    return {StatusCode::kInvalidArgument,
            fmt::format("wrong rule{} for the user {}: {}", shown, words[0], AclErrorText(error))};
  }
  users->insert_or_assign(words[0], std::move(user));
  return {};
}

std::string FormatConfiguredUser(const AclUser& user) {
  const std::string rules = user.Describe(AclForm::kSaved);
  std::vector<std::string_view> plain = SplitAtBlanks(rules);
  plain.insert(plain.begin(), user.name);
  std::vector<std::string> words;
  for (const std::string_view word : plain) {
    const bool begins_comment = word.starts_with(';') || word == "#";
    const bool misread = NeedsQuotes(word) || begins_comment || !IsUtf8Text(word);
    words.push_back(misread ? QuoteRule(word) : std::string(word));
  }
  return fmt::to_string(fmt::join(words, " "));
}

config::Rows UserRows(UserOptions& o) {
  using namespace config;  // NOLINT(google-build-using-namespace)
  return {
      Text("network.requirepass", &o.password, "", kRedis | kMutable | kSecret | kShown | kBasic,
           "Password of the user \"default\", which clients use unless AUTH or HELLO names another "
           "user; "
           "empty: none. Equal on all nodes."),
      Row(OptionType::kLines, "network.user", &o.lines, "", kRedis | kSecret,
          "An ACL user, as \"alice on >password ~cached:* +@read\". Use one line per user. Equal "
          "on "
          "all nodes."),
      Text("network.aclfile", &o.file, "", kRedis | kPath | kReread,
           "File with ACL users, used by ACL LOAD and ACL SAVE. Cannot be combined with user "
           "lines. Empty: none."),
      Enum("network.acl-pubsub-default", Via<ToAllChannels>(&o.context.all_channels),
           "resetchannels", "allchannels|resetchannels", kRedis | kMutable,
           "Channels that a new ACL user may use."),
      Int("network.acllog-max-len", &o.log_entries_max, "128", 0, kUnbounded, kRedis | kMutable,
          "Maximum number of entries in ACL LOG."),
  };
}

std::optional<config::Conflict> FindConflict(const UserOptions& options) {
  if (options.file.empty() || options.lines.empty()) return std::nullopt;
  return config::Conflict{"aclfile", "there are `user` lines as well", "one of the two"};
}

namespace {

// Returns the users of the aclfile or of the `user` lines. `config` only locates errors.
Result<AclUserTable> ReadListedUsers(const config::Config& config, const UserOptions& options) {
  const auto refuse = [&config](std::string_view option, std::string_view why) {
    return Status(StatusCode::kConfig, fmt::format("{}: {}", config.Where(option), why));
  };
  Result<AclUserTable> users =
      options.file.empty() ? Result<AclUserTable>(AclUserTable()) : ReadAclFile(options);
  if (!users.ok()) return refuse("aclfile", users.status().message());
  config::ErrorList errors;
  for (const std::string& line : options.lines) {
    const size_t before = users->size();
    if (const Status added = AddConfiguredUser(line, options.context, &*users); !added.ok()) {
      errors.Add(refuse("user", added.message()));
    } else if (users->size() == before) {
      errors.Add(
          refuse("user", "Duplicate user found. A user can only be defined once in config files"));
    }
  }
  KIWI_RETURN_IF_ERROR(errors.status());
  return users;
}

Result<AclUserTable> ReadUsersOf(const config::Config& config, const UserOptions& options) {
  KIWI_ASSIGN_OR_RETURN(AclUserTable users, ReadListedUsers(config, options));
  if (!options.password.empty()) users.try_emplace(std::string(kDefaultUser), OpenUser());
  ApplyRequirepass(options, &users);
  return users;
}

}  // namespace

Result<AclUserTable> ReadConfiguredUsers(const config::Config& config) {
  return ReadUsersOf(config, config.Read(UserRows));
}

std::vector<std::string> DescribeConfiguredUsers(const config::Config& config) {
  const UserOptions options = config.Read(UserRows);
  const Result<AclUserTable> users = ReadListedUsers(config, options);
  std::vector<std::string> lines;
  if (!users.ok()) return lines;
  if (OverrulesPassword(options, *users)) lines.emplace_back(kOverruled);
  for (const auto& [name, rules] : *users) {
    if (name == kDefaultUser && rules.nopass && !options.password.empty())
      lines.emplace_back("the user default needs the password of requirepass, despite its nopass");
    const std::vector<std::string_view> withheld = AclPermissions(rules).WithheldCommands();
    if (withheld.empty()) continue;
    lines.push_back(fmt::format(
        "the user {} is denied commands of Redis, and therefore also these of Kiwi, unless you "
        "grant them by name: {}",
        name, fmt::join(withheld, " ")));
  }
  return lines;
}

ConfiguredUsers::ConfiguredUsers(AclUsers* users, const config::Config* config, AclUserTable table)
    : users_(*users),
      config_(*config),
      table_(std::move(table)),
      password_file_hash_(PasswordFileHash(*config)),
      password_(config->Read(UserRows).password) {
  const UserOptions options = config->Read(UserRows);
  const Result<AclUserTable> listed = ReadListedUsers(*config, options);
  lists_default_ = listed.ok() && listed->contains(kDefaultUser);
  if (lists_default_ && OverrulesPassword(options, *listed)) KIWI_LOG(kWarn, "{}", kOverruled);
}

void ConfiguredUsers::SetOptions(const UserOptions& options) {
  users_.SetAllChannels(options.context.all_channels);
  users_.log().SetMaxLength(options.log_entries_max);
}

void ConfiguredUsers::HoldDefault() {
  if (const auto it = table_.find(kDefaultUser); it != table_.end()) users_.HoldDefault(it->second);
}

bool ConfiguredUsers::DetectLocalPassword() {
  const auto it = table_.find(kDefaultUser);
  holds_ = it != table_.end() && !(it->second.on && it->second.nopass) &&
           users_.StoredDefaultUserIsOpen();
  return holds_;
}

void ConfiguredUsers::ReleaseIfReplicated() {
  if (!holds_ || users_.StoredDefaultUserIsOpen()) return;
  users_.ReleaseDefault();
  holds_ = false;
}

bool ConfiguredUsers::IgnoresPassword() const {
  return !password_.empty() && users_.Authenticate(kDefaultUser, password_) == nullptr;
}

std::string_view ConfiguredUsers::Difference(const std::string& name) const {
  const AclUserRef present = users_.Find(name);
  const auto wanted = table_.find(name);
  if (name == kDefaultUser && holds_) return "the cluster has no password";
  if (name == kDefaultUser && IgnoresPassword()) return "requirepass is not its password";
  if (wanted != table_.end()) {
    if (present == nullptr) return "the cluster has no such user";
    return present->rules == wanted->second ? "" : "the cluster has other rules or passwords";
  }
  if (name == kDefaultUser) return present->open() ? "" : "only the cluster has a password";
  return present == nullptr ? "" : "the configuration lacks the user, but the cluster keeps it";
}

void ConfiguredUsers::ReportDifferences(const keyspace::Metadata& metadata) {
  const bool complete = config_.Read(UserRows).lists_users();
  std::set<std::string> names = {std::string(kDefaultUser)};
  for (const auto& [name, rules] : table_) names.insert(name);
  for (const AclUserRef& user : users_.All()) {
    if (complete || CameFromFile(metadata, user->name)) names.insert(user->name);
  }
  MutexLock lock(mu_);
  for (const std::string& name : names) {
    const std::string_view difference = Difference(name);
    if (difference.empty()) continue;
    KIWI_LOG(kWarn, "this node's configuration of an ACL user is not in force: {} user={}",
             difference, name);
    unapplied_.push_back(name);
  }
}

std::vector<std::string> ConfiguredUsers::Unapplied() {
  MutexLock lock(mu_);
  for (const std::string& name : std::exchange(unapplied_, {})) {
    if (!Difference(name).empty()) unapplied_.push_back(name);
  }
  return unapplied_;
}

void ConfiguredUsers::NoteFilesInForce() {
  std::string password = config_.Read(UserRows).password;
  MutexLock lock(mu_);
  password_ = std::move(password);
  const bool ignored = IgnoresPassword() || holds_;
  std::erase_if(unapplied_,
                [ignored](const std::string& name) { return !ignored || name != kDefaultUser; });
}

Result<AclUserTable> ConfiguredUsers::ReadFile() const {
  const UserOptions options = config_.Read(UserRows);
  if (options.file.empty()) return Status(StatusCode::kNotFound, std::string(kNoAclFile));
  KIWI_ASSIGN_OR_RETURN(AclUserTable users, ReadAclFile(options));
  if (!OverrulesPassword(options, users)) {
    ApplyRequirepass(options, &users);
  } else if (users.find(kDefaultUser)->second.passwords != users_.Default()->rules.passwords) {
    return Status(StatusCode::kInvalidArgument,
                  options.file +
                      " gives the user default other passwords than requirepass, which decides "
                      "them. Remove them from the file, or remove requirepass");
  }
  return users;
}

Result<AclUserTable> ConfiguredUsers::ReadNextTable() const {
  UserOptions next_start = config_.Read(UserRows);
  next_start.password = config_.Configured("requirepass").value_or(config::Value()).text;
  next_start.lines = config_.Configured("user").value_or(config::Value()).words;
  return ReadUsersOf(config_, next_start);
}

namespace {

Status WriteFileRecord(commands::Context& ctx, RecordMode mode, const AclUserTable& users,
                       bool has_record) {
  if (ctx.server->feature_level() < keyspace::kLevelOfVersion14 ||
      (has_record && AreRecorded(ctx.keyspace.metadata(), mode, users)))
    return {};
  const std::vector<std::string> write = MakeRecordUsersCommand(mode, users);
  const std::vector<std::string_view> args(write.begin(), write.end());
  const std::string reply = ctx.server->keyspace->Write(0, args);
  if (reply.starts_with('+')) return {};
  const std::string cause =
      reply.empty() ? "not allowed inside a transaction" : reply.substr(1, reply.find('\r') - 1);
  return {StatusCode::kUnavailable,
          fmt::format("The file was written, but the cluster could not record its users ({}). "
                      "Repeat the command outside a transaction, while the cluster has a leader",
                      cause)};
}

}  // namespace

Status ConfiguredUsers::RecordSavedFile(commands::Context& ctx, bool has_record) {
  NoteTableOutdated();
  KIWI_ASSIGN_OR_RETURN(const AclUserTable users, ReadNextTable());
  return WriteFileRecord(ctx, RecordMode::kSaved, users, has_record);
}

Status ConfiguredUsers::RecordSavedPassword(commands::Context& ctx) {
  const UserOptions options = config_.Read(UserRows);
  if (options.password.empty() || !password_file_hash_.empty() ||
      !IsPasswordInForce(options.password))
    return {};
  // The aclfile may have edits that are not in force, so its own default user is not recorded.
  const Result<AclUserTable> listed = ReadAclFile(options);
  if (!listed.ok() || listed->contains(kDefaultUser)) return {};
  const AclUserRules saved = DefaultUserOf(options);
  const auto started = table_.find(kDefaultUser);
  if (times_outdated() != 0 || started == table_.end() || started->second != saved)
    NoteTableOutdated();
  return WriteFileRecord(ctx, RecordMode::kPassword, {{std::string(kDefaultUser), saved}},
                         /*has_record=*/true);
}

namespace {

std::vector<std::string> KnownFileCommandOf(std::string_view text) {
  return {std::string(kKnownFileCommand), std::to_string(Checksum64(text))};
}

}  // namespace

bool ConfiguredUsers::is_cache() const { return config_.GetText("storage.backend") == "memory"; }

std::vector<std::string> ConfiguredUsers::MakeKnownFileCommand() const {
  const std::string path = config_.Read(UserRows).file;
  if (path.empty() || !is_cache()) return {};
  const Result<std::string> text = config::ReadConfigFile(path);
  return text.ok() ? KnownFileCommandOf(*text) : std::vector<std::string>();
}

std::vector<std::string> ConfiguredUsers::MakeEditedUsersCommand() const {
  const std::vector<std::string> known = MakeKnownFileCommand();
  const UserOptions options = config_.Read(UserRows);
  Result<AclUserTable> users = ReadAclFile(options);
  if (known.empty() || !users.ok()) return {};
  ApplyRequirepass(options, &*users);
  std::vector<std::string> write = MakeUsersCommand(kEditedUsersCommand, *users);
  write.insert(write.begin() + 1, known.back());
  return write;
}

Status ConfiguredUsers::SaveFile(LogWrite log_write) {
  const std::string path = config_.Read(UserRows).file;
  if (path.empty()) return {StatusCode::kNotFound, std::string(kNoAclFile)};
  const std::vector<AclUserRef> users = users_.All();
  const std::string text = FormatAclFile(users);
  if (is_cache()) KIWI_RETURN_IF_ERROR(log_write(KnownFileCommandOf(text)));
  const bool secret = std::ranges::any_of(
      users, [](const AclUserRef& user) { return !user->rules.passwords.empty(); });
  const Status written = secret ? ReplaceSecretFile(path, text) : storage::ReplaceFile(path, text);
  if (!written.ok()) {
    KIWI_LOG(kWarn, "cannot write the ACL file error=\"{}\"", written.ToString());
    return {StatusCode::kIo,
            "There was an error trying to save the ACLs. Please check the server logs for more "
            "information"};
  }
  NoteFilesInForce();
  return {};
}

std::vector<std::string> ConfiguredUsers::Lines() const {
  const UserOptions options = config_.Read(UserRows);
  if (!options.file.empty()) return {};
  // Omit the default user if requirepass describes it fully, unless the configuration already has a
  // `user` line for it. That line may be in an included file, where CONFIG REWRITE cannot delete
  // it, so a new line must override it.
  AclUserTable listed;
  for (const std::string& line : options.lines)
    (void)AddConfiguredUser(line, options.context, &listed);
  std::vector<std::string> lines;
  for (const AclUserRef& user : users_.All()) {
    const bool implied = user->name == kDefaultUser && user->rules == DefaultUserOf(options);
    if (!implied || listed.contains(kDefaultUser)) lines.push_back(FormatConfiguredUser(*user));
  }
  return lines;
}

bool ConfiguredUsers::IsPasswordInForce(const std::string& password) const {
  const AclUserRef user = users_.Default();
  if (password.empty()) return user->rules.nopass;
  return std::ranges::count(user->rules.passwords, HashPassword(password)) > 0;
}

std::vector<std::string> ConfiguredUsers::MakePasswordCommand() const {
  const UserOptions options = config_.Read(UserRows);
  return MakeSetUserCommand(kDefaultUser, options.context, PasswordRules(options.password));
}

}  // namespace kiwi::acl

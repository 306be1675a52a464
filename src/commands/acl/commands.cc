// The ACL command. commands/acl/rules.h parses the rules, and commands/acl/permissions.h evaluates
// them. Users change through the Raft log (commands/acl/users.h), whereas ACL LOG is local to each
// node.
#include <openssl/rand.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <map>
#include <string>

#include "base/check.h"
#include "commands/acl/audit_log.h"
#include "commands/acl/file.h"
#include "commands/acl/users.h"
#include "commands/core/args.h"
#include "commands/core/budget.h"
#include "commands/core/feature_level.h"
#include "commands/core/introspection.h"
#include "commands/core/redact.h"
#include "commands/core/server_view.h"
#include "commands/core/session_view.h"
#include "commands/core/spec.h"
#include "config/config.h"
#include "config/secret.h"
#include "keyspace/feature_level.h"
#include "keyspace/slot_states.h"

namespace kiwi::commands {
namespace {

// --- users ---

void WhoAmI(Context& ctx) { ctx.reply.Bulk(ctx.session->user().name); }

void Users(Context& ctx) {
  const std::vector<acl::AclUserRef> users = ctx.server->users->All();
  ctx.reply.Array(users.size());
  for (const acl::AclUserRef& user : users) ctx.reply.Bulk(user->name);
}

void AclList(Context& ctx) {
  const std::vector<acl::AclUserRef> users = ctx.server->users->All();
  ctx.reply.Array(users.size());
  for (const acl::AclUserRef& user : users) {
    ctx.reply.Bulk("user " + user->name + " " + user->Describe());
  }
}

void ReplySelector(Context& ctx, const acl::AclUser& user, size_t index) {
  const acl::AclSelectorRules& selector = user.rules.selectors[index];
  const auto reply_rules = [&](std::string_view name, const std::vector<std::string>& rules) {
    ctx.reply.Bulk(name);
    ctx.reply.Bulk(fmt::to_string(fmt::join(rules, " ")));
  };
  reply_rules("commands", acl::CommandRules(selector));
  reply_rules("keys", acl::KeyPatternRules(selector));
  reply_rules("channels", acl::ChannelPatternRules(selector));
  const bool none = selector.databases && selector.databases->empty();
  reply_rules("databases", {none ? "" : acl::DatabaseRule(selector)});
}

void GetUser(Context& ctx) {
  const acl::AclUserRef user = ctx.server->users->Find(ctx.args[2]);
  if (user == nullptr) return ctx.reply.Null();
  const acl::AclUserRules& rules = user->rules;
  std::vector<std::string_view> flags = {rules.on ? "on" : "off"};
  if (rules.nopass) flags.emplace_back("nopass");
  flags.emplace_back(rules.skips_sanitize ? "skip-sanitize-payload" : "sanitize-payload");
  ctx.reply.Map(7 + (rules.priority ? 1 : 0) + (rules.max_clients != 0 ? 1 : 0) +
                (rules.work_limit != 0 ? 1 : 0));
  ctx.reply.Bulk("flags");
  ctx.reply.Set(flags.size());
  for (const std::string_view flag : flags) ctx.reply.Bulk(flag);
  ctx.reply.Bulk("passwords");
  ctx.reply.Array(rules.passwords.size());
  for (const std::string& hash : rules.passwords) ctx.reply.Bulk(hash);
  ReplySelector(ctx, *user, 0);
  ctx.reply.Bulk("selectors");
  ctx.reply.Array(rules.selectors.size() - 1);
  for (size_t i = 1; i < rules.selectors.size(); ++i) {
    ctx.reply.Map(4);
    ReplySelector(ctx, *user, i);
  }
  // Some client libraries read the fields by position, so Kiwi's own come last.
  if (rules.priority) {
    ctx.reply.Bulk("priority");
    ctx.reply.Bulk(scheduler::PriorityName(*rules.priority));
  }
  if (rules.max_clients != 0) {
    ctx.reply.Bulk(acl::kMaxClientsRule);
    ctx.reply.Integer(static_cast<int64_t>(rules.max_clients));
  }
  if (rules.work_limit != 0) {
    ctx.reply.Bulk(acl::kWorkLimitRule);
    ctx.reply.Integer(rules.work_limit);
  }
}

// Returns false, after an error reply, if some member cannot store the rule `name` yet.
bool CheckRuleIsKnown(Context& ctx, std::string_view name, uint64_t needed_level) {
  const uint64_t level = ctx.server->feature_level();
  if (level >= needed_level) return true;
  ctx.reply.Error(FeatureLevelError(name, needed_level, level));
  return false;
}

bool CheckRuleIsKnown(Context& ctx, std::string_view rule) {
  if (acl::IsPriorityRule(rule))
    return CheckRuleIsKnown(ctx, "priority", keyspace::kLevelOfVersion13);
  return !acl::IsLimitRule(rule) ||
         CheckRuleIsKnown(ctx, rule.substr(0, rule.find('=')), keyspace::kLevelOfVersion14);
}

bool CheckRulesAreKnown(Context& ctx, const acl::AclUserRules& user) {
  if (user.priority && !CheckRuleIsKnown(ctx, "priority", keyspace::kLevelOfVersion13))
    return false;
  return !user.has_limits() ||
         CheckRuleIsKnown(ctx, user.max_clients != 0 ? acl::kMaxClientsRule : acl::kWorkLimitRule,
                          keyspace::kLevelOfVersion14);
}

// Returns false, after an error reply, if the raft port would bypass a password.
bool CheckPasswordWouldProtect(Context& ctx) {
  const config::Config* const options = ctx.server->config;
  const auto text_of = [options](std::string_view name) { return options->GetText(name); };
  if (options == nullptr || !config::RaftPortAdmitsAnyone(text_of)) return true;
  ctx.reply.Error("ERR " + std::string(config::kPasswordNeedsSecret));
  return false;
}

// A cache that heals must not mistake a file that is older than its users for an edited one.
Status RecordFile(Context& ctx, const std::vector<std::string>& write) {
  if (write.empty()) return {};
  const std::vector<std::string_view> args(write.begin(), write.end());
  if (ctx.server->keyspace->Write(0, args).starts_with('+')) return {};
  return {StatusCode::kUnavailable,
          "A cache saves its ACL file only outside transactions, and while it has a leader"};
}

// Executes `write` and passes its reply on to the client. If the write deletes the client's own
// user, closes the connection after the reply. Returns true if the write succeeded.
bool ChangeUsers(Context& ctx, const std::vector<std::string>& write) {
  std::vector<std::string> known;
  if (ctx.server->configured_users != nullptr)
    known = ctx.server->configured_users->MakeKnownFileCommand();
  acl::AclUsers& users = *ctx.server->users;
  const acl::AclUsers::Exemption exemption(&users, ctx.session->id());
  const std::vector<std::string_view> args(write.begin(), write.end());
  const std::string reply = ctx.server->keyspace->Write(0, args);
  if (reply.empty()) {
    ctx.reply.Error("ERR users cannot be changed inside a transaction");
    return false;
  }
  ctx.reply.buffer() += reply;
  if (!users.Exists(ctx.session->user())) ctx.session->CloseAfterReply();
  if (reply.starts_with('-')) return false;
  (void)RecordFile(ctx, known);  // Without the metadata item, a healing may load the file.
  return true;
}

// Returns true if applying the rules would take too long. Applying is quadratic, because each new
// rule is compared with all existing ones, and it runs on every node.
bool AreTooManyRules(const std::vector<std::string>& rules, const acl::AclUserRules& user) {
  constexpr uint64_t kComparedBytesMax = 10'000'000'000;
  uint64_t words = 0;
  uint64_t bytes = acl::EncodeUser(user).size();
  for (const std::string& rule : rules) {
    const auto is_blank = [](char c) { return acl::HasBlanks({&c, 1}); };
    words += 1 + static_cast<uint64_t>(rule.starts_with('(') ? std::ranges::count_if(rule, is_blank)
                                                             : 0);
    bytes += rule.size();
  }
  return words * (bytes + words * kElementGrowth) > kComparedBytesMax;
}

// Validates the rules and hashes any passwords on this node first, so that the Raft log never
// contains an invalid rule or a plaintext password.
void SetUser(Context& ctx) {
  const std::string_view name = ctx.args[2];
  if (acl::HasBlanks(name)) {
    return ctx.reply.Error("ERR Usernames can't contain spaces or null characters");
  }
  const Args given = ctx.args.subspan(3);
  const std::vector<std::string_view> words(given.begin(), given.end());
  std::vector<std::string> rules;
  if (const std::string_view* open = acl::JoinSelectors(words, &rules); open != nullptr) {
    return ctx.reply.Error("ERR Unmatched parenthesis in acl selector starting at '" +
                           std::string(UpToNul(*open)) + "'.");
  }
  acl::AclUsers& users = *ctx.server->users;
  const acl::AclRuleContext context = users.rule_context();
  const acl::AclUserRef present = users.Find(name);
  acl::AclUserRules user = present != nullptr ? present->rules : acl::NewUser(context);
  if (AreTooManyRules(rules, user)) {
    return ctx.reply.Error("ERR Too many rules for one ACL SETUSER; add them in several calls");
  }
  for (const std::string& rule : rules) {
    const acl::AclError error = acl::ApplyAclRule(rule, context, &user);
    if (error == acl::AclError::kNone) continue;
    return ctx.reply.Error("ERR Error in ACL SETUSER modifier '" + std::string(UpToNul(rule)) +
                           "': " + std::string(acl::AclErrorText(error)));
  }
  for (const std::string& rule : rules) {
    if (!CheckRuleIsKnown(ctx, rule)) return;
  }
  if (name == acl::kDefaultUser && present->rules.on && present->rules.nopass &&
      !(user.on && user.nopass) && !CheckPasswordWouldProtect(ctx))
    return;
  const bool changed = ChangeUsers(ctx, acl::MakeSetUserCommand(name, context, rules));
  if (changed && name == acl::kDefaultUser && user.on && user.nopass) users.ReleaseDefault();
}

void DelUser(Context& ctx) {
  std::vector<std::string> write = {std::string(acl::kDeleteUsersCommand)};
  for (const std::string_view name : ctx.args.subspan(2)) {
    if (name == acl::kDefaultUser) {
      return ctx.reply.Error("ERR The 'default' user cannot be removed");
    }
    write.emplace_back(name);
  }
  ChangeUsers(ctx, write);
}

void ReplyFileStatus(Context& ctx, const Status& status) {
  status.ok() ? ctx.reply.Ok() : ctx.reply.Error("ERR " + std::string(status.message()));
}

void AuditLoad(Context& ctx, const std::vector<acl::AclUserRef>& before) {
  if (ctx.server->audit == nullptr) return;
  // Each user's old digest XOR its new digest, so 0 means that the user is unchanged.
  std::map<std::string, uint64_t> digests;
  for (const acl::AclUserRef& user : before) digests[user->name] = user->digest;
  for (const acl::AclUserRef& user : ctx.server->users->All()) digests[user->name] ^= user->digest;
  std::vector<std::string> changed;
  for (const auto& [name, digest] : digests) {
    if (digest != 0) changed.push_back(name);
  }
  const std::string address = ctx.session->Describe().address;
  ctx.server->audit->AddUsersLoaded(
      {.id = ctx.session->id(), .address = address, .user = ctx.session->user().name}, changed);
}

void Load(Context& ctx) {
  const Result<acl::AclUserTable> loaded = ctx.server->configured_users->ReadFile();
  if (!loaded.ok()) return ReplyFileStatus(ctx, loaded.status());
  for (const auto& [name, rules] : *loaded) {
    if (!CheckRulesAreKnown(ctx, rules)) return;
  }
  acl::AclUsers& users = *ctx.server->users;
  const std::vector<acl::AclUserRef> before = users.All();
  ctx.server->configured_users->NoteTableOutdated();
  if (!ChangeUsers(ctx, acl::MakeUsersCommand(acl::kReplaceUsersCommand, *loaded))) return;
  if (loaded->contains(acl::kDefaultUser)) users.ReleaseDefault();
  ctx.server->configured_users->NoteFilesInForce();
  AuditLoad(ctx, before);
}

void AclSave(Context& ctx) {
  acl::ConfiguredUsers& configured = *ctx.server->configured_users;
  const Status saved =
      configured.SaveFile([&ctx](const auto& write) { return RecordFile(ctx, write); });
  const bool has_record = !ctx.keyspace.slots().sharded();
  ReplyFileStatus(ctx, saved.ok() ? configured.RecordSavedFile(ctx, has_record) : saved);
}

// --- permissions ---

void ReplyCommandNames(Context& ctx, const std::vector<std::string_view>& names) {
  ctx.reply.Array(names.size());
  for (const std::string_view name : names) ctx.reply.Bulk(name);
}

void Cat(Context& ctx) {
  if (ctx.args.size() > 3) {
    return ReplySubcommandError(ctx, "ACL");
  }
  if (ctx.args.size() == 2) return ReplyCommandNames(ctx, CategoryNames(~uint32_t{0}));
  const std::optional<Category> category = CategoryByName(ctx.args[2]);
  if (!category) {
    return ctx.reply.Error("ERR Unknown category '" + std::string(UpToNul(ctx.args[2])) + "'");
  }
  std::vector<std::string_view> names;
  for (const Command& command : CommandTable::Get().commands()) {
    if (!IsPublic(command)) continue;
    if (AclCategories(*command.spec) & *category) names.push_back(command.full_name);
    for (const Command& subcommand : command.subcommands) {
      if (AclCategories(*subcommand.spec) & *category) names.push_back(subcommand.full_name);
    }
  }
  ReplyCommandNames(ctx, names);
}

void DryRun(Context& ctx) {
  const acl::AclUserRef user = ctx.server->users->Find(ctx.args[2]);
  if (user == nullptr) {
    return ctx.reply.Error("ERR User '" + std::string(UpToNul(ctx.args[2])) + "' not found");
  }
  const Args args = ctx.args.subspan(3);
  const Command* const command = CommandTable::Get().Find(args);
  if (command == nullptr || command->Is(kInternal)) {
    return ctx.reply.Error("ERR Command '" + std::string(UpToNul(args[0])) + "' not found");
  }
  if (!CommandTable::ArityOk(*command, args.size())) {
    return ctx.reply.Error(CommandTable::ArityError(*command));
  }
  const acl::Denied denied = user->permissions.Check(*command, args, ctx.db.index());
  const std::string begin = "User " + user->name + " has no permissions to ";
  switch (denied.kind) {
    case acl::DeniedKind::kKey:
      return ctx.reply.Bulk(begin + "access the '" + denied.object + "' key");
    case acl::DeniedKind::kChannel:
      return ctx.reply.Bulk(begin + "access the '" + denied.object + "' channel");
    case acl::DeniedKind::kDatabase:
      return ctx.reply.Bulk(
          begin + "access database " +
          (denied.object == command->full_name ? std::string(args[0]) : denied.object));
    case acl::DeniedKind::kCommand:
      return ctx.reply.Bulk(begin + "run the '" + denied.object + "' command");
    default:
      break;
  }
  const IndirectDenial check = command->spec->indirect_denial;
  const std::string_view error =
      check != nullptr ? check({*ctx.server, user->permissions, *command, args, ctx.db.index()})
                       : std::string_view();
  if (error.empty()) return ctx.reply.Ok();
  ctx.reply.Bulk(begin + std::string(error.substr(kNoPermissionsTo.size())));
}

void GenPass(Context& ctx) {
  constexpr int64_t kBitsMax = 4096;
  int64_t bits = 256;
  if (ctx.args.size() > 3) return ReplySubcommandError(ctx, "ACL");
  if (ctx.args.size() == 3 && !IntArg(ctx, ctx.args[2], &bits)) return;
  if (bits <= 0 || bits > kBitsMax) {
    return ctx.reply.Error(
        "ERR ACL GENPASS argument must be the number of bits for the output password, a positive "
        "number up to 4096");
  }
  const auto digits = static_cast<size_t>((bits + 3) / 4);
  std::string password(digits, '\0');
  KIWI_CHECK(
      RAND_bytes(reinterpret_cast<unsigned char*>(password.data()), static_cast<int>(digits)) == 1,
      "OpenSSL gives no random bytes");
  for (char& c : password) c = "0123456789abcdef"[c & 15];
  ctx.reply.Bulk(password);
}

// --- ACL LOG ---

std::string_view ContextName(acl::AclContext context) {
  switch (context) {
    case acl::AclContext::kTopLevel:
      return "toplevel";
    case acl::AclContext::kMulti:
      return "multi";
    case acl::AclContext::kScript:
      return "lua";
  }
  return "unknown";
}

void AclShowLog(Context& ctx) {
  acl::AclLog& log = ctx.server->users->log();
  int64_t count = 10;
  if (ctx.args.size() > 3) return ReplySubcommandError(ctx, "ACL");
  if (ctx.args.size() == 3 && EqualsIgnoreCase(ctx.args[2], "reset")) {
    log.Reset();
    return ctx.reply.Ok();
  }
  if (ctx.args.size() == 3 && !IntArg(ctx, ctx.args[2], &count)) return;
  const int64_t now_ms = ctx.server->clock->WallMs();
  const auto entries = log.Newest(static_cast<size_t>(std::max<int64_t>(count, 0)));
  ctx.reply.Array(entries.size());
  for (const acl::AclLogEntry& entry : entries) {
    ctx.reply.Map(10);
    ctx.reply.Bulk("count");
    ctx.reply.Integer(static_cast<int64_t>(entry.count));
    ctx.reply.Bulk("reason");
    ctx.reply.Bulk(acl::DeniedReason(entry.denied.kind));
    ctx.reply.Bulk("context");
    ctx.reply.Bulk(ContextName(entry.context));
    ctx.reply.Bulk("object");
    ctx.reply.Bulk(entry.denied.object);
    ctx.reply.Bulk("username");
    ctx.reply.Bulk(entry.user);
    ctx.reply.Bulk("age-seconds");
    ctx.reply.Double(static_cast<double>(now_ms - entry.unix_ms) / 1000);
    ctx.reply.Bulk("client-info");
    ctx.reply.Bulk(entry.client_info);
    ctx.reply.Bulk("entry-id");
    ctx.reply.Integer(static_cast<int64_t>(entry.id));
    ctx.reply.Bulk("timestamp-created");
    ctx.reply.Integer(entry.created_unix_ms);
    ctx.reply.Bulk("timestamp-last-updated");
    ctx.reply.Integer(entry.unix_ms);
  }
}

constexpr Flags kOpen = kNoScript | kLoading | kStale;
constexpr Flags kAdminOnly = kOpen | kAdmin;

constexpr std::string_view kPerUser = "O(N). Where N is the number of configured users.";

constexpr CommandSpec kAclSubcommands[] = {
    Spec("cat", Cat, -2, kOpen, kNoKeys,
         {"[category]", "6.0.0", "O(1) since the categories and commands are a fixed set.",
          "Lists the command categories, or the commands in one category."}),
    Spec("deluser", DelUser, -3, kAdminOnly, kNoKeys,
         {"username...", "6.0.0", "O(1) amortized time considering the typical user.",
          "Deletes users and closes their connections."},
         {.redact = redact::AclUser, .audited = {2, -1, 1}}),
    Spec("dryrun", DryRun, -4, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"username command [arg...]", "7.0.0", "O(1).",
          "Checks whether a user may run a command, without running it."}),
    Spec("genpass", GenPass, -2, kOpen, kNoKeys,
         {"[bits]", "6.0.0", "O(1)", "Returns a random password."}),
    Spec("getuser", GetUser, 3, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"username", "6.0.0",
          "O(N). Where N is the number of password, command and pattern rules that the user has.",
          "Returns the permissions of a user."},
         {.redact = redact::AclUser, .audited = {2, 2, 1}}),
    Help("6.0.0"),
    Spec("list", AclList, 2, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"", "6.0.0", kPerUser, "Returns all users with their rules."}),
    Spec("load", Load, 2, kAdminOnly, kNoKeys,
         {"", "6.0.0", kPerUser, "Replaces all users with those in the ACL file."}),
    Spec("log", AclShowLog, -2, kAdminOnly, kNoKeys,
         {"[count | RESET]", "6.0.0", "O(N) with N being the number of entries shown.",
          "Returns the commands and logins that this node has recently denied."}),
    Spec("save", AclSave, 2, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"", "6.0.0", kPerUser, "Writes all users to the ACL file."}, {.tips = kTipsForAllNodes}),
    Spec("setuser", SetUser, -3, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"username [rule...]", "6.0.0", "O(N). Where N is the number of rules provided.",
          "Creates or changes a user."},
         {.redact = redact::AclUser, .audited = {2, 2, 1}}),
    Spec("users", Users, 2, kAdminOnly | kReadsKeyspace, kNoKeys,
         {"", "6.0.0", kPerUser, "Returns the names of the users."}),
    Spec("whoami", WhoAmI, 2, kOpen, kNoKeys,
         {"", "6.0.0", "O(1)", "Returns the user that the connection is logged in as."}),
};

constexpr CommandSpec kAclCommands[] = {
    Container("acl", kAclSubcommands, "6.0.0", "Shows and changes users and what they may do."),
};

}  // namespace

Family AclCommands() { return {Group::kServer, kAclCommands}; }

}  // namespace kiwi::commands

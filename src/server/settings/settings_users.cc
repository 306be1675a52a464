#include "server/settings/settings_users.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>
#include <iterator>
#include <vector>

#include "acl/file.h"
#include "base/log.h"
#include "request/internal_write.h"
#include "request/thread_state.h"
#include "server/settings/cluster_users.h"
#include "storage/fs/filesystem.h"

namespace kiwi::server {

using acl::AclRuleContext;
using acl::AclUserTable;
using acl::kDefaultUser;
using config::Config;

namespace {

constexpr std::string_view kNoAclFile =
    "This instance is not configured to use an ACL file. You may want to specify users via the "
    "ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a configuration file "
    "set) in order to store users in the configuration.";

AclRuleContext ContextOf(const Config& config) {
  return {.all_channels = config.Get<"acl-pubsub-default">() == "allchannels"};
}

// What requirepass stands for, as rules for the default user.
std::vector<std::string> PasswordRules(const Config& config) {
  const std::string password = config.Get<"requirepass">();
  if (password.empty()) return {"resetpass", "nopass"};
  return {"resetpass", ">" + password};
}

acl::AclUserRules DefaultUserOf(const Config& config) {
  acl::AclUserRules user = acl::OpenUser();
  for (const std::string& rule : PasswordRules(config)) {
    (void)acl::ApplyAclRule(rule, ContextOf(config), &user);  // cannot be wrong
  }
  return user;
}

// Errors in Redis's words, empty if there are none.
std::string ReadAclFile(const Config& config, AclUserTable* users) {
  const std::string path = config.Get<"aclfile">();
  std::ifstream file(path, std::ios::binary);
  if (!file) {
    return "Error loading ACLs, opening file '" + path + "': " + std::strerror(errno);
  }
  const std::string text((std::istreambuf_iterator<char>(file)), std::istreambuf_iterator<char>());
  return acl::ParseAclFile(text, path, ContextOf(config), users);
}

bool IsInForce(const std::string& password, const acl::AclUsers& users) {
  const acl::AclUserRef user = users.Default();
  if (password.empty()) return user->rules.nopass;
  return std::ranges::count(user->rules.passwords, acl::HashPassword(password)) > 0;
}

Status ChangePassword(const Config& config, Components* parts) {
  if (request::HoldsStripes()) {
    return {StatusCode::kInvalidArgument, "this setting cannot be changed inside a transaction"};
  }
  KIWI_RETURN_IF_ERROR(request::ExecuteInternalChange(
      parts->engine->node(),
      acl::MakeSetUserCommand(kDefaultUser, ContextOf(config), PasswordRules(config))));
  parts->users.ReleaseDefault();
  return {};
}

// The `user` lines for CONFIG REWRITE. Without any users but what requirepass makes of the default one, there
// are none.
std::vector<std::string> UserLines(const Config& config, const acl::AclUsers& users) {
  if (!config.Get<"aclfile">().empty()) return {};
  std::vector<std::string> lines;
  for (const acl::AclUserRef& user : users.All()) {
    if (user->name == kDefaultUser && user->rules == DefaultUserOf(config)) continue;
    lines.push_back(acl::FormatConfiguredUser(*user));
  }
  return lines;
}

}  // namespace

Result<AclUserTable> ConfiguredUsers(const Config& config) {
  const AclRuleContext context = ContextOf(config);
  AclUserTable users;
  if (!config.Get<"aclfile">().empty()) {
    const std::string errors = ReadAclFile(config, &users);
    if (!errors.empty())
      return Status(StatusCode::kConfig, config.Where("aclfile") + ": " + errors);
  }
  for (const std::string& line : config.Get<"user">()) {
    const size_t before = users.size();
    Status added = acl::AddConfiguredUser(line, context, &users);
    if (added.ok() && users.size() == before) {
      added = {StatusCode::kInvalidArgument,
               "Duplicate user found. A user can only be defined once in config files"};
    }
    if (!added.ok()) {
      return Status(StatusCode::kConfig,
                    config.Where("user") + ": " + std::string(added.message()));
    }
  }
  // With an aclfile, Redis would ignore requirepass, and so admit everybody.
  if (!config.Get<"requirepass">().empty())
    users.try_emplace(std::string(kDefaultUser), DefaultUserOf(config));
  return users;
}

void BindUsers(Config* config, Components* parts) {
  const auto set_defaults = [parts](const Config& c) {
    parts->users.SetAllChannels(ContextOf(c).all_channels);
    parts->users.log().SetMaxLength(static_cast<size_t>(c.Get<"acllog-max-len">()));
    return Status();
  };
  (void)set_defaults(*config);
  config->OnChange({"acl-pubsub-default", "acllog-max-len"}, set_defaults);
  config->BindPassword(
      [parts](const std::string& password) { return IsInForce(password, parts->users); },
      [parts](const Config& c) { return ChangePassword(c, parts); });
  config->SetUsersInForce([config, parts] { return UserLines(*config, parts->users); });
}

Status LoadAclFile(const Config& config, acl::AclUsers& current, request::Engine& engine) {
  if (config.Get<"aclfile">().empty()) return {StatusCode::kNotFound, std::string(kNoAclFile)};
  if (request::HoldsStripes()) {
    return {StatusCode::kAborted, "users cannot be changed inside a transaction"};
  }
  AclUserTable users;
  std::string errors = ReadAclFile(config, &users);
  if (!errors.empty()) return {StatusCode::kInvalidArgument, std::move(errors)};
  KIWI_RETURN_IF_ERROR(request::ExecuteInternalChange(
      engine.node(), acl::MakeUsersCommand(acl::kReplaceUsersCommand, users)));
  if (users.contains(kDefaultUser)) current.ReleaseDefault();
  return {};
}

Status SaveAclFile(const std::string& path, const acl::AclUsers& users) {
  if (path.empty()) return {StatusCode::kNotFound, std::string(kNoAclFile)};
  const Status written = storage::ReplaceFile(path, acl::FormatAclFile(users.All()));
  if (written.ok()) return {};
  KIWI_LOG(kWarn, "cannot write the ACL file error=\"{}\"", written.ToString());
  return {StatusCode::kIo,
          "There was an error trying to save the ACLs. Please check the server logs for more "
          "information"};
}

}  // namespace kiwi::server

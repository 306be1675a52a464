// Tests ACL commands, rules and permissions. tests/integration/commands/acl_test.py compares more
// of them with redis-server.
#include <gtest/gtest.h>
#include <spdlog/fmt/fmt.h>

#include <algorithm>

#include "commands/acl/file.h"
#include "commands/acl/permissions.h"
#include "commands/acl/rules.h"
#include "commands/acl/users.h"
#include "commands/core/redact.h"
#include "commands/core/spec.h"
#include "keyspace/old_rules.h"
#include "unit/commands/fake_server.h"

namespace kiwi::acl {
namespace {

constexpr std::string_view kHashOfSecret =
    "2bb80d537b1da3e38bd30361aa855686bde0eacd7162fef6a25fe97bf527a25b";

AclUserRules UserOf(const std::vector<std::string>& rules) {
  AclUserRules user = NewUser({});
  for (const std::string& rule : rules) {
    EXPECT_EQ(ApplyAclRule(rule, {}, &user), AclError::kNone) << rule;
  }
  return user;
}

AclError ErrorOf(const std::string& rule, AclUserRules user = NewUser({})) {
  return ApplyAclRule(rule, {}, &user);
}

std::string Commands(const std::vector<std::string>& rules) {
  return fmt::to_string(fmt::join(CommandRules(UserOf(rules).selectors[0]), " "));
}

// Returns "" if the user may run the command, or else the denial, such as "command get", "key a" or
// "channel c".
std::string Refused(const std::vector<std::string>& rules, const std::vector<std::string>& words) {
  const std::vector<std::string_view> args(words.begin(), words.end());
  const commands::Command* const command = commands::CommandTable::Get().Find(args);
  EXPECT_NE(command, nullptr) << words[0];
  const Denied denied = AclPermissions(UserOf(rules)).Check(*command, args, 0);
  switch (denied.kind) {
    case DeniedKind::kNothing:
      return "";
    case DeniedKind::kCommand:
      return "command " + denied.object;
    case DeniedKind::kKey:
      return "key " + denied.object;
    default:
      return "channel " + denied.object;
  }
}

// --- rules ---

TEST(AclRules, PasswordsAreKeptAsHashes) {
  AclUserRules user = UserOf({">secret", ">other", ">secret"});
  ASSERT_EQ(user.passwords.size(), 2u);
  EXPECT_EQ(user.passwords[0], kHashOfSecret);
  EXPECT_EQ(ApplyAclRule("<other", {}, &user), AclError::kNone);
  EXPECT_EQ(ErrorOf("<other", user), AclError::kNoSuchPassword);
  EXPECT_EQ(ApplyAclRule("!" + std::string(kHashOfSecret), {}, &user), AclError::kNone);
  EXPECT_TRUE(user.passwords.empty());
  EXPECT_EQ(ErrorOf("#short"), AclError::kBadHash);
  EXPECT_EQ(ErrorOf("#" + std::string(64, 'A')), AclError::kBadHash);
  EXPECT_EQ(WithoutPassword(">secret"), "#" + std::string(kHashOfSecret));
  EXPECT_EQ(WithoutPassword("~>secret"), "~>secret");
}

TEST(AclRules, PatternsAfterAllAreRefused) {
  EXPECT_EQ(ErrorOf("~a", UserOf({"allkeys"})), AclError::kAfterAllKeys);
  EXPECT_EQ(ErrorOf("&a", UserOf({"&*"})), AclError::kAfterAllChannels);
  EXPECT_EQ(ErrorOf("%~a"), AclError::kSyntax);
  EXPECT_EQ(ErrorOf("%RR~a"), AclError::kSyntax);
  EXPECT_EQ(ErrorOf("~a b"), AclError::kSyntax);
  EXPECT_EQ(ErrorOf("nonsense"), AclError::kSyntax);
  EXPECT_EQ(KeyPatternRules(UserOf({"%R~a", "%W~a", "%w~b", "~c"}).selectors[0]),
            (std::vector<std::string>{"~a", "%W~b", "~c"}));
}

TEST(AclRules, NamesOfCommandsAreChecked) {
  EXPECT_EQ(ErrorOf("+nosuch"), AclError::kUnknownName);
  EXPECT_EQ(ErrorOf("+@nosuch"), AclError::kUnknownName);
  EXPECT_EQ(ErrorOf("-config|nosuch"), AclError::kUnknownName);
  EXPECT_EQ(ErrorOf("+config|get|port"), AclError::kArgOfSubcommand);
  EXPECT_EQ(ErrorOf("+select|"), AclError::kSyntax);
  EXPECT_EQ(ErrorOf("-select|0"), AclError::kUnknownName);
  EXPECT_EQ(ErrorOf("+_user-set"), AclError::kUnknownName) << "the server's own";
  // The applier accepts names that another version may know.
  AclUserRules user = NewUser({});
  EXPECT_EQ(ApplyAclRule("+nosuch", {.check_names = false}, &user), AclError::kNone);
  EXPECT_EQ(CommandRules(user.selectors[0]), std::vector<std::string>{"-@all"});
}

TEST(AclRules, RepeatedRulesDoNotPileUp) {
  AclUserRules user = NewUser({});
  for (int i = 0; i < 100; ++i) {
    for (const char* rule : {"+get", "-get", "+config|get", "+config", "+@read", "+select|0"}) {
      EXPECT_EQ(ApplyAclRule(rule, {}, &user), AclError::kNone);
    }
  }
  EXPECT_EQ(user.selectors[0].commands,
            (std::vector<std::string>{"-get", "+config", "+@read", "+select|0"}));
}

TEST(AclRules, EncodingRoundTrips) {
  const AclUserRules user =
      UserOf({"on", ">a", ">b", "~x", "%R~y", "&c", "+@all", "-get", "(+get ~z*)", "()",
              "priority=low", "maxclients=7", "apply-work-limit=1000"});
  AclUserRules read;
  const std::string encoded = EncodeUser(user);
  ASSERT_TRUE(DecodeUser(encoded, &read).ok());
  EXPECT_EQ(read, user);
  for (size_t size = 0; size < encoded.size(); ++size) {
    AclUserRules cut;
    EXPECT_FALSE(DecodeUser(encoded.substr(0, size), &cut).ok()) << size;
  }
  AclUserRules newer;
  EXPECT_EQ(DecodeUser("\x02", &newer).code(), StatusCode::kSerialization);
}

// Nodes of version 0.12 must compute the same digest of the item.
TEST(AclRules, UserWithoutPriorityKeepsItsEncoding) {
  using namespace std::string_view_literals;
  EXPECT_EQ(EncodeUser(UserOf({"on"})), "\1\14\1\0\0\0\1\6\0\0\0\0\0\0"sv);
}

TEST(AclRules, UserWithoutLimitsKeepsItsEncoding) {
  using namespace std::string_view_literals;
  EXPECT_EQ(EncodeUser(UserOf({"on", "priority=low"})), "\1\16\1\0\0\0\1\6\0\0\0\0\0\0\1\3"sv);
}

TEST(AclRules, RulesOfAnOldBackupKeepTheirMeaning) {
  AclUserRules old = UserOf({"on"});
  old.selectors[0].commands = {"+@all", "-raft.void", "-raft.snapshot"};
  AclUserRules read;
  ASSERT_TRUE(DecodeUser(EncodeUser(old), &read).ok());
  RenameCommands(&read);
  EXPECT_EQ(read, UserOf({"on", "+@all", "-raft.skip_poison", "-raft.checkpoint"}));
}

// --- permissions ---

TEST(AclPermissions, CommandsAndCategories) {
  EXPECT_EQ(Refused({}, {"get", "a"}), "command get");
  EXPECT_EQ(Refused({"~*", "+@read"}, {"get", "a"}), "");
  EXPECT_EQ(Refused({"~*", "+@read", "-@string"}, {"get", "a"}), "command get");
  EXPECT_EQ(Refused({"+@all", "-config|set"}, {"config", "set", "a", "b"}), "command config|set");
  EXPECT_EQ(Refused({"+@all", "-config|set"}, {"config", "get", "a"}), "");
  EXPECT_EQ(Refused({"+select|0"}, {"select", "0"}), "");
  EXPECT_EQ(Refused({"+select|0"}, {"select", "1"}), "command select");
  EXPECT_EQ(Refused({"+select|0", "-select"}, {"select", "0"}), "command select");
  EXPECT_EQ(Refused({}, {"auth", "x"}), "") << "always allowed";
}

TEST(AclPermissions, KeyPatternsDistinguishReadsAndWrites) {
  const std::vector<std::string> rules = {"+@all", "%R~r*", "%W~w*", "~rw*"};
  EXPECT_EQ(Refused(rules, {"get", "r1"}), "");
  EXPECT_EQ(Refused(rules, {"get", "w1"}), "key w1");
  EXPECT_EQ(Refused(rules, {"set", "w1", "v"}), "");
  EXPECT_EQ(Refused(rules, {"set", "w1", "v", "get"}), "key w1");
  EXPECT_EQ(Refused(rules, {"copy", "r1", "w1"}), "");
  EXPECT_EQ(Refused(rules, {"copy", "w1", "r1"}), "key w1");
  EXPECT_EQ(Refused(rules, {"exists", "w1", "r1"}), "");
  EXPECT_EQ(Refused(rules, {"exists", "x"}), "key x");
  EXPECT_EQ(Refused(rules, {"sort", "r1", "store", "r2"}), "key r2");
  EXPECT_EQ(Refused(rules, {"zunionstore", "w1", "2", "r1", "r2"}), "");
  EXPECT_EQ(Refused(rules, {"zunionstore", "w1", "2", "r1", "w2"}), "key w2");
  EXPECT_EQ(Refused(rules, {"bitfield", "r1", "get", "u8", "0"}), "");
  EXPECT_EQ(Refused(rules, {"bitfield", "r1", "set", "u8", "0", "1"}), "key r1");
}

TEST(AclPermissions, OneSelectorMustAllowWholeCall) {
  const std::vector<std::string> rules = {"(+get ~a)", "(+set ~b)"};
  EXPECT_EQ(Refused(rules, {"get", "a"}), "");
  EXPECT_EQ(Refused(rules, {"set", "b", "1"}), "");
  EXPECT_EQ(Refused(rules, {"get", "b"}), "key b") << "the command alone would be allowed";
  EXPECT_EQ(Refused(rules, {"del", "b"}), "command del");
}

TEST(AclPermissions, Channels) {
  const AclPermissions permissions(UserOf({"&news:*", "&exact"}));
  EXPECT_TRUE(permissions.AllowsChannel("news:1", false));
  EXPECT_FALSE(permissions.AllowsChannel("other", false));
  EXPECT_TRUE(permissions.AllowsChannel("news:*", true)) << "patterns must be allowed literally";
  EXPECT_FALSE(permissions.AllowsChannel("news:1*", true));
}

TEST(AclPermissions, UnrestrictedNeedsAllPermissions) {
  EXPECT_TRUE(AclPermissions(OpenUser()).unrestricted());
  EXPECT_TRUE(AclPermissions(UserOf({"+@all", "~*", "&*"})).unrestricted());
  EXPECT_FALSE(AclPermissions(UserOf({"+@all", "~*"})).unrestricted());
  EXPECT_FALSE(AclPermissions(UserOf({"+@all", "&*"})).unrestricted());
  EXPECT_FALSE(AclPermissions(UserOf({"+@all", "-get", "~*", "&*"})).unrestricted());
  EXPECT_TRUE(AclPermissions(UserOf({"(+@all ~* &*)"})).unrestricted());
}

TEST(AclPermissions, DescriptionKeepsRuleOrder) {
  EXPECT_EQ(Commands({}), "-@all");
  EXPECT_EQ(Commands({"+memory|doctor"}), "-@all +memory|doctor");
  EXPECT_EQ(Commands({"+memory|doctor", "+memory"}), "-@all +memory");
  EXPECT_EQ(Commands({"+@all", "-memory|doctor"}), "+@all -memory|doctor");
  EXPECT_EQ(Commands({"+@all", "+client|id"}), "+@all +client|id");
  EXPECT_EQ(Commands({"+@all", "-@hash", "+HGET", "-@hash"}), "+@all +hget -@hash");
  EXPECT_EQ(Commands({"+select|0"}), "-@all +select|0");
  for (const std::string_view category : commands::CategoryNames(~uint32_t{0})) {
    EXPECT_EQ(Commands({"+@" + std::string(category)}), "-@all +@" + std::string(category));
    EXPECT_EQ(Commands({"+@all", "-@" + std::string(category)}),
              "+@all -@" + std::string(category));
  }
}

// --- users ---

TEST(AclUsers, FollowTheMetadata) {
  keyspace::Keyspace keyspace(keyspace::KeyspaceOptions{.hash_seed = 7});
  AclUsers users;
  std::vector<std::string> deleted;
  users.SetOnChanged([&](const AclUser& user, const AclUser* now) {
    if (now == nullptr) deleted.push_back(user.name);
  });
  users.Follow(&keyspace.metadata());
  EXPECT_TRUE(users.Default()->open());
  EXPECT_TRUE(users.Default()->permissions.unrestricted());

  const uint64_t before = users.version();
  keyspace.metadata().Set("user:bob", EncodeUser(UserOf({"on", ">secret"})));
  EXPECT_GT(users.version(), before);
  EXPECT_EQ(users.Authenticate("bob", "wrong"), nullptr);
  const AclUserRef bob = users.Authenticate("bob", "secret");
  ASSERT_NE(bob, nullptr);
  keyspace.metadata().Set("user:bob", EncodeUser(UserOf({"off", ">secret"})));
  EXPECT_EQ(users.Authenticate("bob", "secret"), nullptr) << "off";
  EXPECT_TRUE(users.Exists(*bob)) << "changed, but the same user";
  keyspace.metadata().Remove("user:bob");
  keyspace.metadata().Set("user:bob", EncodeUser(UserOf({})));
  EXPECT_FALSE(users.Exists(*bob)) << "another one of that name";
  EXPECT_EQ(deleted, std::vector<std::string>{"bob"});
}

TEST(AclUsers, HeldDefaultUserOverridesMetadata) {
  keyspace::Keyspace keyspace(keyspace::KeyspaceOptions{.hash_seed = 7});
  AclUsers users;
  users.Follow(&keyspace.metadata());
  users.HoldDefault(UserOf({"on", ">secret", "+@all"}));
  EXPECT_FALSE(users.Default()->open());
  EXPECT_TRUE(users.StoredDefaultUserIsOpen());
  EXPECT_EQ(users.Authenticate("default", "x"), nullptr);
  EXPECT_NE(users.Authenticate("default", "secret"), nullptr);
  keyspace.metadata().Set("user:default", EncodeUser(UserOf({"on", ">other"})));
  EXPECT_EQ(users.Authenticate("default", "secret"), nullptr) << "the cluster has another password";
  keyspace.metadata().Set("user:default", EncodeUser(OpenUser()));
  EXPECT_FALSE(users.Default()->open());
  users.ReleaseDefault();
  EXPECT_TRUE(users.Default()->open());
}

TEST(AclLog, GroupsSimilarRefusals) {
  AclLog log;
  const Denied get{.kind = DeniedKind::kCommand, .object = "get"};
  log.Add({.denied = get, .user = "bob", .unix_ms = 1000});
  log.Add({.denied = get, .user = "alice", .unix_ms = 1000});
  log.Add({.denied = get, .user = "bob", .unix_ms = 50'000});
  ASSERT_EQ(log.Newest(10).size(), 2u);
  EXPECT_EQ(log.Newest(10)[0].user, "bob");
  EXPECT_EQ(log.Newest(10)[0].count, 2u);
  log.Add({.denied = get, .user = "bob", .unix_ms = 200'000});
  EXPECT_EQ(log.Newest(10).size(), 3u) << "more than a minute later";
  log.SetMaxLength(1);
  log.Add({.denied = get, .user = "eve", .unix_ms = 200'000});
  ASSERT_EQ(log.Newest(10).size(), 1u);
  log.Reset();
  EXPECT_TRUE(log.Newest(10).empty());
}

// --- files ---

TEST(AclFile, ReadsWhatItWrites) {
  AclUserTable users;
  const std::string text =
      "user alice on #" + std::string(kHashOfSecret) +
      " ~* resetchannels +@all\n\nuser bob off resetchannels -@all +get (~x resetchannels -@all "
      "+set)\n";
  EXPECT_EQ(ParseAclFile(text, "f", {}, &users), "");
  EXPECT_EQ(users.size(), 2u);
  std::vector<AclUserRef> refs;
  for (const auto& [name, rules] : users) refs.push_back(std::make_shared<AclUser>(name, 1, rules));
  AclUserTable again;
  EXPECT_EQ(ParseAclFile(FormatAclFile(refs), "f", {}, &again), "");
  EXPECT_EQ(FormatAclFile(refs).find("secret"), std::string::npos);
  EXPECT_EQ(again, users);
}

TEST(AclFile, ReportsAllErrors) {
  AclUserTable users;
  const std::string errors =
      ParseAclFile("alice on\nuser bob +nosuch\nuser bob on\nuser eve (+get\nuser joe >pw %x\n",
                   "f", {}, &users);
  EXPECT_NE(errors.find("f:1 should start with user keyword"), std::string::npos) << errors;
  EXPECT_NE(errors.find("f:2: Error in applying operation '+nosuch'"), std::string::npos) << errors;
  EXPECT_NE(errors.find("Duplicate user 'bob' found on line 3"), std::string::npos) << errors;
  EXPECT_NE(errors.find("f:4: Unmatched parenthesis"), std::string::npos) << errors;
  EXPECT_NE(errors.find("f:5: Syntax error"), std::string::npos) << errors;
  EXPECT_EQ(errors.find("pw"), std::string::npos) << errors;
}

// --- commands ---

class AclCommandTest : public commands::ServerCommandTest {};

TEST_F(AclCommandTest, SetUserLogsNoPassword) {
  EXPECT_EQ(Do("ACL SETUSER bob on >secret ~a* +get"), "OK");
  ASSERT_EQ(server.keyspace.written.size(), 1u);
  for (const std::string& arg : server.keyspace.written[0]) {
    EXPECT_EQ(arg.find("secret"), std::string::npos);
  }
  EXPECT_EQ(Do("ACL LIST"),
            "[\"user bob on sanitize-payload #" + std::string(kHashOfSecret) +
                " ~a* resetchannels -@all +get\", \"user default on nopass sanitize-payload ~* &* "
                "+@all\"]");
  EXPECT_EQ(Do("ACL USERS"), "[\"bob\", \"default\"]");
  EXPECT_EQ(Do("AUTH bob secret"), "OK");
  EXPECT_EQ(Do("ACL WHOAMI"), "\"bob\"");
}

TEST_F(AclCommandTest, WrongRulesChangeNothing) {
  EXPECT_EQ(
      Do("ACL SETUSER bob on +nosuch"),
      "-ERR Error in ACL SETUSER modifier '+nosuch': Unknown command or category name in ACL");
  EXPECT_EQ(Do("ACL SETUSER bob (+get ~a"),
            "-ERR Unmatched parenthesis in acl selector starting at '(+get'.");
  EXPECT_EQ(Do("ACL SETUSER \"a b\""), "-ERR Usernames can't contain spaces or null characters");
  EXPECT_TRUE(server.keyspace.written.empty());
  EXPECT_EQ(Do("ACL GETUSER bob"), "nil");
}

TEST_F(AclCommandTest, DeletingOwnUserRepliesThenCloses) {
  Do("ACL SETUSER bob on nopass +@all");
  EXPECT_EQ(Do("ACL DELUSER default"), "-ERR The 'default' user cannot be removed");
  EXPECT_EQ(Do("AUTH bob x"), "OK");
  EXPECT_EQ(Do("ACL DELUSER nobody"), "0");
  EXPECT_FALSE(session.closing);
  EXPECT_EQ(Do("ACL DELUSER bob bob"), "1");
  EXPECT_TRUE(session.closing);
}

TEST_F(AclCommandTest, FailedLoginsAreLogged) {
  EXPECT_EQ(Do("AUTH bob x"), "-WRONGPASS invalid username-password pair or user is disabled.");
  const std::string log = Do("ACL LOG");
  EXPECT_NE(log.find("\"reason\", \"auth\", \"context\", \"toplevel\", \"object\", \"AUTH\", "
                     "\"username\", \"bob\""),
            std::string::npos)
      << log;
  EXPECT_EQ(Do("ACL LOG RESET"), "OK");
  EXPECT_EQ(Do("ACL LOG"), "[]");
}

TEST_F(AclCommandTest, ListsTheDefaultUserAndCategories) {
  EXPECT_EQ(Do("ACL WHOAMI"), "\"default\"");
  EXPECT_EQ(Do("ACL USERS"), "[\"default\"]");
  EXPECT_EQ(Do("ACL CAT nosuch"), "-ERR Unknown category 'nosuch'");
  EXPECT_NE(Do("ACL CAT transaction").find("\"multi\", \"exec\""), std::string::npos);
}

TEST_F(AclCommandTest, GenPass) {
  const std::string first = Do("ACL GENPASS");
  EXPECT_EQ(first.size(), 66u);
  EXPECT_NE(Do("ACL GENPASS"), first);
  EXPECT_EQ(Do("ACL GENPASS 5").size(), 4u);
}

TEST_F(AclCommandTest, RulesAreSecrets) {
  const std::vector<std::string_view> args = {"acl", "setuser", "bob", ">secret"};
  const commands::Command& command = *commands::CommandTable::Get().Find(args);
  EXPECT_EQ(commands::RedactedArgs(command, args),
            (std::vector<std::string_view>{"acl", "setuser", "(redacted)", "(redacted)"}));
}

// --- users of a configuration ---

std::string Users(keyspace::Keyspace& keyspace) {
  std::string names;
  keyspace.metadata().ForEach(kUserItems,
                              [&](std::string_view name, const keyspace::Metadata::Text&) {
                                names += std::string(name.substr(kUserItems.size())) + " ";
                              });
  return names;
}

TEST_F(AclCommandTest, ALoadDoesNotPreemptTheFirstDefaultUser) {
  const std::vector<std::string_view> load = {kReplaceUsersCommand};
  EXPECT_TRUE(server.keyspace.Write(0, load).starts_with("-TRYAGAIN"));
  EXPECT_FALSE(UsersAreSettled(keyspace().metadata()));
}

TEST_F(AclCommandTest, AHeldPasswordIsListed) {
  server.acl_users.HoldDefault(UserOf({"on", ">secret", "+@all"}));
  EXPECT_FALSE(server.acl_users.All().front()->open());
}

TEST_F(AclCommandTest, ConfiguredUsersFollowTheirFile) {
  const auto apply = [&](std::string_view command, const AclUserTable& users) {
    const std::vector<std::string> write = MakeUsersCommand(command, users);
    const std::vector<std::string_view> args(write.begin(), write.end());
    EXPECT_EQ(server.keyspace.Write(0, args), "+OK\r\n");
  };
  const AclUserRules locked = UserOf({"on", ">secret", "+@all", "~*", "&*"});
  const AclUserTable file = {{"default", locked}, {"fromfile", locked}};
  apply(kFirstUsersCommand, file);
  EXPECT_TRUE(FileUsersInForce(keyspace().metadata(), file));
  Do("ACL SETUSER madelater on");
  EXPECT_EQ(Users(keyspace()), "default fromfile madelater ");
  apply(kFirstUsersCommand, {});
  EXPECT_EQ(Users(keyspace()), "default fromfile madelater ") << "the first one counts";
  EXPECT_FALSE(server.acl_users.Default()->open());

  apply(kFileUsersCommand, {});  // The configuration names no users.
  EXPECT_EQ(Users(keyspace()), "default madelater ");
  EXPECT_TRUE(server.acl_users.Default()->open());
  apply(kReplaceUsersCommand, {{"eve", locked}});
  EXPECT_EQ(Users(keyspace()), "default eve ");
}

// A guard holds the digest of the stored text, so an old entry must store the text that it did.
TEST(AclLevels, OldVersionsStoreNoPriorityAndNoLimitsOfAUser) {
  const auto digest_at = [](uint64_t level, const AclUserRules& user) {
    const std::vector<std::string> write = MakeUsersCommand(kFileUsersCommand, {{"job", user}});
    const std::vector<std::string_view> args(write.begin(), write.end());
    keyspace::Metadata metadata;
    std::string text;
    resp::ReplyWriter reply(&text, 2);
    ApplyUsersCommand(metadata, args, reply, level);
    EXPECT_EQ(text, "+OK\r\n");
    return UserDigest(metadata, "job");
  };
  const AclUserRules low = UserOf({"on", "priority=low"});
  const uint64_t plain = digest_at(keyspace::kLevelOfVersion12, UserOf({"on"}));
  EXPECT_EQ(digest_at(keyspace::kLevelOfVersion12, low), plain);
  EXPECT_NE(digest_at(keyspace::kLevelOfVersion13, low), plain);
  const AclUserRules limited = UserOf({"on", "maxclients=7", "apply-work-limit=1000"});
  EXPECT_EQ(digest_at(keyspace::kLevelOfVersion13, limited), plain);
  EXPECT_NE(digest_at(keyspace::kLevelOfVersion14, limited), plain);
}

}  // namespace
}  // namespace kiwi::acl

#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

using ConnectionTest = ServerCommandTest;

TEST_F(ConnectionTest, PingEchoSelectQuit) {
  EXPECT_EQ(Do("PING"), "PONG");
  EXPECT_EQ(Do("ping hello"), "\"hello\"");
  EXPECT_EQ(Do("PING a b"), "-ERR wrong number of arguments for 'ping' command");
  EXPECT_EQ(Do("ECHO hi"), "\"hi\"");
  EXPECT_EQ(Do("SELECT 3"), "OK");
  EXPECT_EQ(session.db(), 3);
  EXPECT_EQ(Do("SELECT 16"), "-ERR DB index is out of range");
  EXPECT_EQ(Do("SELECT x"), "-ERR value is not an integer or out of range");
  EXPECT_EQ(session.db(), 3);
  EXPECT_EQ(Do("QUIT"), "OK");
  EXPECT_TRUE(session.closing);
}

TEST_F(ConnectionTest, AuthChecksThePassword) {
  EXPECT_EQ(Do("AUTH x").substr(0, 47), "-ERR AUTH <password> called without any passwor");
  Do("ACL SETUSER default resetpass >secret");
  session.is_authenticated = false;
  EXPECT_EQ(Do("AUTH wrong"), "-WRONGPASS invalid username-password pair or user is disabled.");
  EXPECT_EQ(Do("AUTH root secret"),
            "-WRONGPASS invalid username-password pair or user is disabled.");
  EXPECT_FALSE(session.authenticated());
  EXPECT_EQ(Do("AUTH default secret"), "OK");
  EXPECT_TRUE(session.authenticated());
  EXPECT_EQ(Do("AUTH a b c"), "-ERR syntax error");
}

TEST_F(ConnectionTest, HelloChoosesTheProtocol) {
  const std::string reply = Do("HELLO 3 SETNAME worker");
  EXPECT_EQ(session.resp_version(), 3);
  EXPECT_EQ(session.name(), "worker");
  EXPECT_EQ(reply,
            "{\"server\": \"redis\", \"version\": \"7.4.0\", \"proto\": 3, \"id\": 7, \"mode\": "
            "\"standalone\", \"role\": \"master\", \"modules\": [{\"name\": \"ReJSON\", "
            "\"ver\": 80000, \"path\": \"\", \"args\": []}, {\"name\": \"search\", "
            "\"ver\": 21020, \"path\": \"\", \"args\": []}]}");
  EXPECT_EQ(Do("HELLO 4"), "-NOPROTO unsupported protocol version");
  EXPECT_EQ(Do("HELLO x"), "-ERR Protocol version is not an integer or out of range");
  EXPECT_EQ(Do("HELLO 2 SETNAME"), "-ERR Syntax error in HELLO option 'SETNAME'");
  EXPECT_EQ(session.resp_version(), 3);
  Do("HELLO");
  EXPECT_EQ(session.resp_version(), 3);
}

TEST_F(ConnectionTest, HelloRequiresAndAcceptsCredentials) {
  Do("ACL SETUSER default resetpass >secret");
  session.is_authenticated = false;
  EXPECT_EQ(Do("HELLO 3").substr(0, 50), "-NOAUTH HELLO must be called with the client alrea");
  EXPECT_EQ(session.resp_version(), 2);
  EXPECT_EQ(Do("HELLO 3 AUTH default nope"),
            "-WRONGPASS invalid username-password pair or user is disabled.");
  EXPECT_EQ(Do("HELLO 3 AUTH default secret").substr(0, 9), "{\"server\"");
  EXPECT_TRUE(session.authenticated());
}

}  // namespace
}  // namespace kiwi::commands

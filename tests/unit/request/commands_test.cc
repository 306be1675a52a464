#include <algorithm>

#include "unit/commands/fake_server.h"

namespace kiwi::commands {
namespace {

// Three clients are connected, and the first one sends the commands.
class ClientCommandTest : public ServerCommandTest {
 protected:
  ClientCommandTest() {
    for (const char* address : {"10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3"})
      server.clients.Add({.address = address}, [this](uint64_t id) { closed.push_back(id); });
    session.info = {.id = 1, .address = "10.0.0.1:1"};
  }

  std::vector<uint64_t> closed;
};

TEST_F(ClientCommandTest, Names) {
  EXPECT_EQ(Do("CLIENT GETNAME"), "nil");
  EXPECT_EQ(Do("CLIENT SETNAME \"two words\""),
            "-ERR Client names cannot contain spaces, newlines or special characters.");
  EXPECT_EQ(Do("CLIENT SETNAME w"), "OK");
  EXPECT_EQ(Do("CLIENT GETNAME"), "\"w\"");
  EXPECT_EQ(Do("CLIENT SETINFO lib-name kiwi-py"), "OK");
  EXPECT_EQ(Do("CLIENT SETINFO lib-ver \"1 2\""),
            "-ERR lib-ver cannot contain spaces, newlines or special characters.");
  EXPECT_EQ(Do("CLIENT SETINFO foo 1"), "-ERR Unrecognized option 'foo'");
  EXPECT_EQ(session.info.library_name, "kiwi-py");
  EXPECT_EQ(Do("RESET"), "RESET");
  EXPECT_EQ(Do("CLIENT GETNAME"), "nil");
}

TEST_F(ClientCommandTest, ConsistencyCanBeSetAndRead) {
  EXPECT_EQ(Do("CLIENT CONSISTENCY"), "\"linearizable\"");
  EXPECT_EQ(Do("CLIENT CONSISTENCY BOUNDED 500"), "OK");
  EXPECT_EQ(Do("CLIENT CONSISTENCY"), "\"bounded 500\"");
  EXPECT_EQ(Do("CLIENT CONSISTENCY any"), "OK");
  EXPECT_EQ(Do("CLIENT CONSISTENCY"), "\"any\"");
  const std::string arity = "-ERR wrong number of arguments for 'client|consistency' command";
  EXPECT_EQ(Do("CLIENT CONSISTENCY BOUNDED"), arity);
  EXPECT_EQ(Do("CLIENT CONSISTENCY ANY 5"), arity);
  EXPECT_EQ(Do("CLIENT CONSISTENCY BOUNDED 0"),
            "-ERR value is out of range, value must between 1 and 86400000");
  EXPECT_EQ(Do("CLIENT CONSISTENCY BOUNDED soon"), "-ERR value is not an integer or out of range");
  EXPECT_EQ(Do("CLIENT CONSISTENCY strong"),
            "-ERR consistency must be one of linearizable, bounded or any");
  EXPECT_EQ(Do("CLIENT CONSISTENCY"), "\"any\"") << "a refused level changes nothing";
  EXPECT_EQ(Do("CLIENT CONSISTENCY LINEARIZABLE"), "OK");
  EXPECT_EQ(Do("CLIENT CONSISTENCY"), "\"linearizable\"");
}

TEST_F(ClientCommandTest, PriorityCanBeSetAndRead) {
  EXPECT_EQ(Do("CLIENT PRIORITY"), "\"normal\"");
  EXPECT_EQ(Do("CLIENT PRIORITY HIGH"), "OK");
  EXPECT_EQ(Do("CLIENT PRIORITY"), "\"high\"");
  EXPECT_EQ(Do("CLIENT PRIORITY critical"), "-ERR priority must be one of high, normal or low");
}

TEST_F(ClientCommandTest, TraceAcceptsOrGeneratesAnId) {
  EXPECT_EQ(Do("CLIENT TRACE"), "nil");
  EXPECT_EQ(Do("CLIENT TRACE order-17"), "\"order-17\"");
  EXPECT_EQ(session.trace_id, "order-17");
  EXPECT_TRUE(Do("CLIENT TRACE \"two words\"").starts_with("-ERR a trace id has 1 to 64"));
  EXPECT_EQ(Do("CLIENT TRACE"), "\"order-17\"");
  EXPECT_EQ(Do("CLIENT TRACE ON").size(), 18u);
  EXPECT_NE(session.trace_id, "order-17");
  EXPECT_EQ(Do("CLIENT TRACE OFF"), "OK");
  EXPECT_EQ(session.trace_id, "");
}

TEST_F(ClientCommandTest, KillAcceptsAnAddressOrFilters) {
  EXPECT_EQ(Do("CLIENT KILL 1.2.3.4:5"), "-ERR No such client");
  EXPECT_EQ(Do("CLIENT KILL \"\""), "-ERR No such client");
  EXPECT_EQ(Do("CLIENT KILL 10.0.0.2:2"), "OK");
  EXPECT_EQ(Do("CLIENT KILL ID 3"), "1");
  EXPECT_EQ(closed, (std::vector<uint64_t>{2, 3}));
  EXPECT_EQ(Do("CLIENT KILL ID 1"), "0") << "SKIPME is the default";
  EXPECT_FALSE(session.closing);
  EXPECT_EQ(Do("CLIENT KILL ID 1 SKIPME no"), "1");
  EXPECT_TRUE(session.closing);
  EXPECT_EQ(Do("CLIENT KILL TYPE replica"), "0");
  EXPECT_EQ(Do("CLIENT KILL TYPE foo"), "-ERR Unknown client type 'foo'");
  EXPECT_EQ(Do("CLIENT KILL ID 0"), "-ERR client-id should be greater than 0");
  EXPECT_EQ(Do("CLIENT KILL USER bob"), "-ERR No such user 'bob'");
  EXPECT_EQ(Do("CLIENT KILL ID 8 ADDR"), "-ERR syntax error");
}

TEST_F(ClientCommandTest, ListAppliesFilters) {
  const std::string all = Do("CLIENT LIST");
  EXPECT_EQ(std::count(all.begin(), all.end(), '\n'), 3);
  EXPECT_NE(Do("CLIENT LIST ID 2 9").find("addr=10.0.0.2:2"), std::string::npos);
  EXPECT_EQ(Do("CLIENT LIST TYPE pubsub"), "\"\"");
  EXPECT_EQ(Do("CLIENT LIST ID x"), "-ERR syntax error");
  EXPECT_EQ(Do("CLIENT LIST foo"), "-ERR syntax error");
}

TEST_F(ClientCommandTest, PauseChecksItsArguments) {
  EXPECT_EQ(Do("CLIENT PAUSE x"), "-ERR timeout is not an integer or out of range");
  EXPECT_EQ(Do("CLIENT PAUSE -1"), "-ERR timeout is negative");
  EXPECT_EQ(Do("CLIENT PAUSE 1 READ"), "-ERR CLIENT PAUSE mode must be WRITE or ALL");
}

TEST_F(ClientCommandTest, ReplyModes) {
  EXPECT_EQ(Do("CLIENT REPLY ON"), "OK");
  Do("CLIENT REPLY SKIP");
  EXPECT_EQ(session.reply_mode, ReplyMode::kSkipNext);
  Do("CLIENT REPLY OFF");
  EXPECT_EQ(session.reply_mode, ReplyMode::kOff);
  EXPECT_EQ(Do("CLIENT REPLY maybe"), "-ERR syntax error");
}

TEST_F(ClientCommandTest, UnknownSubcommandsAndArity) {
  EXPECT_EQ(Do("CLIENT FOO"), "-ERR unknown subcommand 'FOO'. Try CLIENT HELP.");
  EXPECT_EQ(Do("CLIENT"), "-ERR wrong number of arguments for 'client' command");
  EXPECT_EQ(Do("CLIENT ID x"), "-ERR wrong number of arguments for 'client|id' command");
}

using WaitCommandTest = ServerCommandTest;

TEST_F(WaitCommandTest, ChecksItsArguments) {
  EXPECT_EQ(Do("WAIT 0 -1"), "-ERR timeout is negative");
  EXPECT_EQ(Do("WAITAOF one 0 0"), "-ERR value is not an integer or out of range");
  EXPECT_EQ(Do("WAITAOF 2 0 0"), "-ERR value is out of range, value must between 0 and 1");
  EXPECT_EQ(Do("WAITAOF 0 -1 0"), "-ERR value is out of range, must be positive");
  EXPECT_EQ(Do("WAITAOF 0 0 soon"), "-ERR timeout is not an integer or out of range");
  EXPECT_EQ(Do("WAITAOF 0 0 -1"), "-ERR timeout is negative");
  EXPECT_EQ(Do("WAITAOF 0 0"), "-ERR wrong number of arguments for 'waitaof' command");
}

}  // namespace
}  // namespace kiwi::commands

#include <gtest/gtest.h>

#include <initializer_list>

#include "request/batch/batch.h"

namespace kiwi::request {
namespace {

using commands::CommandTable;

// Adds a request as the session does once the parser has appended its arguments.
void Add(Requests* requests, std::initializer_list<std::string_view> args) {
  const size_t first = requests->parsed_args().size();
  requests->parsed_args().insert(requests->parsed_args().end(), args);
  requests->Add(CommandTable::Get().Find({args.begin(), args.size()}), first,
                scheduler::Priority::kNormal, /*hash_seed=*/0);
}

TEST(RequestsTest, FastCommandsOnTheKeyspaceAreNotSlow) {
  Requests requests;
  Add(&requests, {"get", "a"});
  Add(&requests, {"set", "a", "b"});
  EXPECT_FALSE(requests.slow());
  EXPECT_TRUE(requests.on_keyspace());
  EXPECT_FALSE(requests.own_pace());
  ASSERT_EQ(requests.size(), 2u);
  EXPECT_EQ(requests.ArgsOf(requests[1]).size(), 3u);
}

TEST(RequestsTest, OneSlowCommandMakesBatchSlow) {
  Requests requests;
  Add(&requests, {"get", "a"});
  Add(&requests, {"keys", "*"});
  EXPECT_TRUE(requests.slow());
  EXPECT_FALSE(requests.own_pace()) << "the keyspace sets its pace";
  requests.Clear();
  EXPECT_FALSE(requests.slow());
}

TEST(RequestsTest, CommandsThatWaitHaveTheirOwnPace) {
  Requests requests;
  Add(&requests, {"blpop", "a", "0"});
  EXPECT_TRUE(requests.own_pace());
  requests.Clear();
  Add(&requests, {"wait", "1", "0"});
  EXPECT_TRUE(requests.own_pace());
  EXPECT_FALSE(requests.on_keyspace());
}

TEST(RequestsTest, OwnsReplacedArguments) {
  Requests requests;
  Add(&requests, {"get", "a"});
  Add(&requests, {"get", "b"});
  requests.ReplaceArg(requests[1], 1, requests.Keep(std::string(100, 'c')));
  EXPECT_EQ(requests.ArgsOf(requests[0])[1], "a");
  EXPECT_EQ(requests.ArgsOf(requests[1])[1], std::string(100, 'c'));
}

TEST(RequestsTest, AProtocolErrorIsTheLastRequest) {
  Requests requests;
  Add(&requests, {"get", "a"});
  requests.AddFault(InputFault::kMalformed, "Protocol error: invalid bulk length");
  ASSERT_EQ(requests.size(), 2u);
  EXPECT_EQ(requests[1].fault, InputFault::kMalformed);
  EXPECT_EQ(requests.ArgsOf(requests[1])[0], "Protocol error: invalid bulk length");
}

}  // namespace
}  // namespace kiwi::request

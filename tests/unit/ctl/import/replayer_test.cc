// Tests the parsing and rewriting of replicated commands, and the URL of a source.
#include "ctl/import/replayer.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "backup/redis_commands.h"
#include "ctl/import/source.h"

namespace kiwi::ctl {
namespace {

using Args = std::vector<std::string>;

TEST(CommandReader, ParsesCommandsSplitAtAnyByte) {
  const std::string stream =
      "*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n\n*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n\r\n\r\n\r\n";
  for (size_t piece = 1; piece <= stream.size(); ++piece) {
    backup::CommandReader reader;
    std::vector<Args> commands;
    for (size_t at = 0; at < stream.size(); at += piece) {
      reader.Feed(std::string_view(stream).substr(at, piece));
      for (Args args; reader.Next(&args).value();) commands.push_back(args);
    }
    EXPECT_EQ(commands, (std::vector<Args>{{"SELECT", "0"}, {"SET", "", "\r\n\r\n"}}));
    EXPECT_EQ(reader.bytes(), stream.size());
  }
}

TEST(CommandReader, RejectsMalformedCommands) {
  for (const char* bytes : {"PING\r\n", "*0\r\n", "*x\r\n", "*1\r\n:1\r\n", "*1\r\n$-1\r\n",
                            "*99999999999\r\n", "*1111111111111111111111111111111111111"}) {
    backup::CommandReader reader;
    reader.Feed(bytes);
    Args args;
    EXPECT_FALSE(reader.Next(&args).ok()) << bytes;
  }
}

TEST(TranslateCommand, ClampsTheLowestCountOfLrem) {
  Args command = {"LREM", "k", "-9223372036854775808", "v"};
  EXPECT_TRUE(backup::TranslateCommand(&command));
  EXPECT_EQ(command, (Args{"LREM", "k", "-9223372036854775807", "v"}));
}

TEST(ParseSource, ParsesUrls) {
  const auto parse = [](const std::string& url) {
    const Result<SourceAddress> source = ParseSource(url, {});
    if (!source.ok()) return std::string(source.status().message());
    return source->connect.user + " " + source->connect.password + " " + source->address.ToString();
  };
  EXPECT_EQ(parse("redis://host:1/"), "  host:1");
  EXPECT_EQ(parse("redis://host"), "  host:6379");
  EXPECT_EQ(parse("redis://[::1]"), "  ::1:6379");
  EXPECT_EQ(parse("redis://:p%40:%2f@host:1"), " p@:/ host:1");
  EXPECT_EQ(parse("redis://user:p@ss@host:1"), "user p@ss host:1");
  EXPECT_EQ(parse("redis://host:1/0"), "  host:1");
  EXPECT_EQ(parse("redis://host:1/2"),
            "an import copies all databases, so end the URL after the port");
  for (const char* url : {"http://host:1", "redis://host:x", "redis://:secret", "u:secret@host:1",
                          "redis://u:secret:1", "redis://host?password=secret"}) {
    EXPECT_TRUE(parse(url).starts_with("the source is neither a file nor")) << url;
  }
}

}  // namespace
}  // namespace kiwi::ctl

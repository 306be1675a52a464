#include <gtest/gtest.h>

#include <algorithm>
#include <cstdlib>

#include "commands/core/command.h"
#include "commands/core/introspection.h"

namespace kiwi::commands {
namespace {

int FewestWords(const ArgumentDoc& argument) {
  if (argument.optional) return 0;
  const int token = argument.token.empty() ? 0 : 1;
  if (argument.type == "pure-token") return token;
  if (argument.parts.empty()) return token + 1;
  int sum = 0;
  int least = INT32_MAX;
  for (const ArgumentDoc& part : argument.parts) {
    sum += FewestWords(part);
    least = std::min(least, FewestWords(part));
  }
  return token + (argument.type == "oneof" ? least : sum);
}

void ExpectSyntaxFitsArity(const Command& command) {
  // CLIENT KILL needs at least one filter, but each filter is optional in the syntax.
  if (command.Is(kInternal) || command.full_name == "client|kill") return;
  // These commands have their originals' arity, which leaves it to the handler to reject shorter
  // calls.
  if (command.full_name == "cluster|migrateslots" || command.full_name == "hotkeys|start") return;
  int words = command.parent == nullptr ? 1 : 2;
  for (const ArgumentDoc& argument : ParseSyntax(command.spec->syntax))
    words += FewestWords(argument);
  EXPECT_EQ(words, std::abs(command.spec->arity)) << command.full_name;
}

TEST(CommandSyntaxTest, ShortestCallOfEachCommandHasItsArity) {
  for (const Command& command : CommandTable::Get().commands()) {
    if (command.subcommands.empty()) ExpectSyntaxFitsArity(command);
    for (const Command& subcommand : command.subcommands) ExpectSyntaxFitsArity(subcommand);
  }
}

TEST(CommandSyntaxTest, LiteralWordsJoinTheirValues) {
  const std::vector<ArgumentDoc> sort =
      ParseSyntax(CommandTable::Get().FindByName("sort")->spec->syntax);
  ASSERT_EQ(sort.size(), 7u);
  EXPECT_EQ(sort[0].type, "key");
  EXPECT_EQ(sort[2].type, "block");
  EXPECT_EQ(sort[2].parts.at(0).token, "LIMIT");
  EXPECT_EQ(sort[2].parts.at(1).type, "integer");
  EXPECT_TRUE(sort[3].token == "GET" && sort[3].optional && sort[3].multiple_token);
  EXPECT_EQ(sort[4].type, "oneof");
  EXPECT_EQ(sort[5].type, "pure-token");
  const ArgumentDoc weights = ParseSyntax("[WEIGHTS weight...]").at(0);
  EXPECT_TRUE(weights.token == "WEIGHTS" && weights.multiple && !weights.multiple_token);
}

}  // namespace
}  // namespace kiwi::commands

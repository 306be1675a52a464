#include "commands/core/redact.h"

#include <gtest/gtest.h>

namespace kiwi::commands {
namespace {

TEST(RedactTest, SecretsAreNotShown) {
  auto shown = [](std::vector<std::string_view> args) {
    std::string text;
    for (const auto arg : RedactedArgs(*CommandTable::Get().Find(args), args)) {
      text += std::string(arg) + " ";
    }
    return text;
  };
  EXPECT_EQ(shown({"AUTH", "u", "p"}), "AUTH (redacted) (redacted) ");
  EXPECT_EQ(shown({"HELLO", "3", "AUTH", "u", "p", "SETNAME", "n"}),
            "HELLO 3 AUTH (redacted) (redacted) SETNAME n ");
  EXPECT_EQ(shown({"CONFIG", "SET", "timeout", "1", "RequirePass", "p"}),
            "CONFIG SET timeout 1 RequirePass (redacted) ");
  EXPECT_EQ(shown({"CONFIG", "SET", "Raft.Secret", "p"}), "CONFIG SET Raft.Secret (redacted) ");
  EXPECT_EQ(shown({"SET", "auth", "p"}), "SET auth p ");
}

}  // namespace
}  // namespace kiwi::commands

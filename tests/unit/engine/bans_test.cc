#include "engine/bans.h"

#include <gtest/gtest.h>

#include <memory>
#include <string>
#include <vector>

#include "base/fields.h"

namespace kiwi::commands {
namespace {

using BannedCall = std::vector<std::string_view>;

void Ban(Bans* bans, const std::string& position, const BannedCall& call) {
  const Args args = call;
  bans->Add(position, {&args, 1});
}

bool IsBanned(const Bans& bans, const BannedCall& call) {
  const Args args = call;
  return !bans.Refusal({&args, 1}).empty();
}

TEST(Bans, RefuseRetriesInAnotherForm) {
  Bans added;
  Ban(&added, "5:0", {"SET", "key", "1"});
  const Bans bans(std::make_shared<const std::string>(Encode(added)));
  EXPECT_TRUE(IsBanned(bans, {"set", "key", "1"}));
  EXPECT_TRUE(IsBanned(bans, {"_once", "receipt", "60", "2", "print", "", "Set", "key", "1"}));
  EXPECT_FALSE(IsBanned(bans, {"SET", "key", "2"}));
  EXPECT_FALSE(IsBanned(bans, {"SET", "ke", "y1"}));
  EXPECT_EQ(bans.ToString(), "5:0=set");
}

TEST(Bans, EvictTheOldest) {
  Bans bans;
  for (size_t i = 0; i <= Bans::kCountMax; ++i)
    Ban(&bans, std::to_string(i) + ":0", {"INCR", std::to_string(i)});
  EXPECT_FALSE(IsBanned(bans, {"INCR", "0"}));
  EXPECT_TRUE(IsBanned(bans, {"INCR", "1"}));
  EXPECT_EQ(bans.poison_skipped(), Bans::kCountMax + 1);
}

}  // namespace
}  // namespace kiwi::commands

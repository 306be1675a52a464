#include "engine/transaction.h"

#include <gtest/gtest.h>

#include <string>
#include <vector>

#include "keyspace/types/string_value.h"

namespace kiwi::engine {
namespace {

void Queue(const std::vector<std::string>& words, Transaction* transaction) {
  const std::vector<std::string_view> args(words.begin(), words.end());
  transaction->queue.Add(commands::CommandTable::Get().Find(args), args, /*refusal=*/"");
}

TEST(TransactionTest, IsSlowWithManyOrLargeCommands) {
  Transaction few;
  for (int i = 0; i < 50; ++i) Queue({"SET", "key", "value"}, &few);
  EXPECT_FALSE(few.slow());

  Transaction one_large;
  std::vector<std::string> unlink(100'000, "key");
  unlink[0] = "UNLINK";
  Queue(unlink, &one_large);
  EXPECT_TRUE(one_large.slow());

  Transaction many_small;
  for (int i = 0; i < 1000; ++i) Queue({"SET", "key", "value"}, &many_small);
  EXPECT_TRUE(many_small.slow());

  Transaction long_value;
  Queue({"SET", "key", std::string(10 << 20, 'x')}, &long_value);
  EXPECT_TRUE(long_value.slow());

  keyspace::Keyspace keyspace({.databases = 1});
  Transaction watching;
  for (int i = 0; i < 1000; ++i)
    watching.AddWatch({keyspace::Db(keyspace, 0, {}), std::to_string(i)});
  EXPECT_TRUE(watching.slow());
}

TEST(TransactionTest, WatchesAKeyOnceInEachDatabase) {
  keyspace::Keyspace keyspace({.databases = 2});
  keyspace::Db db(keyspace, 0, {});
  Transaction transaction;
  transaction.AddWatch({db, "key"});
  const size_t bytes = transaction.bytes();
  keyspace::StringSet(db, "key", "value", keyspace::kNoExpiry);
  transaction.AddWatch({db, "key"});
  EXPECT_EQ(transaction.bytes(), bytes);
  EXPECT_TRUE(transaction.WatchedKeyChanged());
  transaction.AddWatch({keyspace::Db(keyspace, 1, {}), "key"});
  EXPECT_EQ(transaction.watches.size(), 2U);
  transaction.Unwatch();
  EXPECT_EQ(transaction.bytes(), 0U);
}

}  // namespace
}  // namespace kiwi::engine

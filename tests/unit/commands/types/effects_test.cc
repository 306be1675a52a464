#include "commands/types/effects.h"

#include <string>
#include <vector>

#include "unit/commands/harness.h"

namespace kiwi::commands {
namespace {

class EffectsTest : public CommandTest, private keyspace::ChangeListener {
 protected:
  EffectsTest() {
    keyspace().SetChangeListener(this);
    keyspace().FollowCommands(true);
  }

  // Runs the commands, and returns the effects of the last one: "set a 1; del b".
  std::string Effects(const std::vector<std::string>& lines) {
    for (const std::string& line : lines) {
      effects_.Clear();
      Run(line);
    }
    return Words(effects_.Encode());
  }

 private:
  void OnKeyChanged(const keyspace::KeyChange& change) override {
    changed_.push_back(
        {.db = change.db, .key = std::string(change.key), .exists = change.object != nullptr});
  }
  void OnDatabaseChanged(int) override {}
  void OnCommandDone(const keyspace::Db& db) override {
    AddEffects(db, changed_, &effects_);
    changed_.clear();
  }

  static std::string Words(std::string_view resp) {
    std::string text;
    while (!resp.empty()) {
      const std::string value = Render(&resp);  // ["set", "a", "1"]
      if (!text.empty()) text += "; ";
      for (const char c : value) {
        if (c != '"' && c != '[' && c != ']' && c != ',') text += c;
      }
    }
    return text;
  }

  std::vector<ChangedKey> changed_;
  EffectList effects_;
};

TEST_F(EffectsTest, TimesAreAbsolute) {
  const std::string at = std::to_string(now_ms() + 100'000);
  EXPECT_EQ(Effects({"SET k v EX 100"}), "set k v PXAT " + at);
  EXPECT_EQ(Effects({"SET k v XX GET PX 100000"}), "set k v PXAT " + at);
  EXPECT_EQ(Effects({"SETEX k 100 v"}), "set k v PXAT " + at);
  EXPECT_EQ(Effects({"EXPIRE k 100"}), "pexpireat k " + at);
  EXPECT_EQ(Effects({"GETEX k PERSIST"}), "persist k");
  EXPECT_EQ(Effects({"GETEX k"}), "") << "nothing";
  EXPECT_EQ(Effects({"EXPIRE k -1"}), "unlink k");
  EXPECT_EQ(Effects({"SET k v", "GETDEL k"}), "del k");
  EXPECT_EQ(Effects({"SET k v KEEPTTL"}), "SET k v KEEPTTL");
}

TEST_F(EffectsTest, EffectsNameTheChosenElements) {
  EXPECT_EQ(Effects({"SADD s a", "SPOP s"}), "srem s a");
  EXPECT_EQ(Effects({"SADD s a b", "SPOP s 9"}), "unlink s");
  EXPECT_EQ(Effects({"RPUSH l a b c", "LMPOP 2 none l LEFT COUNT 9"}), "lpop l 3");
  EXPECT_EQ(Effects({"ZADD z 1 a 2 b", "ZMPOP 1 z MAX"}), "zpopmax z 1");
  EXPECT_EQ(Effects({"RPUSH l a", "BLPOP none l 0"}), "lpop l");
  EXPECT_EQ(Effects({"RPUSH l a", "BLMOVE l m LEFT RIGHT 0"}), "lmove l m LEFT RIGHT");
  EXPECT_EQ(Effects({"SET n 1", "INCRBYFLOAT n 0.5"}), "set n 1.5 KEEPTTL");
  EXPECT_EQ(Effects({"HINCRBYFLOAT h f 0.5"}), "hset h f 0.5");
}

TEST_F(EffectsTest, StreamsKeepTheirIds) {
  EXPECT_EQ(Effects({"XADD x 5-* f v"}), "xadd x 5-0 f v");
  EXPECT_EQ(Effects({"XADD x MAXLEN ~ 1000 LIMIT 10 6-1 f v"}), "xadd x MAXLEN = 2 6-1 f v");
  EXPECT_EQ(Effects({"XTRIM x MAXLEN 1"}), "xtrim x MAXLEN = 1");
  const std::string now = std::to_string(now_ms());
  EXPECT_EQ(Effects({"XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >"}),
            "multi; xclaim x g c 0 6-1 TIME " + now +
                " RETRYCOUNT 1 FORCE JUSTID LASTID 6-1; xgroup SETID x g 6-1 ENTRIESREAD 2; exec");
  EXPECT_EQ(Effects({"XADD x 7-1 f v", "XREADGROUP GROUP g c NOACK STREAMS x >"}),
            "xgroup SETID x g 7-1 ENTRIESREAD 3");
}

TEST_F(EffectsTest, NoOpsHaveNoEffect) {
  EXPECT_EQ(Effects({"DEL none"}), "");
  EXPECT_EQ(Effects({"GET none"}), "");
  EXPECT_EQ(Effects({"FLUSHALL"}), "FLUSHALL") << "but a replica may hold something";
}

TEST_F(EffectsTest, SeveralEffectsFormATransaction) {
  EffectList list;
  list.Add(1, std::vector<std::string_view>{"a"});
  list.Add(2, std::vector<std::string_view>{"b"});
  EXPECT_EQ(list.first_db(), 1);
  EXPECT_EQ(list.last_db(), 2);
  EXPECT_EQ(list.Encode(),
            "*1\r\n$5\r\nmulti\r\n*1\r\n$1\r\na\r\n*2\r\n$6\r\nselect\r\n$1\r\n2\r\n"
            "*1\r\n$1\r\nb\r\n*1\r\n$4\r\nexec\r\n");
}

}  // namespace
}  // namespace kiwi::commands

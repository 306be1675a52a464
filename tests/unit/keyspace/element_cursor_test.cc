// Element cursors behave the same for values of every type and size.
#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "keyspace/types/hash_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/type.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::keyspace {
namespace {

using Texts = std::vector<std::string>;

Texts Read(const ElementCursor& cursor) {
  Texts texts;
  cursor.for_each([&](const Element& element) {
    texts.push_back(std::string(element.text) + "=" + std::string(element.value) + "@" +
                    std::to_string(static_cast<int>(element.score)));
  });
  return texts;
}

// Runs with values of two sizes: packed in one block, and large.
class ElementCursorTest : public ::testing::TestWithParam<int> {
 protected:
  ElementCursorTest() {
    Fill<ListWriter>("list", [](ListWriter& list, const std::string& text, int) {
      list.Insert(list.size(), text);
    });
    Fill<SetWriter>("numbers",
                    [](SetWriter& set, const std::string&, int i) { set.Add(std::to_string(i)); });
    Fill<SetWriter>("set", [](SetWriter& set, const std::string& text, int) { set.Add(text); });
    Fill<ZsetWriter>("zset",
                     [](ZsetWriter& set, const std::string& text, int i) { set.Set(text, i); });
    Fill<HashWriter>("hash", [](HashWriter& hash, const std::string& text, int i) {
      hash.Set(text, std::to_string(i));
    });
  }

  template <typename Writer, typename Add>
  void Fill(std::string_view key, Add add) {
    Writer writer(db_, key);
    for (int i = 0; i < GetParam(); ++i) add(writer, "element " + std::to_string(i), i);
  }

  // Holds the elements, then removes the key.
  Texts Held(const std::string& key, const ElementRange& range) {
    ElementCursor cursor;
    {
      const StripeLock lock(keyspace_, All(), LockMode::kShared);
      cursor = HoldElements(keyspace_, *db_.Find(key), range);
    }
    {
      const StripeLock lock(keyspace_, All(), LockMode::kExclusive);
      db_.Delete(key);
    }
    return Read(cursor);
  }
  static StripeSet All() {
    StripeSet all;
    all.AddAll();
    return all;
  }

  Keyspace keyspace_{{.databases = 1}};
  Db db_{keyspace_, 0, {.now_ms = 1, .log_index = 1}};
};

TEST_P(ElementCursorTest, VisitsAllElementsWithTheirValues) {
  const auto size = static_cast<size_t>(GetParam());
  const std::vector<std::pair<std::string, std::string>> seconds = {{"list", "element 1=@0"},
                                                                    {"numbers", "1=@0"},
                                                                    {"set", "element 1=@0"},
                                                                    {"zset", "element 1=@1"},
                                                                    {"hash", "element 1=1@0"}};
  for (const auto& [key, second] : seconds) {
    const ElementCursor cursor = WalkElements(*db_.Find(key));
    EXPECT_EQ(cursor.size, size) << key;
    const Texts texts = Read(cursor);
    ASSERT_EQ(texts.size(), size) << key;
    EXPECT_EQ(texts[1], second) << key;
  }
}

TEST_P(ElementCursorTest, HeldElementsOutliveTheirKey) {
  for (const std::string key : {"list", "numbers", "set", "zset", "hash"}) {
    const Texts all = Read(WalkElements(*db_.Find(key)));
    EXPECT_EQ(Held(key, {}), all) << key;
  }
}

TEST_P(ElementCursorTest, VisitsARangeOfPositions) {
  for (const std::string key : {"list", "numbers", "set", "zset", "hash"}) {
    const Texts all = Read(WalkElements(*db_.Find(key)));
    const Texts part(all.begin() + 3, all.begin() + 7);
    EXPECT_EQ(Read(WalkElements(*db_.Find(key), {.begin = 3, .end = 7})), part) << key;
    EXPECT_EQ(Held(key, {.begin = 3, .end = 7}), part) << key;
  }
}

TEST_P(ElementCursorTest, VisitsListsAndSortedSetsBackwards) {
  for (const std::string key : {"list", "zset"}) {
    Texts all = Read(WalkElements(*db_.Find(key)));
    std::reverse(all.begin(), all.end());
    EXPECT_EQ(Read(WalkElements(*db_.Find(key), {.reverse = true})), all) << key;
    EXPECT_EQ(Held(key, {.reverse = true}), all) << key;
  }
}

INSTANTIATE_TEST_SUITE_P(Sizes, ElementCursorTest, ::testing::Values(10, 5000));

}  // namespace
}  // namespace kiwi::keyspace

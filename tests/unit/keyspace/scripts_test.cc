#include "keyspace/scripts.h"

#include <gtest/gtest.h>

#include <string>

namespace kiwi::keyspace {
namespace {

ScriptRef Script(std::string_view text, std::string_view sha) {
  return std::make_shared<StoredScript>(text, sha, 0);
}

TEST(ScriptStore, RemembersOnThisNodeUntilAFlush) {
  ScriptStore store;
  store.Remember(Script("return 1", "a"));
  EXPECT_NE(store.Find("a").script, nullptr);
  EXPECT_FALSE(store.Find("a").replicated);
  EXPECT_NE(store.FindText("return 1").script, nullptr);
  EXPECT_EQ(store.FindText("return 2").script, nullptr);
  EXPECT_TRUE(store.Capture().empty()) << "other nodes do not have it";
  store.Flush(/*log_index=*/1);
  EXPECT_EQ(store.Find("a").script, nullptr);
  EXPECT_EQ(store.FindText("return 1").script, nullptr);
  EXPECT_EQ(store.script_count(), 0U);
}

TEST(ScriptStore, IgnoresCopiesFromBeforeAFlush) {
  ScriptStore store;
  store.Flush(/*log_index=*/7);
  store.Remember(Script("return 1", "a"), /*as_of=*/6);
  store.Remember(Script("return 2", "b"), /*as_of=*/7);
  EXPECT_EQ(store.Find("a").script, nullptr);
  EXPECT_NE(store.Find("b").script, nullptr);
}

TEST(ScriptStore, FlushFreesAllScripts) {
  ScriptStore store;
  store.Add(Script("return 1", "a"));
  store.Remember(Script("return 2", "b"));
  store.Flush(/*log_index=*/1);
  EXPECT_EQ(store.memory_bytes(), 0U);
  EXPECT_TRUE(store.Capture().empty());
}

TEST(ScriptStore, ASecondTextOfTheSameShaChangesNothing) {
  ScriptStore store;
  store.Remember(Script("return 1", "a"));
  const uint64_t id = store.Find("a").script->id;
  EXPECT_EQ(store.Add(Script("return 1", "a"))->id, id);
  EXPECT_TRUE(store.Find("a").replicated);
}

TEST(ScriptStore, KeepsNoTextThatComesOnlyOnce) {
  ScriptStore store;
  for (int i = 0; i < 10'000; ++i) {
    const std::string text = "return " + std::to_string(i);
    EXPECT_EQ(store.AddRepeated(Script(text, text))->text, text);
  }
  EXPECT_EQ(store.script_count(), 0U);
  EXPECT_EQ(store.memory_bytes(), 0U);
  ScriptStore::State state;
  ASSERT_TRUE(ScriptStore::Decode(ScriptStore::Encode(store.Capture()), &state).ok());
  ScriptStore loaded;
  loaded.TakeState(std::move(state));
  for (ScriptStore* const s : {&store, &loaded}) {
    s->AddRepeated(Script("return 9999", "return 9999"));
    EXPECT_TRUE(s->Find("return 9999").replicated);
    s->AddRepeated(Script("return 1", "return 1"));
    EXPECT_FALSE(s->Find("return 1").replicated) << "it came too long ago";
    EXPECT_GT(s->memory_bytes(), 0U);
  }
}

TEST(ScriptStore, StateSurvivesACheckpoint) {
  ScriptStore store;
  store.Add(Script("return 1", "a"));
  store.Flush(/*log_index=*/1);
  store.Add(Script("return 2", "b"));
  auto library = std::make_shared<StoredLibrary>("#!lua name=l\n…", "l");
  library->functions = {{.name = "F", .description = "d", .flags = 3}, {.name = "g"}};
  store.SetLibraries({library});

  const std::string bytes = ScriptStore::Encode(store.Capture());
  ScriptStore::State state;
  ASSERT_TRUE(ScriptStore::Decode(bytes, &state).ok());
  ScriptStore loaded;
  loaded.TakeState(std::move(state));
  EXPECT_EQ(loaded.Find("a").script, nullptr);
  EXPECT_EQ(loaded.Find("b").script->text, "return 2");
  const ScriptStore::FoundFunction found = loaded.FindFunction("f");
  ASSERT_NE(found.function, nullptr) << "names are found in any case";
  EXPECT_EQ(found.function->description, "d");
  EXPECT_EQ(found.function->flags, 3U);
  EXPECT_EQ(loaded.FindFunction("g").library->name, "l");

  for (size_t size = 0; size < bytes.size(); ++size) {
    ScriptStore::State cut;
    EXPECT_FALSE(ScriptStore::Decode(std::string_view(bytes).substr(0, size), &cut).ok()) << size;
  }
}

}  // namespace
}  // namespace kiwi::keyspace

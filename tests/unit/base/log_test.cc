#include "base/log.h"

#include <gtest/gtest.h>

#include <cstdio>
#include <fstream>

#include "base/trace.h"

namespace kiwi {
namespace {

TEST(LogModule, IsTheFolder) {
  const auto name = [](size_t module) { return kLogModules[module]; };
  EXPECT_EQ(name(LogModuleOf("/opt/kiwi/src/raft/node/node.cc")), "raft");
  EXPECT_EQ(name(LogModuleOf("../src/request/session.h")), "request");
  EXPECT_EQ(name(LogModuleOf("src/net/loop.cc")), "net");
  EXPECT_EQ(name(LogModuleOf("/usr/src/kiwi/tests/a.cc")), "other");
  EXPECT_EQ(name(LogModuleOf("main.cc")), "other");
}

TEST(LogLevels, ModulesDifferFromTheRest) {
  const std::vector<std::string> modules = {"raft=trace", "net=error"};
  const Result<LogLevels> levels = ParseLogLevels("warning", modules);
  ASSERT_TRUE(levels.ok());
  SetLogLevels(*levels);
  EXPECT_TRUE(LogEnabled(LogModuleOf("src/raft/a.cc"), LogLevel::kTrace));
  EXPECT_FALSE(LogEnabled(LogModuleOf("src/net/a.cc"), LogLevel::kWarn));
  EXPECT_FALSE(LogEnabled(LogModuleOf("src/request/a.cc"), LogLevel::kInfo));
  EXPECT_TRUE(LogEnabled(LogModuleOf("src/request/a.cc"), LogLevel::kWarn));
  SetLogLevels({});
  EXPECT_TRUE(LogEnabled(0, LogLevel::kInfo));
  EXPECT_FALSE(LogEnabled(0, LogLevel::kDebug));
}

TEST(LogLevels, RefusesUnknownWords) {
  constexpr const char* kForm = " must have the form module=level";
  const std::pair<std::string, const char*> refused[] = {
      {"raft", kForm},
      {"raft=", kForm},
      {"=debug", kForm},
      {"=", kForm},
      {"raft=loud", " names an unknown level"},
      {"rafts=debug", " names an unknown module"}};
  for (const auto& [word, why] : refused) {
    const std::vector<std::string> modules = {"net=debug", word};
    const Result<LogLevels> levels = ParseLogLevels("notice", modules);
    ASSERT_FALSE(levels.ok()) << word;
    EXPECT_TRUE(levels.status().message().starts_with(word + why));
  }
}

std::string Json(std::string_view text) {
  const std::string line = JsonLogLine({.unix_us = 1'700'000'000'000'042,
                                        .thread = 7,
                                        .level = "info",
                                        .module = "raft",
                                        .text = text});
  const std::string head =
      R"({"time":"2023-11-14T22:13:20.000042Z","level":"info","module":"raft","thread":7,"event":)";
  EXPECT_TRUE(line.starts_with(head)) << line;
  EXPECT_TRUE(line.ends_with("}\n"));
  return line.substr(head.size(), line.size() - head.size() - 2);
}

TEST(JsonLogLine, FieldsBecomeMembers) {
  EXPECT_EQ(Json("checkpoint done applied=17 share=-0.5 id=007 node=a:1"),
            R"("checkpoint done","applied":17,"share":-0.5,"id":"007","node":"a:1")");
  EXPECT_EQ(Json(R"(cannot write error="Io: a "b" c" count=2)"),
            R"("cannot write","error":"Io: a \"b\" c","count":2)");
  EXPECT_EQ(Json(R"(a="" b= c="open)"), R"("","a":"","b":"","c":"open")");
  EXPECT_EQ(Json(R"(log written sync=true full=false error="true")"),
            R"("log written","sync":true,"full":false,"error":"true")");
  EXPECT_EQ(Json("replying bytes=5 trace=17"), R"("replying","bytes":5,"trace":"17")");
  EXPECT_EQ(Json(""), R"("")");
}

TEST(JsonLogLine, ArgumentsStayTexts) {
  const std::string file = ::testing::TempDir() + "arguments-" + RandomTraceId() + ".log";
  ASSERT_TRUE(InitLog({.format = LogFormat::kJson, .file = file}).ok());
  KIWI_LOG(kWarn, "{{x}} user={} dir={} error=\"{}\" n={:.{}f} {:s}", "1.10", "a b=c", R"(x" y="z)",
           0.25, 2, "more=1");
  SetLogFormat(LogFormat::kText);
  std::string line;
  std::getline(std::ifstream(file), line);
  std::remove(file.c_str());
  EXPECT_TRUE(
      line.ends_with(R"("{x}","user":"1.10","dir":"a b=c","error":"x\" y=\"z","n":0.25,"more":1})"))
      << line;
}

TEST(JsonLogLine, NamesAreUnique) {
  EXPECT_EQ(Json("x time=1 level=2 a=3 a=4"), R"("x","time_":1,"level_":2,"a":3,"a_":4)");
}

TEST(JsonLogLine, EscapesTextAndReplacesInvalidUtf8) {
  EXPECT_EQ(Json("a\n\"\\\x01"), R"("a\n\"\\\u0001")");
  EXPECT_EQ(Json("ä€😀"), "\"ä€😀\"");
  EXPECT_EQ(Json("\xff|\xc0\x80 key=\xe2\x82"), "\"\ufffd|\ufffd\ufffd\",\"key\":\"\ufffd\"");
}

TEST(JsonLogLine, QuotesEverythingButNumbers) {
  for (const std::string number : {"0", "-1", "10.5", "18446744073709551615"}) {
    EXPECT_EQ(Json("n=" + number), R"("","n":)" + number);
  }
  for (const std::string text :
       {"", "-", "01", "1e5", "+1", "1a", "nan", "--1", "10.0.0.1", "18446744073709551616"}) {
    EXPECT_EQ(Json("n=" + text), R"("","n":")" + text + '"');
  }
}

TEST(Trace, IdsNeedNoQuotes) {
  EXPECT_TRUE(IsTraceId("order-17_a.b:c"));
  EXPECT_TRUE(IsTraceId(RandomTraceId()));
  EXPECT_TRUE(IsTraceId(std::string(64, 'a')));
  for (const std::string& id : {std::string(), std::string("a b"), std::string("a=\"b\""),
                                std::string("a\n"), std::string(65, 'a')}) {
    EXPECT_FALSE(IsTraceId(id)) << id;
  }
}

TEST(Trace, ScopeTagsLinesWithTraceId) {
  const auto texts = [](std::string_view id) {
    std::vector<std::string> found;
    for (const TraceLine& line : FindTrace(id)) found.push_back(line.text);
    return found;
  };
  {
    const TraceScope outer(std::make_shared<const std::string>("outer"));
    KIWI_LOG(kInfo, "one a={}", 1);
    KIWI_LOG(kDebug, "not wanted");
    {
      TraceScope inner(std::make_shared<const std::string>("inner"));
      KIWI_LOG(kInfo, "two");
      inner.End();
      KIWI_LOG(kInfo, "three");
    }
    const TraceScope none(nullptr);
    KIWI_LOG(kInfo, "four");
    KIWI_TRACE("inner", "five");
  }
  KIWI_LOG(kInfo, "six");
  EXPECT_EQ(texts("outer"), (std::vector<std::string>{"one a=1", "three", "four"}));
  EXPECT_EQ(texts("inner"), (std::vector<std::string>{"two", "five"}));
  EXPECT_TRUE(texts("another").empty());
}

TEST(Trace, KeepsTheLatestLines) {
  for (int i = 0; i < 10'000; ++i) KeepTraceLine("many", "raft", std::to_string(i));
  const std::vector<TraceLine> lines = FindTrace("many");
  EXPECT_EQ(lines.size(), 8192u);
  EXPECT_EQ(lines.back().text, "9999");
  EXPECT_TRUE(FindTrace("outer").empty());
}

}  // namespace
}  // namespace kiwi

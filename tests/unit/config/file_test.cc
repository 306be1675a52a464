#include "config/file.h"

#include <gtest/gtest.h>

namespace kiwi::config {
namespace {

std::string Shown(std::string_view text) {
  const auto entries = ParseIni(text);
  if (!entries.ok()) return "! " + std::string(entries.status().message());
  std::string all;
  for (const IniEntry& entry : *entries) {
    all += std::to_string(entry.line);
    if (entry.last_line != entry.line) all += "-" + std::to_string(entry.last_line);
    all += " [" + entry.section + "] " + entry.key + "=" + entry.value + "|";
  }
  return all;
}

TEST(IniFile, SectionsKeysAndComments) {
  EXPECT_EQ(Shown("# c\n\n[a]\nx = 1 ; why\n; c\ny=2\r\n[b.c]\nz :  3  \n"),
            "4 [a] x=1|6 [a] y=2|8 [b.c] z=3|");
  EXPECT_EQ(Shown("x = 1"), "1 [] x=1|");
  EXPECT_EQ(Shown("[a]\nx =\ny = a#b;c\n"), "2 [a] x=|3 [a] y=a#b;c|");
  EXPECT_EQ(Shown(""), "");
}

TEST(IniFile, IndentedLinesContinueTheValue) {
  EXPECT_EQ(Shown("[a]\nbind = one\n  two ; c\n\tthree\ny = 1\n"),
            "2-4 [a] bind=one two three|5 [a] y=1|");
  EXPECT_EQ(Shown("[a]\nx =\n  [::1]\n"), "2-3 [a] x=[::1]|");
  EXPECT_EQ(Shown("[a]\n  x = 1\n[b]\n  x = 2\n"), "2 [a] x=1|4 [b] x=2|");
}

TEST(IniFile, ErrorNamesTheLine) {
  EXPECT_EQ(Shown("[a]\nport 7000\n"), "! 2: neither a [section], nor key = value, nor a comment");
  EXPECT_EQ(Shown("[a\n"), "! 1: neither a [section], nor key = value, nor a comment");
  EXPECT_EQ(Shown(std::string_view("[a]\nx=\0\n", 8)),
            "! 2: this line is not UTF-8 text; save the file with the encoding UTF-8, and not as "
            "UTF-16, Latin-1 or binary data");
}

TEST(IniFile, KeysAndSectionsMayBeIndented) {
  EXPECT_EQ(Shown("[raft]\nbind = s\n  port=1\n\tprot = 2\n  [log]\n  x: 3\n  y: 4\n"),
            "2 [raft] bind=s|3 [raft] port=1|4 [raft] prot=2|6 [log] x=3|7 [log] y=4|");
  EXPECT_EQ(Shown("[a]\n  x =\n    db1:7101\n    YWI= \n    priority=low\n"),
            "2-5 [a] x=db1:7101 YWI= priority=low|");
}

TEST(IniFile, AmbiguousLinesAreRefused) {
  for (const std::string line : {"requirepass = ;Xk3", "requirepass = my #1", "requirepass = a ;b",
                                 "[network] requirepass = a", "= a"}) {
    EXPECT_EQ(Shown("[network]\n" + line).substr(0, 5), "! 2: ") << line;
  }
  EXPECT_EQ(Shown("[raft]\n  secret = s\n  port = 1").substr(0, 5), "! 3: ");
}

TEST(IniFile, LineBreaksAndByteOrderMarksChangeNothing) {
  EXPECT_EQ(Shown("\xef\xbb\xbf# c\r[a]\r\nx = \xc3\xa4\r\r\xef\xbb\xbf[b]\ny = 2"),
            "3 [a] x=\xc3\xa4|6 [b] y=2|");
  EXPECT_EQ(Shown("[a]\rx = \xe4\r").substr(0, 27), "! 2: this line is not UTF-8");
}

TEST(IniFile, LinesMayBeOfAnyLength) {
  EXPECT_EQ(Shown("[a]\nx=" + std::string(100'000, 'v')),
            "2 [a] x=" + std::string(100'000, 'v') + "|");
}

TEST(IniFile, MissingAndHugeFilesAreRefused) {
  const auto missing = ReadConfigFile("/nonexistent/kiwi.conf");
  ASSERT_FALSE(missing.ok());
  EXPECT_EQ(missing.status().message(),
            "/nonexistent/kiwi.conf: cannot be read: No such file or directory");
  EXPECT_FALSE(ReadConfigFile("/dev/zero").ok());
  EXPECT_FALSE(ReadConfigFile("/").ok());
}

}  // namespace
}  // namespace kiwi::config

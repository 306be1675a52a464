#include "keyspace/rdb/format/file_reader.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <string>
#include <vector>

#include "base/coding.h"
#include "base/hash.h"

namespace kiwi::rdb {
namespace {

using namespace std::string_literals;

// A file of format 11 with these parts.
std::string FileOf(const std::string& parts) {
  std::string file = "REDIS0011" + parts + "\xff";
  PutFixed(&file, Crc64Jones(file));
  return file;
}

// The reader's entries and final status.
struct Outcome {
  std::vector<FileEntry> entries;
  std::string error;
  std::string rest;
};

Outcome ReadAll(const std::string& file, size_t piece = 1 << 20) {
  size_t at = 0;
  FileReader reader([&](char* out, size_t size) -> Result<size_t> {
    const size_t n = std::min({size, piece, file.size() - at});
    file.copy(out, n, at);
    at += n;
    return n;
  });
  Outcome outcome;
  while (true) {
    FileEntry entry;
    const Result<bool> more = reader.Next(&entry);
    if (!more.ok()) outcome.error = std::string(more.status().message());
    if (!more.ok() || !*more) break;
    outcome.entries.push_back(std::move(entry));
  }
  outcome.rest = std::string(reader.rest());
  return outcome;
}

const std::string kString = "\0\x03key\x05hello"s;
const std::string kStreamWithGroup =
    "\x15\x01s\x01\x02id\x02lp\x01\x01\x01\x01\x01\0\0\x01"  // a leaf, and eight numbers
    "\x01\x01g\x01\x01\x01\x01"s +                           // a group
    std::string(24, 'p') +
    "\x01\x01\x02me"s + std::string(16, 't') + "\x01"s + std::string(16, 'i');
const std::string kModule = "\x07\x01m\x81\x80\0\0\0\0\0\0\x01\x05\x03"s + "abc" + "\x02\x07\x04" +
                            "12345678" + "\x03" + "1234" + "\0"s;

TEST(FileReader, TheHeaderDecidesWhatATypeMeans) {
  const std::string end = "\xff" + std::string(8, '\0');
  const std::string of_redis = "\x18\x01k"s + std::string(8, '\0') + "\x01\0\x01k\x01v"s + end;
  const std::string of_valkey = "\x16\x01k\x01\x01k\x01v"s + std::string(8, '\xff') + end;
  EXPECT_EQ(ReadAll("REDIS0012" + of_redis).entries.size(), 1u);
  EXPECT_EQ(ReadAll("VALKEY080" + of_valkey).entries.size(), 1u);
  EXPECT_TRUE(ReadAll("VALKEY082" + of_redis).error.ends_with("24 in a file of format VALKEY082"));
  EXPECT_TRUE(ReadAll("REDIS0012" + of_valkey).error.ends_with("22 in a file of format REDIS0012"));
}

TEST(FileReader, ReturnsKeysWithMetadata) {
  const Outcome outcome = ReadAll(FileOf("\xfa\x03ver\x01x"s + "\xfe\x02" + "\xfb\x01\x01" +
                                         "\xfc\x10\x27\0\0\0\0\0\0"s + "\xf9\x07" + kString +
                                         "\xfe\x03" + "\xfd\x02\0\0\0"s + "\xf8\x40\x64"s +
                                         "\0\xc1\x39\x30\xc0\x05"s + "\xf5\x04" + "code"));
  ASSERT_EQ(outcome.error, "");
  ASSERT_EQ(outcome.entries.size(), 3u);
  EXPECT_EQ(outcome.entries[0].db, 2u);
  EXPECT_EQ(outcome.entries[0].key, "key");
  EXPECT_EQ(outcome.entries[0].value, "\0\x05hello"s);
  EXPECT_EQ(outcome.entries[0].expires_at_ms, 10'000);
  EXPECT_EQ(outcome.entries[0].frequency, 7);
  EXPECT_EQ(outcome.entries[1].db, 3u);
  EXPECT_EQ(outcome.entries[1].key, "12345") << "packed as an integer";
  EXPECT_EQ(outcome.entries[1].value, "\0\xc0\x05"s) << "as it stands in the file";
  EXPECT_EQ(outcome.entries[1].expires_at_ms, 2000);
  EXPECT_EQ(outcome.entries[1].idle_s, 100);
  EXPECT_EQ(outcome.entries[1].frequency, -1);
  EXPECT_EQ(outcome.entries[2].kind, FileEntry::Kind::kLibrary);
  EXPECT_EQ(outcome.entries[2].value, "code");
}

TEST(FileReader, FindsTheEndOfEveryType) {
  const std::vector<std::string> values = {
      "\0\xc3\x05\x0b\x01zz\x20\0"s,                 // packed by LZF
      "\x01\x02\x01x\xc2\x01\x02\x03\x04"s,          // list
      "\x02\x01\x01x"s,                              // set
      "\x03\x03\x01x\x03\x31.5\x01y\xff\x01z\xfd"s,  // scores as text
      "\x04\x01\x01x\x01y"s,                         // hash
      "\x05\x01\x01x\x31\x32\x33\x34\x35\x36\x37\x38"s,
      "\x09\x02zm"s,
      "\x0e\x01\x02zl"s,
      "\x12\x02\x02\x02lp\x01\x01x"s,
      "\x0f"s + "\x01\x02id\x02lp" + "\x01\x01\x01" + "\0"s,
      "\x14\x02lp"s,
  };
  for (const std::string& value : values) {
    const std::string entry = value.substr(0, 1) + "\x01k" + value.substr(1);
    const Outcome outcome = ReadAll(FileOf(entry + kString));
    ASSERT_EQ(outcome.error, "") << "type " << int{value[0]};
    ASSERT_EQ(outcome.entries.size(), 2u) << "type " << int{value[0]};
    EXPECT_EQ(outcome.entries[0].value, value);
  }
  const Outcome stream = ReadAll(FileOf(kStreamWithGroup + kString));
  ASSERT_EQ(stream.error, "");
  ASSERT_EQ(stream.entries.size(), 2u);
}

TEST(FileReader, SkipsValuesOfModules) {
  const Outcome outcome = ReadAll(FileOf(kModule + kString));
  ASSERT_EQ(outcome.error, "");
  ASSERT_EQ(outcome.entries.size(), 2u);
  EXPECT_EQ(outcome.entries[0].key, "m");
  EXPECT_EQ(outcome.entries[0].value, "");
  EXPECT_EQ(outcome.entries[0].unsupported,
            "data of the module gAAAAAAAA, which Kiwi does not have");
  EXPECT_EQ(outcome.entries[1].unsupported, "");
}

TEST(FileReader, NoticesFilesCutAnywhere) {
  const std::string file = FileOf(kString + kStreamWithGroup + kModule);
  for (size_t size = 0; size < file.size(); ++size) {
    const Outcome outcome = ReadAll(file.substr(0, size));
    EXPECT_EQ(outcome.error, "at byte " + std::to_string(size) + ": the file ends too early");
  }
  // The result depends neither on the size of the reads nor on bytes after the file.
  for (const size_t piece : {1, 2, 3, 7}) {
    const Outcome outcome = ReadAll(file + "mark", piece);
    EXPECT_EQ(outcome.error, "");
    EXPECT_EQ(outcome.entries.size(), 3u);
    EXPECT_TRUE("mark"s.starts_with(outcome.rest));
  }
  EXPECT_EQ(ReadAll(file + "mark").rest, "mark");
}

TEST(FileReader, ErrorsIncludeReasonAndOffset) {
  EXPECT_EQ(ReadAll("*1\r\n$4\r\nPING").error, "at byte 9: this is not an RDB file");
  EXPECT_EQ(ReadAll(FileOf("\x63\x01k"s)).error,
            "at byte 10: unknown type or opcode 99 in a file of format REDIS0011");
  EXPECT_EQ(ReadAll(FileOf("\xf6"s)).error,
            "at byte 10: unknown opcode 246 in a file of format REDIS0011");
  std::string file = FileOf(kString);
  file[16] ^= 1;
  EXPECT_EQ(ReadAll(file).error,
            "at byte 29: the checksum is wrong, so something before it is damaged");
  file.replace(file.size() - 8, 8, 8, '\0');
  EXPECT_EQ(ReadAll(file).error, "") << "rdbchecksum no";
}

TEST(FileReader, TrustsNoLength) {
  const std::string huge = "\x81\xff\xff\xff\xff\xff\xff\xff\xff"s;
  for (const std::string& parts :
       {"\0\x01k"s + huge, "\0"s + huge, "\x02\x01k"s + huge, "\x04\x01k"s + huge,
        "\x0f\x01k"s + huge, "\0\xc3\x01"s + huge + "x"}) {
    EXPECT_TRUE(ReadAll(FileOf(parts)).error.starts_with("at byte "));
  }
}

}  // namespace
}  // namespace kiwi::rdb

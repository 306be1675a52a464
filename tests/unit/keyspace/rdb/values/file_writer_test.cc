#include "keyspace/rdb/values/file_writer.h"

#include <gtest/gtest.h>

#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/format/file_reader.h"
#include "keyspace/rdb/values/encoder.h"
#include "keyspace/types/string_value.h"

namespace kiwi::rdb {
namespace {

TEST(FileWriter, WritesEntriesThatMatchDump) {
  keyspace::Keyspace keys(keyspace::KeyspaceOptions{.hash_seed = 7});
  const keyspace::AccessContext access{.now_ms = 1000, .unix_offset_ms = 50};
  keyspace::Db db(keys, 3, access);
  keyspace::StringSet(db, "key", "hello", 2000);

  std::string file;
  FileWriter writer([&](std::string_view bytes) {
    file += bytes;
    return Status();
  });
  ASSERT_TRUE(writer.Begin({.unix_s = 1, .cluster_id = 7}).ok());
  ASSERT_TRUE(writer.AddKeys(db).ok());
  ASSERT_TRUE(writer.End().ok());
  EXPECT_TRUE(file.starts_with("REDIS0010"));
  EXPECT_EQ(ReadClusterId(file), 7U);

  FileReader reader([&](char* out, size_t size) -> Result<size_t> {
    const size_t n = file.copy(out, size);
    file.erase(0, n);
    return n;
  });
  FileEntry entry;
  ASSERT_TRUE(reader.Next(&entry).ok());
  EXPECT_EQ(entry.db, 3u);
  EXPECT_EQ(entry.key, "key");
  EXPECT_EQ(entry.expires_at_ms, 2050);
  EXPECT_EQ(SealPayload(entry.value), DumpKey(db, "key"));
  const Result<bool> more = reader.Next(&entry);
  ASSERT_TRUE(more.ok());
  EXPECT_FALSE(*more);
}

}  // namespace
}  // namespace kiwi::rdb

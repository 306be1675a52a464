// Elements of collections take no more memory than in Redis 7.0.
#include <gtest/gtest.h>

#include <functional>
#include <string>

#include "keyspace/types/hash_value.h"
#include "keyspace/types/list_value.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/zset_value.h"

namespace kiwi::keyspace {
namespace {

using Fill = std::function<void(Db& db, int elements)>;

void FillHash(Db& db, int elements) {
  HashWriter hash(db, "key");
  for (int i = 0; i < elements; ++i) {
    hash.Set("field:" + std::to_string(i), "value:" + std::to_string(i));
  }
}

void FillSet(Db& db, int elements) {
  SetWriter set(db, "key");
  for (int i = 0; i < elements; ++i) set.Add("member:" + std::to_string(i));
}

void FillZset(Db& db, int elements) {
  ZsetWriter set(db, "key");
  for (int i = 0; i < elements; ++i) set.Set("member:" + std::to_string(i), i);
}

void FillList(Db& db, int elements) {
  ListWriter list(db, "key");
  for (int i = 0; i < elements; ++i) list.Insert(list.size(), "element:" + std::to_string(i));
}

void FillStream(Db& db, int elements) {
  StreamWriter stream(db, "key");
  for (int i = 0; i < elements; ++i) {
    const std::string value = "value:" + std::to_string(100'000 + i);
    const std::string_view fields[] = {"field", value};
    stream->Add({static_cast<uint64_t>(i) + 1, 0}, fields, stream.options());
  }
}

struct Row {
  const char* type;
  Fill fill;
  double in_redis[3];  // bytes per element, for 100, 1000 and many elements
};

TEST(ElementBytes, AreNoMoreThanInRedis) {
  const Row rows[] = {{"hash", FillHash, {21.3, 72.3, 72.4}},
                      {"set", FillSet, {64.8, 56.3, 56.4}},
                      {"zset", FillZset, {16.1, 110.3, 109.7}},
                      {"list", FillList, {14.5, 13.5, 16.0}},
                      {"stream", FillStream, {43.3, 28.0, 26.2}}};
  for (const Row& row : rows) {
    const double* in_redis = row.in_redis;
    for (const int elements : {100, 1000, 100'000}) {
      Keyspace keyspace({.databases = 1});
      Db db(keyspace, 0, {.now_ms = 1, .log_index = 1});
      row.fill(db, elements);
      const auto bytes = static_cast<double>(db.Find("key")->memory_bytes());
      EXPECT_LT(bytes / elements, *in_redis++) << row.type << " of " << elements;
    }
  }
}

}  // namespace
}  // namespace kiwi::keyspace

// What one operation on a million keys of 16 bytes with values of 64 bytes costs, the stripe's lock
// included.
#include <benchmark/benchmark.h>

#include <cstdio>
#include <memory>
#include <string>

#include "base/random.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/set_value.h"
#include "keyspace/types/stream_value.h"
#include "keyspace/types/string_value.h"

namespace kiwi::keyspace {
namespace {

constexpr uint64_t kKeys = 1'000'000;
constexpr int64_t kNowMs = 1'700'000'000'000;

std::string_view MakeKey(char (&buffer)[32], uint64_t n) {
  std::snprintf(buffer, sizeof(buffer), "key:%012llu", static_cast<unsigned long long>(n));
  return {buffer, 16};
}

void Set(Keyspace& keyspace, std::string_view key, uint64_t log_index) {
  static const std::string value(64, 'v');
  StripeSet stripes;
  stripes.AddKey(key);
  const StripeLock lock(keyspace, stripes, LockMode::kExclusive);
  Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = log_index});
  StringSet(db, key, value, kNoExpiry);
}

Keyspace& Filled() {
  static const auto keyspace = [] {
    auto made = std::make_unique<Keyspace>(KeyspaceOptions{.databases = 16, .hash_seed = 1});
    char buffer[32];
    for (uint64_t i = 0; i < kKeys; ++i) Set(*made, MakeKey(buffer, i), i + 1);
    return made;
  }();
  return *keyspace;
}

void BM_KeyAndSlotOnly(benchmark::State& state) {
  Random random(1);
  char buffer[32];
  for (auto _ : state) {
    const std::string_view key = MakeKey(buffer, random.Below(kKeys));
    benchmark::DoNotOptimize(KeySlot(key));
    benchmark::DoNotOptimize(Hash64(key, 1));
  }
}
BENCHMARK(BM_KeyAndSlotOnly);

void BM_Find(benchmark::State& state) {
  Keyspace& keyspace = Filled();
  Random random(2);
  char buffer[32];
  for (auto _ : state) {
    const std::string_view key = MakeKey(buffer, random.Below(kKeys));
    StripeSet stripes;
    stripes.AddKey(key);
    const StripeLock lock(keyspace, stripes, LockMode::kShared);
    const Db db(keyspace, 0, {.now_ms = kNowMs});
    benchmark::DoNotOptimize(db.Find(key));
  }
}
BENCHMARK(BM_Find);

void BM_FindMissing(benchmark::State& state) {
  Keyspace& keyspace = Filled();
  Random random(3);
  char buffer[32];
  for (auto _ : state) {
    const std::string_view key = MakeKey(buffer, kKeys + random.Below(kKeys));
    StripeSet stripes;
    stripes.AddKey(key);
    const StripeLock lock(keyspace, stripes, LockMode::kShared);
    const Db db(keyspace, 0, {.now_ms = kNowMs});
    benchmark::DoNotOptimize(db.Find(key));
  }
}
BENCHMARK(BM_FindMissing);

void BM_SetOver(benchmark::State& state) {
  Keyspace& keyspace = Filled();
  Random random(4);
  char buffer[32];
  uint64_t log_index = kKeys;
  for (auto _ : state) Set(keyspace, MakeKey(buffer, random.Below(kKeys)), ++log_index);
}
BENCHMARK(BM_SetOver);

void BM_InsertAndDelete(benchmark::State& state) {
  Keyspace& keyspace = Filled();
  Random random(5);
  char buffer[32];
  uint64_t log_index = 2 * kKeys;
  for (auto _ : state) {
    const std::string_view key = MakeKey(buffer, kKeys + random.Below(kKeys));
    Set(keyspace, key, ++log_index);
    Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = ++log_index});
    db.Delete(key);
  }
}
BENCHMARK(BM_InsertAndDelete);

void BM_HashSetInLargeHash(benchmark::State& state) {
  Keyspace keyspace({.databases = 1, .hash_seed = 1});
  Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = 1});
  Random random(6);
  char buffer[32];
  HashWriter writer(db, "hash");
  for (uint64_t i = 0; i < 100'000; ++i) writer.Set(MakeKey(buffer, i), "value");
  for (auto _ : state) writer.Set(MakeKey(buffer, random.Below(100'000)), "other");
}
BENCHMARK(BM_HashSetInLargeHash);

void BM_SetContains(benchmark::State& state) {
  Keyspace keyspace({.databases = 1, .hash_seed = 1});
  Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = 1});
  Random random(7);
  char buffer[32];
  SetWriter writer(db, "set");
  for (uint64_t i = 0; i < kKeys; ++i) writer.Add(MakeKey(buffer, i));
  const SetReader reader(*db.Find("set"));
  for (auto _ : state) {
    benchmark::DoNotOptimize(reader.Contains(MakeKey(buffer, random.Below(2 * kKeys))));
  }
}
BENCHMARK(BM_SetContains);

void BM_SetAddAndRemove(benchmark::State& state) {
  Keyspace keyspace({.databases = 1, .hash_seed = 1});
  Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = 1});
  char buffer[32];
  SetWriter writer(db, "set");
  uint64_t next = 0;
  for (; next < 100'000; ++next) writer.Add(MakeKey(buffer, next));
  for (auto _ : state) {
    writer.Remove(MakeKey(buffer, next - 100'000));
    writer.Add(MakeKey(buffer, next++));
  }
}
BENCHMARK(BM_SetAddAndRemove);

void BM_StreamAdd(benchmark::State& state) {
  Keyspace keyspace({.databases = 1, .hash_seed = 1});
  Db db(keyspace, 0, {.now_ms = kNowMs, .log_index = 1});
  char buffer[32];
  uint64_t id = 0;
  for (auto _ : state) {
    StreamWriter stream(db, "stream");
    const std::string_view fields[] = {"field", MakeKey(buffer, ++id)};
    stream->Add({id, 0}, fields, stream.options());
    if (id % 100'000 == 0) stream.Trim({.by = StreamTrim::By::kLength, .length = 1000});
  }
}
BENCHMARK(BM_StreamAdd);

}  // namespace
}  // namespace kiwi::keyspace

#include "request/memory/hash_set.h"

#include <gtest/gtest.h>

#include <cstdint>
#include <set>

#include "base/random.h"

namespace kiwi::request {
namespace {

TEST(HashSet, AgreesWithStdSet) {
  for (const uint64_t distinct : {100U, 1000U, 60'000U}) {
    Random random(distinct);
    HashSet set;
    std::set<uint64_t> model;
    for (uint64_t step = 0; step < distinct + 20'000; ++step) {
      const uint64_t hash = Random(random.Below(distinct)).Next();
      const bool added = model.insert(hash).second;
      ASSERT_EQ(set.Insert(hash), added) << step;
      if (added) continue;
      set.Erase(hash);
      model.erase(hash);
    }
    for (const uint64_t hash : model) set.Erase(hash);
    for (const uint64_t hash : model) ASSERT_TRUE(set.Insert(hash));
  }
}

}  // namespace
}  // namespace kiwi::request

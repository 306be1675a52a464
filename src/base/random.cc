#include "base/random.h"

#include <sys/random.h>

#include "base/check.h"

namespace kiwi {

uint64_t EntropySeed() {
  uint64_t seed = 0;
  KIWI_CHECK(getrandom(&seed, sizeof(seed), 0) == sizeof(seed), "getrandom failed");
  return seed;
}

std::string RandomId() {
  static constexpr char kHex[] = "0123456789abcdef";
  Random random(EntropySeed());
  std::string id;
  for (int i = 0; i < 40; ++i) id.push_back(kHex[random.Below(16)]);
  return id;
}

}  // namespace kiwi

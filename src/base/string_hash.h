// Hashes client-chosen strings for hash tables. The seed differs between processes, so no reply or
// replicated change may depend on the order of such a table.
#pragma once

#include <string_view>

#include "base/hash.h"
#include "base/random.h"

namespace kiwi {

struct StringHash {
  using is_transparent = void;
  size_t operator()(std::string_view text) const {
    static const uint64_t seed = EntropySeed();  // defeats hash flooding
    return Hash64(text, seed);
  }
};

}  // namespace kiwi

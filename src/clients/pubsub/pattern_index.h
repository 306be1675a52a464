// Finds the subscribed patterns that match a channel, without trying each of them. This matters
// most for scripts, because each of their arguments may name a channel (ReceiverCounts).
//
// A pattern is filed under its anchor: its literal prefix or its literal suffix, whichever is
// longer. A search takes one lookup for each distinct anchor length. A pattern with wildcards at
// both ends is filed under its longest literal part, which is looked up at each offset.
#pragma once

#include <cstddef>
#include <cstdint>
#include <map>
#include <set>
#include <string_view>
#include <utility>

#include "base/function_ref.h"

namespace kiwi::pubsub {

// Not thread-safe, but searches may run concurrently.
class PatternIndex {
 public:
  // The bytes of `pattern` must stay valid until Remove.
  void Add(std::string_view pattern);
  void Remove(std::string_view pattern);

  // Visits each pattern that matches `channel` once. `visit` must not change the index.
  void ForEachMatch(std::string_view channel, FunctionRef<void(std::string_view)> visit) const;

 private:
  enum class Side : uint8_t { kBegin, kEnd, kAnywhere };
  // The position of an anchor within a pattern or a channel.
  struct Position {
    size_t length = 0;
    Side side = Side::kBegin;

    auto operator<=>(const Position&) const = default;
  };
  using AnchorAndPattern = std::pair<std::string_view, std::string_view>;

  static std::pair<Side, std::string_view> FindAnchor(std::string_view pattern);

  std::map<Position, std::set<AnchorAndPattern>> patterns_;
};

}  // namespace kiwi::pubsub

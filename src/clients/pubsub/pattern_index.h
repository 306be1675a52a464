// Finds the subscribed patterns that match a channel, without trying each of them. This matters
// most for scripts, because each of their arguments may name a channel (ReceiverCounts).
//
// A pattern is filed under its anchor: its literal prefix or its literal suffix, whichever is
// longer. A search takes one lookup for each distinct anchor length. A pattern with wildcards at
// both ends has an empty anchor, so it is tried for every channel.
#pragma once

#include <cstddef>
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
  // The position of an anchor within a pattern or a channel.
  struct Position {
    size_t length = 0;
    bool at_end = false;

    std::string_view In(std::string_view text) const {
      return text.substr(at_end ? text.size() - length : 0, length);
    }
    auto operator<=>(const Position&) const = default;
  };
  using AnchorAndPattern = std::pair<std::string_view, std::string_view>;

  static Position FindAnchor(std::string_view pattern);

  std::map<Position, std::set<AnchorAndPattern>> patterns_;
};

}  // namespace kiwi::pubsub

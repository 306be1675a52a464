#include "clients/pubsub/pattern_index.h"

#include "base/glob.h"

namespace kiwi::pubsub {

PatternIndex::Position PatternIndex::FindAnchor(std::string_view pattern) {
  if (GlobIsLiteral(pattern)) return {.length = pattern.size()};
  const size_t prefix = pattern.find_first_of("*?[\\");
  // After a class or an escape, only a parser could tell which bytes are literal.
  if (pattern.find_first_of("[\\") != std::string_view::npos) return {.length = prefix};
  const size_t suffix = pattern.size() - pattern.find_last_of("*?") - 1;
  if (suffix > prefix) return {.length = suffix, .at_end = true};
  return {.length = prefix};
}

void PatternIndex::Add(std::string_view pattern) {
  const Position position = FindAnchor(pattern);
  patterns_[position].emplace(position.In(pattern), pattern);
}

void PatternIndex::Remove(std::string_view pattern) {
  const Position position = FindAnchor(pattern);
  std::set<AnchorAndPattern>& filed = patterns_[position];
  filed.erase({position.In(pattern), pattern});
  if (filed.empty()) patterns_.erase(position);
}

void PatternIndex::ForEachMatch(std::string_view channel,
                                FunctionRef<void(std::string_view)> visit) const {
  for (const auto& [position, filed] : patterns_) {
    if (position.length > channel.size()) return;
    const std::string_view anchor = position.In(channel);
    for (auto it = filed.lower_bound({anchor, ""}); it != filed.end() && it->first == anchor;
         ++it) {
      if (GlobMatch(it->second, channel)) visit(it->second);
    }
  }
}

}  // namespace kiwi::pubsub

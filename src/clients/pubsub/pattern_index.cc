#include "clients/pubsub/pattern_index.h"

#include <algorithm>

#include "base/glob.h"

namespace kiwi::pubsub {
namespace {

std::string_view WithoutLiteralPrefix(std::string_view pattern) {
  return pattern.substr(std::min(pattern.size(), pattern.find_first_of("*?[\\")));
}

}  // namespace

std::pair<PatternIndex::Side, std::string_view> PatternIndex::FindAnchor(std::string_view pattern) {
  // After a class or an escape, only a parser could tell which bytes are literal.
  std::string_view plain = pattern.substr(0, pattern.find_first_of("[\\"));
  const std::string_view prefix = plain.substr(0, plain.find_first_of("*?"));
  const std::string_view suffix = plain.substr(plain.find_last_of("*?") + 1);
  if (plain.size() == pattern.size() && suffix.size() > prefix.size()) return {Side::kEnd, suffix};
  std::string_view longest = prefix;
  while (prefix.empty() && !plain.empty()) {
    const std::string_view part = plain.substr(0, plain.find_first_of("*?"));
    if (part.size() > longest.size()) longest = part;
    plain.remove_prefix(std::min(part.size() + 1, plain.size()));
  }
  if (longest.size() == prefix.size()) return {Side::kBegin, prefix};
  constexpr size_t kBytesMax = 64;  // Bounds the work at each offset of a channel.
  return {Side::kAnywhere, longest.substr(0, kBytesMax)};
}

void PatternIndex::Add(std::string_view pattern) {
  const auto [side, anchor] = FindAnchor(pattern);
  std::set<AnchorAndPattern>& filed = patterns_[{anchor.size(), side}];
  const auto next = filed.lower_bound({anchor, ""});
  // A prefix that another pattern has too, as in `app:*text*`, does not tell them apart.
  const auto [other_side, other] = FindAnchor(WithoutLiteralPrefix(pattern));
  if (next != filed.end() && next->first == anchor && !other.empty()) {
    patterns_[{other.size(), other_side}].emplace(other, pattern);
  } else {
    filed.emplace(anchor, pattern);
  }
}

void PatternIndex::Remove(std::string_view pattern) {
  for (const std::string_view part : {pattern, WithoutLiteralPrefix(pattern)}) {
    const auto [side, anchor] = FindAnchor(part);
    const Position position{anchor.size(), side};
    std::set<AnchorAndPattern>& filed = patterns_[position];
    filed.erase({anchor, pattern});
    if (filed.empty()) patterns_.erase(position);
  }
}

void PatternIndex::ForEachMatch(std::string_view channel,
                                FunctionRef<void(std::string_view)> visit) const {
  constexpr size_t kTriedPatternsMax = 8;  // Trying so few is cheaper than a lookup at each offset.
  for (const auto& [position, filed] : patterns_) {
    if (position.length > channel.size()) return;
    const size_t last = position.side == Side::kBegin ? 0 : channel.size() - position.length;
    if (position.side == Side::kAnywhere && filed.size() <= kTriedPatternsMax) {
      for (const auto& [anchor, pattern] : filed) {
        if (GlobMatch(pattern, channel)) visit(pattern);
      }
      continue;
    }
    std::set<const AnchorAndPattern*> seen;  // An anchor may occur more than once.
    for (size_t offset = position.side == Side::kEnd ? last : 0; offset <= last; ++offset) {
      const std::string_view anchor = channel.substr(offset, position.length);
      auto it = filed.lower_bound({anchor, ""});
      if (it == filed.end() || it->first != anchor) continue;
      if (position.side == Side::kAnywhere && !seen.insert(&*it).second) continue;
      for (; it != filed.end() && it->first == anchor; ++it) {
        if (GlobMatch(it->second, channel)) visit(it->second);
      }
    }
  }
}

}  // namespace kiwi::pubsub

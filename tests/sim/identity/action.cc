#include "sim/identity/action.h"

#include <algorithm>
#include <charconv>

namespace kiwi::identity::sim {
namespace {

std::array<int, 6> NumbersOf(const Action& x) {
  return {x.a, x.b, x.c, x.rounds, static_cast<int>(x.slip), x.slip_at};
}

}  // namespace

std::string Action::ToString() const {
  const auto numbers = NumbersOf(*this);
  const auto defaults = NumbersOf({});
  size_t count = numbers.size();
  while (count > 0 && numbers[count - 1] == defaults[count - 1]) --count;
  std::string text(kVerbs[static_cast<size_t>(verb)]);
  for (size_t i = 0; i < count; ++i) text += ":" + std::to_string(numbers[i]);
  return text;
}

std::optional<Action> Action::Parse(std::string_view text) {
  const auto* const verb = std::ranges::find(kVerbs, text.substr(0, text.find(':')));
  if (verb == kVerbs.end()) return std::nullopt;
  const char* at = text.data() + verb->size();
  const char* const end = text.data() + text.size();
  auto n = NumbersOf({});
  for (int& number : n) {
    if (at != end && *at == ':') at = std::from_chars(at + 1, end, number).ptr;
  }
  if (at != end) return std::nullopt;
  return Action{static_cast<Verb>(verb - kVerbs.begin()),
                n[0],
                n[1],
                n[2],
                n[3],
                static_cast<Slip>(n[4]),
                n[5]};
}

}  // namespace kiwi::identity::sim

// A matcher for Lua patterns that counts its steps, because backtracking can take exponential time.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>

namespace kiwi::script {

class PatternMatch {
 public:
  static constexpr int kCapturesMax = 32;

  struct Capture {
    static constexpr ptrdiff_t kPosition = -2;  // a position capture, "()"
    static constexpr ptrdiff_t kOpen = -1;
    size_t begin = 0;
    ptrdiff_t size = 0;
  };

  // Gives up after `steps_max` steps; see out_of_steps().
  PatternMatch(std::string_view subject, std::string_view pattern, int64_t steps_max)
      : subject_(subject), pattern_(pattern), steps_left_(steps_max) {}

  // Matches exactly at `at`, ignoring the pattern's anchor. On success, sets *end to the end of the
  // match.
  bool MatchAt(size_t at, size_t* end);

  // The text of the error, if the pattern is malformed; null otherwise.
  const char* error() const { return error_; }
  bool out_of_steps() const { return steps_left_ < 0; }
  int64_t steps_left() const { return steps_left_; }
  void set_steps_left(int64_t steps) { steps_left_ = steps; }
  int captures() const { return level_; }
  const Capture& capture(int i) const { return captures_[static_cast<size_t>(i)]; }

 private:
  static constexpr size_t kNone = static_cast<size_t>(-1);
  static constexpr int kDepthMax = 200;

  size_t Fail(const char* error) {
    error_ = error;
    return kNone;
  }
  bool failed() const { return error_ != nullptr || steps_left_ < 0; }

  size_t Match(size_t s, size_t p);
  size_t ItemEnd(size_t p);
  bool MatchesItem(size_t s, size_t p, size_t item_end);
  bool MatchesSet(char c, size_t p, size_t last);
  size_t MatchRepeated(size_t s, size_t p, size_t item_end, size_t least);
  size_t MatchShortest(size_t s, size_t p, size_t item_end);
  size_t MatchBalanced(size_t s, size_t p);
  size_t MatchOpened(size_t s, size_t p, ptrdiff_t kind);
  size_t MatchClosed(size_t s, size_t p);
  size_t MatchBackReference(size_t s, char digit);

  const std::string_view subject_;
  const std::string_view pattern_;
  int64_t steps_left_;
  const char* error_ = nullptr;
  int level_ = 0;
  int depth_ = 0;
  std::array<Capture, kCapturesMax> captures_;
};

// Returns true if the pattern has no special characters.
bool IsPlain(std::string_view pattern);

}  // namespace kiwi::script

// The regular expressions of the operator =~, in the syntax of RE2. Results and charges depend on
// the library's version, so they must never reach a logged command.
#pragma once

#include <cstddef>
#include <memory>
#include <string_view>

#include "keyspace/json/meter.h"

namespace re2 {
class RE2;
}  // namespace re2

namespace kiwi::json {

// A compiled pattern. Not thread-safe.
class Pattern {
 public:
  // `meter` must outlive the pattern, whose memory it holds meanwhile.
  Pattern(std::string_view text, Meter* meter);
  Pattern(const Pattern&) = delete;
  Pattern& operator=(const Pattern&) = delete;
  ~Pattern();

  // Returns false if the text was malformed or too large, or if the meter ran out.
  bool valid() const;
  // Returns true if the pattern is valid, and matches any part of `text`.
  bool Finds(std::string_view text);

 private:
  Meter& meter_;
  size_t held_bytes_ = 0;
  std::unique_ptr<re2::RE2> compiled_;
};

}  // namespace kiwi::json

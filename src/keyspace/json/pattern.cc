// RE2 cannot be interrupted, so each step is charged for its worst case before it runs.
#include "keyspace/json/pattern.h"

#include <re2/re2.h>

#include <algorithm>

namespace kiwi::json {
namespace {

constexpr size_t kPatternTextBytesMax = 8192;
constexpr size_t kPatternProgramBytes = size_t{1} << 20;  // Includes the caches of its automata.
constexpr size_t kPatternInstructionsMax = kPatternProgramBytes / 8;

}  // namespace

Pattern::Pattern(std::string_view text, Meter* meter) : meter_(*meter) {
  if (text.size() > kPatternTextBytesMax) return;
  // Unicode classes, ranges and counted repetitions expand before RE2 applies its own limit.
  const auto count = [text](char c) { return static_cast<size_t>(std::ranges::count(text, c)); };
  const size_t expansions = count('\\') + count('-') + 4 * count('{');
  // The least charge keeps compilation off the net loops.
  if (!meter_.Spend(20'000 * (1 + expansions) + 200 * text.size())) return;
  held_bytes_ = kPatternProgramBytes + 32'768 * expansions + 256 * text.size();
  if (!meter_.Hold(held_bytes_)) return;
  re2::RE2::Options options;
  options.set_log_errors(false);
  options.set_never_capture(true);
  options.set_max_mem(kPatternProgramBytes);
  compiled_ = std::make_unique<re2::RE2>(re2::StringPiece(text.data(), text.size()), options);
  meter_.Spend(100 *
               (valid() ? static_cast<size_t>(compiled_->ProgramSize()) : kPatternInstructionsMax));
}

Pattern::~Pattern() { meter_.Release(held_bytes_); }

bool Pattern::valid() const { return compiled_ != nullptr && compiled_->ok(); }

bool Pattern::Finds(std::string_view text) {
  return valid() &&
         meter_.Spend(20 + 3 * (1 + text.size()) * static_cast<size_t>(compiled_->ProgramSize())) &&
         compiled_->Match(re2::StringPiece(text.data(), text.size()), 0, text.size(),
                          re2::RE2::UNANCHORED, nullptr, 0);
}

}  // namespace kiwi::json

// Implements CONFIG REWRITE: updates the text of a configuration file with as few changes as
// possible.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/status.h"
#include "config/option.h"

namespace kiwi::config {

// Returns `text` with `values`, which has an element for each of Options(). A line whose value is
// still right stays as it is. A missing option with a value other than its default is added at the
// end of its section, or at the end of a file in Redis's form. Included files are read but never
// changed. Returns kConfig if `text` is invalid, or if the result would not load as `values`.
Result<std::string> RewriteText(std::string_view text, std::span<const Value> values);

}  // namespace kiwi::config

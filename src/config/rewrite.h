// CONFIG REWRITE: a configuration file brought up to date with the least change to its text.
#pragma once

#include <span>
#include <string>
#include <string_view>

#include "base/status.h"
#include "config/value.h"

namespace kiwi::config {

// `values` by index into kOptions. A line whose value still holds stays as it is, whatever its
// spelling; others get the value; what the text does not have and is not the default is added at
// the end of its section, or of a file in Redis's form. Included files are read, and never changed.
// kConfig: the text is not a configuration file, or a start from the new one
// would not find these values.
Result<std::string> RewriteText(std::string_view text, std::span<const Value> values);

}  // namespace kiwi::config

// Implements CONFIG REWRITE: updates the text of a configuration file with as few changes as
// possible.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "config/option.h"

namespace kiwi::config {

// Returns the values of all options according to the configuration file `text`. Ignores errors,
// because RewriteText reports them.
std::vector<Value> ValuesInFile(std::string_view text);

// Returns `text` updated to match `values`, which has an element for each of Options(). Lines whose
// value has not changed are kept as they are. If an option has a non-default value but is missing
// from the text, it is added at the end of its INI section, or at the end of a redis.conf. Included
// files are read but never changed. Returns kConfig if `text` is invalid, or if loading the result
// would not reproduce `values`.
Result<std::string> RewriteText(std::string_view text, std::span<const Value> values);

}  // namespace kiwi::config

// Lets config list the backends without including their interface.
#pragma once

#include <string_view>

namespace kiwi::storage {

// Returns the names of all backends, separated by '|' like the choices of an option.
std::string_view BackendNames();

}  // namespace kiwi::storage

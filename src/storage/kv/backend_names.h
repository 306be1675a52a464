// Lets the config library list the backend names without including the Backend interface.
#pragma once

#include <string_view>

namespace kiwi::storage {

// Returns the names of all backends, separated by '|' like the choices of an option.
std::string_view BackendNames();

}  // namespace kiwi::storage

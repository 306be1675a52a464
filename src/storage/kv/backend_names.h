// The names of all backends (backends.h), for the table of options.
#pragma once

#include <string_view>

namespace kiwi::storage {

// Separated by '|', as the choices of an option are.
std::string_view BackendNames();

}  // namespace kiwi::storage

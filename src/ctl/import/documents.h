// Compares JSON documents.
#pragma once

#include <string>
#include <string_view>

namespace kiwi::ctl {

// Returns a packed document with the members of all objects sorted, because servers differ in the
// order that they keep.
std::string CanonicalDocument(std::string_view packed);

}  // namespace kiwi::ctl

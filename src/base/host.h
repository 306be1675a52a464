// Classifies host names and numeric addresses, without looking them up.
#pragma once

#include <string>
#include <string_view>

namespace kiwi {

bool IsNumericAddress(const std::string& text);
bool IsHost(const std::string& text);
// Returns true for a numeric address that only this machine can reach.
bool IsLoopbackAddress(const std::string& text);
// Returns true for the addresses that listen on all interfaces: *, ::*, 0.0.0.0 and ::.
bool IsWildcardAddress(std::string_view text);

}  // namespace kiwi

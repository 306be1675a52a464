// Removes secrets from what `ps` and /proc show of this process. Call these functions before threads
// start.
#pragma once

#include <span>
#include <string>
#include <string_view>

namespace kiwi {

// Replaces a secret argument. One byte long, so that it fits in place of any secret.
inline constexpr std::string_view kMaskedArgument = "*";

// Overwrites each argument of main() in `argv` with the text at the same index in `shown`, which is
// cut if it is longer.
void OverwriteArguments(std::span<char*> argv, std::span<const std::string> shown);

// Returns the value of an environment variable, or "" if it is not set. The variable stays set for
// getenv() and exec(), but the process list no longer shows its value.
std::string ReadSecretVariable(const std::string& name);

}  // namespace kiwi

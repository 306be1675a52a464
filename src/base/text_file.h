// The one reader of the files that people write: configuration, ACL, secret, key and PEM files.
// They must be UTF-8. The functions are thread-safe, and their errors are kConfig and never quote
// the text.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

#include "base/status.h"

namespace kiwi {

// Returns true for valid UTF-8 without NUL bytes.
bool IsUtf8Text(std::string_view bytes);

// Returns the text with LF in place of CRLF and CR, and without byte order marks at the start of
// its lines. An error begins with the line number: "12: …".
Result<std::string> DecodeText(std::string_view bytes);

// Reads and decodes a whole file. An error begins with the path.
Result<std::string> ReadTextFile(const std::string& path, size_t bytes_max);

// Removes the first line from a decoded text, and returns it without its line break.
std::string_view TakeLine(std::string_view* text);

}  // namespace kiwi

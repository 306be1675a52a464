// Prepares names that clients have chosen for people to read, on a terminal or a web page. The
// results follow the Unicode tables of this build, so replies to logged commands must not use them.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace kiwi {

// Keeps valid UTF-8, but writes these as \xNN: invalid bytes, control characters, line separators,
// and invisible format characters, such as those that reverse the direction of text.
std::string EscapeText(std::string_view text);

// Like EscapeText, but also quotes the word if necessary, so that SplitArgs and redis-cli read it
// back unchanged.
std::string QuoteText(std::string_view word);

// Returns the number of terminal columns that escaped text takes.
size_t ColumnsOf(std::string_view text);

// Cuts escaped text that takes more than `columns_max` columns, and ends it with "...".
std::string FitToColumns(std::string_view text, size_t columns_max);

}  // namespace kiwi

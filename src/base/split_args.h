// Splits a line into words, as Redis does for inline commands and configuration values. Blanks
// separate words, and a NUL ends the line. Double quotes support \n \r \t \b \a \xHH and \<any>;
// single quotes support only \'. A word may mix quoted and plain parts.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace kiwi {

// Appends the words to *args as views into `line`, and unescapes quoted words in place. On
// unbalanced quotes, returns false and leaves *args unchanged.
bool SplitArgsInPlace(char* line, size_t size, std::vector<std::string_view>* args);

// Like SplitArgsInPlace, but copies the words and replaces *args.
bool SplitArgs(std::string_view line, std::vector<std::string>* args);

// Quotes the word if necessary, so that SplitArgs reads it back unchanged.
std::string QuoteArg(std::string_view word);

}  // namespace kiwi

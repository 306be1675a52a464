// Splits text into words, and normalizes them. Documents and queries share these rules. Bytes that
// are not valid UTF-8 count as letters without a case.
#pragma once

#include <string>
#include <string_view>

#include "base/function_ref.h"

namespace kiwi::search {

// Returns false for ASCII's spaces, control characters and punctuation, except for the underscore.
constexpr bool IsWordByte(char c) {
  return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' ||
         static_cast<unsigned char>(c) >= 0x80;
}

// Removes the first character from *text, which must not be empty. An invalid byte yields a number
// beyond Unicode.
char32_t TakeCharacter(std::string_view* text);
// Removes the word at the start of *text, and stores it in lower case. A backslash makes the next
// character a part of the word. *word is empty if *text begins with a separator.
void TakeWord(std::string_view* text, std::string* word);
// Visits the words until `visit` returns false.
void ForEachWord(std::string_view text, FunctionRef<bool(std::string_view word)> visit);

void ToLowerCase(std::string* text);
void ToUpperCase(std::string* text);

// `language` must be in lower case.
bool IsLanguage(std::string_view language);
// Returns the Snowball stem of a word in lower case. It is valid until the thread's next call.
std::string_view Stem(const std::string& language, std::string_view word);

}  // namespace kiwi::search

#include "search/language/text.h"

#include <libstemmer.h>
#include <utf8proc.h>

#include <algorithm>
#include <cstddef>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "keyspace/json/parser.h"

namespace kiwi::search {
namespace {

constexpr char32_t kInvalidByteBase = 0x110000;
constexpr size_t kStemmedBytesMax = 64;

// The list is fixed, because FT.CREATE must have one result with every version of libstemmer.
constexpr std::string_view kLanguages[] = {
    "arabic",  "armenian", "basque",     "catalan", "danish",    "dutch",      "english",
    "finnish", "french",   "german",     "greek",   "hindi",     "hungarian",  "indonesian",
    "irish",   "italian",  "lithuanian", "nepali",  "norwegian", "portuguese", "romanian",
    "russian", "serbian",  "spanish",    "swedish", "tamil",     "turkish",    "yiddish"};

// Maps the ASCII letters from `kFrom` on to those from `kTo` on, and the others by `Map`.
template <char kFrom, char kTo, auto Map>
void ChangeCase(std::string* text) {
  bool is_ascii = true;
  for (char& c : *text) {
    if (c >= kFrom && c <= kFrom + ('z' - 'a')) c = static_cast<char>(c + (kTo - kFrom));
    is_ascii &= static_cast<unsigned char>(c) < 0x80;
  }
  if (is_ascii) return;
  std::string changed;
  for (std::string_view rest = *text; !rest.empty();) {
    const char32_t character = TakeCharacter(&rest);
    if (character >= kInvalidByteBase) {
      changed.push_back(static_cast<char>(character - kInvalidByteBase));
      continue;
    }
    utf8proc_uint8_t bytes[4];
    const utf8proc_ssize_t size =
        utf8proc_encode_char(Map(static_cast<utf8proc_int32_t>(character)), bytes);
    changed.append(reinterpret_cast<const char*>(bytes), static_cast<size_t>(size));
  }
  *text = std::move(changed);
}

}  // namespace

char32_t TakeCharacter(std::string_view* text) {
  const auto* const bytes = reinterpret_cast<const utf8proc_uint8_t*>(text->data());
  utf8proc_int32_t character = bytes[0];
  const utf8proc_ssize_t size =
      bytes[0] < 0x80
          ? 1
          : utf8proc_iterate(bytes, static_cast<utf8proc_ssize_t>(text->size()), &character);
  text->remove_prefix(size > 0 ? static_cast<size_t>(size) : 1);
  return size > 0 ? static_cast<char32_t>(character) : kInvalidByteBase + bytes[0];
}

void TakeWord(std::string_view* text, std::string* word) {
  word->clear();
  size_t end = 0;
  for (; end < text->size(); ++end) {
    if ((*text)[end] == '\\' && end + 1 < text->size()) {
      ++end;
    } else if (!IsWordByte((*text)[end])) {
      break;
    }
    word->push_back((*text)[end]);
  }
  text->remove_prefix(end);
  ToLowerCase(word);
}

void ForEachWord(std::string_view text, FunctionRef<bool(std::string_view word)> visit) {
  std::string word;
  while (!text.empty()) {
    TakeWord(&text, &word);
    if (!word.empty() && !visit(word)) return;
    if (!text.empty()) text.remove_prefix(1);
  }
}

void ToLowerCase(std::string* text) { ChangeCase<'A', 'a', utf8proc_tolower>(text); }

void ToUpperCase(std::string* text) { ChangeCase<'a', 'A', utf8proc_toupper>(text); }

bool IsLanguage(std::string_view language) {
  return std::ranges::binary_search(kLanguages, language);
}

std::string_view Stem(const std::string& language, std::string_view word) {
  if (word.empty() || word.size() > kStemmedBytesMax || !json::IsUtf8(word)) return word;
  thread_local std::string stemmer_language;
  thread_local std::unique_ptr<sb_stemmer, void (*)(sb_stemmer*)> stemmer(nullptr,
                                                                          sb_stemmer_delete);
  if (stemmer_language != language) {
    stemmer.reset(sb_stemmer_new(language.c_str(), "UTF_8"));
    stemmer_language = language;
  }
  if (!stemmer) return word;
  const sb_symbol* const stem =
      sb_stemmer_stem(stemmer.get(), reinterpret_cast<const sb_symbol*>(word.data()),
                      static_cast<int>(word.size()));
  if (stem == nullptr) return word;
  return {reinterpret_cast<const char*>(stem),
          static_cast<size_t>(sb_stemmer_length(stemmer.get()))};
}

}  // namespace kiwi::search

#include "commands/admin/command_syntax.h"

#include <algorithm>
#include <utility>

namespace kiwi::commands {
namespace {

// The name of a value decides its type. All other names are strings.
constexpr std::pair<std::string_view, std::string_view> kNamesByType[] = {
    {"key", "destination key key1 key2 newkey receipt-key source"},
    {"integer",
     "bit bits bus-port client-id count cursor db db1 db2 decrement end epoch frequency increment "
     "index length max-staleness-ms milliseconds min-idle-time numfields numids numkeys numlocal "
     "numreplicas offset port protover rank seconds slot start stop timeout-ms ttl"},
    {"double", "amount height latitude longitude p radius score timeout weight width"},
    {"unix-time", "unix-time-milliseconds unix-time-seconds"},
    {"pattern", "pattern"},
};
constexpr std::string_view kPureToken = "pure-token";

bool ListsWord(std::string_view words, std::string_view word) {
  for (size_t at = 0; at < words.size();) {
    const size_t end = std::min(words.find(' ', at), words.size());
    if (words.substr(at, end - at) == word) return true;
    at = end + 1;
  }
  return false;
}

ArgumentDoc DocOfWord(std::string_view word) {
  if (word.front() < 'a' || word.front() > 'z') {
    return {.name = word, .type = kPureToken, .token = word};
  }
  for (const auto& [type, names] : kNamesByType) {
    if (ListsWord(names, word)) return {.name = word, .type = type};
  }
  return {.name = word, .type = "string"};
}

// Returns the only part, or else a block or a oneof of all parts.
ArgumentDoc Combined(std::string_view type, std::vector<ArgumentDoc> parts) {
  if (parts.size() == 1) return std::move(parts.front());
  const std::string_view name = parts.front().name;
  return {.name = name, .type = type, .parts = std::move(parts)};
}

// Parses the syntax of a row, which must be well formed.
class SyntaxParser {
 public:
  explicit SyntaxParser(std::string_view syntax) : rest_(syntax) {}

  // Reads arguments up to the end of an alternative.
  std::vector<ArgumentDoc> Sequence() {
    std::vector<ArgumentDoc> arguments;
    while (!rest_.empty() && rest_.find_first_of("|])") != 0) {
      ArgumentDoc next = Argument();
      // A literal word and the value behind it are one argument.
      if (!arguments.empty() && arguments.back().type == kPureToken && !arguments.back().optional &&
          next.token.empty() && !next.optional) {
        next.token = arguments.back().token;
        arguments.pop_back();
      }
      arguments.push_back(std::move(next));
      Skip(" ");
    }
    return arguments;
  }

 private:
  bool Skip(std::string_view text) {
    const bool found = rest_.starts_with(text);
    if (found) rest_.remove_prefix(text.size());
    return found;
  }

  ArgumentDoc Argument() {
    ArgumentDoc argument;
    const bool optional = Skip("[");
    if (optional || Skip("(")) {
      std::vector<ArgumentDoc> alternatives;
      do {
        alternatives.push_back(Combined("block", Sequence()));
      } while (Skip("| "));
      Skip(optional ? "]" : ")");
      argument = Combined("oneof", std::move(alternatives));
      argument.optional |= optional;
    } else {
      const std::string_view word = rest_.substr(0, rest_.find_first_of(" .])"));
      rest_.remove_prefix(word.size());
      argument = DocOfWord(word);
    }
    if (Skip("...")) {
      argument.multiple = true;
      argument.multiple_token = !argument.token.empty();
    }
    return argument;
  }

  std::string_view rest_;
};

}  // namespace

std::vector<ArgumentDoc> ParseSyntax(std::string_view syntax) {
  return SyntaxParser(syntax).Sequence();
}

}  // namespace kiwi::commands

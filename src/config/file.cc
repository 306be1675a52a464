#include "config/file.h"

#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <optional>

#include "base/text.h"
#include "base/text_file.h"
#include "config/table.h"

namespace kiwi::config {
namespace {

constexpr std::string_view kNameCharacters =
    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-";

bool IsIniName(std::string_view text) {
  return !text.empty() && text.find_first_not_of(kNameCharacters) == std::string_view::npos;
}

// Returns the name in a trimmed line of the form "[name]", which a comment may follow.
std::optional<std::string_view> SectionIn(std::string_view line) {
  const size_t close = line.find(']');
  if (!line.starts_with('[') || close == std::string_view::npos) return std::nullopt;
  const std::string_view name = TrimSpaces(line.substr(1, close - 1));
  const std::string_view rest = TrimSpaces(line.substr(close + 1));
  const bool ends = rest.empty() || rest.starts_with(';') || rest.starts_with('#');
  return ends && IsIniName(name) ? std::optional(name) : std::nullopt;
}

// Returns true if a trimmed line sets a key, rather than continuing a value. Values such as
// host:7101 and priority=low have separators too, but no blank beside them.
bool SetsKey(std::string_view line, std::string_view section) {
  const size_t separator = line.find_first_of("=:");
  const std::string_view key = TrimSpaces(line.substr(0, separator));
  if (separator == std::string_view::npos || !IsIniName(key)) return false;
  const std::string_view rest = line.substr(separator + 1);
  const bool spaced = line[separator] == '=' && key.size() < separator;
  return spaced || FindOption(section, key) || FindOption(key) ||
         (line[separator] == ':' && rest.starts_with(' '));
}

// Returns true if the comment may be the value, or the rest of a secret.
bool IsDoubtfulComment(std::string_view comment, const IniEntry& entry) {
  comment = TrimSpaces(comment);
  if (comment.size() < 2 || IsSpace(comment[1])) return false;
  const auto option = FindOption(entry.section, entry.key);
  return entry.value.empty() || (option && Options()[*option].Has(kSecret) &&
                                 !entry.value.ends_with('"') && !entry.value.ends_with('\''));
}

// Any text is a valid item of such a list, so no later check would notice a wrong guess.
bool ListsSecrets(const IniEntry& entry) {
  const auto option = FindOption(entry.section, entry.key);
  return option && HasFileOption(Options()[*option]) && TakesSeveralWords(Options()[*option]) &&
         !entry.value.empty();
}

class IniParser {
 public:
  // Returns an error message, or an empty string.
  std::string_view Read(std::string_view whole, int number) {
    constexpr std::string_view kMalformed = "neither a [section], nor key = value, nor a comment";
    const std::string_view line = TrimSpaces(whole);
    if (line.empty() || line.starts_with(';') || line.starts_with('#')) return {};
    if (const auto name = SectionIn(line)) {
      section_ = *name;
      has_key_ = false;
      return {};
    }
    if (has_key_ && IsSpace(whole.front())) {
      if (!SetsKey(line, *section_)) return AddToValue(line, 0, number);
      if (ListsSecrets(entries_.back())) {
        has_key_ = false;
        return "an indented line may be a key or more secrets of the line above; remove the "
               "indentation, or quote the secrets";
      }
    }
    has_key_ = false;
    if (line.starts_with('[')) {
      section_.reset();
      return kMalformed;
    }
    const size_t separator = line.find_first_of("=:");
    if (separator == 0 || separator == std::string_view::npos) return kMalformed;
    if (!section_) return {};
    has_key_ = true;
    entries_.push_back(
        {number, number, *section_, std::string(TrimSpaces(line.substr(0, separator))), ""});
    return AddToValue(line, separator + 1, number);
  }

  std::vector<IniEntry> TakeEntries() { return std::move(entries_); }

 private:
  std::string_view AddToValue(std::string_view line, size_t begin, int number) {
    IniEntry& entry = entries_.back();
    const std::string_view comment = IniComment(line, entry.key);
    line.remove_suffix(comment.size());
    const std::string_view value = TrimSpaces(line.substr(std::min(begin, line.size())));
    if (!entry.value.empty() && !value.empty()) entry.value += ' ';
    entry.value += value;
    entry.last_line = number;
    if (!IsDoubtfulComment(comment, entry)) return {};
    return "a word that begins with ; or # may be a comment or a part of the value; put the value "
           "in quotes, or a blank after that sign";
  }

  // Absent below a malformed [section] line, where every key would cause a misleading error.
  std::optional<std::string> section_ = "";
  bool has_key_ = false;  // An indented line may continue the last entry.
  std::vector<IniEntry> entries_;
};

std::vector<Directive> DirectivesIn(std::string_view text) {
  std::vector<Directive> directives;
  for (int number = 1; !text.empty(); ++number) {
    const std::string_view line = TrimSpaces(TakeLine(&text));
    if (line.empty() || line.starts_with('#')) continue;
    const std::string_view name = line.substr(0, line.find_first_of(" \t"));
    directives.push_back(
        {number, AsciiLower(name), std::string(TrimSpaces(line.substr(name.size())))});
  }
  return directives;
}

// Returns the position of the quote that closes the one at `open`, or the size of the line.
size_t ClosingQuote(std::string_view line, size_t open) {
  const char quote = line[open];
  for (size_t i = open + 1; i < line.size(); ++i) {
    if (line[i] == quote) return i;
    if (line[i] == '\\' && (quote == '"' || line.substr(i + 1).starts_with('\''))) ++i;
  }
  return line.size();
}

}  // namespace

bool IsRedisConf(std::string_view text) {
  const Result<std::vector<Directive>> directives = ParseRedisConf(text);
  if (!directives.ok() || directives->empty()) return true;
  const Directive& first = directives->front();
  return first.name.find_first_of("[;=") == std::string::npos && !first.arguments.starts_with("= ");
}

Result<std::vector<Directive>> ParseRedisConf(std::string_view text) {
  KIWI_ASSIGN_OR_RETURN(const std::string decoded, DecodeText(text));
  return DirectivesIn(decoded);
}

std::string_view IniComment(std::string_view line, std::string_view key) {
  for (size_t i = 0; i < line.size(); ++i) {
    if (line[i] == '"' || line[i] == '\'') {
      i = ClosingQuote(line, i);
      continue;
    }
    if (i == 0 || !IsSpace(line[i - 1]) || (line[i] != ';' && line[i] != '#')) continue;
    const size_t end = line.find_last_not_of(" \t", i - 1) + 1;
    const bool begins_word = line[i] == '#' && i + 1 < line.size() && !IsSpace(line[i + 1]);
    // "#word" does not start a comment in two cases: at the start of a value, where it may be a
    // password, and in a `user` line, where it is a password hash.
    const bool first = end > 0 && line.find_first_of("=:") == end - 1;
    if (!begins_word || !(first || AsciiLower(key) == "user")) return line.substr(end);
  }
  return {};
}

Result<std::vector<IniEntry>> ParseIni(std::string_view text, std::vector<std::string>* errors) {
  KIWI_ASSIGN_OR_RETURN(const std::string decoded, DecodeText(text));
  text = decoded;
  IniParser parser;
  for (int number = 1; !text.empty(); ++number) {
    const std::string_view why = parser.Read(TakeLine(&text), number);
    if (why.empty()) continue;
    std::string error = fmt::format("{}: {}", number, why);
    if (errors == nullptr || errors->size() == kErrorsMax)
      return Status(StatusCode::kConfig, std::move(error));
    errors->push_back(std::move(error));
  }
  return parser.TakeEntries();
}

Result<std::string> ReadConfigFile(const std::string& path) {
  return ReadTextFile(path, kMaxFileBytes);
}

Status CheckRereadable(const std::string& path) {
  struct stat info{};
  // Accept a missing file or a directory here, because ReadConfigFile reports those.
  if (path == "/dev/null" || ::stat(path.c_str(), &info) != 0 || S_ISREG(info.st_mode) ||
      S_ISDIR(info.st_mode))
    return {};
  return {StatusCode::kConfig,
          path +
              ": is not a regular file, so the server could not read it again when it restarts "
              "itself; use a file, a variable, or - for a configuration on the standard input"};
}

}  // namespace kiwi::config

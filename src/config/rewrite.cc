#include "config/rewrite.h"

#include <spdlog/fmt/fmt.h>

#include <map>
#include <vector>

#include "base/text.h"
#include "base/text_file.h"
#include "config/loader.h"

namespace kiwi::config {
namespace {

// Numbers the lines as the parsers do. One of them must have accepted `text`.
std::vector<std::string> Lines(std::string_view text) {
  const std::string decoded = DecodeText(text).value();
  std::vector<std::string> lines;
  for (std::string_view rest = decoded; !rest.empty();) lines.emplace_back(TakeLine(&rest));
  return lines;
}

// Returns false for rename-command, which CONFIG REWRITE leaves alone. That option never changes at
// run time, and if a rename appeared both in the file and on the command line, the next start would
// fail.
bool IsRewritten(size_t option) { return option != IndexOf("rename-command"); }

// The longest INI line to write. A longer list continues on indented lines.
constexpr size_t kLineBytes = 196;

// Returns the INI lines for "key = value".
std::vector<std::string> Spell(std::string_view key, const OptionSpec& row, const Value& value,
                               std::string_view comment) {
  const std::vector<std::string> words = FileWords(row, value);
  if (row.type == OptionType::kLines) {
    std::vector<std::string> lines;
    lines.reserve(words.size());
    for (const std::string& line : words) lines.push_back(fmt::format("{} = {}", key, line));
    return lines;
  }
  const std::string whole =
      fmt::format("{} ={}{}", key, words.empty() ? "" : " ", fmt::join(words, " "));
  if (whole.size() + comment.size() <= kLineBytes) return {whole + std::string(comment)};
  if (whole.size() <= kLineBytes || words.size() == 1) return {whole};
  std::vector<std::string> lines = {fmt::format("{} =", key)};
  for (const std::string& word : words) {
    if (lines.size() > 1 && lines.back().size() + 1 + word.size() <= kLineBytes) {
      lines.back() += fmt::format(" {}", word);
    } else {
      lines.push_back(fmt::format("    {}", word));
    }
  }
  return lines;
}

// Changes to a file, by line number counted from 1.
struct Edits {
  std::map<int, std::vector<std::string>> replaced;
  std::map<int, std::vector<std::string>> added;  // Inserted after the line.
  std::vector<bool> dropped;
};

std::string Apply(const std::vector<std::string>& lines, const Edits& edits,
                  const std::vector<std::string>& tail) {
  std::string text;
  const auto put = [&](const std::vector<std::string>& all) {
    for (const std::string& line : all) text += line + "\n";
  };
  for (int number = 1; number <= static_cast<int>(lines.size()); ++number) {
    const auto replaced = edits.replaced.find(number);
    if (replaced != edits.replaced.end()) {
      put(replaced->second);
    } else if (!edits.dropped[static_cast<size_t>(number)]) {
      text += lines[static_cast<size_t>(number) - 1] + "\n";
    }
    const auto added = edits.added.find(number);
    if (added != edits.added.end()) put(added->second);
  }
  put(tail);
  return text;
}

// Returns the line of each section's last entry, or of its header if it has none.
std::map<std::string, int, std::less<>> SectionEnds(const std::vector<std::string>& lines,
                                                    const std::vector<IniEntry>& entries) {
  std::map<std::string, int, std::less<>> ends;
  for (size_t i = 0; i < lines.size(); ++i) {
    const std::string_view line = TrimSpaces(lines[i]);
    if (const size_t close = line.find(']'); line.starts_with('[') && close != line.npos)
      ends[std::string(TrimSpaces(line.substr(1, close - 1)))] = static_cast<int>(i) + 1;
  }
  for (const IniEntry& entry : entries) {
    int& end = ends[entry.section];
    end = std::max(end, entry.last_line);
  }
  return ends;
}

// Returns the options whose values in `text` differ from `values`.
Result<std::vector<size_t>> FindDifferences(std::string_view text, std::span<const Value> values) {
  Loader loader;
  KIWI_RETURN_IF_ERROR(loader.ReadText(text, "the configuration file"));
  const std::vector<Value> found = loader.Values();
  std::vector<size_t> options;
  for (size_t i = 0; i < Options().size(); ++i) {
    if (IsRewritten(i) && found[i].text != values[i].text) options.push_back(i);
  }
  return options;
}

// Returns an error unless loading `text` reproduces `values`.
Status CheckReadsBack(std::string_view text, std::span<const Value> values) {
  if (text.size() > kMaxFileBytes) {
    return {StatusCode::kConfig,
            fmt::format("the file would have {} bytes, but the server reads only {} at start",
                        text.size(), kMaxFileBytes)};
  }
  KIWI_ASSIGN_OR_RETURN(const std::vector<size_t> different, FindDifferences(text, values));
  if (different.empty()) return {};
  return {StatusCode::kConfig,
          fmt::format("the value of {} cannot be written in a form that the server reads back",
                      Options()[different.front()].shown_name())};
}

std::vector<std::string> SpellDirectives(const OptionSpec& row, const Value& value) {
  std::vector<std::string> lines = FileWords(row, value);
  if (row.type != OptionType::kLines) {
    lines = {lines.empty() ? "\"\"" : fmt::to_string(fmt::join(lines, " "))};
  }
  for (std::string& line : lines) line = fmt::format("{} {}", row.shown_name(), line);
  return lines;
}

enum class Placement : uint8_t {
  kInPlace,  // Write an option over its last existing line, if it has one.
  kAtEnd,    // Move an option to the end, where it overrides the included files.
};

// Rewrites a text in the redis.conf format.
Result<std::string> RewriteDirectives(std::string_view text, std::span<const Value> values,
                                      Placement placement) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<size_t> different, FindDifferences(text, values));
  if (different.empty()) return std::string(text);
  KIWI_ASSIGN_OR_RETURN(const std::vector<Directive> directives, ParseRedisConf(text));
  std::map<size_t, std::vector<int>> lines_of_options;
  for (const Directive& directive : directives) {
    if (const auto option = FindOption(directive.name))
      lines_of_options[*option].push_back(directive.line);
  }
  const std::vector<std::string> lines = Lines(text);
  Edits edits;
  edits.dropped.resize(lines.size() + 1);
  std::vector<std::string> tail;
  for (const size_t option : different) {
    const OptionSpec& row = Options()[option];
    const std::vector<int>& old = lines_of_options[option];
    for (const int line : old) edits.dropped[static_cast<size_t>(line)] = true;
    const bool at_end = placement == Placement::kAtEnd;
    if (at_end && row.type == OptionType::kSavePoints) tail.emplace_back("save \"\"");
    auto& target = at_end || old.empty() ? tail : edits.replaced[old.back()];
    const std::vector<std::string> spelled = SpellDirectives(row, values[option]);
    target.insert(target.end(), spelled.begin(), spelled.end());
  }
  return Apply(lines, edits, tail);
}

Result<std::string> RewriteRedisConf(std::string_view text, std::span<const Value> values) {
  KIWI_ASSIGN_OR_RETURN(const std::string edited,
                        RewriteDirectives(text, values, Placement::kInPlace));
  return RewriteDirectives(edited, values, Placement::kAtEnd);
}

Result<std::string> RewriteIni(std::string_view text, std::span<const Value> values) {
  KIWI_ASSIGN_OR_RETURN(const std::vector<IniEntry> entries, ParseIni(text));
  const std::vector<std::string> lines = Lines(text);
  const std::span<const Value> defaults = DefaultValues();
  Edits edits;
  edits.dropped.resize(lines.size() + 1);
  std::vector<bool> present(Options().size());
  std::vector<Value> lines_written(defaults.begin(), defaults.end());  // For kLines options.
  for (const IniEntry& entry : entries) {
    const auto option = FindOption(entry.section, entry.key);
    if (!option || Options()[*option].type != OptionType::kLines) continue;
    Value& written = lines_written[*option];
    written = ParseValueText(Options()[*option], entry.value, /*verbatim=*/false, written).value();
  }
  for (const IniEntry& entry : entries) {
    const auto option = FindOption(entry.section, entry.key);
    if (!option || !IsRewritten(*option)) continue;
    const bool again = present[*option];
    present[*option] = true;
    const OptionSpec& row = Options()[*option];
    // Write all of the option's lines at the position of its first existing line.
    if (row.type == OptionType::kLines) {
      if (lines_written[*option].text == values[*option].text) continue;
      const auto all = Spell(entry.key, row, values[*option], "");
      edits.replaced[entry.line] = again ? std::vector<std::string>() : all;
      for (int i = entry.line + 1; i <= entry.last_line; ++i) {
        edits.dropped[static_cast<size_t>(i)] = true;
      }
      continue;
    }
    const auto written = ParseValueText(row, entry.value, /*verbatim=*/false, defaults[*option]);
    if (written.ok() && written->text == values[*option].text) continue;
    const std::string& line = lines[static_cast<size_t>(entry.line) - 1];
    edits.replaced[entry.line] =
        Spell(entry.key, row, values[*option], IniComment(line, entry.key));
    for (int i = entry.line + 1; i <= entry.last_line; ++i) {
      edits.dropped[static_cast<size_t>(i)] = true;
    }
  }
  const auto ends = SectionEnds(lines, entries);
  const std::vector<Value> implied = ValuesInFile(text);
  std::vector<std::string> tail;
  std::string_view tail_section;
  for (size_t i = 0; i < Options().size(); ++i) {
    const OptionSpec& row = Options()[i];
    if (present[i] || !IsRewritten(i) || values[i].text == implied[i].text) continue;
    const std::vector<std::string> spelled = Spell(row.name, row, values[i], "");
    const auto end = ends.find(row.section);
    if (end == ends.end() && row.section != tail_section) {
      if (!lines.empty() || !tail.empty()) tail.emplace_back();
      tail.push_back(fmt::format("[{}]", row.section));
      tail_section = row.section;
    }
    auto& target = end == ends.end() ? tail : edits.added[end->second];
    target.insert(target.end(), spelled.begin(), spelled.end());
  }
  if (edits.replaced.empty() && edits.added.empty() && tail.empty()) return std::string(text);
  return Apply(lines, edits, tail);
}

}  // namespace

std::vector<Value> ValuesInFile(std::string_view text) {
  Loader loader;
  (void)loader.ReadText(text, "");
  return loader.Values();
}

Result<std::string> RewriteText(std::string_view text, std::span<const Value> values) {
  KIWI_ASSIGN_OR_RETURN(std::string rewritten, IsRedisConf(text) ? RewriteRedisConf(text, values)
                                                                 : RewriteIni(text, values));
  // An added option may have changed the default of another one, which must then be written too.
  if (rewritten != text && !IsRedisConf(text)) {
    KIWI_ASSIGN_OR_RETURN(rewritten, RewriteIni(std::string(rewritten), values));
  }
  if (rewritten != text) KIWI_RETURN_IF_ERROR(CheckReadsBack(rewritten, values));
  return rewritten;
}

}  // namespace kiwi::config

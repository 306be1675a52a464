#include "config/file.h"

#include <ini.h>
#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>
#include <span>

#include "base/text.h"

namespace kiwi::config {
namespace {

Status CheckIsText(std::string_view text) {
  int line = 0;
  while (!text.empty()) {
    ++line;
    const size_t newline = text.find('\n');
    const std::string_view content = text.substr(0, newline);
    if (content.find('\0') != std::string_view::npos) {
      return {StatusCode::kConfig, fmt::format("{}: a NUL byte; this is not a text file", line)};
    }
    text = newline == std::string_view::npos ? "" : text.substr(newline + 1);
  }
  return {};
}

std::vector<Directive> DirectivesIn(std::string_view text) {
  constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";
  if (text.starts_with(kByteOrderMark)) text.remove_prefix(kByteOrderMark.size());
  std::vector<Directive> directives;
  for (int number = 1; !text.empty(); ++number) {
    const size_t end = std::min(text.find('\n'), text.size());
    const std::string_view line = TrimSpaces(text.substr(0, end));
    text.remove_prefix(std::min(end + 1, text.size()));
    if (line.empty() || line.starts_with('#')) continue;
    const std::string_view name = line.substr(0, line.find_first_of(" \t"));
    directives.push_back(
        {number, AsciiLower(name), std::string(TrimSpaces(line.substr(name.size())))});
  }
  return directives;
}

struct ParseState {
  std::string_view rest;
  std::string_view current;  // The last line read, in full. inih may get a truncated copy.
  int line = 0;
  bool indented = false;         // True if `current` is indented.
  bool section_is_new = true;    // True until the section's first key.
  std::span<const int> skipped;  // The numbers of the malformed lines.
  bool section_skipped = false;  // True below a malformed [section] line.
  std::vector<IniEntry> entries;
};

// The fgets-style reader callback for inih. It also counts the lines.
char* NextLine(char* out, int size, void* stream) {
  auto* state = static_cast<ParseState*>(stream);
  if (state->rest.empty()) return nullptr;
  const size_t newline = state->rest.find('\n');
  const size_t length = newline == std::string_view::npos ? state->rest.size() : newline + 1;
  // Leave one byte free, because newer versions of inih reject a line that fills the whole buffer.
  const size_t fits = std::min(length, static_cast<size_t>(size) - 2);
  std::memcpy(out, state->rest.data(), fits);
  out[fits] = '\0';
  state->current = state->rest.substr(0, length);
  state->rest.remove_prefix(length);
  ++state->line;
  state->indented = *out == ' ' || *out == '\t';
  const bool skipped = std::ranges::count(state->skipped, state->line) != 0;
  if (*out == '[') {
    state->section_is_new = true;
    state->section_skipped = skipped;
  }
  if (skipped) *out = '\0';
  return out;
}

// Returns the value in an INI line. The value that inih reports is unusable, because inih truncates
// long lines and does not recognize quotes or # comments.
std::string_view ValueIn(std::string_view line, std::string_view key, bool continues) {
  line.remove_suffix(IniComment(line, key).size());
  if (!continues) line.remove_prefix(std::min(line.find_first_of("=:") + 1, line.size()));
  return TrimSpaces(line);
}

int OnEntry(void* user, const char* section, const char* name, const char* seen) {
  auto* state = static_cast<ParseState*>(user);
  if (name == nullptr || seen == nullptr || state->section_skipped) return 1;
  // inih reports a continuation line as a repetition of the key.
  const bool continues = state->indented && !state->section_is_new;
  const std::string_view value = ValueIn(state->current, name, continues);
  if (continues) {
    IniEntry& entry = state->entries.back();
    entry.last_line = state->line;
    if (!entry.value.empty() && !value.empty()) entry.value += ' ';
    entry.value += value;
    return 1;
  }
  state->section_is_new = false;
  state->entries.push_back({state->line, state->line, section, name, std::string(value)});
  return 1;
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
  const std::vector<Directive> directives = DirectivesIn(text);
  if (directives.empty()) return true;
  const Directive& first = directives.front();
  return first.name.find_first_of("[;=") == std::string::npos && !first.arguments.starts_with("= ");
}

Result<std::vector<Directive>> ParseRedisConf(std::string_view text) {
  KIWI_RETURN_IF_ERROR(CheckIsText(text));
  return DirectivesIn(text);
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
  KIWI_RETURN_IF_ERROR(CheckIsText(text));
  // inih names only the first malformed line, so parse the text again without each one.
  for (std::vector<int> skipped;;) {
    ParseState state;
    state.rest = text;
    state.skipped = skipped;
    const int bad_line = ini_parse_stream(NextLine, &state, OnEntry, &state);
    if (bad_line == 0) return std::move(state.entries);
    std::string error =
        fmt::format("{}: neither a [section], nor key = value, nor a comment", bad_line);
    if (errors == nullptr || skipped.size() == kErrorsMax)
      return Status(StatusCode::kConfig, std::move(error));
    errors->push_back(std::move(error));
    skipped.push_back(bad_line);
  }
}

Result<std::string> ReadConfigFile(const std::string& path) {
  errno = 0;
  std::ifstream file(path, std::ios::binary);
  std::string text(kMaxFileBytes + 1, '\0');
  if (file) file.read(text.data(), static_cast<std::streamsize>(text.size()));
  if (file.bad() || (!file && file.gcount() == 0 && !file.eof())) {
    return Status(StatusCode::kConfig,
                  fmt::format("{}: cannot be read: {}", path, std::strerror(errno)));
  }
  text.resize(static_cast<size_t>(file.gcount()));
  if (text.size() > kMaxFileBytes) {
    return Status(
        StatusCode::kConfig,
        fmt::format("{}: larger than {} bytes; not a configuration file", path, kMaxFileBytes));
  }
  return text;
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

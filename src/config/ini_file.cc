#include "config/ini_file.h"

#include <ini.h>
#include <spdlog/fmt/fmt.h>
#include <sys/stat.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>

#include "base/text.h"

namespace kiwi::config {
namespace {

struct ParseState {
  std::string_view rest;
  std::string_view
      current;  // This is the whole line that was read last; inih may see only its start.
  int line = 0;
  bool indented = false;       // the line that was read last
  bool section_is_new = true;  // no key of it was read yet, so that nothing can be continued
  std::vector<IniEntry> entries;
};

// fgets over the text. inih asks for one line at a time, so this is where lines are counted.
char* NextLine(char* out, int size, void* stream) {
  auto* state = static_cast<ParseState*>(stream);
  if (state->rest.empty()) return nullptr;
  const size_t newline = state->rest.find('\n');
  const size_t length = newline == std::string_view::npos ? state->rest.size() : newline + 1;
  // Newer versions of inih reject a line that fills their buffer, so one byte stays free.
  const size_t fits = std::min(length, static_cast<size_t>(size) - 2);
  std::memcpy(out, state->rest.data(), fits);
  out[fits] = '\0';
  state->current = state->rest.substr(0, length);
  state->rest.remove_prefix(length);
  ++state->line;
  state->indented = *out == ' ' || *out == '\t';
  if (*out == '[') state->section_is_new = true;
  return out;
}

// Returns the value of a line. inih cuts long lines, and knows neither quotes nor comments from #.
std::string_view ValueIn(std::string_view line, std::string_view key, bool goes_on) {
  line.remove_suffix(IniComment(line, key).size());
  if (!goes_on) line.remove_prefix(std::min(line.find_first_of("=:") + 1, line.size()));
  return TrimSpace(line);
}

int OnEntry(void* user, const char* section, const char* name, const char* seen) {
  auto* state = static_cast<ParseState*>(user);
  if (name == nullptr || seen == nullptr) return 1;
  // inih reports a line that goes on with a value as the same key once more.
  const bool goes_on = state->indented && !state->section_is_new;
  const std::string_view value = ValueIn(state->current, name, goes_on);
  if (goes_on) {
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

std::string_view TrimSpace(std::string_view text) {
  while (!text.empty() && IsSpace(text.front())) text.remove_prefix(1);
  while (!text.empty() && IsSpace(text.back())) text.remove_suffix(1);
  return text;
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
    // A password may begin with #, and so does the hash of one among the rules of a user.
    const bool first = end > 0 && line.find_first_of("=:") == end - 1;
    if (!begins_word || !(first || AsciiLower(key) == "user")) return line.substr(end);
  }
  return {};
}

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

Result<std::vector<IniEntry>> ParseIni(std::string_view text) {
  KIWI_RETURN_IF_ERROR(CheckIsText(text));
  ParseState state;
  state.rest = text;
  const int bad_line = ini_parse_stream(NextLine, &state, OnEntry, &state);
  if (bad_line != 0) {
    return Status(StatusCode::kConfig,
                  fmt::format("{}: neither a [section], nor key = value, nor a comment", bad_line));
  }
  return std::move(state.entries);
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
  // The reader reports a missing file or a directory.
  if (path == "/dev/null" || ::stat(path.c_str(), &info) != 0 || S_ISREG(info.st_mode) ||
      S_ISDIR(info.st_mode))
    return {};
  return {StatusCode::kConfig,
          path +
              ": is not a regular file, so the server could not read it again when it restarts "
              "itself; use a file, a variable, or - for a configuration on the standard input"};
}

}  // namespace kiwi::config

#include "base/text_file.h"

#include <spdlog/fmt/fmt.h>
#include <utf8proc.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fstream>

namespace kiwi {

bool IsUtf8Text(std::string_view bytes) {
  return bytes.find('\0') == std::string_view::npos &&
         utf8proc_decompose(reinterpret_cast<const utf8proc_uint8_t*>(bytes.data()),
                            std::ssize(bytes), nullptr, 0, utf8proc_option_t{}) >= 0;
}

Result<std::string> DecodeText(std::string_view bytes) {
  constexpr std::string_view kByteOrderMark = "\xef\xbb\xbf";
  std::string text;
  text.reserve(bytes.size());  // Growing would leave copies of keys in freed memory.
  for (size_t number = 1; !bytes.empty(); ++number) {
    // Files that were concatenated have a mark where each of them began.
    while (bytes.starts_with(kByteOrderMark)) bytes.remove_prefix(kByteOrderMark.size());
    const std::string_view line = bytes.substr(0, bytes.find_first_of("\r\n"));
    if (!IsUtf8Text(line)) {
      return Status(StatusCode::kConfig,
                    fmt::format("{}: this line is not UTF-8 text; save the file with the encoding "
                                "UTF-8, and not as UTF-16, Latin-1 or binary data",
                                number));
    }
    text += line;
    bytes.remove_prefix(line.size());
    if (bytes.empty()) break;
    text += '\n';
    bytes.remove_prefix(bytes.starts_with("\r\n") ? 2 : 1);
  }
  return text;
}

Result<std::string> ReadTextFile(const std::string& path, size_t bytes_max) {
  const auto refuse = [&path](std::string_view why) {
    return Status(StatusCode::kConfig, fmt::format("{}:{}", path, why));
  };
  std::ifstream file(path, std::ios::binary);
  std::string bytes;
  for (char chunk[4096]; file && bytes.size() <= bytes_max;) {
    file.read(chunk, sizeof chunk);
    bytes.append(chunk, static_cast<size_t>(file.gcount()));
  }
  if (bytes.size() > bytes_max) return refuse(fmt::format(" larger than {} bytes", bytes_max));
  if (!file.eof()) return refuse(fmt::format(" cannot be read: {}", std::strerror(errno)));
  Result<std::string> text = DecodeText(bytes);
  if (!text.ok()) return refuse(text.status().message());
  return text;
}

std::string_view TakeLine(std::string_view* text) {
  const std::string_view line = text->substr(0, text->find('\n'));
  text->remove_prefix(std::min(line.size() + 1, text->size()));
  return line;
}

}  // namespace kiwi

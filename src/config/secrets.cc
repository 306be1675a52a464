#include "config/secrets.h"

#include <iterator>
#include <sstream>
#include <utility>

#include "base/process.h"
#include "config/option_table.h"

namespace kiwi::config {

Result<Value> ParseSecret(const OptionSpec& row, const std::string& text) {
  std::istringstream stream(text);
  std::vector<std::string> words(std::istream_iterator<std::string>(stream), {});
  if (words.empty()) return Status(StatusCode::kConfig, "holds no secret");
  if (!row.multi()) words = {text.substr(0, text.find_last_not_of("\r\n") + 1)};
  return ParseValue(row, words, {});
}

std::vector<std::string> MaskSecrets(std::span<const std::string> args) {
  std::vector<std::string> shown(args.begin(), args.end());
  bool secret = false;
  bool awaits_text = false;  // As in ParseCommandLine, such a value may begin with dashes.
  for (std::string& arg : shown) {
    size_t value_begin = 0;
    if (!std::exchange(awaits_text, false) && arg.starts_with("--") && arg.size() > 2) {
      const size_t name_end = std::min(arg.find_first_of("= \t"), arg.size());
      const auto option = FindOption(std::string_view(arg).substr(2, name_end - 2));
      secret = option && kOptions[*option].Has(kSecret);
      awaits_text = secret && name_end == arg.size() && !kOptions[*option].multi();
      value_begin = name_end + 1;
    }
    if (secret && value_begin < arg.size()) arg.replace(value_begin, arg.size(), kMaskedArgument);
  }
  return shown;
}

}  // namespace kiwi::config

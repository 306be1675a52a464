#include "net/resp/reply_check.h"

#include <cstdint>
#include <optional>

#include "base/numbers.h"

namespace kiwi::resp {
namespace {

constexpr std::string_view kLineEnd = "\r\n";

// Consumes one scalar, or the header of an aggregate. Returns how many nested values follow (0 for
// a scalar), or nullopt if the bytes are malformed.
std::optional<uint64_t> SkipValue(std::string_view* bytes, int resp_version) {
  const std::string_view types = resp_version == 3 ? "+-:$*_,#(=~%" : "+-:$*";
  const size_t end = bytes->find_first_of(kLineEnd);
  if (end == std::string_view::npos || !bytes->substr(end).starts_with(kLineEnd) ||
      types.find(bytes->front()) == std::string_view::npos) {
    return std::nullopt;
  }
  const char type = bytes->front();
  const std::string_view line = bytes->substr(1, end - 1);
  bytes->remove_prefix(end + kLineEnd.size());
  if (std::string_view("+-_,#(").find(type) != std::string_view::npos) return 0;

  int64_t number = 0;
  if (!ParseInt64(line, &number)) return std::nullopt;
  if (type == ':' || (number == -1 && (type == '$' || type == '*'))) return 0;
  const auto size = static_cast<uint64_t>(number);
  if (size > bytes->size()) return std::nullopt;
  if (type != '$' && type != '=') return type == '%' ? 2 * size : size;
  if (!bytes->substr(size).starts_with(kLineEnd)) return std::nullopt;
  bytes->remove_prefix(size + kLineEnd.size());
  return 0;
}

}  // namespace

bool IsOneReply(std::string_view bytes, int resp_version) {
  for (uint64_t missing = 1; missing > 0; --missing) {
    const std::optional<uint64_t> announced = SkipValue(&bytes, resp_version);
    if (!announced) return false;
    missing += *announced;
  }
  return bytes.empty();
}

}  // namespace kiwi::resp

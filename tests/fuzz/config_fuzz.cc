// Checks that any text loads or gets an error message, and that a rewritten file loads with the
// wanted values.
#include <cstdint>
#include <cstdlib>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"
#include "config/config.h"
#include "config/loader.h"
#include "config/rewrite.h"
#include "config/table.h"

namespace {

using kiwi::config::Config;
using kiwi::config::Options;
using kiwi::config::Value;

std::vector<Value> ValuesOf(std::string_view text) {
  kiwi::config::Loader loader;
  if (!loader.ReadText(text, "fuzz.conf").ok()) std::abort();
  return loader.Values();
}

void ExpectReadBack(std::string_view text, std::span<const Value> wanted) {
  const auto rewritten = kiwi::config::RewriteText(text, wanted);
  if (!rewritten.ok()) return;  // a value that fits on no line
  const std::vector<Value> read = ValuesOf(*rewritten);
  for (size_t i = 0; i < Options().size(); ++i) {
    if (i == kiwi::config::IndexOf("rename-command")) continue;  // A rewrite leaves these lines.
    if (read[i].text != wanted[i].text) std::abort();
  }
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  // The fuzzer must not read the files of this machine.
  if (kiwi::AsciiLower(text).find("include") != std::string::npos) return 0;
  const auto config = Config::Parse(text, "fuzz.conf", {});
  if (!config.ok()) {
    if (config.status().message().empty()) std::abort();
    return 0;
  }
  const std::vector<Value> values = ValuesOf(text);
  const auto same = kiwi::config::RewriteText(text, values);
  if (!same.ok() || *same != text) std::abort();
  ExpectReadBack(text, kiwi::config::DefaultValues());
  ExpectReadBack("", values);
  ExpectReadBack("[network]\n", values);
  return 0;
}

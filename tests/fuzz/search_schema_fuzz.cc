// Any arguments of FT.CREATE are refused with a message of one line, or give a schema whose stored
// form parses to the same schema. The arguments are separated by spaces.
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/check.h"
#include "search/language/schema.h"
#include "testing/search_index.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace kiwi::search;
  const auto schema =
      ParseSchema(kiwi::search::testing::Split({reinterpret_cast<const char*>(data), size}));
  if (!schema) {
    const std::string_view message = schema.status().message();
    KIWI_CHECK(!message.empty() && message.find_first_of("\r\n") == std::string_view::npos,
               "the error is no reply");
    return 0;
  }
  const std::vector<std::string> stored = PrintSchema(**schema);
  const auto again = ParseSchema(std::vector<std::string_view>(stored.begin(), stored.end()));
  KIWI_CHECK(again.ok() && PrintSchema(**again) == stored, "the stored form has another meaning");
  return 0;
}

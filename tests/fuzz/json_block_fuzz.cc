// Any block from a checkpoint or a peer is refused, or is the only packed form of its text. The
// same bytes, as CBOR from an import, are refused or give a text that RESTORE accepts.
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/check.h"
#include "ctl/import/documents.h"
#include "keyspace/json/cbor.h"
#include "keyspace/json/parser.h"
#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"

namespace {

std::string Packed(std::string_view text) {
  std::string packed;
  kiwi::json::Meter meter = kiwi::json::Meter::Unlimited();
  KIWI_CHECK(kiwi::json::Parse(text, meter, &packed).ok(), "the parser refuses a printed text");
  return packed;
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);
  if (kiwi::json::IsValid(bytes)) {
    KIWI_CHECK(Packed(ToText(kiwi::json::Value(bytes.data()))) == bytes, "a second packed form");
  }
  if (const std::optional<std::string> text = kiwi::json::TextOfCbor(bytes)) {
    KIWI_CHECK(kiwi::json::IsValid(kiwi::ctl::CanonicalDocument(Packed(*text))),
               "sorting has damaged the document");
  }
  return 0;
}

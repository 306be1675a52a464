#include "ctl/import/documents.h"

#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

#include "keyspace/json/cbor.h"
#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"
#include "keyspace/rdb/format/codes.h"
#include "keyspace/rdb/format/encoding.h"
#include "keyspace/rdb/format/value_parser.h"
#include "keyspace/rdb/values/encoder.h"

namespace kiwi::ctl {
namespace {

void AppendCanonical(json::Value value, std::string* out) {
  if (!value.is_container()) {
    out->append(value.packed());
    return;
  }
  json::Builder builder(out);
  const size_t opened = builder.Open(value.kind());
  if (value.kind() == json::Kind::kArray) {
    for (const json::Value element : value.elements()) AppendCanonical(element, out);
  } else {
    std::vector<json::Member> members;
    SortMembers(value, &members);
    for (const json::Member member : members) {
      out->append(member.name.packed());
      AppendCanonical(member.value(), out);
    }
  }
  builder.Close(opened);
}

}  // namespace

std::optional<std::string> ConvertDocument(std::string_view body) {
  struct Converter final : rdb::ValueVisitor {
    bool OnDocument(uint64_t /*id*/, std::string&& cbor) override {
      text = json::TextOfCbor(cbor);
      return text.has_value();
    }
    bool ConsumeString(rdb::Input& in, std::string* out) override { return in.ReadString(out); }
    std::optional<std::string> text;
  };
  rdb::Input in(body);
  rdb::TypeCode code{};
  uint64_t id = 0;
  if (!in.ReadFixed(&code) || code != rdb::TypeCode::kModule2 ||
      !rdb::Input(in.rest()).ReadLength(&id) || id != rdb::kJsonCborId)
    return std::nullopt;
  Converter converter;
  if (!ParseValue(*rdb::FindLayout(code), in, converter) || !in.rest().empty() || !converter.text)
    return std::nullopt;
  return rdb::EncodeDocument(*converter.text);
}

void ConvertDocumentPayload(std::string* payload) {
  // Checking the type first saves the checksum of other values.
  if (!payload->starts_with(static_cast<char>(rdb::TypeCode::kModule2))) return;
  if (std::optional<std::string> body = ConvertDocument(rdb::OpenPayload(*payload).value_or("")))
    *payload = rdb::SealPayload(std::move(*body));
}

std::string CanonicalDocument(std::string_view packed) {
  std::string canonical;
  AppendCanonical(json::Value(packed.data()), &canonical);
  return canonical;
}

}  // namespace kiwi::ctl

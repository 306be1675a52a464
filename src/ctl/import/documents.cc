#include "ctl/import/documents.h"

#include <cstddef>
#include <cstdint>
#include <utility>
#include <vector>

#include "keyspace/json/printer.h"
#include "keyspace/json/value.h"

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

std::string CanonicalDocument(std::string_view packed) {
  std::string canonical;
  AppendCanonical(json::Value(packed.data()), &canonical);
  return canonical;
}

}  // namespace kiwi::ctl

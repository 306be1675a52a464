#include "search/index/content.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "keyspace/json/meter.h"
#include "keyspace/json/path.h"
#include "keyspace/json/printer.h"

namespace kiwi::search {
namespace {

constexpr int64_t kContentWorkMax = 200'000'000;  // In the units of json::Meter.

Content DistanceContent(const Request& request, const Hit& hit) {
  Content content;
  if (!hit.distance) return content;
  for (const std::string& name : request.distance_names) {
    content.emplace_back(name, fmt::format("{:.12g}", double{*hit.distance}));
  }
  return content;
}

// Without RETURN, the field of SORTBY precedes the document. Returns null if there is none.
const Field* LeadingField(const Request& request) {
  if (!request.sort || !request.sort->field) return nullptr;
  return &request.schema->fields[*request.sort->field];
}

// Adds the path's first match, unless that is missing or null.
void AddFirstMatch(const std::string& name, const json::Path& path, json::Value document,
                   json::Meter& meter, StopCheck& stop, Content* content) {
  if (stop.stopped()) return;
  const int64_t work_before = meter.work_done();
  const std::vector<json::Match> matches = path.Select(document, meter);
  stop.Spend(16 + static_cast<size_t>(meter.work_done() - work_before));
  if (matches.empty() || matches[0].value.kind() == json::Kind::kNull) return;
  const json::Value value = matches[0].value;
  std::string& text = content->emplace_back(name, "").second;
  if (value.kind() == json::Kind::kString) {
    if (meter.Hold(value.payload().size())) text = value.payload();
  } else if (value.is_bool()) {
    text.push_back(value.kind() == json::Kind::kTrue ? '1' : '0');
  } else {
    json::Printer(&text, meter).Print(value);
    if (value.is_number() && text.ends_with(".0")) text.resize(text.size() - 2);
  }
}

}  // namespace

Result<Content> ContentOfHash(const Request& request, const Hit& hit,
                              std::span<const keyspace::HashField> fields, StopCheck& stop,
                              size_t bytes_max) {
  const size_t names = fields.size() + (request.returned ? request.returned->size() : 0);
  if (!stop.Spend(32 * names)) return stop.status();
  Content content = DistanceContent(request, hit);
  if (!request.returned) {
    if (const Field* const leading = LeadingField(request)) {
      const auto found =
          std::ranges::find(fields, leading->identifier, &keyspace::HashField::field);
      if (found != fields.end()) content.emplace_back(leading->name, found->value);
    }
    const auto taken = std::ssize(content);
    for (const keyspace::HashField& field : fields) {
      const auto has_name = [&](const auto& pair) { return pair.first == field.field; };
      if (std::any_of(content.begin(), content.begin() + taken, has_name)) continue;
      content.emplace_back(field.field, field.value);
    }
    return content;
  }

  std::map<std::string_view, std::optional<std::string_view>> values;
  for (const ReturnedField& returned : *request.returned) values[returned.identifier];
  for (const keyspace::HashField& field : fields) {
    if (const auto found = values.find(field.field); found != values.end())
      found->second = field.value;
  }
  json::Meter meter(kContentWorkMax, static_cast<int64_t>(bytes_max));
  for (const ReturnedField& returned : *request.returned) {
    const std::optional<std::string_view> value = values[returned.identifier];
    if (value && meter.Hold(value->size())) content.emplace_back(returned.name, *value);
  }
  KIWI_RETURN_IF_ERROR(meter.status());
  return content;
}

Result<Content> ContentOfJson(const Request& request, const Hit& hit, json::Value document,
                              StopCheck& stop, size_t bytes_max) {
  Content content = DistanceContent(request, hit);
  json::Meter meter(kContentWorkMax, static_cast<int64_t>(bytes_max));
  if (request.returned) {
    for (const ReturnedField& returned : *request.returned) {
      AddFirstMatch(returned.name, *returned.path, document, meter, stop, &content);
    }
  } else {
    if (const Field* const leading = LeadingField(request)) {
      AddFirstMatch(leading->name, *leading->path, document, meter, stop, &content);
    }
    content.emplace_back("$", json::ToText(document));
  }
  KIWI_RETURN_IF_ERROR(stop.status());
  KIWI_RETURN_IF_ERROR(meter.status());
  return content;
}

}  // namespace kiwi::search

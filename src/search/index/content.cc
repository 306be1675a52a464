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

#include "base/coding.h"
#include "keyspace/json/meter.h"
#include "keyspace/json/path.h"
#include "keyspace/json/printer.h"
#include "search/index/document.h"
#include "search/index/matcher.h"
#include "search/language/text.h"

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

// Adds the path's first match, unless that is missing or null, or else the array of all matches.
void AddMatches(const Request& request, const std::string& name, const json::Path& path,
                json::Value document, json::Meter& meter, StopCheck& stop, Content* content) {
  if (stop.stopped()) return;
  const int64_t work_before = meter.work_done();
  const std::vector<json::Match> matches = path.Select(document, meter);
  stop.Spend(16 + static_cast<size_t>(meter.work_done() - work_before));
  if (request.all_json_matches && !matches.empty()) {
    std::string& array = content->emplace_back(name, "").second;
    for (const json::Match& match : matches) {
      array.push_back(array.empty() ? '[' : ',');
      json::Printer(&array, meter).Print(match.value);
    }
    return array.push_back(']');
  }
  if (matches.empty() || matches[0].value.kind() == json::Kind::kNull) return;
  content->emplace_back(name, ReturnedText(matches[0].value, request.marks_json_types, meter));
}

void FindWordClauses(const Clause& clause, size_t field, std::vector<const Clause*>* found) {
  if (clause.kind == Clause::Kind::kNot) return;
  for (const Clause& child : clause.children) FindWordClauses(child, field, found);
  if (clause.scored >= 0 && std::ranges::count(clause.fields, field) != 0)
    found->push_back(&clause);
}

// Puts the tags around each word that the query matches in this field.
std::string Highlighted(const Request& request, size_t field, std::string_view text,
                        json::Meter& meter, StopCheck& stop) {
  std::vector<const Clause*> clauses;
  FindWordClauses(request.query.filter, field, &clauses);
  const Highlight& tags = *request.highlight;
  std::string out;
  for (std::string word; !text.empty() && stop.Spend(16 * (1 + clauses.size()));) {
    const std::string_view before = text;
    TakeWord(&text, &word);
    if (text.size() == before.size()) text.remove_prefix(1);
    const auto matches = [&](const Clause* clause) {
      return MatchesWord(*request.schema, *clause, field, word, stop);
    };
    const bool marks = !word.empty() && std::ranges::any_of(clauses, matches) &&
                       meter.Hold(tags.open.size() + tags.close.size());
    out.append(marks ? tags.open : "")
        .append(before.substr(0, before.size() - text.size()))
        .append(marks ? tags.close : "");
  }
  return out;
}

void HighlightContent(const Request& request, json::Meter& meter, StopCheck& stop,
                      Content* content) {
  const std::vector<std::string>& chosen = request.highlight->fields;
  const std::vector<Field>& fields = request.schema->fields;
  for (auto& [name, value] : *content) {
    if (!stop.Spend(4 * fields.size()) ||
        (!chosen.empty() && std::ranges::count(chosen, name) == 0))
      continue;
    auto field = std::ranges::find(fields, name, &Field::name);
    if (field == fields.end()) field = std::ranges::find(fields, name, &Field::identifier);
    if (field != fields.end() && field->type == FieldType::kText)
      value = Highlighted(request, static_cast<size_t>(field - fields.begin()), value, meter, stop);
  }
}

Content SelectFromHash(const Request& request, const Hit& hit,
                       std::span<const keyspace::HashField> fields, StopCheck& stop,
                       json::Meter& meter) {
  const size_t names = fields.size() + (request.returned ? request.returned->size() : 0);
  if (!stop.Spend(32 * names)) return {};
  Content content = DistanceContent(request, hit);
  if (request.returned) {
    std::map<std::string_view, std::optional<std::string_view>> values;
    for (const ReturnedField& returned : *request.returned) values[returned.identifier];
    for (const keyspace::HashField& field : fields) {
      if (const auto found = values.find(field.field); found != values.end())
        found->second = field.value;
    }
    for (const ReturnedField& returned : *request.returned) {
      const std::optional<std::string_view> value = values[returned.identifier];
      if (value && meter.Hold(value->size())) content.emplace_back(returned.name, *value);
    }
  } else if (const Field* const leading = LeadingField(request)) {
    const auto found = std::ranges::find(fields, leading->identifier, &keyspace::HashField::field);
    if (found != fields.end()) content.emplace_back(leading->name, found->value);
  }
  if (!request.returned || request.appends_document) {
    const auto taken = std::ssize(content);
    for (const keyspace::HashField& field : fields) {
      const auto has_name = [&](const auto& pair) { return pair.first == field.field; };
      if (!stop.Spend(static_cast<size_t>(taken))) break;
      if (std::any_of(content.begin(), content.begin() + taken, has_name)) continue;
      content.emplace_back(field.field, field.value);
    }
  }
  if (request.highlight) HighlightContent(request, meter, stop, &content);
  return content;
}

Content SelectFromJson(const Request& request, const Hit& hit, json::Value document,
                       StopCheck& stop, json::Meter& meter) {
  Content content = DistanceContent(request, hit);
  if (request.returned) {
    for (const ReturnedField& returned : *request.returned) {
      AddMatches(request, returned.name, *returned.path, document, meter, stop, &content);
    }
  } else if (const Field* const leading = LeadingField(request)) {
    AddMatches(request, leading->name, *leading->path, document, meter, stop, &content);
  }
  if (!request.returned || request.appends_document) {
    std::string text = json::ToText(document);
    if (request.marks_json_types) text.insert(text.begin(), kJsonText);
    content.emplace_back("$", request.all_json_matches ? "[" + text + "]" : std::move(text));
  }
  return content;
}

// Runs `select`, which may take `document_bytes` and whatever its meter allows. RETURN and
// HIGHLIGHT can multiply a document, and a meter cannot ask the account. So each attempt reserves a
// larger allowance.
Result<Content> SelectWithinMemory(size_t document_bytes, size_t bytes_max, StopCheck& stop,
                                   FunctionRef<Content(json::Meter&)> select) {
  bytes_max = std::min<size_t>(bytes_max, json::Meter::kBytesMax);
  WorkingMemory memory(stop);
  for (size_t allowance = 16'384 + document_bytes / 4; memory.GrowTo(document_bytes + allowance);
       allowance *= 4) {
    json::Meter meter(kContentWorkMax, static_cast<int64_t>(std::min(allowance, bytes_max)));
    Content content = select(meter);
    if (stop.stopped()) break;
    if (!meter.exhausted()) return content;
    if (allowance >= bytes_max || meter.work_done() > kContentWorkMax) return meter.status();
  }
  return stop.status();
}

}  // namespace

std::string EncodeContent(const Content& content) {
  std::string out;
  for (const auto& [name, value] : content) {
    PutLengthPrefixed(&out, name);
    PutLengthPrefixed(&out, value);
  }
  return out;
}

bool DecodeContent(std::string_view in, Content* content) {
  while (!in.empty()) {
    std::string_view name;
    std::string_view value;
    if (!GetLengthPrefixed(&in, &name) || !GetLengthPrefixed(&in, &value)) return false;
    content->emplace_back(name, value);
  }
  return true;
}

size_t BytesOfContent(const Content& content) {
  size_t bytes = sizeof(Content) + content.capacity() * sizeof(Content::value_type);
  for (const auto& [name, value] : content) bytes += name.size() + value.size();
  return bytes;
}

Result<Content> ContentOfHash(const Request& request, const Hit& hit,
                              std::span<const keyspace::HashField> fields, StopCheck& stop,
                              size_t bytes_max) {
  size_t bytes = 2 * sizeof(Content::value_type) * fields.size();
  for (const keyspace::HashField& field : fields) bytes += field.field.size() + field.value.size();
  return SelectWithinMemory(
      (request.highlight ? 3 : 1) * bytes, bytes_max, stop,
      [&](json::Meter& meter) { return SelectFromHash(request, hit, fields, stop, meter); });
}

Result<Content> ContentOfJson(const Request& request, const Hit& hit, json::Value document,
                              StopCheck& stop, size_t bytes_max) {
  constexpr size_t kTextBytesPerByte = 6;  // See json::ToText.
  return SelectWithinMemory(
      kTextBytesPerByte * document.packed().size(), bytes_max, stop,
      [&](json::Meter& meter) { return SelectFromJson(request, hit, document, stop, meter); });
}

}  // namespace kiwi::search

// Runs the pure part of search on a few keys, without a server.
#pragma once

#include <algorithm>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/status.h"
#include "keyspace/json/parser.h"
#include "keyspace/keyspace.h"
#include "keyspace/types/hash_value.h"
#include "keyspace/types/json_value.h"
#include "search/index/document.h"
#include "search/index/evaluate.h"
#include "search/index/hits.h"
#include "search/index/segment.h"
#include "search/language/request.h"
#include "search/language/schema.h"

namespace kiwi::search::testing {

inline std::vector<std::string_view> Split(std::string_view text, char separator = ' ') {
  std::vector<std::string_view> parts;
  while (!text.empty()) {
    parts.push_back(text.substr(0, text.find(separator)));
    text.remove_prefix(std::min(text.size(), parts.back().size() + 1));
  }
  return parts;
}

inline std::shared_ptr<const Schema> SchemaOf(std::string_view words) {
  return *ParseSchema(Split(words));
}

// Stores `content` under `key`, and copies it for the index. The content is a JSON text, or the
// fields and values of a hash by turns, separated by tabs. Not thread-safe.
inline Result<Document> DocumentOf(const Schema& schema, std::string_view key,
                                   std::string_view content) {
  static keyspace::Keyspace keys(keyspace::KeyspaceOptions{.databases = 1});
  keyspace::Db db(keys, 0, {.now_ms = 1, .log_index = 1});
  db.Delete(key);
  if (schema.on_json) {
    std::string packed;
    json::Meter meter = json::Meter::Unlimited();
    KIWI_RETURN_IF_ERROR(json::Parse(content, meter, &packed).status());
    keyspace::JsonSet(db, key, packed);
  } else {
    const std::vector<std::string_view> parts = Split(content, '\t');
    keyspace::HashWriter hash(db, key);
    hash.Set("unindexed", "");
    for (size_t i = 0; i < parts.size(); i += 2) {
      hash.Set(parts[i], i + 1 < parts.size() ? parts[i + 1] : "");
    }
  }
  return CopyDocument(schema, *db.FindNoTouch(key), /*now_ms=*/1);
}

inline std::shared_ptr<const Segment> SegmentOf(const Schema& schema,
                                                std::span<const Document> documents) {
  StopCheck never;
  return *Segment::Build(schema, documents, never);
}

inline Page Search(const Request& request, std::span<const SegmentView> views) {
  StopCheck never;
  const Statistics statistics = *GatherStatistics(request, views, never);
  std::vector<Hit> hits;
  size_t count = 0;
  for (const SegmentView& view : views) {
    const Matches matches = *Evaluate(request, view, statistics, request.depth(), never);
    count += matches.count();
    for (Hit& hit : matches.Best(request.depth())) hits.push_back(std::move(hit));
  }
  return MakePage(request, std::move(hits), count);
}

// Returns bytes that are equal exactly if the pages are.
inline std::string Encoded(const Page& page) {
  std::string bytes = std::to_string(page.total);
  for (const Hit& hit : page.hits) EncodeHit(hit, &bytes);
  return bytes;
}

}  // namespace kiwi::search::testing

// The fields that FT.SEARCH returns for a hit, as RediSearch 2.10 formats them. These functions
// take a copy of the document, and need no lock.
#pragma once

#include <bitset>
#include <cstddef>
#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/function_ref.h"
#include "base/hash.h"
#include "base/status.h"
#include "keyspace/json/value.h"
#include "keyspace/types/hash_value.h"
#include "search/index/evaluate.h"
#include "search/index/hits.h"
#include "search/index/stop_check.h"
#include "search/language/request.h"

namespace kiwi::search {

// Names and values, in the order of the reply.
using Content = std::vector<std::pair<std::string, std::string>>;

// The result of a search.
struct Answer {
  size_t total = 0;
  std::vector<Hit> hits = {};
  std::vector<Content> contents = {};  // Indexed by Hit::origin. Empty for NOCONTENT.
  std::bitset<kSlotCount> slots = {};  // The slots that this shard served at the query's moment.
};

// The matches of a search in one segment, for an aggregation.
struct MatchedSegment {
  const Segment& segment;
  const Bitmap& docs;
  const Statistics& statistics;
  FunctionRef<Status(std::string_view key, Content* content)> read_content;
};

// The form in which shards exchange content. DecodeContent checks untrusted bytes.
std::string EncodeContent(const Content& content);
[[nodiscard]] bool DecodeContent(std::string_view in, Content* content);

// Returns the memory that the caller of the following functions must reserve to keep their result.
size_t BytesOfContent(const Content& content);

// `fields` are the live fields of the hash. With RETURN, those that request.returned identifies are
// enough. Fails if it is stopped, or if the values of RETURN exceed `bytes_max`.
Result<Content> ContentOfHash(const Request& request, const Hit& hit,
                              std::span<const keyspace::HashField> fields, StopCheck& stop,
                              size_t bytes_max = SIZE_MAX);
// Fails if it is stopped, or if the paths of RETURN are too expensive.
Result<Content> ContentOfJson(const Request& request, const Hit& hit, json::Value document,
                              StopCheck& stop, size_t bytes_max = SIZE_MAX);

}  // namespace kiwi::search

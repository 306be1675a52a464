// The fields that FT.SEARCH returns for a hit, as RediSearch 2.10 formats them. These functions
// take a copy of the document, and need no lock.
#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "keyspace/json/value.h"
#include "keyspace/types/hash_value.h"
#include "search/index/hits.h"
#include "search/index/stop_check.h"
#include "search/language/request.h"

namespace kiwi::search {

// Names and values, in the order of the reply.
using Content = std::vector<std::pair<std::string, std::string>>;

inline constexpr size_t kContentBytesMax = size_t{512} << 20;

// `fields` are the live fields of the hash. With RETURN, those that request.returned identifies are
// enough. Fails if it is stopped, or if the values of RETURN exceed `bytes_max`.
Result<Content> ContentOfHash(const Request& request, const Hit& hit,
                              std::span<const keyspace::HashField> fields, StopCheck& stop,
                              size_t bytes_max = kContentBytesMax);
// Fails if it is stopped, or if the paths of RETURN are too expensive.
Result<Content> ContentOfJson(const Request& request, const Hit& hit, json::Value document,
                              StopCheck& stop, size_t bytes_max = kContentBytesMax);

}  // namespace kiwi::search

// FT.DROPINDEX DD deletes the documents of an index in steps. Each step is an internal write that
// continues a scan of the keys, so it takes a bounded time however large the database is.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "search/language/schema.h"

namespace kiwi::search {

// `_index-delete cursor (HASH | JSON) prefix...` replies with the next cursor, or 0 at the end. It
// replies TRYAGAIN, and does nothing, while a slot is being handed over to another shard.
inline constexpr std::string_view kDeleteDocumentsCommand = "_index-delete";

// The first step has the cursor 0.
std::vector<std::string> MakeDeleteDocumentsCommand(const Schema& schema, uint64_t cursor);
// The handler of kDeleteDocumentsCommand.
void DeleteDocuments(commands::Context& ctx);

}  // namespace kiwi::search

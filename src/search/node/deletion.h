// FT.DROPINDEX DD deletes the documents of an index in steps. Each step is an internal write that
// continues a scan of the keys, so it takes a bounded time however large the database is.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "commands/core/command.h"
#include "request/request_path.h"
#include "search/node/index.h"

namespace kiwi::search {

// `_dropindex-dd name cursor (HASH | JSON) prefix...` replies with the next cursor, or 0 at the
// end. It replies TRYAGAIN, and does nothing, while a slot is being handed over to another shard.
// The index's name only serves an operator who searches the log for a mistake.
inline constexpr std::string_view kDeleteDocumentsCommand = "_dropindex-dd";

// Call this before each step, because the node may have stopped taking writes since the command was
// admitted. Fails with the error for the client, such as TRYAGAIN during CLIENT PAUSE. Thread-safe.
Status AdmitDeletion(const request::RequestPath& path, const Index& index);
// The first step has the cursor 0.
std::vector<std::string> MakeDeleteDocumentsCommand(const Index& index, uint64_t cursor);
// The handler of kDeleteDocumentsCommand.
void DeleteDocuments(commands::Context& ctx);

}  // namespace kiwi::search

// Implements Files on top of a storage backend. Each file is stored as 128 KB rows in a database of
// its own, in a subfolder. Under the file's own name there is only a small plain file, called the
// link, which holds the names of the engine and the subfolder. Replacing a file renames its link
// and deletes the old subfolder. As a result, the space is freed at once, and a new file never
// depends on a damaged or failed database.
#pragma once

#include <memory>
#include <string>

#include "base/status.h"
#include "storage/fs/files.h"
#include "storage/kv/backend.h"

namespace kiwi::storage {

// Opens the files in `options.path`, which is created if it is missing. New files use the engine
// `options.name`. Existing files are read with the engine that wrote them, or directly if they are
// plain files rather than links. A file can be read only after it has been synced. Opening a file,
// even for reading, writes to its database.
Result<std::unique_ptr<Files>> OpenBackendFiles(const BackendOptions& options);

// Returns the name of the database folder that holds the contents of the file `name`, or an empty
// string if `name` is a plain file. `directory` must come from OpenFiles. Returns kCorruption for a
// damaged link.
Result<std::string> DatabaseFolderOf(const Files& directory, const std::string& name);

}  // namespace kiwi::storage

// Stores files in a backend (docs/decisions/054). Each file is a separate database of 128 KB rows,
// in a subfolder. A small plain file under the file's own name, the link, names the engine and that
// subfolder. Replacing a file renames its link and deletes the old subfolder. So the space is freed
// at once, and a new file never depends on a damaged or failed database.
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

// Returns the name of the folder that holds the contents of the file `name`, or an empty string if
// that is a plain file. `directory` must come from OpenFiles. Returns kCorruption for a damaged
// link.
Result<std::string> DatabaseFolderOf(const Files& directory, const std::string& name);

}  // namespace kiwi::storage

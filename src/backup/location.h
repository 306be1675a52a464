// Reads backups and archives wherever they are kept. A location is a path, or a URL of the form
// s3://bucket/key. In a bucket, a file is an object, and a folder is a prefix of other objects'
// keys. Join locations with "/", and split them with storage::ParentPath and storage::FileName.
//
// All functions are thread-safe and block. If a bucket cannot be reached or refuses a request, they
// return an error for which IsStoreFailure holds, so an outage never looks like a missing file.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/status.h"
#include "storage/fs/files.h"

namespace kiwi::backup {

// Returns true for the errors of a bucket that say nothing about the content of a file.
bool IsStoreFailure(const Status& status);

bool InBucket(std::string_view location);
// Returns the location in a form that does not depend on the working directory.
std::string AbsoluteLocation(const std::string& location);

// Returns $TMPDIR, or else /tmp. Files on their way to or from a bucket are kept there.
std::string TemporaryFolder();

enum class Kind : uint8_t { kNothing, kFile, kFolder };
// A path that is neither a regular file nor a directory counts as kNothing.
Result<Kind> KindOf(const std::string& location);

// Returns the names in ascending order, or none if there is no such folder.
Result<std::vector<std::string>> ListFolder(const std::string& location);

// In a bucket, the result supports only Open and Remove. A reader of a large object keeps the parts
// that it has downloaded in an unnamed temporary file.
Result<std::unique_ptr<storage::Files>> OpenFolder(const std::string& location);
// Returns kNotFound if the file does not exist.
Result<std::unique_ptr<storage::FileReader>> OpenFile(const std::string& location);

}  // namespace kiwi::backup

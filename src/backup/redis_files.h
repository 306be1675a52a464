// Reads the RDB files and AOFs of Redis and Valkey, for kiwi-ctl import and for a first start. All
// functions block on I/O, and may run on any thread.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "backup/redis_commands.h"
#include "base/status.h"
#include "keyspace/rdb/format/file_reader.h"

namespace kiwi::backup {

struct SourceFileVisitor {
  std::function<Status(rdb::FileEntry)> on_entry;
  std::function<Status(RedisCommand)> on_command;
};

// Returns the files that hold the data at `path`, in the order in which Redis loads them. `path` is
// a file, a manifest, or a folder with one manifest.
Result<std::vector<std::string>> ListSourceFiles(const std::string& path);
// Returns true if the file is only one part of a multi-part AOF, according to a manifest in the
// same folder.
bool IsPartOfAof(const std::string& path);
// Reads a file that has an RDB part, commands, or both. The file may be a pipe. Returns false if it
// ends within a command, as after a crash. Fails with the visitor's error, kIo or kCorruption.
Result<bool> ReadSourceFile(const std::string& path, const SourceFileVisitor& visitor);

}  // namespace kiwi::backup

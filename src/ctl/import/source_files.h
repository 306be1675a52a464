// Reads the files in which Redis and Valkey keep their data: RDB files, AOFs, and folders of AOFs.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <vector>

#include "ctl/queries.h"
#include "rdb/format/file_reader.h"

namespace kiwi::ctl {

// Returns the files that hold the data at `path`, in the order in which Redis loads them. `path` is
// a file, a manifest, or a folder with one manifest.
Result<std::vector<std::string>> ListSourceFiles(const std::string& path);

// Returns true if a manifest beside the file names it, so that it holds only a part of the data.
bool IsPartOfAof(const std::string& path);

struct SourceFileVisitor {
  std::function<Status(rdb::FileEntry)> on_entry;
  std::function<Status(Command)> on_command;
};

// Reads a file that has an RDB part, commands, or both. The file may be a pipe. Returns false if it
// ends within a command, as after a crash. Errors are the visitor's, kIo or kCorruption.
Result<bool> ReadSourceFile(const std::string& path, const SourceFileVisitor& visitor);

}  // namespace kiwi::ctl

// LevelDB reports that a block is corrupt, but not in which file. This function finds the file.
#pragma once

#include <leveldb/env.h>

#include <string>

namespace kiwi::storage {

// Returns the path of the first table in the directory with a wrong checksum; empty if there is
// none. Reads every table, so call it only after an error.
std::string FindDamagedTable(leveldb::Env* env, const std::string& directory);

}  // namespace kiwi::storage

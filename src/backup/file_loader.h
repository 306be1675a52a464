// Loads an RDB file or an AOF into a keyspace, for an adoption (adoption.h).
#pragma once

#include <functional>
#include <map>
#include <string>
#include <vector>

#include "backup/file_ledger.h"
#include "backup/redis_commands.h"
#include "base/status.h"
#include "keyspace/keyspace.h"

namespace kiwi::backup {

// The type of search::ReplayIndexCommand, which lies in a higher layer.
using IndexReplay = std::function<bool(const RedisCommand& words, keyspace::Db& db,
                                       std::map<std::string, std::string>* losses)>;

struct FileLoadOptions {
  bool allows_torn_tail = false;
  IndexReplay replay_index;
};

// Fills the empty `keyspace`, which no other thread may use, without the keys that have expired at
// access.now_ms, a Unix time. Fails unless all keys can be loaded. Returns one sentence for each
// other thing that was left behind. Blocks.
Result<std::vector<std::string>> LoadSourceFile(const SourceFile& source,
                                                const FileLoadOptions& options,
                                                keyspace::Keyspace* keyspace,
                                                const keyspace::AccessContext& access);

}  // namespace kiwi::backup

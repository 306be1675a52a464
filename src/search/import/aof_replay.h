// Replays the commands with which RediSearch and valkey-search log their indexes in an AOF.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "keyspace/keyspace.h"

namespace kiwi::search {

// Applies a command that changes an index, an alias, synonyms or a dictionary. Returns false for
// any other command. If Kiwi cannot follow the change, `losses` gets a sentence under the name of
// its subject, until a later command drops that subject. No other thread may use the keyspace.
bool ReplayIndexCommand(const std::vector<std::string>& words, keyspace::Db& db,
                        std::map<std::string, std::string>* losses);

}  // namespace kiwi::search

// Names the hosts of nodes in log lines (log.h), so that no log statement needs the membership.
#pragma once

#include <cstdint>
#include <map>
#include <string>

namespace kiwi {

// Sets the hosts of this shard's members, by node id. From now on, a line with the field node, peer
// or leader also gets node_host, peer_host or leader_host, unless it has an address. Thread-safe.
void SetLogHosts(std::map<uint64_t, std::string> hosts);

// Appends these fields to a line. Thread-safe.
void AppendLogHosts(std::string* line);

}  // namespace kiwi

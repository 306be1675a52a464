// `kiwi-ctl status`: the cluster in a table, or for programs.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "client/client.h"
#include "ctl/cluster_client.h"

namespace kiwi::ctl {

using client::Value;

using TableRow = std::vector<std::string>;

// Aligns the columns. The first row is the heading, and no other row is longer.
std::string Table(const std::vector<TableRow>& rows);
// Returns the text of a value, or a dash if it is empty or -1, which means unknown.
std::string Cell(const Value& value);
// Formats a number of bytes, such as "340 kB" or "12.5 GB".
std::string DescribeSize(int64_t bytes);

// Returns why the cluster that has given this reply to RAFT.STATUS cannot commit writes, or an empty string.
std::string WriteFault(const Value& status);
// Returns the RAFT.STATUS of exactly this node. An error reply is an error.
Result<Value> AskNodeStatus(const Address& node, const ClusterClientOptions& options,
                            int64_t timeout_ms);
// Asks each connected member for its warnings, and adds them to its row in a reply to RAFT.STATUS.
void AddWarnings(const ClusterClientOptions& options, Value* status);
// Returns a line for each snapshot transfer, storage error and member with warnings in a reply to RAFT.STATUS.
std::vector<std::string> DescribeConditions(const Value& status);
// Formats a reply of RAFT.STATUS as a table.
std::string DescribeGroup(const Value& status);
// Formats a map of strings, integers and lists of such maps as JSON. Invalid UTF-8 becomes U+FFFD.
std::string JsonOfMap(const Value& map);
// Formats any reply with one value per line, or with one name and its value per line if `maps` is set.
std::string Describe(const Value& value, bool maps);

}  // namespace kiwi::ctl

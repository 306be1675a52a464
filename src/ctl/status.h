// `kiwi-ctl status`: the cluster in a table, or for programs.
#pragma once

#include <string>

#include "client/client.h"

namespace kiwi::ctl {

using client::Value;

// Formats a reply of RAFT.STATUS as a table.
std::string DescribeGroup(const Value& status);
// Formats a map of strings, integers and lists of such maps as JSON. Invalid UTF-8 becomes U+FFFD.
std::string JsonOfMap(const Value& map);
// Formats any reply with one value per line, or with one name and its value per line if `maps` is set.
std::string Describe(const Value& value, bool maps);

}  // namespace kiwi::ctl

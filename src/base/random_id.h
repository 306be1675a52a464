#pragma once

#include <string>

namespace kiwi {

// Returns 40 random hex digits, the format of Redis's run ids and replication ids.
std::string RandomId();

}  // namespace kiwi

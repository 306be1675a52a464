// The internal commands that detach, isolate and reconnect a shard (shard/core/reconnect.h).
#pragma once

#include <string_view>

namespace kiwi::commands {

// <cluster id> <deployment>: the shard must still have this deployment id, unless it is 0.
inline constexpr std::string_view kShardDetachCommand = "_shard-detach";
// <deployment>
inline constexpr std::string_view kShardIsolateCommand = "_shard-isolate";
// <Reconnection>
inline constexpr std::string_view kShardReconnectCommand = "_shard-reconnect";

}  // namespace kiwi::commands

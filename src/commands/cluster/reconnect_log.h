// The internal commands that detach, isolate and reconnect a shard (shard/core/reconnect.h).
#pragma once

#include <string_view>

namespace kiwi::commands {

// <history> <cluster id>: notes ShardState::history, and detaches the shard if it has had another one.
inline constexpr std::string_view kShardHistoryCommand = "_shard-history";
// <deployment>
inline constexpr std::string_view kShardIsolateCommand = "_shard-isolate";
// <Reconnection>
inline constexpr std::string_view kShardReconnectCommand = "_shard-reconnect";

}  // namespace kiwi::commands

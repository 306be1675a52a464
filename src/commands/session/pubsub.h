// The form of PUBLISH and SPUBLISH in the log. Messages usually travel beside the log, but those of scripts go
// through it. A transaction that has both kinds logs all of its messages, so that they keep their order.
#pragma once

#include <string_view>
#include <vector>

#include "commands/core/command.h"
#include "commands/views/pubsub_view.h"

namespace kiwi::commands {

// Returns the kind of channel of a command with Special::kPublish. Only a shard channel counts as a key.
inline SubscriptionKind PublishedKind(const Command& command) {
  return command.spec->keys.first != 0 ? SubscriptionKind::kShardChannel
                                       : SubscriptionKind::kChannel;
}

// Returns the arguments for the log. They point into the parameters. `receivers` is the reply and `barrier` the
// result of PubsubView::Barrier, both in decimal.
std::vector<std::string_view> LoggedPublishArgs(const Command& command, Args args,
                                                std::string_view receivers,
                                                std::string_view barrier);

}  // namespace kiwi::commands

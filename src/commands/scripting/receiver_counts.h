// The replies of PUBLISH in a script. Subscribers differ between nodes, but a script must behave alike on all of
// them. So the proposer counts the receivers, and the counts travel in the log record.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <utility>

#include "commands/core/command.h"
#include "commands/core/pubsub_view.h"

namespace kiwi::commands {

// The class is not thread-safe, and lives for one call of a script.
class ReceiverCounts {
 public:
  // Returns the counts for the log. Any of `channels`, which are the keys and arguments of a call, may name a
  // channel. The result is empty if nobody subscribes to anything.
  static std::string Encode(const PubsubView& pubsub, Args channels);

  // `encoded` comes from Encode for `channels`, or for none. Both must outlive the object.
  ReceiverCounts(std::string_view encoded, Args channels)
      : encoded_(encoded), channels_(channels) {}

  // Returns the exact count for a channel that Encode was given. For others it returns 1 if anybody
  // subscribes to anything, so that a script never concludes wrongly that nobody listens.
  uint64_t Find(SubscriptionKind kind, std::string_view channel);

 private:
  void Decode();

  const std::string_view encoded_;
  const Args channels_;
  bool decoded_ = false;
  std::map<std::pair<SubscriptionKind, std::string_view>, uint64_t> counts_;
};

}  // namespace kiwi::commands

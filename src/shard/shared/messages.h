// The requests and replies by which shards share their state (docs/formats.md, "Shards").
#pragma once

#include <cstdint>
#include <string>
#include <tuple>

#include "base/fields.h"

namespace kiwi::shard {

// Method::kSharedChange takes a commands::SharedChange, and replies with this.
struct SharedChangeReply {
  std::string reply;     // It is empty if the user has changed.
  uint64_t version = 0;  // The first shard had this version afterwards.

  static auto Fields(auto& r) { return std::tie(r.reply, r.version); }
};

// Method::kSharedLacking takes a version, and replies with a vector of the shards that may lack it.

// Method::kSharedCopy takes a SharedCopy, and replies with the version that the shard has then. Version 0 only asks.

}  // namespace kiwi::shard

#pragma once

#include <cstdint>
#include <string>
#include <tuple>

#include "base/fields.h"

namespace kiwi::shard {

// The messages by which shards share their state (docs/formats.md, "Shards"):
// - Method::kSharedChange takes a commands::SharedChange, and replies with a SharedChangeReply.
// - Method::kSharedLacking takes a version, and replies with the shards that may lack it.
// - Method::kSharedCopy takes a SharedCopy, and replies with the shard's resulting version. A copy
//   of version 0 only asks for that.
struct SharedChangeReply {
  std::string reply;  // empty if the user has changed
  uint64_t version = 0;  // the first shard's version afterwards

  static auto Fields(auto& r) { return std::tie(r.reply, r.version); }
};



}  // namespace kiwi::shard

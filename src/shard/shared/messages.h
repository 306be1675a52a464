// The requests and replies by which shards share their state (docs/formats.md, "Shards").
#pragma once

#include <cstdint>
#include <string>
#include <tuple>
#include <vector>

#include "shard/core/codec.h"

namespace kiwi::shard {

// Method::kSharedChange takes this request and replies with SharedChangeReply. See commands::SharedChange.
struct SharedChangeRequest {
  std::vector<std::string> args;
  std::string user;
  uint64_t user_digest = 0;

  static auto Fields(auto& r) { return std::tie(r.args, r.user, r.user_digest); }
};

struct SharedChangeReply {
  std::string reply;     // It is empty if the user has changed.
  uint64_t version = 0;  // The first shard had this version afterwards.

  static auto Fields(auto& r) { return std::tie(r.reply, r.version); }
};

// Method::kSharedLacking takes a version, and replies with a vector of the shards that may lack it.

// Method::kSharedCopy takes this request and replies with SharedStamp. Version 0 only asks for the stamp.
struct SharedCopyRequest {
  uint64_t version = 0;
  std::string state;

  static auto Fields(auto& r) { return std::tie(r.version, r.state); }
};

// Identifies the copy that a shard has.
struct SharedStamp {
  uint64_t version = 0;
  uint64_t checksum = 0;

  static auto Fields(auto& s) { return std::tie(s.version, s.checksum); }
  bool operator==(const SharedStamp&) const = default;
};

}  // namespace kiwi::shard

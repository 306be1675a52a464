// Decodes the reply to a call on the bus.
#pragma once

#include <optional>
#include <string>
#include <utility>

#include "base/status.h"
#include "shard/core/codec.h"

namespace kiwi::shard {

// Returns the call's error, or kSerialization if the reply is malformed.
template <typename T>
Result<T> DecodeReply(const Result<std::string>& reply) {
  if (!reply.ok()) return reply.status();
  std::optional<T> value = Decode<T>(*reply);
  if (!value) return Status(StatusCode::kSerialization, "another node has sent a malformed reply");
  return *std::move(value);
}

}  // namespace kiwi::shard

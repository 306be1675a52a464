// Helpers for operator commands, such as RAFT.* and SHARD, and for replies that are maps.
#pragma once

#include <concepts>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "base/address.h"
#include "base/status.h"
#include "commands/core/command.h"
#include "net/resp/reply_writer.h"

namespace kiwi::commands {

// Flags for operator commands that may block, and therefore run on worker threads. These commands
// are refused while the node is loading its data, but allowed while the data is stale, as it is on
// a removed node.
inline constexpr Flags kWithData = kAdmin | kNoScript | kNoAsyncLoading | kNoMulti | kStale;
// Flags of operator commands that answer from memory without waiting.
inline constexpr Flags kAtOnce = kLoading | kStale | kNoScript;

inline constexpr std::string_view kReplicated = "Waits until the change is replicated";

// Accepts host:port and [::1]:port. Returns false after writing an error.
inline bool AddressArg(Context& ctx, std::string_view text, Address* address) {
  const Result<Address> parsed = ParseAddress(text);
  if (parsed.ok()) *address = *parsed;
  if (!parsed.ok()) ctx.reply.Error("ERR an address must have the form host:port");
  return parsed.ok();
}

// Replies with OK, or with an error whose code tells the client to ask the leader (NOTLEADER), to
// retry (TRYAGAIN), or to check the outcome (UNKNOWN).
inline void ReplyChange(resp::ReplyWriter& reply, const Status& status) {
  if (status.ok()) return reply.Ok();
  std::string_view code = "ERR ";
  if (status.code() == StatusCode::kNotLeader) code = "NOTLEADER ";
  if (status.code() == StatusCode::kBusy) code = "TRYAGAIN ";
  if (status.code() == StatusCode::kUnknownOutcome || status.code() == StatusCode::kAborted)
    code = "UNKNOWN ";
  reply.Error(std::string(code) + std::string(status.message()));
}
inline void ReplyChange(Context& ctx, const Status& status) { ReplyChange(ctx.reply, status); }

class MapEntry {
 public:
  // `name` must outlive the entry.
  MapEntry(std::string_view name, std::string_view text) : name_(name), text_(text) {}
  MapEntry(std::string_view name, std::integral auto number)
      : name_(name), number_(static_cast<int64_t>(number)), is_number_(true) {}

  std::string Text(char separator) const {
    return std::string(name_) + separator + (is_number_ ? std::to_string(number_) : text_);
  }
  void Write(resp::ReplyWriter& reply) const {
    reply.Bulk(name_);
    is_number_ ? reply.Integer(number_) : reply.Bulk(text_);
  }

 private:
  std::string_view name_;
  std::string text_;
  int64_t number_ = 0;
  bool is_number_ = false;
};

// Writes a map header followed by `entries`. The header counts `further` additional name-value
// pairs, which the caller must write next.
inline void ReplyMap(resp::ReplyWriter& reply, const std::vector<MapEntry>& entries,
                     size_t further = 0) {
  reply.Map(entries.size() + further);
  for (const MapEntry& entry : entries) entry.Write(reply);
}

}  // namespace kiwi::commands

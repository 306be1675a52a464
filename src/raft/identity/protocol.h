// The requests that nodes and kiwi-ctl send to a node about its identity (docs/formats.md,
// "Identity"). They travel over the raft port, so the caller has proven the raft secret. Each of
// them may be repeated.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <variant>
#include <vector>

#include "base/fields.h"
#include "base/status.h"
#include "raft/identity/view.h"

namespace kiwi::identity {

// Asks for the node's NodeView. A member periodically sends this request, with its own view, to
// each member to which it is not connected.
struct Hello {
  std::optional<NodeView> from;
  bool whole_record = false;  // Asks for NodeView::record with its commands, which may be large.

  static auto Fields(auto& r) { return std::tie(r.from, r.whole_record); }
};

// Asks a leader to admit the sender. The reply is a JoinToken.
struct Ask {
  NodeView from;

  static auto Fields(auto& r) { return std::tie(r.from); }
};

// Makes the node join the shard that `token` describes. The node replies once that is durable, and
// then restarts.
struct Adopt {
  JoinToken token;

  static auto Fields(auto& r) { return std::tie(r.token); }
};

// Tells a node that a recovery is ending its generation in favour of `successor`. The node stops
// acknowledging writes, and replies once the fence is durable.
struct Fence {
  raft::Membership successor;
  // The Membership::generation that the operator has agreed to end, or 0. A node of a later
  // generation refuses the request.
  uint64_t ended = 0;

  bool IsStaleFor(const NodeView& node) const {
    return ended != 0 && node.membership.generation > ended &&
           node.membership.generation != successor.generation;
  }
  static auto Fields(auto& r) { return std::tie(r.successor, r.ended); }
};

// Makes the node write its applied state, or the checkpoint of a damaged disk, to its staged file,
// and returns the file's name. A node has at most one staged file, in the format of a backup.
// JoinToken::staged names this file to make it the initial data of a new generation.
struct StageOwn {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns at most kStagedPieceBytes of the node's staged file (see StageOwn) from `offset` on, or
// "" at its end.
struct ReadStaged {
  uint64_t offset = 0;

  static auto Fields(auto& r) { return std::tie(r.offset); }
};

// Uploads the node's staged file (see StageOwn) piece by piece, in order. Offset 0 begins a new
// file. An empty piece ends it; the node then checks that it can read the file, and returns its
// name.
struct WriteStaged {
  uint64_t offset = 0;
  std::string bytes;

  static auto Fields(auto& r) { return std::tie(r.offset, r.bytes); }
};

// Lets a shard serve after this cold start without the usual confirmation by another shard that its
// data are current (cluster/shards/core/check_in.h).
struct Waive {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns the users, functions and settings that a node of a shard has applied, as a
// shards::SharedCopy.
struct ReadShared {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns the Peers options that the node would have after a restart, which rereads its
// configuration. Fails if the configuration, the encryption keys or a full disk would keep the node
// from restarting with a JoinToken.
struct CheckRestart {
  bool needs_keys = true;  // False for a node whose data are replaced.

  static auto Fields(auto& r) { return std::tie(r.needs_keys); }
};

// Returns the node's newest ACL users, encoded by commands::EncodeUsers. A fenced node (see Fence)
// first applies its whole log.
struct ReadUsers {
  static auto Fields(auto&) { return std::tie(); }
};

inline constexpr size_t kStagedPieceBytes = size_t{1} << 20;

// The order of the alternatives is part of the wire format.
using Request = std::variant<Hello, Ask, Adopt, Fence, StageOwn, ReadStaged, WriteStaged, Waive,
                             ReadShared, CheckRestart, ReadUsers>;

// Reaches nodes by their addresses. Both methods block, with a timeout that depends on the request.
class Nodes {
 public:
  virtual ~Nodes() = default;

  // Returns a reply or an error for each address. After kNetwork, the request may have arrived.
  virtual std::vector<Result<std::string>> CallEach(std::span<const Address> addresses,
                                                    const Request& request) = 0;
  Result<std::string> Call(const Address& address, const Request& request) {
    return std::move(CallEach({&address, 1}, request).front());
  }
};

// Sends `hello` to each address, and returns the answers in the same order.
std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses,
                             const Hello& hello = {});
// Sends CheckRestart. The error names the address. It is kBusy if the node is unreachable or
// restarting, and otherwise kInvalidArgument.
Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys);
// Sends the bootstrap `record` to the nodes in record.reservations, at their addresses in
// `surveyed`. Succeeds once the first of them has it, because the nodes also pass it to each other.
// If the record has a donor, only the donor is sent it. The donor passes it on after loading its
// data, so that no other node gives up its own data before then.
Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record);

}  // namespace kiwi::identity

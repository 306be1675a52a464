// The requests that nodes and kiwi-ctl send to a node about its identity (docs/formats.md,
// "Identity"). They arrive on the Raft port, so the sender has already authenticated with
// raft.secret. Every request is safe to retry.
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

// Asks for the node's NodeView. Each member periodically sends a Hello, carrying its own view, to
// every member to which it has no connection.
struct Hello {
  std::optional<NodeView> from;
  bool whole_record = false;  // Include the commands, which may be large, in NodeView::record.

  static auto Fields(auto& r) { return std::tie(r.from, r.whole_record); }
};

// Asks a leader to admit the sender. The reply is a JoinToken.
struct Ask {
  NodeView from;

  static auto Fields(auto& r) { return std::tie(r.from); }
};

// Makes the node join the shard that `token` describes. The node replies once it has durably
// accepted the token, and then restarts.
struct Adopt {
  JoinToken token;

  static auto Fields(auto& r) { return std::tie(r.token); }
};

// Tells a node that a disaster recovery is replacing the node's generation with `successor`. The
// node stops acknowledging writes, and replies once the fence is durable.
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

// Makes the node write its applied state (or, if its disk is damaged, its remaining checkpoint) to
// a staged file, and returns the file's name. A node has at most one staged file, which is in
// backup format. Naming that file in JoinToken::staged makes it the initial data of a new
// generation.
struct StageOwn {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns at most kStagedPieceBytes of the node's staged file (see StageOwn) from `offset` on, or
// "" at its end.
struct ReadStaged {
  uint64_t offset = 0;

  static auto Fields(auto& r) { return std::tie(r.offset); }
};

// Uploads one piece of the node's staged file (see StageOwn). Pieces must be sent in order, and
// offset 0 begins a new file. An empty piece ends the upload; the node then checks that it can read
// the file, and returns the file's name.
struct WriteStaged {
  uint64_t offset = 0;
  std::string bytes;

  static auto Fields(auto& r) { return std::tie(r.offset, r.bytes); }
};

// Lets a shard serve after the current cold start without waiting for its witness shard to confirm
// that its data are up to date (cluster/shards/core/check_in.h).
struct Waive {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns the ACL users, functions and settings that the node has applied, as a shards::SharedCopy.
struct ReadShared {
  static auto Fields(auto&) { return std::tie(); }
};

// Checks that the node could restart with a JoinToken, and returns the Peers options that it would
// then read from its configuration. Fails if an invalid configuration, missing encryption keys or a
// full disk would prevent the restart.
struct CheckRestart {
  // Whether to check that the node has the encryption keys for its current data. False if those
  // data are about to be replaced.
  bool needs_keys = true;

  static auto Fields(auto& r) { return std::tie(r.needs_keys); }
};

// Returns the node's newest ACL users, encoded by commands::EncodeUsers. A fenced node (see Fence)
// first applies its whole log.
struct ReadUsers {
  static auto Fields(auto&) { return std::tie(); }
};

// A running member of a shard, with the addresses that it announces.
struct Whereabouts {
  uint32_t shard = 0;
  uint64_t generation = 0;
  raft::Member member;

  static auto Fields(auto& w) { return std::tie(w.shard, w.generation, w.member); }
};

// Tells a node where the members of its own and of other shards run now. It is also the operator's
// word that they have moved there, and are not copies. The node stores nothing, so it needs no
// leader.
struct Introduce {
  uint64_t cluster_id = 0;
  std::vector<Whereabouts> nodes;

  static auto Fields(auto& r) { return std::tie(r.cluster_id, r.nodes); }
};

// Makes the node store a recovery job, an encoded Job (job.h), and take its part in it. The node
// replies once the job is durable.
struct StoreJob {
  std::string job;

  static auto Fields(auto& r) { return std::tie(r.job); }
};

// Returns the node's JobStatus (job.h).
struct ReadJob {
  static auto Fields(auto&) { return std::tie(); }
};

inline constexpr size_t kStagedPieceBytes = size_t{1} << 20;

// The order of the alternatives is part of the wire format.
using Request = std::variant<Hello, Ask, Adopt, Fence, StageOwn, ReadStaged, WriteStaged, Waive,
                             ReadShared, CheckRestart, ReadUsers, Introduce, StoreJob, ReadJob>;

// Sends identity requests to nodes by address. Both methods block, with a timeout that depends on
// the request.
class Nodes {
 public:
  virtual ~Nodes() = default;

  // Sends `request` to each address, and returns a reply or an error for each. A kNetwork error
  // does not rule out that the node received the request.
  virtual std::vector<Result<std::string>> CallEach(std::span<const Address> addresses,
                                                    const Request& request) = 0;
  Result<std::string> Call(const Address& address, const Request& request) {
    return std::move(CallEach({&address, 1}, request).front());
  }
};

// Sends `hello` to each address, and returns the answers in the same order.
std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses,
                             const Hello& hello = {});
// Sends CheckRestart to `address`. Returns kBusy if the node is unreachable or restarting, and
// kInvalidArgument for any other failure. The error message includes the address.
Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys);
// Sends the bootstrap `record` to the nodes in record.reservations, using their addresses from
// `surveyed`. Succeeds once the first of those nodes has the record, because nodes also pass it to
// each other. If there is a donor, the record is sent only to the donor, which passes it on after
// loading its data. This keeps the other nodes from giving up their own data too early.
Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record);

}  // namespace kiwi::identity

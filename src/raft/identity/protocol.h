// The methods by which nodes and kiwi-ctl ask a node about its identity, and change it. Calls
// arrive on the Raft port, so the caller has already authenticated with raft.secret. Every call is
// safe to retry.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <tuple>
#include <vector>

#include "base/rpc/rpc.h"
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
inline constexpr rpc::Method<Hello, NodeView> kHello{"identity.hello", 2s};

// Asks a leader to admit the node that the view describes.
inline constexpr rpc::Method<NodeView, JoinToken> kAskToJoin{"identity.ask", 30s};

// Makes the node join the shard that the token describes. The node replies once it has durably
// accepted the token, and then restarts.
inline constexpr rpc::Method<JoinToken> kAdopt{"identity.adopt", 30s};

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
inline constexpr rpc::Method<Fence> kFence{"identity.fence", 30s};

// Makes the node write its applied state (or, if its disk is damaged, its remaining checkpoint) to
// a staged file, and returns the file's name. A node has at most one staged file, which is in
// backup format. Naming that file in JoinToken::staged makes it the initial data of a new
// generation.
inline constexpr rpc::Method<rpc::Nothing, std::string> kStageOwn{"identity.stage-own", 1h};

// Returns at most kStagedPieceBytes of the node's staged file from an offset on, or
// "" at its end.
inline constexpr rpc::Method<uint64_t, std::string> kReadStaged{"identity.read-staged", 30s};

// Uploads one piece of the node's staged file. Pieces must be sent in order, and
// offset 0 begins a new file. An empty piece ends the upload; the node then checks that it can read
// the file, and returns the file's name.
struct StagedPiece {
  uint64_t offset = 0;
  std::string bytes;

  static auto Fields(auto& r) { return std::tie(r.offset, r.bytes); }
};
inline constexpr rpc::Method<StagedPiece, std::string> kWriteStaged{"identity.write-staged", 1h};

// Lets a shard serve after the current cold start without waiting for its witness shard to confirm
// that its data are up to date (cluster/shards/core/check_in.h).
inline constexpr rpc::Method<rpc::Nothing> kWaive{"identity.waive", 30s};

// Checks that the node could restart with a JoinToken, and returns the Peers options that it would
// then read from its configuration. Fails if an invalid configuration, missing encryption keys or a
// full disk would prevent the restart.
// The request is false if the node's data are about to be replaced, so that it needs no keys.
inline constexpr rpc::Method<bool, Peers> kCheckRestart{"identity.check-restart", 30s};

// Returns the node's newest ACL users, encoded by commands::EncodeUsers. A fenced node (see Fence)
// first applies its whole log.
inline constexpr rpc::Method<rpc::Nothing, std::string> kReadUsers{"identity.read-users", 1h};
// Does the same for commands::EncodeDefinitions.
inline constexpr rpc::Method<rpc::Nothing, std::string> kReadDefinitions{
    "identity.read-definitions", 1h};
// Rereads the node's ACL file, and returns the internal write that loads it if it has been edited.
// Returns no words if the node has no valid file.
inline constexpr rpc::Method<rpc::Nothing, std::vector<std::string>> kReadUsersFile{
    "identity.read-users-file", 5s};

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
inline constexpr rpc::Method<Introduce> kIntroduce{"identity.introduce", 30s};

inline constexpr size_t kStagedPieceBytes = size_t{1} << 20;

// Calls these methods on nodes by their Raft addresses.
class Nodes : public rpc::Client<Address> {
 public:
  // Ask and AskEach wait until `deadline`, besides each method's own timeout.
  explicit Nodes(runtime::Deadline deadline = runtime::System().Never()) : deadline_(deadline) {}

  template <typename Request, typename Reply>
  Result<Reply> Ask(const Address& address, const rpc::Method<Request, Reply>& method,
                    const std::type_identity_t<Request>& request = {}) {
    return Call(address, method, request).Wait(deadline_);
  }
  // Asks all nodes at once, and returns their replies in the same order.
  template <typename Request, typename Reply>
  std::vector<Result<Reply>> AskEach(std::span<const Address> addresses,
                                     const rpc::Method<Request, Reply>& method,
                                     const std::type_identity_t<Request>& request = {}) {
    std::vector<runtime::Future<Result<Reply>>> calls;
    calls.reserve(addresses.size());
    for (const Address& address : addresses) calls.push_back(Call(address, method, request));
    std::vector<Result<Reply>> replies;
    replies.reserve(calls.size());
    for (auto& call : calls) replies.push_back(call.Wait(deadline_));
    return replies;
  }

 private:
  const runtime::Deadline deadline_;
};

// Sends `hello` to each address, and returns the answers in the same order.
std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses,
                             const Hello& hello = {});
// Calls kCheckRestart on `address`. Returns kBusy if the node is unreachable or restarting, and
// kInvalidArgument for any other failure. The error message includes the address.
Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys);
// Sends the bootstrap `record` to the nodes in record.reservations, using their addresses from
// `surveyed`. Succeeds once the first of those nodes has the record, because nodes also pass it to
// each other. If there is a donor, the record is sent only to the donor, which passes it on after
// loading its data. This keeps the other nodes from giving up their own data too early.
Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const JoinToken& record);

}  // namespace kiwi::identity

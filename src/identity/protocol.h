// The requests that nodes and kiwi-ctl send to a node about its identity (docs/formats.md, "Identity"). They travel
// over the raft port, so the caller has proven the raft secret. Each of them may be repeated.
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
#include "identity/view.h"

namespace kiwi::identity {

// Returns the node's NodeView. Members send this, with their own view, to each member to which they
// are not connected.
struct Hello {
  std::optional<NodeView> from;
  bool whole_record = false;  // Asks for NodeView::record with its commands, which may be large.

  static auto Fields(auto& r) { return std::tie(r.from, r.whole_record); }
};

// Asks a leader for a Ticket.
struct Ask {
  NodeView from;

  static auto Fields(auto& r) { return std::tie(r.from); }
};

// Makes the node take the ticket. The node replies once that is durable, and then restarts.
struct Adopt {
  Ticket ticket;

  static auto Fields(auto& r) { return std::tie(r.ticket); }
};

// Bars a disk of an earlier generation, so that it acknowledges nothing more. The node replies once that is durable.
struct Bar {
  raft::Membership successor;
  // The generation that the operator has agreed to end, or 0. A disk of a later generation refuses.
  uint64_t ended = 0;

  bool IsStaleFor(const NodeView& node) const {
    return ended != 0 && node.membership.generation > ended &&
           node.membership.generation != successor.generation;
  }
  static auto Fields(auto& r) { return std::tie(r.successor, r.ended); }
};

// Stages the node's applied state, or the checkpoint of a damaged disk, and returns the file's
// name. A node has at most one staged file, in the format of a backup. A ticket can make it the
// group's data.
struct StageOwn {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns at most kStagedPieceBytes of the staged file from `offset` on, and nothing at its end.
struct ReadStaged {
  uint64_t offset = 0;

  static auto Fields(auto& r) { return std::tie(r.offset); }
};

// Stages a file piece by piece, in order. Offset 0 begins a new one. An empty piece ends it; the node then checks that
// it can read the file, and returns its name.
struct WriteStaged {
  uint64_t offset = 0;
  std::string bytes;

  static auto Fields(auto& r) { return std::tie(r.offset, r.bytes); }
};

// Lets a shard serve after this cold start although its witness has not confirmed it (shard/core/check_in.h).
struct Waive {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns the users, functions and settings that a node of a shard has applied, as a shard::SharedCopy.
struct ReadShared {
  static auto Fields(auto&) { return std::tie(); }
};

// Returns the Peers that the node would have after a restart, which rereads its configuration.
// Fails if the configuration, the keys or a full disk would keep it from carrying out a ticket.
struct CheckRestart {
  bool needs_keys = true;  // False for a node whose data are replaced.

  static auto Fields(auto& r) { return std::tie(r.needs_keys); }
};

// Returns the node's newest users, as commands::EncodeUsers does. A barred node first applies its whole log.
struct ReadUsers {
  static auto Fields(auto&) { return std::tie(); }
};

inline constexpr size_t kStagedPieceBytes = size_t{1} << 20;

// The order is part of the wire format.
using Request = std::variant<Hello, Ask, Adopt, Bar, StageOwn, ReadStaged, WriteStaged, Waive,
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

// Greets the nodes, and returns their answers in the same order.
std::vector<Surveyed> Survey(Nodes& nodes, std::span<const Address> addresses,
                             const Hello& hello = {});
// Sends CheckRestart. The error names the address. It is kBusy if the node is silent or restarting,
// and otherwise kInvalidArgument.
Result<Peers> SurveyRestart(Nodes& nodes, const Address& address, bool needs_keys);
// Delivers a founding record to the nodes of its seats, at the addresses in `surveyed`. Succeeds
// once the first seat has the record, because the founders also pass it to each other. If there is
// a donor, only the donor is sent the record. It passes it on after it has begun the generation, so
// that no node gives up its data before the donor has loaded its own.
Status Deliver(Nodes& nodes, std::span<const Surveyed> surveyed, const Ticket& record);

}  // namespace kiwi::identity

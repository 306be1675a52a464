// Requests to join a cluster, and their answers (docs/formats.md, "Joining").
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::membership {

enum class JoinVerdict : uint8_t {
  kAccepted,  // the node is a learner: see id and membership
  kRedirect,  // ask the leader: host and port
  kLater,     // no leader, or another change is in progress
  kRefused,   // permanently
};

struct JoinAnswer {
  JoinVerdict verdict = JoinVerdict::kRefused;
  raft::NodeId id = raft::kNoNode;
  raft::Membership membership;
  std::string host;
  int port = 0;
  std::string reason;  // for kLater and kRefused
};

struct JoinRequest {
  // Its id is the preferred one; the cluster chooses another id if it was used before. Its
  // incarnation is that of the log that the node will create.
  raft::Member member;
  bool returns = false;  // the node is the member with this id and has lost its log
  bool operator==(const JoinRequest&) const = default;
};

// Sent by the leader to a node that was added and does not know it (RAFT.NODE ADD): it may ask to
// join.
struct Invitation {
  std::string host;  // the leader's address
  int port = 0;
  raft::Member as;  // the node's new id, and its raft address
};

inline constexpr size_t kMembersMax = 1000;  // of a cluster

// Checks whether a node could be a member with this id and address; returns kInvalidArgument if
// not. Used for data from unknown nodes and from operators. All other code relies on it.
Status CheckMember(const raft::Member& member);

// Decoders call CheckMember, too. Errors: kSerialization, kCorruption, kInvalidArgument.
std::string EncodeJoinRequest(const JoinRequest& request);
Result<JoinRequest> DecodeJoinRequest(std::string_view in);
std::string EncodeJoinAnswer(const JoinAnswer& answer);
Result<JoinAnswer> DecodeJoinAnswer(std::string_view in);
std::string EncodeInvitation(const Invitation& invitation);
Result<Invitation> DecodeInvitation(std::string_view in);

}  // namespace kiwi::membership

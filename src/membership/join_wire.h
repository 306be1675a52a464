// Requests to join a cluster, and their answers (docs/formats.md, "Joining").
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::membership {

enum class JoinVerdict : uint8_t {
  kAccepted,  // The node is a learner now. The answer has its id and the membership.
  kRedirect,  // The answer has the leader's host and port.
  kLater,     // There is no leader, or another change is in progress.
  kRefused,   // Asking again will not help.
};

struct JoinAnswer {
  JoinVerdict verdict = JoinVerdict::kRefused;
  raft::NodeId id = raft::kNoNode;
  raft::Membership membership;
  std::string host;
  int port = 0;
  std::string reason;  // It explains kLater and kRefused.
};

struct JoinRequest {
  // The cluster keeps the id in this record unless it was used before. The
  // incarnation is that of the log that the node will create.
  raft::Member member;
  bool rejoins = false;  // The node had this id as a member. It has lost its log, or was removed.
  bool operator==(const JoinRequest&) const = default;
};

// The leader sends an invitation to a node that RAFT.NODE ADD has added. The node then asks to join.
struct Invitation {
  std::string host;  // The leader listens at this host and port.
  int port = 0;
  raft::Member as;  // This record has the node's new id and its raft address.
};

inline constexpr size_t kMembersMax = 1000;  // A cluster has at most this many members.

// Checks whether a node could be a member with this id and address; returns kInvalidArgument if
// not. Every record from another node or from an operator must pass this check.
Status CheckMember(const raft::Member& member);

// The decoders call CheckMember. They fail with kSerialization, kCorruption or kInvalidArgument.
std::string EncodeJoinRequest(const JoinRequest& request);
Result<JoinRequest> DecodeJoinRequest(std::string_view in);
std::string EncodeJoinAnswer(const JoinAnswer& answer);
Result<JoinAnswer> DecodeJoinAnswer(std::string_view in);
std::string EncodeInvitation(const Invitation& invitation);
Result<Invitation> DecodeInvitation(std::string_view in);

}  // namespace kiwi::membership

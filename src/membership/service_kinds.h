#pragma once

#include "raft/transport/transport.h"

namespace kiwi::membership {

// The kinds of requests on the service streams between nodes. The snapshot transfer defines kind 1,
// and pubsub/pubsub.h defines 9 and 10.
//
// A follower forwards proposals to the leader.
inline constexpr raft::ServiceKind kForwardKind = 2;
inline constexpr raft::ServiceKind kForwardAnswerKind = kForwardKind | raft::kServiceReply;
// The leader sends the replicated clock, in microseconds.
inline constexpr raft::ServiceKind kTimeKind = 3;
// A member sends the new membership to a node that was removed.
inline constexpr raft::ServiceKind kRemovedKind = 4;
// A member sends its own raft::Member record, or relays that of a member that has moved.
inline constexpr raft::ServiceKind kMemberKind = 7;
// A follower asks whether the leader accepts writes.
inline constexpr raft::ServiceKind kHealthKind = 8;
// A member asks how much of the log is on the receiver's disk.
inline constexpr raft::ServiceKind kSyncedKind = 11;
// A member sends its latest checksums of writes (checksums.h).
inline constexpr raft::ServiceKind kChecksumKind = 14;
// A member sends a raft::PoisonReport.
inline constexpr raft::ServiceKind kPoisonKind = 15;

}  // namespace kiwi::membership

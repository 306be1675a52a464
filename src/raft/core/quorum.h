// Majorities of a simple configuration and of both halves of a joint one (dissertation 4.3).
#pragma once

#include <cstdint>
#include <span>

#include "base/function_ref.h"
#include "raft/core/types.h"

namespace kiwi::raft {

enum class VoteResult : uint8_t { kPending, kLost, kWon };
enum class Vote : uint8_t { kMissing, kGranted, kRejected };

inline size_t Majority(size_t voters) { return voters / 2 + 1; }

// Returns the largest value, such as a match index or a heartbeat round, that a majority of
// `voters` has reached. If `voters` is empty, returns the maximum value, so that the unused half of
// a non-joint configuration imposes no limit.
uint64_t MajorityValue(std::span<const NodeId> voters, FunctionRef<uint64_t(NodeId)> value);
VoteResult MajorityVote(std::span<const NodeId> voters, FunctionRef<Vote(NodeId)> vote);

// MajorityValue and MajorityVote for a configuration that may be joint: both halves must agree.
uint64_t QuorumValue(const Membership& conf, FunctionRef<uint64_t(NodeId)> value);
VoteResult QuorumVote(const Membership& conf, FunctionRef<Vote(NodeId)> vote);

// `nodes` must be sorted.
bool Contains(std::span<const NodeId> nodes, NodeId id);
// True for voters of either half of a joint configuration.
bool IsVoter(const Membership& conf, NodeId id);
bool IsJoint(const Membership& conf);
// True for a configuration of exactly two voters that is not joint.
bool HasTwoVoters(const Membership& conf);

}  // namespace kiwi::raft

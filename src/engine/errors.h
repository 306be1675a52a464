// Defines the errors that a client gets when this node or its cluster cannot run a command now.
#pragma once

#include <string_view>

#include "commands/core/memory_limit.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::engine {

inline constexpr std::string_view kNoAuthError = "NOAUTH Authentication required.";
inline constexpr std::string_view kStorageFailedError =
    "MISCONF Errors writing to the Raft log: the disk is full or failing. Writes are refused until "
    "the disk works again; see RAFT.STATUS.";
inline constexpr std::string_view kCannotExpireError =
    "MISCONF A key that this command reads has expired, and its deletion cannot be logged: the "
    "disk is full or failing. See RAFT.STATUS.";

inline constexpr std::string_view kShortOfSpaceError =
    "MISCONF The disk is full or failing. Writes that add data are refused until space is freed; "
    "see RAFT.STATUS.";

inline constexpr std::string_view kDisputedError =
    "MISCONF The data have diverged, and no majority of the nodes confirms them. Writes are "
    "refused "
    "until an operator decides; see RAFT.DIVERGENCE HELP.";

// The error code of a command for all nodes that has run on this node, but perhaps not on all
// others.
inline constexpr std::string_view kIncompleteCode = "INCOMPLETE";

inline constexpr std::string_view kNoRedirectTargetError =
    "ERR The client ID you want redirect to does not exist";

inline constexpr std::string_view kFewReplicasError =
    "NOREPLICAS Not enough good replicas to write.";

// These errors use the code LOADING, which Redis sends during startup, because client libraries
// retry after it. Only cluster clients would handle CLUSTERDOWN.
inline constexpr std::string_view kBehindError =
    "LOADING This node lags too far behind the leader; use another node";
inline constexpr std::string_view kNoLeaderError =
    "LOADING This node knows no leader: an election is under way, or it reaches no majority";
// A Redis replica with replica-serve-stale-data no uses the same error code.
inline constexpr std::string_view kStaleError =
    "MASTERDOWN This node cannot prove that its data is as fresh as the connection requires; use "
    "another node, or see CLIENT CONSISTENCY";
inline constexpr std::string_view kReadOnlyError =
    "READONLY You can't write against a read only replica.";
inline constexpr std::string_view kImportModeError =
    "READONLY The cluster is in import mode, so only kiwi-ctl import may write";
inline constexpr std::string_view kImportEndedError =
    "READONLY This connection's import is not running here: it has been ended or replaced, or the "
    "node has lost its data, or its shard was added later";
inline constexpr std::string_view kNotAShardError =
    "MISCONF This node holds the data of a shard; restart it with cluster-enabled yes and a "
    "raft.port";
inline constexpr std::string_view kTooLargeError =
    "ERR A command, or a transaction with the keys it watches, may take at most 1 GB";
static_assert(raft::kRecordBytesMax == size_t{1} << 30);

// The reply to a command that would wait for locks that its own transaction holds.
inline constexpr std::string_view kNotInTransaction =
    "ERR Command not allowed inside a transaction";

constexpr std::string_view ProposalErrorText(raft::ProposalError error) {
  switch (error) {
    case raft::ProposalError::kNotLeader:
    case raft::ProposalError::kBehind:
      return kNoLeaderError;
    case raft::ProposalError::kStorage:
      return kStorageFailedError;
    case raft::ProposalError::kShed:
      return "TRYAGAIN the circuit breaker has opened. Nothing was done; retry later.";
    case raft::ProposalError::kShutdown:
      return "LOADING The server is shutting down";
    case raft::ProposalError::kUnknown:
      return "UNKNOWN outcome: the write may or may not take effect";
    case raft::ProposalError::kUnreadable:
      return "ERR The leader cannot read this write; do all nodes run the same version?";
    case raft::ProposalError::kRefused:
      return "ERR The leader refuses this write as invalid; its log says why";
    case raft::ProposalError::kTooLarge:
      return kTooLargeError;
    case raft::ProposalError::kOutOfMemory:
      return commands::OutOfMemoryError(commands::MemoryLimit::kMaxmemory);
  }
  return "ERR";
}

}  // namespace kiwi::engine

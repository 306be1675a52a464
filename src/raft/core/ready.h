// Ready, the work that the core hands to its host. core.h gives the order of that work.
#pragma once

#include <cstdint>
#include <optional>
#include <vector>

#include "raft/core/message.h"
#include "raft/core/types.h"

namespace kiwi::raft {

enum class Role : uint8_t { kFollower, kPreCandidate, kCandidate, kLeader };

struct SoftState {
  NodeId leader = kNoNode;
  Role role = Role::kFollower;
  bool operator==(const SoftState&) const = default;
};

// A read may be served once the state machine has applied `index`.
struct ReadState {
  uint64_t token = 0;  // from Core::ReadIndex()
  LogIndex index = 0;
  // The read lease that came with the answer, or 0. It lasts this long on this node's clock, from
  // the call of Core::ReadIndex.
  int64_t lease_ns = 0;
  LogIndex lease_index = 0;  // The lease takes effect once this is applied.
};

struct Ready {
  uint64_t number = 0;                  // ascending from 1
  std::optional<SoftState> soft_state;  // set when it changed
  // Set when the term or vote has changed. A new commit index alone is not worth a write, so it is
  // included only along with the next entries, or with the membership returned by ApplyConfChange.
  std::optional<HardState> hard_state;
  std::optional<SnapshotMeta> snapshot;         // install before entries
  std::vector<Entry> entries;                   // to persist; replace conflicting ones
  std::vector<Message> messages;                // send at once
  std::vector<Message> messages_after_persist;  // send once this Ready is durable
  std::vector<Entry> committed_entries;  // durable on a quorum, maybe not here; apply in order
  std::vector<ReadState> read_states;
  std::vector<uint64_t> read_tokens_dropped;  // leadership lost: answer kNotLeader or retry

  void Clear();  // Keeps the memory of the vectors.
};

struct ProposeResult {
  Term term = 0;
  // The proposal is lost if an entry of another term is committed at this index.
  LogIndex index = 0;
};

}  // namespace kiwi::raft

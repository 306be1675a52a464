// A proposal of this node, as the applier sees it.
#pragma once

#include <cstdint>

#include "keyspace/keyspace.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::request {

class Applier;

// The entry that is being applied.
struct ApplyPosition {
  keyspace::AccessContext access;
  uint64_t seed = 0;
  uint64_t ordinal = 0;  // of the next record within the entry: each gets a seed of its own
  uint64_t feature_level = raft::kBaseFeatureLevel;
};

// Applies itself from what it still holds in parsed form, the very arguments that it encoded, in the order of
// its records.
class LocalProposal : public raft::Proposal {
 public:
  // False: the applier must not wait, and would have to, for a stripe or for the disk of a checkpoint
  // that falls behind: the next call goes on from there.
  virtual bool ApplyLocal(Applier& applier, ApplyPosition& position) = 0;
};

}  // namespace kiwi::request

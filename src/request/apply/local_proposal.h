// Defines the interface through which the applier applies this node's own proposals.
#pragma once

#include <cstdint>

#include "keyspace/keyspace.h"
#include "raft/node/entry_codec.h"
#include "raft/node/proposal.h"

namespace kiwi::request {

class Applier;

// The entry that is being applied, and the position within it.
struct ApplyPosition {
  keyspace::AccessContext access;
  uint64_t seed = 0;
  // The number of the entry's next command or transaction, which gives each its own seed. Records
  // without an effect count too, so this equals raft::RecordPosition::record.
  uint64_t ordinal = 0;
  uint64_t feature_level = raft::kBaseFeatureLevel;
};

// A local proposal still holds the parsed arguments that it encoded. It applies them in the order
// of its records, so the applier need not decode the entry.
class LocalProposal : public raft::Proposal {
 public:
  // Applies the proposal. Returns false if the thread must not block but would have to wait, either
  // for a stripe or for a checkpoint that has fallen behind. The next call resumes at that point.
  virtual bool ApplyLocal(Applier& applier, ApplyPosition& position) = 0;
};

}  // namespace kiwi::request

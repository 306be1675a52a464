// Tells the other members which keys this node's clients read, because any node may choose the keys
// to evict. Reports bypass the log, and may be lost.
#pragma once

#include <vector>

#include "clients/peers/peer_calls.h"
#include "keyspace/first_reads.h"
#include "keyspace/keyspace.h"
#include "request/memory/maxmemory.h"
#include "request/stages/read_path.h"

namespace kiwi::upkeep {

// The class is thread-safe. No method blocks.
class AccessReporter {
 public:
  // The collaborators must outlive every call. Construct it before the first peer connects.
  AccessReporter(keyspace::Keyspace* keyspace, const request::ReadPath* reads,
                 const request::Evictor* evictor, peers::PeerCalls* peers);

  // Sends the reads since the last call. Call it ten times a second.
  void Tick();

 private:
  void OnReport(const std::vector<keyspace::FirstReads::Key>& keys);

  keyspace::Keyspace& keyspace_;
  const request::ReadPath& reads_;
  const request::Evictor& evictor_;
  peers::PeerCalls& peers_;
};

}  // namespace kiwi::upkeep

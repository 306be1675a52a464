#include "request/admission/client_gate.h"

#include "request/admission/errors.h"

namespace kiwi::request {

// Redis replies LOADING while it loads its data, so client libraries wait and retry. A removed node
// also closes the connection, which makes them look for another node.
std::string ClientGate::Error() const {
  if (Has(kDiverged)) return "LOADING This node's data differ from its cluster's; use another node";
  if (!removed() && Has(kStuck)) return "LOADING This node is stuck at a record; see RAFT.STATUS";
  if (!removed() && Has(kNoShardOptions)) return std::string(kNotAShardError);
  if (!removed() && Has(kNoShardData)) return "LOADING This node lacks the data of its shard";
  if (!removed()) return "LOADING Kiwi is joining a cluster and has not received its data yet";
  std::string error = "LOADING This node was removed from its cluster";
  MutexLock lock(mu_);
  if (!members_.empty()) error += "; its members serve clients at " + members_;
  return error;
}

std::string ClientGate::Explain() const {
  if (Has(kDiverged)) return "this node's data differ from those of its cluster";
  if (removed()) return "this node was removed from its cluster";
  if (Has(kStuck)) return "this node is stuck at a record";
  if (Has(kNoShardOptions)) return "this node is part of a shard, but lacks cluster-enabled yes";
  if (Has(kNoShardData))
    return "a sharded cluster expects a shard here, whose data this node lacks";
  if (!Has(kMustJoin) && !Has(kJoining)) return "this node waits for its cluster's data";
  MutexLock lock(mu_);
  return "this node is joining a cluster" + (waits_for_.empty() ? "" : ": " + waits_for_);
}

}  // namespace kiwi::request

// Fetches the cold values that a client's request names, before the request locks their stripes
// (keyspace/tier/README.md). A net loop only finds out that a value is cold, and leaves the wait to
// a worker.
#pragma once

#include <optional>

#include "keyspace/keyspace.h"
#include "keyspace/tier/tier.h"
#include "raft/node/node.h"
#include "request/batch/batch.h"

namespace kiwi::request {

// The class is thread-safe.
class Fetcher {
 public:
  // The arguments must outlive every call.
  Fetcher(keyspace::Keyspace* keyspace, const raft::Node* node)
      : keyspace_(*keyspace), node_(*node) {}

  // Fetches the values of the request, and of the next ones in its batch. Returns a step if the
  // request must move to a worker, or its values do not fit.
  std::optional<Step> Await(Batch& batch, const Request& request) {
    return keyspace::Tier::Get() == nullptr ? std::nullopt : Fetch(batch, request);
  }

 private:
  std::optional<Step> Fetch(Batch& batch, const Request& request);

  keyspace::Keyspace& keyspace_;
  const raft::Node& node_;
};

}  // namespace kiwi::request

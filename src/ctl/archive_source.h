// Fetches committed entries from the leader of a cluster, for the archiver.
#pragma once

#include <cstdint>
#include <memory>

#include "ctl/cluster_client.h"

namespace kiwi::ctl {

// The class is not thread-safe.
class ArchiveSource {
 public:
  // `clock` must outlive the source.
  ArchiveSource(const ClusterClientOptions& options, Clock* clock)
      : given_(options), known_(options), clock_(clock) {}

  // Returns the options with the addresses of all members that the last leader has named.
  const ClusterClientOptions& cluster() const { return known_; }
  bool connected() const { return leader_ != nullptr; }
  // Finds the leader, and returns its RAFT.STATUS.
  Result<Value> Connect();

  // Returns the reply to RAFT.ARCHIVE FETCH, which says "compacted" only if no reachable member has the entries.
  // The source must be connected, and disconnects after an error or a change of the leader. Returns kConfig if the
  // cluster does not continue the archive, and kInvalidArgument if it refuses the command.
  Result<Value> Fetch(uint64_t cluster_id, uint64_t index);

 private:
  const ClusterClientOptions given_;
  ClusterClientOptions known_;
  Clock* const clock_;
  std::unique_ptr<Client> leader_;
};

}  // namespace kiwi::ctl

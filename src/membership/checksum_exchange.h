#pragma once

#include <map>
#include <string_view>

#include "base/mutex.h"
#include "membership/checksum_judge.h"
#include "raft/transport/transport.h"

namespace kiwi::membership {

// Sends this node's checksums to the other members, and keeps their reports until they are judged.
// Thread-safe. No method waits.
class ChecksumExchange {
 public:
  // The transport must outlive every call.
  explicit ChecksumExchange(raft::Transport* transport) : transport_(transport) {}

  // Members that cannot be reached miss the report.
  void Broadcast(const ChecksumReport& report);
  // Ignores a malformed report.
  void OnMessage(raft::NodeId from, std::string_view payload) KIWI_EXCLUDES(mu_);
  // Returns the last report of each member that has sent one since the last call.
  std::map<raft::NodeId, ChecksumReport> TakeReports() KIWI_EXCLUDES(mu_);

 private:
  raft::Transport* const transport_;
  Mutex mu_;
  std::map<raft::NodeId, ChecksumReport> reports_ KIWI_GUARDED_BY(mu_);
};

}  // namespace kiwi::membership

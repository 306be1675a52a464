// Deletes expired keys and fields, and abandoned uploads. The deletions go through the log, so all nodes
// agree.
#pragma once

#include <atomic>
#include <cstdint>
#include <span>
#include <string>
#include <vector>

#include "request/apply/engine.h"
#include "request/execute/read_path.h"

namespace kiwi::server {

// One thread calls RunCycle. Any thread may call the other methods.
class ActiveExpirer {
 public:
  // The collaborators must outlive every call.
  ActiveExpirer(request::Engine* engine, request::ReadPath* reads);

  // Proposes a bounded number of deletions if this node is the leader. It skips locked stripes.
  void RunCycle();
  void SetEnabled(bool on) { enabled_ = on; }

 private:
  // Moves the names out of `expired`, into writes of bounded size for each database.
  void ProposeInBatches(std::span<keyspace::Keyspace::ExpiredKey> expired);
  // Proposes as many writes as the expired fields of these hashes need.
  void ProposeFields(std::span<const keyspace::Keyspace::ExpiredKey> hashes);
  void Propose(int db, const std::vector<std::string>& args);

  request::Engine* const engine_;
  request::ReadPath* const reads_;
  std::atomic<bool> enabled_{true};
  std::atomic<int> expirations_under_way_{0};
  int64_t bulk_held_ms_ = 0;  // The log last held back pieces of uploads at this time.
};

}  // namespace kiwi::server

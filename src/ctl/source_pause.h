// Makes the source of an import hold back writes.
#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "ctl/import_report.h"
#include "ctl/redis_source.h"

namespace kiwi::ctl {

// CLIENT PAUSE holds for one server. If the source is a node of Kiwi, every member of its cluster takes
// writes, so all of them are paused. One thread.
class SourcePause {
 public:
  SourcePause(RedisSource* source, ImportReport* report) : source_(source), report_(report) {}

  // Holds back writes for at least this long. Each call looks for the members anew. After an error, some
  // servers may be paused.
  Status Begin(int64_t ms);
  // Extends a pause that has begun.
  Status Renew(int64_t ms);
  // Returns true if the source takes writes again.
  bool End();

 private:
  Status FindPeers();
  // Sends the command to all servers, also after an error, and returns the first error.
  Status TellAll(const Command& command);

  RedisSource* const source_;
  ImportReport* const report_;
  std::vector<std::unique_ptr<RedisSource>> peers_;
};

}  // namespace kiwi::ctl

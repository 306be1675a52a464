// Queues the lines of the audit log, and appends them to a file on a thread of its own. A slow or
// full disk never delays the caller. The lines wait in memory, and those that do not fit are counted.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <thread>

#include "base/status.h"

namespace kiwi::acl {

struct AuditStats {
  uint64_t written_lines = 0;
  uint64_t queued_bytes = 0;
  uint64_t write_errors = 0;
  uint64_t lost_by_overflow = 0;  // Lines that did not fit into the queue.
  uint64_t lost_by_rate = 0;      // Lines of class kStranger that exceeded the rate.
};

// Who can cause a line. A flood of one class cannot displace the classes before it.
enum class AuditClass : uint8_t {
  kAction,    // A permitted command. May use the whole queue.
  kAccess,    // A user's login or denial. May use half of the queue.
  kStranger,  // Caused without a login. May use a quarter of the queue, at a limited rate.
};

// The class is thread-safe.
class AuditFile {
 public:
  // Returns the line that reports `count` lost lines.
  using DescribeLoss = std::function<std::string(std::string_view reason, uint64_t count)>;

  // Fails if the path cannot be opened, unless its disk is full.
  static Result<std::unique_ptr<AuditFile>> Open(const std::string& path, size_t queue_bytes,
                                                 DescribeLoss describe_loss);
  // Waits at most two seconds for the queued lines to be written.
  ~AuditFile();
  AuditFile(const AuditFile&) = delete;
  AuditFile& operator=(const AuditFile&) = delete;

  // Queues `line`, which ends with its only newline, or counts it as lost.
  void Add(std::string_view line, AuditClass line_class);
  AuditStats stats() const;

 private:
  class Queue;

  explicit AuditFile(std::shared_ptr<Queue> queue) : queue_(std::move(queue)) {}

  const std::shared_ptr<Queue> queue_;  // A writer that is stuck in disk I/O keeps it alive.
  std::thread writer_;
};

}  // namespace kiwi::acl

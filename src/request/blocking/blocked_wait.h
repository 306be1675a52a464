// Defines the state of a batch that waits in BlockedClients.
#pragma once

#include <cstddef>
#include <cstdint>

namespace kiwi::request {

struct BlockedQueue;

// The reason why a wait ended without a result.
enum class WaitEnd : uint8_t { kNone, kTimeout, kUnblocked, kClosed, kShutdown };

// Describes the wait of a batch's next command. It persists across retries of the command.
class BlockedWait {
 public:
  static constexpr size_t kNoRequest = static_cast<size_t>(-1);

  // The batch runner sets these before the command waits for the first time.
  size_t request = kNoRequest;  // This is the index of the blocking request in the batch.
  int64_t deadline_ns = 0;      // This is monotonic time, or 0 for no timeout.
  bool paused = false;          // The command could run, but CLIENT PAUSE holds it.

  bool waited() const { return place_ != 0; }
  WaitEnd end() const { return end_; }

 private:
  friend class BlockedClients;
  uint64_t place_ = 0;  // Orders all waiting clients of the node. It is 0 before the first wait.
  WaitEnd end_ = WaitEnd::kNone;
  BlockedQueue* queue_ = nullptr;  // This is set while the client has its turn.
};

}  // namespace kiwi::request

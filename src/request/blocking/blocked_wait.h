// Defines the state of a batch that waits in BlockedClients.
#pragma once

#include <cstddef>
#include <cstdint>

namespace kiwi::request {

struct BlockedQueue;

// The reason why a wait ended without a result.
enum class WaitEnd : uint8_t { kNone, kTimeout, kUnblocked, kClosed, kShutdown };

// The wait of a batch's next command in BlockedClients. It persists across retries of the command.
class BlockedWait {
 public:
  static constexpr size_t kNoRequest = static_cast<size_t>(-1);

  // Set before the command waits for the first time.
  size_t request = kNoRequest;  // The index of the blocking request in the batch.
  int64_t deadline_ns = 0;      // Monotonic, or 0 for no timeout.
  bool paused = false;          // The command could run, but CLIENT PAUSE holds it.

  bool waited() const { return place_ != 0; }
  WaitEnd end() const { return end_; }

 private:
  friend class BlockedClients;
  uint64_t place_ = 0;  // The position among all waiting clients. 0 before the first wait.
  WaitEnd end_ = WaitEnd::kNone;
  BlockedQueue* queue_ = nullptr;  // Set while the client has its turn.
};

}  // namespace kiwi::request

// How a batch waits in BlockedClients.
#pragma once

#include <cstddef>
#include <cstdint>

namespace kiwi::request {

struct BlockedQueue;

// The reason why a wait ended without a result.
enum class WaitEnd : uint8_t { kNone, kTimeout, kUnblocked, kClosed, kShutdown };

// The wait of a batch's next command, kept while the command is tried again.
class BlockedWait {
 public:
  static constexpr size_t kNoRequest = static_cast<size_t>(-1);

  // The batch runner sets these before the command waits for the first time.
  size_t request = kNoRequest;  // of the batch: nothing here concerns any other
  int64_t deadline_ns = 0;      // monotonic; 0: none
  bool paused = false;          // The command could run, but CLIENT PAUSE holds it.
  size_t keys_passed = 0;       // keys that the one it is served from was moved ahead of

  bool waited() const { return place_ != 0; }
  WaitEnd end() const { return end_; }
  const BlockedQueue* queue() const { return queue_; }  // null: it does not have the turn

 private:
  friend class BlockedClients;
  uint64_t place_ = 0;  // among all waiting clients of the node; 0: it has not waited yet
  WaitEnd end_ = WaitEnd::kNone;
  BlockedQueue* queue_ = nullptr;  // from which it was taken, while it has its turn
};

}  // namespace kiwi::request

// Lets commands list, close, unblock and pause the clients of this node.
#pragma once

#include <cstdint>
#include <vector>

#include "commands/views/client_info.h"

namespace kiwi::commands {

enum class PauseMode : uint8_t { kWrites, kAll };

// Implementations are thread-safe.
class ClientsView {
 public:
  virtual ~ClientsView() = default;

  // Returns the matching clients, ordered by id.
  virtual std::vector<ClientInfo> List(const ClientFilter& filter) = 0;
  // Closes the matching clients and returns their number. Client `self_id` gets its reply first.
  virtual size_t Kill(const ClientFilter& filter, uint64_t self_id) = 0;
  // Ends a client's blocking command. Returns false if the client is unknown or not blocked.
  virtual bool Unblock(uint64_t id, bool by_error) = 0;
  // Holds commands back until the monotonic clock reaches `until_ms`.
  virtual void Pause(PauseMode mode, int64_t until_ms) = 0;
  virtual void Unpause() = 0;
};

}  // namespace kiwi::commands

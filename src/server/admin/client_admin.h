// Implements commands::ClientsView for a running server.
#pragma once

#include <cstdint>
#include <vector>

#include "base/clock.h"
#include "commands/views/clients_view.h"
#include "connection/client_registry.h"
#include "request/blocking.h"
#include "request/dispatcher.h"

namespace kiwi::server {

// The class is thread-safe.
class ClientAdmin final : public commands::ClientsView {
 public:
  // The collaborators must outlive every call.
  ClientAdmin(connection::ClientRegistry* registry, request::BlockedClients* blocked_clients,
              request::Dispatcher* dispatcher, Clock* clock);

  std::vector<commands::ClientInfo> List(const commands::ClientFilter& filter) override;
  size_t Kill(const commands::ClientFilter& filter, uint64_t self_id) override;
  bool Unblock(uint64_t id, bool by_error) override;
  void Pause(commands::PauseMode mode, int64_t until_ms) override;
  void Unpause() override;

 private:
  connection::ClientRegistry* const registry_;
  request::BlockedClients* const blocked_clients_;
  request::Dispatcher* const dispatcher_;
  Clock* const clock_;
};

}  // namespace kiwi::server

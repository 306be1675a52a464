#include "server/admin/client_admin.h"

namespace kiwi::server {

ClientAdmin::ClientAdmin(connection::ClientRegistry* registry,
                         request::BlockedClients* blocked_clients, request::Dispatcher* dispatcher,
                         Clock* clock)
    : registry_(registry),
      blocked_clients_(blocked_clients),
      dispatcher_(dispatcher),
      clock_(clock) {}

std::vector<commands::ClientInfo> ClientAdmin::List(const commands::ClientFilter& filter) {
  return registry_->List(filter, clock_->MonotonicNs() / 1'000'000);
}

size_t ClientAdmin::Kill(const commands::ClientFilter& filter, uint64_t self_id) {
  return registry_->Kill(filter, self_id, clock_->MonotonicNs() / 1'000'000);
}

bool ClientAdmin::Unblock(uint64_t id, bool by_error) {
  if (!registry_->Unblock(id, by_error)) return false;
  blocked_clients_->End(id, request::WaitEnd::kUnblocked);
  return true;
}

void ClientAdmin::Pause(commands::PauseMode mode, int64_t until_ms) {
  dispatcher_->Pause(mode, until_ms);
}

void ClientAdmin::Unpause() { dispatcher_->Unpause(); }

}  // namespace kiwi::server

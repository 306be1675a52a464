#include "server/sentinel/sentinel_service.h"

#include <utility>

#include "acl/rules.h"
#include "base/random.h"

namespace kiwi::server {

SentinelService::SentinelService(int port, int tls_port, std::string_view password,
                                 acl::AuditLog* audit,
                                 std::function<commands::ClusterState()> describe)
    : identity_{.port = port,
                .tls_port = tls_port,
                .password_hash = password.empty() ? "" : acl::HashPassword(password),
                .run_id = RandomId(),
                .describe = std::move(describe),
                .audit = audit,
                .logins = &logins_} {}

void SentinelService::Serve(net::Connection* connection, std::function<void()> on_closed) {
  const uint64_t id = ++last_id_;
  sessions_.try_emplace(id, &identity_, connection, id, [this, id, done = std::move(on_closed)] {
    sessions_.erase(id);
    done();
  });
}

void SentinelService::Publish(std::string_view channel, std::string_view message, bool tls) {
  for (auto& [id, session] : sessions_) {
    if (session.uses_tls() == tls) session.Publish(channel, message);
  }
}

}  // namespace kiwi::server

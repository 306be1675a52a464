// Owns the sessions of the Sentinel port, and sends them the events of the cluster.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string_view>

#include "server/sentinel/sentinel_session.h"

namespace kiwi::server {

// Only the first net loop calls the methods. The service must outlive that loop's connections.
class SentinelService {
 public:
  // An empty `password` lets every client in. `describe` must not block. `audit` must outlive the service.
  SentinelService(int port, int tls_port, std::string_view password, acl::AuditLog* audit,
                  std::function<commands::ClusterState()> describe);

  // Answers the client until its connection closes, and then calls `on_closed`.
  void Serve(net::Connection* connection, std::function<void()> on_closed);
  // Sends the message to the subscribers of `channel` that use TLS, or to those that do not.
  void Publish(std::string_view channel, std::string_view message, bool tls);

 private:
  LoginThrottle logins_;
  const SentinelIdentity identity_;
  std::map<uint64_t, SentinelSession> sessions_;
  uint64_t last_id_ = 0;
};

}  // namespace kiwi::server

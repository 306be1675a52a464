// Implements commands::ConfigView for a running server.
#pragma once

#include <optional>
#include <vector>

#include "acl/users.h"
#include "commands/views/config_view.h"
#include "config/config.h"
#include "request/engine.h"
#include "server/settings/cluster_users.h"

namespace kiwi::server {

// The class is thread-safe.
class ConfigAdmin final : public commands::ConfigView {
 public:
  // The collaborators must outlive every call.
  ConfigAdmin(config::Config* config, request::Engine* engine, acl::AclUsers* users,
              ClusterUsers* cluster_users);

  std::vector<commands::NameValue> List() const override;
  std::optional<commands::ConfigSetError> Set(commands::NameValueViews options) override;
  std::string AvailabilityZone() const override;
  Status Rewrite() override;
  Status LoadUsers() override;
  Status SaveUsers() override;

 private:
  config::Config* const config_;
  request::Engine* const engine_;
  acl::AclUsers* const users_;
  ClusterUsers* const cluster_users_;
};

}  // namespace kiwi::server

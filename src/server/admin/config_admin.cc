#include "server/admin/config_admin.h"

#include <utility>

#include "request/thread_state.h"
#include "server/settings/settings_users.h"

namespace kiwi::server {

ConfigAdmin::ConfigAdmin(config::Config* config, request::Engine* engine, acl::AclUsers* users)
    : config_(config), engine_(engine), users_(users) {}

std::vector<commands::NameValue> ConfigAdmin::List() const { return config_->List(); }

std::optional<commands::ConfigSetError> ConfigAdmin::Set(commands::NameValueViews options) {
  auto error = config_->Set(options, request::ThreadMayBlock());
  if (!error) return std::nullopt;
  return commands::ConfigSetError{.unknown = error->unknown,
                                  .name = std::move(error->name),
                                  .reason = std::move(error->reason)};
}

std::string ConfigAdmin::AvailabilityZone() const { return config_->Get<"availability-zone">(); }

Status ConfigAdmin::Rewrite() {
  // The rewrite may wait for another thread, which may need the stripes that this thread holds.
  if (request::HoldsStripes()) {
    return {StatusCode::kAborted, "not allowed inside a transaction"};
  }
  return config_->Rewrite();
}

Status ConfigAdmin::LoadUsers() {
  return LoadAclFile(config_->Get<"aclfile">(), *users_, *engine_);
}

Status ConfigAdmin::SaveUsers() { return SaveAclFile(config_->Get<"aclfile">(), *users_); }

}  // namespace kiwi::server

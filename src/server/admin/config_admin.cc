#include "server/admin/config_admin.h"

#include <optional>
#include <utility>

#include "keyspace/slot_states.h"
#include "request/thread_state.h"
#include "runtime/worker_pool.h"
#include "server/settings/settings_users.h"

namespace kiwi::server {
namespace {

// Changes of the configuration take turns. On a shard, the one whose turn it is may be waiting for the first
// shard, so the workers that queue behind it need substitutes too.
std::optional<runtime::WorkerPool::LongWait> LongWaitIfSharded(request::Engine& engine) {
  if (!engine.keyspace().slots().sharded() || request::ThreadMayBlock() == MayBlock::kNo)
    return std::nullopt;
  return std::optional<runtime::WorkerPool::LongWait>(std::in_place);
}

}  // namespace

ConfigAdmin::ConfigAdmin(config::Config* config, request::Engine* engine, acl::AclUsers* users,
                         ClusterUsers* cluster_users)
    : config_(config), engine_(engine), users_(users), cluster_users_(cluster_users) {}

std::vector<commands::NameValue> ConfigAdmin::List() const { return config_->List(); }

std::optional<commands::ConfigSetError> ConfigAdmin::Set(commands::NameValueViews options) {
  const auto wait = LongWaitIfSharded(*engine_);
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
  const auto wait = LongWaitIfSharded(*engine_);
  KIWI_RETURN_IF_ERROR(config_->Rewrite());
  if (config_->Get<"aclfile">().empty())
    cluster_users_->NoteFilesInForce(config_->Get<"requirepass">());
  return {};
}

Status ConfigAdmin::LoadUsers() {
  KIWI_RETURN_IF_ERROR(LoadAclFile(*config_, *users_, *engine_));
  cluster_users_->NoteFilesInForce(config_->Get<"requirepass">());
  return {};
}

Status ConfigAdmin::SaveUsers() {
  KIWI_RETURN_IF_ERROR(SaveAclFile(config_->Get<"aclfile">(), *users_));
  cluster_users_->NoteFilesInForce(config_->Get<"requirepass">());
  return {};
}

}  // namespace kiwi::server

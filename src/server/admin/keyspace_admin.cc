#include "server/admin/keyspace_admin.h"

#include "request/internal_write.h"
#include "request/thread_state.h"

namespace kiwi::server {

KeyspaceAdmin::KeyspaceAdmin(request::Engine* engine, request::ReadPath* reads)
    : engine_(engine), reads_(reads) {}

void KeyspaceAdmin::Read(int db, keyspace::StripeSet stripes,
                         FunctionRef<void(keyspace::Db&)> read) {
  keyspace::Keyspace& keyspace = engine_->keyspace();
  // This read proposes no deletions. The replicated clock decides which keys have expired.
  keyspace::DueKeys due(&engine_->node().running_clock());
  const auto read_now = [&] {
    keyspace::Db view(keyspace, db, reads_->Now(&due));
    read(view);
  };
  if (request::HoldsStripes()) return read_now();
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kShared);
  read_now();
}

std::string KeyspaceAdmin::Write(int db, std::span<const std::string_view> args) {
  if (request::HoldsStripes()) return {};
  return request::ToResp(
      request::ExecuteInternalWrite(engine_->node(), db, {args.begin(), args.end()}));
}

}  // namespace kiwi::server

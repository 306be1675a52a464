#include "server/admin/server_commands.h"

#include "base/random_id.h"
#include "request/execute/internal_write.h"
#include "server/admin/backup.h"
#include "server/stats/allocator.h"

namespace kiwi::server {
namespace {

// Refuses to wait while this thread holds stripe locks: the other thread may need them.
Status MayWait() {
  if (!request::Executor::HoldsStripes()) return {};
  return {StatusCode::kAborted, "not allowed inside a transaction"};
}

}  // namespace

ServerCommands::ServerCommands(
    Server* server, config::Config* config, Clock* clock,
    std::function<void(const commands::ShutdownRequest&)> request_shutdown,
    std::function<void()> request_restart, commands::FaultView* faults)
    : server_(server),
      config_(config),
      clock_(clock),
      request_shutdown_(std::move(request_shutdown)),
      group_(server->own_node(), std::move(request_restart)),
      debug_(server, this),
      faults_(faults),
      run_id_(RandomId()) {}

std::optional<commands::ConfigSetError> ServerCommands::ConfigSet(
    commands::NameValueViews options) {
  auto error = config_->Set(options, request::Executor::ThreadMayBlock());
  if (!error) return std::nullopt;
  return commands::ConfigSetError{.unknown = error->unknown,
                                  .name = std::move(error->name),
                                  .reason = std::move(error->reason)};
}

commands::SyncedNodes ServerCommands::SyncedWith(uint64_t index) {
  raft::Node& node = server_->engine().node();
  const bool on_disk = node.log_on_disk();
  return {.keeps_log = on_disk,
          .own = on_disk && node.SyncedIndex(index) >= index,
          .others = node.CountSynced().With(index)};
}

std::string ServerCommands::AllocatorReport() { return ReadAllocatorReport(); }
void ServerCommands::PurgeAllocator() { ReleaseFreeMemory(); }

commands::ClusterState ServerCommands::DescribeCluster() {
  membership::Cluster* const cluster = server_->cluster();
  commands::ClusterState state =
      server_->roster().Describe(cluster != nullptr ? &cluster->transport() : nullptr);
  state.ok = state.ok && server_->client_gate().open();
  state.sentinel_name = server_->options().sentinel_master_name;
  return state;
}

std::vector<commands::ClientInfo> ServerCommands::ListClients(
    const commands::ClientFilter& filter) {
  return server_->registry().List(filter, clock_->MonotonicNs() / 1'000'000);
}

size_t ServerCommands::KillClients(const commands::ClientFilter& filter, uint64_t self_id) {
  return server_->registry().Kill(filter, self_id, clock_->MonotonicNs() / 1'000'000);
}

bool ServerCommands::UnblockClient(uint64_t id, bool by_error) {
  if (!server_->registry().Unblock(id, by_error)) return false;
  server_->blocked_clients().End(id, request::WaitEnd::kUnblocked);
  return true;
}

std::vector<commands::SlowlogEntry> ServerCommands::Slowlog(size_t count_max) const {
  return server_->slowlog().Newest(count_max);
}

std::vector<commands::LatencyEvent> ServerCommands::LatencyEvents() const {
  return server_->latency().Events();
}

size_t ServerCommands::LatencyReset(std::span<const std::string_view> events) {
  return server_->latency().Reset(events);
}

std::vector<commands::CommandHistogram> ServerCommands::LatencyHistograms() const {
  return server_->stats().Histograms();
}

Status ServerCommands::ConfigRewrite() {
  KIWI_RETURN_IF_ERROR(MayWait());
  return config_->Rewrite();
}

Status ServerCommands::Checkpoint(bool wait) {
  raft::Node& node = server_->engine().node();
  if (wait) return node.WaitCheckpoint();
  if (node.GetStatus().checkpoint_running) {
    return {StatusCode::kBusy, "a checkpoint is being written"};
  }
  node.RequestCheckpoint(request::Executor::ThreadMayBlock());
  return {};
}

Result<commands::BackupReport> ServerCommands::Backup(std::string_view name) {
  request::Engine& engine = server_->engine();
  KIWI_ASSIGN_OR_RETURN(const std::string target,
                        BackupPath(server_->options().backup_dir, std::string(name)));
  KIWI_RETURN_IF_ERROR(engine.node().WaitCheckpoint());
  KIWI_ASSIGN_OR_RETURN(const BackupInfo info, WriteBackup(engine.snapshots(), target));
  return commands::BackupReport{
      .path = info.path, .index = info.index, .term = info.term, .bytes = info.bytes};
}

Status ServerCommands::RequestShutdown(const commands::ShutdownRequest& request) {
  const bool save = request.save != commands::ShutdownRequest::Save::kNo;
  if (save && !request.now) {
    const Status status = server_->engine().node().WaitCheckpoint();
    if (!status.ok() && !request.force) return status;
  }
  request_shutdown_(request);
  return {};
}

void ServerCommands::ReadKeyspace(int db_index, keyspace::StripeSet stripes,
                                  FunctionRef<void(keyspace::Db&)> read) {
  keyspace::Keyspace& keyspace = server_->engine().keyspace();
  // Nothing is proposed on its behalf: what expires, it sees as the replicated clock has it.
  keyspace::DueKeys due(&server_->engine().node().running_clock());
  const auto read_now = [&] {
    keyspace::Db db(keyspace, db_index, server_->executor().ReadAccess(&due));
    read(db);
  };
  if (request::Executor::HoldsStripes()) return read_now();
  const keyspace::StripeLock lock(keyspace, stripes, keyspace::LockMode::kShared);
  read_now();
}

std::string ServerCommands::ExecuteWrite(int db, std::span<const std::string_view> args) {
  if (request::Executor::HoldsStripes()) return {};
  return request::ExecuteInternalWrite(server_->engine().node(), db, {args.begin(), args.end()});
}

}  // namespace kiwi::server

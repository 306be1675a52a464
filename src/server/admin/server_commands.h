// The server as its commands see it (commands/views/server_view.h).
#pragma once

#include <atomic>
#include <functional>
#include <string>
#include <vector>

#include "commands/views/server_view.h"
#include "config/config.h"
#include "membership/membership_admin.h"
#include "server/admin/debug_hooks.h"
#include "server/server.h"
#include "server/settings/settings_users.h"

namespace kiwi::server {

// Thread-safe.
class ServerCommands final : public commands::ServerView {
 public:
  // All outlive it. request_shutdown ends the process in good order, request_restart begins it anew
  // (Joining); called from any thread. faults: null unless they are enabled.
  ServerCommands(Server* server, config::Config* config, Clock* clock,
                 std::function<void(const commands::ShutdownRequest&)> request_shutdown,
                 std::function<void()> request_restart, commands::FaultView* faults);

  membership::MembershipAdmin& group_admin() { return group_; }

  Clock& clock() override { return *clock_; }
  int64_t UnixUs() override { return server_->engine().node().running_clock().UnixUs(); }
  acl::AclUsers& users() override { return server_->users(); }
  Status LoadUsers() override { return LoadAclFile(config_->Get<"aclfile">(), *server_); }
  Status SaveUsers() override { return SaveAclFile(config_->Get<"aclfile">(), *server_); }
  std::vector<commands::NameValue> ConfigList() const override { return config_->List(); }
  std::optional<commands::ConfigSetError> ConfigSet(commands::NameValueViews options) override;
  Status ConfigRewrite() override;
  void CollectInfo(uint32_t needs, commands::InfoStats* stats) override;
  bool cluster_enabled() const override { return server_->options().cluster_enabled; }
  commands::ClusterState DescribeCluster() override;
  uint64_t AppliedIndex() override { return server_->engine().node().applied_index(); }
  uint64_t ReplicasWith(uint64_t index) override {
    return server_->engine().node().ReplicasWith(index);
  }
  commands::SyncedNodes SyncedWith(uint64_t index) override;
  void ResetStats() override {
    server_->stats().Reset();
    server_->feed().ResetCounts();
    frees_before_ = server_->engine().keyspace().background_frees();
  }
  std::string AllocatorReport() override;
  void PurgeAllocator() override;
  std::vector<commands::ClientInfo> ListClients(const commands::ClientFilter& filter) override;
  size_t KillClients(const commands::ClientFilter& filter, uint64_t self_id) override;
  bool UnblockClient(uint64_t id, bool by_error) override;
  void PauseClients(commands::PauseMode mode, int64_t until_ms) override {
    server_->dispatcher().Pause(mode, until_ms);
  }
  void UnpauseClients() override { server_->dispatcher().Unpause(); }
  Result<commands::DataFile> MakeDataFile(const commands::ReplicaOptions& options) override {
    return server_->data_files().Make(options);
  }
  commands::PubsubView& pubsub() override { return server_->pubsub(); }
  std::vector<commands::SlowlogEntry> Slowlog(size_t count_max) const override;
  size_t SlowlogLength() const override { return server_->slowlog().length(); }
  void SlowlogReset() override { server_->slowlog().Reset(); }
  int64_t LatencyThresholdMs() const override { return server_->latency().threshold_ms(); }
  std::vector<commands::LatencyEvent> LatencyEvents() const override;
  size_t LatencyReset(std::span<const std::string_view> events) override;
  std::vector<commands::CommandHistogram> LatencyHistograms() const override;
  Status Checkpoint(bool wait) override;
  Result<commands::BackupReport> Backup(std::string_view name) override;
  Result<commands::BackupPiece> FetchBackup(uint64_t client_id, uint64_t position) override {
    return server_->backup_fetches().Read(client_id, position);
  }
  Status RequestShutdown(const commands::ShutdownRequest& request) override;
  bool AbortShutdown() override { return false; }  // a shutdown is not held up, so none waits
  void ReadKeyspace(int db, keyspace::StripeSet stripes,
                    FunctionRef<void(keyspace::Db&)> read) override;
  std::string ExecuteWrite(int db, std::span<const std::string_view> args) override;
  commands::MembershipView* group() override { return &group_; }
  commands::FaultView* faults() override { return faults_; }
  commands::DebugView& debug() override { return debug_; }

 private:
  std::atomic<uint64_t> frees_before_{0};  // CONFIG RESETSTAT
  void CollectBasics(commands::InfoStats* stats);
  void CollectMemory(commands::MemoryStats* memory);
  void CollectDatabases(commands::InfoStats* stats);
  void CollectRuntime(commands::InfoStats* stats);
  void CollectBackpressure(commands::InfoStats* stats);
  void CollectBreaker(commands::InfoStats* stats);
  void CollectRaft(commands::InfoStats* stats);

  Server* const server_;
  config::Config* const config_;
  Clock* const clock_;
  const std::function<void(const commands::ShutdownRequest&)> request_shutdown_;
  membership::MembershipAdmin group_;
  DebugHooks debug_;
  commands::FaultView* const faults_;
  const std::string run_id_;
  std::atomic<uint64_t> memory_at_start_{0};
};

}  // namespace kiwi::server

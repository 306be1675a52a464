// Implements commands::PersistenceView for a running server.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "commands/views/persistence_view.h"
#include "replication/data_file.h"
#include "request/engine.h"
#include "server/admin/archive_service.h"
#include "server/admin/backup_fetches.h"
#include "server/admin/key_rotation.h"

namespace kiwi::server {

// The class is thread-safe.
class PersistenceAdmin final : public commands::PersistenceView {
 public:
  // The collaborators must outlive every call.
  PersistenceAdmin(request::Engine* engine, BackupFetches* backup_fetches, ArchiveService* archive,
                   replication::DataFileMaker* data_files, std::string backup_dir,
                   std::function<void()> request_shutdown);

  Status CatchUp() override;
  Status Checkpoint(bool wait) override;
  Result<commands::BackupReport> Backup(std::string_view name) override;
  Result<commands::BackupPiece> FetchBackup(uint64_t client_id, uint64_t position) override;
  Result<commands::ArchivePiece> FetchEntries(uint64_t generation, uint64_t index) override {
    return archive_->Fetch(generation, index);
  }
  Status MarkArchived(uint64_t generation, uint64_t index) override {
    return archive_->Mark(generation, index);
  }
  Status ForgetArchive() override { return archive_->Forget(); }
  Result<commands::DataFile> MakeDataFile(const commands::ReplicaOptions& options) override;
  Result<commands::KeyReport> RotateKey() override { return key_rotation_.Run(); }
  Status RequestShutdown(const commands::ShutdownRequest& request) override;

 private:
  request::Engine* const engine_;
  BackupFetches* const backup_fetches_;
  ArchiveService* const archive_;
  replication::DataFileMaker* const data_files_;
  const std::string backup_dir_;
  const std::function<void()> request_shutdown_;
  KeyRotation key_rotation_{engine_};
};

}  // namespace kiwi::server

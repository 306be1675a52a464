#include "server/admin/persistence_admin.h"

#include <chrono>
#include <utility>

#include "base/mutex.h"
#include "raft/node/read_queue.h"
#include "request/thread_state.h"
#include "server/admin/backup.h"

namespace kiwi::server {
namespace {

// Lets a worker wait for the point at which a linearizable read could run.
class ReadBarrier final : private raft::ReadWaiter {
 public:
  // Returns false if the node refuses the read. Call this once.
  bool Pass(raft::Node& node) {
    node.AwaitRead(this);
    for (;;) {
      {
        MutexLock lock(mu_);
        if (!answered_) changed_.WaitFor(mu_, std::chrono::milliseconds(1));
        if (answered_) return ready_;
      }
      node.ApplyCommitted(MayBlock::kYes);  // This may be the only worker.
    }
  }

 private:
  void ReadReady(raft::ReadProof /*proof*/) override { Answer(/*ready=*/true); }
  void ReadRefused() override { Answer(/*ready=*/false); }
  void Answer(bool ready) {
    MutexLock lock(mu_);
    answered_ = true;
    ready_ = ready;
    changed_.NotifyAll();
  }

  Mutex mu_;
  CondVar changed_;
  bool answered_ KIWI_GUARDED_BY(mu_) = false;
  bool ready_ KIWI_GUARDED_BY(mu_) = false;
};

}  // namespace

PersistenceAdmin::PersistenceAdmin(request::Engine* engine, BackupFetches* backup_fetches,
                                   ArchiveService* archive, replication::DataFileMaker* data_files,
                                   std::string backup_dir, std::function<void()> request_shutdown)
    : engine_(engine),
      backup_fetches_(backup_fetches),
      archive_(archive),
      data_files_(data_files),
      backup_dir_(std::move(backup_dir)),
      request_shutdown_(std::move(request_shutdown)) {}

Status PersistenceAdmin::CatchUp() {
  raft::Node& node = engine_->node();
  // A transaction cannot wait. It was admitted as a read or a write, which has ordered it already.
  if (request::ThreadMayBlock() == MayBlock::kNo) return {};
  if (node.ReadAllowed() || ReadBarrier().Pass(node)) return {};
  return {StatusCode::kBusy,
          "this node may lack acknowledged writes, because it reaches no leader or lags too far "
          "behind. Use another node, or accept the loss with kiwi-ctl backup --stale"};
}

Status PersistenceAdmin::Checkpoint(bool wait) {
  raft::Node& node = engine_->node();
  if (wait) return node.applier().WaitCheckpoint();
  if (node.GetStatus().checkpoint_running) {
    return {StatusCode::kBusy, "a checkpoint is being written"};
  }
  node.applier().RequestCheckpoint(request::ThreadMayBlock());
  return {};
}

Result<commands::BackupReport> PersistenceAdmin::Backup(std::string_view name) {
  KIWI_ASSIGN_OR_RETURN(const std::string target, BackupPath(backup_dir_, std::string(name)));
  KIWI_RETURN_IF_ERROR(engine_->node().applier().WaitCheckpoint());
  KIWI_ASSIGN_OR_RETURN(const BackupInfo info, WriteBackup(engine_->snapshots(), target));
  archive_->NoteBackup();
  return commands::BackupReport{
      .path = info.path, .index = info.index, .term = info.term, .bytes = info.bytes};
}

Result<commands::BackupPiece> PersistenceAdmin::FetchBackup(uint64_t client_id, uint64_t position) {
  KIWI_ASSIGN_OR_RETURN(commands::BackupPiece piece, backup_fetches_->Read(client_id, position));
  if (piece.bytes.empty()) archive_->NoteBackup();
  return piece;
}

Result<commands::DataFile> PersistenceAdmin::MakeDataFile(const commands::ReplicaOptions& options) {
  return data_files_->Make(options);
}

Status PersistenceAdmin::RequestShutdown(const commands::ShutdownRequest& request) {
  const bool save = request.save != commands::ShutdownRequest::Save::kNo;
  if (save && !request.now) {
    const Status status = engine_->node().applier().WaitCheckpoint();
    if (!status.ok() && !request.force) return status;
  }
  request_shutdown_();
  return {};
}

}  // namespace kiwi::server

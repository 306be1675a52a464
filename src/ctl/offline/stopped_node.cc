#include "ctl/offline/stopped_node.h"

#include <spdlog/fmt/fmt.h>

#include <optional>
#include <utility>

#include "datadir/log_summary.h"
#include "datadir/repair.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "raft/storage/open_log.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

std::string CheckpointIn(const std::string& dir, const std::string& state) {
  return dir + "/" + state + "/" + keyspace::kCheckpointName;
}

// Returns the error with the path of the original in place of that of the copy.
Status BlameOriginal(const Status& error, const std::string& copy, const std::string& original) {
  std::string message(error.message());
  for (size_t at = message.find(copy); at != std::string::npos;
       at = message.find(copy, at + original.size())) {
    message.replace(at, copy.size(), original);
  }
  return {error.code(), std::move(message)};
}

}  // namespace

bool OfflineSource::IsDirectory() const { return storage::IsDirectory(path); }

Result<std::unique_ptr<StoppedNode>> StoppedNode::Open(const OfflineSource& source) {
  const std::string& dir = source.path;
  if (!source.IsDirectory()) return Status(StatusCode::kNotFound, dir + " is not a directory");
  std::unique_ptr<StoppedNode> node(new StoppedNode);
  KIWI_ASSIGN_OR_RETURN(node->lock_, storage::DirectoryLock::TakeForReading(dir));
  KIWI_ASSIGN_OR_RETURN(std::optional<datadir::DataLabel> label, datadir::ReadDataLabel(dir));
  if (!label) {
    return Status(StatusCode::kNotFound,
                  fmt::format("{} is not a data directory, or an incomplete one: it has no file {}",
                              dir, datadir::kDataLabelFileName));
  }

  std::string log_path = source.log_dir.empty() ? label->log_path : source.log_dir;
  if (log_path.empty()) log_path = dir + "/log";
  node->place_ = {
      .dir = dir, .log_path = log_path, .log_engine = label->log_engine, .keys = source.keys};
  KIWI_RETURN_IF_ERROR(datadir::CheckKeys(node->place_, *label));
  node->label_ = *std::move(label);
  return node;
}

Status StoppedNode::WarnOfLostWrites() const {
  const Result<std::string> boot_id = datadir::MachineBootId();
  KIWI_ASSIGN_OR_RETURN(
      const std::optional<bool> truncated,
      datadir::ReadLogMaybeTruncated(place_.dir, boot_id.ok() ? *boot_id : "unknown"));
  if (!label_.repairing && !truncated.value_or(false)) return {};
  fmt::print("warning: this node may have lost acknowledged writes: {}\n",
             label_.repairing ? fmt::format("its repair is unfinished (see {}/{})", place_.dir,
                                            datadir::kQuarantineDir)
                              : "its log was lost, or was not synced when its machine stopped");
  return {};
}

Result<const raft::LogReader*> StoppedNode::OpenLog() {
  KIWI_RETURN_IF_ERROR(CopyLog());
  raft::OpenLogOptions options;
  options.backend.name = place_.log_engine;
  options.backend.path = log_copy_->path();
  options.backend.profile = storage::Profile::kLog;
  options.keys = place_.keys;
  options.segment_bytes = 1 << 20;  // Opening creates spare segments, which nothing will fill.
  Result<std::unique_ptr<raft::DurableLog>> log = raft::OpenLog(options);
  if (!log.ok()) return BlameOriginal(log.status(), log_copy_->path(), place_.log_path);
  log_ = *std::move(log);

  KIWI_ASSIGN_OR_RETURN(const raft::InitialState state, log_->GetInitialState());
  KIWI_RETURN_IF_ERROR(datadir::CheckIncarnation(place_, label_, state.incarnation));
  KIWI_ASSIGN_OR_RETURN(const datadir::LogSummary summary,
                        datadir::ReadLogSummary(place_.dir, label_.incarnation));
  KIWI_RETURN_IF_ERROR(datadir::CheckLogEnd(summary, place_.log_path, log_->LastIndex()));
  checkpoint_path_ =
      CheckpointIn(place_.dir, state.state_dir.empty() ? datadir::kFirstStateDir : state.state_dir);
  return log_.get();
}

Status StoppedNode::CheckTrusted() const {
  if (label_.repairing) {
    return {StatusCode::kCorruption,
            "the repair of " + place_.dir + " has not ended, so it may lack acknowledged writes"};
  }
  if (!storage::Exists(storage::ParentPath(checkpoint_path_) + "/" + datadir::kDivergedName))
    return {};
  return {StatusCode::kCorruption, "the data in " + place_.dir +
                                       " have diverged, so prefer those of another node; see "
                                       "docs/guides/divergence.md"};
}

Status StoppedNode::CopyLog() {
  if (!datadir::HoldsFiles(place_.log_path)) {
    return {StatusCode::kNotFound,
            "the log is missing: " + place_.log_path + " is empty (--log-dir names another place)"};
  }
  // The log may lie outside of a copied data directory, and still belong to a running server.
  KIWI_ASSIGN_OR_RETURN(const auto lock, storage::DirectoryLock::TakeForReading(place_.log_path));
  KIWI_ASSIGN_OR_RETURN(log_copy_, ScratchDir::Create());
  return log_copy_->CopyFilesOf(place_.log_path);
}

std::vector<std::string> StoppedNode::ListCheckpoints() const {
  std::vector<std::string> paths;
  for (const std::string& state : datadir::ListStateDirs(place_.dir)) {
    paths.push_back(CheckpointIn(place_.dir, state));
  }
  return paths;
}

Status CheckLogContinues(const raft::LogReader& log, raft::LogIndex applied_index) {
  if (log.FirstIndex() <= applied_index + 1) return {};
  return {StatusCode::kCorruption,
          fmt::format("the log begins at {}, but the checkpoint ends at {}", log.FirstIndex(),
                      applied_index)};
}

}  // namespace kiwi::ctl

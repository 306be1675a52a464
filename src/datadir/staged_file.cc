#include "datadir/staged_file.h"

#include <spdlog/fmt/fmt.h>

#include "datadir/checkpoint_host.h"
#include "datadir/scrubber.h"
#include "identity/protocol.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/confchange.h"
#include "storage/crypt/sealed_files.h"

namespace kiwi::datadir {
namespace {

Result<std::string> ReadPiece(const storage::FileReader& file, uint64_t offset) {
  if (offset >= file.size()) return std::string();
  std::string piece(identity::kStagedPieceBytes, '\0');
  KIWI_ASSIGN_OR_RETURN(const size_t size, file.Read(offset, piece.size(), piece.data()));
  piece.resize(size);
  return piece;
}

}  // namespace

StagedFile::StagedFile(const std::string& data_dir, std::shared_ptr<const storage::Keyring> keys)
    : folder_(data_dir + "/staged"),
      path_(folder_ + "/" + keyspace::kCheckpointName),
      keys_(std::move(keys)) {}

Result<std::unique_ptr<storage::Files>> StagedFile::OpenDecrypted() const {
  KIWI_ASSIGN_OR_RETURN(auto stored, storage::OpenFiles(folder_, nullptr));
  return storage::WithEncryption(std::move(stored), keys_, storage::kBackupBinding);
}

Result<std::string> StagedFile::Name(uint64_t feature_level) const {
  if (!storage::Exists(path_)) {
    if (!storage::IsDirectory(workplace())) return std::string();
    return Status(StatusCode::kConfig,
                  "a restore was cut short: repeat it with --restore-from, or "
                  "remove " +
                      folder_ + " to start without data");
  }
  KIWI_ASSIGN_OR_RETURN(const auto files, OpenDecrypted());
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(*files));
  KIWI_ASSIGN_OR_RETURN(const CheckpointHost host,
                        DecodeCheckpointHost(file->meta().applied_index, file->meta().host));
  const raft::Membership& origin = host.meta.membership;
  KIWI_RETURN_IF_ERROR(raft::CheckFeatureLevel(origin.FeatureLevel(), feature_level));
  // Each node makes its own file for a clone, so their ids differ.
  if (origin.cluster_id == 0) return fmt::format("{}{}", identity::kClonePrefix, origin.generation);
  return std::to_string(file->id());
}

Status StagedFile::Write(uint64_t offset, std::string_view piece) {
  if (offset == 0) {
    KIWI_RETURN_IF_ERROR(Remove());
    KIWI_RETURN_IF_ERROR(storage::CreateDirectories(folder_));
    KIWI_RETURN_IF_ERROR(unfinished_.emplace(path_).Create());
    written_ = 0;
  }
  if (!unfinished_ || offset != written_)
    return {StatusCode::kInvalidArgument, "another file is being staged"};
  written_ += piece.size();
  Status status = piece.empty() ? unfinished_->Commit() : unfinished_->Append(piece);
  if (status.ok() && piece.empty()) {
    unfinished_.reset();
    const auto files = OpenDecrypted();
    status =
        files.ok() ? VerifyCheckpoint(**files, [](uint64_t) { return Status(); }) : files.status();
  }
  if (!status.ok()) (void)Remove();
  return status;
}

Status StagedFile::CopyFrom(const storage::FileReader& stored) {
  for (uint64_t offset = 0;;) {
    KIWI_ASSIGN_OR_RETURN(const std::string piece, ReadPiece(stored, offset));
    KIWI_RETURN_IF_ERROR(Write(offset, piece));
    if (piece.empty()) return {};
    offset += piece.size();
  }
}

Result<std::string> StagedFile::Read(uint64_t offset) const {
  KIWI_ASSIGN_OR_RETURN(const auto files, storage::OpenFiles(folder_, nullptr));
  KIWI_ASSIGN_OR_RETURN(const auto file, files->Open(keyspace::kCheckpointName));
  return ReadPiece(*file, offset);
}

Status StagedFile::CopyTo(storage::Files& files) const {
  KIWI_ASSIGN_OR_RETURN(const auto staged, OpenDecrypted());
  KIWI_ASSIGN_OR_RETURN(const auto file, keyspace::CheckpointFile::Open(*staged));
  keyspace::CheckpointCopy copy(&files);
  while (copy.position() < file->bytes()) {
    KIWI_ASSIGN_OR_RETURN(const std::string blocks,
                          file->Read(copy.position(), identity::kStagedPieceBytes));
    KIWI_RETURN_IF_ERROR(copy.Write(blocks));
  }
  return copy.Finish();
}

Status StagedFile::Remove() {
  unfinished_.reset();
  return storage::RemoveAll(folder_);
}

}  // namespace kiwi::datadir

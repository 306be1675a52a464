#include "datadir/identity.h"

#include <spdlog/fmt/fmt.h>

#include <utility>
#include <vector>

#include "datadir/repair.h"
#include "datadir/scrubber.h"
#include "datadir/small_file.h"
#include "datadir/state_store.h"
#include "keyspace/checkpoint_file.h"
#include "raft/core/confchange.h"
#include "raft/identity/protocol.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"
#include "storage/fs/process_files.h"

namespace kiwi::datadir {

// --- The identity file ---

namespace {

constexpr SmallFileFormat kIdentityFormat{.name = "identity", .magic = "KIWI-ID", .version = 2};

using Commands = decltype(identity::JoinToken::commands);

Result<Identity> ReadIdentityWith(decltype(ReadSmallFile)* read, const std::string& path,
                                  const std::shared_ptr<const storage::Keyring>& keys) {
  KIWI_ASSIGN_OR_RETURN(const auto stored, kIdentityFormat.Read<Identity>(path, read));
  Identity identity = stored.value_or(Identity());
  if (!identity.token) return identity;
  const Commands sealed = std::exchange(identity.token->commands, {});
  if (sealed.empty() || !keys) return identity;
  const Result<std::string> text =
      storage::UnsealText(keys, {storage::FileRole::kUsers, identity.disk}, sealed[0][0]);
  if (std::optional<Commands> commands = text.ok() ? Decode<Commands>(*text) : std::nullopt) {
    identity.token->commands = *std::move(commands);
  } else if (identity.pending) {
    return text.ok() ? Status(StatusCode::kCorruption, path) : text.status().WithContext(path);
  } else {
    // The token's commands are unreadable. Clear first_commit, so that this node does not offer the
    // incomplete token to other nodes.
    identity.first_commit.reset();
  }
  return identity;
}

Result<std::string> PackIdentity(Identity identity,
                                 const std::shared_ptr<const storage::Keyring>& keys) {
  if (identity.token && !identity.token->commands.empty()) {
    KIWI_ASSIGN_OR_RETURN(std::string sealed,
                          storage::SealText(keys, {storage::FileRole::kUsers, identity.disk},
                                            Encode(identity.token->commands)));
    identity.token->commands = {{std::move(sealed)}};
  }
  return kIdentityFormat.Pack(identity);
}

}  // namespace

Identity IdentityFor(const identity::NodeView& node, raft::NodeId configured_id,
                     const identity::JoinToken& token) {
  const raft::NodeId id = identity::FindReservation(token, node)->node;
  return {.disk = token.membership.Find(id)->disk_id,
          .token = token,
          .node_id = id,
          .configured_id = configured_id,
          .pending = true};
}

Result<Identity> ReadIdentity(const std::string& dir,
                              const std::shared_ptr<const storage::Keyring>& keys) {
  return ReadIdentityWith(&ReadMirrored, dir + "/" + kIdentityFileName, keys);
}

Status WriteIdentity(const std::string& dir, Identity identity,
                     const std::shared_ptr<const storage::Keyring>& keys) {
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, PackIdentity(std::move(identity), keys));
  return WriteMirrored(dir + "/" + kIdentityFileName, bytes);
}

Result<Identity> ReadProcessIdentity(const std::string& dir,
                                     const std::shared_ptr<const storage::Keyring>& keys) {
  return ReadIdentityWith(&storage::ReadProcessFile, dir + "/" + kIdentityFileName, keys);
}

Status WriteProcessIdentity(const std::string& dir, Identity identity,
                            const std::shared_ptr<const storage::Keyring>& keys) {
  KIWI_ASSIGN_OR_RETURN(const std::string bytes, PackIdentity(std::move(identity), keys));
  return storage::WriteProcessFile(dir + "/" + kIdentityFileName, bytes);
}

bool IsUninitialized(const DataPlace& place) {
  const std::string label = place.dir + "/" + kDataLabelFileName;
  return !storage::Exists(label) && !storage::Exists(label + kMirrorSuffix) &&
         ListStateDirs(place.dir).empty() && !HoldsLog(place);
}

Status ClearForToken(const DataPlace& place, const Identity& identity) {
  const Result<std::optional<DataLabel>> read = ReadDataLabel(place.dir);
  // If there is neither a label nor a state directory, there is nothing to clear. Any log here must
  // belong to another node, because a label is written before its log and removed after it.
  // ClaimData will refuse such a log.
  if (read.ok() && !*read && ListStateDirs(place.dir).empty()) return {};
  if (!read.ok() && read.status().code() != StatusCode::kCorruption) return read.status();
  DataLabel label = NewDataLabel(place);
  label.disk_id = 0;
  if (read.ok() && *read) label = **read;
  // Never touch the files in a log folder that was configured by mistake.
  if (HoldsFiles(place.log_path)) KIWI_RETURN_IF_ERROR(CheckLogPath(place, label));
  // Quarantine only older data. Data that already have the new disk id are leftovers of an
  // interrupted start.
  if (label.disk_id != identity.disk) {
    if (label.phase != DataLabel::Phase::kQuarantining)
      KIWI_RETURN_IF_ERROR(BeginQuarantine(place, "the disk has taken a new join token", &label));
    KIWI_RETURN_IF_ERROR(MoveToQuarantine(place));
  }
  return RemoveData(place);
}

// --- The staged file ---

namespace {

Result<std::string> ReadPiece(const storage::FileReader& file, uint64_t offset) {
  if (offset >= file.size()) return std::string();
  return file.ReadUpTo(offset, identity::kStagedPieceBytes);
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
  // For a clone, use its Membership::generation as the name, which Image::MakeClone derives from
  // the data. The file id cannot be used: each node writes its own file, so the ids would differ.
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
  return storage::Exists(folder_) ? storage::RemoveAll(folder_) : Status();
}

}  // namespace kiwi::datadir

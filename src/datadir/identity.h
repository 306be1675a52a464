// The identity file and the staged file, which determine the cluster that a disk belongs to.
//
// The identity file holds the identity::JoinToken that admitted the disk, and records whether a
// recovery has fenced the disk (docs/formats.md, "Identity"). The staged file is a backup from
// which a cloned or recovered cluster can start. The caller must hold the directory's lock to
// modify either file.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>

#include "base/status.h"
#include "datadir/data_label.h"
#include "raft/identity/view.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

inline constexpr char kIdentityFileName[] = "identity";
// Exists while the node takes part in a recovery (cluster/recovery/job_service.h).
inline constexpr char kJobFileName[] = "recovery-job";

struct Identity {
  uint64_t disk = 0;
  std::optional<identity::JoinToken> token;  // An uninitialized disk has none.
  raft::NodeId node_id = raft::kNoNode;
  raft::NodeId configured_id = raft::kNoNode;  // raft.node-id when the token was accepted.
  // The join token has not been carried out yet; the next start must set up the data for it.
  bool pending = false;
  std::optional<raft::LogIndex> first_commit;  // The commit index when the generation began.
  uint64_t fenced_by = 0;                      // The generation that has fenced this disk, or 0.
  bool forked = false;                         // See identity::NodeView::forked.

  bool donates() const { return token && token->donor == node_id; }
  bool keeps_log() const { return donates() && token->staged.empty(); }
  bool Valid() const { return token || !pending; }
  static auto Fields(auto& i) {
    return std::tie(i.disk, i.token, i.node_id, i.configured_id, i.pending, i.first_commit,
                    i.fenced_by, i.forked);
  }
  bool operator==(const Identity&) const = default;
};

// Returns the identity that `node` must restart with in order to join through `token`. The token
// must include the node, as determined by identity::FindReservation.
Identity IdentityFor(const identity::NodeView& node, raft::NodeId configured_id,
                     const identity::JoinToken& token);

// Reads the identity file, or returns an empty identity if there is none. A kCorruption error names
// the file. If `keys` is null, JoinToken::commands is left empty.
Result<Identity> ReadIdentity(const std::string& dir,
                              const std::shared_ptr<const storage::Keyring>& keys = nullptr);
// Writes the identity file. JoinToken::commands is encrypted, because it contains ACL users and
// functions. Durable on return. After a crash, either the old or the new file exists.
Status WriteIdentity(
    const std::string& dir, Identity identity,
    const std::shared_ptr<const storage::Keyring>& keys = storage::Keyring::Plain());

// The cache mode keeps a pending identity in a process file (storage/fs/process_files.h) instead,
// because no identity may outlive the data. The two functions work like the ones above.
Result<Identity> ReadProcessIdentity(const std::string& dir,
                                     const std::shared_ptr<const storage::Keyring>& keys = nullptr);
Status WriteProcessIdentity(
    const std::string& dir, Identity identity,
    const std::shared_ptr<const storage::Keyring>& keys = storage::Keyring::Plain());

// Returns true if there is no data label, no state directory and no log at `place`.
bool IsUninitialized(const DataPlace& place);
// Removes the existing data at `place`, so that a pending identity::JoinToken can be carried out at
// startup. Data whose disk id differs from identity.disk are moved to quarantine instead
// (repair.h). Safe to repeat after an interruption.
Status ClearForToken(const DataPlace& place, const Identity& identity);

// A backup that is stored in the data directory until a cloned or recovered cluster starts from it
// (JoinToken::staged). Not thread-safe. All methods block on disk I/O.
class StagedFile {
 public:
  StagedFile(const std::string& data_dir, std::shared_ptr<const storage::Keyring> keys);

  const std::string& path() const { return path_; }
  // Returns the temporary folder in which a restore builds the staged file. If this folder exists
  // but the file does not, the restore was interrupted, and the node refuses to start.
  std::string workplace() const { return path_ + storage::kPartialSuffix; }
  // Returns an id that identifies the file's contents, for NodeView::staged, or an empty string if
  // there is no file. Fails if the file cannot be read by this build or with the current encryption
  // keys.
  Result<std::string> Name(uint64_t feature_level) const;
  // Appends a piece. `offset` must be the size written so far, or 0 to begin a new file. An empty
  // piece completes the file and verifies all its blocks.
  Status Write(uint64_t offset, std::string_view piece);
  // Replaces the staged file with a copy of `stored`, a checkpoint in its on-disk form (possibly
  // encrypted).
  Status CopyFrom(const storage::FileReader& stored);
  // Returns a piece of the file from `offset` on, without decrypting it, or an empty string at the
  // end.
  Result<std::string> Read(uint64_t offset) const;
  // Copies the staged file into `files`, where it becomes the checkpoint.
  Status CopyTo(storage::Files& files) const;
  Status Remove();
  // Opens the staged file's folder so that reads are decrypted and writes are encrypted. A
  // keyspace::Checkpointer may write through the result.
  Result<std::unique_ptr<storage::Files>> OpenDecrypted() const;

 private:
  const std::string folder_;
  const std::string path_;
  const std::shared_ptr<const storage::Keyring> keys_;
  std::optional<storage::NewFile> unfinished_;
  uint64_t written_ = 0;
};

}  // namespace kiwi::datadir

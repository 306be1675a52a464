// Files that record to which cluster and generation a disk belongs. The identity file holds its identity::Ticket, and
// whether the disk is barred (docs/formats.md, "Identity"). The staged file is a backup that can become
// the data of a new generation. The caller must hold the directory's lock to change anything.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <tuple>

#include "base/status.h"
#include "datadir/data_label.h"
#include "identity/view.h"
#include "storage/crypt/keyring.h"
#include "storage/fs/files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {

inline constexpr char kIdentityFileName[] = "identity";

struct Identity {
  uint64_t disk = 0;
  std::optional<identity::Ticket> ticket;  // A blank disk has none.
  raft::NodeId node_id = raft::kNoNode;
  raft::NodeId configured_id = raft::kNoNode;  // raft.node-id when the ticket was taken.
  bool pending = false;                        // The next start must carry out the ticket.
  std::optional<raft::LogIndex> first_commit;  // local commit index when the generation began
  uint64_t barred_by = 0;

  bool donates() const { return ticket && ticket->donor == node_id; }
  bool keeps_log() const { return donates() && ticket->staged.empty(); }
  bool Valid() const { return ticket || !pending; }
  static auto Fields(auto& i) {
    return std::tie(i.disk, i.ticket, i.node_id, i.configured_id, i.pending, i.first_commit,
                    i.barred_by);
  }
  bool operator==(const Identity&) const = default;
};

// Returns the identity with which the node restarts after taking `ticket`. identity::FindSeat must find the node in it.
Identity IdentityFor(const identity::NodeView& node, raft::NodeId configured_id,
                     const identity::Ticket& ticket);

// Returns an empty identity if there is no file. kCorruption names the file. Without `keys`, Ticket::commands is empty.
Result<Identity> ReadIdentity(const std::string& dir,
                              const std::shared_ptr<const storage::Keyring>& keys = nullptr);
// Encrypts the ticket's commands, which hold users and functions. Durable on return. After a crash,
// either the old or the new file exists.
Status WriteIdentity(
    const std::string& dir, Identity identity,
    const std::shared_ptr<const storage::Keyring>& keys = storage::Keyring::Plain());

// Returns true if the place has neither a label, nor a state, nor a log.
bool IsBlank(const DataPlace& place);
// Makes the place blank for a pending ticket, and quarantines the data of an earlier disk id. Can
// be repeated after an interruption.
Status ClearForTicket(const DataPlace& place, const Identity& identity);

// A backup in the data directory, which a ticket can make the data of a new generation. Not
// thread-safe. All methods wait for the disk.
class StagedFile {
 public:
  StagedFile(const std::string& data_dir, std::shared_ptr<const storage::Keyring> keys);

  const std::string& path() const { return path_; }
  // Returns the folder in which a restore builds the file. If it exists and the file does not, the restore was
  // interrupted, and the node refuses to start.
  std::string workplace() const { return path_ + storage::kPartialSuffix; }
  // Returns NodeView::staged, which is empty without a file. Fails if this build or these keys cannot read it.
  Result<std::string> Name(uint64_t feature_level) const;
  // Appends a piece at `offset`, where 0 begins a new file. An empty piece ends the file, and checks all its blocks.
  Status Write(uint64_t offset, std::string_view piece);
  // Writes the stored bytes of a checkpoint as a whole file.
  Status CopyFrom(const storage::FileReader& stored);
  // Returns the next stored bytes, or an empty string at the end.
  Result<std::string> Read(uint64_t offset) const;
  // Copies the staged file into `files`, where it becomes the checkpoint.
  Status CopyTo(storage::Files& files) const;
  Status Remove();
  // Returns the folder of the file, which a keyspace::Checkpointer may also write to.
  Result<std::unique_ptr<storage::Files>> OpenDecrypted() const;

 private:
  const std::string folder_;
  const std::string path_;
  const std::shared_ptr<const storage::Keyring> keys_;
  std::optional<storage::NewFile> unfinished_;
  uint64_t written_ = 0;
};

}  // namespace kiwi::datadir

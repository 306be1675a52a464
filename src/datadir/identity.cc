#include "datadir/identity.h"

#include <utility>
#include <vector>

#include "datadir/repair.h"
#include "datadir/small_file.h"
#include "datadir/state_store.h"
#include "storage/crypt/sealed_files.h"
#include "storage/fs/filesystem.h"

namespace kiwi::datadir {
namespace {

constexpr SmallFileFormat kIdentityFormat{.name = "identity", .magic = "KIWI-ID"};

using Commands = decltype(identity::Ticket::commands);

}  // namespace

Identity IdentityFor(const identity::NodeView& node, raft::NodeId configured_id,
                     const identity::Ticket& ticket) {
  const raft::NodeId id = identity::FindSeat(ticket, node)->node;
  return {.disk = ticket.membership.Find(id)->incarnation,
          .ticket = ticket,
          .node_id = id,
          .configured_id = configured_id,
          .pending = true};
}

Result<Identity> ReadIdentity(const std::string& dir,
                              const std::shared_ptr<const storage::Keyring>& keys) {
  const std::string path = dir + "/" + kIdentityFileName;
  KIWI_ASSIGN_OR_RETURN(const auto stored, kIdentityFormat.Read<Identity>(path, &ReadMirrored));
  Identity identity = stored.value_or(Identity());
  if (!identity.ticket) return identity;
  const Commands sealed = std::exchange(identity.ticket->commands, {});
  if (sealed.empty() || !keys) return identity;
  const Result<std::string> text =
      storage::UnsealText(keys, {storage::FileRole::kUsers, identity.disk}, sealed[0][0]);
  if (std::optional<Commands> commands = text.ok() ? Decode<Commands>(*text) : std::nullopt) {
    identity.ticket->commands = *std::move(commands);
  } else if (identity.pending) {
    return text.ok() ? Status(StatusCode::kCorruption, path) : text.status().WithContext(path);
  } else {
    identity.first_commit.reset();  // An incomplete record must not be offered to others.
  }
  return identity;
}

Status WriteIdentity(const std::string& dir, Identity identity,
                     const std::shared_ptr<const storage::Keyring>& keys) {
  if (identity.ticket && !identity.ticket->commands.empty()) {
    KIWI_ASSIGN_OR_RETURN(std::string sealed,
                          storage::SealText(keys, {storage::FileRole::kUsers, identity.disk},
                                            Encode(identity.ticket->commands)));
    identity.ticket->commands = {{std::move(sealed)}};
  }
  return WriteMirrored(dir + "/" + kIdentityFileName, kIdentityFormat.Pack(identity));
}

bool IsBlank(const DataPlace& place) {
  const std::string label = place.dir + "/" + kDataLabelFileName;
  return !storage::Exists(label) && !storage::Exists(label + kMirrorSuffix) &&
         ListStateDirs(place.dir).empty() && !HoldsFiles(place.log_path);
}

Status ClearForTicket(const DataPlace& place, const Identity& identity) {
  const Result<std::optional<DataLabel>> read = ReadDataLabel(place.dir);
  // The label is written first and removed last. A log without one is another node's, which ClaimData refuses.
  if (read.ok() && !*read && ListStateDirs(place.dir).empty()) return {};
  if (!read.ok() && read.status().code() != StatusCode::kCorruption) return read.status();
  DataLabel label = NewDataLabel(place);
  label.incarnation = 0;
  if (read.ok() && *read) label = **read;
  // Never touch the files in a log folder that was configured by mistake.
  if (HoldsFiles(place.log_path)) KIWI_RETURN_IF_ERROR(CheckLogPath(place, label));
  // Data under the new disk id are only leftovers of an interrupted start.
  if (label.incarnation != identity.disk) {
    if (label.phase != DataLabel::Phase::kQuarantining)
      KIWI_RETURN_IF_ERROR(BeginQuarantine(place, "the disk has taken a new ticket", &label));
    KIWI_RETURN_IF_ERROR(MoveToQuarantine(place));
  }
  return RemoveData(place.dir, place.log_path);
}

}  // namespace kiwi::datadir

// Identity of a node in the cluster that it has joined (RAFT.CLUSTER JOIN): a small file in the
// data directory (docs/formats.md, "Identity"). A node that created its cluster has none, because
// its configuration contains the identity.
#pragma once

#include <optional>
#include <string>

#include "base/status.h"
#include "raft/core/message.h"

namespace kiwi::datadir {

struct Identity {
  raft::NodeId node_id = raft::kNoNode;
  // True: the log and the states are outdated, and the next start removes them.
  bool wipe = false;
  raft::Membership membership;  // at the time of joining
  bool operator==(const Identity&) const = default;
};

inline constexpr char kIdentityFileName[] = "identity";

std::string EncodeIdentity(const Identity& identity);
Result<Identity> DecodeIdentity(std::string_view bytes);

// Returns nothing if there is no such file. kCorruption names the file.
Result<std::optional<Identity>> ReadIdentity(const std::string& dir);
// Durable at return. After a crash, either the old or the new file exists.
Status WriteIdentity(const std::string& dir, const Identity& identity);
// If the identity is marked with `wipe`, removes everything in log_path and all states in dir, then
// clears the mark. The caller must hold the directory's lock. Can be repeated after an
// interruption.
Status WipeIfMarked(const std::string& dir, const std::string& log_path);

}  // namespace kiwi::datadir

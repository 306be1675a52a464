#include "ctl/recovery/create.h"

#include <spdlog/fmt/fmt.h>

#include <algorithm>
#include <optional>
#include <utility>

#include "base/random.h"
#include "config/ini_file.h"
#include "identity/admission.h"
#include "storage/fs/filesystem.h"

namespace kiwi::ctl {
namespace {

using identity::Surveyed;
using identity::Ticket;

constexpr std::string_view kRecordHeading = "kiwi founding record ";

Status WriteRecord(const std::string& path, const Ticket& record) {
  std::string text(kRecordHeading);
  for (const char byte : Encode(record)) text += fmt::format("{:02x}", static_cast<uint8_t>(byte));
  return storage::CreateFile(path, text + "\n");
}

Result<Ticket> ReadRecord(const std::string& path) {
  KIWI_ASSIGN_OR_RETURN(const std::string text, config::ReadConfigFile(path));
  std::string bytes;
  for (size_t at = kRecordHeading.size(); at + 1 < text.size(); at += 2)
    bytes += static_cast<char>(std::strtol(text.substr(at, 2).c_str(), nullptr, 16));
  std::optional<Ticket> record = Decode<Ticket>(bytes);
  if (record && text.starts_with(kRecordHeading)) return *std::move(record);
  return Status(StatusCode::kCorruption, path + " is no founding record");
}

// Returns the node that knows most about its cluster, or null if all that answer are blank.
const Surveyed* FindClusterMember(const std::vector<Surveyed>& nodes) {
  const Surveyed* member = nullptr;
  for (const Surveyed& node : nodes) {
    if (!node.view || node.view->membership.cluster_id == 0) continue;
    if (member == nullptr || !IsInService(*member->view)) member = &node;
  }
  return member;
}

// Returns ok if the nodes form a cluster that serves. Unless `all` is set, some members may be down.
Status CheckFormed(const std::vector<Surveyed>& nodes, const Surveyed& member, bool all) {
  const raft::Membership& group = member.view->membership;
  Status status;
  for (const Surveyed& node : nodes) {
    const std::string at = node.address.ToString();
    const bool knows = node.view && node.view->membership.cluster_id != 0;
    if (knows && !identity::SameShard(node.view->membership, group)) {
      return {StatusCode::kInvalidArgument,
              fmt::format("{} and {} belong to different clusters or shards", at,
                          member.address.ToString())};
    }
    const Address own = node.view ? identity::AddressOf(node.view->self) : node.address;
    if (identity::FindMember(group, own) == nullptr && node.view && node.view->blank()) {
      status = {StatusCode::kBusy, fmt::format("{} has a cluster, to which kiwi-ctl add can add {}",
                                               member.address.ToString(), at)};
    } else if ((all || &node == &member) && !(node.view && IsInService(*node.view))) {
      status = {StatusCode::kBusy,
                "the cluster exists, but " + at + " does not serve; see kiwi-ctl status"};
    }
  }
  return status;
}

// Makes a record that no disk can take. Its file says that the cluster was founded.
Ticket SpentRecord(const identity::NodeView& member) {
  return {.membership = {.voters = {member.self.id},
                         .cluster_id = member.membership.cluster_id,
                         .generation = member.membership.generation,
                         .last_id = member.self.id,
                         .members = {member.self}},
          .seats = {{.node = member.self.id, .address = identity::AddressOf(member.self)}}};
}

}  // namespace

Status CreateGroup(const RaftAccessOptions& options, const std::string& record_file,
                   bool record_only) {
  KIWI_ASSIGN_OR_RETURN(const RaftAccess access, OpenRaftAccess(options));
  std::optional<Ticket> record;
  if (!record_file.empty() && storage::Exists(record_file)) {
    KIWI_ASSIGN_OR_RETURN(record, ReadRecord(record_file));
  }
  bool delivered = false;
  return RetryWhileBusy(options.cluster.timeout_ms, [&]() -> Status {
    const std::vector<Surveyed> nodes = identity::Survey(*access.nodes, access.addresses);
    const Surveyed* const member = FindClusterMember(nodes);
    if (!record) {
      KIWI_ASSIGN_OR_RETURN(record, member != nullptr ? SpentRecord(*member->view)
                                                      : identity::PlanFounding(nodes, 0, 1, [] {
                                                          return EntropySeed();
                                                        }));
      if (!record_file.empty()) KIWI_RETURN_IF_ERROR(WriteRecord(record_file, *record));
    }
    if (record_only) return {};
    if (member != nullptr) {
      KIWI_RETURN_IF_ERROR(CheckFormed(nodes, *member, delivered));
      fmt::print("{} cluster {}\n", delivered ? "created" : "the nodes form",
                 member->view->membership.cluster_id);
      return {};
    }
    Status status;
    if (!delivered) {
      KIWI_RETURN_IF_ERROR(identity::CheckUnspent(nodes, *record));
      status = identity::Deliver(*access.nodes, nodes, *record);
      delivered = status.ok();
    }
    // After an error, the record may have arrived, or another one may have come first.
    return {StatusCode::kBusy,
            delivered ? "the nodes have not restarted" : std::string(status.message())};
  });
}

Status ReplaceMember(const ClusterClientOptions& options, const std::vector<std::string>& args) {
  std::vector<std::string> command = {"RAFT.NODE", "REPLACE"};
  command.insert(command.end(), args.begin(), args.end());
  ClusterClientOptions known = options;
  const auto count_voters = [](const Value& status) {
    return std::ranges::count_if(status["members"].items,
                                 [](const Value& m) { return m["role"].text == "voter"; });
  };
  KIWI_ASSIGN_OR_RETURN(const Value before, ClusterClient(options, &SystemClock()).Status(false));
  // --node may be the one that restarts.
  if (const auto leader = ParseAddress(before["leader_address"].text); leader.ok())
    known.nodes.push_back(*leader);
  ClusterClient cluster(known, &SystemClock());
  KIWI_ASSIGN_OR_RETURN(const Value reply, cluster.TellLeader(command));
  if (reply.error) return {StatusCode::kInvalidArgument, reply.text};
  return RetryWhileBusy(options.timeout_ms, [&]() -> Status {
    KIWI_ASSIGN_OR_RETURN(const Value status, cluster.Status(false));
    const int64_t voters_max = status["replication_factor"].number();
    for (const Value& member : status["members"].items) {
      if (member["id"].text != args.front()) continue;
      const bool is_spare = voters_max != 0 && count_voters(status) >= voters_max &&
                            member["connected"].text == "yes" && member["match"].number() > 0;
      if (member["role"].text != "voter" && !is_spare) break;
      fmt::print("node {} is a {} at {}\n", args.front(), member["role"].text,
                 member["address"].text);
      return {};
    }
    return {StatusCode::kBusy,
            fmt::format("the old disk of node {} is barred, and the new one does not "
                        "vote yet; a blank node at its address takes the place by itself",
                        args.front())};
  });
}

}  // namespace kiwi::ctl

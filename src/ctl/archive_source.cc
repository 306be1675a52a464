#include "ctl/archive_source.h"

#include <algorithm>
#include <string>
#include <utility>

namespace kiwi::ctl {
namespace {

constexpr int64_t kMemberConnectMs = 2000;

// Turns an error of the server into a Status.
Result<Value> AskArchiveSource(Client& client, const std::vector<std::string>& command) {
  KIWI_ASSIGN_OR_RETURN(Value reply, client.Command(command));
  if (!reply.error) return reply;
  const std::string code = reply.text.substr(0, reply.text.find(' ') + 1);
  if (code == "MISMATCH ") return Status(StatusCode::kConfig, reply.text.substr(code.size()));
  const bool refused = code == "NOPERM " || code == "NOAUTH " || code == "ERR ";
  return Status(refused ? StatusCode::kInvalidArgument : StatusCode::kUnavailable, reply.text);
}

}  // namespace

Result<Value> ArchiveSource::Connect() {
  KIWI_ASSIGN_OR_RETURN(std::unique_ptr<Client> leader,
                        ClusterClient(known_, clock_).ConnectToLeader());
  leader->SetTimeout(given_.timeout_ms);
  KIWI_ASSIGN_OR_RETURN(Value status, AskArchiveSource(*leader, {"RAFT.STATUS"}));
  if (status["commit_index"].number() == 0) {
    return Status(StatusCode::kUnavailable, "the cluster has not committed its first entry");
  }
  leader_ = std::move(leader);
  known_ = given_;
  // A single node may announce an address that leads to another server from here.
  if (status["members"].items.size() == 1) return status;
  for (const Value& member : status["members"].items) {
    const Result<Address> address = ParseAddress(member["client_address"].text);
    if (address.ok() && std::ranges::find(known_.nodes, *address) == known_.nodes.end())
      known_.nodes.push_back(*address);
  }
  return status;
}

Result<Value> ArchiveSource::Fetch(uint64_t cluster_id, uint64_t index) {
  const std::vector<std::string> command = {"RAFT.ARCHIVE", "FETCH", std::to_string(cluster_id),
                                            std::to_string(index)};
  Result<Value> reply = AskArchiveSource(*leader_, command);
  if (!reply.ok() || (*reply)["leads"].number() == 0) leader_.reset();
  if (!reply.ok() || (*reply)["compacted"].number() == 0) return reply;
  // The leader may have caught up by a snapshot, or have compacted earlier than the others.
  for (const Address& node : known_.nodes) {
    const auto member = Client::Connect(node, known_.connect, kMemberConnectMs);
    if (!member.ok()) continue;
    (*member)->SetTimeout(given_.timeout_ms);
    Result<Value> other = AskArchiveSource(**member, command);
    if (other.ok() && !(*other)["frame"].text.empty()) return other;
  }
  return reply;
}

}  // namespace kiwi::ctl

#include "ctl/source_pause.h"

#include <string>

namespace kiwi::ctl {
namespace {

Status Tell(RedisSource* server, const Command& command) {
  KIWI_ASSIGN_OR_RETURN(const client::Value reply, server->Ask(0, command));
  if (!reply.error) return {};
  return {StatusCode::kInvalidArgument,
          "the source refuses CLIENT " + command[1] + ": " + reply.text};
}

bool Runs(RedisSource* server) {
  const Status status = server->Ask(0, {"PING"}).status();
  return status.ok() || status.code() == StatusCode::kUnavailable;
}

}  // namespace

Status SourcePause::Begin(int64_t ms) {
  if (source_->is_kiwi()) KIWI_RETURN_IF_ERROR(FindPeers());
  return Renew(ms);
}

Status SourcePause::Renew(int64_t ms) {
  return TellAll({"CLIENT", "PAUSE", std::to_string(ms), "WRITE"});
}

bool SourcePause::End() { return TellAll({"CLIENT", "UNPAUSE"}).ok(); }

Status SourcePause::FindPeers() {
  KIWI_ASSIGN_OR_RETURN(const client::Value status, source_->RaftStatus());
  peers_.clear();
  for (const client::Value& member : status["members"].items) {
    if (member["id"].text == status["node_id"].text) continue;
    SourceAddress peer = source_->address();
    KIWI_ASSIGN_OR_RETURN(peer.address, ParseAddress(member["client_address"].text));
    auto server = std::make_unique<RedisSource>(std::move(peer));
    // A member that its cluster can reach takes writes, even if the import cannot reach it.
    if (member["connected"].text == "yes" || Runs(server.get())) {
      peers_.push_back(std::move(server));
    } else {
      report_->Warn("node " + member["id"].text +
                    " of the source is down and cannot be paused; do not start it again");
    }
  }
  return {};
}

Status SourcePause::TellAll(const Command& command) {
  Status first = Tell(source_, command);
  for (const std::unique_ptr<RedisSource>& peer : peers_) {
    if (const Status status = Tell(peer.get(), command); first.ok()) first = status;
  }
  return first;
}

}  // namespace kiwi::ctl

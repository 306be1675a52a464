#include "ctl/import/sentinels.h"

#include <poll.h>

#include <chrono>
#include <sstream>
#include <vector>

#include "base/numbers.h"
#include "base/process.h"

namespace kiwi::ctl {
namespace {

constexpr int64_t kSentinelReplyMs = 3000;
constexpr auto kHelloPatience = std::chrono::seconds(10);
constexpr uint64_t kFailoverDelayMs = uint64_t{24} * 3600 * 1000;
// A killed import leaves a Sentinel without replies for up to kHoldMs.
constexpr uint64_t kDownAfterMsMin = 5000;

uint64_t DownAfterMs(const client::Value& master) {
  uint64_t ms = 0;
  return ParseUint64(master["down-after-milliseconds"].text, &ms) ? ms : 0;
}

}  // namespace

Status Sentinels::Find(const SourceAddress& master, size_t count) {
  connect_ = master.connect;
  connect_.user.clear();
  connect_.password = ReadSecretVariable("KIWI_IMPORT_SENTINEL_AUTH");
  KIWI_ASSIGN_OR_RETURN(
      const MemberConnection listener,
      ConnectToMember({master.address, master.identity}, master.connect, kSentinelReplyMs));
  KIWI_ASSIGN_OR_RETURN(const client::Value subscribed,
                        listener.client->Command({"SUBSCRIBE", "__sentinel__:hello"}));
  if (subscribed.error) {
    return {StatusCode::kInvalidArgument, "cannot find the Sentinels: " + subscribed.text};
  }
  const auto deadline = std::chrono::steady_clock::now() + kHelloPatience;
  while (sentinels_.size() < count) {
    if (std::chrono::steady_clock::now() > deadline) {
      return {StatusCode::kUnavailable,
              "a Sentinel of the source does not announce itself; if an earlier cutover has "
              "paused the source, see --unpause"};
    }
    pollfd ready = {listener.client->fd(), POLLIN, 0};
    poll(&ready, 1, 100);
    Replies messages;
    KIWI_RETURN_IF_ERROR(listener.client->ReadReplies(&messages));
    for (const client::Value& message : messages) {
      if (message.items.size() == 3) NoteHello(message.items[2].text);
    }
  }
  for (const auto& [id, sentinel] : sentinels_) {
    KIWI_RETURN_IF_ERROR(Visit(sentinel, [](auto&&...) { return Status(); }));
  }
  return {};
}

// A hello reads: host, port, id, epoch, and the master's name, host, port and epoch.
void Sentinels::NoteHello(const std::string& hello) {
  std::vector<std::string> fields;
  std::istringstream text(hello);
  for (std::string field; std::getline(text, field, ',');) fields.push_back(field);
  if (fields.size() != 8) return;
  const Result<Address> address = ParseAddress(fields[0] + ":" + fields[1]);
  if (!address.ok()) return;
  sentinels_[fields[2]] = {.member = {*address, {ServerIdentity::Kind::kSentinel, fields[2]}},
                           .master_name = fields[4]};
}

Status Sentinels::Visit(const Sentinel& sentinel, const Visitor& visit) const {
  const Result<MemberConnection> connection =
      ConnectToMember(sentinel.member, connect_, kSentinelReplyMs);
  const bool refused = connection.status().code() == StatusCode::kInvalidArgument;
  KIWI_RETURN_IF_ERROR(connection.status().WithContext(
      refused ? "cannot log in to a Sentinel (KIWI_IMPORT_SENTINEL_AUTH)"
              : "cannot reach a Sentinel"));
  client::Client* const client = connection->client.get();
  KIWI_ASSIGN_OR_RETURN(const client::Value master,
                        client->Command({"SENTINEL", "MASTER", sentinel.master_name}));
  const Status status = master.error ? Status(StatusCode::kInvalidArgument, master.text)
                                     : visit(sentinel, client, master);
  return status.WithContext("the Sentinel at " + sentinel.member.address.ToString());
}

Status Sentinels::VisitAll(const Visitor& visit) {
  Status first;
  size_t gone = 0;
  for (const auto& [id, sentinel] : sentinels_) {
    const Status status = Visit(sentinel, visit);
    if (status.code() == StatusCode::kNetwork && ++gone < sentinels_.size()) {
      report_->Warn(std::string(status.message()));
    } else if (first.ok()) {
      first = status;
    }
  }
  return first;
}

Status Sentinels::Check(const std::string& run_id) {
  return VisitAll([&run_id](const Sentinel& sentinel, client::Client*,
                            const client::Value& master) -> Status {
    if (master["runid"].text != run_id ||
        master["flags"].text.find("failover_in_progress") != std::string::npos) {
      return {StatusCode::kAborted, "a failover has begun; import from the new master"};
    }
    if (DownAfterMs(master) >= kDownAfterMsMin) return {};
    return {StatusCode::kInvalidArgument, "a pause could start a failover; run SENTINEL SET " +
                                              sentinel.master_name + " down-after-milliseconds " +
                                              std::to_string(kDownAfterMsMin) +
                                              " on each Sentinel"};
  });
}

Status Sentinels::DelayFailover(bool delay) {
  return VisitAll([delay](const Sentinel& sentinel, client::Client* client,
                          const client::Value& master) -> Status {
    uint64_t ms = DownAfterMs(master);
    if (ms > kFailoverDelayMs) ms -= kFailoverDelayMs;
    if (delay) ms += kFailoverDelayMs;
    KIWI_ASSIGN_OR_RETURN(const client::Value reply,
                          client->Command({"SENTINEL", "SET", sentinel.master_name,
                                           "down-after-milliseconds", std::to_string(ms)}));
    if (!reply.error) return {};
    return {StatusCode::kInvalidArgument, "SENTINEL SET fails: " + reply.text};
  });
}

}  // namespace kiwi::ctl
